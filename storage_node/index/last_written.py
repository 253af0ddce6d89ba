"""Up to where sealed layers may tell of a page: most pages have a version that is newer than that.

A table in memory has a mark for each page. Pages that share a slot are looked for in vain, and
never missed. Without it each read of a page would cost a probe of every layer since the page's last
version, and what `--history-size` keeps is many.

An extent of 256 blocks is found by its hash, and its marks lie side by side. So a scan reads them
as one slice, and a small volume touches little of the table.
"""

from __future__ import annotations

import ctypes
import mmap
from typing import Final

import google_crc32c

from boreal import libraries
from boreal.types import Lsn
from storage_node.index.page_table import LISTED
from storage_node.shared_state import mapped_address

_EXTENT_BLOCKS: Final = 256
"""Their keys differ in the last byte only."""
_EXTENTS: Final = 4093
"""A prime. Eight mebibytes a volume, of which only what is written to takes memory."""


def _slot_of(key: bytes) -> int:
    """Where the mark is of the page with this key; as in boreal/engines/postgres/native/layer.c."""
    crc: int = google_crc32c.value(key[:-1])
    return crc % _EXTENTS * _EXTENT_BLOCKS + key[-1]


class LastWrittenLsns:
    """For one volume."""

    def __init__(self, unmarked_to: Lsn) -> None:
        """Nothing is known yet of layers that end at or below `unmarked_to`."""
        table = mmap.mmap(-1, 8 * _EXTENTS * _EXTENT_BLOCKS, mmap.MAP_PRIVATE)
        self._marks = memoryview(table).cast("Q")
        self._address = ctypes.c_void_p(mapped_address(table))
        self.unmarked_to = unmarked_to

    def mark(self, listed: bytes) -> None:
        """A layer has these pages, each LISTED. Before it is read from, and by one thread only."""
        count = ctypes.c_size_t(len(listed) // LISTED.size)
        libraries.load("boreal_native").boreal_mark(
            self._address, ctypes.c_uint32(_EXTENTS), listed, count
        )

    def bound(self, key: bytes) -> int:
        """All sealed entries of the page are below this LSN."""
        return max(self._marks[_slot_of(key)], self.unmarked_to)

    def bounds(self, fork: bytes, blocks: range) -> list[int]:
        """The same for each of these blocks of the fork with this key."""
        found: list[int] = []
        while (block := blocks.start + len(found)) < blocks.stop:
            slot = _slot_of(fork + block.to_bytes(4, "big"))
            count = min(_EXTENT_BLOCKS - block % _EXTENT_BLOCKS, blocks.stop - block)
            found += self._marks[slot : slot + count].tolist()
        return [max(each, self.unmarked_to) for each in found] if self.unmarked_to else found
