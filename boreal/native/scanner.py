"""`boreal.wal.touches.Scanner` in C (touches.c)."""

from __future__ import annotations

import ctypes
import mmap
import struct
from typing import Final

from boreal import native
from boreal.types import Lsn
from boreal.wal.touches import Scanned, Scanner

_HEAD = struct.Struct("<QQQQIIIIII")
"""Offset, LSN there, start of the record before; end of the last record noted; timeline, mark of a
page built anew; pages, entries, clears, whether there was no room for more."""
_PAGE = struct.Struct("<16sQII")
_CLEAR = struct.Struct("<16sQII")
_MOST_PAGES: Final = 4096
_ENTRIES_AT: Final = _HEAD.size + _MOST_PAGES * _PAGE.size
_CLEARS_AT: Final = _ENTRIES_AT + 2 * _MOST_PAGES * 8


class NativeScanner:
    """Implements `Scanner`. Has 400 KiB of its own, which take no memory before they are used."""

    def __init__(self, library: ctypes.CDLL) -> None:
        self._scan = library.boreal_scan
        self._scan.argtypes = (ctypes.c_char_p, ctypes.c_char_p, ctypes.c_size_t, ctypes.c_void_p)
        self._scan.restype = None
        size = ctypes.c_size_t.in_dll(library, "boreal_scan_bytes").value
        self._memory = mmap.mmap(-1, size)
        self._found = memoryview(self._memory)
        self._address = ctypes.addressof(ctypes.c_char.from_buffer(self._memory))

    def scan(
        self,
        kinds: bytes,
        data: bytes,
        offset: int,
        at: Lsn,
        previous: Lsn,
        timeline: int,
        anew: int,
    ) -> Scanned:
        """See `Scanner.scan`."""
        found = self._found
        _HEAD.pack_into(found, 0, offset, at, previous, 0, timeline, anew, 0, 0, 0, 0)
        self._scan(kinds, data, len(data), self._address)
        offset, lsn, last, end, _, _, pages, entries, clears, full = _HEAD.unpack_from(found)
        return Scanned(
            offset=offset,
            at=Lsn(lsn),
            previous=Lsn(last),
            end=Lsn(end),
            pages=_PAGE.iter_unpack(found[_HEAD.size : _HEAD.size + pages * _PAGE.size]),
            entries=found[_ENTRIES_AT : _ENTRIES_AT + entries * 8].cast("Q").tolist(),
            clears=[*_CLEAR.iter_unpack(found[_CLEARS_AT : _CLEARS_AT + clears * _CLEAR.size])],
            full=bool(full),
        )


def scanner() -> Scanner | None:
    """The scanner for one decoder; None where there is no compiled one."""
    library = native.library()
    return None if library is None else NativeScanner(library)
