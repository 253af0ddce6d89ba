"""Which pages PostgreSQL's redo will read, told from the log it is going to replay."""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

from boreal.engines.postgres.native.scanner import scanner
from boreal.engines.postgres.wal.record import WalRecord
from boreal.engines.postgres.wal.touches import BUILDS, NAMED, Scanned, TouchDecoder
from boreal.errors import CorruptWal, IngestStopped
from boreal.types import BlockNumber, Fork, Lsn, PageKey, RelationFork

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
        self.named: deque[NamedPage] = deque()
        """The caller's to empty."""
        self._met: set[tuple[int, ...]] = set()
        self._decoder = TouchDecoder(redo, self._note_plain, scanner())
        self._next = redo
        self.ended = False
        """Nothing will be named any more."""

    def feed(self, start: Lsn, data: bytes) -> None:
        """Take some of the log. What came before is passed over; after a gap no more is taken."""
        skip = self._next - start
        if self.ended or skip >= len(data):
            return
        if skip < 0 or len(self._met) >= MAX_PAGES:
            self.end()
            return
        self._next = Lsn(start + len(data))
        try:
            for record in self._decoder.feed(data[skip:]):
                self._note(record)
        except (CorruptWal, IngestStopped):
            self.end()  # PostgreSQL will have something to say of it

    def end(self) -> None:
        """Name no more pages; those named stay."""
        self.ended = True
        self._met.clear()

    def _note(self, record: WalRecord) -> None:
        for block in record.blocks:
            fork, number = block.page
            if fork.fork is not Fork.FSM and (name := (*fork, number)) not in self._met:
                self._meet(name, record.end, read=not (block.will_init or block.apply_image))

    def _note_plain(self, found: Scanned) -> None:
        for page in NAMED.iter_unpack(found.pages):
            if (name := page[:5]) not in self._met:
                self._meet(name, page[6], read=page[5] != BUILDS)

    def _meet(self, name: tuple[int, ...], end: int, *, read: bool) -> None:
        self._met.add(name)
        if read:
            tablespace, database, relation, number, block = name
            fork = RelationFork(tablespace, database, relation, Fork(number))
            self.named.append(NamedPage(Lsn(end), PageKey(fork, BlockNumber(block))))
