"""The verbs for a cluster's history, and for creating, listing and dropping further clusters."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from boreal.client.recovery_target import FORMS, RecoveryTarget, When
from boreal.command_line.backup_options import ArchiveUrl, RetentionDays, master_key_option
from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.given_options import not_empty
from boreal.command_line.new_cluster_options import (
    new_cluster_options,
    pause_option,
    pause_with,
    port_option,
)
from boreal.engines import POSTGRES
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal.model.like_aurora import as_settings
from boreal_cli.common import (
    agree_to_slot_loss,
    agrees,
    cluster_option,
    data_dir_option,
    place_if_any,
    place_of,
    remote_place,
)
from boreal_cli.local_verbs import LOCAL_VERBS
from boreal_cli.regions.options import region_name

if TYPE_CHECKING:
    from boreal.operations.new_cluster import NewCluster

_WHEN = f"Give a time such as {FORMS}. A time without a time zone is local."

_FROM = click.option(
    "--from",
    "source",
    default="",
    metavar="CLUSTER",
    callback=not_empty,
    help="Use this cluster as the source.  [default: main, the first cluster]",
)
_AT = click.option(
    "--at",
    "moment",
    type=When(),
    help=f"Use the source's state at this point. {_WHEN}  [default: now]",
)


@click.command()
@cluster_option
@click.option("--to", "moment", required=True, type=When(), help=f"Rewind to this point. {_WHEN}")
@click.option("--yes", is_flag=True, help="Drop logical replication slots without asking.")
def backtrack(data_dir: Path, moment: RecoveryTarget, yes: bool) -> None:
    """Rewind a cluster in place to an earlier point in time.

    Afterwards the cluster contains exactly the transactions that were committed by that point. All
    sessions are closed, and the command returns when the cluster accepts connections again.

    Later transactions are not deleted: you can get them back with another backtrack to a later
    point. Logical replication slots do not come back, so the command asks before it drops any.
    Subscriptions are disabled. See `boreal docs history`.

    \b
    Examples:
      boreal backtrack --to '10 minutes ago'
    """
    import asyncio

    from boreal.operations import logical_slots
    from boreal_cli.backtrack import run

    if not yes:
        agree_to_slot_loss("A backtrack", asyncio.run(logical_slots.of_cluster(place_of(data_dir))))
    for line in asyncio.run(run(place_of(data_dir), str(moment))):
        click.echo(line)


@click.command()
@cluster_option
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option(
    "--discard",
    is_flag=True,
    help="First give up the history on the storage nodes, the backtrack window included. That "
    "frees the space of dropped tables, and cannot be undone.",
)
def history(data_dir: Path, as_json: bool, discard: bool) -> None:
    """Show how far back a cluster can be backtracked or restored.

    The output covers the history on the storage nodes and the backup in the archive. See
    `boreal docs history`.

    \b
    Examples:
      boreal history
      boreal history --discard
    """
    import asyncio
    import json

    from boreal_cli.history import backup_lines, look, to_json, to_lines
    from boreal_cli.history import discard as run_discard

    if discard:
        asyncio.run(run_discard(place_of(data_dir)))
    found, backup = asyncio.run(look(place_of(data_dir)))
    if as_json:
        click.echo(json.dumps(to_json(found, backup), indent=2))
    else:
        for line in (*to_lines(found), *backup_lines(backup)):
            click.echo(line)


@click.command()
@data_dir_option
@click.argument("name")
@new_cluster_options
def create(data_dir: Path, name: str, new: NewCluster) -> None:
    """Create another cluster in the fleet, with an empty database.

    NAME is the name of the new cluster; pass it as --cluster NAME to other commands. The command
    waits until the cluster accepts connections, and prints its connection string.

    \b
    Examples:
      boreal create shop
      boreal create orders --engine mysql --capacity 0.5:8
    """
    from boreal.client.capacity import set_range
    from boreal.engines.versions import ask_for_build, chosen_aurora_version, chosen_major
    from boreal.model.identifiers import ask_for_aurora_version
    from boreal.operations.clusters import create as run
    from boreal.operations.clusters import new_spec
    from boreal.operations.retention import default_retention
    from boreal_cli.summary import Terminal

    spec, place = new_spec(name, "", None), place_of(data_dir)
    engine, version = new.server.engine or POSTGRES, new.server.engine_version
    spec.encrypted, spec.engine = new.encrypt, engine
    spec.major, spec.locale = chosen_major(engine, version), new.server.locale or ""
    ask_for_build(spec, version)
    ask_for_aurora_version(spec, chosen_aurora_version(engine, version))
    spec.backup_retention_days = default_retention(place, new.retention_days)
    set_range(spec, new.capacity)
    chosen = {**as_settings(asked=new.server.like_aurora), **new.settings}
    click.echo(run(place, spec, new.port, new.pause_after_s, Terminal(), chosen))


@click.command()
@data_dir_option
@click.argument("name")
@_FROM
@_AT
@port_option
@capacity_option("the source's range")
@pause_option
@click.option(
    "--retention",
    type=RetentionDays(),
    default=0,
    help="Back up the clone continuously, and keep the backup for this many days.  [default: "
    "0, no backups]",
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
    """Create a copy-on-write clone of a cluster's current or earlier state.

    NAME is the name of the new cluster; pass it as --cluster NAME to other commands. The clone
    shares each page with its source until one of them changes that page. The command waits until
    the clone accepts connections, and prints its connection string. See `boreal docs history`.

    \b
    Examples:
      boreal clone staging
      boreal clone before --from staging --at '10 minutes ago'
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
@click.option(
    "--to",
    "moment",
    type=When(),
    help=f"Restore the state at this point. {_WHEN}  [default with --archive: the latest state]",
)
@click.option(
    "--snapshot",
    metavar="NAME",
    callback=not_empty,
    help="Restore the snapshot with this name or id.",
)
@click.option(
    "--from",
    "source",
    metavar="CLUSTER",
    callback=not_empty,
    help="Restore this cluster, which may have been dropped, or the backup with this id in "
    "`boreal backups`.  [default: main, the first cluster]",
)
@click.option(
    "--archive",
    "url",
    type=ArchiveUrl(),
    help="Restore from the archive at this URL or directory, with your own credentials. If no "
    "fleet is running, one is started.",
)
@master_key_option
@click.option(
    "--retention",
    type=RetentionDays(),
    help="Back up the new cluster continuously, and keep the backup for this many days.  "
    "[default: the fleet's retention period if the data comes from an archive, otherwise "
    "0]",
)
@port_option
@capacity_option("the source's range")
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
    """Restore a point in time, a snapshot or a backup into a new cluster.

    NAME is the name of the new cluster. The source cluster is not changed. Without --archive, the
    data comes from the storage nodes if they still have it, and otherwise from the fleet's archive.
    The command prints the new cluster's connection string. See `boreal docs history` and
    `boreal docs backups`.

    \b
    Examples:
      boreal restore before --to '10 minutes ago'
      boreal restore release --snapshot before-migration
      boreal restore recovered --archive s3://my-bucket/boreal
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
    help="Copy an existing snapshot from this linked region. The snapshot to copy is named by "
    "--from, or else by NAME.",
)
@click.option(
    "--no-wait",
    is_flag=True,
    help="Return without waiting for the snapshot to be copied to the archive.",
)
def snapshot(
    data_dir: Path,
    name: str,
    source: str,
    moment: RecoveryTarget | None,
    region: str | None,
    no_wait: bool,
) -> None:
    """Take a snapshot of a cluster, which is kept until you drop it.

    NAME is the name of the snapshot. `boreal restore --snapshot` creates a cluster from it. On the
    storage nodes, a snapshot needs extra space only for the pages that the cluster changes
    afterwards.

    If the cluster is backed up or the fleet has an archive URL, the snapshot is also copied to the
    archive, and the command waits for that. See `boreal docs history`.

    \b
    Examples:
      boreal snapshot before-migration
      boreal snapshot before-migration --from-region us-east-2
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
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def clusters(data_dir: Path, as_json: bool) -> None:
    """List the fleet's clusters and snapshots.

    \b
    Examples:
      boreal clusters
    """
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
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def drop(data_dir: Path, name: str, yes: bool) -> None:
    """Delete a cluster or a snapshot.

    NAME is the cluster or snapshot to delete. The command asks for confirmation. The first cluster
    can only be deleted together with the fleet, by `boreal delete`.

    The cluster's source and its clones are not affected, and its backup is kept until the retention
    period ends. A snapshot is also deleted from the archive.

    \b
    Examples:
      boreal drop staging
    """
    import asyncio

    from boreal.names import FIRST
    from boreal.operations.clusters import drop as run
    from boreal_cli.summary import Terminal
    from data_import.destination import Destination
    from data_import.run import release_source

    place = place_of(data_dir)
    if name in {"", FIRST}:
        remedy = LOCAL_VERBS["delete"] if remote_place() else "Use `boreal delete`"
        raise BadUsage(f"that is the first cluster, and is deleted only with all others. {remedy}")
    if not yes and not agrees(f"Delete {name} with all its data?"):
        raise BadUsage("nothing was deleted; answer y, or say --yes in a script")
    release_source(Destination(place=place, name=name), Terminal())
    asyncio.run(run(place, name, Terminal()))
