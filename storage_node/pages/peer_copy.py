"""Copies a volume's pages from its peers for a rebuild, by a plan from `copy_planner`.

The result is what garbage collection leaves behind, so nothing else needs to know of copies:

1. The initial pages are those of a base volume on this node, or else an import of the oldest point.
2. For each later point, oldest first, the index gets the fork sizes, and an image of each page that
   would otherwise read differently than on the peers. Digests tell which those are. A peer's index
   spares comparing the pages that have not changed since the previous point.
3. The last point is the lowest readable LSN, and the WAL is indexed from there on.

Every batch is durable before the position moves past it, and all peers hold the points pinned. So
after a crash of either side it goes on with any peer.
"""

from __future__ import annotations

import asyncio
import struct
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import aclosing, closing, suppress
from typing import Any, Final

from boreal.concurrency.threads import in_thread
from boreal.errors import BelowLogStart, BorealError, MalformedRequest, NotIndexedYet
from boreal.observability import logs
from boreal.rpc.edge import fork_from_wire
from boreal.types import BlockNumber, Lsn, PageKey, RelationFork, VolumeId, format_lsn
from storage_node.index.copy_plan import CopyPlan, read_plan, remove_plan
from storage_node.index.database import raising_no_space
from storage_node.index.entries import page_key
from storage_node.index.image_format import split_pages
from storage_node.index.imported_pages import CopiedRun, Imported
from storage_node.index.page_images import Refusal, image_row, refusal_row
from storage_node.index.page_index import PageIndex
from storage_node.index.relation_metadata import RelationMetadata
from storage_node.index.schema import Tables
from storage_node.log.copy_sources import CopySources, newest_pins
from storage_node.log.state_file import FOREIGN_LSN
from storage_node.pages.copying import DIGEST_BYTES, check_free_space, page_digests
from storage_node.pages.initial_pages import InitialPages
from storage_node.pages.materialize import Materializer
from storage_node.pages.page_runs import read_run
from storage_node.pages.reader_points import EXPIRY_S, is_reader_point, reader_of
from storage_node.pages.reads import MAX_PAGES_PER_CALL, split_runs
from storage_node.pages.volume import PageVolume, Runs

BATCH_BYTES = 8 * 1024 * 1024
"""The most page data per request and commit. The node's appends may have to wait for its fsync."""
_BATCHES_AHEAD: Final = 2
_RENEW_S: Final = EXPIRY_S / 10
_POSITION_KEY: Final = b"copied"
_POSITION: Final = struct.Struct(">QQ")
"""The layout of the stored progress of copying pages from peers, in the index's main table: the LSN
that is being compared, and how many of its pages are done.
"""

_log = logs.Log()


async def copy_from_peers(
    volume: PageVolume, sources: CopySources, opened: Callable[[VolumeId], PageVolume]
) -> Lsn:
    """Finish copying a volume's pages from peers and start indexing its WAL; return its lowest
    readable LSN.

    It also pins the points of readers that have started since the plan was made.
    """
    plan = read_plan(volume.store.directory)
    if plan is not None:
        await volume.start_with(_Copy(volume, sources, plan).run(opened))
        await sources.pin(plan.holder, ())
    gauges = volume.gauges
    if gauges is None:
        raise NotIndexedYet(f"{volume.volume} has no pages yet, and no plan", indexed_lsn=0)
    with suppress(NotIndexedYet):
        for name, lsn in newest_pins(await sources.states()).items():
            if is_reader_point(name) and lsn > volume.points.get(name, 0):
                with suppress(BelowLogStart, MalformedRequest):  # the reader does without this node
                    await volume.pin_reader_point(reader_of(name), lsn)
    return gauges.lowest


