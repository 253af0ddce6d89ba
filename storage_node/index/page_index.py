"""The page index of one volume: WAL records by page, fork sizes by LSN, and page images.

A small log-structured store. The WAL since the last sealed layer is indexed in memory
(storage_node.index.layer) and indexed again after a restart. Older WAL is covered by sealed layers
(storage_node.index.layer_file), until garbage collection replaces the oldest with page images
(storage_node.pages.garbage_collection). The rest is in LMDB, synced on every commit
(storage_node.index.schema).

One dedicated thread does all writes, so that no page read waits for the disk. All in-memory state
belongs to the event loop's thread.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from boreal.engines.interface import PageFormat
from boreal.errors import BelowLogStart, CorruptData
from boreal.observability import logs
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.types import Lsn, RelationFork, VolumeId, format_lsn
from storage_node.config import CHAIN_RECORDS, RETAIN_LOG_BYTES
from storage_node.index.chains import ChainSearch
from storage_node.index.database import Database
from storage_node.index.imported_pages import Imported
from storage_node.index.index_view import ForkAt, IndexView
from storage_node.index.last_written import LastWrittenLsns
from storage_node.index.layer import LAYER_LOG_BYTES, OpenLayer
from storage_node.index.layer_file import SUFFIX, LayerImage, SealedLayer, layer_path
from storage_node.index.page_images import (
    image_store,
    superseded_keys,
)
from storage_node.index.page_table import LISTED
from storage_node.index.relation_metadata import RelationMetadata, initial_sizes
from storage_node.index.schema import (
    FORMAT,
    HEADER,
    HEADER_KEY,
    MATERIALIZED_KEY,
    U64,
    Tables,
    layer_rows,
    open_database,
)
from storage_node.index.stored_index import StoredIndex
from storage_node.index.suspects import Suspects

_MIN_LAYER_BYTES = 64 * 1024
_LAYERS_RETAINED = 16
_MARKED_PER_SLICE = 1024

_log = logs.Log()


class PageIndex:
    """A volume's page index. One process opens it, and one task adds to its open layer.

    Pages are readable at every LSN from `lowest` on, and at the pinned branch points.

    Invariant: the sealed layers, the frozen one and the open one cover `gc_cutoff` to `indexed`
    without a gap. Every page that existed at an LSN from `lowest` on can be materialized from its
    images, those layers, and the WAL from `gc_cutoff` on.
    """

    def __init__(
        self,
        path: Path,
        database: Database,
        imported: Imported,
        page_format: PageFormat,
        retain_bytes: int,
        chain_records: int,
        cipher: VolumeCipher,
    ) -> None:
        self._path = path
        self._database = database
        self.images = image_store(database, page_format.page_bytes, cipher)
        self.imported = imported
        self.page_format = page_format
        self.layer_bytes = max(
            min(LAYER_LOG_BYTES, retain_bytes // _LAYERS_RETAINED), _MIN_LAYER_BYTES
        )
        # Half a chain, rounded down to a power of two.
        self._hot_at = 1 << max(chain_records // 2, 1).bit_length() - 1
        self._sealed_to = self._lowest = imported.lsn
        self.layers: Sequence[SealedLayer] = ()
        """The sealed layers, oldest first. The sequence is replaced, never changed in place."""
        self.suspects = Suspects()
        self.on_unpin: Callable[[], None] = lambda: None
        """A callback that is called when a pin has been released."""
        self.on_change: Callable[[], None] = lambda: None
        """A callback for when the list of layers has changed, or an LSN is no longer readable.

        Nothing is closed or deleted for that reason before it returns.
        """
        self.last_written = LastWrittenLsns(Lsn(0))
        """The table of last-written LSNs, which bounds the sealed layers that may hold a page."""
        self._search: ChainSearch | None = None
        self._forks_at: dict[tuple[RelationFork, int], ForkAt] = {}
        """A cache of fork states by fork and LSN. Views share it, as the past does not change."""
        self.frozen: OpenLayer | None = None
        """The full layer that is being sealed."""
        self.layer = self._new_layer(imported.lsn)
        """The open layer, to which new WAL records are added."""
        with database.begin() as transaction:
            header = transaction.get(HEADER_KEY)
            settled = transaction.get(MATERIALIZED_KEY)
        if header is not None:
            _, _, sealed_to, lowest = HEADER.unpack(header)
            self._sealed_to, self._lowest = Lsn(sealed_to), Lsn(lowest)
        self.materialized_to = Lsn(0) if settled is None else Lsn(U64.unpack(settled)[0])
        """The stored progress of idle materialization (storage_node.pages.idle_materialization)."""
        self._pending_lowest = self._lowest
        """The lowest readable LSN as it will be once the write in progress is durable."""
        with database.begin() as transaction:
            self.branch_points = {
                VolumeId(branch.decode()): Lsn(U64.unpack(lsn)[0])
                for branch, lsn in transaction.cursor(self.tables.branch_points)
            }
        """The pinned LSN of each branch, whose pages are kept for it. Read only."""

    @classmethod
    def open(
        cls,
        path: Path,
        imported: Imported,
        page_format: PageFormat,
        *,
        log_start: Lsn,
        retain_bytes: int = RETAIN_LOG_BYTES,
        chain_records: int = CHAIN_RECORDS,
        cipher: VolumeCipher = NO_CIPHER,
    ) -> PageIndex:
        """Open the index at `path`, or create it.

        Damaged parts are rebuilt from the WAL, which begins at `log_start`. Raises CorruptData if
        the WAL needed for that is gone.
        """
        database = open_database(path)
        if database is not None:
            with database.begin() as transaction:
                header = transaction.get(HEADER_KEY)
            if header is not None and HEADER.unpack(header)[:2] == (FORMAT, imported.lsn):
                index = cls(
                    path, database, imported, page_format, retain_bytes, chain_records, cipher
                )
                index.images.recover()
                index._open_layers(log_start)
                return index
            database.close()
            _log.info("creating the page index", path=str(path), had_content=header is not None)
        if log_start > imported.lsn:
            raise CorruptData(
                f"the page index in {path} cannot be read, and the log it was made from is gone "
                f"below {format_lsn(log_start)}: rebuild this node's copy of the volume"
            )
        shutil.rmtree(path, ignore_errors=True)
        database = open_database(path)
        if database is None:
            raise OSError(f"cannot make a page index in {path}")
        index = cls(path, database, imported, page_format, retain_bytes, chain_records, cipher)
        database.write_now(index._create)
        index._open_layers(log_start)
        return index

    # --- extent --------------------------------------------------------------------------------

    @property
    def imported_lsn(self) -> Lsn:
        """The LSN of the imported pages, at which indexing began."""
        return self.imported.lsn

    @property
    def lowest(self) -> Lsn:
        """The lowest LSN at which pages are readable."""
        return self._lowest

    @property
    def gc_cutoff(self) -> Lsn:
        """The LSN below which garbage collection has durably replaced all WAL with page images."""
        return self.layers[0].begin if self.layers else self._sealed_to

    @property
    def sealed_to(self) -> Lsn:
        """The end of the last sealed layer. Later WAL is indexed again after a restart."""
        return self._sealed_to

    @property
    def indexed(self) -> Lsn:
        """The end of the last indexed record; every record before it is in the index too."""
        return self.layer.end

    @property
    def memory(self) -> Sequence[OpenLayer]:
        """The layers in memory, oldest first."""
        return (self.layer,) if self.frozen is None else (self.frozen, self.layer)

    @property
    def chain_search(self) -> ChainSearch:
        """The redo chain search over the present layers. Do not keep it across an `await`."""
        search = self._search
        if search is None or search.sealed is not self.layers or search.memory != self.memory:
            search = self._search = ChainSearch(self.layers, self.memory, self.last_written)
        return search

    @property
    def tables(self) -> Tables:
        """The handles of the tables. Do not keep them across an `await`."""
        return Tables.of(self._database)

    @property
    def image_count(self) -> int:
        """The number of page images."""
        with self._database.begin() as transaction:
            return self.images.count(transaction)

    # --- reading -------------------------------------------------------------------------------

    def is_readable(self, lsn: Lsn) -> bool:
        """Whether the pages as of `lsn` are still kept."""
        return lsn >= self._lowest or lsn in self.branch_points.values()

    def view(self) -> IndexView:
        """Open a consistent snapshot of the index, for a `with` block that contains no `await`."""
        return IndexView(
            self._database.begin(),
            self.images,
            layers=self.layers,
            memory=self.memory,
            last_written=self.last_written,
            chain_search=lambda: self.chain_search,
            forks_at=self._forks_at,
            suspects=self.suspects,
            imported_lsn=self.imported.lsn,
            gc_cutoff=self.gc_cutoff,
        )

    def verify(self) -> None:
        """Check the stored header, list of layers and pins against memory. Raises CorruptData."""
        with self._database.begin() as transaction:
            stored = StoredIndex(self.images, transaction)
            header = HEADER.unpack(transaction.get(HEADER_KEY))
            points = set(transaction.cursor(self.tables.branch_points))
        # A commit may be ahead of the memory. Pins are in memory first, and leave it last.
        layers = {(x.begin, x.end) for x in self.layers} | {(x.begin, x.end) for x in self.memory}
        pinned = {(name.encode(), U64.pack(lsn)) for name, lsn in self.branch_points.items()}
        if gaps := stored.gaps():
            raise CorruptData(gaps[0])
        if not (
            header[:2] == (FORMAT, self.imported_lsn)
            and self._lowest <= header[3] <= self._pending_lowest
            and stored.sealed_to in {self._sealed_to, self.layer.begin}
            and layers.issuperset(stored.layers)
            and pinned >= points
        ):
            raise CorruptData(f"the page index in {self._path} differs from what was written")

    # --- writing -------------------------------------------------------------------------------

    def freeze(self) -> None:
        """Freeze the open layer for sealing, and begin a new one. No other layer may be frozen."""
        if self.frozen is not None:
            raise RuntimeError("the layer frozen before is not sealed yet")
        self.frozen, self.layer = self.layer, self._new_layer(self.layer.end)
        self.on_change()

    async def seal(self) -> None:
        """Store the frozen layer durably as a sealed one. It can be retried after a disk error."""
        frozen = self.frozen
        if frozen is None:
            raise RuntimeError("no layer is frozen")

        def work() -> tuple[SealedLayer, bytes]:
            image = LayerImage(frozen)
            path = image.write(self._path)
            with self._database.begin(write=True) as transaction:
                self._put_metadata(transaction, frozen.metadata)
                layers = self.tables.layers
                transaction.put(U64.pack(frozen.end), U64.pack(frozen.begin), db=layers)
                self._put_header(transaction, sealed_to=frozen.end)
            return SealedLayer(path, verify=False), image.listed

        sealed, listed = await self._write(work)
        sealed.on_damage = self.suspects.add_layer
        self.last_written.mark(listed)
        self.layers = (*self.layers, sealed)
        self._sealed_to = sealed.end
        self.frozen = self._search = None  # which would keep the frozen layer in memory
        self.on_change()

    async def mark_layers(self) -> None:
        """Load the last-written LSNs of the layers that existed at startup.

        Until then those layers are probed for every page. Raises CorruptData if one is damaged.
        """
        for layer in reversed(self.layers):
            pages = (LISTED.pack(page.key, page.entries[-1]) for page in layer.all())
            while layer in self.layers and (listed := b"".join(islice(pages, _MARKED_PER_SLICE))):
                self.last_written.mark(listed)
                await asyncio.sleep(0)
            self.last_written.unmarked_to = layer.begin
        self.last_written.unmarked_to = Lsn(0)

    async def store(
        self,
        rows: Sequence[tuple[bytes, bytes]],
        superseded: Sequence[tuple[bytes, int]] = (),
        redundant: Sequence[bytes] = (),
    ) -> None:
        """Store page images durably. Raises DiskFull.

        The same transaction deletes the older images of the `superseded` pages, and the images with
        the `redundant` keys.
        """

        branch_points = self.pinned_lsns

        def work() -> None:
            dead = list(redundant)
            with self._database.begin(write=True) as transaction:
                cursor = self.images.cursor(transaction)
                for key, lsn in superseded:
                    dead += superseded_keys(cursor, key, lsn, branch_points)
                self.images.delete(transaction, dead)
                self.images.put(transaction, rows)

        await self._write(work)

    async def pin_branch_point(self, branch: VolumeId, lsn: Lsn) -> None:
        """Pin the pages at `lsn` for a branch. Raises BelowLogStart if they may be gone."""
        if lsn < self._pending_lowest and lsn not in self.branch_points.values():
            raise BelowLogStart(
                f"pages are kept as of {format_lsn(self._pending_lowest)} and later, not as of "
                f"{format_lsn(lsn)}",
                start_lsn=self._pending_lowest,
            )
        self.branch_points[branch] = lsn  # before the write: garbage collection may start now
        self.on_change()  # the pin may have moved
        await self.change(
            lambda transaction, tables: transaction.put(
                branch.encode(), U64.pack(lsn), db=tables.branch_points
            )
        )

    @property
    def pinned_lsns(self) -> tuple[Lsn, ...]:
        """The pinned branch points, ascending."""
        return tuple(sorted({*self.branch_points.values()}))

    async def unpin_branch_point(self, branch: VolumeId) -> None:
        """Release the pages that were pinned for a branch."""
        await self.change(
            lambda transaction, tables: transaction.delete(branch.encode(), db=tables.branch_points)
        )
        self.branch_points.pop(branch, None)
        self.on_change()
        self.on_unpin()

    async def raise_lowest(self, lsn: Lsn) -> None:
        """Refuse reads below `lsn` from now on. Call it before deleting anything."""
        if lsn <= self._lowest:
            return
        self._pending_lowest = lsn

        def work() -> None:
            with self._database.begin(write=True) as transaction:
                self._put_header(transaction, lowest=lsn)

        await self._write(work)
        self._lowest = lsn
        self.on_change()

    async def skip_to(self, lsn: Lsn) -> None:
        """Move the start of an empty index to `lsn`, after the fork sizes and page images at that
        LSN were copied from a peer.
        """

        def work() -> None:
            with self._database.begin(write=True) as transaction:
                self._put_header(transaction, sealed_to=lsn, lowest=lsn)

        await self._write(work)
        self._sealed_to = self._lowest = self._pending_lowest = lsn
        self.layer = self._new_layer(lsn)
        self.on_change()

    async def set_materialized_to(self, lsn: Lsn) -> None:
        """Store the LSN up to which idle materialization has made page images."""

        def work() -> None:
            with self._database.begin(write=True) as transaction:
                transaction.put(MATERIALIZED_KEY, U64.pack(lsn))

        await self._write(work)
        self.materialized_to = lsn

    async def change(self, work: Callable[[Any, Tables], None]) -> None:
        """Run `work` on the tables in one write transaction."""

        def inside() -> None:
            with self._database.begin(write=True) as transaction:
                work(transaction, self.tables)

        await self._write(inside)

    async def drop_layers(self, count: int) -> None:
        """Delete the oldest `count` layers. No readable page may depend on their WAL."""
        dropped = self.layers[:count]

        def work() -> None:
            with self._database.begin(write=True) as transaction:
                for layer in dropped:
                    transaction.delete(U64.pack(layer.end), db=self.tables.layers)

        await self._write(work)
        self.layers = self.layers[count:]  # another layer may have been appended meanwhile
        self.on_change()
        for layer in dropped:
            layer.close()
            layer.path.unlink(missing_ok=True)

    def close(self) -> None:
        """Wait for the current write, then close everything."""
        self.on_change()
        self.images.close()
        for layer in self.layers:
            layer.close()
        self.layers = ()

    # -------------------------------------------------------------------------------------------

    async def _write[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the writing thread. It may run again after its transaction failed."""
        result = await self._database.write(work)
        self.images.changed.set()
        return result

    def _create(self) -> None:
        lsn = self.imported_lsn
        with self._database.begin(write=True) as transaction:
            self.images.create(transaction)
            self._put_metadata(transaction, initial_sizes(self.imported.forks, lsn))
            self._put_header(transaction, sealed_to=lsn, lowest=lsn)

    def _put_metadata(self, transaction: Any, metadata: RelationMetadata) -> None:
        # Existing rows stay: they are identical, or `finish_copy` has replaced them since.
        for name, rows in metadata.rows():
            last = dict(rows).items()  # a record may resize a fork twice
            transaction.cursor(getattr(self.tables, name)).putmulti(last, overwrite=False)

    def _put_header(
        self, transaction: Any, *, sealed_to: Lsn | None = None, lowest: Lsn | None = None
    ) -> None:
        """Update the given header fields, rereading the others, which other tasks may write."""
        stored = transaction.get(HEADER_KEY)
        before = (0, 0) if stored is None else HEADER.unpack(stored)[2:]
        header = HEADER.pack(
            FORMAT,
            self.imported_lsn,
            before[0] if sealed_to is None else sealed_to,
            before[1] if lowest is None else lowest,
        )
        transaction.put(HEADER_KEY, header)

    def _new_layer(self, begin: Lsn) -> OpenLayer:
        return OpenLayer(
            begin,
            self._size_of,
            log_bytes=self.layer_bytes,
            hot_at=self._hot_at,
            highest_relation=self._highest_relation,
        )

    def _highest_relation(self, tablespace: int, database: int) -> int:
        with self.view() as view:
            return view.metadata.highest_relation(tablespace, database)

    def _size_of(self, fork: RelationFork, lsn: int) -> int | None:
        # Before the record: when a layer is rebuilt, the record's own change is already stored, and
        # the open layer must get it all the same.
        with self.view() as view:
            return view.size(fork, lsn - 1)

    def _open_layers(self, log_start: Lsn) -> None:
        """Open the listed layers up to the first damaged one, and delete all other layer files."""
        with self._database.begin() as transaction:
            rows = layer_rows(transaction, self.tables.layers)
        opened: list[SealedLayer] = []
        for begin, end in rows:
            try:
                opened.append(SealedLayer(layer_path(self._path, begin, end)))
            except (CorruptData, FileNotFoundError) as error:
                _log.error("rebuilding a layer from the WAL", error=str(error))
                if begin < log_start:
                    for layer in opened:
                        layer.close()
                    raise CorruptData(
                        f"a layer of the page index in {self._path} is damaged, and the log it was "
                        f"made from is gone below {format_lsn(log_start)}: rebuild this node's "
                        "copy of the volume"
                    ) from error
                self._rewind(begin, [end for first, end in rows if first >= begin])
                break
        for layer in opened:
            layer.on_damage = self.suspects.add_layer
        self.layers = tuple(opened)
        self.last_written = LastWrittenLsns(self._sealed_to)
        kept = {layer.path for layer in opened}
        for path in self._path.glob(f"*{SUFFIX}"):
            if path not in kept:
                path.unlink()
        self.layer = self._new_layer(self._sealed_to)

    def _rewind(self, sealed_to: Lsn, ends: Sequence[Lsn]) -> None:
        # Later metadata stays: indexing the WAL again yields the same rows.
        with self._database.begin(write=True) as transaction:
            for end in ends:
                transaction.delete(U64.pack(end), db=self.tables.layers)
            self._put_header(transaction, sealed_to=sealed_to)
            # Idle materialization skipped the damaged layer.
            self.materialized_to = min(self.materialized_to, sealed_to)
            transaction.put(MATERIALIZED_KEY, U64.pack(self.materialized_to))
        self._sealed_to = sealed_to
