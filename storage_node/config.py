"""What a storage node is told at its start, and where it keeps things. Parsed once, passed down."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field, replace
from pathlib import Path

from boreal.errors import MalformedRequest
from boreal.types import NodeName, VolumeId
from storage_node.backpressure import Backpressure
from storage_node.encryption import NO_CIPHER, Keys, VolumeCipher

RETAIN_LOG_BYTES = 256 * 1024 * 1024
"""How much log below the floor a volume keeps before its pages are stored instead."""

HISTORY_BYTES = 512 * 1024 * 1024
"""How much log before its newest bundle a volume can go back to."""

CHAIN_RECORDS = 32
"""How many records may lie between a page and its newest base."""

_SCRATCH = ".new-"
_VOLUME_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeLayout:
    """The directory of one volume on this node.

    The log process owns `log/`, `state`, `shared` and `bundles/`; the page process `pages/`.
    """

    root: Path
    keys: Keys = field(default_factory=Keys)
    """The node's."""

    @property
    def volume(self) -> str:
        """The volume's id."""
        return self.root.name.removeprefix(_SCRATCH)

    def new_cipher(self, *, required: bool = False) -> VolumeCipher:
        """For a volume about to be made: encrypted if it or the node requires that."""
        return self.keys.new_cipher(self.root, self.volume, required=required)

    def cipher(self, *, encrypted: bool) -> VolumeCipher:
        """What opens its files, by what its state file says. VolumeLocked, CorruptData."""
        return self.keys.cipher(self.root, self.volume) if encrypted else NO_CIPHER

    @property
    def log(self) -> Path:
        """WAL segment files and their checksums."""
        return self.root / "log"

    @property
    def state(self) -> Path:
        """What the segment promised."""
        return self.root / "state"

    @property
    def shared(self) -> Path:
        """Where the two processes tell each other how far they are (storage_node.shared_state)."""
        return self.root / "shared"

    @property
    def bundles(self) -> Path:
        """Contents and manifests."""
        return self.root / "bundles"

    @property
    def pages(self) -> Path:
        """All that is derived from the log."""
        return self.root / "pages"

    @property
    def scratch(self) -> VolumeLayout:
        """Where a volume is made before it counts: all of it comes to be by one rename."""
        return replace(self, root=self.root.with_name(f"{_SCRATCH}{self.root.name}"))


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageConfig:
    """One storage node."""

    name: NodeName
    zone: str
    data_dir: Path
    host: str
    """To listen on."""
    control: str
    """host:port of the control plane."""
    log_port: int
    """gRPC: StorageLog and Bundles."""
    frames_port: int
    """The framed lane of Append."""
    pages_port: int
    """gRPC: StoragePages, served by the page process."""
    page_frames_port: int
    """The framed lane of GetPages, served by the page process."""
    keeps_pages: bool = True
    """Whether it makes pages of the log. False: it has no page process, and others do."""
    advertise: str | None = None
    """The host by which others reach this node; None: that it listens on."""
    metrics_port: int | None = None
    """HTTP: metrics of the log process; None: they are not served."""
    pages_metrics_port: int | None = None
    """HTTP: metrics of the page process; None: they are not served."""
    retain_log_bytes: int = RETAIN_LOG_BYTES
    """Log a volume keeps below the floor; more than that is turned into stored pages."""
    history_bytes: int = HISTORY_BYTES
    """The cluster can go back to any state of so much log, at the least."""
    history_s: float = math.inf
    """Unless that is older."""
    chain_records: int = CHAIN_RECORDS
    """A page as many records behind its newest stored version gets another."""
    pressure: Backpressure = field(default_factory=Backpressure)
    """When the writer is slowed because the page index lags."""
    tls_dir: Path | None = None
    """Who the node's processes are (boreal.rpc.identity); None: unencrypted."""
    keys: Keys = field(default_factory=Keys)
    """The master key, and which new volumes are encrypted under it."""

    def address(self, port: int) -> str:
        """HOST:PORT by which others reach one of its ports."""
        return f"{self.advertise or self.host}:{port}"

    @property
    def volumes_dir(self) -> Path:
        """One directory for each volume, named by its id; a leading dot means it is not one."""
        return self.data_dir / "volumes"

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
