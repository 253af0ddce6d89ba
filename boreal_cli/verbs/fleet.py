"""The verbs for a whole cluster on this machine: up, down, delete."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import click

from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.given_options import not_empty, was_named
from boreal.command_line.option_groups import option_group
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.operations.up_options import UpOptions
from boreal_cli.common import agrees, cluster_option, data_dir_option
from boreal_cli.fleet_options import (
    backup_options,
    build_options,
    encryption_options,
    first_server_options,
    init_option,
    readers_option,
    region_options,
    storage_options,
)
from boreal_cli.version_options import untested_option

_LONGEST_ARCHIVE_TIMEOUT_S = 3600


@click.command()
@data_dir_option
@click.option(
    "--cluster",
    "name",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Start this existing cluster of the fleet, such as a clone, instead of the first one.",
)
@first_server_options
@init_option
@region_options
@click.option(
    "--port",
    "postgres_port",
    type=click.IntRange(1, 65535),
    help="Use this port for the writer endpoint.  [default: the previous value, initially "
    f"{cluster.POSTGRES_PORT}]",
)
@click.option(
    "--reader-port",
    type=click.IntRange(1, 65535),
    help="Use this port for the reader endpoint.  [default: the previous value, initially the "
    "port after --port]",
)
@readers_option
@capacity_option("the previous value, initially unlimited")
@storage_options
@click.option(
    "--setting",
    "assignments",
    multiple=True,
    metavar="NAME=VALUE",
    help="Change a server setting on every instance. You can repeat this option, and use "
    "`boreal settings` to list or change settings later.",
)
@click.option(
    "--insecure/--secure",
    default=None,
    help="Turn TLS off or on, both between Boreal's processes and for clients.  [default: the "
    "previous value, initially --secure]",
)
@untested_option
@encryption_options
@backup_options
@build_options
@option_group("options", UpOptions)
def up(name: str, assignments: tuple[str, ...], options: UpOptions) -> None:
    """Start a local cluster, and create it if it does not exist.

    The command starts only the processes that are not running, so you can repeat it safely. It
    returns when the cluster accepts connections, and leaves the processes running in the
    background.

    Most options are remembered for later starts. Some of them apply only at the next start of the
    storage nodes or instances, and do not affect processes that are already running. See
    `boreal docs quickstart`.

    \b
    Examples:
      boreal up
      boreal up --readers 2 --port 5432
      boreal up --engine mysql --data-dir ./mysql-fleet
    """
    from boreal.engines import lookup
    from boreal.operations.engine_choice import engine_of
    from boreal.operations.lifecycle import bring_up
    from boreal.operations.prepare import former
    from boreal_cli import init_scripts
    from boreal_cli.summary import Terminal, card

    _check_combination(name, options)
    if name:
        _start_other(name, options)
        return
    engine, before = options.server.engine, former(options.data_dir)
    if options.regions.secondary_of and not (engine or before):
        engine = cluster.load(options.regions.secondary_of).engine
    engine = engine_of(engine, before)
    options = replace(
        options,
        server=replace(options.server, engine=engine),
        settings=lookup(engine).settings.parse(assignments) if assignments else {},
    )
    terminal = Terminal()
    config = bring_up(options, terminal)
    init_scripts.run_remaining(config, terminal)
    terminal.phase("up, in all", terminal.elapsed_s)
    click.echo(card(config))


def _check_combination(name: str, options: UpOptions) -> None:
    """Raise BadUsage if options of `up` contradict each other, or --cluster, which is `name`."""
    backups, storage, regions = options.backups, options.storage, options.regions
    timeout_s = backups.archive_timeout_s
    if timeout_s is not None and not 0 < timeout_s <= _LONGEST_ARCHIVE_TIMEOUT_S:
        raise BadUsage("--archive-timeout must be more than 0 and at most an hour")
    if name and {backups.archive, backups.retention_days, timeout_s} != {None}:
        raise BadUsage(
            "the archive belongs to the whole fleet: leave out --cluster. One cluster's "
            f"retention period is set by `boreal backups retention DAYS --cluster {name}`"
        )
    if name and {storage.storage_nodes, storage.replace_after_s, storage.scrub_interval_s} != {
        None
    }:
        raise BadUsage("the storage nodes belong to the whole fleet: leave out --cluster")
    if name and (regions.region or regions.secondary_of):
        raise BadUsage(
            "a region is a whole fleet: leave out --cluster. `boreal global add` adds a secondary "
            "to a fleet that exists"
        )
    if regions.round_trip_ms is not None and not regions.secondary_of:
        raise BadUsage("--round-trip goes with --secondary-of; `boreal global link` changes it")
    if name and (options.server.locale or options.init):
        raise BadUsage("--locale and --init are for a new fleet: leave out --cluster")


def _start_other(name: str, options: UpOptions) -> None:
    import asyncio

    from boreal.operations.capacity import set_capacity
    from boreal.operations.clusters import directory, start
    from boreal.operations.engine_choice import engine_of
    from boreal.operations.like_aurora import set_for_cluster
    from boreal_cli.summary import Terminal

    config = cluster.load(directory(options.data_dir, name))
    engine_of(options.server.engine, config)
    if options.capacity:
        asyncio.run(set_capacity(config, options.capacity))
    config = start(config, Terminal(), is_new=False)
    if options.server.like_aurora is not None:
        asyncio.run(set_for_cluster(config, Terminal(), asked=options.server.like_aurora))
    click.echo(config.reader_dsn if config.secondary else config.dsn)


@click.command()
@cluster_option
@click.pass_context
def down(context: click.Context, data_dir: Path) -> None:
    """Stop the fleet and all its clusters, and keep their data.

    `boreal up` starts the fleet again. If --cluster names a cluster other than the first, only that
    cluster is stopped. If the directory contains no cluster, the command says so and succeeds.

    \b
    Examples:
      boreal down
      boreal down --cluster staging
    """
    from boreal.local.data_dir import is_unused
    from boreal.operations.lifecycle import take_down
    from boreal_cli.summary import Terminal

    terminal = Terminal()
    if take_down(data_dir, terminal):
        terminal.phase("down", terminal.elapsed_s)
    elif was_named(context, "data_dir") and not is_unused(data_dir):
        # No failure: clean-up scripts run this whether or not a cluster was ever made.
        warning = f"there is no cluster in {data_dir}, and nothing was stopped; is the name right?"
        click.secho(f"warning: {warning}", fg="yellow", err=True)
    else:
        click.echo(f"there is no cluster in {data_dir}: nothing to stop")


@click.command()
@data_dir_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def delete(data_dir: Path, yes: bool) -> None:
    """Stop the fleet and delete it, with all its clusters and their data.

    The command asks for confirmation. It is refused while a cluster has deletion protection.
    Backups in an archive outside the data directory are kept, and so is their master key. To delete
    a single cluster, use `boreal drop`.

    \b
    Examples:
      boreal delete
      boreal delete --data-dir ./mysql-fleet --yes
    """
    from boreal.local.deletion_protection import check_unprotected
    from boreal.local.fleet import MASTER_KEY
    from boreal.local.replicator import has_local_archive
    from boreal.operations.lifecycle import delete as run
    from boreal_cli.summary import Terminal
    from data_import.run import release_sources

    config = cluster.load(data_dir)
    check_unprotected(config.fleet)  # before the question
    if has_local_archive(config):
        warning = f"the backups in {config.fleet.local_archive} are deleted too"
        click.secho(f"warning: {warning}", fg="yellow", err=True)
    if links := config.fleet.links:
        warning = (
            f"it is linked with {', '.join(links)}. Secondaries of its clusters stay there, "
            "read-only until `boreal global failover`"
        )
        click.secho(f"warning: {warning}", fg="yellow", err=True)
    if not yes and not agrees(f"Delete the cluster in {data_dir} with all its data?"):
        raise BadUsage("nothing was deleted; answer y, or say --yes in a script")
    terminal = Terminal()
    left = run(data_dir, terminal, lambda: release_sources(config, terminal))
    terminal.phase(f"deleted {data_dir}", terminal.elapsed_s)
    keys = sorted(name for name in left if Path(name).stem == MASTER_KEY)
    if keys:
        terminal.notice(f"backups may need these master keys, which were kept: {', '.join(keys)}")
    if others := sorted(set(left) - set(keys)):
        terminal.notice(f"these files are not Boreal's, and were kept: {', '.join(others)}")
