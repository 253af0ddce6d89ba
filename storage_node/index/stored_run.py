"""Consecutive pages that are stored as they are wanted: found, checked and put together by C.

That is what a scan of settled pages asks for. In Python a page took 12 µs, most of it with cold
caches, and a scan waited for that.
"""

from __future__ import annotations

import ctypes
from array import array
from collections.abc import Sequence

from boreal import libraries
from boreal.types import PAGE_BYTES


class StoredRun:
    """Pages back to back, with zeros where there is none; and which there are."""

    __slots__ = ("_page_bytes", "pages", "present")

    def __init__(self, blocks: int, page_bytes: int = PAGE_BYTES) -> None:  # TEMPORARY: default
        self._page_bytes = page_bytes
        self.pages = bytearray(blocks * self._page_bytes)
        self.present = bytearray(blocks)

    def take(self, rows: Sequence[tuple[bytes, bytes]], *, first: int, since: int) -> None:
        """Take the pages of these versions, one a block, unless they are older than `since`.

        The first page of the run is block `first`.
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
        """Page number `at` is this one, made in another way; None: there is none."""
        if page is not None:
            self.pages[at * self._page_bytes : (at + 1) * self._page_bytes] = page
        self.present[at] = page is not None

    def page(self, at: int) -> bytes | None:
        """Page number `at`; None: there is none."""
        if not self.present[at]:
            return None
        return memoryview(self.pages)[at * self._page_bytes : (at + 1) * self._page_bytes].tobytes()
