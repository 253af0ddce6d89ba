"""WAL framing: reassembles records across pages, and checks CRCs and back links.

The layout is that of access/xlog_internal.h, and the checks are those of
access/transam/xlogreader.c.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from typing import NamedTuple

import google_crc32c

from boreal.engines.majors import ORIGINAL, WAL_MAGICS
from boreal.engines.postgres.wal.record import INFO_MASK, RECORD_HEADER
from boreal.engines.postgres.wal.rmgr import Rmgr, XlogInfo
from boreal.errors import CorruptWal
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, format_lsn

MAX_RECORD_BYTES = 1020 * 1024 * 1024
"""The size limit of a WAL record (XLogRecordMaxSize)."""

_SHORT_HEADER = struct.Struct("<HHIQI4x")
_LONG_HEADER = struct.Struct("<HHIQI4xQII")
_FIRST_IS_CONTRECORD = 0x0001
_LONG = 0x0002
_FIRST_IS_OVERWRITE_CONTRECORD = 0x0008
_ALL_FLAGS = 0x000F

_LENGTH = struct.Struct("<I")
_CRC_OFFSET = RECORD_HEADER.size - 4
_OVERWRITTEN = struct.Struct("<26xQ")
"""The LSN of the abandoned record in an xl_overwrite_contrecord, after the record's header and its
short data header.
"""


class RawRecord(NamedTuple):
    """The bytes of one verified record, without the page headers inside [start, end)."""

    start: Lsn
    end: Lsn
    raw: bytes


def page_header(
    at: Lsn, remaining: int, timeline: int, system_identifier: int, magic: int = ORIGINAL.wal_magic
) -> bytes:
    """The header of the WAL page at `at`, which continues a record by `remaining` bytes."""
    flags = _FIRST_IS_CONTRECORD if remaining else 0
    if at % WAL_SEGMENT_BYTES:
        return _SHORT_HEADER.pack(magic, flags, timeline, at, remaining)
    long = (system_identifier, WAL_SEGMENT_BYTES, PAGE_BYTES)
    return _LONG_HEADER.pack(magic, flags | _LONG, timeline, at, remaining, *long)


class RecordStream:
    """Cuts a contiguous byte stream into records. Bytes come in chunks of any size.

    Invariant: every record handed out has a right CRC and links back to the one before it, and
    everything between the two was accounted for (page headers, alignment, the rest of a segment
    after XLOG_SWITCH, a record that PostgreSQL declared abandoned).

    Holds less than a page of undecoded bytes besides the record it is putting together.
    """

    def __init__(self, start: Lsn) -> None:
        """Begin at a record, or at any WAL page: the rest of an earlier record is passed over."""
        self._start = start
        self._began_at_record_end = False
        self._at = start
        """LSN of the next byte to look at, `_buffer[_offset]`."""
        self._buffer = b""
        self._offset = 0
        self._begun: Lsn | None = None
        """The start of the record that is being reassembled across pages; None while skipping
        one.
        """
        self._fragments = bytearray()
        self._missing = 0
        """How many bytes of the record that is being reassembled are still to come."""
        self._switch: RawRecord | None = None
        """An XLOG_SWITCH whose segment has not ended yet."""
        self._abandoned: Lsn | None = None
        """The start of a record whose continuation was abandoned; the next record must confirm
        that.
        """
        self._previous: Lsn | None = None
        self._timeline = 0
        self._system_identifier: int | None = None

    @property
    def began_at_record_end(self) -> bool:
        """Whether the stream began at a WAL page whose header showed that a record ends exactly at
        the page's start.
        """
        return self._began_at_record_end

    def feed(self, data: bytes) -> Iterator[RawRecord]:
        """Feed the next bytes; the iterator yields the records that they complete.

        Raises CorruptWal where PostgreSQL would stop reading. An abandoned iterator loses nothing:
        the next call continues there.
        """
        rest = self._buffer[self._offset :]
        self._buffer = rest + data if rest else data
        self._offset = 0
        return self._records()

    def _records(self) -> Iterator[RawRecord]:
        while True:
            if self._switch is not None:
                if not self._skip_to(self._switch.end):
                    return
                record, self._switch = self._switch, None
                yield record
            if self._at % PAGE_BYTES == 0 and not self._enter_page():
                return
            if self._missing:
                if not self._take_fragment():
                    return
                if not self._missing and self._begun is not None:
                    whole = self._complete(self._begun, bytes(self._fragments))
                    if whole is not None:
                        yield whole
                continue
            yield from self._records_of_page()
            if self._switch is None and not self._missing and self._at % PAGE_BYTES:
                return

    def _records_of_page(self) -> Iterator[RawRecord]:
        """Yield the records that lie wholly on the current WAL page, as far as the buffered bytes
        go.
        """
        buffer, offset = self._buffer, self._offset
        available = len(buffer)
        page_end = offset + -self._at % PAGE_BYTES
        while offset < page_end and available - offset >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(buffer, offset)
            if not RECORD_HEADER.size <= length <= MAX_RECORD_BYTES:
                raise self._corrupt(f"has a length of {length} bytes", self._at)
            end = offset + ((length + 7) & ~7)
            if end > page_end:
                self._begin_crossing(length)
                return
            if end > available:
                return
            start = self._at
            self._at = Lsn(start + end - offset)
            self._offset = end
            record = self._complete(start, buffer[offset : offset + length])
            if record is None:
                return
            yield record
            if self._offset != end:  # a subclass has advanced, perhaps to another page
                page_end = self._offset + -self._at % PAGE_BYTES
            offset = self._offset

    def _begin_crossing(self, length: int) -> None:
        self._begun = self._at
        self._fragments = bytearray()
        self._missing = length

    def _take_fragment(self) -> bool:
        """Consume the current WAL page's part of a record that spans pages; False if not all of
        that part has been fed yet.
        """
        room = PAGE_BYTES - self._at % PAGE_BYTES
        length = min(self._missing, room)
        occupied = (length + 7) & ~7
        end = self._offset + occupied
        if end > len(self._buffer):
            return False
        if self._begun is not None:
            self._fragments += memoryview(self._buffer)[self._offset : self._offset + length]
        self._missing -= length
        self._offset = end
        self._at = Lsn(self._at + occupied)
        return True

    def _skip_to(self, end: Lsn) -> bool:
        """Skip the padding up to the LSN `end`; False if not all of it has been fed yet."""
        step = min(end - self._at, len(self._buffer) - self._offset)
        self._offset += step
        self._at = Lsn(self._at + step)
        return self._at == end

    def _complete(self, start: Lsn, raw: bytes) -> RawRecord | None:
        """Check a reassembled record's CRC and back link, and return it; None for an XLOG_SWITCH,
        which ends only with its segment.
        """
        _, _, prev, info, rmgr_id, crc = RECORD_HEADER.unpack_from(raw)
        if google_crc32c.extend(google_crc32c.value(raw[24:]), raw[:_CRC_OFFSET]) != crc:
            raise self._corrupt("has a wrong CRC", start)
        if prev != self._previous and (self._previous is not None or prev >= start):
            raise self._corrupt(f"links back to {format_lsn(prev)}", start)
        kind = info & INFO_MASK
        if self._abandoned is not None:
            self._check_overwrite(start, raw, (rmgr_id, kind))
        self._previous = start
        if rmgr_id == Rmgr.XLOG and kind == XlogInfo.SWITCH:
            end = Lsn(-(-self._at // WAL_SEGMENT_BYTES) * WAL_SEGMENT_BYTES)
            self._switch = RawRecord(start, end, raw)
            return None
        return RawRecord(start, self._at, raw)

    def _check_overwrite(self, start: Lsn, raw: bytes, kind: tuple[int, int]) -> None:
        """Raise CorruptWal unless the first record after an abandoned one names it
        (VerifyOverwriteContrecord).
        """
        if (
            kind != (Rmgr.XLOG, XlogInfo.OVERWRITE_CONTRECORD)
            or len(raw) < _OVERWRITTEN.size
            or _OVERWRITTEN.unpack_from(raw)[0] != self._abandoned
        ):
            raise self._corrupt("does not confirm the abandoned record before it", start)
        self._abandoned = None

    def _enter_page(self) -> bool:
        """Check and consume a WAL page's header; False if not all of it has been fed yet."""
        first_of_segment = self._at % WAL_SEGMENT_BYTES == 0
        layout = _LONG_HEADER if first_of_segment else _SHORT_HEADER
        if len(self._buffer) - self._offset < layout.size:
            return False
        magic, flags, timeline, address, remaining, *long = layout.unpack_from(
            self._buffer, self._offset
        )
        if (
            magic not in WAL_MAGICS
            or flags & ~_ALL_FLAGS
            or (flags & _LONG != 0) != first_of_segment
            or address != self._at
            or timeline < self._timeline
        ):
            raise self._corrupt_page("has a wrong header")
        if long:
            self._check_long_header(*long)
        self._timeline = timeline
        self._continue_onto_page(flags, remaining)
        self._offset += layout.size
        self._at = Lsn(self._at + layout.size)
        return True

    def _check_long_header(self, system: int, segment_bytes: int, page_bytes: int) -> None:
        if (segment_bytes, page_bytes) != (WAL_SEGMENT_BYTES, PAGE_BYTES):
            raise self._corrupt_page(f"tells of {segment_bytes}-byte segments")
        if self._system_identifier not in {None, system}:
            raise self._corrupt_page(f"belongs to another system, {system}")
        self._system_identifier = system

    def _continue_onto_page(self, flags: int, remaining: int) -> None:
        """Check a page header's continuation fields against the record that the last page left
        unfinished.
        """
        continues = flags & _FIRST_IS_CONTRECORD != 0
        if continues != (remaining != 0):
            raise self._corrupt_page("contradicts itself about a continued record")
        overwrites = flags & _FIRST_IS_OVERWRITE_CONTRECORD != 0
        if self._at == self._start:
            self._began_at_record_end = not continues and not overwrites
            self._missing = remaining
        elif self._missing and overwrites and not continues:
            self._abandoned = self._begun
            self._begun = None
            self._missing = 0
        elif remaining != self._missing:
            raise self._corrupt_page(
                f"continues a record by {remaining} bytes where {self._missing} are due"
            )

    def _corrupt(self, what: str, start: Lsn) -> CorruptWal:
        return CorruptWal(f"the record at {format_lsn(start)} {what}", lsn=start)

    def _corrupt_page(self, what: str) -> CorruptWal:
        return CorruptWal(f"the WAL page at {format_lsn(self._at)} {what}", lsn=self._at)


Scan = Callable[[bytes, int, Lsn, Lsn, int], tuple[int, Lsn, Lsn]]
"""A function that consumes as many WAL records as it can.

It takes the bytes, the offset of a record boundary in them, its LSN, the start of the previous
record and the timeline. It returns the new offset, LSN and start.
"""


class ScanningStream(RecordStream):
    """A RecordStream that lets a fast `scan` function consume records, and yields only those that
    it leaves. The stream, not `scan`, raises all errors.
    """

    def __init__(self, start: Lsn, scan: Scan, previous: Lsn | None = None) -> None:
        """Begin at `start`. `previous` is the start of the record that ends there, if that is
        known.
        """
        super().__init__(start)
        self._scan = scan
        self._previous = previous

    def _records_of_page(self) -> Iterator[RawRecord]:
        self._advance()
        for record in super()._records_of_page():
            yield record
            self._advance()

    def _advance(self) -> None:
        if self._previous is not None and self._abandoned is None:
            self._offset, self._at, self._previous = self._scan(
                self._buffer, self._offset, self._at, self._previous, self._timeline
            )
