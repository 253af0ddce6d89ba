"""The open layer: what the log since the last sealed layer did, in memory.

It can be made again from the log at any time, so it is kept nowhere else until it is sealed
(storage_node.index.layer_file).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from boreal.engines.interface import SCANNED_PAGE, EntryKind, ScanBatch
from boreal.types import Fork, Lsn, PageKey, RelationFork
from storage_node.index.entries import page_key
from storage_node.index.page_table import PageTable
from storage_node.index.relation_metadata import RelationMetadata

LAYER_LOG_BYTES: Final = 16 * 1024 * 1024
LAYER_PAGES: Final = 65_536
"""A layer is full at so much log (or less: see PageIndex) or so many pages.

In memory a page takes about 50 bytes and an entry 16, and a record is hardly ever smaller than 50
bytes: 16 MiB at most. Of one volume two layers are in memory at a time, an open and a frozen one.
"""
_ABSENT: Final = -1

SizeOf = Callable[[RelationFork, int], int | None]
"""The size of a fork as of an LSN, from everything that is indexed."""


class OpenLayer:
    """Only grows; one task writes it.

    Invariant: `end` is a record's end; every record in [begin, end) is in here, once. While records
    are being noted there are some past `end`; `roll_back` takes them out if that is interrupted.
    """

    def __init__(self, begin: Lsn, size_of: SizeOf, *, log_bytes: int, hot_at: int) -> None:
        """It is full at `log_bytes`. `hot_at`: as for `PageTable`."""
        self._log_bytes = log_bytes
        self.begin = begin
        self.end = begin
        self.pages = PageTable(hot_at)
        self.metadata = RelationMetadata()
        self._sizes: dict[RelationFork, int] = {}
        """The present ones, of the forks this layer has met."""
        self._size_of = size_of

    @property
    def full(self) -> bool:
        """Whether it should be sealed."""
        return len(self.pages) >= LAYER_PAGES or self.end - self.begin >= self._log_bytes

    def take(self, found: ScanBatch) -> None:
        """Note a run of plain records."""
        self.pages.take(found)
        for tablespace, database, relation, fork, block, _, end in SCANNED_PAGE.iter_unpack(
            found.extensions
        ):
            self._extend(RelationFork(tablespace, database, relation, Fork(fork)), block, end)

    # --- records that were taken apart ---------------------------------------------------------

    def add(self, page: PageKey, start: int, kind: EntryKind) -> None:
        """The record at `start` does something to `page`."""
        self.pages.add(page_key(page), start | kind)

    def extend(self, page: PageKey, lsn: int) -> None:
        """From `lsn` on the page's fork reaches at least to the page."""
        self._extend(*page, lsn)

    def create(self, fork: RelationFork, lsn: int) -> None:
        """From `lsn` on the fork exists."""
        if self._size(fork, lsn) == _ABSENT:
            self._resize(fork, lsn, 0)

    def truncate(self, fork: RelationFork, lsn: int, blocks: int) -> None:
        """The fork is cut to `blocks` blocks if it is longer."""
        if self._size(fork, lsn) > blocks:
            self.metadata.truncate(fork, lsn, blocks)
            self._resize(fork, lsn, blocks)

    def drop(self, fork: RelationFork, lsn: int) -> None:
        """The fork is gone, if it was there."""
        if self._size(fork, lsn) != _ABSENT:
            self.metadata.truncate(fork, lsn, 0)
            self._resize(fork, lsn, _ABSENT)

    def drop_database(self, tablespace: int, database: int, lsn: int) -> None:
        """All the database has in the tablespace is gone."""
        self.metadata.drop_database(tablespace, database, lsn)
        self._sizes.clear()

    def copy_database(
        self, source: tuple[int, int], tablespace: int, database: int, lsn: int
    ) -> None:
        """The database has in the tablespace what `source` has."""
        self.metadata.copy_database(source, tablespace, database, lsn)
        self._sizes.clear()

    def roll_back(self) -> None:
        """Take out what was noted of records past `end`. They may be noted again then."""
        self.pages.roll_back(self.end)
        self.metadata.roll_back(self.end)
        self._sizes.clear()

    # -------------------------------------------------------------------------------------------

    def _extend(self, fork: RelationFork, block: int, lsn: int) -> None:
        if block >= self._size(fork, lsn):
            self._resize(fork, lsn, block + 1)

    def _size(self, fork: RelationFork, lsn: int) -> int:
        size = self._sizes.get(fork)
        if size is None:
            found = self._size_of(fork, lsn)
            size = self._sizes[fork] = _ABSENT if found is None else found
        return size

    def _resize(self, fork: RelationFork, lsn: int, blocks: int) -> None:
        self.metadata.resize(fork, lsn, None if blocks == _ABSENT else blocks)
        self._sizes[fork] = blocks
