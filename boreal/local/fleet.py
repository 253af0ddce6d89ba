"""The configuration that all clusters of a local fleet share: ports, paths and process options."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import TYPE_CHECKING, Any

from boreal.engines.postgres.installation import BUNDLED
from boreal.errors import BadUsage
from boreal.local.exposure import Exposure
from boreal.model.regions import DEFAULT_REGION
from boreal.names import COMMAND, CONTROL, ENDPOINTS, HOST, IN_IMAGE_VARIABLE, REPLICATOR, WAREHOUSE
from boreal.types import NodeName

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

MASTER_KEY = "master-key"
"""The file of the master key, made for the first encrypted volume."""
KEY_FINGERPRINT = "master-key-fingerprint"
"""The file that says which master key the fleet's data needs."""
KEY_HISTORY = "key-history.json"
ENGINE = "engine"
"""The directory of the server binaries that all instances run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageEntry:
    """One storage node: its name, its zone and its ports."""

    name: NodeName
    zone: str
    log_port: int
    frames_port: int
    pages_port: int
    page_frames_port: int
    metrics_port: int
    pages_metrics_port: int
    keeps_pages: bool = True
    """Whether the node materializes pages. Otherwise it stores only WAL."""
    replaces: str = ""
    """The node that this one was added to replace (`boreal storage replace`), until that one is
    removed.
    """

    @property
    def ports(self) -> tuple[int, ...]:
        """All ports that the storage node listens on."""
        return tuple(getattr(self, name) for name in port_names(self))


@dataclass(frozen=True, slots=True, kw_only=True)
class FleetConfig:
    """The control plane, the storage nodes and the other shared processes of a local fleet.

    It is stored in the first cluster's `cluster.json`, by `ClusterConfig.save`.
    """

    directory: Path
    """The directory in which the shared processes run, which is also the first cluster's."""
    control_port: int
    control_metrics_port: int
    endpoints_metrics_port: int
    storage: tuple[StorageEntry, ...]
    master_password: str
    last_storage_number: int = 0
    """The highest number that a storage node had when one was last removed. No name is reused."""
    replace_after_s: int | None = None
    """How long a storage node is silent before it is replaced; 0: never; None: the default."""
    scrub_interval_s: int | None = None
    """How often a storage node scrubs its copies; 0: only on request; None: the default."""
    retain_log_mib: int | None = None
    """WAL that each storage node keeps below the GC horizon; None: the nodes' default."""
    history_bytes: int | None = None
    """WAL that each storage node keeps for point-in-time restore; None: the nodes' default."""
    history_s: int = 0
    """The maximum age of the WAL that is kept for point-in-time restore; 0: no limit."""
    backtrack_wal_bytes: int = 0
    """The most WAL that a node keeps for a backtrack window; 0: the nodes' default."""
    cache_bytes: int | None = None
    """The size limit of each instance's local page cache; 0: no limit; None: the default."""
    insecure: bool = False
    """Whether the fleet's processes communicate without TLS and without authentication."""
    postgres: str = BUNDLED
    """The fleet's PostgreSQL 16: a directory, or the bundled one."""
    mysql: str = BUNDLED
    """The fleet's MySQL 8.4: a directory, or the bundled one."""
    master_key: str = ""
    """The master key file for encryption at rest, relative to the fleet's directory. Empty: only
    volumes that require it are encrypted.
    """
    encrypt_on_request: bool = False
    """Whether only the volumes that require it are encrypted although `master_key` is set, as after
    the key was rotated or moved.
    """
    archive_url: str = ""
    """The URL of the fleet's archive; if it is empty, backups go into `local_archive`."""
    retention_days: int = 0
    """The backup retention period from the last `boreal up --retention`, for a catalog without a
    default one.
    """
    archive_timeout_s: float = 0
    """How long durable WAL may wait for its upload; 0: the replicator's default."""
    backup_wal_bytes: int = 0
    """The most WAL that a storage node keeps for a backup that lags; 0: the nodes' default."""
    replicator_port: int = 0
    replicator_metrics_port: int = 0
    """The replicator's metrics port. Like `replicator_port`, it is 0 while the fleet needs no
    replicator.
    """
    warehouse_port: int = 0
    warehouse_metrics_port: int = 0
    """The warehouse's metrics port. Like `warehouse_port`, it is 0 until the fleet's first
    integration or warehouse statement.
    """
    warehouse_limits: Mapping[str, int] = field(default_factory=dict)
    """The warehouse's resource limits that `boreal warehouse limits` has set, by name."""
    region: str = DEFAULT_REGION
    secondary_of: str = ""
    """The global cluster that the fleet's first cluster joined when it was created."""
    links: Mapping[str, str] = field(default_factory=dict)
    """The directory of each linked region; empty for one on another machine."""
    region_host: str = HOST
    region_port: int = 0
    """The replication port, to which linked regions connect. They have stored it, so it does not
    move.
    """
    region_address: str = ""
    """The HOST:PORT at which other regions reach the replication port; empty for where it
    listens.
    """
    exposure: Exposure = field(default_factory=Exposure)
    """How clients on other machines reach the fleet. It is set while `boreal serve` runs."""

    @property
    def encrypted(self) -> bool:
        """Whether the fleet's storage nodes encrypt every volume."""
        return bool(self.master_key) and not self.encrypt_on_request

    @property
    def master_key_file(self) -> Path:
        """The file of the master key. It need not exist while no volume is encrypted."""
        return self.directory / (self.master_key or MASTER_KEY)

    @property
    def key_history_file(self) -> Path:
        """The file of the former master keys, which exists from the first rotation on."""
        return self.directory / KEY_HISTORY

    @property
    def local_archive(self) -> Path:
        """The directory that holds the backups of a fleet without an archive URL."""
        return self.directory / REPLICATOR / "archive"

    @property
    def replicators(self) -> tuple[str, ...]:
        """The replicator's name, if the fleet has one."""
        return (REPLICATOR,) if self.replicator_port else ()

    @property
    def warehouses(self) -> tuple[str, ...]:
        """The warehouse's name, if the fleet has one."""
        return (WAREHOUSE,) if self.warehouse_port else ()

    @property
    def services(self) -> tuple[str, ...]:
        """The processes that all clusters of the fleet share, in display order."""
        return (CONTROL, ENDPOINTS, *self.storage_names, *self.replicators, *self.warehouses)

    @property
    def storage_names(self) -> tuple[NodeName, ...]:
        """The names of the fleet's storage nodes."""
        return tuple(entry.name for entry in self.storage)

    def storage_node(self, name: str) -> StorageEntry:
        """The storage node of that name. Raises BadUsage, with the names there are, if there is
        none.
        """
        for entry in self.storage:
            if entry.name == name:
                return entry
        raise BadUsage(f"{name} is no storage node; they are {', '.join(self.storage_names)}")

    @property
    def page_copies(self) -> int:
        """How many of a volume's six storage nodes materialize pages."""
        return 6 if all(entry.keeps_pages for entry in self.storage) else 3

    @property
    def tls_dir(self) -> Path:
        """The directory with the certificate authority, and a subdirectory for each process's
        certificate.
        """
        return self.directory / "tls"

    @property
    def authority(self) -> Path:
        """The certificate of the authority that signed the fleet's certificates."""
        return self.tls_dir / "ca.crt"

    @property
    def url_authority(self) -> Path | None:
        """The `authority` that the fleet's connection strings name.

        There is none without TLS, and in Boreal's image, whose clients have other files.
        """
        return None if self.insecure or os.environ.get(IN_IMAGE_VARIABLE) else self.authority

    @property
    def command_tls_dir(self) -> Path:
        """The directory with the certificate of the `boreal` command."""
        return self.tls_dir / COMMAND

    @property
    def control_address(self) -> str:
        """The control plane's gRPC address."""
        return f"{HOST}:{self.control_port}"

    @property
    def engine_dir(self) -> Path:
        """The directory with the shim and the server binaries that all instances run."""
        return self.directory / ENGINE

    def to_json(self) -> dict[str, Any]:
        """The fleet's part of `cluster.json`."""
        content = asdict(self)
        del content["directory"]  # it is where the file is
        return content

    @classmethod
    def from_json(cls, directory: Path, content: Mapping[str, Any]) -> FleetConfig:
        """Read the fleet's part of `cluster.json`. Raises KeyError or TypeError if a field is
        missing.
        """
        storage = tuple(StorageEntry(**entry) for entry in content["storage"])
        exposure = Exposure(**content.get("exposure", {}))
        return cls(directory=directory, **{**content, "storage": storage, "exposure": exposure})


def port_names(entry: DataclassInstance) -> list[str]:
    """The names of those fields of a storage node's or an instance's entry that hold ports."""
    return [each.name for each in fields(entry) if each.name.endswith("_port")]
