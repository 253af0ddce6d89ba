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
"""The default time from the start of one scheduled scrub pass to the start of the next."""

CHAIN_RECORDS = 32
"""The default limit of a redo chain, the WAL records of a page since its newest image."""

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
        """Load the cipher of an existing volume. Raises VolumeLocked or CorruptData."""
        return key_file.load_cipher(self.keys, self.root, self.volume) if encrypted else NO_CIPHER

    @property
    def log(self) -> Path:
        """The directory of the WAL segment files and their checksums."""
        return self.root / "log"

    @property
    def state(self) -> Path:
        """The path of the volume's durable state file (storage_node.log.state_file)."""
        return self.root / "state"

    @property
    def shared(self) -> Path:
        """The file that the log process and the page process both map
        (storage_node.shared_state).
        """
        return self.root / "shared"

    @property
    def bundles(self) -> Path:
        """The directory of the bundles' contents and manifests."""
        return self.root / "bundles"

    @property
    def pages(self) -> Path:
        """The directory of the page store: imported pages, page index and page images."""
        return self.root / "pages"

    @property
    def scratch(self) -> VolumeLayout:
        """The temporary layout in which a new volume is built before one rename publishes it."""
        return replace(self, root=self.root.with_name(f"{_SCRATCH}{self.root.name}"))


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageConfig:
    """The configuration of one storage node."""

    name: NodeName
    zone: str
    data_dir: Path
    host: str
    """The address to listen on."""
    control: str
    """The control plane's address, as HOST:PORT."""
    log_port: int
    """The port of the gRPC services StorageLog and Bundles."""
    frames_port: int
    """The port of the framed stream for WAL appends."""
    pages_port: int
    """The port of the gRPC service StoragePages, served by the page process."""
    page_frames_port: int
    """The port of the framed stream for page reads (GetPages), served by the page process."""
    keeps_pages: bool = True
    """Whether the node stores pages. A log-only node does not, and has no page process."""
    advertise: str | None = None
    """The host name that others connect to; None means `host`."""
    metrics_port: int | None = None
    """The HTTP port for the metrics of the log process; None if they are not served."""
    pages_metrics_port: int | None = None
    """The HTTP port for the metrics of the page process; None if they are not served."""
    retain_log_bytes: int = RETAIN_LOG_BYTES
    """The WAL kept below the GC horizon before garbage collection replaces it with page images."""
    history_bytes: int = HISTORY_BYTES
    """The point-in-time restore window: the WAL kept before a volume's newest bundle."""
    history_s: float = math.inf
    """The maximum age of the WAL that is kept for the point-in-time restore window."""
    backtrack_limit_bytes: int = BACKTRACK_LIMIT_BYTES
    """The most WAL that a volume keeps for its cluster's backtrack window."""
    backup_retention_bytes: int = BACKUP_RETENTION_BYTES
    """The most WAL that a volume keeps because continuous backup has not archived it yet."""
    chain_records: int = CHAIN_RECORDS
    """The limit of a redo chain, the WAL records of a page since its newest image."""
    scrub_interval_s: float = SCRUB_INTERVAL_S
    """The time between the starts of two scheduled scrub passes; 0 scrubs only on request."""
    pressure: Backpressure = field(default_factory=Backpressure)
    """The policy for throttling the writer when the page index lags the WAL."""
    tls_dir: Path | None = None
    """The directory with the node's TLS identity (boreal.rpc.identity); None means no TLS."""
    keys: Keys = field(default_factory=Keys)
    """The master key, and which new volumes are encrypted under it."""

    def address(self, port: int) -> str:
        """The HOST:PORT at which other processes reach this node's `port`."""
        return f"{self.advertise or self.host}:{port}"

    @property
    def volumes_dir(self) -> Path:
        """The directory with one subdirectory per volume id. Names with a leading dot are
        temporary.
        """
        return self.data_dir / "volumes"

    @property
    def held_dir(self) -> Path:
        """The directory that records which volumes this node has had (`HeldVolumes`)."""
        return self.data_dir / "held"

    @property
    def scrub_file(self) -> Path:
        """The file that stores the scrubber's position (storage_node.scrub.progress)."""
        return self.data_dir / "scrub"

    def volume(self, volume: VolumeId) -> VolumeLayout:
        """The directory layout of a volume on this node. Raises MalformedRequest for an invalid
        id.
        """
        return VolumeLayout(root=self.volumes_dir / check_volume_id(volume), keys=self.keys)


def check_volume_id(volume: str) -> VolumeId:
    """Return `volume` as a VolumeId if it is safe as a directory name, or raise
    MalformedRequest.
    """
    if not _VOLUME_ID.fullmatch(volume):
        raise MalformedRequest(
            f"{volume[:80]!r} is not a volume id: letters, digits, '-' and '_', at most 63"
        )
    return VolumeId(volume)
