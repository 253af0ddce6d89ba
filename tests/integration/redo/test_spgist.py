"""Goal: SP-GiST's redo, block by block; a record that does not fit its page is refused; and the
after-images of earlier writers are still good for a page.

Method: PostgreSQL judges an SP-GiST workload (`oracle`) while every kind of block is collected with
the page it was applied to. Then records meet other pages than their own, and are changed.
"""

from __future__ import annotations

import random
import struct

import pytest

from boreal.engines.postgres.redo import Step
from boreal.engines.postgres.redo.dispatch import RmgrRedo
from boreal.engines.postgres.redo.items import add_item, init_page, item_bytes, item_count
from boreal.engines.postgres.wal import Rmgr
from boreal.errors import CorruptWal
from boreal.types import PAGE_BYTES, Lsn
from tests.support.redo.changes import Change, Collecting
from tests.support.redo.oracle import oracle
from tests.support.redo.workload_index import spgist_indexes

_ADD_LEAF, _MOVE_LEAFS, _ADD_NODE, _SPLIT_TUPLE = 0x10, 0x20, 0x30, 0x40
_PICK_SPLIT, _VACUUM_LEAF, _VACUUM_ROOT, _VACUUM_REDIRECT = 0x50, 0x60, 0x70, 0x80
_ADDING = frozenset(
    (
        (_ADD_LEAF, 0),
        (_MOVE_LEAFS, 1),
        (_ADD_NODE, 1),
        (_SPLIT_TUPLE, 1),
        (_PICK_SPLIT, 1),
        (_PICK_SPLIT, 2),
    )
)
"""Blocks that a tuple is added to: nothing need be there."""
_READING_ALL = frozenset(
    (
        (_ADD_LEAF, 0),
        (_MOVE_LEAFS, 1),
        (_ADD_NODE, 1),
        (_SPLIT_TUPLE, 0),
        (_SPLIT_TUPLE, 1),
        (_PICK_SPLIT, 1),
        (_VACUUM_LEAF, 0),
        (_VACUUM_ROOT, 0),
        (_VACUUM_REDIRECT, 0),
    )
)
_PARENT_AT = 5
"""spgxlogAddNode.parentBlk, offnumParent and nodeI."""


Changes = dict[tuple[int, int], Change]


@pytest.fixture(scope="module")
def changes() -> Changes:
    redo = Collecting(Rmgr.SPGIST)
    with oracle({"wal_consistency_checking": "gin,spgist"}, redo) as run:
        spgist_indexes(run.server)
        assert run.check() == []
    changes = {kind: each for kind, each in redo.changes.items() if not each.block.will_init}
    assert set(changes) >= {
        *((_ADD_LEAF, number) for number in range(2)),
        *((_MOVE_LEAFS, number) for number in range(3)),
        *((_ADD_NODE, number) for number in range(3)),
        *((_SPLIT_TUPLE, number) for number in range(2)),
        *((_PICK_SPLIT, number) for number in range(4)),
        (_VACUUM_LEAF, 0),
        (_VACUUM_ROOT, 0),
        (_VACUUM_REDIRECT, 0),
    }
    return changes


def test_an_after_image_is_all_it_takes(changes: Changes) -> None:
    """As volumes remember it of records whose writer added images."""
    for change in changes.values():
        after = change.apply()
        older = struct.pack("<II", 0, 700) + after[8:]  # it is taken before the record has its LSN
        block = change.block._replace(image=older)
        assert RmgrRedo().step(change.record, block) is Step.BASE
        whatever = bytearray(random.Random(1).randbytes(PAGE_BYTES))
        RmgrRedo().apply(whatever, change.record, block)
        assert whatever == after


def test_a_compressed_after_image_is_done_without(changes: Changes) -> None:
    change = changes[_ADD_LEAF, 0]
    packed = change.block._replace(image=b"packed", compressed=True)
    assert RmgrRedo().step(change.record, packed) is Step.CHANGE
    assert change._replace(block=packed).apply() == change.apply()


def test_a_parent_on_the_page_the_inner_tuple_moves_to(changes: Changes) -> None:
    """PostgreSQL rarely puts it there: the workload does not get it to."""
    change = changes[_ADD_NODE, 1]
    page = bytearray(change.before)
    parent = item_count(page)
    (new_number,) = struct.unpack_from("<H", change.record.main_data, 2)
    while page[_start(page, parent)] & 3 or parent == new_number:
        parent -= 1  # until one is live
    main_data = bytearray(change.record.main_data)
    struct.pack_into("<bHH", main_data, _PARENT_AT, 1, parent, 0)
    after = change.with_main_data(bytes(main_data)).apply()
    header = int.from_bytes(item_bytes(after, parent)[:4], "little")
    link = item_bytes(after, parent)[8 + (header >> 16) :][:6]
    assert link == struct.pack("<HHH", 0, change.block.page.block, new_number)


def _start(page: bytearray, number: int) -> int:
    start: int = struct.unpack_from("<I", page, 20 + 4 * number)[0] & 0x7FFF
    return start


def test_a_page_that_is_not_spgists_is_refused(changes: Changes) -> None:
    other = bytearray(PAGE_BYTES)
    init_page(other, 8)
    for change in changes.values():
        for page in (bytes(PAGE_BYTES), bytes(other)):
            with pytest.raises(CorruptWal, match=r"SPGIST record .* does not fit its block"):
                change._replace(before=page).apply()


def test_an_empty_page_has_nothing_to_change(changes: Changes) -> None:
    """Every record but those that only add needs tuples that are there."""
    empty = bytearray(PAGE_BYTES)
    init_page(empty, 8)
    empty[-8:] = changes[_ADD_LEAF, 0].before[-8:]
    for kind, change in changes.items():
        if kind not in _ADDING:
            with pytest.raises(CorruptWal):
                change._replace(before=bytes(empty)).apply()


def test_live_tuples_are_not_taken_for_dead_ones(changes: Changes) -> None:
    """What PostgreSQL only asserts."""
    change = changes[_VACUUM_REDIRECT, 0]
    page = bytearray(change.before)
    add_item(page, changes[_ADD_LEAF, 0].record.main_data[10:], item_count(page) + 1)
    live = struct.pack("<HHIHH", 1, 0, 0, 0, item_count(page))
    with pytest.raises(CorruptWal, match="is LIVE, not REDIRECT"):
        change._replace(before=bytes(page)).with_main_data(live).apply()


def test_records_cut_short_are_refused(changes: Changes) -> None:
    """By their last byte, where the block has a use for it."""
    for kind, change in changes.items():
        main_data = change.record.main_data
        for length in (5, len(main_data) - 1) if kind in _READING_ALL else (5,):
            with pytest.raises(CorruptWal):
                change.with_main_data(main_data[:length]).apply()


def test_what_spgist_does_not_have_is_refused(changes: Changes) -> None:
    change = changes[_VACUUM_ROOT, 0]
    for record, block in (
        (change.record._replace(info=0x00), change.block),
        (change.record, change.block._replace(will_init=True)),
        (change.record._replace(info=_MOVE_LEAFS, end=Lsn(1)), change.block),
    ):
        with pytest.raises(CorruptWal):
            RmgrRedo().apply(bytearray(change.before), record, block)
