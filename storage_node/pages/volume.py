"""Everything the page process keeps of one volume, and the collection of all of them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from boreal import engines
from boreal.errors import (
    BelowLogStart,
    BorealError,
    IngestStopped,
    MalformedRequest,
    NotIndexedYet,
    StaleEpoch,
    UnknownVolume,
    VolumeMismatch,
)
from boreal.observability import logs
from boreal.observability.histogram import Durations
from boreal.threads import in_thread
from boreal.types import Epoch, Lsn, PageKey, RelationFork, VolumeId, format_lsn
from storage_node.config import StorageConfig, VolumeLayout
from storage_node.index.imported_pages import Imported, PageStore
from storage_node.index.ingest import Ingest
from storage_node.index.page_index import PageIndex
from storage_node.index.stored_run import StoredRun
from storage_node.log.encrypted_reader import open_log
from storage_node.log.state_file import read_state
from storage_node.pages.compaction import Compaction
from storage_node.pages.garbage_collection import GarbageCollector
from storage_node.pages.materialize import Materializer
from storage_node.shared_state import SharedState

_PARENT_S = 30.0
_PARENT_AGAIN_S = 1.0

_log = logs.Log()

Runs = Sequence[tuple[RelationFork, range]]


@dataclass(frozen=True, slots=True)
class _Materialization:
    """What a volume has once its import is complete."""

    index: PageIndex
    ingest: Ingest
    materializer: Materializer
    compaction: Compaction
    collector: GarbageCollector
    tasks: tuple[asyncio.Task[None], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class IndexGauges:
    """How the page index of a volume is doing."""

    indexed: Lsn
    """The end of the last indexed record."""
    lag_bytes: int
    """Durable log that is not indexed yet."""
    gc_cutoff: Lsn
    """No log below it is needed."""
    lowest: Lsn
    """Pages can be had as of this LSN and later ones."""
    layers: int
    """Sealed ones."""
    pending_layers: int
    """Layers with pages to be stored once the log is quiet, the open one included."""
    images: int
    """Stored pages, besides the imported ones."""
    longest_chain: int
    """The most records that lately had to be applied to make a page."""
    refused_pages: int
    """Pages given up when log was retired, since the process began: unknown records, damage."""
    held: str
    """Why no log is retired though it is time; empty in health."""


class PageVolume:
    """One volume's imported pages, index and ingest.

    A branch has no imported pages: it reads those of its parent, as of its base.
    """

    def __init__(
        self,
        volume: VolumeId,
        layout: VolumeLayout,
        tasks: asyncio.TaskGroup,
        parent_of: Callable[[VolumeId], PageVolume],
        *,
        retain_log_bytes: int,
        chain_records: int,
    ) -> None:
        """`parent_of` finds the volume that a branch begins with; it raises what opening does."""
        self.volume = volume
        self.importing = asyncio.Lock()
        """Held by the one import that runs."""
        self.waits = Durations()
        """How long readers waited for the index to get to their LSN."""
        self._layout = layout
        self._tasks = tasks
        self._retain_log_bytes = retain_log_bytes
        self._chain_records = chain_records
        self._shared_file = layout.shared
        self._file_number = self._shared_file.stat().st_ino
        self.shared = SharedState(layout.shared)
        if self.shared.scl == 0:
            self.shared.close()
            raise UnknownVolume(f"{volume} is only being made")
        stored = read_state(layout.state)
        try:
            self._engine = engines.lookup(stored.metadata.engine)
            self._cipher = layout.cipher(encrypted=stored.encrypted)
        except BorealError:
            self.shared.close()
            raise
        self.page_bytes = self._engine.pages.page_bytes
        self.store = PageStore(layout.pages, self._engine.pages, self._cipher)
        self._log = open_log(layout, self._engine.log, self._cipher)
        self._woken_at: tuple[int, ...] = ()
        self._materialization: _Materialization | None = None
        self._imported = asyncio.Event()
        self.base = stored.metadata.base
        """Where the pages come from that this volume begins with; None: from `store`."""
        self._starting: asyncio.Task[None] | None = None
        if self.store.imported is not None:
            self._begin(self.store.imported, self.store.page)
        elif self.base is not None:
            parent = parent_of(self.base.volume)
            self._starting = tasks.create_task(self._begin_with(parent, self.base.lsn))

    @property
    def gone(self) -> bool:
        """Whether the volume was dropped, and perhaps made anew.

        The file number tells: it is not used again as long as the file is mapped here.
        """
        try:
            replaced = self._shared_file.stat().st_ino != self._file_number
        except FileNotFoundError:
            return True
        return replaced or self.shared.dropped

    def check_epoch(self, epoch: Epoch) -> None:
        """Raise StaleEpoch for a caller of an epoch older than the promised one."""
        promised = self.shared.promised
        if epoch < promised:
            raise StaleEpoch(
                f"epoch {epoch} is stale: this segment promised epoch {promised}",
                promised_epoch=promised,
            )

    async def finish_import(self, lsn: Lsn) -> None:
        """All pages are here: make them durable and start indexing at `lsn`."""
        if lsn < self.shared.start:
            raise MalformedRequest(
                f"pages as of {format_lsn(lsn)} are older than the log, which starts at "
                f"{format_lsn(self.shared.start)}"
            )
        try:
            await in_thread(self.store.finish, lsn)
        finally:
            # Also if the caller is gone by now: what is sealed counts.
            if self.store.imported is not None and self._materialization is None:
                self._begin(self.store.imported, self.store.page)

    def check_same_import(self, lsn: Lsn) -> None:
        """Raise VolumeMismatch unless the complete import is one as of `lsn`."""
        imported = self.store.imported
        if imported is not None and imported.lsn != lsn:
            raise VolumeMismatch(
                f"{self.volume} was imported as of {format_lsn(imported.lsn)}, "
                f"not {format_lsn(lsn)}"
            )

    def detach_parent(self) -> None:
        """Read what the volume begins with from `store`, which has it all by now."""
        self._made().materializer.imported_page = self.store.page

    def wake(self) -> None:
        """The log has grown, or may have."""
        shared = self.shared
        stands = shared.scl, shared.vdl, shared.generation
        if self._materialization is not None and stands != self._woken_at:
            self._woken_at = stands
            self._materialization.ingest.wake()

    def hold_back(self, for_s: float) -> None:
        """Have work that has time give way for so long, as if pages were being read."""
        if self._materialization is not None:
            self._materialization.materializer.read_nearby_until = time.monotonic() + for_s

    def has_reached(self, lsn: Lsn) -> bool:
        """Whether `wait_for` would return at once."""
        made = self._materialization
        return made is not None and lsn <= made.ingest.reached and not self.shared.joining

    async def wait_for(self, lsn: Lsn, lineage_epoch: Epoch, timeout_s: float) -> None:
        """Return once pages can be had as of `lsn`, durable under the lineage of `lineage_epoch`.

        NotIndexedYet after `timeout_s`, IngestStopped if it will never be, BelowLogStart before the
        import.
        """
        if self.shared.joining:
            raise NotIndexedYet(f"{self.volume} is only being copied here", indexed_lsn=0)
        loop = asyncio.get_running_loop()
        began = loop.time()
        deadline = began + timeout_s
        if self._materialization is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._imported.wait()
        made = self._readable(lsn)
        if 0 < lineage_epoch <= self.shared.lineage_epoch:
            # The log here is that lineage's, or one that took over all of it that was durable.
            made.ingest.note_durable(lsn)
        await made.ingest.wait_for(lsn, max(deadline - loop.time(), 0.0))
        self.waits.observe(loop.time() - began)

    def pages(self, fork: RelationFork, blocks: range, lsn: Lsn) -> list[bytes | None]:
        """Pages as of `lsn`, which `wait_for` has seen reached; None where there is no block."""
        made = self._readable(lsn)
        with made.index.view() as view:
            return made.materializer.pages(view, fork, blocks, lsn)

    def runs(self, runs: Runs, lsn: Lsn) -> list[StoredRun]:
        """The same of several runs, the pages of each back to back."""
        made = self._readable(lsn)
        with made.index.view() as view:
            return [made.materializer.run(view, fork, blocks, lsn) for fork, blocks in runs]

    def page(self, fork: RelationFork, block: int, lsn: Lsn) -> bytes | None:
        """The same of one page."""
        made = self._readable(lsn)
        with made.index.view() as view:
            return made.materializer.one(view, fork, block, lsn)

    def each(self, fork: RelationFork, blocks: Sequence[int], lsn: Lsn) -> list[bytes | None]:
        """The same of pages from all over a fork."""
        made = self._readable(lsn)
        with made.index.view() as view:
            return [made.materializer.one(view, fork, block, lsn) for block in blocks]

    def stored(
        self, fork: RelationFork, blocks: range, lsn: Lsn, max_missing: int
    ) -> StoredRun | None:
        """The same of one run, if that takes no redo but for so many pages."""
        made = self._readable(lsn)
        with made.index.view() as view:
            return made.materializer.stored_run(view, fork, blocks, lsn, max_missing=max_missing)

    async def pin_branch_point(self, branch: VolumeId, lsn: Lsn) -> None:
        """Keep what a branch rests on, while it is on this node. BelowLogStart: it is gone."""
        await self._made().index.pin_branch_point(branch, lsn)

    async def unpin_branch_points(self, is_here: Callable[[VolumeId], bool]) -> None:
        """Keep nothing any more for branches that are not on this node."""
        made = self._materialization
        if made is not None:
            for branch in [branch for branch in made.index.branch_points if not is_here(branch)]:
                await made.index.unpin_branch_point(branch)

    def relations(self, lsn: Lsn) -> dict[RelationFork, int]:
        """Every fork that exists as of `lsn`, with its blocks."""
        made = self._readable(lsn)
        with made.index.view() as view:
            return view.relations(lsn)

    @property
    def indexed(self) -> Lsn:
        """The end of the last indexed record; 0 before the import."""
        return Lsn(0) if self._materialization is None else self._materialization.index.indexed

    @property
    def failure(self) -> str:
        """Why the index does not go on; empty in health."""
        made = self._materialization
        return "" if made is None or made.ingest.failure is None else made.ingest.failure.message

    @property
    def reads(self) -> Materializer | None:
        """Who makes the pages and counts what it took; to read only. None before the import."""
        return None if self._materialization is None else self._materialization.materializer

    @property
    def gauges(self) -> IndexGauges | None:
        """How the index is doing; None before the import."""
        made = self._materialization
        if made is None:
            return None
        durable = min(self.shared.scl, self.shared.vdl)
        return IndexGauges(
            indexed=made.index.indexed,
            lag_bytes=max(durable - made.index.indexed, 0),
            gc_cutoff=made.index.gc_cutoff,
            lowest=made.index.lowest,
            layers=len(made.index.layers),
            pending_layers=made.compaction.pending_layers,
            images=made.index.image_count,
            longest_chain=made.materializer.longest_chain,
            refused_pages=made.collector.refused,
            held=made.compaction.held,
        )

    async def close(self) -> None:
        """Stop the ingest and the work in the background, and release everything."""
        if self._starting is not None:
            self._starting.cancel()
            await asyncio.wait({self._starting})
        made, self._materialization = self._materialization, None
        if made is not None:
            for task in made.tasks:
                task.cancel()
            await asyncio.wait(made.tasks)
            made.ingest.abandon()
            made.index.close()
        self.store.close()
        self._log.close()
        self.shared.close()

    async def _begin_with(self, parent: PageVolume, lsn: Lsn) -> None:
        """Begin with the parent's pages as of `lsn`, once its index has come there again."""
        while True:
            try:
                # All of the log here was durable, so what it begins with was.
                await parent.wait_for(lsn, parent.shared.lineage_epoch, _PARENT_S)
                forks = parent.relations(lsn)
                break
            except (NotIndexedYet, IngestStopped) as error:
                self.shared.failure = f"the volume it begins with is not ready: {error.message}"
                await asyncio.sleep(_PARENT_AGAIN_S)
        self.shared.failure = ""

        def page(key: PageKey) -> bytes | None:
            return parent.page(*key, lsn)

        self._begin(Imported(lsn=lsn, forks=tuple(forks.items())), page)

    def _begin(self, imported: Imported, page: Callable[[PageKey], bytes | None]) -> None:
        self._materialization = self._make(imported, page)
        self._imported.set()

    def _make(
        self, imported: Imported, page: Callable[[PageKey], bytes | None]
    ) -> _Materialization:
        log, shared, engine = self._log, self.shared, self._engine
        index = PageIndex.open(
            self._layout.pages / "index",
            imported,
            engine.pages,
            log_start=shared.start,
            retain_bytes=self._retain_log_bytes,
            chain_records=self._chain_records,
            cipher=self._cipher,
        )
        materializer = Materializer(
            imported_page=page,
            record_at=log.record,
            page_bytes=self.page_bytes,
            redo=engine.redo,
            redo_run=engine.redo.batch(log.segment_at),
        )
        collector = GarbageCollector(
            index=index,
            materializer=materializer,
            gc_horizon=lambda: shared.gc_horizon,
            retain_bytes=self._retain_log_bytes,
        )
        ingest = Ingest(
            volume=self.volume,
            index=index,
            log=log,
            shared=shared,
            log_format=engine.log,
            redo=engine.redo,
        )
        compaction = Compaction(
            volume=self.volume,
            index=index,
            materializer=materializer,
            shared=shared,
            collector=collector,
            chain_records=self._chain_records,
            on_sealed=ingest.wake,
        )
        ingest.on_work = compaction.wake
        tasks = (
            self._tasks.create_task(ingest.run(), name=f"ingest {self.volume}"),
            self._tasks.create_task(compaction.run(), name=f"compaction {self.volume}"),
        )
        return _Materialization(index, ingest, materializer, compaction, collector, tasks)

    def _made(self) -> _Materialization:
        """UnknownVolume once the volume is closed, NotIndexedYet before the import."""
        if not self.store.open:
            raise UnknownVolume(f"{self.volume} was dropped")
        if self._materialization is None:
            raise NotIndexedYet(f"the pages of {self.volume} are not imported here", indexed_lsn=0)
        return self._materialization

    def _readable(self, lsn: Lsn) -> _Materialization:
        """As `_made`; BelowLogStart if pages as of `lsn` are kept no more."""
        made = self._made()
        index = made.index
        if lsn < index.lowest and lsn not in index.branch_points.values():
            raise BelowLogStart(
                f"{self.volume} has pages as of {format_lsn(index.lowest)} and later; "
                f"not as of {format_lsn(lsn)}",
                start_lsn=index.lowest,
            )
        return made