class _Copy:
    """One attempt to copy a volume's pages from peers, continuing where the previous attempt
    stopped.
    """

    def __init__(self, volume: PageVolume, sources: CopySources, plan: CopyPlan) -> None:
        self._volume = volume
        self._sources = sources
        self._plan = plan
        self._points = plan.points
        self._renew_at = 0.0

    async def run(self, opened: Callable[[VolumeId], PageVolume]) -> tuple[Imported, InitialPages]:
        volume, plan = self._volume, self._plan
        base = volume.reload_base()
        if base != plan.base:
            raise MalformedRequest(f"the state file of {volume.volume} lacks the planned base")
        if plan.lsn < (start := volume.shared.start):
            raise BelowLogStart(f"the WAL begins after {format_lsn(plan.lsn)}", start_lsn=start)
        await self._renew_pins()
        initial: InitialPages
        if base is None:
            imported, initial = volume.store.imported or await self._import(), volume.store
        else:
            imported, initial = await opened(base.volume).as_base(base)
        index, materializer = volume.open_index(imported, initial, log_start=Lsn(0))
        with closing(index), raising_no_space(volume.store.directory):
            for lsn in self._points:
                await self._reach(index, materializer, lsn)
        remove_plan(volume.store.directory)  # no `await` from here until the volume has started
        self._report(plan.lsn, 1, 1)
        volume.shared.failure = ""
        return imported, initial

    async def _import(self) -> Imported:
        """Copy all pages as of the plan's oldest LSN, and store them as the volume's import."""
        store, lsn = self._volume.store, self._points[0]
        sizes, stored = await self._sources.relations(lsn), store.resume()
        total = sum(sizes.values())
        self._report(lsn, store.page_count, total)
        await store.append([CopiedRun(fork, 0, b"") for fork in sizes.keys() - stored.keys()])
        rest = [(fork, range(stored.get(fork, 0), blocks)) for fork, blocks in sizes.items()]
        fetches = (self._fetch(lsn, batch) for batch in _batches(rest, store.page_bytes))
        async with aclosing(_ahead(fetches)) as batches:
            async for runs in batches:
                check_free_space(store.directory)
                await store.append(runs)
                self._report(lsn, store.page_count, total)
                await self._renew_pins()
        return await in_thread(store.finish, lsn)

    async def _reach(self, index: PageIndex, materializer: Materializer, lsn: Lsn) -> None:
        """Copy the pages that differ from the peers' at `lsn`, make that the lowest readable LSN,
        and add the plan's pins for it.

        It does nothing if the copy is already past that LSN.
        """
        begun, compared = _position(index)
        if lsn < max(begun, index.lowest):
            return
        last = lsn == self._plan.lsn
        if lsn > index.lowest:
            try:
                await self._compare(index, materializer, lsn, compared if lsn == begun else 0)
            except BelowLogStart:
                if last:
                    raise
                _log.info("a point is no longer pinned, and not copied", lsn=format_lsn(lsn))
                return
            await index.skip_to(lsn)
        for name, point in self._plan.pins.items():
            if point == lsn or (last and point > lsn):
                await index.pin_branch_point(name, point)

    async def _compare(
        self, index: PageIndex, materializer: Materializer, lsn: Lsn, compared: int
    ) -> None:
        """Store the pages that differ from the peers' at `lsn`, skipping the first `compared`
        pages.
        """
        sizes = await self._sources.relations(lsn)
        with index.view() as view:
            changes = _size_changes(view.relations(lsn), sizes, lsn)
        await _store_position(index, lsn, compared, changes)

        # The pages here are the volume's as of `since`, unless foreign, or a point was skipped.
        since = index.lowest
        known = since != FOREIGN_LSN and not any(since < point < lsn for point in self._points)

        async def differences(whole: Runs) -> tuple[int, list[tuple[bytes, bytes]]]:
            batch = await self._sources.changes(since, lsn, whole) if known else whole
            digests = []
            for fork, blocks in batch:
                digests += _digests(index, materializer, fork, blocks, lsn)
                await asyncio.sleep(0)
            runs = await self._fetch(lsn, batch, b"".join(digests))
            rows = [row for run in runs for row in _rows(index, run, lsn)]
            return sum(len(blocks) for _, blocks in whole), rows

        total = sum(sizes.values())
        rest = _batches(_without_first(sizes, compared), self._volume.page_bytes)
        async with aclosing(_ahead(map(differences, rest))) as batches:
            async for count, rows in batches:
                if rows:
                    check_free_space(self._volume.store.directory)
                    await index.store(rows)
                compared += count
                await _store_position(index, lsn, compared, RelationMetadata())
                self._report(lsn, compared, total)
                await self._renew_pins()

    async def _fetch(self, lsn: Lsn, batch: Runs, digests: bytes = b"") -> list[CopiedRun]:
        return [
            CopiedRun(
                fork_from_wire(run.fork), run.first_block, None if run.left_out else run.pages
            )
            for run in await self._sources.fetch(lsn, batch, digests)
        ]

    async def _renew_pins(self) -> None:
        now = asyncio.get_running_loop().time()
        if now >= self._renew_at:
            self._renew_at = now + _RENEW_S
            await self._sources.pin(self._plan.holder, self._points)

    def _report(self, lsn: Lsn, done: int, pages: int) -> None:
        """Publish the progress of copying pages from peers: `done` of the `pages` at `lsn`. Each
        LSN counts as a full copy.
        """
        shared, size_bytes = self._volume.shared, self._plan.size_bytes
        total = shared.copy_total_bytes = len(self._points) * size_bytes
        copied = self._points.index(lsn) * size_bytes + size_bytes * done // max(pages, 1)
        shared.copied_bytes = copied
        shared.failure = f"{copied >> 20:,} of {total >> 20:,} MiB of pages copied"


