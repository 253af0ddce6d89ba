"""A volume's background work: sealing layers, shortening redo chains, garbage collection, and idle
materialization.

One task seals, because ingest may be waiting for it; another does the rest. Both yield to page
reads and ingest about every two milliseconds, and write in few, large commits.

Memory per volume: 1 MiB of counters, at most 100,000 page keys, and one commit's images.
"""

from __future__ import annotations

import asyncio
import mmap
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final, Literal

import lmdb

from boreal.concurrency.tasks import Backoff, TaskGroup
from boreal.errors import BorealError, CorruptData, DiskFull
from boreal.model.disk_space import Space
from boreal.observability import logs
from boreal.types import Lsn, VolumeId
from storage_node.index.page_index import PageIndex
from storage_node.pages.garbage_collection import GarbageCollector
from storage_node.pages.idle_materialization import QUIET_S, IdleMaterializer
from storage_node.pages.image_builder import IMAGES_PER_COMMIT, ImageBuilder, in_batches
from storage_node.pages.materialize import Materializer
from storage_node.shared_state import SharedState

CANDIDATES: Final = 100_000
"""The most pages that are queued for a check of their redo chain's length. Others are dropped, and
are queued again later.
"""
BUSY_HITS: Final = 16
"""How often a page must have been queued for a check of its redo chain before it gets an image
while WAL is arriving. With a chain limit of 32 records it is then 256 records behind, which costs a
reader about 10 ms.
"""
UNCOUNTED_LAYERS: Final = 80
"""The number of sealed layers above which they are scanned for long redo chains. Normally garbage
collection or idle materialization handles them first: the default history and the backlog of a GC
pass are about 70 layers.
"""
BUSY_PAUSE_S: Final = 1.0
"""The pause between two rounds of chain shortening while WAL is arriving. Each round is a commit,
and a hot page is in every round.
"""
_AHEAD_S: Final = 0.05
"""How long garbage collection sleeps when it is ahead of schedule, before it checks again."""
_RETRY_S = 1.0
_BLOCKED_RETRY_S = 30.0
"""The pause before a blocked garbage collection tries again."""
_IDLE_S = 1.0
"""The interval at which background work is polled, as the GC horizon moves without notice."""
_MAX_BACKOFF: Final = 512
"""The multiple to which the poll interval grows on an idle volume; a node may have a hundred."""
_SWEEP_STEPS: Final = 32
"""The most sweep steps per round of background work, about a second's worth. There may be only one
round for each garbage collection pass.
"""
_TASKS: Final = 2
_UNWRITTEN: Final = "the index cannot be written"

_log = logs.Log()


class ChainCounts:
    """Estimates how many records the sealed layers hold after each page's newest image.

    At most 1 MiB of counters, indexed by page hash. Pages that share a counter are checked too
    early; only the records found are subtracted, so the others stay counted.
    """

    _SLOTS: Final = 1 << 20

    def __init__(self, limit: int) -> None:
        """Create zeroed counters. `add` reports the pages that may have `limit` records, at most
        255.
        """
        self._limit = min(limit, 255)
        self._counts = mmap.mmap(-1, self._SLOTS)

    def add(self, key: bytes, count: int) -> bool:
        """Add `count` records to a page's counter; return whether its redo chain may now be too
        long.
        """
        slot = hash(key) & (self._SLOTS - 1)
        total = self._counts[slot] + count
        self._counts[slot] = min(total, 255)
        return total >= self._limit

    def take(self, key: bytes, count: int) -> None:
        """Subtract from a page's counter the `count` records that its new image includes."""
        slot = hash(key) & (self._SLOTS - 1)
        self._counts[slot] = max(self._counts[slot] - count, 0)

    def clear(self) -> None:
        """Reset all counters."""
        self._counts = mmap.mmap(-1, self._SLOTS)


