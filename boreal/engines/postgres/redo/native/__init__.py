"""Redo in C for the most common records: HEAP, HEAP2 and B-tree inserts.

`redo` applies one record that Python has decoded. `RedoRun` applies consecutive records of a page,
reading them from the WAL itself. These records have no Python implementation.
"""

from __future__ import annotations

import ctypes
from array import array
from collections.abc import Callable, Sequence
from enum import IntEnum

from boreal import libraries
from boreal.engines.postgres.wal import BlockRef, Rmgr, WalRecord
from boreal.types import PAGE_BYTES, Lsn, PageKey

RMGRS = frozenset((Rmgr.HEAP, Rmgr.HEAP2, Rmgr.BTREE))

_Page = ctypes.c_char * PAGE_BYTES


class Outcome(IntEnum):
    """The result of applying one record."""

    MISMATCH = 0
    CHANGED = 1
    UNCHANGED = 2
    """It keeps its LSN."""
    UNSUPPORTED = 3
    """The record is not one that C implements."""


class _Change(ctypes.Structure):
    """redo.h: struct change."""

    _fields_ = (
        ("main", ctypes.c_char_p),
        ("data", ctypes.c_char_p),
        ("main_bytes", ctypes.c_size_t),
        ("data_bytes", ctypes.c_size_t),
        ("xid", ctypes.c_uint32),
        ("blocks", ctypes.c_int64 * 2),
        ("rmgr", ctypes.c_uint8),
        ("info", ctypes.c_uint8),
        ("id", ctypes.c_uint8),
        ("why", ctypes.c_char * 112),
    )


class _Run(ctypes.Structure):
    """apply.c: struct run."""

    _fields_ = (
        ("relation", ctypes.c_uint32 * 3),
        ("block", ctypes.c_uint32),
        ("fork", ctypes.c_uint32),
        ("log", ctypes.c_int32),
        ("segment", ctypes.c_uint64),
        ("until", ctypes.c_uint64),
        ("end", ctypes.c_uint64),
    )


def library() -> ctypes.CDLL:
    """The C library `boreal_redo`."""
    return libraries.load("boreal_redo")


def redo(page: bytearray, record: WalRecord, block: BlockRef) -> tuple[Outcome, str]:
    """Change `page` from before `record` to after it, all but its LSN; and why not, if MISFIT."""
    numbers = [-1, -1]
    for each in record.blocks:
        if each.id < len(numbers):
            numbers[each.id] = each.page.block
    change = _Change(
        record.main_data,
        block.data,
        len(record.main_data),
        len(block.data),
        record.xid,
        (ctypes.c_int64 * 2)(*numbers),
        record.rmgr,
        record.info,
        block.id,
    )
    outcome = Outcome(library().boreal_redo(_Page.from_buffer(page), ctypes.byref(change)))
    return outcome, change.why.decode()


class RedoRun:
    """Implements `boreal.engines.interface.BatchRedo`."""

    def __init__(
        self,
        segment_at: Callable[[Sequence[int]], tuple[Lsn, int] | None],
        by: ctypes.CDLL | None = None,
    ) -> None:
        """`segment_at` is a `boreal.engines.interface.SegmentAt`. Tests pass another library as
        `by`.
        """
        self._segment_at = segment_at
        self._run = (by or library()).boreal_redo_run
        self._run.restype = ctypes.c_size_t

    def __call__(
        self, page: bytearray, key: PageKey, entries: Sequence[int], until: Lsn
    ) -> tuple[int, Lsn]:
        """See `BatchRedo`. It stops at an unsupported or malformed record, and at the end of a
        segment.
        """
        segment = self._segment_at(entries)
        if segment is None:
            return 0, Lsn(0)
        relation, block = key
        run = _Run((*relation[:3],), block, relation.fork, segment[1], segment[0], until, 0)
        starts = array("Q", entries)
        done = self._run(
            _Page.from_buffer(page),
            ctypes.byref(run),
            ctypes.c_void_p(starts.buffer_info()[0]),
            ctypes.c_size_t(len(starts)),
        )
        return done, Lsn(run.end)
