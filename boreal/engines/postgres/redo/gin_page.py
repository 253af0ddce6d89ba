"""GIN pages as a whole: their special area, and what is done to pages of every kind.

The layout is access/ginblock.h's. Nothing here knows of records.
"""

from __future__ import annotations

import struct
from typing import Final

from boreal.engines.postgres.redo.items import RedoMismatch, init_page, special_at
from boreal.types import PAGE_BYTES

NO_BLOCK: Final = 0xFFFFFFFF

# Plain numbers: IntFlag would take as long as the rest of a small change.
DATA: Final = 1 << 0
"""GIN_DATA: a page of a posting tree. Without it (and LIST, META) it is one of the entry tree."""
LEAF: Final = 1 << 1
DELETED: Final = 1 << 2
META: Final = 1 << 3
LIST: Final = 1 << 4
"""A page of the pending list."""
LIST_FULL_ROW: Final = 1 << 5
INCOMPLETE_SPLIT: Final = 1 << 6
COMPRESSED: Final = 1 << 7

_OPAQUE = struct.Struct("<IHH")
"""GinPageOpaqueData: rightlink, maxoff, flags."""
_SPECIAL_AT = PAGE_BYTES - _OPAQUE.size
_COUNT_AT = _SPECIAL_AT + 4
_FLAGS_AT = _SPECIAL_AT + 6
_U16 = struct.Struct("<H")
_U32 = struct.Struct("<I")


def make_page(page: bytearray, flags: int, *, right_link: int = NO_BLOCK, count: int = 0) -> None:
    """Make it an empty page (GinInitPage)."""
    init_page(page, _OPAQUE.size)
    _OPAQUE.pack_into(page, _SPECIAL_AT, right_link, count, flags)


def flags_of(page: bytearray) -> int:
    """The page's flags. RedoMismatch if it is not GIN's.

    SP-GiST and BRIN have a special area of the same size, but ids above any flag at its end.
    """
    flags: int = _U16.unpack_from(page, _FLAGS_AT)[0]
    if special_at(page) != _SPECIAL_AT or flags > 0xFF:
        raise RedoMismatch("it is not a page of a GIN index")
    return flags


def require(page: bytearray, mask: int, flags: int) -> None:
    """Raise RedoMismatch unless the page is GIN's and its flags under `mask` are these."""
    found = flags_of(page)
    if found & mask != flags:
        raise RedoMismatch(f"a page with flags {found:#04x} is not what the record is about")


def set_flags(page: bytearray, flags: int) -> None:
    """Replace the page's flags."""
    _U16.pack_into(page, _FLAGS_AT, flags)


def set_right_link(page: bytearray, block: int) -> None:
    """Change the link to the right sibling, or to the next page of a list."""
    _U32.pack_into(page, _SPECIAL_AT, block)


def count_of(page: bytearray) -> int:
    """`maxoff`: the downlinks of an inner posting tree page, the heap tuples of a list page."""
    count: int = _U16.unpack_from(page, _COUNT_AT)[0]
    return count


def set_count(page: bytearray, count: int) -> None:
    """Change `maxoff`."""
    _U16.pack_into(page, _COUNT_AT, count)
