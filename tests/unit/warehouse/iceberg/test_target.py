"""The Iceberg target exports by itself, and reports a broken store instead of failing replication.

Method: a real target with its thread and its staging file, on a directory that a file can block.
"""

from __future__ import annotations

from contextlib import closing

from tests.support.waiting import until
from tests.unit.warehouse.iceberg.tables import (
    CAUGHT_UP,
    DATABASE,
    batch,
    describe,
    opened,
    rows_of,
    state,
    table,
)
from warehouse.iceberg.target import IcebergTarget
from warehouse.model import Change, Kind

ITEMS = table("items", Kind.INTEGER, Kind.TEXT)


def started(tmp_path, interval_s):
    url = f"iceberg://{tmp_path}/disk/lake?interval={interval_s}"
    return closing(IcebergTarget(tmp_path / "staging", url, "ours", DATABASE, describe))


def copy(target):
    with target.load(ITEMS) as add:
        add(batch(ITEMS, [("1", "one")]))
    with target.begin() as transaction:
        transaction.publish(ITEMS)
        transaction.commit(state(1, ITEMS))


def test_a_copy_is_exported_at_once_and_a_backlog_survives_a_restart(tmp_path):
    with started(tmp_path, 86_400) as target:
        copy(target)
        until(lambda: target.status() == CAUGHT_UP, "the first snapshot")
        with target.begin() as transaction:
            transaction.apply(ITEMS, [Change(ITEMS.id, None, ("2", "two"))])
            transaction.commit(state(2, ITEMS))
    with started(tmp_path, 86_400) as target:
        until(lambda: target.status() == CAUGHT_UP, "the second snapshot")
        assert target.state()["offset"] == "2"
    assert rows_of(opened(tmp_path / "disk/lake", ITEMS)) == [(1, "one"), (2, "two")]


def test_a_broken_store_is_reported_and_tried_again(tmp_path):
    (tmp_path / "disk").touch()
    with started(tmp_path, 1) as target:
        copy(target)
        assert "disk/lake" in until(lambda: target.status().error, "the error")
        assert target.status().behind_s > 0
        assert target.status().unwritten == {ITEMS.id}
        (tmp_path / "disk").unlink()
        until(lambda: target.status() == CAUGHT_UP, "the first snapshot")
    assert rows_of(opened(tmp_path / "disk/lake", ITEMS)) == [(1, "one")]
