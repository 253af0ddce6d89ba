"""The verbs about versions: the fleet's engine builds, upgrades, the maintenance window."""

from __future__ import annotations

import json
from pathlib import Path

import click

from boreal.client.durations import Timeout
from boreal.command_line.given_options import not_empty
from boreal.errors import BadUsage
from boreal.system.advice import advice
from boreal_cli.common import cluster_option, data_dir_option, place_of
from boreal_cli.table import room, show
from boreal_cli.version_options import untested_option

_json_option = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")


@click.command()
@data_dir_option
@click.argument("action", required=False, type=click.Choice(["add", "remove", "default"]))
@click.argument("build", required=False)
@click.option(
    "--allow-extension",
    "allowed",
    metavar="NAME",
    multiple=True,
    help="With `add` or `default`, allow the master user to create this extension of BUILD. "
    "The extension's script runs as a superuser. You can repeat this option.",
)
@untested_option
@_json_option
def engines(
    data_dir: Path,
    action: str | None,
    build: str | None,
    allowed: tuple[str, ...],
    allow_untested: bool,
    as_json: bool,
) -> None:
    """List, add or remove the builds of PostgreSQL and MySQL that clusters can run.

    Without arguments, the command lists the builds. `add` makes BUILD available for upgrades.
    `default` adds a build of PostgreSQL and uses it for all new clusters of its major version.
    `remove` takes BUILD off the list, but does not delete its files.

    BUILD is either a version such as 16.13 or 8.4.2, which is downloaded from conda-forge, or an
    installation directory that contains the server's bin directory. See `boreal docs upgrades` and
    `boreal docs extensions`.

    \b
    Examples:
      boreal engines
      boreal engines add 16.13
      boreal engines default /opt/postgresql-17 --allow-extension hll
    """
    import asyncio

    from boreal.engines.postgres import build_choices
    from boreal_cli.upgrades import builds

    if action and not build:
        raise BadUsage(f"name the build to {action}: a version, or a directory")
    if allowed and action not in {"add", "default"}:
        raise BadUsage("--allow-extension goes with `add` or `default`")
    place, source = place_of(data_dir), builds.source_of(build or "")
    choices = builds.choices_directory(place, source) if allowed or action == "default" else None
    listing = asyncio.run(builds.change(place, action, source, allow_untested=allow_untested))
    if choices and allowed:
        build_choices.allow_extensions(choices, source, allowed)
        click.echo(
            advice("an instance that runs this build already needs `boreal restart`"), err=True
        )
    if choices and action == "default":
        build_choices.set_default(choices, source)
    found = builds.to_json(listing, builds.chosen_defaults(place))
    if as_json:
        click.echo(json.dumps(found, indent=2))
    elif found:
        show(builds.to_lines(found, room()))
    else:
        click.echo("none: the instances run the server of their container image")


@click.command()
@cluster_option
@click.option(
    "--to",
    default="",
    metavar="BUILD",
    callback=not_empty,
    help="Upgrade to this version or directory, as `boreal engines` lists it.  [default: the "
    "pending upgrade that `boreal maintenance` shows]",
)
@click.option(
    "--next-window",
    is_flag=True,
    help="Schedule the upgrade for the next maintenance window instead of starting it now.",
)
@click.option(
    "--cancel",
    is_flag=True,
    help="Cancel a scheduled upgrade, or roll back one that is in progress.",
)
@click.option("--allow-downgrade", is_flag=True, help="Allow --to to name an older minor version.")
@click.option(
    "--allow-major-version-upgrade",
    "allow_major",
    is_flag=True,
    help="Allow --to to name a later major version of PostgreSQL, such as 18.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Timeout(),
    help="Roll back if a single step, such as starting an instance, takes longer than this.  "
    "[default: 5min, or 1h in a major upgrade; longer on a busy machine]",
)
@_json_option
def upgrade(
    *,
    data_dir: Path,
    to: str,
    next_window: bool,
    cancel: bool,
    allow_downgrade: bool,
    allow_major: bool,
    timeout_s: float | None,
    as_json: bool,
) -> None:
    """Upgrade a cluster to another version of its engine.

    A minor upgrade restarts the readers and then performs a planned failover. A major upgrade stops
    the writer, takes a snapshot and runs pg_upgrade; use `boreal blue-green` to avoid that
    downtime. If the upgrade fails, the cluster returns to its former version, and the command exits
    with code 1. See `boreal docs upgrades`.

    \b
    Examples:
      boreal upgrade
      boreal upgrade --to 18 --allow-major-version-upgrade
    """
    import asyncio
    import math

    from boreal.operations.status import maintenance_json
    from boreal.rpc.generated.catalog_pb2 import UpgradeRequest
    from boreal_cli.summary import Terminal
    from boreal_cli.upgrades import builds, run, view

    if cancel and (to or next_window or allow_downgrade or allow_major or timeout_s):
        raise BadUsage("--cancel cannot be combined with the options that start an upgrade")
    when = UpgradeRequest.NEXT_WINDOW if next_window else UpgradeRequest.IMMEDIATE
    request = UpgradeRequest(
        when=UpgradeRequest.CANCEL if cancel else when,
        to=builds.source_of(to),
        allow_downgrade=allow_downgrade,
        allow_major=allow_major,
        timeout_s=min(math.ceil(timeout_s or 0), 2**32 - 1),
    )
    with run.explaining_interrupts():
        entry = asyncio.run(run.upgrade(place_of(data_dir), request, Terminal(err=as_json)))
    if as_json:
        click.echo(json.dumps(maintenance_json(entry), indent=2))
    if not cancel:
        run.check_succeeded(entry)
    if not as_json:
        click.echo(view.summary(maintenance_json(entry)))


@click.command()
@cluster_option
@click.option(
    "--window",
    metavar="RANGE",
    callback=not_empty,
    help="Set the weekly maintenance window, in UTC, such as sun:04:00-sun:04:30.",
)
@click.option(
    "--auto-upgrade/--no-auto-upgrade",
    default=None,
    help="Choose whether newer minor versions are applied automatically in the maintenance window.",
)
@_json_option
def maintenance(
    data_dir: Path, window: str | None, auto_upgrade: bool | None, as_json: bool
) -> None:
    """Show a cluster's version and pending upgrade, or change its maintenance window.

    See `boreal docs upgrades`.

    \b
    Examples:
      boreal maintenance
      boreal maintenance --window sun:04:00-sun:04:30 --auto-upgrade
    """
    import asyncio

    from boreal.operations.status import maintenance_json
    from boreal_cli.upgrades import run, view

    found = maintenance_json(asyncio.run(run.maintenance(place_of(data_dir), window, auto_upgrade)))
    click.echo(json.dumps(found, indent=2) if as_json else view.summary(found, window=True))
