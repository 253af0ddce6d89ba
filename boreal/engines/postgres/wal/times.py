"""Finds the WAL position of a point in time, from commit timestamps (point-in-time restore).

The position is right after the last transaction that ended, or was prepared, by that time.
PostgreSQL's `recovery_target_time` continues up to the next commit, and so replays what that
transaction does irrevocably before it: DROP DATABASE marks the database invalid and deletes its
files.

Every commit acknowledged before the time is included, because a later timestamp is written later.
Timestamps are not strictly in WAL order: each is taken just before its record is inserted.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from boreal.engines.interface import ReadWal, TimePoint
from boreal.engines.postgres.wal.record import INFO_MASK, RECORD_HEADER, parse_record
from boreal.engines.postgres.wal.rmgr import XACT_OPERATION_MASK, Rmgr, XactInfo
from boreal.engines.postgres.wal.stream import RawRecord, RecordStream
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn

DISORDER_US: Final = 2_000_000
"""The longest assumed delay between taking a timestamp and inserting its record. Only a stopped
process exceeds it.
"""
POSTGRES_EPOCH_US: Final = 946_684_800_000_000
"""2000-01-01, from where PostgreSQL counts."""
_SEARCHED_BYTES: Final = 16 * PAGE_BYTES
"""The binary search stops at this range, which is then read sequentially."""
_READ_BYTES: Final = 32 * PAGE_BYTES
_TIME_OFFSETS: Final[Mapping[int, int]] = {
    XactInfo.COMMIT: 0,
    XactInfo.ABORT: 0,
    XactInfo.COMMIT_PREPARED: 0,
    XactInfo.ABORT_PREPARED: 0,
    XactInfo.PREPARE: 16,
}
"""Of `xact_time`, or `prepared_at`, in the record's main data (access/xact.h)."""


def ended_at(record: RawRecord) -> int | None:
    """When this record's transaction ended or was prepared, in Unix µs; None for other records."""
    _, _, _, info, rmgr, _ = RECORD_HEADER.unpack_from(record.raw)
    offset = _TIME_OFFSETS.get(info & INFO_MASK & XACT_OPERATION_MASK)
    if rmgr != Rmgr.XACT or offset is None:
        return None
    data = parse_record(record.raw, record.start, record.end).main_data
    return int.from_bytes(data[offset : offset + 8], "little", signed=True) + POSTGRES_EPOCH_US


def before(read: ReadWal, start: Lsn, end: Lsn, unix_us: int) -> TimePoint | None:
    """Find a point in time in the WAL [start, end); None if it lies before `start`.

    `start` is a page boundary and `end` a record end. CorruptWal, and whatever `read` raises.
    """
    low, high = start, end
    while high - low > _SEARCHED_BYTES:
        middle = Lsn((low + high) // 2 // PAGE_BYTES * PAGE_BYTES)
        probe = _skip_switch_padding(read, middle)
        first = next(_ended(read, probe, high), None)
        if first is not None and first <= unix_us - DISORDER_US:
            low = probe
        else:
            high = middle
    last: Lsn | None = None
    same_until = low
    for record in _records(read, low, end):
        time_us = ended_at(record)
        if time_us is not None and time_us > unix_us:
            return None if last is None else TimePoint(last, same_until, log_goes_on=True)
        if time_us is not None:
            last = record.end
        same_until = record.end
    return None if last is None else TimePoint(last, same_until, log_goes_on=False)


def _skip_switch_padding(read: ReadWal, page: Lsn) -> Lsn:
    """`page`, or the next segment's start if `page` lies in the zeros after an XLOG_SWITCH."""
    if any(read(page, Lsn(page + PAGE_BYTES))):
        return page
    return Lsn(page + -page % WAL_SEGMENT_BYTES)


def _ended(read: ReadWal, start: Lsn, end: Lsn) -> Iterator[int]:
    """The transaction end times from the page `start` on."""
    for record in _records(read, start, end):
        time_us = ended_at(record)
        if time_us is not None:
            yield time_us


def _records(read: ReadWal, start: Lsn, end: Lsn) -> Iterator[RawRecord]:
    """The records that begin at the page `start` or later and end by `end`."""
    stream = RecordStream(start)
    for at in range(start, end, _READ_BYTES):
        yield from stream.feed(read(Lsn(at), Lsn(min(at + _READ_BYTES, end))))