def _report_failure(layout: VolumeLayout, failure: str) -> None:
    """Have the log process report a failure, if anything can."""
    with suppress(BorealError, OSError):
        shared = SharedState(layout.shared)
        shared.failure = failure
        shared.close()


class PageVolumes:
    """The node's volumes as they come and go. Owner of all `PageVolume`s."""

    def __init__(self, config: StorageConfig, tasks: asyncio.TaskGroup) -> None:
        self._config = config
        self._tasks = tasks
        self._open: dict[VolumeId, PageVolume] = {}
        self._failed: set[VolumeId] = set()
        """Those that did not open, and are only opened on use."""

    def __iter__(self) -> Iterator[PageVolume]:
        """Those that are open at this moment."""
        return iter(list(self._open.values()))

    async def get(self, volume: str, epoch: Epoch) -> PageVolume:
        """The volume, opened if it is new here. UnknownVolume, StaleEpoch, CorruptData."""
        layout = self._config.volume(VolumeId(volume))
        known = self._open.get(VolumeId(volume))
        if known is not None and known.gone:
            del self._open[known.volume]
            await known.close()
            known = self._open.get(VolumeId(volume))  # somebody may have been quicker
        if known is None:
            known = self._open_volume(VolumeId(volume), layout)
        known.check_epoch(epoch)
        return known

    def ready(self, volume: str, epoch: Epoch, lsn: Lsn) -> PageVolume | None:
        """The volume, if it has pages as of `lsn` without a wait. StaleEpoch."""
        known = self._open.get(VolumeId(volume))
        if known is None or known.gone or not known.has_reached(lsn):
            return None
        known.check_epoch(epoch)
        known.waits.observe(0.0)
        return known

    async def wake(self) -> None:
        """The log process says that something changed in a volume, or that they are others."""
        present = {VolumeId(path.name) for path in self._config.volumes_dir.glob("[!.]*")}
        for volume in list(self._open.values()):
            if volume.shared.dropped:
                del self._open[volume.volume]
                await volume.close()
            else:
                await volume.unpin_branch_points(
                    lambda name: name in present or self._is_here(name)
                )
                volume.wake()
        self._failed &= present
        for volume_id in present - self._open.keys() - self._failed:
            self._discover(volume_id)

    def _discover(self, volume_id: VolumeId) -> None:
        """Open a volume that nobody asked for yet, so that its index goes on."""
        if volume_id in self._open:
            return  # a branch was met before it
        try:
            self._open_volume(volume_id, self._config.volume(volume_id))
        except UnknownVolume:
            return  # on its way in or out
        except (BorealError, OSError) as error:
            self._failed.add(volume_id)
            _log.error("volume does not open", volume=volume_id, error=str(error))
            _report_failure(self._config.volume(volume_id), f"its pages do not open: {error}")

    async def close(self) -> None:
        """Close all."""
        for volume in self._open.values():
            await volume.close()
        self._open.clear()

    def _is_here(self, volume: VolumeId) -> bool:
        # In this order: what is being made exists under one name or the other at any moment.
        layout = self._config.volume(volume)
        return layout.scratch.root.exists() or layout.root.exists()

    def opened(self, volume: VolumeId) -> PageVolume:
        """The volume, whatever its epoch: for others on this node that rest on it."""
        return self._open.get(volume) or self._open_volume(volume, self._config.volume(volume))

    def _open_volume(self, volume_id: VolumeId, layout: VolumeLayout) -> PageVolume:
        try:
            volume = PageVolume(
                volume_id,
                layout,
                self._tasks,
                self.opened,
                retain_log_bytes=self._config.retain_log_bytes,
                chain_records=self._config.chain_records,
            )
        except FileNotFoundError as error:
            raise UnknownVolume(f"there is no volume {volume_id} on this node") from error
        self._open[volume_id] = volume
        volume.wake()
        return volume