class _CountingLock(asyncio.Lock):
    """A lock whose holder can see that others wait for it."""

    waiting = 0

    async def acquire(self) -> Literal[True]:
        self.waiting += 1
        try:
            return await super().acquire()
        finally:
            self.waiting -= 1


class Compaction:
    """Runs a volume's background work: sealing layers, shortening redo chains, garbage collection
    and idle materialization.

    It keeps redo chains within `chain_records`, apart from short delays. A page is checked whenever
    it has half that many new records in the open layer, or may have in the sealed ones, and gets an
    image if its chain is that long. While WAL is arriving, commits have priority: a page must be
    `BUSY_HITS` times as far behind, and rounds are `BUSY_PAUSE_S` apart.
    """

    def __init__(
        self,
        *,
        volume: VolumeId,
        index: PageIndex,
        materializer: Materializer,
        shared: SharedState,
        collector: GarbageCollector,
        chain_records: int,
        on_sealed: Callable[[], None],
        quiet_s: float = QUIET_S,
    ) -> None:
        """Set up a volume's background work.

        `on_sealed` is called once the frozen layer is sealed, so that another may be frozen. The
        volume counts as idle after `quiet_s` without WAL.
        """
        self._volume = volume
        self._index = index
        self._materializer = materializer
        self._shared = shared
        self._collector = collector
        self._long = max(chain_records // 2, 1)
        self._on_sealed = on_sealed
        self._idle_materializer = IdleMaterializer(
            index=index, materializer=materializer, chain_records=self._long, quiet_s=quiet_s
        )
        collector.may_sleep = lambda: self._idle_materializer.quiet
        self._builder = ImageBuilder(index, materializer, collector.may_sleep)
        self._idle_s = min(_IDLE_S, quiet_s)
        self._counts = ChainCounts(self._long)
        self._counted_to = Lsn(0)
        """The LSN up to which the sealed layers' records are counted in `_counts`."""
        self._recount_at = Lsn(0)
        self._candidates: dict[bytes, int] = {}
        """The keys of the pages whose redo chains are to be checked, and how often each was
        queued.
        """
        self._urgent: list[bytes] = []
        """The keys of the pages that were queued `BUSY_HITS` times, and are checked even under
        load.
        """
        self._awake = asyncio.Event()
        self._frozen = asyncio.Event()
        self._waiting = 0
        self._shorten_chains_at = 0.0
        self._collect_at = 0.0
        self.exclusive = _CountingLock()
        """The lock that is held while images are made or layers dropped, here or by a repair."""
        self.held = ""
        """The reason why garbage collection is blocked; empty if it is not."""

    def wake(self) -> None:
        """Wake the background tasks, so that they check for work now."""
        self._awake.set()
        self._frozen.set()

    async def run(self) -> None:
        """Do the volume's background work until cancelled. Whatever fails is logged and tried
        again.
        """
        self._shared.gc_cutoff = self._index.gc_cutoff
        self._index.suspects.publish = partial(setattr, self._shared, "page_suspects")
        self._index.on_unpin = self.wake
        self._shared.page_suspects = len(self._index.suspects)
        async with TaskGroup() as tasks:
            tasks.create_task(self._repeat(self._seal, self._frozen))
            tasks.create_task(self._repeat(self._maintain, self._awake))
            tasks.create_task(self._mark_layers())

    async def _mark_layers(self) -> None:
        try:
            await self._index.mark_layers()
        except (CorruptData, OSError) as error:
            _log.error("layer cannot be read", volume=self._volume, error=str(error))

    async def _repeat(self, work: Callable[[], Awaitable[bool]], awake: asyncio.Event) -> None:
        """Run `work` whenever `awake` is set, on a timer, and again at once if it returns True."""
        pause = Backoff(self._idle_s, _MAX_BACKOFF * self._idle_s)
        while True:
            awake.clear()
            try:
                more = await work()
            except (DiskFull, lmdb.Error, OSError) as error:
                # Most likely a full disk. What was not committed is still in the WAL.
                _log.error("index cannot be written", volume=self._volume, error=str(error))
                before = self._shared.failure
                self._shared.failure = f"{_UNWRITTEN}: {error}"
                await asyncio.sleep(_RETRY_S)
                self._shared.failure = "" if before.startswith(_UNWRITTEN) else before
            except Exception as error:  # noqa: BLE001 - the pages can still be read
                _log.error("background work failed", volume=self._volume, exc_info=error)
                await asyncio.sleep(_RETRY_S)
            else:
                if more:
                    pause.reset()
                    continue
                self._waiting += 1
                try:
                    async with asyncio.timeout(pause.delay_s):
                        await awake.wait()
                except TimeoutError:
                    if self._shared.disk_full or self._index.gc_cutoff < self._shared.reclaim_lsn:
                        pause.reset()
                    elif self._idle_materializer.quiet:
                        pause.increase()
                else:
                    pause.reset()
                finally:
                    self._waiting -= 1

    @property
    def idle(self) -> bool:
        """Whether the volume has no background work to do for the moment."""
        waiting = self._waiting == _TASKS and not self._awake.is_set()
        nothing_due = not self._frozen.is_set() and not self._index.layer.pages.has_hot
        return waiting and nothing_due and not self._candidates

    @property
    def pending_layers(self) -> int:
        """The number of layers that wait for idle materialization."""
        return self._idle_materializer.pending_layers

    async def _seal(self) -> bool:
        frozen = self._index.frozen
        if frozen is None:
            return False
        self._add_candidates(frozen.pages.take_hot())
        await self._index.seal()
        self._on_sealed()
        self._awake.set()
        return True

    async def _maintain(self) -> bool:
        async with self.exclusive:
            swept = await self._sweep()
            if self._is_short_of_space:  # the other work only makes reads faster
                return (self._may_free_space() and await self._collect_garbage()) or swept
            await self._count()
            due = self._index.frozen is not None or time.monotonic() >= self._shorten_chains_at
            if due or self._idle_materializer.quiet:
                await self._shorten_chains()
                self._shorten_chains_at = time.monotonic() + BUSY_PAUSE_S
            collected = await self._collect_garbage()
            materialized = await self._idle_materializer.run()
            self._shared.materialized_to = self._index.materialized_to
            return materialized or collected or swept

    async def _sweep(self) -> bool:
        """Run some steps of the sweep if one is due; return whether more may follow at once."""
        try:
            for _ in range(_SWEEP_STEPS):
                if not await self._collector.sweeper.step():
                    return False
                if self.exclusive.waiting:
                    break
        except DiskFull as error:  # garbage collection may still free WAL
            _log.warning("the sweep waits for disk space", volume=self._volume, why=error.message)
            return False
        return True

    async def _pace(self, is_ahead: Callable[[], bool]) -> None:
        """Wait while a garbage collection pass is ahead of schedule. Implements `Pace`.

        A pass may take minutes, so hot pages get their images meanwhile.
        """
        while not (
            self._is_short_of_space or self.exclusive.waiting or self._idle_materializer.quiet
        ):
            if time.monotonic() >= self._shorten_chains_at:
                await self._shorten_chains()
                self._shorten_chains_at = time.monotonic() + BUSY_PAUSE_S
            if not is_ahead():
                return
            await asyncio.sleep(_AHEAD_S)

    @property
    def _is_short_of_space(self) -> bool:
        return self._shared.disk_full or self._can_reclaim

    @property
    def _can_reclaim(self) -> bool:
        """Whether garbage collection can now pass `reclaim_lsn`, and so free what the user
        dropped.
        """
        lsn, horizon = self._shared.reclaim_lsn, self._shared.gc_horizon
        ends = (layer.end for layer in self._index.layers)
        return self._index.gc_cutoff < lsn and any(lsn <= end <= horizon for end in ends)

    def _may_free_space(self) -> bool:
        if self._index.gc_cutoff < self._shared.reclaim_lsn:
            return self._can_reclaim
        return not Space.of(self._index.images.database.directory).is_exhausted

    def _add_candidates(self, keys: Iterable[bytes]) -> None:
        candidates = self._candidates
        for key in keys:
            hits = candidates.get(key, 0) + 1
            if hits > 1 or len(candidates) < CANDIDATES:
                candidates[key] = hits
                if hits % BUSY_HITS == 0:  # every time: an earlier check may have stored nothing
                    self._urgent.append(key)

    async def _shorten_chains(self) -> None:
        """Store an image of each candidate page whose redo chain is long."""
        self._add_candidates(self._index.layer.pages.take_hot())
        self._materializer.stats.forget_longest_chain()
        quiet = self._idle_materializer.quiet
        keys = list(self._candidates) if quiet else self._urgent
        if not keys:
            return
        urgent, self._urgent = self._urgent, []
        rows: list[tuple[bytes, bytes]] = []
        self._builder.throttle.begin()
        # An urgent page may have been handled while the volume was idle.
        for batch in in_batches(sorted(self._candidates.keys() & keys)):
            if quiet and not self._idle_materializer.quiet:
                self._urgent += urgent  # WAL is arriving again: keep only the urgent ones
                break
            for key in batch:
                del self._candidates[key]
            rows += await self._images_of_long_chains(batch)
            if len(rows) >= IMAGES_PER_COMMIT:
                await self._index.store(rows)
                rows = []
                self._builder.throttle.begin()
        if rows:
            await self._index.store(rows)

    async def _images_of_long_chains(self, keys: list[bytes]) -> list[tuple[bytes, bytes]]:
        try:
            batch = self._builder.plan(keys, self._index.indexed)
        except CorruptData:
            await self._builder.pause()
            return []  # a reader of these pages gets the error
        lengths = batch.lengths
        self._materializer.stats.note_chains(lengths)
        long = [place for place, length in enumerate(lengths) if length >= self._long]
        built = await self._builder.build(keys, batch, long)
        built.log_failures(batch)
        for place in built.places:
            self._counts.take(keys[place], lengths[place])
        return built.rows

    async def _collect_garbage(self) -> bool:
        """Run a garbage collection pass if one is due; return whether it dropped layers."""
        if time.monotonic() < self._collect_at:
            return False
        try:
            if not await self._collector.run(urgent=self._is_short_of_space, pace=self._pace):
                return False
        except DiskFull:
            raise  # tried again sooner
        except BorealError as error:
            self._collect_at = time.monotonic() + _BLOCKED_RETRY_S
            self.held = error.message
            _log.error("garbage collection is blocked", volume=self._volume, error=error.message)
            return False
        finally:  # even after an error, some layers may have been dropped
            self._shared.gc_cutoff = self._index.gc_cutoff
        self.held = ""
        # The counts include records that now have images. Counting again after every pass would
        # cost each pass all the retained layers, so it waits until those have turned over.
        if self._index.gc_cutoff >= self._recount_at:
            self._counts.clear()
            self._counted_to, self._recount_at = Lsn(0), self._index.sealed_to
        return True

    async def _count(self) -> None:
        """Queue the pages that have many records in the sealed layers for a check of their
        chains.
        """
        while layers := [layer for layer in self._index.layers if layer.end > self._counted_to]:
            if len(layers) <= UNCOUNTED_LAYERS:
                return
            self._counted_to = layers[0].end
            try:
                for number, (key, count) in enumerate(layers[0].counts()):
                    if self._counts.add(key, count):
                        self._add_candidates((key,))
                    if number % 2048 == 2047:
                        await asyncio.sleep(0)
            except CorruptData as error:
                _log.error("layer cannot be counted", volume=self._volume, error=error.message)
