"""A synthetic WAL preamble that tells a new standby about overflowed subtransactions.

A standby admits queries once it knows all running transactions, from the xl_running_xacts record of
a checkpoint. If a transaction has had over 64 subtransactions, that record is overflowed, and a
standby that starts there waits for the transaction to end (ProcArrayApplyRecoveryInfo,
procarray.c): after a writer crash, forever.

A standby that started earlier does not wait: it has replayed the XLOG_XACT_ASSIGNMENT records and
finds the subtransactions in pg_subtrans. So a bundle taken at such a moment carries WAL files of
its own, which end at its redo point. They hold, in order:
1. a checkpoint record,
2. a complete xl_running_xacts record,
3. the assignment records,
4. no-op records up to the redo point.

PostgreSQL starts at that checkpoint and continues with streamed WAL. The preamble is not part of
the volume's WAL and changes no page.

The list is correct because it extends the real checkpoint's, whose `next_xid` bounds the xids in
earlier WAL. pg_xact and pg_subtrans are read after a second checkpoint has flushed them, so each
xid below the bound is finished, a subtransaction with a parent, or listed as running. An xid whose
parent was not yet recorded is listed, and is removed when its transaction ends. All this holds as
of the time the files were read, which the standby passes before it admits queries.

Pure, except that `RunningXacts.at` reads WAL through a callback.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

import google_crc32c

from boreal.engines.majors import ORIGINAL
from boreal.engines.postgres.wal import Rmgr
from boreal.engines.postgres.wal.decoder import record_at
from boreal.engines.postgres.wal.record import RECORD_HEADER
from boreal.engines.postgres.wal.rmgr import XactInfo, XlogInfo
from boreal.engines.postgres.wal.stream import page_header
from boreal.errors import CorruptWal, NotNow
from boreal.types import (
    PAGE_BYTES,
    WAL_SEGMENT_BYTES,
    Lsn,
    Timeline,
    record_end_before,
    wal_segment_start,
)

_RUNNING_XACTS = 0x10
_RUNNING = struct.Struct("<ii?3xIII")
"""xl_running_xacts (storage/standbydefs.h); the xids follow."""
_ASSIGNMENT = struct.Struct("<Ii")
"""xl_xact_assignment (access/xact.h); the subtransactions follow."""
_ASSIGNED_AT_ONCE = 4096
_MAX_RECORDS_BETWEEN = 100_000

_SHORT_BYTES, _LONG_BYTES = 24, 40
"""The sizes of a WAL page's header, and of the header of a segment's first page."""
_CRC = struct.Struct("<I")
_MIN_FILLER_BYTES = PAGE_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningXacts:
    """The xl_running_xacts record of a checkpoint."""

    xids: tuple[int, ...]
    """Top-level xids, and all their subtransactions unless `overflowed`."""
    overflowed: bool
    next_xid: int
    """The first xid that had not been assigned yet."""
    oldest_xid: int
    latest_completed_xid: int
    before_redo: Lsn
    """The start of the last record before the redo point."""

    @classmethod
    def at(cls, read: Callable[[Lsn, Lsn], bytes], redo: Lsn, checkpoint: Lsn, end: Lsn) -> Self:
        """Read the last xl_running_xacts record before the checkpoint record at `checkpoint`.

        Raises CorruptWal if there is none from `redo` on.

        `read` returns WAL between `redo` and `end`, which lies past the checkpoint record.
        """
        at = checkpoint
        for _ in range(_MAX_RECORDS_BETWEEN):
            record = record_at(read, at, end)
            if record.rmgr == Rmgr.STANDBY and record.info == _RUNNING_XACTS:
                count, sub_count, overflowed, next_xid, oldest, completed = _RUNNING.unpack_from(
                    record.main_data
                )
                return cls(
                    xids=struct.unpack_from(
                        f"<{count + sub_count}I", record.main_data, _RUNNING.size
                    ),
                    overflowed=overflowed,
                    next_xid=next_xid,
                    oldest_xid=oldest,
                    latest_completed_xid=completed,
                    before_redo=record_at(read, redo, end).prev,
                )
            at = record.prev
            if at < redo:
                break
        raise CorruptWal("no list of running transactions before a checkpoint", lsn=checkpoint)


@dataclass(frozen=True, slots=True, kw_only=True)
class Preamble:
    """Synthetic WAL that ends at a redo point."""

    checkpoint: Lsn
    """The LSN of the preamble's first record, a checkpoint, at which PostgreSQL starts."""
    files: Mapping[Lsn, bytes]
    """Whole segment files by start LSN."""


