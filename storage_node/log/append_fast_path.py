"""The append that nearly all appends are, in C (quick_append.c): a fifth of the time it takes here.

It decides nothing. What is in any way special it leaves alone, and `Segment.stage` takes it.
"""

from __future__ import annotations

import ctypes
import struct
from functools import cache
from typing import Final, NamedTuple

from boreal import libraries
from boreal.types import Epoch, Lsn
from storage_node.log.segment_file import SegmentFile
from storage_node.shared_state import SharedState

_APPEND_STATE: Final = struct.Struct("=qQQQQQQQQQQQQ32sQQ")
"""quick_append.h: struct place."""
_DISK_FAILED: Final = -1


class AppendResult(NamedTuple):
    """An append that is durable."""

    answer: bytes
    """Framed."""
    vdl: Lsn
    """What the segment knows of it now."""
    writer_vdl: Lsn
    """The writer's own, which may be ahead of the segment's log."""
    sync_s: float


class FastAppend:
    """The compiled function with its memory. One call at a time."""

    def __init__(self, library: ctypes.CDLL) -> None:
        self.library = library
        """For who lends (storage_node.log.append_thread)."""
        self._append = library.boreal_append
        self._parse = library.boreal_parse_append
        for function in (self._append, self._parse):
            function.argtypes = (*(ctypes.c_char_p, ctypes.c_size_t) * 2, ctypes.c_void_p)
        self._state = bytearray(_APPEND_STATE.size)
        self._address = ctypes.addressof(ctypes.c_char.from_buffer(self._state))

    def __call__(
        self,
        volume: bytes,
        frame: bytes,
        file: SegmentFile,
        shared: SharedState,
        *,
        epoch: Epoch,
        vdl: Lsn,
        max_lag_bytes: int,
    ) -> AppendResult | None:
        """Append what a framed AppendRequest brings to `file`, where the log ends. Durable, and
        told to `shared`.

        None if it asks for anything but that, or the index lags by more than `max_lag_bytes`, or
        the disk failed it: then nothing was done that counts.
        """
        state, before = self._state, file.progress
        _APPEND_STATE.pack_into(
            *(state, 0, file.descriptor, file.start, file.sidecar.address, shared.address),
            *(epoch, vdl, max_lag_bytes, *before, 0, 0, b"", 0, 0),
        )
        length = self._append(volume, len(volume), frame, len(frame), self._address)
        if length == 0:
            return None
        *_, vdl_now, _, filled, written, zeroed, crc, writer_vdl, sync_ns, answer, _, _ = (
            _APPEND_STATE.unpack(state)
        )
        if length == _DISK_FAILED:
            file.progress = before._replace(written=written, zeroed=before.filled)
            return None
        file.progress = type(before)(filled, written, zeroed, crc)
        return AppendResult(answer[:length], Lsn(vdl_now), Lsn(writer_vdl), sync_ns / 1e9)

    def parse(
        self,
        volume: bytes,
        frame: bytes,
        begin: Lsn,
        shared: SharedState,
        *,
        scl: Lsn,
        epoch: Epoch,
        vdl: Lsn,
        max_lag_bytes: int,
    ) -> tuple[bytes, AppendResult] | None:
        """The log that a framed AppendRequest brings, and what there is to say once it is durable.

        For an encrypted volume, whose log ends at `scl` in the file that begins at `begin`. None if
        it asks for anything but that, or the index lags by more than `max_lag_bytes`.
        """
        state = self._state
        _APPEND_STATE.pack_into(
            *(state, 0, -1, begin, 0, shared.address, epoch, vdl, max_lag_bytes),
            *(scl - begin, 0, 0, 0, 0, 0, b"", 0, 0),
        )
        length = self._parse(volume, len(volume), frame, len(frame), self._address)
        if length == 0:
            return None
        *_, vdl_now, _, _, _, _, _, writer_vdl, _, answer, at, size = _APPEND_STATE.unpack(state)
        return frame[at : at + size], AppendResult(
            answer[:length], Lsn(vdl_now), Lsn(writer_vdl), 0.0
        )


@cache
def fast_append() -> FastAppend:
    """The one instance of this process."""
    return FastAppend(libraries.load("boreal_append"))
