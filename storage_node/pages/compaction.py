"""A volume's work in the background: layers are sealed, long chains shortened, old log retired,
and pages settled once the log is quiet (storage_node.pages.idle_materialization).

One task seals, for the ingest may be waiting for that; another does the rest. They give way every
two milliseconds or so to page reads and to the ingest. What they write goes to the disk in few,
large commits.

In memory: a mebibyte of counters and the keys of at most 100,000 pages a volume, and what one
commit takes.
"""

from __future__ import annotations

import asyncio
import mmap
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import lmdb

from boreal.errors import BorealError, CorruptData, NotMaterializable
from boreal.observability import logs
from boreal.types import Lsn, VolumeId
from storage_node.index.entries import page_of_key
from storage_node.index.page_images import image_row
from storage_node.index.page_index import PageIndex
from storage_node.pages.garbage_collection import GarbageCollector
from storage_node.pages.idle_materialization import QUIET_S, IdleMaterializer
from storage_node.pages.materialize import Materializer, RedoChain
from storage_node.pages.throttle import Throttle
from storage_node.shared_state import SharedState

RECORDS_PER_SLICE: Final = 32
IMAGES_PER_COMMIT: Final = 256
"""2 MiB at most."""
CANDIDATES: Final = 100_000
"""Pages waiting for a look at their chains; more than that are met again."""
BUSY_HITS: Final = 16
"""So often a page comes up before it gets a version while the log grows: with chains of 32 it is
256 records behind then, some ten milliseconds for whoever reads it."""
UNCOUNTED_LAYERS: Final = 32
"""Sealed layers are gone through for pages with long chains only once there are so many. Ordinarily
the oldest half of sixteen is retired before, and all are settled when the log is quiet."""
BUSY_PAUSE_S: Final = 1.0
"""Between two rounds of giving versions while the log grows. A page that is hot comes up in each,
and what a round stores is a commit of its own."""
_RETRY_S = 1.0
_BLOCKED_RETRY_S = 30.0
"""Before retirement that met what it must not pass tries again."""
_IDLE_S = 1.0
"""The floor moves without anybody telling."""
_MAX_BACKOFF: Final = 512
"""Times that where nothing happens: there may be a hundred such volumes."""
_TASKS: Final = 2
_UNWRITTEN: Final = "the index cannot be written"

_log = logs.Log()


class ChainCounts:
    """Roughly how many records lie behind each page's newest version in the sealed layers.

    A mebibyte of counters at the most, found by the page's hash. Pages that share one are looked at
    too early; what a look finds is taken off again, so that the others' records stay counted.
    """

    _SLOTS: Final = 1 << 20

    def __init__(self, limit: int) -> None:
        """`add` reports pages that may have `limit` records, at most 255."""
        self._limit = min(limit, 255)
        self._counts = mmap.mmap(-1, self._SLOTS)

    def add(self, key: bytes, count: int) -> bool:
        """A sealed layer has `count` records of a page; whether its chain should be looked at."""
        slot = hash(key) & (self._SLOTS - 1)
        total = self._counts[slot] + count
        self._counts[slot] = min(total, 255)
        return total >= self._limit

    def take(self, key: bytes, count: int) -> None:
        """`count` records are behind the page's newest version no more."""
        slot = hash(key) & (self._SLOTS - 1)
        self._counts[slot] = max(self._counts[slot] - count, 0)

    def clear(self) -> None:
        """Count anew."""
        self._counts = mmap.mmap(-1, self._SLOTS)


