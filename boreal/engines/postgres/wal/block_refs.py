"""Which pages the log's records change, read without taking each record apart.

Nearly every record of a busy database changes one or two pages of main forks and does nothing else.
All an index wants of such a *plain* record is where it starts and which pages it names. So a
`Scanner` reads those straight out of the log's bytes, a run of them at a time; every other record
is handed out parsed, for its reader to judge, and without a scanner all are. The two ways agree: a
record is plain only if `effects` has nothing to say of it but bits of the visibility map that are
cleared, and none of its blocks holds an image or lies in another fork. The first may be built anew,
as GIN's meta page is by every insertion; that is noted with it. One record of another fork is plain
all the same: VISIBLE, which a load or a vacuum writes for every page.

Nothing is checked less than elsewhere: the CRC, the backward link, the page headers, and that a
plain record's parts add up to its length.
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
"""A record's start, with how it touches the page in the low bits; the page's place in the run. Of
CLEARS: the heap block's place on that page of the map, times four, and the bits."""
CHANGES, BUILDS, CLEARS = 0, 1, 3
"""How: it is redone on the page; it builds the page anew; it clears visibility bits there."""

# What to do with a record, by resource manager and info.
_PARSE, _PASS, _BLOCKS, _ENDS = range(4)  # as in boreal/engines/postgres/native/touches.c
"""Hand it out; it changes no page; note its blocks, and what it clears in the visibility map; it
changes no page unless it names relations."""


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
    """Finds plain records (boreal.engines.postgres.native.scanner)."""

    def scan(
        self, kinds: bytes, data: bytes, offset: int, at: Lsn, previous: Lsn, timeline: int
    ) -> ScanBatch:
        """Go on from `offset`, where no record is under way, to the first that is not plain, not
        all there or odd in any way; over page headers, too, of this timeline."""


Touches = Callable[[ScanBatch], None]
"""Who is told of plain records."""


class BlockRefDecoder:
    """Follows the log: tells `into` of plain records, hands out the others.

    Invariant: `position` is the end of the last record noted or handed out; every record that ends
    after it has yet to come. `into` may be exchanged between two calls of `feed`.
    """

    def __init__(self, start: Lsn, into: Touches, scanner: Scanner | None) -> None:
        """Begin at a record's start or end, or at a WAL page, as `WalDecoder` does."""
        self._stream = _TouchStream(start, into, scanner)
        self._failure: CorruptWal | IngestStopped | None = None

    @property
    def position(self) -> Lsn:
        """The end of the last record that was noted or handed out."""
        return self._stream.position

    def feed(self, data: bytes) -> Iterator[WalRecord]:
        """Take the next bytes; iterate to note the plain records and get the others, in order.

        Raises as `WalDecoder.feed` does, after what comes before the error.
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


class _TouchStream(RecordStream):
    """A RecordStream that keeps plain records to itself."""

    def __init__(self, start: Lsn, into: Touches, scanner: Scanner | None) -> None:
        super().__init__(start)
        self.into = into
        self.position = start
        self._scanner = scanner

    def _records_of_page(self) -> Iterator[RawRecord]:
        self._note_plain()
        for record in super()._records_of_page():
            yield record
            self._note_plain()

    def _note_plain(self) -> None:
        """Note records up to the first that is left to the base class, which also raises what there
        is to raise."""
        more = self._scanner is not None
        while more and self._scanner and self._previous is not None and self._abandoned is None:
            found = self._scanner.scan(
                _KINDS, self._buffer, self._offset, self._at, self._previous, self._timeline
            )
            self._offset, self._at, self._previous = found.offset, found.at, found.previous
            if found.end:
                self.position = found.end
                self.into(found)
            more = found.full