def _position(index: PageIndex) -> tuple[int, int]:
    with index.images.database.begin() as transaction:
        return _POSITION.unpack(transaction.get(_POSITION_KEY, bytes(_POSITION.size)))


async def _store_position(
    index: PageIndex, lsn: Lsn, compared: int, changes: RelationMetadata
) -> None:
    def work(transaction: Any, tables: Tables) -> None:
        for name, rows in changes.rows():
            transaction.cursor(getattr(tables, name)).putmulti(rows)
        transaction.put(_POSITION_KEY, _POSITION.pack(lsn, compared))

    await index.change(work)


def _size_changes(
    before: Mapping[RelationFork, int], after: Mapping[RelationFork, int], lsn: Lsn
) -> RelationMetadata:
    """The size changes and truncations at `lsn` that turn the forks `before` into `after`."""
    changes = RelationMetadata()
    for fork in before.keys() | after.keys():
        if before.get(fork) != after.get(fork):
            changes.resize(fork, lsn, after.get(fork))
        if before.get(fork, 0) > after.get(fork, 0):  # or the pages would return if it grew again
            changes.truncate(fork, lsn, after.get(fork, 0))
    return changes


def _digests(
    index: PageIndex, materializer: Materializer, fork: RelationFork, blocks: range, lsn: Lsn
) -> list[bytes]:
    """The digests of this node's versions of existing pages; zeros for one that cannot be read."""
    try:
        with index.view() as view:
            pages = read_run(materializer, view, fork, blocks, lsn).pages
    except BorealError:
        if len(blocks) == 1:
            return [bytes(DIGEST_BYTES)]
        singles = (range(block, block + 1) for block in blocks)
        return [_digests(index, materializer, fork, single, lsn)[0] for single in singles]
    return page_digests(pages, index.page_format.page_bytes)


def _rows(index: PageIndex, run: CopiedRun, lsn: Lsn) -> Iterator[tuple[bytes, bytes]]:
    def key(block: int) -> bytes:
        return page_key(PageKey(run.fork, BlockNumber(block)))

    if run.pages is None:
        yield refusal_row(key(run.first_block), lsn, Refusal.UNKNOWN_RECORD, 0)
        return
    pages = split_pages(run.pages, index.page_format.page_bytes)
    for block, page in enumerate(pages, run.first_block):
        yield image_row(key(block), lsn, page, index.page_format)


def _without_first(sizes: Mapping[RelationFork, int], pages: int) -> Runs:
    """The block ranges of all these forks, in order, leaving out the first `pages` blocks."""
    runs = []
    for fork, blocks in sizes.items():
        runs.append((fork, range(min(pages, blocks), blocks)))
        pages -= min(pages, blocks)
    return runs


def _batches(runs: Runs, page_bytes: int) -> Iterator[Runs]:
    """Group block ranges into batches of one request each, in order. Each range fits one message,
    and none is empty.
    """
    limit = min(BATCH_BYTES // page_bytes, MAX_PAGES_PER_CALL)
    batch: list[tuple[RelationFork, range]] = []
    count = 0
    for fork, blocks in split_runs([run for run in runs if run[1]], page_bytes):
        if batch and count + len(blocks) > limit:
            yield batch
            batch, count = [], 0
        batch.append((fork, blocks))
        count += len(blocks)
    if batch:
        yield batch


async def _ahead[T](jobs: Iterable[Coroutine[Any, Any, T]]) -> AsyncGenerator[T]:
    """Yield the results of `jobs` in order, running the next ones while the caller handles one."""
    running: deque[asyncio.Task[T]] = deque()
    try:
        for job in jobs:
            running.append(asyncio.create_task(job))
            if len(running) > _BATCHES_AHEAD:
                yield await running.popleft()
        while running:
            yield await running.popleft()
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
