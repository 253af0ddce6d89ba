"""What a user asks of `boreal up`. None keeps the current value, or the default in a new fleet."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from boreal.errors import BadUsage
from boreal.local.exposure import Exposure
from boreal.model.capacity import STEP_ACU, CapacityRange
from boreal.operations.server_options import ServerOptions


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionOptions:
    """A new fleet's region, and the primary whose secondary it is to be."""

    region: str | None = None
    secondary_of: Path | None = None
    """The fleet whose first cluster a new fleet's first cluster is to be a secondary of."""
    global_cluster: str = ""
    """The global cluster that a new secondary joins; regions/joining.py fills it in."""
    round_trip_ms: int | None = None
    """The simulated round-trip time from a new secondary to its primary and the other members."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageOptions:
    """A fleet's storage nodes, and how much they and the instances keep on disk."""

    retain_log_mib: int | None = None
    """How much WAL that is no longer needed a storage node keeps before it deletes it."""
    history_bytes: int | None = None
    """WAL retained for point-in-time restore and backtrack."""
    history_s: int | None = None
    """The maximum age of the WAL that is kept for restore and backtrack; 0 for no limit."""
    backtrack_wal_bytes: int | None = None
    """The most WAL that a storage node keeps for a backtrack window."""
    cache_bytes: int | None = None
    """The size limit of each instance's local page cache; 0 for no limit."""
    page_copies: int | None = None
    """How many of a volume's six storage nodes materialize pages: all, or three."""
    storage_nodes: int | None = None
    """The minimum number of storage nodes."""
    replace_after_s: int | None = None
    """How long a storage node is silent before it is replaced; 0 for never."""
    scrub_interval_s: int | None = None
    """How often a storage node scrubs its copies; 0 for only on request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EncryptionOptions:
    """The encryption at rest of a fleet's first cluster."""

    encrypt: bool = False
    """Whether a new cluster is encrypted at rest."""
    master_key: Path | None = None
    """The master key file, instead of one in the cluster's directory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupOptions:
    """A fleet's archive and its continuous backups."""

    archive: str | None = None
    """The URL of the fleet's archive; empty for the one in its directory."""
    retention_days: int | None = None
    """The backup retention period of the first cluster, and of those made from now on."""
    archive_timeout_s: float | None = None
    """How long durable WAL may wait for its upload."""
    backup_wal_bytes: int | None = None
    """The most WAL that a storage node keeps for a backup that lags."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildOptions:
    """The builds of the engines that a fleet's instances are to run."""

    postgres: str | None = None
    """The build of PostgreSQL: a directory, or `bundled`."""
    mysql: str | None = None
    """The build of MySQL 8.4: a directory, or `bundled`."""
    allow_untested: bool = False
    """Whether `postgres` and `mysql` may be newer than redo was tested with."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpOptions:
    """The options of `boreal up`. None keeps the current value, or the default if there is none."""

    data_dir: Path
    server: ServerOptions = field(default_factory=ServerOptions)
    regions: RegionOptions = field(default_factory=RegionOptions)
    storage: StorageOptions = field(default_factory=StorageOptions)
    encryption: EncryptionOptions = field(default_factory=EncryptionOptions)
    backups: BackupOptions = field(default_factory=BackupOptions)
    builds: BuildOptions = field(default_factory=BuildOptions)
    postgres_port: int | None = None
    """The port of the writer endpoint."""
    reader_port: int | None = None
    """The port of the reader endpoint; by default the one after the writer endpoint's."""
    reserved_ports: tuple[int, ...] = ()
    """Ports that the command needs later, so that a new fleet must not choose them for itself."""
    readers: int | None = None
    """The minimum number of readers."""
    capacity: CapacityRange | None = None
    """The range of the first cluster's serverless instances."""
    settings: Mapping[str, str] = field(default_factory=dict)
    """The database engine's settings for the first cluster, by name."""
    insecure: bool | None = None
    """Whether to run without TLS."""
    init: Path | None = None
    """The directory of a new fleet's init scripts. They are only recorded here; the command runs
    them.
    """
    exposure: Exposure | None = None
    master_password: str | None = field(default=None, repr=False)
    aws_port: int | None = None
    access_key: tuple[str, str] | None = field(default=None, repr=False)
    """The id and the secret of the AWS API's key. Like `exposure`, `master_password` and
    `aws_port`, it comes from `boreal serve`, for a fleet that is down.
    """

    def __post_init__(self) -> None:
        if self.regions.secondary_of and self.capacity and not self.capacity.min_acu:
            raise BadUsage(
                "a member of a global cluster cannot pause, so its MIN cannot be 0; say "
                f"--capacity {STEP_ACU}:{self.capacity.max_acu:g}"
            )
