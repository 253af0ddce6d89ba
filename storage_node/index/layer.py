"""The open layer: the in-memory index of the WAL since the last sealed layer.

It can be rebuilt from the WAL, so it is not stored until it is sealed
(storage_node.index.layer_file).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from itertools import groupby
from operator import itemgetter
from typing import Final

from boreal.engines.interface import NO_BLOCK, SCANNED_PAGE, EntryKind, ScanBatch
from boreal.types import Fork, Lsn, PageKey, RelationFork
from storage_node.index.entries import page_key
from storage_node.index.page_table import PageTable
from storage_node.index.relation_metadata import MAX_RELATION, RelationMetadata

LAYER_LOG_BYTES: Final = 16 * 1024 * 1024
LAYER_PAGES: Final = 65_536
"""A layer is full at this much WAL (PageIndex may choose less) or this many pages.

A page takes about 50 bytes of memory and an entry 16, and few records are under 50 bytes: 16 MiB at
most. Each volume has up to two layers in memory, one open and one frozen.
"""
_ABSENT: Final = -1
_FORKS: Final = {fork.value: fork for fork in Fork}
_fork_of, _block_and_end = itemgetter(0, 1, 2, 3), itemgetter(4, 6)  # of a SCANNED_PAGE

SizeOf = Callable[[RelationFork, int], int | None]
"""Returns the size of a fork before the record that ends at an LSN, from the whole index."""


class OpenLayer:
    """An append-only layer with one writing task. Implements
    `boreal.engines.interface.IndexWriter`.

    Invariant: `end` is a record end, and every record in [begin, end) is indexed here once. During
    indexing there are entries past `end`; `roll_back` removes them after an error.
    """

    def __init__(
        self,
        begin: Lsn,
        size_of: SizeOf,
        *,
        log_bytes: int,
        hot_at: int,
        highest_relation: Callable[[int, int], int] = lambda _tablespace, _database: MAX_RELATION,
    ) -> None:
        """It is full at `log_bytes`. See `PageTable` and `MetadataView` for the last two."""
        self._log_bytes = log_bytes
        self.begin = begin
        self.end = begin
        self.pages = PageTable(hot_at)
        self.metadata = RelationMetadata()
        self._sizes: dict[RelationFork, int] = {}
        """The current sizes of the forks that this layer has seen."""
        self._size_of = size_of
        self._highest_relation = cache(highest_relation)
        """Forks past it are in `_sizes` or do not exist, so DDL's new files need no lookup."""

    @property
    def full(self) -> bool:
        """Whether it should be sealed."""
        return len(self.pages) >= LAYER_PAGES or self.end - self.begin >= self._log_bytes

    def take(self, found: ScanBatch) -> None:
        """Add a batch of records from the C scanner."""
        self.pages.take(found)
        for name, pages in groupby(SCANNED_PAGE.iter_unpack(found.extensions), key=_fork_of):
            fork = RelationFork(name[0], name[1], name[2], _FORKS[name[3]])
            self._extend(fork, list(map(_block_and_end, pages)))

    # --- IndexWriter ---------------------------------------------------------------------------

    def add(self, page: PageKey, start: int, kind: EntryKind) -> None:
        """See `IndexWriter.add`."""
        self.pages.add(page_key(page), start | kind)

    def extend(self, page: PageKey, lsn: int) -> None:
        """See `IndexWriter.extend`."""
        self._extend(page.relation, [(page.block, lsn)])

    def create(self, fork: RelationFork, lsn: int) -> None:
        """See `IndexWriter.create`."""
        self._extend(fork, [(NO_BLOCK, lsn)])

    def truncate(self, fork: RelationFork, lsn: int, blocks: int) -> None:
        """See `IndexWriter.truncate`."""
        if self._size(fork, lsn) > blocks:
            self.metadata.truncate(fork, lsn, blocks)
            self._resize(fork, lsn, blocks)

    def drop(self, fork: RelationFork, lsn: int) -> None:
        """See `IndexWriter.drop`."""
        if self._size(fork, lsn) != _ABSENT:
            self.metadata.truncate(fork, lsn, 0)
            self._resize(fork, lsn, _ABSENT)

    def drop_database(self, tablespace: int, database: int, lsn: int) -> None:
        """See `IndexWriter.drop_database`."""
        self.metadata.drop_database(tablespace, database, lsn)
        self._forget_sizes()

    def copy_database(
        self, source: tuple[int, int], tablespace: int, database: int, lsn: int
    ) -> None:
        """See `IndexWriter.copy_database`."""
        self.metadata.copy_database(source, tablespace, database, lsn)
        self._forget_sizes()

    def roll_back(self) -> None:
        """Remove everything past `end`, so that those records can be indexed again."""
        self.pages.roll_back(self.end)
        self.metadata.roll_back(self.end)
        self._forget_sizes()

    # -------------------------------------------------------------------------------------------

    def _extend(self, fork: RelationFork, references: Sequence[tuple[int, int]]) -> None:
        """Extend the fork to each block at its LSN. A load does this for every page."""
        size, steps = self._size(fork, references[0][1]), []
        for block, lsn in references:
            if (reached := 0 if block == NO_BLOCK else block + 1) > size:
                size = reached
                steps.append((lsn, size))
        if steps:
            self.metadata.grow(fork, steps)
            self._sizes[fork] = size

    def _size(self, fork: RelationFork, lsn: int) -> int:
        size = self._sizes.get(fork)
        if size is None:
            is_new = fork.relation > self._highest_relation(fork.tablespace, fork.database)
            found = None if is_new else self._size_of(fork, lsn)
            size = self._sizes[fork] = _ABSENT if found is None else found
        return size

    def _forget_sizes(self) -> None:
        self._sizes.clear()
        self._highest_relation.cache_clear()

    def _resize(self, fork: RelationFork, lsn: int, blocks: int) -> None:
        self.metadata.resize(fork, lsn, None if blocks == _ABSENT else blocks)
        self._sizes[fork] = blocks
