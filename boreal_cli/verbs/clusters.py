"""The verbs about a cluster's past, and about other clusters on the same storage nodes."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration
from boreal.client.recovery_target import FORMS, RecoveryTarget, When
from boreal.engines import POSTGRES
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal.names import ENGINE_TITLES
from boreal_cli.backup_options import ArchiveUrl, RetentionDays, master_key_option, retention_option
from boreal_cli.capacity_options import capacity_option
from boreal_cli.common import (
    agrees,
    cluster_option,
    data_dir_option,
    not_empty,
    place_if_any,
    place_of,
    remote_place,
    was_named,
)
from boreal_cli.local_verbs import LOCAL_VERBS
from boreal_cli.regions.options import region_name
from boreal_cli.verbs.fleet import locale_option, version_option

_PAUSE_S = 300
_WHEN = f"{FORMS}. Local time, unless it says otherwise."

port_option = click.option("--port", type=click.IntRange(1, 65534), help="The writer endpoint's.")
pause_option = click.option(
    "--pause-after",
    type=Duration(bare_seconds=True),
    default=_PAUSE_S,
    show_default=True,
    metavar="TIME",
    help="Stop its instances once nobody has been connected for so long; the next connection "
    "starts them again. 10min, 1h, or a number of seconds; 0 or never: never stop them. "
    "With the Docker runtime the default applies only to a minimum capacity of 0.",
)
encrypt_option = click.option(
    "--encrypt", is_flag=True, help="Encrypt its volume, and those of its clones, at rest."
)
_FROM = click.option(
    "--from",
    "source",
    default="",
    metavar="CLUSTER",
    callback=not_empty,
    help="[default: the first one]",
)
_AT = click.option("--at", "moment", type=When(), help=f"{_WHEN}  [default: now]")


def pause_with(capacity: CapacityRange | None, pause_after_s: int) -> int | None:
    """The time until a pause that the options ask for; None leaves it to the runtime's default.

    As on Aurora, a cluster with a minimum above 0 does not pause, unless --pause-after says.
    """
    if was_named(click.get_current_context(), "pause_after"):
        return pause_after_s
    return 0 if capacity and capacity.min_acu else None


@click.command()
@cluster_option
@click.option("--to", "moment", required=True, type=When(), help=_WHEN)
def backtrack(data_dir: Path, moment: RecoveryTarget) -> None:
    """Bring the cluster to a state it had before, or forward again; return when SQL is served.

    All that was committed by then is there, and nothing later. Sessions end. What was committed
    later is not deleted: a backtrack to a later time brings it back.
    """
    import asyncio

    from boreal_cli.backtrack import run

    for line in asyncio.run(run(place_of(data_dir), str(moment))):
        click.echo(line)


@click.command()
@cluster_option
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def history(data_dir: Path, as_json: bool) -> None:
    """Say how far back the cluster can go, on the storage nodes and in the archive."""
    import asyncio
    import json

    from boreal_cli.history import backup_lines, look, to_json, to_lines

    found, backup = asyncio.run(look(place_of(data_dir)))
    if as_json:
        click.echo(json.dumps(to_json(found, backup), indent=2))
    else:
        for line in (*to_lines(found), *backup_lines(backup)):
            click.echo(line)


@click.command()
@data_dir_option
@click.argument("name")
@port_option
@capacity_option()
@pause_option
@encrypt_option
@retention_option
@click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    help=f"Clusters of both engines can share the storage nodes.  [default: {POSTGRES}]",
    default=POSTGRES,
)
@version_option
@locale_option
def create(
    data_dir: Path,
    name: str,
    port: int | None,
    capacity: CapacityRange | None,
    pause_after: int,
    encrypt: bool,
    retention: int | None,
    engine: str,
    engine_version: str | None,
    locale: str | None,
) -> None:
    """Make another cluster with a new, empty database; return when it serves SQL.

    Prints its connection string; every verb about a cluster takes --cluster NAME.
    """
    from boreal.client.capacity import set_range
    from boreal.engines.versions import ask_for_build, chosen_major
    from boreal.operations.clusters import create as run
    from boreal.operations.clusters import new_spec
    from boreal.operations.retention import default_retention
    from boreal_cli.summary import Terminal

    spec, place = new_spec(name, "", None), place_of(data_dir)
    spec.encrypted, spec.engine = encrypt, engine
    spec.major, spec.locale = chosen_major(engine, engine_version), locale or ""
    ask_for_build(spec, engine_version)
    spec.backup_retention_days = default_retention(place, retention)
    set_range(spec, capacity)
    click.echo(run(place, spec, port, pause_with(capacity, pause_after), Terminal()))


@click.command()
@data_dir_option
@click.argument("name")
@_FROM
@_AT
@port_option
@capacity_option("that of its source")
@pause_option
@click.option(
    "--retention",
    type=RetentionDays(),
    default=0,
    help="Back it up continuously, so many days back.  [default: not at all]",
)
def clone(
    data_dir: Path,
    name: str,
    source: str,
    moment: RecoveryTarget | None,
    port: int | None,
    capacity: CapacityRange | None,
    pause_after: int,
    retention: int,
) -> None:
    """Make another cluster that begins as this one is, or was; return when it serves SQL.

    It shares all pages with its original until either changes them. Prints its connection string;
    every verb about a cluster takes --cluster NAME.
    """
    from boreal.client.capacity import set_range
    from boreal.operations.clusters import create as run
    from boreal.operations.clusters import new_spec
    from boreal_cli.summary import Terminal

    spec = new_spec(name, source, moment or RecoveryTarget())
    spec.backup_retention_days = retention
    set_range(spec, capacity)
    click.echo(run(place_of(data_dir), spec, port, pause_with(capacity, pause_after), Terminal()))


@click.command()
@data_dir_option
@click.argument("name")
@click.option("--to", "moment", type=When(), help=f"{_WHEN}  [default with --archive: the latest]")
@click.option("--snapshot", metavar="NAME", callback=not_empty, help="What `boreal snapshot` kept.")
@click.option(
    "--from",
    "source",
    metavar="CLUSTER",
    callback=not_empty,
    help="A cluster, also a dropped one, or an id of `boreal backups`.  [default: the first one]",
)
@click.option(
    "--archive",
    "url",
    type=ArchiveUrl(),
    help="Restore from this archive, with your own credentials. A fleet is started if none runs.",
)
@master_key_option
@click.option(
    "--retention",
    type=RetentionDays(),
    help="Back it up continuously, so many days back.  "
    "[default: the fleet's if it comes from an archive, else 0]",
)
@port_option
@capacity_option("that of its source")
@pause_option
def restore(
    data_dir: Path,
    name: str,
    moment: RecoveryTarget | None,
    snapshot: str | None,
    source: str | None,
    url: str | None,
    master_key: Path | None,
    retention: int | None,
    port: int | None,
    capacity: CapacityRange | None,
    pause_after: int,
) -> None:
    """Make another cluster of an earlier state, a snapshot or a backup. The present one serves on.

    Without --archive the state comes from the storage nodes if they have it, and otherwise from the
    fleet's archive. Prints the new cluster's connection string.
    """
    if (moment and snapshot) or not (moment or snapshot or source or url):
        raise BadUsage("say --to WHEN or --snapshot NAME; or --archive URL for its latest state")
    if snapshot and source:
        raise BadUsage("a snapshot is found by its own name or id; leave out --from")
    from boreal_cli.backups.restore import RestoreOptions
    from boreal_cli.backups.restore import restore as run
    from boreal_cli.summary import Terminal

    options = RestoreOptions(
        name=name,
        data_dir=data_dir,
        url=url or "",
        source=source or "",
        snapshot=snapshot or "",
        target=moment,
        key_file=master_key,
        retention_days=retention,
        port=port,
        capacity=capacity,
        pause_after_s=pause_with(capacity, pause_after),
    )
    click.echo(run(place_if_any(data_dir) if url else place_of(data_dir), options, Terminal()))


@click.command()
@data_dir_option
@click.argument("name")
@_FROM
@_AT
@click.option(
    "--from-region",
    "region",
    metavar="REGION",
    callback=region_name,
    help="Copy a snapshot from this linked region: the one that --from names, or else NAME.",
)
@click.option("--no-wait", is_flag=True, help="Return before the snapshot is in the archive.")
def snapshot(
    data_dir: Path,
    name: str,
    source: str,
    moment: RecoveryTarget | None,
    region: str | None,
    no_wait: bool,
) -> None:
    """Keep a state until it is dropped; `boreal restore --snapshot` makes a cluster of it.

    Costs no more than what is changed from then on. If its cluster is backed up or the fleet has an
    archive URL, the snapshot is archived too, and the command waits for that.
    """
    import asyncio

    from boreal.operations.clusters import new_spec
    from boreal.operations.clusters import snapshot as run
    from boreal.operations.interrupt import on_interrupt
    from boreal_cli.backups.snapshots import await_archived
    from boreal_cli.clusters import copy_snapshot
    from boreal_cli.summary import Terminal

    place = place_of(data_dir)
    spec = new_spec(name, source, moment or RecoveryTarget())
    if region and moment:
        raise BadUsage("only a snapshot can be copied from another region; leave out --at")
    if region:
        spec.origin.source, spec.origin.source_region = source or name, region
        made = f"{name} is a copy of {spec.origin.source} in {region}"
        with on_interrupt(lambda: f"interrupted. The copy goes on; `boreal drop {name}` ends it"):
            spec = asyncio.run(copy_snapshot(place, spec, Terminal()))
    else:
        spec, made = asyncio.run(run(place, spec))
    click.echo(made)
    if spec.backup_retention_days and not no_wait:
        with on_interrupt(lambda: f"interrupted. {name} stays, and the fleet goes on archiving it"):
            asyncio.run(await_archived(place, spec))
        click.echo(f"{name} is in the archive")


@click.command()
@data_dir_option
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def clusters(data_dir: Path, as_json: bool) -> None:
    """List the clusters that the storage nodes serve, and the snapshots of them."""
    import asyncio
    import json

    from boreal_cli import clusters as all_of_them
    from boreal_cli.table import room, show

    place = place_of(data_dir)
    found = asyncio.run(all_of_them.listed(place))
    entries = asyncio.run(all_of_them.catalog_entries(place))
    if as_json:
        click.echo(json.dumps(all_of_them.to_json(place, found, entries), indent=2))
    else:
        show(all_of_them.to_lines(place, found, entries, room()))


@click.command()
@data_dir_option
@click.argument("name")
@click.option("--yes", is_flag=True, help="Do not ask; for scripts.")
def drop(data_dir: Path, name: str, yes: bool) -> None:
    """Stop and delete a cluster other than the first, or delete a snapshot. Asks first.

    Its original, and what was cloned from it, stay whole. A cluster's backup stays until its
    retention period is over; a snapshot is deleted from the archive too.
    """
    import asyncio

    from boreal.migration.destination import Destination
    from boreal.migration.run import release_source
    from boreal.names import FIRST
    from boreal.operations.clusters import drop as run
    from boreal_cli.summary import Terminal

    place = place_of(data_dir)
    if name in {"", FIRST}:
        remedy = LOCAL_VERBS["delete"] if remote_place() else "Use `boreal delete`"
        raise BadUsage(f"that is the first cluster, and is deleted only with all others. {remedy}")
    if not yes and not agrees(f"Delete {name} with all its data?"):
        raise BadUsage("nothing was deleted; answer y, or say --yes in a script")
    release_source(Destination(place=place, name=name), Terminal())
    asyncio.run(run(place, name, Terminal()))
