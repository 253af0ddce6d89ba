"""The verbs for a whole cluster on this machine: up, down, delete."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration, Timeout
from boreal.command_line.backup_options import ArchiveUrl, RetentionDays
from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.given_options import not_empty, was_named
from boreal.command_line.new_cluster_options import (
    like_aurora_option,
    locale_option,
    version_option,
)
from boreal.command_line.size import Mebibytes, Size
from boreal.engines.mysql.installation import MYSQL_HELP, MYSQL_VARIABLE
from boreal.engines.postgres.installation import POSTGRES_HELP, SYSTEM
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.model.capacity import CapacityRange
from boreal.model.regions import DEFAULT_REGION
from boreal.names import (
    DEFAULT_RETENTION_DAYS,
    ENGINE_TITLES,
    MAX_INSTANCES,
    MAX_LOCAL_STORAGE_NODES,
    ZONES,
)
from boreal_cli.common import agrees, cluster_option, data_dir_option
from boreal_cli.regions.options import region_name, round_trip_option
from boreal_cli.version_options import untested_option

_LONGEST_ARCHIVE_TIMEOUT_S = 3600

# `boreal serve` has these options too.
engine_option = click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    help="Run this database engine. It cannot be changed after the first start.  [default: "
    "postgres]",
)
init_option = click.option(
    "--init",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="DIR",
    help="When the fleet is created, run the .sql, .sql.gz and .sh files in this directory in "
    "the order of their names.",
)
region_option = click.option(
    "--region",
    metavar="NAME",
    callback=region_name,
    help="Give a new fleet this region name, such as us-east-2. With this option, another "
    f"port is chosen if the default port is in use.  [default: {DEFAULT_REGION}]",
)
readers_option = click.option(
    "--readers",
    type=click.IntRange(0, MAX_INSTANCES - 1),
    help="Add readers until the cluster has this many. Existing readers are never removed.  "
    "[default: the current number, initially 0]",
)
archive_option = click.option(
    "--archive",
    type=ArchiveUrl(may_be_none=True),
    help="Back up continuously to this archive: s3://BUCKET/PREFIX, a gs:// or az:// URL, or "
    "a directory. `none` switches back to the archive in the data directory. Credentials "
    "are read from the environment.  [default: the previous value]",
)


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
@engine_option
@version_option
@locale_option
@like_aurora_option
@init_option
@region_option
@click.option(
    "--secondary-of",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Create the fleet as a secondary region of the cluster that runs in this directory. "
    "The secondary has one reader unless you pass --readers. With --readers 0 it is "
    "headless: it has storage but no instances.",
)
@round_trip_option
@click.option(
    "--port",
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
@click.option(
    "--retain-log-mib",
    type=Mebibytes(),
    help="Let each storage node keep this much WAL that is no longer needed before it deletes "
    "it. A number without a unit means MiB. This applies at the next start.  [default: "
    "the previous value, initially 256]",
)
@click.option(
    "--history-size",
    type=Size(least_bytes=0, may_be_unlimited=False),
    metavar="SIZE",
    help="Keep at least this much recent WAL on each storage node, for backtracks and "
    "point-in-time clones. This applies at the next start.  [default: the previous "
    "value, initially 512MB]",
)
@click.option(
    "--window",
    type=Duration(),
    metavar="TIME",
    help="Limit the WAL that --history-size keeps to this age, such as 30min, 2d or "
    "`unlimited`. This applies at the next start.  [default: the previous value, "
    "initially unlimited]",
)
@click.option(
    "--backtrack-wal-limit",
    type=Size(least_bytes=1024 * 1024, may_be_unlimited=False),
    metavar="SIZE",
    help="Keep at most this much WAL on each storage node for a cluster's BacktrackWindow, "
    "which is set through the AWS API. This applies at the next start.  [default: the "
    "previous value, initially 8GB]",
)
@click.option(
    "--cache-size",
    type=Size(least_bytes=16 * 1024 * 1024),
    metavar="SIZE",
    help="Limit each instance's page cache on disk to this size, such as 2GB or `unlimited`. "
    "The limit is soft: recently used pages, and pages that running transactions may "
    "have changed, can exceed it. This applies at the next start.  [default: the "
    "previous value, initially a tenth of the disk]",
)
@click.option(
    "--page-copies",
    type=click.Choice(["6", "3"]),
    help="Store pages on this many of a volume's six storage nodes. With 3, one node in each "
    "zone stores pages and the others store only WAL. That saves disk space and CPU, but "
    "losing those three disks loses the database. It cannot be changed after the first "
    "start.  [default: 6]",
)
@click.option(
    "--storage-nodes",
    type=click.IntRange(len(ZONES), MAX_LOCAL_STORAGE_NODES),
    help="Add storage nodes, spread over the three zones, until the fleet has this many. "
    "Existing nodes are never removed. Each volume is stored on six nodes.  [default: "
    "the current number, initially 6]",
)
@click.option(
    "--replace-after",
    type=Duration(),
    metavar="TIME",
    help="Move a storage node's copies to spare nodes in its zone after it has been "
    "unreachable for this long, such as 30min or `never`.  [default: the previous value, "
    "initially 10min]",
)
@click.option(
    "--scrub-interval",
    type=Duration(),
    metavar="TIME",
    help="Have each storage node check all its data for damage at this interval, such as 1d "
    "or `never`. This applies at the next start.  [default: the previous value, "
    "initially 1w]",
)
@click.option(
    "--setting",
    "settings",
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
@click.option(
    "--encrypt",
    is_flag=True,
    help="Encrypt a new cluster's data at rest. Unless you pass --master-key, the key is kept "
    "in the file `master-key` in the data directory.",
)
@click.option(
    "--master-key",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Encrypt a new cluster with the master key in this file, which contains 32 random "
    "bytes as hex or base64. Keep the file on another disk; the storage nodes cannot "
    "start without it. For an existing cluster, this option only gives the key's new "
    "location; use `boreal rotate-key` to change the key.",
)
@archive_option
@click.option(
    "--retention",
    type=RetentionDays(),
    help="Keep backups of the first cluster and of new clusters for this many days; 0 turns "
    f"backups off.  [default: the previous value, initially {DEFAULT_RETENTION_DAYS} with "
    "--archive]",
)
@click.option(
    "--archive-timeout",
    type=Timeout(),
    metavar="TIME",
    help="Upload committed WAL to the archive after at most this long. Commits do not wait "
    "for the upload.  [default: the previous value, initially 30s]",
)
@click.option(
    "--backup-wal-limit",
    type=Size(least_bytes=1024 * 1024, may_be_unlimited=False),
    metavar="SIZE",
    help="Keep at most this much WAL on each storage node while uploads to the archive fail. "
    "Beyond this limit, the backup gets a gap. This applies at the next start.  "
    "[default: the previous value, initially 2GB]",
)
@click.option(
    "--postgres",
    envvar="BOREAL_POSTGRES",
    metavar="DIR",
    help=f"{POSTGRES_HELP} You can also set $BOREAL_POSTGRES.  [default: the previous value, "
    f"initially {SYSTEM} if it exists, otherwise bundled]",
)
@click.option(
    "--mysql",
    envvar=MYSQL_VARIABLE,
    metavar="DIR",
    help=f"{MYSQL_HELP} You can also set ${MYSQL_VARIABLE}.  [default: the previous value, "
    "initially bundled]",
)
def up(
    data_dir: Path,
    name: str,
    engine: str | None,
    engine_version: str | None,
    locale: str | None,
    like_aurora: bool | None,
    init: Path | None,
    region: str | None,
    secondary_of: Path | None,
    round_trip_ms: int | None,
    port: int | None,
    reader_port: int | None,
    readers: int | None,
    capacity: CapacityRange | None,
    retain_log_mib: int | None,
    history_size: int | None,
    window: int | None,
    backtrack_wal_limit: int | None,
    cache_size: int | None,
    page_copies: str | None,
    storage_nodes: int | None,
    replace_after: int | None,
    scrub_interval: int | None,
    settings: tuple[str, ...],
    insecure: bool | None,
    encrypt: bool,
    master_key: Path | None,
    allow_untested: bool,
    archive: str | None,
    retention: int | None,
    archive_timeout: float | None,
    backup_wal_limit: int | None,
    postgres: str | None,
    mysql: str | None,
) -> None:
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
    from boreal.operations.up_options import UpOptions
    from boreal_cli import init_scripts
    from boreal_cli.summary import Terminal, card

    if archive_timeout is not None and not 0 < archive_timeout <= _LONGEST_ARCHIVE_TIMEOUT_S:
        raise BadUsage("--archive-timeout must be more than 0 and at most an hour")
    if name and (archive, retention, archive_timeout) != (None, None, None):
        raise BadUsage(
            "the archive belongs to the whole fleet: leave out --cluster. One cluster's "
            f"retention period is set by `boreal backups retention DAYS --cluster {name}`"
        )
    if name and {storage_nodes, replace_after, scrub_interval} != {None}:
        raise BadUsage("the storage nodes belong to the whole fleet: leave out --cluster")
    if name and (region or secondary_of):
        raise BadUsage(
            "a region is a whole fleet: leave out --cluster. `boreal global add` adds a secondary "
            "to a fleet that exists"
        )
    if round_trip_ms is not None and not secondary_of:
        raise BadUsage("--round-trip goes with --secondary-of; `boreal global link` changes it")
    if name and (locale or init):
        raise BadUsage("--locale and --init are for a new fleet: leave out --cluster")
    if name:
        _start_other(data_dir, name, engine, capacity, like_aurora=like_aurora)
        return
    before = former(data_dir)
    if secondary_of and not (engine or before):
        engine = cluster.load(secondary_of.absolute()).engine
    engine = engine_of(engine, before)
    options = UpOptions(
        data_dir=data_dir,
        postgres_port=port,
        reader_port=reader_port,
        readers=readers,
        capacity=capacity,
        retain_log_mib=retain_log_mib,
        history_bytes=history_size,
        history_s=window,
        backtrack_wal_bytes=backtrack_wal_limit,
        cache_bytes=cache_size,
        page_copies=int(page_copies) if page_copies else None,
        storage_nodes=storage_nodes,
        replace_after_s=replace_after,
        scrub_interval_s=scrub_interval,
        settings=lookup(engine).settings.parse(settings) if settings else {},
        insecure=insecure,
        encrypt=encrypt,
        master_key=master_key,
        allow_untested=allow_untested,
        postgres=postgres,
        mysql=mysql,
        engine=engine,
        engine_version=engine_version,
        locale=locale,
        like_aurora=like_aurora,
        init_dir=init,
        archive_url=archive,
        retention_days=retention,
        archive_timeout_s=archive_timeout,
        backup_wal_bytes=backup_wal_limit,
        region=region,
        secondary_of=secondary_of and secondary_of.absolute(),
        round_trip_ms=round_trip_ms,
    )
    terminal = Terminal()
    config = bring_up(options, terminal)
    init_scripts.run_remaining(config, terminal)
    terminal.phase("up, in all", terminal.elapsed_s)
    click.echo(card(config))


def _start_other(
    data_dir: Path,
    name: str,
    engine: str | None,
    capacity: CapacityRange | None,
    *,
    like_aurora: bool | None,
) -> None:
    import asyncio

    from boreal.operations.capacity import set_capacity
    from boreal.operations.clusters import directory, start
    from boreal.operations.engine_choice import engine_of
    from boreal.operations.like_aurora import set_for_cluster
    from boreal_cli.summary import Terminal

    config = cluster.load(directory(data_dir, name))
    engine_of(engine, config)
    if capacity:
        asyncio.run(set_capacity(config, capacity))
    config = start(config, Terminal(), is_new=False)
    if like_aurora is not None:
        asyncio.run(set_for_cluster(config, Terminal(), asked=like_aurora))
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
