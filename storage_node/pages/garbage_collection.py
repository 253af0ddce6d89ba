"""Garbage collection: replaces old index layers, and the WAL that they cover, with page images.

No page is read below the GC horizon. When more than the configured amount of WAL lies below it, the
older half of the layers there is collected. Each page with entries in them gets an image at the
horizon, unless it already has a newer base. The same is done first for each pinned branch point in
those layers.

This order makes a crash harmless and lets reads go on meanwhile. Every step is idempotent.
1. Durably refuse reads below the horizon.
2. Store the pages of databases created by FILE_COPY.
3. Store the images, each in one transaction with the deletion of those it supersedes.
4. Drop the layers.
5. Delete the truncations and drops that hid entries in those layers.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final

from boreal.errors import CorruptData, DamagedIndex, NotMaterializable, RedoFailed
from boreal.observability import logs
from boreal.types import BlockNumber, Lsn, PageKey, format_lsn
from storage_node.index.entries import page_key, page_of_key, start_of
from storage_node.index.index_view import IndexView
from storage_node.index.layer_file import PageEntries, SealedLayer
from storage_node.index.metadata_gc import finish_copy, trim
from storage_node.index.page_images import Refusal, image_row, refusal_row
from storage_node.index.page_index import PageIndex
from storage_node.pages.materialize import Materializer, RedoChain
from storage_node.pages.throttle import Throttle

RECORDS_PER_SLICE: Final = 32
IMAGES_PER_COMMIT: Final = 256
"""2 MiB of 8 KiB pages."""

_log = logs.Log()


class _Job:
    """One pass: these layers, materialized at this LSN."""

    def __init__(self, layers: Sequence[SealedLayer], gc_horizon: Lsn) -> None:
        self.layers = layers
        self.gc_horizon = gc_horizon
        self.pages = _last_entries(layers, gc_horizon)
        self.finished = False
        self.pages_made = 0
        self.refused = 0


class GarbageCollector:
    """The garbage collector of one volume's index. Used by one task."""

    def __init__(
        self,
        *,
        index: PageIndex,
        materializer: Materializer,
        gc_horizon: Callable[[], Lsn],
        retain_bytes: int,
    ) -> None:
        """`gc_horizon` returns `SharedState.gc_horizon`; 0 means unknown."""
        self._index = index
        self._materializer = materializer
        self._gc_horizon = gc_horizon
        self._retain_bytes = retain_bytes
        self._throttle = Throttle(materializer.demand)
        self._rows: list[tuple[bytes, bytes]] = []
        self._superseded: list[tuple[bytes, int]] = []
        self.may_sleep: Callable[[], bool] = lambda: False
        """Whether the volume is idle. If not, garbage collection must keep up and does not sleep.
        """
        self.refused = 0
        """The pages replaced by a refusal since this process started."""

    async def run(self) -> bool:
        """Collect garbage if it is due; return whether layers were dropped.

        Raises RedoFailed, DamagedIndex, BeyondLog or BelowLogStart if a page cannot be materialized
        now but may be later. Nothing that it depends on is dropped then.
        """
        job = self._begin()
        if job is None:
            return False
        self._rows, self._superseded = [], []
        await self._index.raise_lowest(job.gc_horizon)
        await self._finish_copies(job.gc_horizon)
        for point in self._index.pinned_lsns:
            if self._index.gc_cutoff < point < job.gc_horizon:
                await self._store_pages(_Job(job.layers, point))
        await self._store_pages(job)
        await self._index.drop_layers(len(job.layers))
        # Only now: the truncations hid entries in those layers.
        await trim(self._index, {fork for fork, _ in self._index.imported.forks})
        self.refused += job.refused
        _log.info(
            "garbage collection finished",
            up_to=format_lsn(job.layers[-1].end),
            gc_horizon=format_lsn(job.gc_horizon),
            pages=job.pages_made,
            refused=job.refused,
        )
        return True

    def _begin(self) -> _Job | None:
        gc_horizon = self._gc_horizon()
        if gc_horizon - self._index.gc_cutoff <= self._retain_bytes:
            return None
        # Layers end at record ends, so no record straddles the chosen LSN.
        below = [layer for layer in self._index.layers if layer.end <= gc_horizon]
        if not below or below[-1].end < self._index.lowest:
            return None  # after a restart the horizon is lower for a while
        return _Job(below[: (len(below) + 1) // 2], below[-1].end)

    # --- pages ---------------------------------------------------------------------------------

    async def _store_pages(self, job: _Job) -> None:
        """Store an image of every page that needs one."""
        self._throttle.begin()
        while not job.finished:
            chain = self._run_slice(job)
            while chain is not None:
                await self._pause()
                chain = self._replay(job, chain)
            await self._pause()
            await self._commit(IMAGES_PER_COMMIT)
        await self._commit(0)

    async def _pause(self) -> None:
        if self._throttle.slice_expired:
            await self._throttle.pause(may_sleep=self.may_sleep())

    def _run_slice(self, job: _Job) -> RedoChain | None:
        """Materialize pages for one time slice; return an unfinished chain, if any."""
        with self._index.view() as view:
            for key, entry in job.pages:
                chain = self._plan(job, view, key, entry)
                if chain is not None:
                    chain = self._replay(job, chain)
                if (
                    chain is not None
                    or self._throttle.slice_expired
                    or self._full(IMAGES_PER_COMMIT)
                ):
                    return chain
        job.finished = True
        return None

    def _plan(self, job: _Job, view: IndexView, key: bytes, entry: int) -> RedoChain | None:
        """The redo chain of a page that needs an image. `entry` is its last entry to be dropped."""
        page = page_of_key(key)
        size = view.size(page.relation, job.gc_horizon)
        if size is None or page.block >= size:
            return None  # truncated or dropped: its old history is never needed again
        start = start_of(entry)
        origin = view.origin(page, job.gc_horizon)
        if origin.since > start:
            return None
        image = view.image(key, job.gc_horizon)
        if image is not None and image.lsn > start and image.valid:
            self._superseded.append((key, image.lsn))
            return None
        try:
            return self._materializer.chain(view, page, job.gc_horizon)
        except NotMaterializable as error:
            self._refuse(job, key, Refusal.UNKNOWN_RECORD, error.details.get("lsn", 0))
        except (RedoFailed, DamagedIndex):
            raise
        except CorruptData as error:
            self._refuse_damaged(job, page, key, error)
        return None

    def _replay(self, job: _Job, chain: RedoChain) -> RedoChain | None:
        """Replay a few records; None once the chain is finished."""
        try:
            self._materializer.replay(chain, RECORDS_PER_SLICE)
        except NotMaterializable as error:
            self._refuse(job, chain.key, Refusal.UNKNOWN_RECORD, error.details.get("lsn", 0))
        except RedoFailed:
            raise  # the WAL is intact, and a fixed release may replay it
        except CorruptData as error:
            self._refuse_damaged(job, chain.page, chain.key, error)
        else:
            if not chain.complete:
                return chain
            self._rows.append(
                image_row(chain.key, chain.end, chain.content, self._index.page_format)
            )
            self._superseded.append((chain.key, chain.end))
            job.pages_made += 1
        return None

    def _refuse_damaged(self, job: _Job, page: PageKey, key: bytes, error: CorruptData) -> None:
        # Waiting does not repair it; other nodes have the page.
        _log.error("page is lost on this node", page=str(page), error=error.message)
        self._refuse(job, key, Refusal.DAMAGED, error.details.get("lsn", 0))

    def _refuse(self, job: _Job, key: bytes, reason: Refusal, about: int) -> None:
        self._rows.append(refusal_row(key, job.gc_horizon, reason, about))
        self._superseded.append((key, job.gc_horizon))
        job.refused += 1

    def _full(self, commit: int) -> bool:
        return len(self._rows) + len(self._superseded) // 4 > commit

    async def _commit(self, at_least: int) -> None:
        if at_least and not self._full(at_least):
            return
        rows, self._rows = self._rows, []
        superseded, self._superseded = self._superseded, []
        if rows or superseded:
            await self._index.store(rows, superseded)
            self._throttle.begin()

    # --- copied databases ----------------------------------------------------------------------

    async def _finish_copies(self, gc_horizon: Lsn) -> None:
        """Store the pages of each FILE_COPY up to the horizon, before its source is collected."""
        with self._index.view() as view:
            copies = view.metadata.copies(gc_horizon)
        for lsn, source, copy in copies:
            with self._index.view() as view:
                sizes = view.metadata.relations_of(*source, lsn - 1)
            for fork, blocks in sizes.items():
                copied = fork._replace(tablespace=copy[0], database=copy[1])
                for block in range(blocks):
                    self._copy_page(
                        PageKey(fork, BlockNumber(block)),
                        PageKey(copied, BlockNumber(block)),
                        Lsn(lsn),
                    )
                    await self._pause()
                    await self._commit(IMAGES_PER_COMMIT)
            await self._commit(0)
            await finish_copy(self._index, lsn, copy, sizes)
            _log.info("database copied", database=copy[1], pages=sum(sizes.values()))

    def _copy_page(self, source: PageKey, page: PageKey, lsn: Lsn) -> None:
        key = page_key(page)
        try:
            with self._index.view() as view:
                content = self._materializer.page(view, source, Lsn(lsn - 1))
        except NotMaterializable as error:
            about = error.details.get("lsn", 0)
            self._rows.append(refusal_row(key, lsn, Refusal.UNKNOWN_RECORD, about))
        except RedoFailed:
            raise
        except CorruptData as error:
            _log.error("page is lost on this node", page=str(page), error=error.message)
            self._rows.append(refusal_row(key, lsn, Refusal.DAMAGED, 0))
        else:
            if content is not None and content != bytes(len(content)):
                self._rows.append(image_row(key, lsn, content, self._index.page_format))


def _last_entries(layers: Sequence[SealedLayer], until: Lsn) -> Iterator[tuple[bytes, int]]:
    """Each page with entries below `until` in these layers, in key order, and the last of them."""
    pages: Iterable[PageEntries] = heapq.merge(
        *(layer.all() for layer in layers), key=attrgetter("key")
    )
    for key, group in groupby(pages, key=attrgetter("key")):
        last = 0
        for page in group:
            if count := bisect_left(page.entries, until):
                last = max(last, page.entries[count - 1])
        if last:
            yield key, last
