"""Page reads in C (native_reader.c) for the common case, used by Python and by the read thread.

C does the index lookups, decryption, checksums, decompression and redo. It does not know the
relation metadata, so Python publishes a *view*: the layers, the open WAL files, how far ingest has
come, and *extents*. An extent is a range of blocks that Python has found to exist, with the origin
that they share. A read that the view does not cover makes Python publish a new one.

Why a view yields the right pages, whatever Python does meanwhile:

1. The past does not change, and a view serves no LSN beyond what was indexed when it was published.
   Its extents carry over to the next view only if no truncation, drop or copy was indexed since.
2. An extent covers readable LSNs only. The view is withdrawn before any LSN stops being readable,
   and withdrawing waits for the read in progress. So no image that a read needs is deleted.
3. The view is also withdrawn before a layer or a WAL file is closed, and when a new layer begins.
4. The stores' snapshots are renewed before Python acts on a commit. So once a layer is gone, the
   images that replace it are visible.
"""

from __future__ import annotations

import ctypes
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from ctypes import c_char_p, c_int, c_uint32, c_uint64, c_void_p
from enum import IntEnum
from typing import Any, Final, NamedTuple

from boreal.engines.native_redo import BatchRedo, Run
from boreal.system import libraries
from boreal.types import BlockNumber, Lsn, PageKey, RelationFork
from storage_node.index.chains import Query
from storage_node.index.image_store import ImageStore
from storage_node.index.imported_pages import PageStore
from storage_node.index.index_view import IndexView
from storage_node.index.ingest import Ingest
from storage_node.index.native_store import NativeStore
from storage_node.index.page_index import PageIndex
from storage_node.index.page_table import address_of
from storage_node.index.stored_run import StoredRun
from storage_node.log.log_reader import LogReader
from storage_node.native_cipher import cipher_address
from storage_node.pages.read_stats import ReadStats
from storage_node.shared_state import SharedState

MAX_EXTENTS: Final = 1024
"""The most extents (block ranges with a common origin) that are published to C before their list is
cleared. C searches them one by one.
"""
_MAX_PAGES: Final = 64
_OPEN_ENDED: Final = 2**64 - 1
_FORK: Final = struct.Struct("=4I")
_EXTENT: Final = struct.Struct("=6I4Q")


class _Outcome(IntEnum):
    """The result of a read in C: `enum outcome` in the C source."""

    SERVED = 0
    VIEW_OUTDATED = 1
    DECLINED = 2


class _OriginPage(IntEnum):
    """A page's contents before any WAL is applied to it: C's `enum origin_page`."""

    ZEROS = 0
    INITIAL = 1
    OTHER = 2


class _Extent(NamedTuple):
    """A range of existing blocks with a common origin: C's `struct extent`, without its fork."""

    first_block: int
    end_block: int
    first_lsn: int
    last_lsn: int
    origin: int
    origin_page: _OriginPage


class _View(ctypes.Structure):
    """The layers, WAL files, stores and extents from which C reads pages: its `struct view`."""

    _fields_ = (
        ("layers", Query),
        ("wal", Run),
        *((name, c_void_p) for name in ("cipher", "redo", "images", "imports", "parent")),
        ("parent_lsn", c_uint64),
        ("shared", c_void_p),
        *((name, c_uint64) for name in ("generation", "reached")),
        ("extents", c_char_p),
        *((name, c_uint32) for name in ("extent_count", "page_bytes")),
    )


class Parent(NamedTuple):
    """A branch's initial pages: those of another volume at an LSN that is pinned there."""

    reader: NativeReader | None
    """The parent volume's reader; None if C cannot read that volume."""
    lsn: Lsn