class Compaction:
    """The work in the background of one volume.

    No chain grows past `chain_records`, except for the moments until this task gets to it: a page
    is looked at whenever the open layer has half as many new records of it, and when the sealed
    ones may have, and gets a version if it is that many behind its last. While the log keeps
    growing commits come first, so that is put off until the page is `BUSY_HITS` times as far, and
    done every `BUSY_PAUSE_S`.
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
        """`on_sealed` is called when another layer may be frozen. The log is quiet after
        `quiet_s`."""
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
        self._idle_s = min(_IDLE_S, quiet_s)
        self._counts = ChainCounts(self._long)
        self._counted_to = Lsn(0)
        """The sealed layers up to here are in `_counts`."""
        self._candidates: dict[bytes, int] = {}
        """Pages to look at, and how often they came up."""
        self._urgent: list[bytes] = []
        """Those that came up `BUSY_HITS` times."""
        self._awake = asyncio.Event()
        self._frozen = asyncio.Event()
        self._waiting = 0
        self._shorten_chains_at = 0.0
        self._collect_at = 0.0
        self.held = ""
        """Why no log is retired; empty in health."""

    def wake(self) -> None:
        """There may be something to do."""
        self._awake.set()
        self._frozen.set()

    async def run(self) -> None:
        """Work until cancelled. Whatever fails is logged and tried again."""
        self._shared.gc_cutoff = self._index.gc_cutoff
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._repeat(self._seal, self._frozen))
            tasks.create_task(self._repeat(self._maintain, self._awake))
            tasks.create_task(self._mark_layers())

    async def _mark_layers(self) -> None:
        try:
            await self._index.mark_layers()
        except CorruptData as error:
            _log.error("layer cannot be read", volume=self._volume, error=error.message)

    async def _repeat(self, work: Callable[[], Awaitable[bool]], awake: asyncio.Event) -> None:
        """Do the work whenever it is time; it tells whether there is more of it at once."""
        pause_s = self._idle_s
        while True:
            awake.clear()
            try:
                more = await work()
            except (lmdb.Error, OSError) as error:
                # Most likely a full disk. What was not committed is still in the log.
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
                    pause_s = self._idle_s
                    continue
                self._waiting += 1
                try:
                    async with asyncio.timeout(pause_s):
                        await awake.wait()
                except TimeoutError:
                    if self._idle_materializer.quiet:
                        pause_s = min(2 * pause_s, _MAX_BACKOFF * self._idle_s)
                else:
                    pause_s = self._idle_s
                finally:
                    self._waiting -= 1

    @property
    def idle(self) -> bool:
        """Whether there is nothing to do for the moment."""
        waiting = self._waiting == _TASKS and not self._awake.is_set()
        nothing_due = not self._frozen.is_set() and not self._index.layer.pages.has_hot
        return waiting and nothing_due and not self._candidates

    @property
    def pending_layers(self) -> int:
        """Layers with pages that wait for the log to be quiet
        (storage_node.pages.idle_materialization)."""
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
        await self._count()
        # A frozen layer still has what spares map pages the log (storage_node.index.map_clears).
        due = self._index.frozen is not None or time.monotonic() >= self._shorten_chains_at
        if due or self._idle_materializer.quiet:
            await self._shorten_chains()
            self._shorten_chains_at = time.monotonic() + BUSY_PAUSE_S
        await self._collect_garbage()
        return await self._idle_materializer.run()

    def _add_candidates(self, keys: Iterable[bytes]) -> None:
        candidates = self._candidates
        for key in keys:
            hits = candidates.get(key, 0) + 1
            if hits > 1 or len(candidates) < CANDIDATES:
                candidates[key] = hits
                if hits % BUSY_HITS == 0:  # again and again: a look may have come to nothing
                    self._urgent.append(key)

    async def _shorten_chains(self) -> None:
        """Give a version to every page far behind its last."""
        self._add_candidates(self._index.layer.pages.take_hot())
        self._materializer.longest_chain = 0
        quiet = self._idle_materializer.quiet
        keys = list(self._candidates) if quiet else self._urgent
        if not keys:
            return
        urgent, self._urgent = self._urgent, []
        rows: list[tuple[bytes, bytes]] = []
        throttle = Throttle(self._materializer.demand)
        for key in keys:
            if quiet and not self._idle_materializer.quiet:
                self._urgent += urgent  # the others have come up too seldom
                break
            if self._candidates.pop(key, None) is None:
                continue  # it had its turn when the log was quiet
            if (chain := await self._replay_in_slices(key, throttle, may_sleep=quiet)) is not None:
                rows.append(image_row(chain.key, chain.end, chain.content, self._index.page_format))
                self._counts.take(key, chain.length)
            if len(rows) >= IMAGES_PER_COMMIT:
                await self._index.store(rows)
                rows = []
                throttle.begin()
        if rows:
            await self._index.store(rows)

    async def _replay_in_slices(
        self, key: bytes, throttle: Throttle, *, may_sleep: bool
    ) -> RedoChain | None:
        """The page's long way, gone to its end in turns. A look that finds none takes time, too."""
        chain = self._long_chain(key)
        while True:
            if throttle.slice_expired:
                await throttle.pause(may_sleep=may_sleep)
            if chain is None or chain.complete:
                return chain
            chain = self._replay(chain)

    def _long_chain(self, key: bytes) -> RedoChain | None:
        """The way to the page as it is now, if it is long."""
        page = page_of_key(key)
        try:
            with self._index.view() as view:
                size = view.size(page.relation, view.indexed)
                if size is None or page.block >= size:
                    return None
                chain = self._materializer.chain(view, page, view.indexed, cached=False)
        except (NotMaterializable, CorruptData):
            return None  # whoever asks for the page is told
        return chain if chain.length >= self._long else None

    def _replay(self, chain: RedoChain) -> RedoChain | None:
        try:
            self._materializer.replay(chain, RECORDS_PER_SLICE)
        except BorealError as error:
            _log.error("page cannot be made", page=str(chain.page), error=error.message)
            return None
        return chain

    async def _collect_garbage(self) -> None:
        if time.monotonic() < self._collect_at:
            return
        try:
            if not await self._collector.run():
                return
        except BorealError as error:
            self._collect_at = time.monotonic() + _BLOCKED_RETRY_S
            self.held = error.message
            _log.error("log cannot be retired", volume=self._volume, error=error.message)
            return
        finally:  # whatever came in between: no byte below it is needed
            self._shared.gc_cutoff = self._index.gc_cutoff
        self.held = ""
        self._counts.clear()
        self._counted_to = Lsn(0)

    async def _count(self) -> None:
        """Find the pages of which the sealed layers have many records."""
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
