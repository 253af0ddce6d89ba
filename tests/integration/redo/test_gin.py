"""Goal: GIN's redo, block by block; a record that does not fit its page is refused.

Method: PostgreSQL judges a GIN workload (`oracle`) while every kind of block is collected with the
page it was applied to. Then records meet other pages than their own. And PostgreSQL finishes a
split that a crash left incomplete.
"""

from __future__ import annotations

import signal
import struct
from collections.abc import Iterator

import pytest

from boreal.engines.postgres.pages import PageHeader
from boreal.engines.postgres.redo import gin, gin_page
from boreal.engines.postgres.redo.items import init_page
from boreal.engines.postgres.wal import Rmgr, WalDecoder, WalRecord, last_record_end
from boreal.errors import CorruptWal
from boreal.types import PAGE_BYTES
from tests.support.redo.changes import Change, Collecting
from tests.support.redo.oracle import oracle, run_script
from tests.support.redo.workload_gin import gin_indexes, long_entries
from tests.support.stock_postgres import StockPostgres

_GIN_ONLY = {"wal_consistency_checking": "gin"}
_DOWNLINK, _POSTING_DOWNLINK, _ENTRY, _POSTING_LEAF = (gin.INSERT | flags for flags in range(4))
"""Insertions by the flags in their records."""

Changes = dict[tuple[int, int], Change]


def _kind_of(record: WalRecord) -> int:
    return record.info | record.main_data[0] if record.info == gin.INSERT else record.info


@pytest.fixture(scope="module")
def changes() -> Iterator[Changes]:
    redo = Collecting(Rmgr.GIN, _kind_of)
    with oracle(_GIN_ONLY, redo) as run:
        gin_indexes(run.server)
        long_entries(run.server)
        assert run.check() == []
        yield redo.changes


def test_every_kind_of_block_was_met(changes: Changes) -> None:
    assert set(changes) >= {
        (gin.CREATE_POSTING_TREE, 0),
        (_DOWNLINK, 0),
        (_DOWNLINK, 1),
        (_POSTING_DOWNLINK, 0),
        (_POSTING_DOWNLINK, 1),
        (_ENTRY, 0),
        (_POSTING_LEAF, 0),
        (gin.SPLIT, 3),
        *((gin.DELETE_PAGE, block_id) for block_id in range(3)),
        (gin.UPDATE_META_PAGE, 0),
        (gin.UPDATE_META_PAGE, 1),
        (gin.INSERT_LIST_PAGE, 0),
        (gin.DELETE_LIST_PAGES, 0),
        (gin.DELETE_LIST_PAGES, 1),
        (gin.VACUUM_DATA_LEAF_PAGE, 0),
    }


def test_pages_of_another_kind_are_refused(changes: Changes) -> None:
    """Nobody's yet, a B-tree's, an SP-GiST's, and GIN's own metapage."""
    btree, spgist, meta = bytearray(), bytearray(), bytearray()
    init_page(btree, 16)
    gin_page.make_page(spgist, 0xFF82)
    gin_page.make_page(meta, gin_page.META)
    for change in changes.values():
        if change.block.will_init or change.block.apply_image:
            continue
        for page in (bytearray(PAGE_BYTES), btree, spgist, meta):
            with pytest.raises(CorruptWal, match=r"GIN record .* does not fit its block"):
                change._replace(before=bytes(page)).apply()


def test_records_cut_short_are_refused(changes: Changes) -> None:
    for change in changes.values():
        data, main_data = change.block.data, change.record.main_data
        if change.block.apply_image:
            continue
        for length in {0, 1, 5, len(data) // 2, len(data) - 1} & set(range(len(data))):
            with pytest.raises(CorruptWal):
                change.with_data(data[:length]).apply()
        if main_data and change.block.id == 0:
            with pytest.raises(CorruptWal):
                change.with_main_data(main_data[:-1]).apply()


@pytest.mark.parametrize("kind", [_DOWNLINK, _POSTING_DOWNLINK, _ENTRY])
@pytest.mark.parametrize("number", [0, 3000])
def test_items_that_are_not_there_are_refused(changes: Changes, kind: int, number: int) -> None:
    change = changes[kind, 0]
    with pytest.raises(CorruptWal):
        change.with_data(struct.pack("<H", number) + change.block.data[2:]).apply()


def test_what_a_posting_tree_no_longer_holds_is_blank(changes: Changes) -> None:
    """Storage nodes compare pages byte for byte."""
    page = changes[gin.VACUUM_DATA_LEAF_PAGE, 0].apply()
    header = PageHeader.of(page)
    assert header.lower < header.upper
    assert not any(page[header.lower : header.upper])


def test_a_split_that_a_crash_left_incomplete_is_finished() -> None:
    """The WAL ends with a split; what was to insert the new page's downlink is lost."""
    with oracle({**_GIN_ONLY, "bgwriter_lru_maxpages": "0", "synchronous_commit": "on"}) as run:
        long_entries(run.server)
        run.server.stop(signal.SIGQUIT)
        split = [record for record in _gin_records(run.server) if record.info == gin.SPLIT][-1]
        run.server.cut_log(split.end)
        run.server.start()
        run_script(
            run.server,
            """
            INSERT INTO long_keys SELECT ARRAY[string_agg(md5(j || ' ' || i), '' ORDER BY j)]
                FROM generate_series(1, 200) i, generate_series(1, 60) j GROUP BY i;
            """,
        )
        assert run.check() == []
        finished = [
            record.info
            for record in _gin_records(run.server)
            for block in record.blocks
            if record.start > split.start
            and block.page == split.blocks[0].page
            and (record.info, block.id) in {(gin.INSERT, 1), (gin.SPLIT, 3)}
        ]
    assert finished


def _gin_records(server: StockPostgres) -> list[WalRecord]:
    start, data = server.wal()
    end = last_record_end(data, start)
    assert end is not None
    records = WalDecoder(start).feed(data[: end - start])
    return [record for record in records if record.rmgr == Rmgr.GIN]
