"""Goal: pages that C reads in runs equal those read one by one.

Method: an index with random images of two forks, some damaged, refused, from before a truncation,
or followed by records. Then invalid rows, also under AddressSanitizer.
"""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from boreal.engines.interface import EntryKind
from boreal.engines.postgres.engine import ENGINE
from boreal.engines.postgres.wal import WalRecord
from boreal.errors import BorealError
from boreal.types import PAGE_BYTES, BlockNumber, Fork, Lsn, PageKey, RelationFork
from storage_node.index.entries import page_key
from storage_node.index.imported_pages import Imported, PageStore
from storage_node.index.index_view import IndexView
from storage_node.index.page_images import Refusal, image_row, refusal_row
from storage_node.index.page_index import PageIndex
from storage_node.index.stored_run import StoredRun
from storage_node.pages.materialize import Materializer
from tests.support.sanitized import run_sanitized

FORKS = tuple(RelationFork(1663, 5, 100 + n, Fork.MAIN) for n in range(3))
BLOCKS = 40
START = Lsn(1 << 24)


def page(chance: random.Random) -> bytes:
    """With a hole, without one, or nothing but one."""
    lower, upper = sorted((chance.randrange(24, PAGE_BYTES), chance.randrange(24, PAGE_BYTES)))
    head = bytes(12) + lower.to_bytes(2, "little") + upper.to_bytes(2, "little") + bytes(8)
    body = chance.randbytes(lower - 24) + bytes(upper - lower)
    whole = head + body + chance.randbytes(PAGE_BYTES - upper)
    return chance.choice((whole, whole, chance.randbytes(PAGE_BYTES), bytes(PAGE_BYTES)))


def random_rows(chance: random.Random) -> list[tuple[bytes, bytes]]:
    rows = []
    for fork in FORKS:
        for block in range(BLOCKS):
            key = page_key(PageKey(fork, BlockNumber(block)))
            for lsn in sorted(
                chance.sample(range(START, START + 900, 8), chance.choice((0, 1, 4)))
            ):
                row = image_row(key, lsn, page(chance), ENGINE.pages)
                if chance.random() < 0.05:
                    row = refusal_row(key, lsn, Refusal.UNKNOWN_RECORD, lsn)
                elif chance.random() < 0.05:
                    row = row[0], row[1][:-1] + bytes((row[1][-1] ^ 1,))
                rows.append(row)
    return rows


def one_by_one(
    made: Materializer, view: IndexView, fork: RelationFork, block: int, lsn: Lsn
) -> object:
    try:
        return made.page(view, PageKey(fork, BlockNumber(block)), lsn)
    except BorealError as error:
        return type(error)


@pytest.mark.parametrize("seed", range(12))
async def test_many_at_a_time_are_what_each_is_alone(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    imported = Imported(lsn=START, forks=tuple((fork, BLOCKS) for fork in FORKS))
    index = PageIndex.open(tmp_path / "index", imported, ENGINE.pages, log_start=START)
    await index.store(random_rows(chance))
    if seed % 3 == 1:  # all before it is void
        index.layer.truncate(FORKS[1], START + 400, 10)
        index.layer.extend(PageKey(FORKS[1], BlockNumber(BLOCKS - 1)), START + 400)
    if seed % 3 == 2:
        for block in chance.sample(range(BLOCKS), 5):
            index.layer.add(PageKey(FORKS[1], BlockNumber(block)), START + 400, EntryKind.UNKNOWN)
    index.layer.end = Lsn(START + 1000)
    if seed % 2:
        index.freeze()
        await index.seal()
    made = Materializer(
        initial=PageStore(tmp_path, ENGINE.pages),
        record_at=_no_log,
        page_bytes=PAGE_BYTES,
        redo=ENGINE.redo,
    )
    found = 0
    with index.view() as view:
        for fork in FORKS:
            for _ in range(30):
                first, lsn = chance.randrange(BLOCKS), Lsn(START + chance.randrange(0, 1000, 8))
                blocks = range(first, chance.randrange(first + 1, BLOCKS + 1))
                run = view.stored(fork, blocks, lsn)
                for at, block in enumerate(blocks):
                    alone = view.stored_page(view.fork_at(fork, lsn), block, lsn)
                    for got in filter(None, (run.page(at), alone)):
                        assert got == one_by_one(made, view, fork, block, lsn)
                        found += 1
    assert found > 100
    index.close()


def _no_log(start: Lsn, limit: Lsn) -> WalRecord:
    raise AssertionError(f"the log was read at {start}, up to {limit}")


def test_rows_that_are_none_are_left_out() -> None:
    run_sanitized(
        "boreal_native",
        "from boreal import libraries\n"
        "libraries.load = lambda _: library\n"
        "from tests.integration.storage_node.test_stored_run import garbage\n"
        "garbage()",
    )


def garbage() -> None:
    """Under AddressSanitizer."""
    chance = random.Random(1)
    fork = page_key(PageKey(FORKS[0], BlockNumber(0)))[:13]
    for _ in range(2000):
        rows = [
            (fork + chance.randrange(8).to_bytes(4, "big") + chance.randbytes(8),
             chance.randbytes(chance.choice((0, 3, 8, 9, 100, 8192, 8200, 9000))))
            for _ in range(chance.randrange(12))
        ]  # fmt: skip
        run = StoredRun(chance.randrange(1, 8), PAGE_BYTES)
        run.take(rows, first=0, since=0)
        assert not any(run.present)
