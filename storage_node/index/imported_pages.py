"""The imported pages: a volume's initial contents.

They have their own store (storage_node.index.image_store), under the page's key. An import is valid
once its marker file, `imports.seal`, is durable; after that only a repair changes a row. Garbage
collection deletes the pages that nothing reads any more (storage_node.pages.sweep).
"""

from __future__ import annotations

import os
import shutil
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import google_crc32c
import lmdb

from boreal.engines.interface import PageFormat
from boreal.errors import (
    CorruptData,
    Internal,
    MalformedRequest,
    NotMaterializable,
    UnknownVolume,
)
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.system.files import sync_directory
from boreal.types import Lsn, PageKey, RelationFork
from storage_node.disk import raising_disk_full, sync_file
from storage_node.index.database import Database, raising_no_space
from storage_node.index.entries import PAGE_KEY_BYTES, fork_key, fork_of_key, page_key
from storage_node.index.image_format import ImageFormat, are_compressed_pages, split_pages
from storage_node.index.image_store import FILES_TABLE, ImageStore
from storage_node.index.stored_run import StoredRun

_PAGES_TABLE = b"pages"
_FORKS_TABLE = b"forks"
_FREED_KEY = b"freed"
"""The main table's row that counts the deleted pages, so that a lost row is still noticed."""
_FORK_VALUE = struct.Struct("<II")
"""The layout of a row of the forks table: a CRC, and the fork's size in blocks."""
_MARKER = struct.Struct("<IQQQ")
"""The layout of the marker file: a CRC, the import LSN, and the numbers of forks and pages."""
_LEFT_OUT = b"-"
"""The marker that is stored in place of a page that the import's source could not materialize."""
LOST = b"lost"
"""The marker that is stored in place of a damaged imported page. The index has images for every LSN
at which the page is still read.
"""
_BATCH_PAGES = 1024
_MAX_GAP_BLOCKS = 65_536


@dataclass(frozen=True, slots=True, kw_only=True)
class Imported:
    """A complete import: indexing starts at `lsn`, with forks of these sizes."""

    lsn: Lsn
    forks: tuple[tuple[RelationFork, int], ...]


class CopiedRun(NamedTuple):
    """A run of consecutive pages of one fork, copied from a peer."""

    fork: RelationFork
    first_block: int
    pages: bytes | None
    """The pages' bytes, or None for one page that the peer could not materialize."""


@dataclass(slots=True)
class _Batch:
    """Pages that were added and are not written yet, with their forks' sizes."""

    rows: list[tuple[bytes, bytes]] = field(default_factory=list)
    sizes: dict[RelationFork, int] = field(default_factory=dict)
    compressed: bool = False


