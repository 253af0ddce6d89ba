"""Which bits of a visibility map page were cleared by which record, for the log in memory.

Nearly every update of a freshly vacuumed table clears some, so map pages have the longest chains of
all. To fetch and parse each of those records again, for two bits of it, was half of a busy page
process's work.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from boreal.engines.interface import EntryKind, Redo
from storage_node.index.entries import start_of


class MapClears:
    """Plain records (boreal.engines.postgres.wal.block_refs) that clear bits of one map page.

    Invariant: whatever a record that is in here clears on this page is in here. One that is not has
    to be read from the log.
    """

    __slots__ = ("_cleared", "_starts")

    def __init__(self, starts: Sequence[int], cleared: Sequence[int]) -> None:
        """The records' starts, ascending; of each the heap block times four, and the bits."""
        self._starts = starts
        self._cleared = cleared

    def apply(
        self, redo: Redo, content: bytearray, entries: Sequence[int], begin: int, end: int
    ) -> int:
        """Do to the map page what its entries from `begin` on do, short of `end`, as far as they
        are in here; return the first that is not done."""
        if begin >= end:
            return begin
        starts, count = self._starts, len(self._starts)
        at = bisect_left(starts, start_of(entries[begin]))
        for number in range(begin, end):
            start = entries[number] ^ EntryKind.MAP_CLEAR  # of any other kind it is no start at all
            if at == count or starts[at] != start:
                return number
            while at < count and starts[at] == start:  # an update may clear bits of two blocks
                redo.clear_map_bits(content, self._cleared[at])
                at += 1
        return end
