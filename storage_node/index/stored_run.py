"""A run of consecutive pages, decoded and checked from their images in C.

This is the path of a sequential scan over materialized pages. Python would take 12 µs per page.
"""

from __future__ import annotations

import ctypes
from array import array
from collections.abc import Sequence

from boreal import libraries


class StoredRun:
    """Consecutive pages in one buffer, zeros for missing ones, and a presence flag each."""

    __slots__ = ("_page_bytes", "lsns", "pages", "present")

    def __init__(self, blocks: int, page_bytes: int) -> None:
        self._page_bytes = page_bytes
        self.pages = bytearray(blocks * self._page_bytes)
        self.present = bytearray(blocks)
        self.lsns = array("Q", bytes(8 * blocks))
        """The LSN of each block's image, 0 if it has none. Only `IndexView.images` sets it."""

    def take(self, rows: Sequence[tuple[bytes, bytes]], *, first: int, since: int) -> None:
        """Fill in these images, at most one per block, skipping those older than `since`.

        The run begins at block `first`.
        """
        keys, values = zip(*rows, strict=True) if rows else ((), ())
        libraries.load("boreal_native").boreal_stored_pages(
            ctypes.c_size_t(len(rows)),
            b"".join(keys),
            b"".join(values),
            array("I", map(len, values)).tobytes(),
            ctypes.c_uint32(first),
            ctypes.c_uint32(len(self.present)),
            ctypes.c_uint64(since),
            ctypes.c_size_t(self._page_bytes),
            (ctypes.c_char * len(self.pages)).from_buffer(self.pages),
            (ctypes.c_char * len(self.present)).from_buffer(self.present),
        )

    def put(self, at: int, page: bytes | None) -> None:
        """Set page `at` of the run; None marks it as missing."""
        if page is not None:
            self.pages[at * self._page_bytes : (at + 1) * self._page_bytes] = page
        self.present[at] = page is not None

    def page(self, at: int) -> bytes | None:
        """Page `at` of the run; None if it is missing."""
        if not self.present[at]:
            return None
        return memoryview(self.pages)[at * self._page_bytes : (at + 1) * self._page_bytes].tobytes()
