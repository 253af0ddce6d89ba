"""A sealed layer: the page index of one range of WAL, in an immutable file.

    head     magic, begin, end, counts, where the rest is; CRC
    blocks   up to 64 pages each: CRC, their keys, where each one's entries end, the entries
    index    the first key of each block and where the block begins; a filter; CRC

Pages are in key order. Looking a page up is a probe of the filter in memory (one page in ten or
so passes that is not there), a bisection in memory, and one read of about 2 KiB, which is checked
against its CRC. In memory a layer takes about 250 KiB besides an open file.
"""

from __future__ import annotations

import os
import struct
from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import google_crc32c

from boreal.errors import CorruptData, DamagedIndex
from boreal.system.files import sync_directory
from boreal.types import Lsn
from storage_node.index.entries import PAGE_KEY_BYTES
from storage_node.index.layer import OpenLayer
from storage_node.index.page_table import LISTED, address_of

_MAGIC = b"BORLAYR1"
_HEAD = struct.Struct("<8sQQIIIII")
"""The layout of a layer file's head: magic, begin LSN, end LSN, the numbers of pages, entries and
blocks, the size of all blocks, and the size of the filter.
"""
_CRC = struct.Struct("<I")
_BLOCK_HEAD = struct.Struct("<II")
"""The layout of a block's head: the CRC of the rest of the block, and its number of pages."""
_ENTRY = struct.Struct("<Q")
_KEY = struct.Struct(f"{PAGE_KEY_BYTES}s")
_NATIVE = struct.Struct("QQPiIIII0Q")
"""The layout of `struct sealed`, C's view of a layer (boreal/engines/postgres/native/chains.c)."""
_PAGES_PER_BLOCK: Final = 64  # as in boreal/engines/postgres/native/table.h
_FILTER_BITS_PER_PAGE = 8
SUFFIX: Final = ".layer"


class PageEntries(NamedTuple):
    """One page's key and its index entries in a layer."""

    key: bytes
    """The page's key, as storage_node.index.entries.page_key encodes it."""
    entries: tuple[int, ...]


def layer_path(directory: Path, begin: Lsn, end: Lsn) -> Path:
    """The path of the layer file that indexes the WAL in [begin, end)."""
    return directory / f"{begin:016X}-{end:016X}{SUFFIX}"