def write_preamble(
    running: RunningXacts,
    subtransactions: Mapping[int, Sequence[int]],
    alone: Iterable[int],
    *,
    redo: Lsn,
    timeline: Timeline,
    system_identifier: int,
    wal_magic: int = ORIGINAL.wal_magic,
    checkpoint: Callable[[Lsn], bytes],
) -> Preamble:
    """Build the WAL that lists the `running` transactions and their `subtransactions`.

    Raises NotNow if there is too little WAL before `redo` to hold it.

    `alone` are further xids that may be running. `checkpoint` returns the struct CheckPoint for a
    given redo LSN.
    """
    xids = sorted({*running.xids, *alone})
    listed = _RUNNING.pack(
        *(len(xids), 0, False),
        *(running.next_xid, running.oldest_xid, running.latest_completed_xid),
    )
    records = [(Rmgr.STANDBY, _RUNNING_XACTS, listed + _u32s(xids))]
    for top, subs in sorted(subtransactions.items()):
        for at in range(0, len(subs), _ASSIGNED_AT_ONCE):
            some = subs[at : at + _ASSIGNED_AT_ONCE]
            assigned = _ASSIGNMENT.pack(top, len(some)) + _u32s(some)
            records.append((Rmgr.XACT, XactInfo.ASSIGNMENT, assigned))
    size_bytes = sum(len(data) + RECORD_HEADER.size + 16 for _, _, data in records)
    pages = (size_bytes + _MIN_FILLER_BYTES) // (PAGE_BYTES - _LONG_BYTES) + 2
    first_page = running.before_redo // PAGE_BYTES - pages
    if first_page < 1:
        raise NotNow("there is too little WAL yet to hold a subtransaction preamble")
    log = _Writer(Lsn(first_page * PAGE_BYTES), timeline, system_identifier, wal_magic)
    start = log.next_record()
    log.add(Rmgr.XLOG, XlogInfo.CHECKPOINT_ONLINE, checkpoint(start))
    for rmgr, info, data in records:
        log.add(rmgr, info, data)
    log.fill(running.before_redo)
    log.fill(redo)
    return Preamble(checkpoint=start, files=log.files())


def _u32s(numbers: Sequence[int]) -> bytes:
    return struct.pack(f"<{len(numbers)}I", *numbers)


class _Writer:
    """Writes WAL, starting at a page boundary (access/xlog_internal.h, xlogrecord.h)."""

    def __init__(self, start: Lsn, timeline: Timeline, system_identifier: int, magic: int) -> None:
        self._magic = magic
        self._start = start
        self._timeline = timeline
        self._system_identifier = system_identifier
        self._data = bytearray()
        self._previous = Lsn(0)

    def next_record(self) -> Lsn:
        """The LSN of the next record, after writing a page header if one is due."""
        if self._end % PAGE_BYTES == 0:
            self._begin_page(0)
        return self._end

    @property
    def _end(self) -> Lsn:
        return Lsn(self._start + len(self._data))

    def add(self, rmgr: Rmgr, info: int, data: bytes) -> None:
        """Append a record."""
        start = self.next_record()
        if len(data) < 256:
            body = bytes((255, len(data))) + data if data else b""
        else:
            body = b"\xfe" + _CRC.pack(len(data)) + data
        length = RECORD_HEADER.size + len(body)
        header = RECORD_HEADER.pack(length, 0, self._previous, info, rmgr, 0)[: -_CRC.size]
        crc = google_crc32c.extend(google_crc32c.value(body), header)
        rest = memoryview(header + _CRC.pack(crc) + body)
        while rest:
            if self._end % PAGE_BYTES == 0:
                self._begin_page(len(rest))
            room = PAGE_BYTES - self._end % PAGE_BYTES
            self._data += rest[:room]
            rest = rest[room:]
        self._data += bytes(-len(self._data) % 8)
        self._previous = start

    def fill(self, upto: Lsn) -> None:
        """Append a no-op record of such a size that the next record begins at `upto`."""
        start, end = self.next_record(), record_end_before(upto)
        next_page = start - start % PAGE_BYTES + PAGE_BYTES
        headers = sum(_header_bytes(page) for page in range(next_page, end, PAGE_BYTES))
        room = end - start - headers - RECORD_HEADER.size
        # The main data header takes 2 bytes for up to 255 bytes of data, else 5.
        size_bytes = 0 if room == 0 else room - 2 if room < 258 else room - 5
        self.add(Rmgr.XLOG, XlogInfo.NOOP, bytes(size_bytes))

    def files(self) -> dict[Lsn, bytes]:
        """The WAL as whole segment files, each with its long page header."""
        files = {}
        for segment in range(wal_segment_start(self._start), self._end, WAL_SEGMENT_BYTES):
            content = bytearray(WAL_SEGMENT_BYTES)
            content[:_LONG_BYTES] = self._header(Lsn(segment), 0)
            at = max(segment, self._start)
            part = self._data[at - self._start : segment + WAL_SEGMENT_BYTES - self._start]
            content[at - segment : at - segment + len(part)] = part
            files[Lsn(segment)] = bytes(content)
        return files

    def _begin_page(self, remaining: int) -> None:
        self._data += self._header(self._end, remaining)

    def _header(self, page: Lsn, remaining: int) -> bytes:
        return page_header(page, remaining, self._timeline, self._system_identifier, self._magic)


def _header_bytes(page: int) -> int:
    return _LONG_BYTES if page % WAL_SEGMENT_BYTES == 0 else _SHORT_BYTES
