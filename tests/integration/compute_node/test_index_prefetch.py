"""Goal: an index scan prefetches its heap pages, and few that it does not read.

Method: PostgreSQL with the extension on empty files, and a table of 300 pages that is not in index
order.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import LiteralString

import pytest

from compute_node.engines.postgres import extension
from tests.support.compute_node.shimmed import Original, ShimmedPostgres, shimmed_postgres

_BY_INDEX = """SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_sort = off;
    SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_material = off"""
_JOINED = "SELECT id FROM generate_series(0, 28) g JOIN scattered ON kind = g"


@pytest.fixture
async def server(original: Original, library: Path) -> AsyncIterator[ShimmedPostgres]:
    settings = {"shared_preload_libraries": str(extension.install(library.parent))}
    async with shimmed_postgres(original, library, "scans", settings=settings) as running:
        await running.run(_BY_INDEX, "EXPLAIN " + _JOINED)  # the catalogs
        yield running


async def _fetched(server: ShimmedPostgres) -> set[int]:
    number = int((await server.file_of("scattered")).name)
    return {key.block for key, _ in server.source.asked if key.relation.relation == number}


@pytest.mark.parametrize(
    "query",
    [
        "SELECT id FROM scattered ORDER BY place",
        "SELECT id FROM scattered ORDER BY place DESC",
        "SELECT id FROM scattered ORDER BY kind",
        _JOINED,
    ],
)
async def test_a_scan_is_prefetched(server: ShimmedPostgres, query: LiteralString) -> None:
    assert server.pages is not None
    before = server.pages.counters.ahead
    assert sorted(await server.run(_BY_INDEX, query)) == [(n,) for n in range(300)]
    assert server.pages.counters.ahead - before > 200  # of the others most come in windows


async def test_a_lookup_fetches_its_page_alone(server: ShimmedPostgres) -> None:
    await server.run(_BY_INDEX, "SELECT id FROM scattered WHERE place = 150")
    assert len(await _fetched(server)) == 1


async def test_a_scan_that_ends_soon_fetches_little(server: ShimmedPostgres) -> None:
    await server.run(_BY_INDEX, "SELECT id FROM scattered ORDER BY place LIMIT 1")
    assert 1 <= len(await _fetched(server)) < 8 * 9  # hints, and the gaps that the agent fills


async def test_it_can_be_turned_off(server: ShimmedPostgres) -> None:
    off = "SET effective_io_concurrency = 0"
    await server.run(_BY_INDEX, off, "SELECT id FROM scattered ORDER BY place LIMIT 5")
    assert len(await _fetched(server)) == 5


async def test_a_cursor_may_turn_round(server: ShimmedPostgres) -> None:
    cursor = "DECLARE c SCROLL CURSOR FOR SELECT place, id FROM scattered ORDER BY place"
    moves: tuple[LiteralString, ...] = ("MOVE 20 c", "MOVE BACKWARD 15 c", "MOVE 200 c")
    rows = await server.run(_BY_INDEX, "BEGIN", cursor, *moves, "FETCH BACKWARD ALL c")
    assert [place for place, _ in rows] == list(range(203, -1, -1))
