"""Which pages PostgreSQL's redo will read, told from the log it is going to replay."""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

from boreal.errors import CorruptWal, IngestStopped
from boreal.native.scanner import scanner
from boreal.pages.visibility import map_block
from boreal.types import BlockNumber, Fork, Lsn, PageKey, RelationFork
from boreal.wal.record import WalRecord
from boreal.wal.touches import NEVER_HOT, RAW_KEY, TouchDecoder

MAX_PAGES: Final = 128 * 1024
"""So many different pages are told apart, a gigabyte of them; what comes after is not named."""


class NamedPage(NamedTuple):
    """A page that redo reads, for the first time when it replays the record that ends at `end`."""

    end: Lsn
    key: PageKey


class RedoPages:
    """Names each page once, in the order of need. Pure.

    A page that redo builds anew, or finds whole in the record, is not read from its file; and what
    was read or built once is here from then on. Free space maps are not storage's.
    """

    def __init__(self, redo: Lsn) -> None:
        """`redo` is where replay begins."""
        self.pages: dict[bytes, list[int]] = {}
        self.hot: list[bytes] = []
        self.hot_mask = NEVER_HOT
        self.anew = 1
        self.named: deque[NamedPage] = deque()
        """The caller's to empty."""
        self._others: set[PageKey] = set()
        """Pages of other forks, which have no `RAW_KEY`."""
        self._starts: list[int] = []
        """Which records change a page is of no interest here: one list gathers them for all."""
        self._decoder = TouchDecoder(redo, self, scanner())
        self._next = redo
        self.ended = False
        """Nothing will be named any more."""

    def feed(self, start: Lsn, data: bytes) -> None:
        """Take some of the log. What came before is passed over; after a gap no more is taken."""
        skip = self._next - start
        if self.ended or skip >= len(data):
            return
        if skip < 0 or len(self.pages) + len(self._others) >= MAX_PAGES:
            self.end()
            return
        self._next = Lsn(start + len(data))
        try:
            for record in self._decoder.feed(data[skip:]):
                self._note(record)
        except (CorruptWal, IngestStopped):
            self.end()  # PostgreSQL will have something to say of it
        self._starts.clear()

    def end(self) -> None:
        """Name no more pages; those named stay."""
        self.ended = True
        self.pages.clear()
        self._others.clear()

    def _note(self, record: WalRecord) -> None:
        for block in record.blocks:
            if block.page.relation.fork is Fork.FSM:
                continue
            if self._is_new(block.page) and not (block.will_init or block.apply_image):
                self.named.append(NamedPage(record.end, block.page))

    def _is_new(self, page: PageKey) -> bool:
        relation, block = page
        if relation.fork is not Fork.MAIN:
            known = page in self._others
            self._others.add(page)
            return not known
        key = RAW_KEY.pack(relation.tablespace, relation.database, relation.relation, block)
        known = key in self.pages
        self.pages[key] = self._starts
        return not known

    # --- what a TouchDecoder tells of plain records --------------------------------------------

    def first(self, key: bytes, end: int) -> None:
        """A page of a main fork is changed for the first time."""
        built = self.pages[key][0] & self.anew
        self.pages[key] = self._starts
        if built:
            return
        tablespace, database, relation, block = RAW_KEY.unpack(key)
        fork = RelationFork(tablespace, database, relation, Fork.MAIN)
        self.named.append(NamedPage(Lsn(end), PageKey(fork, BlockNumber(block))))

    def cleared(self, key: bytes, start: int, bits: int) -> None:  # noqa: ARG002 - as called
        """Its visibility map loses bits: redo reads the map's page."""
        tablespace, database, relation, block = RAW_KEY.unpack(key)
        page = PageKey(RelationFork(tablespace, database, relation, Fork.VM), map_block(block))
        if self._is_new(page):
            self.named.append(NamedPage(Lsn(start + 1), page))

    def map_set(self, key: bytes, start: int, end: int) -> None:  # noqa: ARG002 - as called
        """A page of a visibility map gets bits."""
        tablespace, database, relation, block = RAW_KEY.unpack(key)
        page = PageKey(RelationFork(tablespace, database, relation, Fork.VM), BlockNumber(block))
        if self._is_new(page):
            self.named.append(NamedPage(Lsn(end), page))
