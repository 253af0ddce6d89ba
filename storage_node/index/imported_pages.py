"""The imported pages: a volume's initial contents.

They have their own LMDB. An import is valid once its marker file, `imports.seal`, is durable; after
that nothing is written. Each page is stored with a CRC-32C of its key and contents, checked on
every read. In an encrypted volume the pages are encrypted (boreal.encryption).
"""

from __future__ import annotations

import mmap
import os
import shutil
import struct
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import google_crc32c
import lmdb
import psutil

from boreal.encryption import NO_CIPHER, VolumeCipher
from boreal.engines.interface import PageFormat
from boreal.errors import (
    CorruptData,
    DiskFull,
    Internal,
    MalformedRequest,
    NotMaterializable,
    UnknownVolume,
)
from boreal.types import BlockNumber, Lsn, PageKey, RelationFork
from storage_node.disk import raising_disk_full, sync_directory
from storage_node.index.entries import fork_key, fork_of_key, page_key
from storage_node.index.stored_run import StoredRun

_PAGE_HEAD = struct.Struct("<IHH")
"""CRC, hole offset, hole length."""
_FORK_VALUE = struct.Struct("<II")
"""CRC, size in blocks."""
_MARKER = struct.Struct("<IQQQ")
"""CRC, import LSN, forks, pages."""


_LEFT_OUT = b"-"
"""Stored in place of a page that the source could not materialize."""
_ZEROS = bytes(32 * 1024)
"""The largest page."""
_MAX_GAP_BLOCKS = 65_536
_ADDRESS_SPACE_BYTES = 120 << 40
"""Linux gives a process 128 TiB; other mappings make some of it unusable."""