class PageStore:
    """The imported pages of one volume, in `directory`.

    Invariant: `imported` is None until `finish` has made the import durable, and fixed afterwards.
    """

    def __init__(
        self,
        directory: Path,
        page_format: PageFormat,
        cipher: VolumeCipher = NO_CIPHER,
        *,
        readonly: bool = False,
    ) -> None:
        """Open the store. An unfinished import is ignored."""
        self.page_bytes, self._sparse = page_format.page_bytes, page_format.sparse
        self._format = ImageFormat(
            page_bytes=self.page_bytes,
            key_bytes=PAGE_KEY_BYTES,
            cipher=cipher,
            aad_prefix=b"imports/",
        )
        self.directory = directory
        self._path = directory / "imports"
        self._marker_path = directory / "imports.seal"
        self._images: ImageStore | None = None
        self._written_back = 1
        """The number of the first image file that `write_back` may not have synced in full."""
        self._closed = False
        self._sizes: dict[RelationFork, int] = {}
        self._page_count = 0
        self._batch: _Batch | None = None
        self._imported: Imported | None = None
        if self._marker_path.exists():
            self._open_images(sync=True, readonly=readonly)
            try:
                self._imported = self._read_marker()
                if not readonly:
                    self.images.recover()
            except BaseException:
                self.close()
                raise

    @property
    def images(self) -> ImageStore:
        """The image store of an import that has begun. Raises UnknownVolume once it is closed."""
        if self._images is None:
            raise UnknownVolume("the volume was dropped")
        return self._images

    def writable(self) -> ImageStore:
        """Make all later commits of a complete import's image store durable, and return that
        store.
        """
        self.images.database.enable_sync()
        return self.images

    @property
    def imported(self) -> Imported | None:
        """The LSN and fork sizes of the import; None until it is complete."""
        return self._imported

    @property
    def open(self) -> bool:
        """Whether the page store has not been closed yet."""
        return not self._closed

    @property
    def page_count(self) -> int:
        """The number of pages imported so far."""
        return self._page_count

    def begin(self, *, resumable: bool = False) -> None:
        """Start an import, dropping what an earlier, unfinished one left.

        A resumable one is written by `append`, any other by `add` and `leave_out`.
        """
        if self._closed:
            raise UnknownVolume("the volume was dropped")
        if self._imported is not None:
            raise Internal("a complete import cannot be restarted")
        self._close_images()
        shutil.rmtree(self._path, ignore_errors=True)
        self._sizes, self._page_count, self._written_back = {}, 0, 1
        # Otherwise `finish` syncs once; a crash before that discards the import anyway.
        self._open_images(sync=resumable)
        with (
            raising_no_space(self.directory),
            self.images.database.begin(write=True) as transaction,
        ):
            self.images.create(transaction)
        if resumable:
            sync_directory(self._path)
            sync_directory(self.directory)

    def resume(self) -> dict[RelationFork, int]:
        """Reopen an unfinished, resumable import; return how many blocks of each fork it has."""
        self._close_images()
        self._open_images(sync=True)
        self.images.recover()
        database = self.images.database
        with database.begin() as transaction:
            self._sizes = dict(_read_forks(transaction.cursor(database.tables[_FORKS_TABLE])))
        self._page_count = sum(self._sizes.values())
        return dict(self._sizes)

    async def append(self, runs: Sequence[CopiedRun]) -> None:
        """Durably add runs of pages, each at the end of its fork. After an error, call `resume`."""
        images, sizes = self.images, dict[RelationFork, int]()
        rows: list[tuple[bytes, bytes]] = []
        for fork, first_block, pages in runs:
            if first_block != sizes.get(fork, self._sizes.get(fork, 0)):
                raise Internal(f"the copy of {fork} does not go on at block {first_block}")
            contents = [_LEFT_OUT] if pages is None else split_pages(pages, self.page_bytes)
            sizes[fork] = end = first_block + len(contents)
            rows += zip(_keys(fork_key(fork), range(first_block, end)), contents, strict=True)
        with raising_no_space(self.directory):
            await images.database.write(lambda: _put(images, rows, sizes))
        self._sizes |= sizes
        self._page_count += len(rows)

    def add(self, fork: RelationFork, first_block: int, pages: bytes) -> None:
        """Add whole pages to a fork. With no pages, this still creates the fork."""
        if self._sparse:
            self._fill_gap(fork, first_block)
        self._add(fork, first_block, split_pages(pages, self.page_bytes))

    def add_compressed(self, fork: RelationFork, first_block: int, pages: Sequence[bytes]) -> None:
        """Add LZ4-compressed pages (ImportPagesRequest.compressed_pages) to a fork.

        Raises MalformedRequest if one does not decompress to a page.
        """
        if not are_compressed_pages(pages, self.page_bytes):
            raise MalformedRequest(
                f"a compressed page from block {first_block} of {fork} on is not the LZ4 block of "
                f"{self.page_bytes} bytes"
            )
        if self._sparse:
            self._fill_gap(fork, first_block)
        self._add(fork, first_block, pages, compressed=True)

    def leave_out(self, fork: RelationFork, block: int) -> None:
        """Add a note in place of a page that the import's source could not materialize."""
        if self._sparse:
            self._fill_gap(fork, block)
        self._add(fork, block, [_LEFT_OUT])

    def _fill_gap(self, fork: RelationFork, end: int) -> None:
        """Extend a fork up to block `end` with zero pages, which take a few bytes each.

        The import thus has no gaps, and a missing page is always an error.
        """
        gap = range(self._sizes.get(fork, 0), end)
        if len(gap) > _MAX_GAP_BLOCKS:
            raise MalformedRequest(f"the import leaves out {len(gap)} pages in a row of {fork}")
        if gap:
            self._add(fork, gap.start, [bytes(self.page_bytes)] * len(gap))

    def _add(
        self,
        fork: RelationFork,
        first_block: int,
        contents: Sequence[bytes],
        *,
        compressed: bool = False,
    ) -> None:
        blocks = range(first_block, first_block + len(contents))
        with self.batch() as batch:
            if contents and compressed != batch.compressed:
                self._write(batch)
                batch.compressed = compressed
            batch.rows += zip(_keys(fork_key(fork), blocks), contents, strict=True)
            batch.sizes[fork] = self._sizes[fork] = max(self._sizes.get(fork, 0), blocks.stop)
            self._page_count += len(contents)
            if len(batch.rows) >= _BATCH_PAGES:
                self._write(batch)

    @contextmanager
    def batch(self) -> Iterator[_Batch]:
        """Buffer the pages added within the block, to store them in few transactions.

        After an error the import must start over with `begin`.
        """
        if self._batch is not None:
            yield self._batch
            return
        self._batch = _Batch()
        try:
            yield self._batch
            self._write(self._batch)
        finally:
            self._batch = None

    def _write(self, batch: _Batch) -> None:
        images = self.images
        if batch.sizes:
            with raising_no_space(self.directory):
                images.database.write_now(
                    lambda: _put(images, batch.rows, batch.sizes, compressed=batch.compressed)
                )
        batch.rows, batch.sizes = [], {}

    def write_back(self) -> None:
        """Sync the pages added so far to the disk. It may run in a thread, concurrently with
        `add`.
        """
        # The volume may have been dropped meanwhile.
        with suppress(FileNotFoundError, UnknownVolume), raising_disk_full():
            files = self.images.files
            while files.path(self._written_back + 1).exists():
                sync_file(files.path(self._written_back))
                self._written_back += 1
            sync_file(files.path(self._written_back))
            sync_file(self._path / "data.mdb")

    def finish(self, lsn: Lsn) -> Imported:
        """Make the import durable, with its pages as of `lsn`. Raises MalformedRequest if it has
        gaps.
        """
        images = self.images
        with images.database.begin() as transaction:
            stored, files = images.count(transaction), images.usage(transaction)
        if stored != sum(self._sizes.values()):
            raise MalformedRequest(
                f"the import has {stored} pages where its forks have {sum(self._sizes.values())}"
            )
        with raising_no_space(self.directory):
            for listed in files:
                sync_file(images.files.path(listed.number))
            images.database.flush()
        for directory in (self._path, self.directory, self.directory.parent):
            sync_directory(directory)
        body = _MARKER.pack(0, lsn, len(self._sizes), self._page_count)[4:]
        scratch = self._marker_path.with_suffix(".new")
        with scratch.open("wb") as file:
            file.write(struct.pack("<I", google_crc32c.value(body)) + body)
            file.flush()
            os.fsync(file.fileno())
        scratch.replace(self._marker_path)
        sync_directory(self._marker_path.parent)
        self._imported = Imported(lsn=lsn, forks=tuple(self._sizes.items()))
        return self._imported

    def size(self, fork: RelationFork) -> int:
        """The number of the fork's imported blocks."""
        return self._sizes.get(fork, 0)

    def page(self, page: PageKey) -> bytes | None:
        """Read and verify an imported page; None past the fork's imported size.

        Raises CorruptData if it is damaged or was freed, or NotMaterializable if it was left out.
        """
        if page.block >= self.size(page.relation):
            return None
        key = page_key(page)
        images = self.images
        with images.database.begin() as transaction:
            location = images.cursor(transaction).get(key)
            if location is None:
                raise CorruptData(f"the imported page {page} is missing")
            stored = images.content(key, location)
        if stored is None:
            raise CorruptData(f"the imported page {page} does not match its checksum")
        if stored == LOST:
            raise CorruptData(f"the imported page {page} was damaged on this node")
        if stored == _LEFT_OUT:
            raise NotMaterializable(
                f"{page} could not be materialized on the node it was copied from", lsn=0
            )
        return stored

    def fill(
        self, run: StoredRun, fork: RelationFork, blocks: Sequence[int], places: Iterable[int]
    ) -> None:
        """Put the imported page `blocks[at]` into the page buffer `run`, for each index `at` in
        `places`.

        A page past the imported size begins as zeros, as each page of a MySQL binlog does. One that
        is left out or damaged is skipped: the method `page` tells which.
        """
        size, wanted = self.size(fork), []
        for at in places:
            if blocks[at] < size:
                wanted.append(at)
            else:
                run.put(at, bytes(self.page_bytes))
        if not wanted:
            return
        place_of = dict(
            zip(_keys(fork_key(fork), map(blocks.__getitem__, wanted)), wanted, strict=True)
        )
        images = self.images
        with images.database.begin() as transaction:
            found = dict(images.cursor(transaction).getmulti(list(place_of)))
            images.fill(
                run, list(map(place_of.__getitem__, found)), list(found), list(found.values())
            )

    async def replace(self, rows: Sequence[tuple[bytes, bytes]]) -> None:
        """Durably replace pages of the complete import with these pages or notes. Raises
        DiskFull.
        """
        images = self.writable()
        images.files.close()  # a file that was lost is created again

        def work() -> None:
            with images.database.begin(write=True) as transaction:
                images.put(transaction, rows)

        with raising_no_space(self.directory):
            await images.database.write(work)
        images.changed.set()

    async def free(self, keys: Sequence[bytes]) -> None:
        """Durably delete the imported pages with these keys, if they still exist. Raises
        DiskFull.
        """
        if self._imported is None or not keys:
            return
        images = self.writable()
        with images.database.begin() as transaction:
            stored = [key for key, _ in images.cursor(transaction).getmulti(keys)]

        def work() -> None:
            with images.database.begin(write=True) as transaction:
                total = _freed_count(transaction) + images.count(transaction)
                images.delete(transaction, stored)
                transaction.put(_FREED_KEY, (total - images.count(transaction)).to_bytes(8))

        if stored:
            await images.database.write(work)
            images.changed.set()

    @property
    def freed_count(self) -> int:
        """How many of the imported pages `free` has deleted."""
        with self.images.database.begin() as transaction:
            return _freed_count(transaction)

    def verify(self) -> None:
        """Check the marker file and the fork sizes of a complete import. Raises CorruptData."""
        if self._imported is None:
            return
        if not self._marker_path.exists():
            raise CorruptData(f"{self._marker_path} is missing")
        if dict(self._read_marker().forks) != dict(self._imported.forks):
            raise CorruptData(f"the imported sizes in {self._path} have changed")

    def close(self) -> None:
        """Close the files."""
        self._closed = True
        self._close_images()

    def _close_images(self) -> None:
        images, self._images = self._images, None
        if images is not None:
            images.close()

    def _open_images(self, *, sync: bool, readonly: bool = False) -> None:
        if not readonly:
            # Never the volume's directory, which a drop may have taken away.
            for directory in (self.directory, self._path):
                directory.mkdir(exist_ok=True)
        names = _PAGES_TABLE, _FORKS_TABLE, FILES_TABLE
        try:
            database = Database(self._path, names, sync=sync, readonly=readonly)
        except lmdb.Error as error:
            raise CorruptData(f"the imported pages in {self._path} do not open: {error}") from error
        self._images = ImageStore(database, _PAGES_TABLE, self._format)

    def _read_marker(self) -> Imported:
        marker = self._marker_path.read_bytes()
        if (
            len(marker) != _MARKER.size
            or google_crc32c.value(marker[4:]) != _MARKER.unpack(marker)[0]
        ):
            raise CorruptData(f"{self._marker_path} is damaged")
        _, lsn, fork_count, self._page_count = _MARKER.unpack(marker)
        database = self.images.database
        if not database.tables.keys() >= {_PAGES_TABLE, _FORKS_TABLE}:
            raise CorruptData(f"{self._path} holds no pages")
        with database.begin() as transaction:
            forks = tuple(_read_forks(transaction.cursor(database.tables[_FORKS_TABLE])))
        if len(forks) != fork_count:
            raise CorruptData(f"{self._path} holds {len(forks)} forks of {fork_count}")
        self._sizes = dict(forks)
        return Imported(lsn=Lsn(lsn), forks=forks)


