"""The stored state of a volume's sweeps (storage_node.pages.sweep), and when one is due. Pure."""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import asdict, dataclass, replace
from enum import StrEnum

from google_crc32c import value


class SweepPhase(StrEnum):
    """The parts of a sweep, in order. The values are stored."""

    IMAGES = "images"
    INITIAL_PAGES = "initial pages"
    METADATA = "metadata"
    DONE = "done"


@dataclass(frozen=True, slots=True, kw_only=True)
class SweepState:
    """The running sweep, or else the last one. The default makes the next sweep a full one.

    No request is stored. A sweep is due when the volume differs from this state, so all that
    happens during one sweep leads to one more.
    """

    since: int = 0
    """It visits what was truncated or dropped after this LSN. 0: it visits every key."""
    cutoff: int = 0
    """The GC cutoff at its start."""
    pins: tuple[int, ...] = ()
    """The points for which versions may have been kept since the last full sweep began."""
    has_initial_pages: bool = False
    """A branch gets its own when it is detached from its parent."""
    phase: SweepPhase = SweepPhase.DONE
    key: bytes = b""
    """The first key of the phase that was not visited yet."""

    def with_pins(self, pins: Collection[int]) -> SweepState:
        """Before versions are kept for these points."""
        return replace(self, pins=tuple(sorted({*self.pins, *pins})))

    def due(self, cutoff: int, pins: Collection[int], *, has_initial_pages: bool) -> SweepState:
        """The sweep to continue or begin; this finished one if none is due."""
        if self.phase is not SweepPhase.DONE:
            return self
        is_full = not {*self.pins} <= {*pins} or has_initial_pages != self.has_initial_pages
        if not is_full and cutoff <= self.cutoff:
            return self
        return SweepState(
            since=0 if is_full else self.cutoff,
            cutoff=cutoff,
            pins=tuple(sorted(pins)),
            has_initial_pages=has_initial_pages,
            phase=SweepPhase.IMAGES,
        )

    def at(self, key: bytes | None) -> SweepState:
        """After a step that stopped before `key`; None ends the phase."""
        if key is not None:
            return replace(self, key=key)
        phases = list(SweepPhase)
        return replace(self, phase=phases[phases.index(self.phase) + 1], key=b"")

    def encode(self) -> bytes:
        """The stored form. It has a checksum, because LMDB has none."""
        body = json.dumps(asdict(self) | {"key": self.key.hex()}).encode()
        return b"%08x %s" % (value(body), body)

    @classmethod
    def decode(cls, stored: bytes) -> SweepState:
        """The inverse of `encode`; the default if nothing is stored, or that is damaged."""
        crc, _, body = stored.partition(b" ")
        if not body or crc != b"%08x" % value(body):
            return cls()
        fields = json.loads(body)
        fields.update(
            pins=tuple(fields["pins"]),
            phase=SweepPhase(fields["phase"]),
            key=bytes.fromhex(fields["key"]),
        )
        return cls(**fields)
