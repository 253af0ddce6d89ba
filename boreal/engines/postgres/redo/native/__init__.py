"""Redo in C for the most common records: HEAP, HEAP2, and inserts of B-tree and GIN entries.

`redo` applies one record that Python has decoded. `batch_redo` applies consecutive records of a
page, reading them from the WAL itself. These records have no Python implementation.
"""

from __future__ import annotations

import ctypes
from enum import IntEnum

from boreal.engines.majors import ORIGINAL, Major
from boreal.engines.native_redo import BatchRedo, SegmentAt
from boreal.engines.postgres.wal import BlockRef, Rmgr, WalRecord
from boreal.system import libraries
from boreal.types import PAGE_BYTES

RMGRS = frozenset((Rmgr.HEAP, Rmgr.HEAP2, Rmgr.BTREE, Rmgr.GIN))

_Page = ctypes.c_char * PAGE_BYTES


class Outcome(IntEnum):
    """The result of applying one record."""

    MISMATCH = 0
    CHANGED = 1
    UNCHANGED = 2
    """The record left the page as it was, so the page keeps its LSN."""
    UNSUPPORTED = 3
    """The record is not one that C implements."""


class _Change(ctypes.Structure):
    """A record's change to one block, as the C redo takes it (`struct change` in redo.h)."""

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
        ("prunes_and_freezes", ctypes.c_bool),
        ("why", ctypes.c_char * 112),
    )


def library() -> ctypes.CDLL:
    """The C library `boreal_redo`."""
    return libraries.load("boreal_redo")


def redo(page: bytearray, record: WalRecord, block: BlockRef, major: Major) -> tuple[Outcome, str]:
    """Apply a record to `page` in C, without setting the page's LSN.

    Returns the outcome, and for MISMATCH the reason.
    """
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
        major.prunes_and_freezes,
    )
    outcome = Outcome(library().boreal_redo(_Page.from_buffer(page), ctypes.byref(change)))
    return outcome, change.why.decode()


def batch_redo(
    segment_at: SegmentAt, by: ctypes.CDLL | None = None, major: Major = ORIGINAL
) -> BatchRedo:
    """Return the C redo that applies a run of records to a page. Tests pass another library as
    `by`.
    """
    return BatchRedo(by or library(), "boreal_redo_run", segment_at, major.prunes_and_freezes)
