"""A consistent read view of the page index."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from itertools import compress
from operator import attrgetter, ne
from typing import Any, Final, NamedTuple, Self

import google_crc32c

from boreal.types import BlockNumber, Lsn, PageKey, RelationFork
from storage_node.index.chains import Chains, ChainSearch
from storage_node.index.entries import fork_key, page_key
from storage_node.index.image_store import ImageStore
from storage_node.index.last_written import LastWrittenLsns
from storage_node.index.layer import OpenLayer
from storage_node.index.layer_file import SealedLayer
from storage_node.index.map_clears import MapClears
from storage_node.index.page_images import (
    PageImage,
    last_image,
    newest_images,
    positions_of_rows,
)
from storage_node.index.relation_metadata import METADATA_TABLES, MetadataView, PageOrigin
from storage_node.index.schema import Tables
from storage_node.index.stored_run import StoredRun
from storage_node.index.suspects import Suspects

_FORKS_KEPT: Final = 1024
_begin, _end = attrgetter("begin"), attrgetter("end")


class ForkAt(NamedTuple):
    """A fork's size at one LSN, and the LSN from which its page images are valid."""

    blocks: int
    """The fork's size in blocks; 0 if it does not exist."""
    origin: int
    """The LSN of the fork's latest import, truncation, drop or copy. Images from it on are
    valid.
    """
    key: bytes


