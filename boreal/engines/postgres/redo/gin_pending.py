"""The metapage and the pending list (ginfast.c): new rows' entries, not yet sorted into the trees.

The metapage knows the list's head and tail; whatever changes the list writes it anew.
"""

from __future__ import annotations

import struct

from boreal.engines.postgres.pages.layout import HEADER_BYTES
from boreal.engines.postgres.redo import gin_page
from boreal.engines.postgres.redo.items import (
    RedoMismatch,
    add_item,
    fill_page,
    index_tuples,
    item_count,
    set_bounds,
    special_at,
)
from boreal.engines.postgres.wal import BlockRef, WalRecord

_META_BYTES = 56
"""sizeof(GinMetaPageData). Its padding too is as the record has it."""
_METAPAGE = 0
_UPDATE = struct.Struct(f"<16x{_META_BYTES}sIIi4x")
"""ginxlogUpdateMeta: locator, metadata, prevTail, newRightlink, ntuples."""
_DELETE = struct.Struct(f"<{_META_BYTES}si4x")
"""ginxlogDeleteListPages: metadata, ndeleted."""
_INSERT = struct.Struct("<Ii")
"""ginxlogInsertListPage: rightlink, ntuples."""


def update_meta(page: bytearray, record: WalRecord, block: BlockRef) -> None:
    """Entries came into the list (ginRedoUpdateMetapage)."""
    metadata, *_ = _UPDATE.unpack(record.main_data)
    _make_meta(page, metadata, block)


def update_tail(page: bytearray, record: WalRecord, block: BlockRef) -> None:
    """They went onto its last page, or to new pages behind that."""
    _, _, right_link, count = _UPDATE.unpack(record.main_data)
    gin_page.require(page, gin_page.LIST, gin_page.LIST)
    if count == 0:
        gin_page.set_right_link(page, right_link)
        return
    for number, data in enumerate(_tuples(block, count), start=item_count(page) + 1):
        add_item(page, data, number)
    gin_page.set_count(page, gin_page.count_of(page) + 1)


def insert_page(page: bytearray, record: WalRecord, block: BlockRef) -> None:
    """A new page of the list (ginRedoInsertListPage). The last of a row's has all of that row."""
    right_link, count = _INSERT.unpack(record.main_data)
    if right_link == gin_page.NO_BLOCK:
        gin_page.make_page(page, gin_page.LIST | gin_page.LIST_FULL_ROW, count=1)
    else:
        gin_page.make_page(page, gin_page.LIST, right_link=right_link)
    fill_page(page, _tuples(block, count))


def delete_pages(page: bytearray, record: WalRecord, block: BlockRef) -> None:
    """Pages whose entries are in the trees now leave the list's head (ginRedoDeleteListPages)."""
    metadata, count = _DELETE.unpack(record.main_data)
    if block.id > count:
        raise RedoMismatch(f"{count} pages are deleted")
    if block.id == 0:
        _make_meta(page, metadata, block)
    else:
        gin_page.make_page(page, gin_page.DELETED)


def _make_meta(page: bytearray, metadata: bytes, block: BlockRef) -> None:
    if block.page.block != _METAPAGE:
        raise RedoMismatch(f"block {block.page.block} cannot be a metapage")
    gin_page.make_page(page, gin_page.META)
    end = HEADER_BYTES + _META_BYTES
    page[HEADER_BYTES:end] = metadata
    set_bounds(page, lower=end, upper=special_at(page))


def _tuples(block: BlockRef, count: int) -> list[bytes]:
    tuples = list(index_tuples(block.data))
    if len(tuples) != count:
        raise RedoMismatch(f"the record has {len(tuples)} tuples, not {count}")
    return tuples
