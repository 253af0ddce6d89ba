"""Lends a writer's connection and the end of its log to a thread in C (lent_lane.c).

There an append costs a system call for each thing that has to be done, and nothing else. It stays
there until something comes that is not ordinary, or somebody here is to change the segment:
`Segment` has everything back before it does. Nothing is decided there, and nothing depends on it.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from boreal.types import Epoch, Lsn
from storage_node.log.segment_file import Progress, SegmentFile
from storage_node.shared_state import SharedState

_BUCKETS: Final = 65
"""Of boreal.observability.histogram's counts."""


class _AppendState(ctypes.Structure):
    """quick_append.h: struct place."""

    _fields_ = (
        ("file", ctypes.c_int64),
        ("begin", ctypes.c_uint64),
        ("sidecar", ctypes.c_uint64),
        ("shared", ctypes.c_uint64),
        ("epoch", ctypes.c_uint64),
        ("vdl", ctypes.c_uint64),
        ("max_lag", ctypes.c_uint64),
        ("filled", ctypes.c_uint64),
        ("written", ctypes.c_uint64),
        ("zeroed", ctypes.c_uint64),
        ("crc", ctypes.c_uint64),
        ("writer_vdl", ctypes.c_uint64),
        ("sync_ns", ctypes.c_uint64),
        ("answer", ctypes.c_uint8 * 32),
        ("data_at", ctypes.c_uint64),
        ("data_bytes", ctypes.c_uint64),
    )


class _ThreadState(ctypes.Structure):
    """lent_lane.c: struct lane."""

    _fields_ = (
        ("append", _AppendState),
        ("volume", ctypes.c_char_p),
        ("volume_bytes", ctypes.c_uint64),
        ("connection", ctypes.c_int64),
        ("stop", ctypes.c_int64),
        ("wakeup", ctypes.c_int64),
        ("watched", ctypes.c_uint64),
        ("ended", ctypes.c_uint64),
        ("appends", ctypes.c_uint64),
        ("writer_vdl", ctypes.c_uint64),
        ("heard_ns", ctypes.c_uint64),
        ("sync_us", ctypes.c_uint64),
        ("syncs", ctypes.c_uint64 * _BUCKETS),
        ("received", ctypes.c_void_p),
        ("received_bytes", ctypes.c_uint64),
        ("thread", ctypes.c_uint64),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class AppendStats:
    """What was appended since the last look."""

    appends: int
    writer_vdl: Lsn
    """The writer's own, which may be ahead of the segment's log."""
    heard_at: float
    """When the writer was heard last, monotonic."""
    syncs: tuple[int, ...]
    sync_us: int


class AppendThread:
    """One connection, lent again and again. Used by the event loop's thread alone."""

    def __init__(self, library: ctypes.CDLL, connection: int, on_detach: Callable[[bytes], None]):
        """`on_detach` is called when the connection is here again, with what was received and not
        dealt with. It must not wait."""
        self._start, self._stop = library.boreal_thread_start, library.boreal_thread_stop
        self._start.restype = ctypes.c_bool
        self._release = library.boreal_thread_release
        for function in (self._start, self._stop, self._release):
            function.argtypes = (ctypes.POINTER(_ThreadState),)
        self.on_detach = on_detach
        self.wakeup = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """Readable when there is something to look at."""
        self._stop_event = os.eventfd(0, os.EFD_CLOEXEC)
        self._state = _ThreadState(connection=connection, stop=self._stop_event, wakeup=self.wakeup)
        self._seen = (0, 0)
        self._syncs = (0,) * _BUCKETS
        self._sync_us = 0

    def attach(
        self,
        volume: bytes,
        file: SegmentFile,
        shared: SharedState,
        *,
        epoch: Epoch,
        vdl: Lsn,
        max_lag_bytes: int,
    ) -> bool:
        """Lend the end of a volume's log, with the connection. False: it cannot be."""
        state, append, progress = self._state, self._state.append, file.progress
        state.volume, state.volume_bytes = volume, len(volume)
        state.ended = state.watched = 0
        append.file, append.begin = file.descriptor, file.start
        append.sidecar, append.shared = file.sidecar.address, shared.address
        append.epoch, append.vdl, append.max_lag = epoch, vdl, max_lag_bytes
        append.filled, append.written, append.zeroed, append.crc = progress
        return bool(self._start(ctypes.byref(state)))

    def detach(self) -> tuple[Progress, bytes]:
        """Have both back: how far the file is written, and what the connection still brought."""
        state, append = self._state, self._state.append
        self._stop(ctypes.byref(state))
        received = ctypes.string_at(state.received, state.received_bytes)
        self._release(ctypes.byref(state))
        return Progress(append.filled, append.written, append.zeroed, append.crc), received

    def new_stats(self) -> AppendStats | None:
        """What was taken since this was asked last; None: nothing."""
        state = self._state
        seen = state.appends, state.heard_ns
        if seen == self._seen:
            return None
        syncs, sync_us = tuple(state.syncs), state.sync_us
        stats = AppendStats(
            appends=seen[0] - self._seen[0],
            writer_vdl=Lsn(state.writer_vdl),
            heard_at=seen[1] / 1e9,
            syncs=tuple(now - then for now, then in zip(syncs, self._syncs, strict=True)),
            sync_us=sync_us - self._sync_us,
        )
        self._seen, self._syncs, self._sync_us = seen, syncs, sync_us
        return stats

    def arm_wakeup(self) -> bool:
        """Have `wakeup` tell of the next append. False: there was one already, so look again."""
        self._state.watched = 0
        if self._state.appends != self._seen[0]:
            self._state.watched = 1
            return False
        return True

    @property
    def ended(self) -> bool:
        """Whether something came that is for others to answer."""
        return bool(self._state.ended)

    def close(self) -> None:
        """For good; it must not be lent."""
        os.close(self.wakeup)
        os.close(self._stop_event)