class LayerImage:
    """The contents of the file for an in-memory index layer that is being sealed, ready to be
    written.

    C builds them in any thread, while other threads read the layer.
    """

    def __init__(self, layer: OpenLayer) -> None:
        self._layer = layer
        self.listed = layer.pages.listed()
        """The key and newest entry of each of the layer's pages, as `PageTable.listed` returns
        them.
        """
        self._pages = len(self.listed) // LISTED.size
        self._count = -(-self._pages // _PAGES_PER_BLOCK)
        """The number of blocks in the layer file."""
        self._blocks = bytearray(
            self._count * _BLOCK_HEAD.size
            + self._pages * (PAGE_KEY_BYTES + 4)
            + layer.pages.entry_count * _ENTRY.size
        )
        self._filter_bytes = (1 << max(self._pages * _FILTER_BITS_PER_PAGE, 64).bit_length()) // 8
        self._index = bytearray(self._count * (PAGE_KEY_BYTES + 4) + self._filter_bytes)
        layer.pages.lay_out(self.listed, self._blocks, self._index)

    def write(self, directory: Path) -> Path:
        """Write the layer file durably into `directory`, and return its path.

        After an OSError the file may be partial, but nothing refers to it.
        """
        path = layer_path(directory, self._layer.begin, self._layer.end)
        self.write_to(path)
        sync_directory(directory)
        return path

    def write_to(self, path: Path) -> None:
        """Write the layer file to `path` and sync it, without syncing the directory."""
        layer = self._layer
        head = _HEAD.pack(
            _MAGIC,
            layer.begin,
            layer.end,
            self._pages,
            layer.pages.entry_count,
            self._count,
            len(self._blocks),
            self._filter_bytes,
        )
        index = bytes(self._index)
        with path.open("wb") as file:
            file.write(_CRC.pack(google_crc32c.value(head)) + head)
            file.write(self._blocks)
            file.write(_CRC.pack(google_crc32c.value(index)) + index)
            file.flush()
            os.fsync(file.fileno())


class SealedLayer:
    """An immutable index layer file, open for reading."""

    def __init__(self, path: Path, *, verify: bool = True) -> None:
        """Open a layer file, and check all its blocks if `verify` is set.

        Raises CorruptData if it is damaged or incomplete.
        """
        self.path = path
        self.on_damage: Callable[[SealedLayer], None] = lambda _layer: None
        """A callback that is called whenever a read finds the file damaged."""
        self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            self._read_index()
            self._cached = (-1, b"")
            if verify:
                for number in range(len(self._firsts)):
                    self._block(number)
        except CorruptData:
            self.close()
            raise

    def entries(self, key: bytes, crc: int) -> tuple[int, ...]:
        """The index entries of the page with this key, ascending. `crc` is the CRC-32C of the key.

        Raises CorruptData if the block that holds them is damaged.
        """
        bit = crc & self._filter_mask
        if not self._filter[bit >> 3] >> (bit & 7) & 1:
            return ()
        number = bisect_right(self._firsts, key) - 1
        if number < 0:
            return ()
        block = self._block(number)
        count = int.from_bytes(block[4:8], "little")
        keys_end = _BLOCK_HEAD.size + count * PAGE_KEY_BYTES
        at = block.find(key, _BLOCK_HEAD.size, keys_end)
        while at >= 0 and (at - _BLOCK_HEAD.size) % PAGE_KEY_BYTES:
            at = block.find(key, at + 1, keys_end)
        if at < 0:
            return ()
        return _entries_of(block, count, (at - _BLOCK_HEAD.size) // PAGE_KEY_BYTES)

    def all(self) -> Iterator[PageEntries]:
        """Yield every page of the layer with its entries, in key order."""
        for number in range(len(self._firsts)):
            block = self._block(number)
            count = int.from_bytes(block[4:8], "little")
            for place in range(count):
                at = _BLOCK_HEAD.size + place * PAGE_KEY_BYTES
                key = block[at : at + PAGE_KEY_BYTES]
                yield PageEntries(key, _entries_of(block, count, place))

    def page_keys(self) -> Iterator[bytes]:
        """Yield the key of every page of the layer, in order."""
        for number in range(len(self._firsts)):
            block = self._block(number)
            keys_end = _BLOCK_HEAD.size + int.from_bytes(block[4:8], "little") * PAGE_KEY_BYTES
            yield from [key for (key,) in _KEY.iter_unpack(block[_BLOCK_HEAD.size : keys_end])]

    def pages_before(self, key: bytes) -> int:
        """Estimate how many of the layer's pages have a lower key: never too many, and without
        I/O.
        """
        return max(bisect_right(self._firsts, key) - 1, 0) * _PAGES_PER_BLOCK

    def counts(self) -> Iterator[tuple[bytes, int]]:
        """Yield the key and the number of entries of every page of the layer, in key order."""
        for number in range(len(self._firsts)):
            block = self._block(number)
            count = int.from_bytes(block[4:8], "little")
            keys_end = _BLOCK_HEAD.size + count * PAGE_KEY_BYTES
            before = 0
            for place, end in enumerate(struct.unpack_from(f"<{count}I", block, keys_end)):
                at = _BLOCK_HEAD.size + place * PAGE_KEY_BYTES
                yield block[at : at + PAGE_KEY_BYTES], end - before
                before = end

    def replace_file(self, path: Path) -> None:
        """Replace the layer's file with the intact copy at `path`.

        Raises DamagedIndex if the copy is a different layer.
        """
        with closing(SealedLayer(path, verify=False)) as copy:
            if copy._index != self._index:  # noqa: SLF001
                raise DamagedIndex(f"the WAL does not yield the layer {self.path} again")
            path.replace(self.path)
            os.dup2(copy._descriptor, self._descriptor, inheritable=False)  # noqa: SLF001
        sync_directory(self.path.parent)

    def close(self) -> None:
        """Close the layer file."""
        os.close(self._descriptor)

    def _read_index(self) -> None:
        size = os.fstat(self._descriptor).st_size
        head = self._read(0, _CRC.size + _HEAD.size)
        magic, begin, end, self.pages, self.entry_count, blocks, data_bytes, filter_bytes = (
            _HEAD.unpack_from(head, _CRC.size)
        )
        if magic != _MAGIC or google_crc32c.value(head[4:]) != _CRC.unpack_from(head)[0]:
            raise self.damaged("its head")
        self.begin, self.end = Lsn(begin), Lsn(end)
        self._data_at = len(head)
        index_at = len(head) + data_bytes
        index = self._read(index_at, max(size - index_at, 0))
        if len(index) != _CRC.size + blocks * (PAGE_KEY_BYTES + 4) + filter_bytes or (
            google_crc32c.value(index[4:]) != _CRC.unpack_from(index)[0]
        ):
            raise self.damaged("its index")
        keys_end = _CRC.size + blocks * PAGE_KEY_BYTES
        self._firsts = [
            index[at : at + PAGE_KEY_BYTES] for at in range(_CRC.size, keys_end, PAGE_KEY_BYTES)
        ]
        self._offsets = array("I", index[keys_end : keys_end + 4 * blocks])
        self._offsets.append(data_bytes)
        self._index = array("B", index[_CRC.size :])
        self._filter = memoryview(self._index)[len(self._index) - filter_bytes :]
        self._filter_mask = filter_bytes * 8 - 1
        self.native = _NATIVE.pack(
            *(begin, end, address_of(self._index), self._descriptor),
            *(blocks, self._data_at, data_bytes, self._filter_mask),
        )
        """The layer packed as C's `struct sealed`; valid until the layer is closed."""

    def _block(self, number: int) -> bytes:
        cached, block = self._cached
        if cached == number:
            return block
        begin, end = self._offsets[number], self._offsets[number + 1]
        block = self._read(self._data_at + begin, end - begin)
        if google_crc32c.value(block[4:]) != _CRC.unpack_from(block)[0]:
            raise self.damaged(f"block {number}")
        self._cached = (number, block)
        return block

    def _read(self, at: int, length: int) -> bytes:
        try:
            data = os.pread(self._descriptor, length, at)
        except OSError as error:
            raise self.damaged(f"byte {at}, which cannot be read ({error.strerror})") from error
        if len(data) != length:
            raise self.damaged(f"its end: it has fewer than {at + length} bytes")
        return data

    def damaged(self, what: str) -> DamagedIndex:
        """Call `on_damage`, and return the error to raise for damage at the part `what` of the
        file.
        """
        self.on_damage(self)
        return DamagedIndex(
            f"the page index in {self.path} is damaged at {what}; the storage node rebuilds it "
            "from the WAL"
        )


def _entries_of(block: bytes, count: int, place: int) -> tuple[int, ...]:
    ends_at = _BLOCK_HEAD.size + count * PAGE_KEY_BYTES
    begin = int.from_bytes(block[ends_at + 4 * place - 4 : ends_at + 4 * place], "little")
    end = int.from_bytes(block[ends_at + 4 * place : ends_at + 4 * place + 4], "little")
    if place == 0:
        begin = 0
    return struct.unpack_from(f"<{end - begin}Q", block, ends_at + 4 * count + 8 * begin)
