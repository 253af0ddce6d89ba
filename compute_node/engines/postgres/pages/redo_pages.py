"""Predicts from the WAL which pages PostgreSQL's redo will read."""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

from boreal.engines.interface import SCANNED_PAGE, EntryKind, ScanBatch
from boreal.engines.postgres.native.scanner import scanner
from boreal.engines.postgres.wal.block_refs import BlockRefDecoder
from boreal.engines.postgres.wal.record import WalRecord
from boreal.errors import CorruptWal, IngestStopped
from boreal.types import BlockNumber, Fork, Lsn, PageKey, RelationFork

MAX_PAGES: Final = 128 * 1024
"""Prediction ends after this many distinct pages (1 GiB)."""


class RedoPage(NamedTuple):
    """A page that redo first reads for the record that ends at `end`."""

    end: Lsn
    key: PageKey


class RedoPages:
    """Lists each page once, in the order of need. Pure.

    Skipped are pages that redo initializes or restores from a full-page image, pages seen before,
    and free space maps, which storage does not have.
    """

    def __init__(self, redo: Lsn) -> None:
        """`redo` is where replay begins."""
        self.named: deque[RedoPage] = deque()
        """The caller consumes it."""
        self._seen: set[tuple[int, ...]] = set()
        self._decoder = BlockRefDecoder(redo, self._note_batch, scanner())
        self._next = redo
        self.ended = False
        """No more pages will be added."""

    def feed(self, start: Lsn, data: bytes) -> None:
        """Decode more WAL. Bytes seen before are skipped; a gap ends the prediction."""
        skip = self._next - start
        if self.ended or skip >= len(data):
            return
        if skip < 0 or len(self._seen) >= MAX_PAGES:
            self.end()
            return
        self._next = Lsn(start + len(data))
        try:
            for record in self._decoder.feed(data[skip:]):
                self._note(record)
        except (CorruptWal, IngestStopped):
            self.end()  # PostgreSQL will report it

    def end(self) -> None:
        """Stop predicting. Pages already listed stay."""
        self.ended = True
        self._seen.clear()

    def _note(self, record: WalRecord) -> None:
        for block in record.blocks:
            fork, number = block.page
            if fork.fork is not Fork.FSM and (name := (*fork, number)) not in self._seen:
                self._add(name, record.end, read=not (block.will_init or block.apply_image))

    def _note_batch(self, batch: ScanBatch) -> None:
        for page in SCANNED_PAGE.iter_unpack(batch.pages):
            if (name := page[:5]) not in self._seen:
                self._add(name, page[6], read=page[5] != EntryKind.BASE)

    def _add(self, name: tuple[int, ...], end: int, *, read: bool) -> None:
        self._seen.add(name)
        if read:
            tablespace, database, relation, number, block = name
            fork = RelationFork(tablespace, database, relation, Fork(number))
            self.named.append(RedoPage(Lsn(end), PageKey(fork, BlockNumber(block))))
