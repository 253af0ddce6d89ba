"""The options of `boreal up`, in the groups of `UpOptions`. `boreal serve` has some of them."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration, Timeout
from boreal.command_line.backup_options import ArchiveUrl, RetentionDays
from boreal.command_line.new_cluster_options import server_options
from boreal.command_line.option_groups import option_group
from boreal.command_line.size import Mebibytes, Size
from boreal.engines.mysql.installation import MYSQL_HELP, MYSQL_VARIABLE
from boreal.engines.postgres.installation import POSTGRES_HELP, SYSTEM
from boreal.model.regions import DEFAULT_REGION
from boreal.names import (
    DEFAULT_RETENTION_DAYS,
    ENGINE_TITLES,
    MAX_INSTANCES,
    MAX_LOCAL_STORAGE_NODES,
    ZONES,
)
from boreal.operations.up_options import (
    BackupOptions,
    BuildOptions,
    EncryptionOptions,
    RegionOptions,
    StorageOptions,
)
from boreal_cli.regions.options import region_name, round_trip_option

_engine_option = click.option(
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

first_server_options = server_options(_engine_option)
region_options = option_group(
    "regions",
    RegionOptions,
    region_option,
    click.option(
        "--secondary-of",
        type=click.Path(path_type=Path, file_okay=False),
        metavar="DIR",
        callback=lambda _context, _option, path: path and path.absolute(),
        help="Create the fleet as a secondary region of the cluster that runs in this directory. "
        "The secondary has one reader unless you pass --readers. With --readers 0 it is "
        "headless: it has storage but no instances.",
    ),
    round_trip_option,
)
storage_options = option_group(
    "storage",
    StorageOptions,
    click.option(
        "--retain-log-mib",
        type=Mebibytes(),
        help="Let each storage node keep this much WAL that is no longer needed before it deletes "
        "it. A number without a unit means MiB. This applies at the next start.  [default: "
        "the previous value, initially 256]",
    ),
    click.option(
        "--history-size",
        "history_bytes",
        type=Size(least_bytes=0, may_be_unlimited=False),
        metavar="SIZE",
        help="Keep at least this much recent WAL on each storage node, for backtracks and "
        "point-in-time clones. This applies at the next start.  [default: the previous "
        "value, initially 512MB]",
    ),
    click.option(
        "--window",
        "history_s",
        type=Duration(),
        metavar="TIME",
        help="Limit the WAL that --history-size keeps to this age, such as 30min, 2d or "
        "`unlimited`. This applies at the next start.  [default: the previous value, "
        "initially unlimited]",
    ),
    click.option(
        "--backtrack-wal-limit",
        "backtrack_wal_bytes",
        type=Size(least_bytes=1024 * 1024, may_be_unlimited=False),
        metavar="SIZE",
        help="Keep at most this much WAL on each storage node for a cluster's BacktrackWindow, "
        "which is set through the AWS API. This applies at the next start.  [default: the "
        "previous value, initially 8GB]",
    ),
    click.option(
        "--cache-size",
        "cache_bytes",
        type=Size(least_bytes=16 * 1024 * 1024),
        metavar="SIZE",
        help="Limit each instance's page cache on disk to this size, such as 2GB or `unlimited`. "
        "The limit is soft: recently used pages, and pages that running transactions may "
        "have changed, can exceed it. This applies at the next start.  [default: the "
        "previous value, initially a tenth of the disk]",
    ),
    click.option(
        "--page-copies",
        type=click.Choice(["6", "3"]),
        callback=lambda _context, _option, copies: copies and int(copies),
        help="Store pages on this many of a volume's six storage nodes. With 3, one node in each "
        "zone stores pages and the others store only WAL. That saves disk space and CPU, but "
        "losing those three disks loses the database. It cannot be changed after the first "
        "start.  [default: 6]",
    ),
    click.option(
        "--storage-nodes",
        type=click.IntRange(len(ZONES), MAX_LOCAL_STORAGE_NODES),
        help="Add storage nodes, spread over the three zones, until the fleet has this many. "
        "Existing nodes are never removed. Each volume is stored on six nodes.  [default: "
        "the current number, initially 6]",
    ),
    click.option(
        "--replace-after",
        "replace_after_s",
        type=Duration(),
        metavar="TIME",
        help="Move a storage node's copies to spare nodes in its zone after it has been "
        "unreachable for this long, such as 30min or `never`.  [default: the previous value, "
        "initially 10min]",
    ),
    click.option(
        "--scrub-interval",
        "scrub_interval_s",
        type=Duration(),
        metavar="TIME",
        help="Have each storage node check all its data for damage at this interval, such as 1d "
        "or `never`. This applies at the next start.  [default: the previous value, "
        "initially 1w]",
    ),
)
encryption_options = option_group(
    "encryption",
    EncryptionOptions,
    click.option(
        "--encrypt",
        is_flag=True,
        help="Encrypt a new cluster's data at rest. Unless you pass --master-key, the key is kept "
        "in the file `master-key` in the data directory.",
    ),
    click.option(
        "--master-key",
        type=click.Path(path_type=Path, dir_okay=False),
        metavar="FILE",
        help="Encrypt a new cluster with the master key in this file, which contains 32 random "
        "bytes as hex or base64. Keep the file on another disk; the storage nodes cannot "
        "start without it. For an existing cluster, this option only gives the key's new "
        "location; use `boreal rotate-key` to change the key.",
    ),
)
backup_options = option_group(
    "backups",
    BackupOptions,
    archive_option,
    click.option(
        "--retention",
        "retention_days",
        type=RetentionDays(),
        help="Keep backups of the first cluster and of new clusters for this many days; 0 turns "
        f"backups off.  [default: the previous value, initially {DEFAULT_RETENTION_DAYS} with "
        "--archive]",
    ),
    click.option(
        "--archive-timeout",
        "archive_timeout_s",
        type=Timeout(),
        metavar="TIME",
        help="Upload committed WAL to the archive after at most this long. Commits do not wait "
        "for the upload.  [default: the previous value, initially 30s]",
    ),
    click.option(
        "--backup-wal-limit",
        "backup_wal_bytes",
        type=Size(least_bytes=1024 * 1024, may_be_unlimited=False),
        metavar="SIZE",
        help="Keep at most this much WAL on each storage node while uploads to the archive fail. "
        "Beyond this limit, the backup gets a gap. This applies at the next start.  "
        "[default: the previous value, initially 2GB]",
    ),
)
build_options = option_group(
    "builds",
    BuildOptions,
    click.option(
        "--postgres",
        envvar="BOREAL_POSTGRES",
        metavar="DIR",
        help=f"{POSTGRES_HELP} You can also set $BOREAL_POSTGRES.  [default: the previous value, "
        f"initially {SYSTEM} if it exists, otherwise bundled]",
    ),
    click.option(
        "--mysql",
        envvar=MYSQL_VARIABLE,
        metavar="DIR",
        help=f"{MYSQL_HELP} You can also set ${MYSQL_VARIABLE}.  [default: the previous value, "
        "initially bundled]",
    ),
)
"""The decorator that gives a verb its `BuildOptions`, which take --allow-untested-version too."""
