"""The prediction of the pages that redo reads.

Goal: each is listed once, for the first record that touches it, unless redo initializes it;
undecodable WAL ends the prediction. Method: real WAL of nearly every record type, compared with a
full decoder.
"""

from __future__ import annotations

import struct

import pytest

from boreal.engines.postgres.wal import HeapInfo, Rmgr, VisibilityCleared, effects
from boreal.types import BlockNumber, Fork, Lsn, PageKey, RelationFork
from compute_node.engines.postgres.pages.redo_pages import RedoPage, RedoPages
from tests.support.exercised import ExercisedLog, exercised_log
from tests.support.wal_builder import WalBuilder, body

HEAP = RelationFork(1663, 5, 9, Fork.MAIN)


@pytest.fixture(scope="module")
def log() -> ExercisedLog:
    return exercised_log()


@pytest.mark.parametrize("chunk", [40_000, 131_072])
def test_pages_are_named_once_in_the_order_of_need(log: ExercisedLog, chunk: int) -> None:
    touched: set[PageKey] = set()
    expected: list[PageKey] = []
    maps: set[PageKey] = set()
    for record in log.records:
        for block in record.blocks:
            if block.page not in touched and not (block.will_init or block.apply_image):
                expected.append(block.page)
            touched.add(block.page)
        maps |= {e.page for e in effects(record) if isinstance(e, VisibilityCleared)}
    pages = RedoPages(log.start)
    data = log.data[: log.end - log.start]
    for at in range(0, len(data), chunk):
        pages.feed(Lsn(log.start + at), data[at : at + chunk])
    named = [page.key for page in pages.named]
    assert len(set(named)) == len(named) > 100
    assert [page.end for page in pages.named] == sorted(page.end for page in pages.named)
    assert [k for k in named if k.relation.fork is Fork.MAIN] == [
        k for k in expected if k.relation.fork is Fork.MAIN
    ]
    others = {key for key in named if key.relation.fork is not Fork.MAIN}
    assert {key for key in expected if key.relation.fork is Fork.VM} <= others | maps
    assert others <= set(expected) | maps


def _log(*blocks: int) -> WalBuilder:
    wal = WalBuilder()
    for block in blocks:
        reference = struct.pack("<BBHIIII", 0, 0, 0, *HEAP[:3], block)
        wal.add(Rmgr.HEAP, HeapInfo.INSERT, body(struct.pack("<HB", 1, 0), reference))
    return wal


def _blocks(pages: RedoPages) -> list[int]:
    return [page.key.block for page in pages.named]


def test_wal_that_comes_again_or_from_before_is_passed_over() -> None:
    wal = _log(*range(400))
    data, middle = bytes(wal.data), len(wal.data) // 2
    pages = RedoPages(wal.start)
    pages.feed(Lsn(wal.start - 5), b"older" + data[:middle])
    pages.feed(wal.start, data[:middle])
    pages.feed(Lsn(wal.start + middle - 100), data[middle - 100 :])
    assert _blocks(pages) == list(range(400))
    assert not pages.ended


@pytest.mark.parametrize("what", ["gap", "damage", "end"])
def test_what_cannot_be_followed_ends_it(what: str) -> None:
    wal = _log(*range(400))
    data, half = bytearray(wal.data), len(wal.data) // 2
    pages = RedoPages(wal.start)
    pages.feed(wal.start, bytes(data[:half]))
    before = _blocks(pages)
    if what == "gap":
        pages.feed(Lsn(wal.start + half + 8), bytes(data[half + 8 :]))
    elif what == "damage":
        data[half + 100] ^= 1
        pages.feed(Lsn(wal.start + half), bytes(data[half:]))
    else:
        pages.end()
    assert pages.ended
    assert before == _blocks(pages)[: len(before)]
    assert len(_blocks(pages)) < 210
    pages.feed(wal.start, bytes(wal.data))
    assert len(_blocks(pages)) < 210


def test_it_says_until_when_a_page_is_needed() -> None:
    wal = _log(7)
    pages = RedoPages(wal.start)
    pages.feed(wal.start, bytes(wal.data))
    end = Lsn(wal.start + len(wal.data))
    assert list(pages.named) == [RedoPage(end, PageKey(HEAP, BlockNumber(7)))]
