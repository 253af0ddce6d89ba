"""Which pages of a table an index scan will miss next: the leaves it was given name them. Pure.

PostgreSQL 16 hints at nothing in a plain index scan. But a process that got leaves of a B-tree, and
then misses blocks in the order of their tuples, will go on so. A wrong guess costs AHEAD_BLOCKS.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Sequence
from typing import Final

from boreal.pages.layout import HEADER_BYTES, PageHeader
from boreal.types import PAGE_BYTES, BlockNumber, Fork, PageKey, RelationFork

AHEAD_BLOCKS: Final = 64
_EVIDENCE: Final = 3
"""Misses in a row that follow the leaves. A lookup by key has one, and no leaf is read for it."""
_GAP_BLOCKS: Final = 8
"""Who passes over more than so many has most of the table already."""

# access/nbtree.h, access/itup.h
_SPECIAL = struct.Struct("<4xIIHH")
_SPECIAL_AT: Final = PAGE_BYTES - _SPECIAL.size
_TUPLE = struct.Struct("<HHHH")
_TID = struct.Struct("<HH2x")
_LEAF, _MAX_CYCLE_ID, _ALT_TID, _IS_POSTING = 1, 0xFF7F, 0x2000, 0x2000


def is_leaf(page: bytes) -> bool:
    """Whether it looks like a B-tree's leaf."""
    _, level, flags, cycle = _SPECIAL.unpack_from(page, _SPECIAL_AT)
    looks_so = level == 0 and flags & _LEAF and cycle <= _MAX_CYCLE_ID
    return bool(looks_so) and PageHeader.of(page).special == _SPECIAL_AT


def named_blocks(leaf: bytes) -> list[int]:
    """The table's blocks that its tuples point to, in order. Ends at whatever is odd."""
    has_high_key = _SPECIAL.unpack_from(leaf, _SPECIAL_AT)[0] != 0
    pointers = leaf[HEADER_BYTES + 4 * has_high_key : PageHeader.of(leaf).lower & ~3]
    blocks: list[int] = []
    for (pointer,) in struct.iter_unpack("<I", pointers):
        at = pointer & 0x7FFF
        if at > _SPECIAL_AT or len(blocks) > PAGE_BYTES // _TID.size:
            break
        _, posting_at, count, info = _TUPLE.unpack_from(leaf, at)
        is_posting = info & _ALT_TID and count & _IS_POSTING
        at, count = (at + posting_at, count & 0xFFF) if is_posting else (at, 1)
        if (end := at + count * _TID.size) > _SPECIAL_AT:
            break
        blocks += [high << 16 | low for high, low in _TID.iter_unpack(leaf[at:end])]
    return blocks


class IndexScan:
    """Follows what one process is given. Holds the leaves of one answer."""

    def __init__(self) -> None:
        self._begin(())

    def _begin(self, leaves: Sequence[bytes]) -> None:
        self._unread = deque(leaves)
        self._blocks: list[int] = []
        """What the leaves read so far name, each once."""
        self._places: dict[int, int] = {}
        self._foreseen: set[int] = set()
        self._table: RelationFork | None = None
        self._missed: deque[int] = deque(maxlen=_EVIDENCE)

    def given(self, first: PageKey, pages: Sequence[bytes | None]) -> list[PageKey]:
        """The process got these pages; which it will miss soon, but for those told before."""
        if pages[0] is not None and is_leaf(pages[0]):
            self._begin([page for page in pages if page is not None and is_leaf(page)])
        elif first.relation.fork is Fork.MAIN and len(pages) == 1:  # else it is fetched in windows
            if first.relation != self._table:
                self._table = first.relation
                self._missed.clear()
            self._missed.append(first.block)
            if len(self._missed) == _EVIDENCE:
                return [PageKey(first.relation, BlockNumber(block)) for block in self._next()]
        return []

    def _next(self) -> list[int]:
        last = self._places.get(self._missed[-1], len(self._blocks))
        if self._unread and last + AHEAD_BLOCKS >= len(self._blocks):
            for block in named_blocks(self._unread.popleft()):
                if self._places.setdefault(block, len(self._blocks)) == len(self._blocks):
                    self._blocks.append(block)
        places = [self._places[block] for block in self._missed if block in self._places]
        if len(places) < _EVIDENCE or max(places) - min(places) > _GAP_BLOCKS * (_EVIDENCE - 1):
            return []
        at = places[-1]
        if at > places[0]:
            coming = self._blocks[at + 1 : at + 1 + AHEAD_BLOCKS]
        else:
            coming = self._blocks[max(at - AHEAD_BLOCKS, 0) : at][::-1]
        new = [block for block in coming if block not in self._foreseen]
        if 2 * len(new) < len(coming):
            return []  # later, when they fill a call
        self._foreseen.update(new)
        return new