class NativeReader:
    """Reads one volume's pages in C, and publishes the metadata for it. Event loop thread only."""

    def __init__(
        self,
        *,
        index: PageIndex,
        ingest: Ingest,
        log: LogReader,
        shared: SharedState,
        redo: BatchRedo | None,
        stats: ReadStats,
        initial: PageStore | Parent,
    ) -> None:
        """Set up the reader. Its stores and WAL files are opened at the first read."""
        self._index = index
        self._ingest = ingest
        self._log = log
        self._shared = shared
        self._redo = redo
        self._stats = stats
        self._initial = initial
        self.is_open = True
        self._reader = (c_void_p * 2)(None, ctypes.addressof(stats.native))
        self.address = ctypes.addressof(self._reader)
        """The address of C's `struct native_reader`, valid for as long as this object exists."""
        self._read = _function("read", c_int, c_char_p, c_void_p, c_uint32, c_uint64, c_void_p)
        self._replace_view = _function("publish", None, c_void_p)
        self._stores: dict[ImageStore, NativeStore] = {}
        self._published: tuple[object, ...] = ()
        """The `_View` from which C reads pages, and the objects that own the memory to which it
        points.
        """
        self._extents: dict[tuple[RelationFork, int, int, int], bytes] = {}
        self._new_origins = 0
        """The open layer's `RelationMetadata.new_origins` when the extents were found."""
        index.on_change = log.on_close = self._withdraw

    def read(self, fork: RelationFork, blocks: Sequence[int], lsn: Lsn) -> StoredRun | None:
        """Read the pages of these ascending blocks as of `lsn`.

        Returns None if a block does not exist, or if C leaves the read to Python.
        """
        if not self.is_open or not 0 < len(blocks) <= _MAX_PAGES:
            return None
        run, numbers = StoredRun(len(blocks), self._page_bytes), array("I", blocks)
        pages = ctypes.byref(ctypes.c_char.from_buffer(run.pages))
        arguments = self.address, _FORK.pack(*fork), address_of(numbers), len(blocks), lsn, pages
        outcome = self._read(*arguments)
        if outcome == _Outcome.VIEW_OUTDATED and self._cover(fork, blocks, lsn):
            outcome = self._read(*arguments)
        if outcome != _Outcome.SERVED:
            return None
        run.present[:] = b"\1" * len(blocks)
        return run

    def use_initial_pages(self, initial: PageStore) -> None:
        """Read the pages with which the volume began from `initial` from now on."""
        self._withdraw()
        self._initial = initial

    def close(self) -> None:
        """Stop serving reads. Call it before closing any object that the constructor was given."""
        self.is_open = False
        self._withdraw()

    @property
    def _page_bytes(self) -> int:
        return self._index.page_format.page_bytes

    def _withdraw(self) -> None:
        if self._published:
            self._replace_view(self.address, None)
        self._published, self._extents = (), {}

    def _cover(self, fork: RelationFork, blocks: Sequence[int], lsn: Lsn) -> bool:
        """Publish to C the metadata that it needs to read these ascending blocks at `lsn`; return
        False if C cannot read them.
        """
        index, initial = self._index, self._initial
        if not (self.is_open and index.is_readable(lsn) and lsn <= self._ingest.reached):
            return False
        with index.view() as view:
            if blocks[-1] >= view.fork_at(fork, lsn).blocks:
                return False
            extents = list(self._find_extents(view, fork, blocks, lsn))
        self._publish(fork, extents)
        if isinstance(initial, Parent) and initial.reader is not None:
            ends = (x.end_block for x in extents if x.origin_page is _OriginPage.INITIAL)
            if inherited := blocks[: bisect_left(blocks, max(ends, default=0))]:
                initial.reader._cover(fork, inherited, initial.lsn)  # noqa: SLF001
        return True

    def _find_extents(
        self, view: IndexView, fork: RelationFork, blocks: Sequence[int], lsn: Lsn
    ) -> Iterator[_Extent]:
        """Yield the block ranges with a common origin that contain these ascending blocks, which
        must exist at `lsn`.
        """
        state, initial_blocks = view.fork_at(fork, lsn), self._initial_size(fork)
        # Between a pinned point and the lowest readable LSN, nothing is readable.
        is_current = lsn >= self._index.lowest
        is_current = is_current and view.fork_at(fork, view.indexed).origin == state.origin

        def start_of(block: int) -> tuple[int, bool]:
            """The LSN of a block's origin, and whether the block is past the initial pages.

            The result rises with the block, since a truncation also removes all later blocks.
            """
            origin = view.origin(PageKey(fork, BlockNumber(block)), lsn)
            return origin.since, origin.imported and block >= initial_blocks

        end = 0
        for block in blocks:
            if block < end:
                continue
            first = bisect_left(range(block), start_of(block), key=start_of)
            end = bisect_right(range(state.blocks), start_of(block), block, key=start_of)
            origin = view.origin(PageKey(fork, BlockNumber(block)), lsn)
            page = _OriginPage.ZEROS if origin.source is None else _OriginPage.OTHER
            if origin.imported and block < initial_blocks:
                page = _OriginPage.INITIAL
            yield _Extent(first, end, lsn, _OPEN_ENDED if is_current else lsn, origin.since, page)

    def _initial_size(self, fork: RelationFork) -> int:
        """The fork's number of initial pages; 2**64 - 1 if C cannot read the parent."""
        if isinstance(self._initial, PageStore):
            return self._initial.size(fork)
        parent, lsn = self._initial
        if parent is None or not parent.is_open or not parent._index.is_readable(lsn):  # noqa: SLF001
            return _OPEN_ENDED
        with parent._index.view() as view:  # noqa: SLF001
            return view.fork_at(fork, lsn).blocks

    def _publish(self, fork: RelationFork, extents: Sequence[_Extent]) -> None:
        """Publish the present index layers and WAL files to C, and add `extents` to the block
        ranges that it can read.
        """
        index, initial = self._index, self._initial
        files = self._log.open_files()  # first, because it may withdraw the view
        new_origins = index.layer.metadata.new_origins
        if new_origins != self._new_origins or len(self._extents) + len(extents) > MAX_EXTENTS:
            self._extents, self._new_origins = {}, new_origins
        for extent in extents:
            key = fork, extent.first_block, extent.end_block, extent.last_lsn
            packed = _EXTENT.pack(*fork, *extent)
            known = self._extents.get(key, packed)
            self._extents[key] = min(known, packed, key=_EXTENT.unpack)  # the earlier first LSN
        search = index.chain_search
        view = _View(
            layers=search.query(),
            wal=Run(
                log_count=len(files.descriptors),
                logs=files.descriptors,
                segment=files.start,
                reader=files.reader,
            ),
            cipher=cipher_address(index.images.format.cipher),
            images=self._address_of(index.images),
            shared=self._shared.address,
            generation=self._log.generation,
            reached=self._ingest.reached,
            extents=b"".join(self._extents.values()),
            extent_count=len(self._extents),
            page_bytes=self._page_bytes,
        )
        if self._redo is not None:
            view.redo, view.wal.variant = (
                ctypes.cast(self._redo.function, c_void_p),
                self._redo.variant,
            )
        if isinstance(initial, PageStore):
            view.imports = self._address_of(initial.images)
        elif initial.reader is not None:
            view.parent, view.parent_lsn = initial.reader.address, initial.lsn
        self._replace_view(self.address, ctypes.addressof(view))
        self._published = view, search, files

    def _address_of(self, store: ImageStore) -> int:
        if store not in self._stores:
            self._stores[store] = NativeStore(store)
        return self._stores[store].address


def _function(name: str, result: Any, *arguments: Any) -> Any:
    """Bind the C function `boreal_reader_NAME`.

    Its calls keep the GIL, because getting that back could take far longer than they do.
    """
    prototype = ctypes.PYFUNCTYPE(result, c_void_p, *arguments)
    return prototype((f"boreal_reader_{name}", libraries.load("boreal_pages")))
