"""Goal: an index scan finds its table's pages fetched; a lookup by key has none fetched in vain.

Method: PostgreSQL on files without pages, with a table in another order than its indexes.
"""

from __future__ import annotations

import random
from pathlib import Path
from typing import LiteralString

import pytest

from boreal.types import PAGE_BYTES
from compute_node.pages.index_scan import named_blocks
from tests.compute_node.shimmed import Original, shimmed_postgres

_BY_INDEX = "SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_sort = off"


@pytest.mark.parametrize(
    ("name", "order"), [("up", "place"), ("down", "place DESC"), ("posting", "kind")]
)
async def test_a_scan_is_foreseen(
    original: Original, library: Path, name: str, order: LiteralString
) -> None:
    async with shimmed_postgres(original, library, name) as server:
        assert server.pages is not None
        await server.run(_BY_INDEX, "EXPLAIN SELECT id FROM scattered ORDER BY " + order)
        before = server.pages.counters.ahead
        rows = await server.run(_BY_INDEX, "SELECT id FROM scattered ORDER BY " + order)
        assert sorted(rows) == [(n,) for n in range(300)]
        assert server.pages.counters.ahead - before > 200  # of the others most come in windows


async def test_a_lookup_fetches_its_page_alone(original: Original, library: Path) -> None:
    async with shimmed_postgres(original, library, "lookup") as server:
        await server.run(_BY_INDEX, "SELECT id FROM scattered WHERE place = 150")
        number = int((await server.file_of("scattered")).name)
        assert sum(key.relation.relation == number for key, _ in server.source.asked) == 1


def test_any_page_is_read_within_bounds() -> None:
    chance = random.Random(1)
    for _ in range(300):
        page = bytes(chance.choices((0, 0, 0, 1, 0x10, 0x20, 0x21, 0xFF), k=PAGE_BYTES))
        assert len(named_blocks(page)) < PAGE_BYTES // 2
