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

_WIDTHS: Final = 65
"""Of boreal.observability.histogram's counts."""


class _Place(ctypes.Structure):
    """quick_append.h: struct place."""

    _fields_ = (
        ("file", ctypes.c_int64),
        ("begin", ctypes.c_uint64),
        ("sidecar", ctypes.c_uint64),
        ("shared", ctypes.c_uint64),
        ("epoch", ctypes.c_uint64),
        ("vdl", ctypes.c_uint64),
        ("most_lag", ctypes.c_uint64),
        ("filled", ctypes.c_uint64),
        ("written", ctypes.c_uint64),
        ("zeroed", ctypes.c_uint64),
        ("crc", ctypes.c_uint64),
        ("told_vdl", ctypes.c_uint64),
        ("sync_ns", ctypes.c_uint64),
        ("answer", ctypes.c_uint8 * 32),
        ("data_at", ctypes.c_uint64),
        ("data_bytes", ctypes.c_uint64),
    )


class _Lane(ctypes.Structure):
    """lent_lane.c: struct lane."""

    _fields_ = (
        ("place", _Place),
        ("volume", ctypes.c_char_p),
        ("volume_bytes", ctypes.c_uint64),
        ("connection", ctypes.c_int64),
        ("wanted", ctypes.c_int64),
        ("told", ctypes.c_int64),
        ("watched", ctypes.c_uint64),
        ("ended", ctypes.c_uint64),
        ("appends", ctypes.c_uint64),
        ("told_vdl", ctypes.c_uint64),
        ("heard_ns", ctypes.c_uint64),
        ("sync_us", ctypes.c_uint64),
        ("syncs", ctypes.c_uint64 * _WIDTHS),
        ("received", ctypes.c_void_p),
        ("received_bytes", ctypes.c_uint64),
        ("thread", ctypes.c_uint64),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Taken:
    """What was appended since the last look."""

    appends: int
    told_vdl: Lsn
    """The writer's own, which may be ahead of the segment's log."""
    heard_at: float
    """When the writer was heard last, monotonic."""
    syncs: tuple[int, ...]
    sync_us: int


class Lending:
    """One connection, lent again and again. Used by the event loop's thread alone."""

    def __init__(self, library: ctypes.CDLL, connection: int, on_back: Callable[[bytes], None]):
        """`on_back` is called when the connection is here again, with what was received and not
        dealt with. It must not wait."""
        self._lend, self._recall = library.boreal_lend, library.boreal_recall
        self._lend.restype = ctypes.c_bool
        self._release = library.boreal_release
        for function in (self._lend, self._recall, self._release):
            function.argtypes = (ctypes.POINTER(_Lane),)
        self.on_back = on_back
        self.told = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """Readable when there is something to look at."""
        self._wanted = os.eventfd(0, os.EFD_CLOEXEC)
        self._lane = _Lane(connection=connection, wanted=self._wanted, told=self.told)
        self._seen = (0, 0)
        self._syncs = (0,) * _WIDTHS
        self._sync_us = 0

    def begin(
        self,
        volume: bytes,
        file: SegmentFile,
        shared: SharedState,
        *,
        epoch: Epoch,
        vdl: Lsn,
        most_lag_bytes: int,
    ) -> bool:
        """Lend the end of a volume's log, with the connection. False: it cannot be."""
        lane, place, progress = self._lane, self._lane.place, file.progress
        lane.volume, lane.volume_bytes = volume, len(volume)
        lane.ended = lane.watched = 0
        place.file, place.begin = file.descriptor, file.start
        place.sidecar, place.shared = file.sidecar.address, shared.address
        place.epoch, place.vdl, place.most_lag = epoch, vdl, most_lag_bytes
        place.filled, place.written, place.zeroed, place.crc = progress
        return bool(self._lend(ctypes.byref(lane)))

    def end(self) -> tuple[Progress, bytes]:
        """Have both back: how far the file is written, and what the connection still brought."""
        lane, place = self._lane, self._lane.place
        self._recall(ctypes.byref(lane))
        received = ctypes.string_at(lane.received, lane.received_bytes)
        self._release(ctypes.byref(lane))
        return Progress(place.filled, place.written, place.zeroed, place.crc), received

    def news(self) -> Taken | None:
        """What was taken since this was asked last; None: nothing."""
        lane = self._lane
        seen = lane.appends, lane.heard_ns
        if seen == self._seen:
            return None
        syncs, sync_us = tuple(lane.syncs), lane.sync_us
        taken = Taken(
            appends=seen[0] - self._seen[0],
            told_vdl=Lsn(lane.told_vdl),
            heard_at=seen[1] / 1e9,
            syncs=tuple(now - then for now, then in zip(syncs, self._syncs, strict=True)),
            sync_us=sync_us - self._sync_us,
        )
        self._seen, self._syncs, self._sync_us = seen, syncs, sync_us
        return taken

    def listen(self) -> bool:
        """Have `told` tell of the next append. False: there was one already, so look again."""
        self._lane.watched = 0
        if self._lane.appends != self._seen[0]:
            self._lane.watched = 1
            return False
        return True

    @property
    def ended(self) -> bool:
        """Whether something came that is for others to answer."""
        return bool(self._lane.ended)

    def close(self) -> None:
        """For good; it must not be lent."""
        os.close(self.told)
        os.close(self._wanted)
