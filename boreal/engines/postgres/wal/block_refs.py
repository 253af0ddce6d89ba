"""Extracts the block references of WAL records, without fully decoding most of them.

Nearly every record of a busy database changes one or two main-fork pages and nothing else. For such
a *plain* record an index needs only its start and its pages, which a `Scanner` reads in batches
straight from the bytes. All other records are decoded, as all are without a scanner.

Both paths agree. A record is plain only if its `effects` are at most cleared visibility map bits,
and none of its blocks has a full-page image or lies in another fork. Its first block may be
WILL_INIT, as GIN's metapage is on every insert. One exception is plain although it has another
fork: VISIBLE, which a load or VACUUM writes for every page.

The scanner checks as much as the decoder: CRC, back link, page headers, and that the record's parts
add up to its length.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from typing import Final, Protocol

from boreal.engines.interface import ScanBatch
from boreal.engines.postgres.wal.record import WalRecord, parse_record
from boreal.engines.postgres.wal.rmgr import (
    HEAP_INIT_PAGE,
    XACT_HAS_INFO,
    Heap2Info,
    HeapInfo,
    Rmgr,
    XactInfo,
)
from boreal.engines.postgres.wal.stream import RawRecord, RecordStream
from boreal.errors import CorruptWal, IngestStopped
from boreal.types import Lsn

SCANNED_REFERENCE: Final = struct.Struct("<QII")
"""Record start | EntryKind; the page's index in the batch; and for MAP_CLEAR, the heap block's
position on the map page times four, plus the bits.
"""

# What to do with a record, by resource manager and info.
_PARSE, _PASS, _BLOCKS, _ENDS = range(4)  # as in boreal/engines/postgres/native/block_refs.c
"""Decode it; skip it; record its blocks and cleared map bits; skip it unless it lists relations."""


_TRANSACTION_ENDS: Final = (
    XactInfo.COMMIT,
    XactInfo.ABORT,
    XactInfo.COMMIT_PREPARED,
    XactInfo.ABORT_PREPARED,
)


def _kinds() -> bytes:
    table = bytearray(256 << 4)

    def mark(rmgr: Rmgr, what: int, *infos: int) -> None:
        for info in infos or range(0, 256, 16):
            table[rmgr << 4 | info >> 4] = what

    # These register no block and have no effects, whatever their info.
    for rmgr in (Rmgr.CLOG, Rmgr.TBLSPC, Rmgr.MULTIXACT, Rmgr.RELMAP, Rmgr.STANDBY):
        mark(rmgr, _PASS)
    for rmgr in (Rmgr.COMMIT_TS, Rmgr.REPLORIGIN, Rmgr.LOGICALMSG):
        mark(rmgr, _PASS)
    # Without an xinfo word a transaction's end names no relations. With `wal_level = logical` each
    # commit has one.
    mark(Rmgr.XACT, _PASS, *range(0, XACT_HAS_INFO, 16))
    mark(Rmgr.XACT, _ENDS, *(end | XACT_HAS_INFO for end in _TRANSACTION_ENDS))
    mark(Rmgr.BTREE, _BLOCKS)
    mark(Rmgr.GIN, _BLOCKS)
    for info in (HeapInfo.INSERT, HeapInfo.UPDATE, HeapInfo.HOT_UPDATE):
        mark(Rmgr.HEAP, _BLOCKS, info, info | HEAP_INIT_PAGE)
    mark(Rmgr.HEAP, _BLOCKS, HeapInfo.DELETE, HeapInfo.CONFIRM, HeapInfo.LOCK, HeapInfo.INPLACE)
    mark(Rmgr.HEAP2, _BLOCKS, Heap2Info.PRUNE, Heap2Info.VACUUM, Heap2Info.FREEZE_PAGE)
    mark(Rmgr.HEAP2, _BLOCKS, Heap2Info.MULTI_INSERT, Heap2Info.MULTI_INSERT | HEAP_INIT_PAGE)
    mark(Rmgr.HEAP2, _BLOCKS, Heap2Info.LOCK_UPDATED, Heap2Info.VISIBLE)
    return bytes(table)


_KINDS: Final = _kinds()


class Scanner(Protocol):
    """Scans plain records (boreal.engines.postgres.native.scanner)."""

    def scan(
        self, kinds: bytes, data: bytes, offset: int, at: Lsn, previous: Lsn, timeline: int
    ) -> ScanBatch:
        """Scan from the record boundary `offset` up to the first record that is not plain,
        incomplete or malformed. It crosses the page headers of `timeline`.
        """


OnBatch = Callable[[ScanBatch], None]
"""Receives the batches of plain records."""


class BlockRefDecoder:
    """Decodes a WAL stream: passes plain records to `on_batch` in batches, and yields the others.

    Invariant: `position` is the end of the last record scanned or consumed.
    """

    def __init__(self, start: Lsn, on_batch: OnBatch, scanner: Scanner | None) -> None:
        """Start at a record boundary or a WAL page, as `WalDecoder` does."""
        self._stream = _ScanningStream(start, on_batch, scanner)
        self._failure: CorruptWal | IngestStopped | None = None

    @property
    def position(self) -> Lsn:
        """The end of the last record scanned or consumed."""
        return self._stream.position

    def feed(self, data: bytes) -> Iterator[WalRecord]:
        """Decode the next bytes. Iterating passes on batches and yields records, in WAL order.

        Raises as `WalDecoder.feed` does, after the records before the error.
        """
        if self._failure is not None:
            raise self._failure
        try:
            for start, end, raw in self._stream.feed(data):
                record = parse_record(raw, start, end)
                yield record
                self._stream.position = end
        except (CorruptWal, IngestStopped) as error:
            self._failure = error
            raise


class _ScanningStream(RecordStream):
    """A RecordStream that diverts plain records to the scanner."""

    def __init__(self, start: Lsn, on_batch: OnBatch, scanner: Scanner | None) -> None:
        super().__init__(start)
        self.on_batch = on_batch
        self.position = start
        self._scanner = scanner

    def _records_of_page(self) -> Iterator[RawRecord]:
        self._scan_plain()
        for record in super()._records_of_page():
            yield record
            self._scan_plain()

    def _scan_plain(self) -> None:
        """Scan up to the first record that is left to the base class, which raises all errors."""
        more = self._scanner is not None
        while more and self._scanner and self._previous is not None and self._abandoned is None:
            found = self._scanner.scan(
                _KINDS, self._buffer, self._offset, self._at, self._previous, self._timeline
            )
            self._offset, self._at, self._previous = found.offset, found.at, found.previous
            if found.end:
                self.position = found.end
                self.on_batch(found)
            more = found.full
