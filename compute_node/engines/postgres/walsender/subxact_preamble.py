"""A foreword to the log: what a standby needs to know of subtransactions that began before it.

A standby can be read once it knows every transaction that runs. It learns them from the list that
each checkpoint writes (xl_running_xacts). But a transaction that ever had more than 64
subtransactions is in that list without them, and a standby that begins there waits until it has
ended (ProcArrayApplyRecoveryInfo, procarray.c); after a crash of the writer, for ever.

One that began earlier does not wait: it saw the subtransactions assigned, record by record
(XLOG_XACT_ASSIGNMENT), and looks them up in its pg_subtrans. So a bundle taken at such a moment
brings these records along, in WAL files of its own that lie right before its redo point:

    checkpoint · the list, complete · assignments · filler up to the redo point │ the volume's log

PostgreSQL starts at that checkpoint, reads to the redo point from its own files, and goes on with
what it is fed. Nothing of the foreword is in the volume, and it changes no page.

Why the list is right. It is the checkpoint's own, whose transactions are all that may appear in the
log before it (`Running.next_xid` bounds them). Files of pg_xact and pg_subtrans are read after
another checkpoint wrote them, so they know what began before the list. An xid below the bound is
then finished; or a subtransaction, by its parent; or listed as running by itself. That also holds
for one that had no parent yet when the files were written: it is taken out with all others when its
transaction ends. All this is true of the moment the files were read, which the standby passes
before anybody reads from it.

Pure, but for `Running.at`, which reads WAL by a function it is given.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

import google_crc32c

from boreal.engines.postgres.wal import Rmgr
from boreal.engines.postgres.wal.decoder import record_at
from boreal.engines.postgres.wal.record import RECORD_HEADER
from boreal.engines.postgres.wal.rmgr import XactInfo, XlogInfo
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
_MOST_RECORDS_BETWEEN = 100_000

_PAGE_MAGIC = 0xD113
_CONTRECORD, _LONG = 0x0001, 0x0002
_PAGE_HEADER = struct.Struct("<HHIQI4x")
_LONG_PART = struct.Struct("<QII")
_SHORT_BYTES, _LONG_BYTES = _PAGE_HEADER.size, _PAGE_HEADER.size + _LONG_PART.size
_CRC = struct.Struct("<I")
_LEAST_FILLER_BYTES = PAGE_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class Running:
    """The transactions that ran at a checkpoint, as its log has them."""

    xids: tuple[int, ...]
    """Of the transactions; also of all their subtransactions, unless it `lacks_some`."""
    lacks_some: bool
    next_xid: int
    """None of this or a later number had begun."""
    oldest_xid: int
    latest_completed_xid: int
    before_redo: Lsn
    """Where the last record before the redo point begins."""

    @classmethod
    def at(cls, read: Callable[[Lsn, Lsn], bytes], redo: Lsn, checkpoint: Lsn, end: Lsn) -> Self:
        """The list that was logged last before the record of a checkpoint.

        `read` gives the log's bytes from `redo` to `end`, which lies past that record.
        """
        at = checkpoint
        for _ in range(_MOST_RECORDS_BETWEEN):
            record = record_at(read, at, end)
            if record.rmgr == Rmgr.STANDBY and record.info == _RUNNING_XACTS:
                count, sub_count, lacks_some, next_xid, oldest, completed = _RUNNING.unpack_from(
                    record.main_data
                )
                return cls(
                    xids=struct.unpack_from(
                        f"<{count + sub_count}I", record.main_data, _RUNNING.size
                    ),
                    lacks_some=lacks_some,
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
class Foreword:
    """WAL that ends at a redo point."""

    checkpoint: Lsn
    """Where PostgreSQL is to start: the foreword's first record."""
    files: Mapping[Lsn, bytes]
    """Whole segment files, by their first byte."""


def write_foreword(
    running: Running,
    subtransactions: Mapping[int, Sequence[int]],
    alone: Iterable[int],
    *,
    redo: Lsn,
    timeline: Timeline,
    system_identifier: int,
    checkpoint: Callable[[Lsn], bytes],
) -> Foreword:
    """Tell that of the transactions `running` these have these subtransactions.

    `alone` are further xids that may be running. `checkpoint` gives the checkpoint's own data
    (struct CheckPoint), for a redo point of the given LSN.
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
    pages = (size_bytes + _LEAST_FILLER_BYTES) // (PAGE_BYTES - _LONG_BYTES) + 2
    first_page = running.before_redo // PAGE_BYTES - pages
    if first_page < 1:
        raise NotNow("there is too little log yet to begin with what a standby must know")
    log = _Writer(Lsn(first_page * PAGE_BYTES), timeline, system_identifier)
    start = log.next_record()
    log.add(Rmgr.XLOG, XlogInfo.CHECKPOINT_ONLINE, checkpoint(start))
    for rmgr, info, data in records:
        log.add(rmgr, info, data)
    log.fill(running.before_redo)
    log.fill(redo)
    return Foreword(checkpoint=start, files=log.files())


def _u32s(numbers: Sequence[int]) -> bytes:
    return struct.pack(f"<{len(numbers)}I", *numbers)


class _Writer:
    """Writes WAL from a page's beginning on (access/xlog_internal.h, xlogrecord.h)."""

    def __init__(self, start: Lsn, timeline: Timeline, system_identifier: int) -> None:
        self._start = start
        self._timeline = timeline
        self._system_identifier = system_identifier
        self._data = bytearray()
        self._previous = Lsn(0)

    def next_record(self) -> Lsn:
        """Where it begins: behind a page's header, which is written if need be."""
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
        """Append one record that does nothing, so that the next begins there."""
        start, end = self.next_record(), record_end_before(upto)
        next_page = start - start % PAGE_BYTES + PAGE_BYTES
        headers = sum(_header_bytes(page) for page in range(next_page, end, PAGE_BYTES))
        room = end - start - headers - RECORD_HEADER.size
        # The data's own header: 2 bytes up to 255 of them, else 5.
        size_bytes = 0 if room == 0 else room - 2 if room < 258 else room - 5
        self.add(Rmgr.XLOG, XlogInfo.NOOP, bytes(size_bytes))

    def files(self) -> dict[Lsn, bytes]:
        """What was written as whole segment files, with the page header each begins with."""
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
        is_first = page % WAL_SEGMENT_BYTES == 0
        flags = (_CONTRECORD if remaining else 0) | (_LONG if is_first else 0)
        header = _PAGE_HEADER.pack(_PAGE_MAGIC, flags, self._timeline, page, remaining)
        if is_first:
            header += _LONG_PART.pack(self._system_identifier, WAL_SEGMENT_BYTES, PAGE_BYTES)
        return header


def _header_bytes(page: int) -> int:
    return _LONG_BYTES if page % WAL_SEGMENT_BYTES == 0 else _SHORT_BYTES
