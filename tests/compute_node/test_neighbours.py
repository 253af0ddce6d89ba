"""What else of a database will be read.

Goal: a miss in a catalog has the database's small relations fetched, once; the next stretch follows
only if somebody reads on through them; after a loss it begins again, but not for each miss; of the
files only what is missing, and what storage has, is named. Method: misses told one by one, and real
sparse files.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from boreal.types import PAGE_BYTES, BlockNumber, Fork, RelationFork
from compute_node.engines.postgres.pages.catalog_prefetch import (
    EVIDENCE,
    MAX_DATABASES,
    SMALL_BLOCKS,
    CatalogPrefetch,
    ColdFork,
    Database,
    cold_forks,
)
from compute_node.engines.postgres.shim.protocol import Run

TEMPLATE = Database(1663, 1)


def fork(relation: int, kind: Fork = Fork.MAIN, database: int = 1) -> RelationFork:
    return RelationFork(1663, database, relation, kind)


# --- when ----------------------------------------------------------------------------------------


def due(neighbours: CatalogPrefetch, relations: range, losses: int = 0) -> list[int]:
    """At which of these misses the next stretch is to be looked for."""
    return [number for number in relations if neighbours.missed(fork(number), losses)]


def test_a_catalogs_miss_begins_and_reading_on_goes_on() -> None:
    neighbours = CatalogPrefetch()
    assert not neighbours.missed(fork(20_000), 0)
    assert neighbours.missed(fork(1259), 0)
    assert neighbours.after(TEMPLATE) is None
    assert due(neighbours, range(1000, 1100)) == []  # while it is looked for
    neighbours.found(TEMPLATE, fork(3000), 0)
    assert due(neighbours, range(3001, 3100)) == [3000 + EVIDENCE]
    assert neighbours.after(TEMPLATE) == fork(3000)
    neighbours.found(TEMPLATE, None, 0)
    assert due(neighbours, range(1000, 4000)) == []  # there is no more


def test_who_reads_one_relation_again_and_again_does_not_go_through_them() -> None:
    neighbours = CatalogPrefetch()
    assert neighbours.missed(fork(1259), 0)
    neighbours.found(TEMPLATE, fork(3000), 0)
    assert not any(neighbours.missed(fork(20_000), 0) for _ in range(1000))


@pytest.mark.parametrize("last", [None, fork(3000)])
def test_after_a_loss_it_begins_again_once_it_is_worth_it(last: RelationFork | None) -> None:
    neighbours = CatalogPrefetch()
    neighbours.missed(fork(1259), 0)
    neighbours.found(TEMPLATE, last, 0)
    assert due(neighbours, range(1000, 1040), losses=2) == [1000 + EVIDENCE - 1]
    assert neighbours.after(TEMPLATE) is None
    neighbours.found(TEMPLATE, None, 2)
    assert due(neighbours, range(1000, 1040), losses=2) == []


def test_databases_are_told_apart_and_the_longest_known_makes_room() -> None:
    neighbours = CatalogPrefetch()
    for database in range(1, MAX_DATABASES + 2):
        assert neighbours.missed(fork(1259, database=database), 0)
    assert not neighbours.missed(fork(1259, database=2), 0)
    assert neighbours.missed(fork(1259, database=1), 0)


# --- what ----------------------------------------------------------------------------------------


def lay_out(path: Path, blocks: int, *present: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("wb") as file:
        file.truncate(blocks * PAGE_BYTES)
        for block in present:
            os.pwrite(file.fileno(), b"x" * PAGE_BYTES, block * PAGE_BYTES)


def runs(*spans: tuple[int, int], of: RelationFork) -> tuple[Run, ...]:
    return tuple(Run(of, BlockNumber(first), blocks) for first, blocks in spans)


def test_what_is_missing_of_small_relations_is_found(tmp_path: Path) -> None:
    base = tmp_path / "base" / "1"
    lay_out(base / "2619", 9, 0, 4)
    lay_out(base / "2619_vm", 1)
    lay_out(base / "2619_fsm", 3)
    lay_out(base / "1259", 4)
    lay_out(base / "1249", 2, 0, 1)  # all of it is here
    lay_out(base / "1255", 0)
    lay_out(base / "16400", SMALL_BLOCKS + 1)
    lay_out(base / "16500", 5)  # unlogged
    lay_out(base / "16500_init", 1)
    lay_out(base / "t3_16600", 2)
    (base / "PG_VERSION").write_text("16")
    found = cold_forks(tmp_path, TEMPLATE, None, 100)
    assert found == [
        ColdFork(fork(1259), 4, runs((0, 4), of=fork(1259))),
        ColdFork(fork(2619), 9, runs((1, 3), (5, 4), of=fork(2619))),
        ColdFork(fork(2619, Fork.VM), 1, runs((0, 1), of=fork(2619, Fork.VM))),
    ]
    assert cold_forks(tmp_path, TEMPLATE, fork(1259), 100) == found[1:]
    assert cold_forks(tmp_path, TEMPLATE, None, 5) == found[:1]
    assert cold_forks(tmp_path, Database(1663, 7), None, 100) == []  # dropped


def test_shared_catalogs_are_a_database_too(tmp_path: Path) -> None:
    lay_out(tmp_path / "global" / "1262", 1)
    shared = RelationFork(1664, 0, 1262, Fork.MAIN)
    assert cold_forks(tmp_path, Database(1664, 0), None, 9) == [
        ColdFork(shared, 1, runs((0, 1), of=shared))
    ]
