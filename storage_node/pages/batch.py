"""Materialization of many pages of one fork at once.

It gives the same pages as `Materializer.page`, but the images are read, the layers are searched and
the records are applied for the whole batch, in C (boreal/engines/postgres/native/batch.c). It only
handles the ordinary case and reports no page's error. The caller finishes the other pages one by
one: those with a record that C declines, a damaged image, a refusal, or a copied database's base.
"""

from __future__ import annotations

import ctypes
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from ctypes import c_size_t, c_uint32, c_uint64, c_void_p
from operator import sub
from typing import Final, NamedTuple

from boreal.engines.interface import EntryKind
from boreal.engines.native_redo import BatchRedo
from boreal.system import libraries
from boreal.types import BlockNumber, Lsn, PageKey, RelationFork
from storage_node.index.entries import KIND_BITS
from storage_node.index.index_view import IndexView
from storage_node.index.page_table import address_of
from storage_node.index.relation_metadata import PageOrigin
from storage_node.pages.initial_pages import InitialPages

RECORDS_PER_STEP: Final = 256
"""The number of WAL records that one call of `PageBatch.step` applies: under a
millisecond of redo.
"""
_BASE: Final = int(EntryKind.BASE)
_CHAIN_STARTS: Final = frozenset((_BASE, int(EntryKind.UNKNOWN)))


class Remainder(NamedTuple):
    """A partly materialized page: its content as of `end`, and the index entries still to apply."""

    content: bytes
    end: Lsn
    entries: list[int]


class _Batch(ctypes.Structure):
    """The arrays of a batch of pages, as C's redo takes them: C's `struct batch`."""

    _fields_ = (
        *((name, c_void_p) for name in ("pages", "blocks", "entries", "next", "stop", "ends")),
        ("step", c_void_p),
        ("count", c_uint32),
        ("page_bytes", c_uint32),
    )