def _put(
    images: ImageStore,
    rows: Sequence[tuple[bytes, bytes]],
    sizes: Mapping[RelationFork, int],
    *,
    compressed: bool = False,
) -> None:
    """Store pages and their forks' new sizes in one transaction."""
    with images.database.begin(write=True) as transaction:
        images.put(transaction, rows, compressed=compressed)
        forks = images.database.tables[_FORKS_TABLE]
        for fork, size in sizes.items():
            key = fork_key(fork)
            transaction.put(key, _FORK_VALUE.pack(_crc(key, size), size), db=forks)


def _freed_count(transaction: Any) -> int:
    return int.from_bytes(transaction.get(_FREED_KEY, b""))


def _keys(fork: bytes, blocks: Iterable[int]) -> list[bytes]:
    return [fork + block.to_bytes(4, "big") for block in blocks]


def _read_forks(items: Iterable[tuple[bytes, bytes]]) -> Iterable[tuple[RelationFork, int]]:
    for key, value in items:
        crc, blocks = _FORK_VALUE.unpack(value)
        if crc != _crc(key, blocks):
            raise CorruptData(f"the imported size under {key.hex()} is damaged")
        yield fork_of_key(key), blocks


def _crc(key: bytes, blocks: int) -> int:
    return int(google_crc32c.value(key + blocks.to_bytes(4, "little")))
