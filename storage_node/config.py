"""A storage node's configuration and directory layout."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field, replace
from pathlib import Path

from boreal.errors import MalformedRequest
from boreal.security.encryption import NO_CIPHER, Keys, VolumeCipher
from boreal.types import NodeName, VolumeId
from storage_node import key_file
from storage_node.backpressure import Backpressure

RETAIN_LOG_BYTES = 256 * 1024 * 1024
"""WAL kept below the GC horizon before garbage collection replaces it with page images."""

HISTORY_BYTES = 512 * 1024 * 1024
"""The point-in-time restore window: WAL kept before a volume's newest bundle."""

BACKTRACK_LIMIT_BYTES = 8192 * 1024 * 1024
"""The most WAL that a volume keeps for its cluster's backtrack window."""
BACKUP_RETENTION_BYTES = 2048 * 1024 * 1024
"""The limit of WAL retention: WAL kept because continuous backup has not archived it yet."""

SCRUB_INTERVAL_S = 7 * 24 * 3600
"""From the start of one scheduled scrub pass to the start of the next."""

CHAIN_RECORDS = 32
"""The longest redo chain: records between a page and its newest image."""

_SCRATCH = ".new-"
_VOLUME_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeLayout:
    """The directory of one volume on this node.

    The log process owns `log/`, `state`, `shared` and `bundles/`; the page process `pages/`.
    """

    root: Path
    keys: Keys = field(default_factory=Keys)
    """The node's master key."""

    @property
    def volume(self) -> str:
        """The volume's id."""
        return self.root.name.removeprefix(_SCRATCH)

    def new_cipher(self, *, required: bool = False) -> VolumeCipher:
        """The cipher of a new volume, which is encrypted if it or the node requires that."""
        return key_file.new_cipher(self.keys, self.root, self.volume, required=required)

    def cipher(self, *, encrypted: bool) -> VolumeCipher:
        """The cipher of an existing volume. VolumeLocked, CorruptData."""
        return key_file.load_cipher(self.keys, self.root, self.volume) if encrypted else NO_CIPHER

    @property
    def log(self) -> Path:
        """WAL segment files and their checksums."""
        return self.root / "log"

    @property
    def state(self) -> Path:
        """The state file (storage_node.log.state_file)."""
        return self.root / "state"

    @property
    def shared(self) -> Path:
        """State shared by the two processes (storage_node.shared_state)."""
        return self.root / "shared"

    @property
    def bundles(self) -> Path:
        """Bundle contents and manifests."""
        return self.root / "bundles"

    @property
    def pages(self) -> Path:
        """The page store: imported pages, index and page images."""
        return self.root / "pages"

    @property
    def scratch(self) -> VolumeLayout:
        """Where a new volume is built before one rename publishes it."""
        return replace(self, root=self.root.with_name(f"{_SCRATCH}{self.root.name}"))


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageConfig:
    """One storage node."""

    name: NodeName
    zone: str
    data_dir: Path
    host: str
    """The address to listen on."""
    control: str
    """host:port of the control plane."""
    log_port: int
    """gRPC: StorageLog and Bundles."""
    frames_port: int
    """The framed stream for Append."""
    pages_port: int
    """gRPC: StoragePages, served by the page process."""
    page_frames_port: int
    """The framed stream for GetPages, served by the page process."""
    keeps_pages: bool = True
    """False for a log-only node, which has no page process."""
    advertise: str | None = None
    """The host name that others connect to; None means `host`."""
    metrics_port: int | None = None
    """HTTP: metrics of the log process; None: they are not served."""
    pages_metrics_port: int | None = None
    """HTTP: metrics of the page process; None: they are not served."""
    retain_log_bytes: int = RETAIN_LOG_BYTES
    """See RETAIN_LOG_BYTES."""
    history_bytes: int = HISTORY_BYTES
    """See HISTORY_BYTES."""
    history_s: float = math.inf
    """The maximum age of that history."""
    backtrack_limit_bytes: int = BACKTRACK_LIMIT_BYTES
    """See BACKTRACK_LIMIT_BYTES."""
    backup_retention_bytes: int = BACKUP_RETENTION_BYTES
    """See BACKUP_RETENTION_BYTES."""
    chain_records: int = CHAIN_RECORDS
    """See CHAIN_RECORDS."""
    scrub_interval_s: float = SCRUB_INTERVAL_S
    """See SCRUB_INTERVAL_S; 0: only on request."""
    pressure: Backpressure = field(default_factory=Backpressure)
    """When the writer is slowed because the page index lags."""
    tls_dir: Path | None = None
    """The node's TLS identity (boreal.rpc.identity); None means no TLS."""
    keys: Keys = field(default_factory=Keys)
    """The master key, and which new volumes are encrypted under it."""

    def address(self, port: int) -> str:
        """HOST:PORT by which others reach one of its ports."""
        return f"{self.advertise or self.host}:{port}"

    @property
    def volumes_dir(self) -> Path:
        """One directory per volume, named by its id. Names with a leading dot are temporary."""
        return self.data_dir / "volumes"

    @property
    def scrub_file(self) -> Path:
        """The scrubber's position (storage_node.scrub.progress)."""
        return self.data_dir / "scrub"

    def volume(self, volume: VolumeId) -> VolumeLayout:
        """Where a volume lives; MalformedRequest if `volume` is no volume id."""
        return VolumeLayout(root=self.volumes_dir / check_volume_id(volume), keys=self.keys)


def check_volume_id(volume: str) -> VolumeId:
    """Return a volume id that is safe as a directory name; MalformedRequest otherwise."""
    if not _VOLUME_ID.fullmatch(volume):
        raise MalformedRequest(
            f"{volume[:80]!r} is not a volume id: letters, digits, '-' and '_', at most 63"
        )
    return VolumeId(volume)