class PageBatch:
    """Materializes many pages of one fork as of one LSN. Construct it, call `begin`, call `step`
    until that returns False, and finish the `unfinished` pages one by one.

    A page is named by its place in `blocks`. Only planning needs an index view, so the rest can
    take several time slices, provided that no garbage collection passes the LSN meanwhile.

    Invariant: after `begin`, a chosen page that is present in `run` includes exactly its records
    that end at or below `ends[place]`.
    """

    def __init__(
        self, view: IndexView, fork: RelationFork, blocks: Sequence[int], lsn: Lsn
    ) -> None:
        """Find the images and redo chains of the ascending `blocks` that exist at `lsn`.

        Raises DamagedIndex if a layer is damaged.
        """
        state = view.fork_at(fork, lsn)
        self.fork = fork
        self.lsn = lsn
        self.blocks = blocks = array("I", blocks[: bisect_left(blocks, state.blocks)])
        self.run = view.images(state.key, blocks, lsn)
        """The buffer with the batch's pages, which begin as their stored page images.

        Its `lsns` are the LSNs of those images, and do not advance when WAL records are applied.
        """
        self.origins = _origins(view, fork, blocks, lsn)
        self.ends = array(
            "Q", map(max, self.run.lsns, [each.since for each in self.origins], strict=False)
        )
        self._entries, self._bounds = view.chains(state.key, blocks, self.ends, lsn)
        self.lengths: list[int] = list(map(sub, self._bounds[1:], self._bounds, strict=False))
        """The length of each page's redo chain: the WAL records to apply to reach `lsn`."""
        self._at_record_end = view.is_record_end(lsn)
        self._next, self._stop = self._bounds[:-1], self._bounds[:-1]
        self._chosen: Sequence[int] = ()

    def page(self, place: int) -> PageKey:
        """The identity of the page at index `place` of the batch."""
        return PageKey(self.fork, BlockNumber(self.blocks[place]))

    def has_image(self, place: int) -> bool:
        """Whether the page has an image, intact or not, that no truncation or drop has voided."""
        return self.run.lsns[place] >= self.origins[place].since

    def stands_without(self, place: int, lsn: int) -> bool:
        """Whether a page is known to need no WAL record below `lsn`. Call it before `begin`."""
        if self.lengths[place]:
            first = self._entries[self._bounds[place]]
            # The search stopped at a base, whose record may end past the batch's LSN.
            if first < lsn or first & KIND_BITS in _CHAIN_STARTS:
                return False
        return bool(self.run.present[place]) or not self.has_image(place)

    def begin(self, places: Sequence[int], initial: InitialPages) -> None:
        """Choose the pages to materialize, by their ascending indexes in the batch (`places`), and
        load the base page of each.
        """
        run, bounds, entries = self.run, self._bounds, self._entries
        present, image_lsns = run.present, run.lsns
        self._chosen = places
        imported = []
        for place in places:
            first = bounds[place]
            self._stop[place] = stop = bounds[place + 1]
            kind = entries[first] & KIND_BITS if first < stop else None
            origin = self.origins[place]
            if kind not in _CHAIN_STARTS and image_lsns[place] >= origin.since:
                continue
            if image_lsns[place]:
                run.put(place, bytes(len(run.pages) // len(present)))
            if kind in _CHAIN_STARTS:
                present[place] = kind == _BASE
            elif origin.imported:
                present[place] = False
                imported.append(place)
            else:
                present[place] = origin.source is None
        if imported:
            initial.fill(run, self.fork, self.blocks, imported)
        for place in places if 0 in present else ():
            if not present[place]:
                self._stop[place] = bounds[place]

    def step(self, redo: BatchRedo | None) -> bool:
        """Apply about `RECORDS_PER_STEP` records in C; return False if none were left for C."""
        if redo is None or self._next == self._stop:
            return False
        library, count = libraries.load("boreal_native"), len(self.blocks)
        taken = array("I", bytes(4 * count))
        arrays = self.blocks, self._entries, self._next, self._stop, self.ends, taken
        pages = ctypes.c_char.from_buffer(self.run.pages)
        page_bytes = len(self.run.pages) // count
        batch = ctypes.byref(
            _Batch(ctypes.addressof(pages), *map(address_of, arrays), count, page_bytes)
        )
        capacity = c_size_t(RECORDS_PER_STEP)
        choose = library.boreal_batch_choose
        choose.restype = c_uint64
        run = redo.prepare(self.fork, 0, Lsn(choose(batch, capacity)), self.lsn)
        if run is None:
            library.boreal_batch_apply(batch, None, None, capacity)
        else:
            library.boreal_batch_apply(batch, redo.function, ctypes.byref(run), capacity)
        return True

    def unfinished(self) -> list[int]:
        """The batch indexes of the pages given to `begin` whose redo C has not completed."""
        applied_to, bounds, present = self._next, self._bounds, self.run.present
        return [
            place
            for place in self._chosen
            if applied_to[place] < bounds[place + 1] or not present[place]
        ]

    def remainder(self, place: int) -> Remainder | None:
        """The partial result from which to continue a page's redo; None if it must start afresh."""
        entries = self._entries[self._next[place] : self._bounds[place + 1]].tolist()
        # If a last record that is a base ends past the LSN, the history before it is needed.
        may_end_past = not self._at_record_end and len(entries) == 1
        if may_end_past and entries[0] & KIND_BITS == _BASE:
            return None
        content = self.run.page(place)
        return None if content is None else Remainder(content, Lsn(self.ends[place]), entries)


def _origins(
    view: IndexView, fork: RelationFork, blocks: Sequence[int], lsn: Lsn
) -> list[PageOrigin]:
    """Find where each block's history starts as of `lsn`. The block number in `source` is not
    valid.
    """

    def origins_of(some: Iterable[int]) -> list[PageOrigin]:
        return [view.origin(PageKey(fork, BlockNumber(block)), lsn) for block in some]

    if not blocks:
        return []
    # A truncation that removes a block removes all later ones, so origins rise with the block.
    first, last = origins_of((blocks[0], blocks[-1]))
    return [first] * len(blocks) if first.since == last.since else origins_of(blocks)
