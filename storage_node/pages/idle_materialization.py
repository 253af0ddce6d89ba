"""Idle materialization: when no WAL arrives, changed pages get images so that reads need no redo.

A bulk load leaves every page a few dozen records past its base: too few for chain shortening, but
every reader pays for the redo. So when the volume is idle, the layers are scanned oldest first, in
page order. A page gets its image with the last layer that has entries for it. The open layer counts
only once enough WAL has been added to it.

A page's image from an earlier idle period is deleted, unless the chain would get long without it.
Otherwise a load that comes in bursts would leave one image per page and burst.

Unchanged pages of a copied database are in no layer; garbage collection stores them.

Progress is stored in the index, because checking every page again takes a restarted node minutes.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

from boreal.errors import BorealError, CorruptData, NotMaterializable
from boreal.observability import logs
from boreal.types import Lsn, PageKey
from storage_node.index.entries import page_key, page_of_key, start_of
from storage_node.index.index_view import IndexView
from storage_node.index.layer_file import SealedLayer
from storage_node.index.page_images import PageImage, image_row
from storage_node.index.page_index import PageIndex
from storage_node.index.page_table import LISTED
from storage_node.pages.materialize import Materializer, RedoChain
from storage_node.pages.throttle import Throttle

QUIET_S: Final = 1.0
"""A volume is idle when no WAL was indexed for this long."""
RECORDS_PER_SLICE: Final = 32
IMAGES_PER_COMMIT: Final = 256
"""2 MiB of 8 KiB pages."""
_PAGES_PER_COMMIT: Final = 65_536
"""After checking this many pages, other background work gets to run."""
_PARTS: Final = 16
"""The open layer is processed each time it grows by 1/16 of its capacity."""

_log = logs.Log()


class _Sweep:
    """A scan of one layer."""

    __slots__ = ("chain", "end", "layer", "pages")

    def __init__(
        self, layer: SealedLayer | None, end: Lsn, pages: Iterator[tuple[bytes, int]]
    ) -> None:
        self.layer = layer
        """None means the open layer, up to `end`."""
        self.end = end
        self.pages = pages
        """The pages still to check, in order: key, and last entry in this layer."""
        self.chain: RedoChain | None = None
        """The redo chain being replayed."""


class IdleMaterializer:
    """Idle materialization of one volume. Used by one task.

    Invariant: a page whose last record begins below `materialized_to` has an image that includes
    it, or is gone, or could not be materialized.
    """

    def __init__(
        self,
        *,
        index: PageIndex,
        materializer: Materializer,
        chain_records: int,
        quiet_s: float = QUIET_S,
    ) -> None:
        """Images that keep a chain below `chain_records` are kept."""
        self._index = index
        self._materializer = materializer
        self._chain_records = chain_records
        self._quiet_s = quiet_s
        self._throttle = Throttle(materializer.demand)
        self._indexed = Lsn(0)
        self._since = 0.0
        """When the index was first seen at `_indexed`."""
        self._sweep: _Sweep | None = None
        self._rows: list[tuple[bytes, bytes]] = []
        self._redundant: list[bytes] = []

    @property
    def materialized_to(self) -> Lsn:
        """See the invariant."""
        return self._index.materialized_to

    @property
    def pending_layers(self) -> int:
        """The number of layers still to process, including the open one."""
        sealed = sum(layer.end > self.materialized_to for layer in self._index.layers)
        return sealed + (self._index.frozen is not None) + self._open_layer_counts()

    async def run(self) -> bool:
        """Materialize some pages if the volume is idle; return whether to run again at once.

        After lmdb.Error or OSError the same pages are tried again later.
        """
        if not self.quiet:
            return False
        sweep = self._begin()
        if sweep is None:
            return False
        self._sweep = None  # after a failure the layer starts over
        try:
            complete = await self._make_images(sweep)
            if self._rows:
                await self._index.store(self._rows, redundant=self._redundant)
        finally:
            self._rows, self._redundant = [], []
        if complete:
            await self._index.set_materialized_to(sweep.end)
        else:
            self._sweep = sweep
        return not self._wal_arrived()

    # --- when ----------------------------------------------------------------------------------

    @property
    def quiet(self) -> bool:
        """Whether no WAL has arrived for a while."""
        if self._wal_arrived():
            self._indexed, self._since = self._index.indexed, time.monotonic()
        return self._index.frozen is None and time.monotonic() - self._since >= self._quiet_s

    def _wal_arrived(self) -> bool:
        return self._index.indexed != self._indexed

    # --- what ----------------------------------------------------------------------------------

    def _begin(self) -> _Sweep | None:
        """The scan to continue or start."""
        sweep = self._sweep
        if sweep is not None:
            goes_on = (
                sweep.end == self._index.indexed
                if sweep.layer is None
                else sweep.layer in self._index.layers
            )
            if goes_on:
                return sweep
        self._sweep = self._next_sweep()
        return self._sweep

    def _next_sweep(self) -> _Sweep | None:
        for layer in self._index.layers:
            if layer.end > self.materialized_to:
                pages = ((page.key, page.entries[-1]) for page in layer.all())
                return _Sweep(layer, layer.end, pages)
        if self._open_layer_counts():
            open_layer = self._index.layer
            return _Sweep(None, open_layer.end, LISTED.iter_unpack(open_layer.pages.listed()))
        return None

    def _open_layer_counts(self) -> bool:
        layer = self._index.layer
        added = layer.end - max(layer.begin, self.materialized_to)
        return added >= self._index.layer_bytes // _PARTS

    # --- how -----------------------------------------------------------------------------------

    async def _make_images(self, sweep: _Sweep) -> bool:
        """Make one commit's images, stopping if WAL arrives; True if the layer is done."""
        hits = 0
        self._throttle.begin()
        while len(self._rows) < IMAGES_PER_COMMIT and hits < _PAGES_PER_COMMIT:
            if self._wal_arrived():
                return False
            try:
                looked = self._run_slice(sweep)
            except CorruptData as error:
                _log.error("idle materialization cannot read a layer", error=error.message)
                return True
            if looked is None:
                return True
            hits += looked
            await self._throttle.pause()
        return False

    def _run_slice(self, sweep: _Sweep) -> int | None:
        """Work for one time slice, at least one page. Return the pages checked, None at the end.

        CorruptData if the layer is damaged.
        """
        looked = 0
        with self._index.view() as view:
            while len(self._rows) < IMAGES_PER_COMMIT:
                if sweep.chain is None:
                    key, entry = next(sweep.pages, (b"", 0))
                    if not key:
                        return None
                    looked += 1
                    sweep.chain = self._plan(sweep, view, key, entry)
                if sweep.chain is not None:
                    sweep.chain = self._replay(view, sweep.chain)
                if self._throttle.slice_expired:
                    break
        return looked

    def _plan(self, sweep: _Sweep, view: IndexView, key: bytes, entry: int) -> RedoChain | None:
        """The redo chain of a page that needs an image. `entry` is its last entry in this layer."""
        start = start_of(entry)
        if start < self.materialized_to:
            return None
        image = view.image(key, view.indexed)
        if image is not None and image.lsn > start:
            return None
        page = page_of_key(key)
        size = view.size(page.relation, view.indexed)
        if size is None or page.block >= size:
            return None
        last = view.indexed if self._open_layer_counts() else self._index.sealed_to
        try:
            if view.entries(page, sweep.end, last):
                return None
            chain = self._materializer.chain(view, page, view.indexed, cached=False)
        except (NotMaterializable, CorruptData):
            return None  # a reader of the page gets the error
        return chain if chain.length else None  # empty: truncated, then extended again

    def _replay(self, view: IndexView, chain: RedoChain) -> RedoChain | None:
        """Replay a few records; None once the chain is finished."""
        try:
            self._materializer.replay(chain, RECORDS_PER_SLICE)
        except BorealError as error:
            _log.error("page cannot be materialized", page=str(chain.page), error=error.message)
            return None
        if not chain.complete:
            return chain
        self._rows.append(image_row(chain.key, chain.end, chain.content, self._index.page_format))
        last = view.image(chain.key, view.indexed)
        if last is not None and self._is_redundant(view, chain.page, last):
            self._redundant.append(last.key)
        return None

    def _is_redundant(self, view: IndexView, page: PageKey, last: PageImage) -> bool:
        """Whether the page's last image can be deleted once it has a newer one.

        Above the lowest readable LSN an image is only an optimization: its inputs still exist (see
        PageIndex).
        """
        if last.lsn <= self._index.lowest:
            return False
        origin = view.origin(page, view.indexed)
        if last.lsn <= origin.since:
            return False  # from before a truncation, drop or copy
        before = view.image(page_key(page), last.lsn - 1)
        since = origin.since if before is None else max(before.lsn, origin.since)
        return len(view.entries(page, since, view.indexed)) <= self._chain_records