class IndexView:
    """A snapshot of the index, valid for any LSN from `PageIndex.lowest` to `indexed`.

    Do not keep it across an `await`.
    """

    def __init__(
        self,
        transaction: Any,
        store: ImageStore,
        *,
        layers: Sequence[SealedLayer],
        memory: Sequence[OpenLayer],
        last_written: LastWrittenLsns,
        chain_search: Callable[[], ChainSearch],
        forks_at: dict[tuple[RelationFork, int], ForkAt],
        suspects: Suspects,
        imported_lsn: Lsn,
        gc_cutoff: Lsn,
    ) -> None:
        """Take over a read transaction on the database of `store`. Layers are given oldest first.

        `forks_at` is the cache of fork states that all views of the index share.
        """
        self._transaction = transaction
        self._store = store
        self._images = store.cursor(transaction)
        self._layers = layers
        self._memory = memory
        self._last_written = last_written
        self._chain_search = chain_search
        self._forks_at = forks_at
        self._suspects = suspects
        self._metadata: MetadataView | None = None
        self.imported_lsn = imported_lsn
        """The LSN of the imported pages, at which indexing began."""
        self.gc_cutoff = gc_cutoff
        """The LSN below which garbage collection has durably replaced all WAL with page images."""
        self.indexed = memory[-1].end
        """The end of the last indexed record."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._transaction.abort()

    @property
    def metadata(self) -> MetadataView:
        """The relation metadata. Built on demand, because that costs more than reading an image."""
        if self._metadata is None:
            tables = Tables.of(self._store.database)
            cursors = [self._transaction.cursor(getattr(tables, name)) for name in METADATA_TABLES]
            memory = [layer.metadata for layer in reversed(self._memory)]
            self._metadata = MetadataView(cursors, memory, self.imported_lsn)
        return self._metadata

    def fork_at(self, fork: RelationFork, lsn: int) -> ForkAt:
        """A fork's size at `lsn`, and the LSN from which its page images are valid."""
        layer = self._memory[-1]
        # A busy reader asks for another LSN each time. Past `indexed`, a copy has stored sizes.
        if layer.begin < lsn <= self.indexed:
            blocks, origin, key = before = self._cached_fork_at(fork, layer.begin)
            if layer.metadata.only_extends(key):
                extended = layer.metadata.extended_size(key, lsn)
                return ForkAt(extended, origin, key) if extended > blocks else before
        return self._cached_fork_at(fork, lsn)

    def _cached_fork_at(self, fork: RelationFork, lsn: int) -> ForkAt:
        known = self._forks_at
        found = known.get((fork, lsn))
        if found is None:
            blocks, origin = self.size(fork, lsn) or 0, self.metadata.latest_origin(fork, lsn)
            found = ForkAt(blocks, origin, fork_key(fork))
            if len(known) >= _FORKS_KEPT:
                known.clear()
            if lsn <= self.indexed:
                known[fork, lsn] = found
        return found

    def size(self, fork: RelationFork, lsn: int) -> int | None:
        """The fork's size in blocks; None where it does not exist."""
        return self.metadata.size(fork, lsn)

    def origin(self, page: PageKey, lsn: int) -> PageOrigin:
        """Where the page's history starts as of `lsn`: its import, a truncation, drop or copy."""
        imported = self.imported_lsn
        if self.fork_at(page.relation, lsn).origin == imported:  # never truncated or copied
            return PageOrigin(imported, imported=True)
        return self.metadata.origin(page, lsn)

    def relations(self, lsn: int) -> dict[RelationFork, int]:
        """Every fork that exists at `lsn`, with its size in blocks."""
        return self.metadata.relations(lsn)

    def suspect(self, page: PageKey) -> None:
        """Queue a page for repair, because one of its stored versions is damaged."""
        self._suspects.add_page(page)

    def is_record_end(self, lsn: int) -> bool:
        """Whether a WAL record is known to end at `lsn`. False means only that it is not known."""
        return lsn == self.indexed or any(layer.end == lsn for layer in self._layers)

    def image(self, key: bytes, lsn: int) -> PageImage | None:
        """The newest image of the page `key` at or below `lsn`."""
        return last_image(self._store, self._images, key, lsn)

    def images(self, fork: bytes, blocks: Sequence[int], lsn: int) -> StoredRun:
        """Read the newest image at or below `lsn` of each ascending block of the fork with key
        `fork`.

        Later records and truncations are not considered. If the result has a block's LSN but not
        its page, the image is damaged or the page could not be materialized: the method `image`
        tells which.
        """
        run = StoredRun(len(blocks), self._store.format.page_bytes)
        rows = newest_images(self._images, fork, blocks, lsn)
        place_of = dict(zip(blocks, range(len(blocks)), strict=True))
        places = []
        for block, since in positions_of_rows(rows):
            places.append(place_of[block])
            run.lsns[places[-1]] = since
        self._store.fill(run, places, list(rows), list(rows.values()))
        return run

    def _layers_within(self, since: int, until: int) -> Sequence[SealedLayer]:
        """The sealed layers that may have entries in [since, until)."""
        if until <= since:
            return ()
        layers = self._layers
        return layers[
            bisect_right(layers, since, key=_end) : bisect_left(layers, until, key=_begin)
        ]

    def entries(self, page: PageKey, since: int, until: int) -> list[int]:
        """The page's index entries whose records begin in [since, until), ascending.

        Raises CorruptData if a layer that may hold some of them is damaged.
        """
        key = page_key(page)
        found: list[int] = []
        crc = google_crc32c.value(key)
        for layer in self._layers_within(since, min(self._last_written.bound(key), until)):
            found += layer.entries(key, crc)
        for memory in self._memory:
            found += memory.pages.entries(key, since)
        if found and (found[0] < since or found[-1] >= until):
            found = found[bisect_left(found, since) : bisect_left(found, until)]
        return found

    def chains(
        self, fork: bytes, blocks: Sequence[int], since: Sequence[int], until: int
    ) -> Chains:
        """Find the redo chain of each of a fork's ascending `blocks`: its index entries from its
        LSN in `since` up to `until`.

        A page's entries before its last BASE or UNKNOWN are left out.
        """
        return self._chain_search().chains(fork, blocks, since, until)

    def changed(self, fork: RelationFork, blocks: range, since: int, lsn: int) -> list[int]:
        """The `blocks` that may have changed between the record end `since` and `lsn`, ascending.

        A block counts if it has a newer image or WAL record, or was truncated, dropped or copied.
        """
        state = self.fork_at(fork, lsn)
        rows = newest_images(self._images, state.key, blocks, lsn)
        found = {block for block, image_lsn in positions_of_rows(rows) if image_lsn > since}
        bounds = self.chains(state.key, blocks, [since] * len(blocks), lsn).bounds
        found.update(compress(blocks, map(ne, bounds, bounds[1:], strict=False)))
        if state.origin > since:
            pages = (PageKey(fork, BlockNumber(block)) for block in blocks)
            found.update(page.block for page in pages if self.origin(page, lsn).since > since)
        return sorted(found)

    def clears(self, page: PageKey, since: int = 0) -> tuple[MapClears, ...]:
        """Look up which bits of a visibility map page are cleared by the WAL records from `since`
        on.

        Only the in-memory layers have them, so some MAP_CLEAR entries may be missing.
        """
        known = (memory.pages.clears(page_key(page), since) for memory in self._memory)
        return tuple(MapClears(starts, cleared) for starts, cleared in known if starts)
