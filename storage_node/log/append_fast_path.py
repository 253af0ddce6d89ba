"""The C fast path for appends (append_fast_path.c), five times faster than Python.

It handles only the common case and leaves everything else to `Segment.stage`.
"""

from __future__ import annotations

import ctypes
import struct
from functools import cache
from typing import Final, NamedTuple

from boreal.quorum import SegmentState
from boreal.system import libraries
from boreal.types import Lsn
from storage_node.log.segment_file import SegmentFile
from storage_node.shared_state import SharedState

_APPEND_STATE: Final = struct.Struct("=qQQQQQQQQQQQQQ32sQQ")
"""`struct append_state` (append_fast_path.h)."""
_DISK_FAILED: Final = -1


class AppendResult(NamedTuple):
    """The result of a durable append."""

    answer: bytes
    """The framed response."""
    vdl: Lsn
    """The segment's new VDL."""
    writer_vdl: Lsn
    """The VDL in the request, which may be ahead of the segment's SCL."""
    sync_s: float


class FastAppend:
    """Calls the C fast path. Not reentrant."""

    def __init__(self, library: ctypes.CDLL) -> None:
        self.library = library
        """Also used by storage_node.log.append_thread."""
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
        segment: SegmentState,
        max_lag_bytes: int,
    ) -> AppendResult | None:
        """Durably append a framed AppendRequest to `file`, the last of the WAL, and update
        `shared`.

        None if the request is not the common case, the index lags by more than `max_lag_bytes`, or
        the disk failed. Nothing is acknowledged then.
        """
        state, before = self._state, file.progress
        _APPEND_STATE.pack_into(
            *(state, 0, file.descriptor, file.start, file.sidecar.address, shared.address),
            *(segment.promised, segment.membership_epoch, segment.vdl, max_lag_bytes),
            *(*before, 0, 0, b"", 0, 0),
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
        segment: SegmentState,
        max_lag_bytes: int,
    ) -> tuple[bytes, AppendResult] | None:
        """Parse a framed AppendRequest; return its WAL and the result for when that is durable.

        For an encrypted volume whose WAL ends in the file that starts at `begin`. None if
        the request is not the common case, or the index lags by more than `max_lag_bytes`.
        """
        state = self._state
        _APPEND_STATE.pack_into(
            *(state, 0, -1, begin, 0, shared.address),
            *(segment.promised, segment.membership_epoch, segment.vdl, max_lag_bytes),
            *(segment.scl - begin, 0, 0, 0, 0, 0, b"", 0, 0),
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
