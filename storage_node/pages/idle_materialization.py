"""Settling: once the log is quiet, pages it left behind records get versions.

A bulk load leaves every page some dozens of records from its base: too few for its chain to be
shortened, but whoever reads the page has to wait until they are redone. So when no log has come for
a while, and there is nothing else to do, the layers are gone through, the oldest first, each in the
order of its pages. A page that no later layer tells of gets a version; another is left to the last
layer that tells of it. The open layer is the last, once much has been added to it; until then what
little it tells does not count.

The version a page got when the log was quiet before goes, unless chains would get long without it:
a load that comes in bursts must not leave a version of each page for every burst.

Pages that came with the copy of a database and were not changed since are in no layer: they wait
for retirement, which carries out copies.

How far this has come is kept with the index: to look for the version of each page of each layer
took a restarted node minutes.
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
"""A volume is quiet when no log was indexed for so long."""
RECORDS_PER_SLICE: Final = 32
IMAGES_PER_COMMIT: Final = 256
"""2 MiB at most."""
_PAGES_PER_COMMIT: Final = 65_536
"""Other work in the background gets its turn when so many pages were looked at."""
_PARTS: Final = 16
"""The open layer is settled whenever such a part of what it can hold was added to it."""

_log = logs.Log()


class _Sweep:
    """A layer on its way to being settled."""

    __slots__ = ("chain", "end", "layer", "pages")

    def __init__(
        self, layer: SealedLayer | None, end: Lsn, pages: Iterator[tuple[bytes, int]]
    ) -> None:
        self.layer = layer
        """None: the open one, as far as `end`."""
        self.end = end
        self.pages = pages
        """Those still to be looked at, in order: key on disk, last entry in this layer."""
        self.chain: RedoChain | None = None
        """The way to the page being made."""


class IdleMaterializer:
    """Settles the layers of one volume's index. One task uses it.

    Invariant: a page whose last record begins below `materialized_to` has a version that holds it,
    or is gone, or could not be made.
    """

    def __init__(
        self,
        *,
        index: PageIndex,
        materializer: Materializer,
        chain_records: int,
        quiet_s: float = QUIET_S,
    ) -> None:
        """Versions that keep a chain below `chain_records` stay."""
        self._index = index
        self._materializer = materializer
        self._chain_records = chain_records
        self._quiet_s = quiet_s
        self._throttle = Throttle(materializer.demand)
        self._indexed = Lsn(0)
        self._since = 0.0
        """When the index was first seen to reach no further than `_indexed`."""
        self._sweep: _Sweep | None = None
        self._rows: list[tuple[bytes, bytes]] = []
        self._redundant: list[bytes] = []

    @property
    def materialized_to(self) -> Lsn:
        """See the invariant."""
        return self._index.materialized_to

    @property
    def pending_layers(self) -> int:
        """Layers there are to settle, the open one included."""
        sealed = sum(layer.end > self.materialized_to for layer in self._index.layers)
        return sealed + (self._index.frozen is not None) + self._open_layer_counts()

    async def run(self) -> bool:
        """Settle some pages if the log is quiet; whether there is more to do at once.

        lmdb.Error, OSError: they could not be made or stored; they will be met again.
        """
        if not self.quiet:
            return False
        sweep = self._begin()
        if sweep is None:
            return False
        self._sweep = None  # if this fails the layer is begun again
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
        """Whether no log has come for a while."""
        if self._wal_arrived():
            self._indexed, self._since = self._index.indexed, time.monotonic()
        return self._index.frozen is None and time.monotonic() - self._since >= self._quiet_s

    def _wal_arrived(self) -> bool:
        return self._index.indexed != self._indexed

    # --- what ----------------------------------------------------------------------------------

    def _begin(self) -> _Sweep | None:
        """The layer to go on with."""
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
        """Make what one commit takes, unless log comes; whether that was the layer's last."""
        hits = 0
        self._throttle.begin()
        while len(self._rows) < IMAGES_PER_COMMIT and hits < _PAGES_PER_COMMIT:
            if self._wal_arrived():
                return False
            try:
                looked = self._run_slice(sweep)
            except CorruptData as error:
                _log.error("layer cannot be settled", error=error.message)
                return True
            if looked is None:
                return True
            hits += looked
            await self._throttle.pause()
        return False

    def _run_slice(self, sweep: _Sweep) -> int | None:
        """Work for one turn, a page at least; the pages looked at, None if there are no more.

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
        """The way to a page that needs a version. `entry`: its last one in this layer."""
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
            return None  # whoever asks for the page is told
        return chain if chain.length else None  # without: it was cut off and is there again

    def _replay(self, view: IndexView, chain: RedoChain) -> RedoChain | None:
        """A few records on; None at the end."""
        try:
            self._materializer.replay(chain, RECORDS_PER_SLICE)
        except BorealError as error:
            _log.error("page cannot be made", page=str(chain.page), error=error.message)
            return None
        if not chain.complete:
            return chain
        self._rows.append(image_row(chain.key, chain.end, chain.content, self._index.page_format))
        last = view.image(chain.key, view.indexed)
        if last is not None and self._is_redundant(view, chain.page, last):
            self._redundant.append(last.key)
        return None

    def _is_redundant(self, view: IndexView, page: PageKey, last: PageImage) -> bool:
        """Whether the page's last version may go once it has a newer one.

        Above the lowest LSN that is served, a version only saves work: what it was made from is
        there (see PageIndex).
        """
        if last.lsn <= self._index.lowest:
            return False
        origin = view.origin(page, view.indexed)
        if last.lsn <= origin.since:
            return False  # of the page's former life
        before = view.image(page_key(page), last.lsn - 1)
        since = origin.since if before is None else max(before.lsn, origin.since)
        return len(view.entries(page, since, view.indexed)) <= self._chain_records
