"""WAL decoders: for a stream, for a single record, and for a torn tail."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

import google_crc32c

from boreal.engines.interface import ReadWal, ScanBatch
from boreal.engines.postgres.wal.record import INFO_MASK, RECORD_HEADER, WalRecord, parse_record
from boreal.engines.postgres.wal.rmgr import Rmgr, XlogInfo
from boreal.engines.postgres.wal.stream import RawRecord, RecordStream, ScanningStream
from boreal.errors import CorruptWal, IngestStopped
from boreal.types import PAGE_BYTES, Lsn, format_lsn

type Parse[T] = Callable[[bytes, Lsn, Lsn], T]
"""A function that decodes a verified record from its bytes, start and end. Engines share the WAL's
framing and differ in this.
"""
BatchScan = Callable[[bytes, int, Lsn, Lsn, int], ScanBatch]
"""A function that scans a batch of records in C. Its arguments are those of `stream.Scan`."""


class RecordDecoder[R]:
    """Decodes contiguous WAL, fed in chunks of any size, into records.

    Invariant: `position` is the end of the last record yielded, and initially the start.
    """

    def __init__(self, start: Lsn, parse: Parse[R]) -> None:
        """Start at a record boundary, or at a WAL page, skipping the rest of an earlier record."""
        self._stream = RecordStream(start)
        self._parse = parse
        self._position = start
        self._failure: CorruptWal | IngestStopped | None = None

    @property
    def position(self) -> Lsn:
        """The end of the last complete record."""
        return self._position

    def feed(self, data: bytes) -> Iterator[R]:
        """Take the next bytes of WAL, and return an iterator over the records that they complete.

        The iterator raises, after the good records before it: CorruptWal (`lsn`) on a wrong CRC,
        page header, backward link or length; IngestStopped (`lsn`) on a record of a custom resource
        manager. It does not get past the error: every later call raises it again.
        """
        return self._decode(self._stream.feed(data))

    def _decode(self, raw_records: Iterator[RawRecord]) -> Iterator[R]:
        if self._failure is not None:
            raise self._failure
        try:
            for start, end, raw in raw_records:
                record = self._parse(raw, start, end)
                self._position = end
                yield record
        except (CorruptWal, IngestStopped) as error:
            self._failure = error
            raise


class WalDecoder(RecordDecoder[WalRecord]):
    """Decodes PostgreSQL's records."""

    def __init__(self, start: Lsn) -> None:
        super().__init__(start, parse_record)


class BatchDecoder[R]:
    """A WAL decoder that passes the records which the C function `scan` handles to `on_batch`, in
    batches, and yields the others.

    Invariant: `position` is the end of the last record scanned or consumed.
    """

    def __init__(
        self,
        start: Lsn,
        parse: Parse[R],
        scan: BatchScan | None,
        on_batch: Callable[[ScanBatch], None],
    ) -> None:
        """Start at a record boundary or a WAL page, as `RecordDecoder` does."""
        self._stream = (
            ScanningStream(start, partial(self._scan, scan)) if scan else RecordStream(start)
        )
        self._parse = parse
        self._on_batch = on_batch
        self._failure: CorruptWal | IngestStopped | None = None
        self.position = start

    def feed(self, data: bytes) -> Iterator[R]:
        """Decode the next bytes of WAL. Iterating calls `on_batch` for scanned records and yields
        the others, in WAL order.

        Raises CorruptWal or IngestStopped as `RecordDecoder.feed` does, after the records before
        the error.
        """
        if self._failure is not None:
            raise self._failure
        try:
            for start, end, raw in self._stream.feed(data):
                yield self._parse(raw, start, end)
                self.position = end
        except (CorruptWal, IngestStopped) as error:
            self._failure = error
            raise

    def _scan(
        self, scan: BatchScan, data: bytes, offset: int, at: Lsn, previous: Lsn, timeline: int
    ) -> tuple[int, Lsn, Lsn]:
        while True:
            found = scan(data, offset, at, previous, timeline)
            offset, at, previous = found.offset, found.at, found.previous
            if found.end:
                self.position = found.end
                self._on_batch(found)
            if not found.full:
                return offset, at, previous


def whole_record(data: bytes, start: Lsn) -> WalRecord | None:
    """Decode the record that `data` begins with; None unless it is intact and within one WAL
    page.
    """
    record = whole_raw_record(data, start)
    return record and parse_record(record.raw, start, record.end)


def record_at(read: ReadWal, start: Lsn, limit: Lsn) -> WalRecord:
    """Read and decode the record at `start`. Raises CorruptWal if there is none that ends by
    `limit`.
    """
    record = raw_record_at(read, start, limit)
    return parse_record(record.raw, start, record.end)


def whole_raw_record(data: bytes, start: Lsn) -> RawRecord | None:
    """Return the undecoded record that `data` begins with, after checking its CRC.

    `data` is the WAL from `start` on, within one WAL page. Returns None if the record is incomplete
    there, or damaged: `record_at` says which.
    """
    if len(data) < RECORD_HEADER.size:
        return None
    length, _, _, info, rmgr_id, crc = RECORD_HEADER.unpack_from(data)
    if not RECORD_HEADER.size <= length <= len(data):
        return None
    if rmgr_id == Rmgr.XLOG and info & INFO_MASK == XlogInfo.SWITCH:
        return None  # the rest of its segment belongs to it
    raw = data[:length]
    head = raw[: RECORD_HEADER.size - 4]
    if google_crc32c.extend(google_crc32c.value(raw[RECORD_HEADER.size :]), head) != crc:
        return None
    return RawRecord(start, Lsn(start + ((length + 7) & ~7)), raw)


def raw_record_at(read: ReadWal, start: Lsn, limit: Lsn) -> RawRecord:
    """The record that begins at `start`; the WAL is complete to `limit`, which lies past it.

    `read` gives the WAL's bytes from one LSN to another. Raises CorruptWal if no record begins
    there or it does not end by `limit`, and whatever `read` raises.
    """
    stream, at = RecordStream(start), start
    while at < limit:
        end = Lsn(min(at - at % PAGE_BYTES + PAGE_BYTES, limit))
        for record in stream.feed(read(at, end)):
            if record.start == start:
                return record
            raise CorruptWal(f"no record begins at {format_lsn(start)}", lsn=start)
        at = end
    raise CorruptWal(
        f"the record at {format_lsn(start)} does not end by {format_lsn(limit)}", lsn=start
    )


def last_record_end(data: bytes, start: Lsn) -> Lsn | None:
    """The end of the last complete, valid record in the tail `data` of a WAL.

    `data` begins at the WAL page `start`; the rest of a record that began on an earlier page is
    passed over. The first byte that does not belong to a valid record ends the scan: a torn write,
    zeros, or the end of the data. An XLOG_SWITCH counts once its whole segment is there.

    If no complete record begins in `data`, the answer is `start` if the page shows it to be a
    record's end, else None: nothing is proven then, begin on an earlier page.
    """
    if start % PAGE_BYTES:
        raise ValueError(f"{format_lsn(start)} is not the start of a WAL page")
    stream = RecordStream(start)
    end: Lsn | None = None
    with suppress(CorruptWal):  # what the scan is there to find: the WAL is good up to here
        for record in stream.feed(data):
            end = record.end
    if end is None and stream.began_at_record_end:
        return start
    return end
