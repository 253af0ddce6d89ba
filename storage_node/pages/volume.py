"""The page process's state of one volume."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from boreal import engines
from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.threads import in_thread
from boreal.engines.interface import Engine
from boreal.errors import (
    BelowLogStart,
    BorealError,
    CorruptData,
    DiskFull,
    IngestStopped,
    MalformedRequest,
    NotIndexedYet,
    StaleEpoch,
    UnknownVolume,
    VolumeMismatch,
)
from boreal.types import Epoch, Lsn, PageKey, RelationFork, VolumeId, format_lsn
from storage_node.config import VolumeLayout
from storage_node.index.copy_plan import is_being_copied
from storage_node.index.image_store import stored_share
from storage_node.index.imported_pages import Imported, PageStore
from storage_node.index.page_index import PageIndex
from storage_node.index.store_check import raising_corrupt_data
from storage_node.index.stored_run import StoredRun
from storage_node.log.encrypted_reader import open_log
from storage_node.log.state_file import FOREIGN_LSN, Base, read_state
from storage_node.pages.initial_pages import InitialPages, move_pages
from storage_node.pages.materialization import IndexGauges, Materialization, start_materialization
from storage_node.pages.materialize import Materializer
from storage_node.pages.native_reader import NativeReader, Parent
from storage_node.pages.page_runs import read_quick_run, read_run
from storage_node.pages.read_stats import ReadStats
from storage_node.pages.reader_points import is_leased
from storage_node.shared_state import SharedState

_PARENT_S = 30.0
_PARENT_AGAIN_S = 1.0

Runs = Sequence[tuple[RelationFork, range]]


class PageVolume:
    """One volume in the page process: its imported pages, its page index, and the reads of them.

    A branch has no imported pages: it reads those of its parent, as of its base.
    """

    def __init__(
        self,
        volume: VolumeId,
        layout: VolumeLayout,
        tasks: TaskGroup,
        parent_of: Callable[[VolumeId], PageVolume],
        *,
        retain_log_bytes: int,
        chain_records: int,
    ) -> None:
        """Open a volume, and start indexing if it has pages. `parent_of` opens a parent volume."""
        self.volume = volume
        self.importing = asyncio.Lock()
        """The lock that lets only one import or copy of the initial pages run at a time."""
        self.stats = ReadStats()
        self.compared_pages = 0
        """A counter of the pages that scrubs have compared with the peers'."""
        self._layout = layout
        self._tasks = tasks
        self._retain_log_bytes = retain_log_bytes
        self._chain_records = chain_records
        self._shared_file = layout.shared
        self._file_number = self._shared_file.stat().st_ino
        self.shared = SharedState(layout.shared)
        if self.shared.scl == 0:
            self.shared.close()
            raise UnknownVolume(f"{volume} is still being created")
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
        self._gc_horizon = Lsn(0)
        self._materialization: Materialization | None = None
        self._imported = asyncio.Event()
        self.base = stored.metadata.base
        """The parent volume and LSN of a branch's initial pages; None if they are in `store`."""
        self._starting: asyncio.Task[None] | None = None
        self.damage = ""
        """The reason why a branch's pages can never be opened; empty if there is none."""
        self._was_joining = self.shared.joining
        if is_being_copied(layout.pages):
            return  # CopyPages starts it
        if self.store.imported is not None:
            self._begin(self.store.imported, self.store)
        elif self.base is not None:
            parent = parent_of(self.base.volume)
            self._starting = tasks.create_task(self._begin_with(parent, self.base))

    @property
    def gone(self) -> bool:
        """Whether the volume was dropped, and perhaps created again.

        It compares inode numbers: the old one cannot be reused while the file is mapped here.
        """
        try:
            replaced = self._shared_file.stat().st_ino != self._file_number
        except FileNotFoundError:
            return True
        return replaced or self.shared.dropped

    @contextmanager
    def raising_if_dropped(self) -> Iterator[None]:
        """Raise UnknownVolume in place of any error, if the volume has been dropped.

        The log process renames the directory before it tells this process, so any step may fail.
        """
        try:
            yield
        except Exception as error:
            if not self.store.open or self.gone:
                raise UnknownVolume(f"{self.volume} was dropped on this node") from error
            raise

    def check_epoch(self, epoch: Epoch) -> None:
        """Raise StaleEpoch for a caller of an epoch older than the promised one."""
        promised = self.shared.promised
        if epoch < promised:
            raise StaleEpoch(
                f"epoch {epoch} is stale: this segment promised epoch {promised}",
                promised_epoch=promised,
            )

    async def finish_import(self, lsn: Lsn) -> None:
        """Make the imported pages durable and start indexing at `lsn`."""
        if lsn < self.shared.start:
            raise MalformedRequest(
                f"pages as of {format_lsn(lsn)} are older than the WAL, which starts at "
                f"{format_lsn(self.shared.start)}"
            )
        try:
            await in_thread(self.store.finish, lsn)
        finally:
            # Also after cancellation: a durable import counts.
            if self.store.imported is not None and self._materialization is None:
                self._begin(self.store.imported, self.store)

    @property
    def started(self) -> bool:
        """Whether the volume has its initial pages and indexes its WAL."""
        return self._materialization is not None

    def reload_base(self) -> Base | None:
        """Read the base volume again from the state file, where the log process records it."""
        self.base = read_state(self._layout.state).metadata.base
        return self.base

    async def start_with(self, copy: Coroutine[Any, Any, tuple[Imported, InitialPages]]) -> None:
        """Await `copy`, which copies the volume's pages from peers, then start indexing the WAL.
        Raises UnknownVolume if the volume is closed meanwhile.
        """

        async def start() -> None:
            self._begin(*await copy)

        task = self._starting = asyncio.create_task(start())
        try:
            await asyncio.wait({task})
        finally:
            task.cancel()
            await asyncio.wait({task})
            copy.close()  # if it was cancelled before it ran
            error = (
                UnknownVolume(f"{self.volume} was dropped")
                if task.cancelled()
                else task.exception()
            )
        if error is not None:
            raise error

    def check_same_import(self, lsn: Lsn) -> None:
        """Raise VolumeMismatch if the volume was already imported as of an LSN other than `lsn`."""
        imported = self.store.imported
        if imported is not None and imported.lsn != lsn:
            raise VolumeMismatch(
                f"{self.volume} was imported as of {format_lsn(imported.lsn)}, "
                f"not {format_lsn(lsn)}"
            )

    def detach_parent(self) -> None:
        """Read the initial pages from `store` instead of the parent from now on."""
        self._made().use_initial_pages(self.store, self._tasks, self.stats)

    def wake(self) -> None:
        """Wake indexing and background work, if the WAL or the GC horizon has moved."""
        shared = self.shared
        stands = shared.scl, shared.vdl, shared.generation, shared.reclaim_lsn
        if self._materialization is not None and shared.gc_horizon != self._gc_horizon:
            self._gc_horizon = shared.gc_horizon  # history also expires without a writer
            self._materialization.compaction.wake()
        if self._materialization is not None and stands != self._woken_at:
            self._woken_at = stands
            self._materialization.ingest.wake()
            if shared.disk_full:
                self._materialization.compaction.wake()

    def release_files(self) -> None:
        """Close deleted, replaced and temporary WAL files to free space. Call it regularly."""
        made = self._materialization
        self._log.release_dropped()
        self._log.release_replaced(expanded=not (made and made.compaction.exclusive.locked()))

    def has_reached(self, lsn: Lsn) -> bool:
        """Whether the WAL is indexed up to `lsn`, so that pages can be read without waiting."""
        made = self._materialization
        return made is not None and lsn <= made.ingest.reached and not self.shared.joining

    async def wait_for(self, lsn: Lsn, lineage_epoch: Epoch, timeout_s: float) -> None:
        """Wait until pages are readable at `lsn`, which is durable under `lineage_epoch`'s lineage.

        Raises NotIndexedYet after `timeout_s`, IngestStopped if indexing has stopped, or
        BelowLogStart if `lsn` is too old.
        """
        if self.shared.joining:
            raise NotIndexedYet(f"{self.volume} is still being rebuilt on this node", indexed_lsn=0)
        await self._wait_for(lsn, lineage_epoch, timeout_s)

    async def as_base(self, base: Base) -> tuple[Imported, InitialPages]:
        """Wait until this volume is indexed up to `base.lsn`, even during its rebuild. Returns its
        fork sizes and pages at that LSN, for a branch to start from.
        """
        # A branch point is always durable, so this volume may index up to it.
        await self._wait_for(base.lsn, self.shared.lineage_epoch, _PARENT_S)
        forks = tuple(self.relations(base.lsn).items())
        return Imported(lsn=base.initial_lsn, forks=forks), _ParentPages(self, base.lsn)

    async def _wait_for(self, lsn: Lsn, lineage_epoch: Epoch, timeout_s: float) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        deadline = began + timeout_s
        if self._materialization is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._imported.wait()
        made = self._readable(lsn)
        if 0 < lineage_epoch <= self.shared.lineage_epoch:
            # The local WAL is of that lineage, or of a successor that kept all its durable WAL.
            made.ingest.note_durable(lsn)
        await made.ingest.wait_for(lsn, max(deadline - loop.time(), 0.0))
        self.stats.waits.observe(loop.time() - began)

    def run(self, fork: RelationFork, blocks: Sequence[int], lsn: Lsn) -> StoredRun:
        """Read a fork's ascending `blocks` as of `lsn` into one buffer, after `wait_for`."""
        made = self._readable(lsn)
        if (run := made.native.read(fork, blocks, lsn)) is not None:
            return run
        with made.index.view() as view:
            return read_run(made.materializer, view, fork, blocks, lsn)

    def quick_run(
        self, fork: RelationFork, blocks: range, lsn: Lsn, max_redo: int
    ) -> StoredRun | None:
        """Read blocks as of `lsn`; None if over `max_redo` of them need much redo in total."""
        made = self._readable(lsn)
        if (run := made.native.read(fork, blocks, lsn)) is not None:
            return run
        with made.index.view() as view:
            return read_quick_run(made.materializer, view, fork, blocks, lsn, max_redo=max_redo)

    def pages(self, fork: RelationFork, blocks: Sequence[int], lsn: Lsn) -> list[bytes | None]:
        """Read blocks in any order as of `lsn`, with None for each that does not exist."""
        ascending = sorted({*blocks})
        run = self.run(fork, ascending, lsn)
        return [run.page(bisect_left(ascending, block)) for block in blocks]

    def page(self, fork: RelationFork, block: int, lsn: Lsn) -> bytes | None:
        """Read one block as of `lsn`; None if it does not exist."""
        return self.run(fork, (block,), lsn).page(0)

    @property
    def native_reader(self) -> NativeReader | None:
        """The volume's page reader in C, for the read thread; None unless it is open."""
        made = self._materialization
        return made.native if made is not None and made.native.is_open else None

    def changed(self, fork: RelationFork, blocks: range, since: Lsn, lsn: Lsn) -> Sequence[int]:
        """The `blocks` that may differ between `since` and `lsn`; all if `since` is not kept."""
        index = self._readable(lsn).index
        # The truncations that hide initial pages are never collected.
        initial = since == index.imported_lsn and since != FOREIGN_LSN
        if not (initial or since >= index.lowest or since in index.branch_points.values()):
            return blocks
        with index.view() as view:
            return view.changed(fork, blocks, since, lsn)

    async def pin_branch_point(self, branch: VolumeId, lsn: Lsn) -> None:
        """Pin the pages at `lsn` while the branch is here. Raises BelowLogStart if too late."""
        await self._made().index.pin_branch_point(branch, lsn)

    async def pin_reader_point(self, reader: str, lsn: Lsn) -> None:
        """Pin or renew `lsn` for a reader, in place of its former pin. Raises BelowLogStart."""
        await self._made().reader_points.keep(reader, lsn)

    async def pin_for_copy(self, holder: str, lsns: Sequence[Lsn]) -> None:
        """Pin or renew the readable `lsns` for a copying peer, and release its other pins."""
        await self._made().reader_points.keep_for_copy(holder, lsns)

    async def unpin_branch_point(self, branch: VolumeId) -> None:
        """Release a branch's pin on this volume, if it has one."""
        if branch in self.points:
            await self._made().index.unpin_branch_point(branch)

    @property
    def points(self) -> Mapping[VolumeId, Lsn]:
        """The pinned LSNs, by the name of the branch, reader or copy that holds each."""
        return {} if self._materialization is None else self._materialization.index.branch_points

    async def unpin_unused_points(self, is_here: Callable[[VolumeId], bool]) -> None:
        """Release the pins of branches that are no longer on this node, and the expired ones."""
        made = self._materialization
        if made is None:
            return
        if self._was_joining:  # its branches may be yet to come, and no reader knows this node
            self._was_joining = self.shared.joining
            made.reader_points.renew_all()
            return
        branches = [name for name in made.index.branch_points if not is_leased(name)]
        for branch in [branch for branch in branches if not is_here(branch)]:
            await made.index.unpin_branch_point(branch)
        await made.reader_points.expire()

    def relations(self, lsn: Lsn) -> dict[RelationFork, int]:
        """Every fork that exists as of `lsn`, with its size in blocks."""
        made = self._readable(lsn)
        with made.index.view() as view:
            return view.relations(lsn)

    @property
    def indexed(self) -> Lsn:
        """The end of the last indexed record; 0 before the import."""
        return Lsn(0) if self._materialization is None else self._materialization.index.indexed

    @property
    def failure(self) -> str:
        """The reason why WAL indexing has stopped; empty if it has not."""
        made = self._materialization
        return "" if made is None or made.ingest.failure is None else made.ingest.failure.message

    @property
    def materialization(self) -> Materialization:
        """The volume's index and related components. Raises UnknownVolume or NotIndexedYet."""
        return self._made()

    @property
    def stored_share(self) -> float:
        """The ratio of the stored size of this volume's own pages to their uncompressed size."""
        imported = () if self.store.imported is None else (self.store.images,)
        return stored_share((self._made().index.images, *imported))

    @property
    def engine(self) -> Engine:
        """The volume's database engine, which defines the formats of its WAL and pages."""
        return self._engine

    def read_wal(self, start: Lsn, end: Lsn) -> bytes:
        """Read and verify the WAL in [start, end). Raises CorruptWal."""
        return self._log.read(start, end)

    @property
    def gauges(self) -> IndexGauges | None:
        """The index's status; None before the import."""
        made = self._materialization
        return None if made is None else made.gauges(self.shared, self.stats)

    async def close(self) -> None:
        """Stop the ingest and the work in the background, and release everything."""
        if self._starting is not None:
            self._starting.cancel()
            await asyncio.wait({self._starting})
        made, self._materialization = self._materialization, None
        if made is not None:
            await made.close()
        self.store.close()
        self._log.close()
        self.shared.close()

    async def _begin_with(self, parent: PageVolume, base: Base) -> None:
        """Start a branch from its parent's pages, once the parent has indexed that far."""
        while True:
            try:
                with self.raising_if_dropped(), raising_corrupt_data(self._layout.pages):
                    self._begin(*await parent.as_base(base))
            except (NotIndexedYet, IngestStopped) as error:
                self.shared.failure = f"its parent volume is not ready: {error.message}"
                await asyncio.sleep(_PARENT_AGAIN_S)
            except DiskFull as error:
                self.shared.failure = error.message
                await asyncio.sleep(_PARENT_AGAIN_S)
            except (BelowLogStart, CorruptData, UnknownVolume) as error:  # the others must go on
                self.shared.failure = self.damage = f"its pages do not open: {error.message}"
                return
            else:
                self.shared.failure = ""
                return

    def _begin(self, imported: Imported, initial: InitialPages) -> None:
        index, materializer = self.open_index(imported, initial, self.shared.start)
        self._materialization = start_materialization(
            self.volume,
            index,
            materializer,
            self._tasks,
            engine=self._engine,
            log=self._log,
            shared=self.shared,
            store=self.store,
            parent=initial.native if isinstance(initial, _ParentPages) else None,
            stats=self.stats,
            retain_log_bytes=self._retain_log_bytes,
            chain_records=self._chain_records,
        )
        self._imported.set()

    def open_index(
        self, imported: Imported, initial: InitialPages, log_start: Lsn
    ) -> tuple[PageIndex, Materializer]:
        """Open the page index, and return it with a materializer for its pages. Copying pages from
        peers also uses this, before WAL indexing starts.
        """
        log, engine = self._log, self._engine
        index = PageIndex.open(
            self._layout.pages / "index",
            imported,
            engine.pages,
            log_start=log_start,
            retain_bytes=self._retain_log_bytes,
            chain_records=self._chain_records,
            cipher=self._cipher,
        )
        materializer = Materializer(
            initial=initial,
            record_at=log.record,
            page_bytes=self.page_bytes,
            redo=engine.redo,
            redo_run=engine.redo.batch(log.segment_at),
            stats=self.stats,
        )
        return index, materializer

    def _made(self) -> Materialization:
        """The index components. Raises UnknownVolume if closed, NotIndexedYet before the import."""
        if not self.store.open:
            raise UnknownVolume(f"{self.volume} was dropped")
        if self._materialization is None:
            raise NotIndexedYet(f"the pages of {self.volume} are not imported here", indexed_lsn=0)
        return self._materialization

    def _readable(self, lsn: Lsn) -> Materialization:
        """The index components, for a read at `lsn`. Raises BelowLogStart if that is too old."""
        made = self._made()
        index = made.index
        if not index.is_readable(lsn):
            raise BelowLogStart(
                f"{self.volume} has pages as of {format_lsn(index.lowest)} and later; "
                f"not as of {format_lsn(lsn)}",
                start_lsn=index.lowest,
            )
        return made


@dataclass(frozen=True, slots=True)
class _ParentPages:
    """A branch's `InitialPages`: its parent's pages at `lsn`."""

    parent: PageVolume
    lsn: Lsn

    @property
    def native(self) -> Parent:
        return Parent(self.parent.native_reader, self.lsn)

    def page(self, page: PageKey) -> bytes | None:
        return self.parent.page(*page, self.lsn)

    def fill(
        self, run: StoredRun, fork: RelationFork, blocks: Sequence[int], places: Iterable[int]
    ) -> None:
        places = list(places)
        with suppress(BorealError):  # `page` raises it for the page that it concerns
            found = self.parent.run(fork, [blocks[at] for at in places], self.lsn)
            move_pages(found, run, places)
