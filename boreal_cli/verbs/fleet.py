"""The verbs for a whole cluster on this machine: up, down, delete."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration, Timeout
from boreal.engines import majors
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
from boreal_cli.backup_options import ArchiveUrl, RetentionDays
from boreal_cli.capacity_options import capacity_option
from boreal_cli.common import agrees, cluster_option, data_dir_option, not_empty, was_named
from boreal_cli.regions.options import region_name, round_trip_option
from boreal_cli.size import Mebibytes, Size
from boreal_cli.version_options import untested_option

_LONGEST_ARCHIVE_TIMEOUT_S = 3600

# `boreal serve` has these options too.
engine_option = click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    help="For a new cluster.  [default: postgres]",
)
version_option = click.option(
    "--engine-version",
    metavar="MAJOR",
    help=f"For a new cluster of PostgreSQL, of which Boreal runs {majors.LISTED}. A build such as "
    f"{majors.MAJORS[max(majors.MAJORS)].bundled}+postgis has PostGIS.  "
    f"[default: {majors.DEFAULT.number}]",
)
locale_option = click.option(
    "--locale",
    metavar="NAME",
    help="How a new cluster of PostgreSQL sorts text; Aurora's is en_US.UTF-8.  [default: C.UTF-8]",
)
init_option = click.option(
    "--init",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="DIR",
    help="On a new fleet, run the .sql, .sql.gz and .sh files of DIR in the order of their names.",
)
region_option = click.option(
    "--region",
    metavar="NAME",
    callback=region_name,
    help="The region of a new fleet, such as us-east-2. If the default port is taken, another is "
    f"chosen.  [default: {DEFAULT_REGION}]",
)
readers_option = click.option(
    "--readers",
    type=click.IntRange(0, MAX_INSTANCES - 1),
    help="Have at least so many readers; none is taken away.  [default: as before]",
)
archive_option = click.option(
    "--archive",
    type=ArchiveUrl(may_be_none=True),
    help="Back up continuously to s3://BUCKET/PREFIX, gs://, az:// or a directory; `none` goes "
    "back to the data directory. Credentials come from the environment.  [default: as before]",
)


@click.command()
@data_dir_option
@click.option(
    "--cluster",
    "name",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Start one that `boreal clone` made.",
)
@engine_option
@version_option
@locale_option
@init_option
@region_option
@click.option(
    "--secondary-of",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Make a new fleet a secondary region of the cluster that runs in this directory. It has "
    "one reader, or as many as --readers says; with 0 it is headless.",
)
@round_trip_option
@click.option(
    "--port",
    type=click.IntRange(1, 65535),
    help=f"The writer endpoint's.  [default: {cluster.POSTGRES_PORT}, or as before]",
)
@click.option(
    "--reader-port",
    type=click.IntRange(1, 65535),
    help="The reader endpoint's.  [default: the one after --port, or as before]",
)
@readers_option
@capacity_option("unlimited, or as before")
@click.option(
    "--retain-log-mib",
    type=Mebibytes(),
    help="How much log a storage node keeps that nobody needs; for nodes started from now on.",
)
@click.option(
    "--history-size",
    type=Size(least_bytes=0, may_be_unlimited=False),
    metavar="SIZE",
    help="How much log `boreal backtrack` can go back over at the least; each storage node keeps "
    "it. For nodes started from now on.  [default: 512MB, or as before]",
)
@click.option(
    "--window",
    type=Duration(),
    metavar="TIME",
    help="How long that log is kept at the most: 30min, 1h, 2d, unlimited. For nodes started from "
    "now on.  [default: unlimited, or as before]",
)
@click.option(
    "--backtrack-wal-limit",
    type=Size(least_bytes=1024 * 1024, may_be_unlimited=False),
    metavar="SIZE",
    help="The most WAL that a storage node keeps for a cluster's BacktrackWindow. For nodes "
    "started from now on.  [default: 8GB, or as before]",
)
@click.option(
    "--cache-size",
    type=Size(least_bytes=16 * 1024 * 1024),
    metavar="SIZE",
    help="Bound on the pages an instance keeps on its disk: 512MB, 2GB, unlimited; for "
    "one started from now on. A soft bound: pages just written or read, and those that running "
    "transactions may have changed, come on top.  [default: a tenth of the disk, or as before]",
)
@click.option(
    "--page-copies",
    type=click.Choice(["6", "3"]),
    help="How many storage nodes make pages. With 3, one in each zone, the others keep only log: "
    "less disk and less work, but the database is lost with those three disks. For a new cluster.  "
    "[default: 6]",
)
@click.option(
    "--storage-nodes",
    type=click.IntRange(len(ZONES), MAX_LOCAL_STORAGE_NODES),
    help="Have at least so many storage nodes, spread over the three zones; none is taken away. "
    "Each volume is on six of them.  [default: 6, or as before]",
)
@click.option(
    "--replace-after",
    type=Duration(),
    metavar="TIME",
    help="How long a storage node may be silent before its copies move to spare nodes of its "
    "zone: 30min, 1h, never.  [default: 10min, or as before]",
)
@click.option(
    "--scrub-interval",
    type=Duration(),
    metavar="TIME",
    help="How often a storage node checks all that it stores: 1d, 4w, never. For nodes started "
    "from now on.  [default: 1w, or as before]",
)
@click.option(
    "--setting",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="A server setting for every instance; `boreal settings` lists and changes them later.",
)
@click.option(
    "--insecure/--secure",
    default=None,
    help="Have its processes talk to each other, and to clients, unencrypted.  "
    "[default: with TLS, or as before]",
)
@untested_option
@click.option(
    "--encrypt",
    is_flag=True,
    help="Have the storage nodes encrypt what they keep, under a master key in the file "
    "`master-key` of the cluster's directory. For a new cluster.",
)
@click.option(
    "--master-key",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="... under the key in this file, 32 random bytes as hex or base64: keep it on another "
    "disk. Without the file the storage nodes cannot start. Later it only says where that key "
    "has moved; `boreal rotate-key` changes the key.",
)
@archive_option
@click.option(
    "--retention",
    type=RetentionDays(),
    help="How far back a backup reaches, for the first cluster and new ones; 0: no backups.  "
    f"[default: {DEFAULT_RETENTION_DAYS} with --archive, or as before]",
)
@click.option(
    "--archive-timeout",
    type=Timeout(),
    metavar="TIME",
    help="How long a commit may wait for its upload to the archive.  [default: 30s, or as before]",
)
@click.option(
    "--backup-wal-limit",
    type=Size(least_bytes=1024 * 1024, may_be_unlimited=False),
    metavar="SIZE",
    help="The most WAL that a storage node keeps while the archive fails; beyond it the backup "
    "gets a gap. For nodes started from now on.  [default: 2GB, or as before]",
)
@click.option(
    "--postgres",
    envvar="BOREAL_POSTGRES",
    metavar="DIR",
    help=f"{POSTGRES_HELP}  [default: {SYSTEM} if it is there, or as before]",
)
@click.option(
    "--mysql",
    envvar=MYSQL_VARIABLE,
    metavar="DIR",
    help=f"{MYSQL_HELP}  [default: bundled, or as before]",
)
def up(
    data_dir: Path,
    name: str,
    engine: str | None,
    engine_version: str | None,
    locale: str | None,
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
    """Start the cluster, or what is missing of it; return when SQL is served."""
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
            "the archive is the whole fleet's: leave out --cluster. One cluster's retention period "
            f"is set by `boreal backups retention DAYS --cluster {name}`"
        )
    if name and {storage_nodes, replace_after, scrub_interval} != {None}:
        raise BadUsage("the storage nodes are the whole fleet's: leave out --cluster")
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
        _start_other(data_dir, name, engine, capacity)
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
    data_dir: Path, name: str, engine: str | None, capacity: CapacityRange | None
) -> None:
    import asyncio

    from boreal.operations.capacity import set_capacity
    from boreal.operations.clusters import directory, start
    from boreal.operations.engine_choice import engine_of
    from boreal_cli.summary import Terminal

    config = cluster.load(directory(data_dir, name))
    engine_of(engine, config)
    if capacity:
        asyncio.run(set_capacity(config, capacity))
    config = start(config, Terminal(), is_new=False)
    click.echo(config.reader_dsn if config.secondary else config.dsn)


@click.command()
@cluster_option
@click.pass_context
def down(context: click.Context, data_dir: Path) -> None:
    """Stop the cluster. Data stays; `boreal up` continues with it."""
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
@click.option("--yes", is_flag=True, help="Do not ask; for scripts.")
def delete(data_dir: Path, yes: bool) -> None:
    """Stop the cluster and delete it, with all its data. Asks first."""
    from boreal.operations.backups import backups_lost_with
    from boreal.operations.lifecycle import delete as run
    from boreal_cli.summary import Terminal

    for warning in backups_lost_with(cluster.load(data_dir)):
        click.secho(f"warning: {warning}", fg="yellow", err=True)
    if links := cluster.load(data_dir).fleet.links:
        warning = (
            f"it is linked with {', '.join(links)}. Secondaries of its clusters stay there, "
            "read-only until `boreal global failover`"
        )
        click.secho(f"warning: {warning}", fg="yellow", err=True)
    if not yes and not agrees(f"Delete the cluster in {data_dir} with all its data?"):
        raise BadUsage("nothing was deleted; answer y, or say --yes in a script")
    terminal = Terminal()
    left = run(data_dir, terminal)
    terminal.phase(f"deleted {data_dir}", terminal.elapsed_s)
    if left:
        terminal.notice(f"not Boreal's, and still there: {', '.join(sorted(left))}")