def map_bytes(directory: Path) -> int:
    """The LMDB map size for a directory, at most the size of its disk.

    A process opens one or two maps for each of hundreds of volumes. So each gets 1/128 of the
    remaining address space (960 GiB for the first, 40 GiB for the 400th), and at least twice its
    current size.
    """
    left = _ADDRESS_SPACE_BYTES - psutil.Process().memory_info().vms
    present = sum(file.stat().st_size for file in directory.glob("data.mdb"))
    wanted = min(max(left // 128, 2 * present), shutil.disk_usage(directory).total)
    return wanted - wanted % mmap.PAGESIZE


@dataclass(frozen=True, slots=True, kw_only=True)
class Imported:
    """A complete import: indexing starts at `lsn`, with forks of these sizes."""

    lsn: Lsn
    forks: tuple[tuple[RelationFork, int], ...]


class PageStore:
    """The imported pages of one volume, in `directory`.

    Invariant: `imported` is None until `finish` has made the import durable, and fixed afterwards.
    """

    def __init__(
        self, directory: Path, page_format: PageFormat, cipher: VolumeCipher = NO_CIPHER
    ) -> None:
        """Open the store. An unfinished import is ignored."""
        self._cipher = cipher
        self.page_bytes, self._free_space, self._sparse = page_format
        self.directory = directory
        self._path = directory / "imports"
        self._marker_path = directory / "imports.seal"
        self._environment: Any = None
        self._closed = False
        self._sizes: dict[RelationFork, int] = {}
        self._page_count = 0
        self._imported: Imported | None = None
        if self._marker_path.exists():
            self._open_environment()
            self._imported = self._read_marker()

    @property
    def imported(self) -> Imported | None:
        """The import, once it is complete."""
        return self._imported

    @property
    def open(self) -> bool:
        """Whether it has not been closed."""
        return not self._closed

    @property
    def page_count(self) -> int:
        """Pages imported so far."""
        return self._page_count

    def begin(self) -> None:
        """Start an import, dropping what an earlier, unfinished one left."""
        if self._imported is not None:
            raise Internal("a complete import cannot be restarted")
        self._close_environment()
        shutil.rmtree(self._path, ignore_errors=True)
        self._sizes, self._page_count = {}, 0
        self._open_environment()

    def add(self, fork: RelationFork, first_block: int, pages: bytes) -> None:
        """Add whole pages to a fork. With no pages, this still creates the fork."""
        if self._sparse:
            self._fill_gap(fork, first_block)
        rows, prefix, size = [], fork_key(fork), self.page_bytes
        for block, at in enumerate(range(0, len(pages), size), first_block):
            key, page = prefix + block.to_bytes(4, "big"), pages[at : at + size]
            rows.append((key, pack_page(key, page, self._free_space(page))))
        self._add(fork, first_block, rows)

    def leave_out(self, fork: RelationFork, block: int) -> None:
        """Mark a page as not materializable."""
        if self._sparse:
            self._fill_gap(fork, block)
        self._add(fork, block, [(page_key(PageKey(fork, BlockNumber(block))), _LEFT_OUT)])

    def _fill_gap(self, fork: RelationFork, end: int) -> None:
        """Store zeros up to block `end`, a few bytes each. A missing page then always is damage."""
        gap = range(self._sizes.get(fork, 0), end)
        if len(gap) > _MAX_GAP_BLOCKS:
            raise MalformedRequest(f"the import leaves out {len(gap)} pages in a row of {fork}")
        if gap:
            keys = (page_key(PageKey(fork, BlockNumber(block))) for block in gap)
            zeros = bytes(self.page_bytes)
            self._add(fork, gap.start, [(key, pack_page(key, zeros)) for key in keys])

    def _add(
        self, fork: RelationFork, first_block: int, rows: Sequence[tuple[bytes, bytes]]
    ) -> None:
        if self._closed:
            raise UnknownVolume("the volume was dropped during its import")
        count = len(rows)
        if self._cipher.encrypted:
            rows = [(key, self._cipher.encrypt(stored, _aad(key))) for key, stored in rows]
        with _raising_disk_full(), self._environment.begin(write=True) as transaction:
            transaction.cursor(self._pages).putmulti(rows)
            self._sizes[fork] = max(self._sizes.get(fork, 0), first_block + count)
            key = fork_key(fork)
            size = _FORK_VALUE.pack(_crc(key, self._sizes[fork]), self._sizes[fork])
            transaction.put(key, size, db=self._forks)
        self._page_count += count

    def write_back(self) -> None:
        """Write what was added so far to the disk. It may run in a thread, beside `add`."""
        # The volume may have been dropped meanwhile.
        path = self._path / "data.mdb"
        with suppress(FileNotFoundError), raising_disk_full(), path.open("rb") as file:
            os.fdatasync(file.fileno())

    def finish(self, lsn: Lsn) -> Imported:
        """Make the import durable: its pages count as of `lsn`. MalformedRequest if it has gaps."""
        with self._environment.begin() as transaction:
            stored = transaction.stat(self._pages)["entries"]
        if stored != sum(self._sizes.values()):
            raise MalformedRequest(
                f"the import has {stored} pages where its forks have {sum(self._sizes.values())}"
            )
        with _raising_disk_full():
            self._environment.sync(True)
        sync_directory(self._path)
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

    def page(self, page: PageKey) -> bytes | None:
        """An imported page, verified; None past the imported size.

        CorruptData if it is damaged, NotMaterializable if it was left out.
        """
        if page.block >= self._sizes.get(page.relation, 0):
            return None
        key = page_key(page)
        with self._environment.begin(db=self._pages) as transaction:
            stored = transaction.get(key)
        if stored is None:
            raise CorruptData(f"the imported page {page} is missing")
        stored = self._cipher.try_decrypt(stored, _aad(key)) or b""
        if stored == _LEFT_OUT:
            raise NotMaterializable(
                f"{page} could not be materialized on the node it was copied from", lsn=0
            )
        return unpack_page(key, stored, f"the imported page {page}")

    def fill(
        self, run: StoredRun, fork: RelationFork, blocks: Sequence[int], places: Iterable[int]
    ) -> None:
        """Put the imported page `blocks[at]` into the run, for each `at` in `places`.

        A page past the imported size, left out or damaged is skipped: `page` tells which.
        """
        for at in places:
            with suppress(CorruptData, NotMaterializable):
                if (page := self.page(PageKey(fork, BlockNumber(blocks[at])))) is not None:
                    run.put(at, page)

    def close(self) -> None:
        """Close the files."""
        self._closed = True
        self._close_environment()

    def _close_environment(self) -> None:
        if self._environment is not None:
            self._environment.close()
            self._environment = None

    def _open_environment(self) -> None:
        self._path.mkdir(parents=True, exist_ok=True)
        try:
            # `finish` syncs once; a crash before that discards the import anyway.
            self._environment = lmdb.open(
                str(self._path),
                map_size=map_bytes(self._path),
                max_dbs=2,
                sync=False,
            )
            self._pages = self._environment.open_db(b"pages")
            self._forks = self._environment.open_db(b"forks")
        except lmdb.Error as error:
            raise CorruptData(f"the imported pages in {self._path} do not open: {error}") from error

    def _read_marker(self) -> Imported:
        marker = self._marker_path.read_bytes()
        if (
            len(marker) != _MARKER.size
            or google_crc32c.value(marker[4:]) != _MARKER.unpack(marker)[0]
        ):
            raise CorruptData(f"{self._marker_path} is damaged")
        _, lsn, fork_count, self._page_count = _MARKER.unpack(marker)
        with self._environment.begin(db=self._forks) as transaction:
            forks = tuple(_read_forks(transaction.cursor()))
        if len(forks) != fork_count:
            raise CorruptData(f"{self._path} holds {len(forks)} forks of {fork_count}")
        self._sizes = dict(forks)
        return Imported(lsn=Lsn(lsn), forks=forks)


@contextmanager
def _raising_disk_full() -> Iterator[None]:
    try:
        yield
    except (lmdb.DiskError, lmdb.MapFullError) as error:
        raise DiskFull(f"no space on this node's disk for the pages ({error})") from error


def _aad(key: bytes) -> bytes:
    """The associated data under which an imported page is encrypted."""
    return b"imports/" + key


def _read_forks(items: Iterable[tuple[bytes, bytes]]) -> Iterable[tuple[RelationFork, int]]:
    for key, value in items:
        crc, blocks = _FORK_VALUE.unpack(value)
        if crc != _crc(key, blocks):
            raise CorruptData(f"the imported size under {key.hex()} is damaged")
        yield fork_of_key(key), blocks


def _crc(key: bytes, blocks: int) -> int:
    return int(google_crc32c.value(key + blocks.to_bytes(4, "little")))


def pack_page(key: bytes, page: bytes, free_space: tuple[int, int] = (0, 0)) -> bytes:
    """Encode a page for storage: a CRC of key and page, then the page without its hole.

    `free_space` is left out only if it is all zeros. Most 8 KiB pages then fit into two LMDB pages
    instead of three.
    """
    crc = google_crc32c.value(key + page)
    if _ZEROS.startswith(page):
        return _PAGE_HEAD.pack(crc, 0, len(page))
    lower, upper = free_space
    if 0 < lower < upper <= len(page) and _ZEROS.startswith(page[lower:upper]):
        head = _PAGE_HEAD.pack(crc, lower, upper - lower)
        return b"".join((head, page[:lower], memoryview(page)[upper:]))
    return _PAGE_HEAD.pack(crc, 0, 0) + page


def unpack_page(key: bytes, stored: bytes, what: str) -> bytes:
    """Decode `pack_page`'s output. CorruptData, which names `what`, if it is damaged."""
    page = try_unpack_page(key, stored)
    if page is None:
        raise CorruptData(f"{what} does not match its checksum")
    return page


def try_unpack_page(key: bytes, stored: bytes) -> bytes | None:
    """Decode `pack_page`'s output; None if it is damaged. The CRC also covers the length."""
    if len(stored) < _PAGE_HEAD.size:
        return None
    crc, hole_offset, hole_length = _PAGE_HEAD.unpack_from(stored)
    split = _PAGE_HEAD.size + hole_offset
    if split > len(stored):
        return None
    page = b"".join((stored[_PAGE_HEAD.size : split], bytes(hole_length), stored[split:]))
    return page if google_crc32c.extend(google_crc32c.value(key), page) == crc else None
