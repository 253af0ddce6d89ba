"""Goal: on a full disk, only what a client drops counts towards giving up the restore window."""

from boreal.types import Fork, RelationFork
from compute_node.shipping.disk_full import DroppedData

BIG, SMALL = (RelationFork(1663, 5, number, Fork.MAIN) for number in (16384, 16385))


def after(*lists):
    dropped = DroppedData()
    for sizes in lists:
        assert dropped.blocks(sizes, has_dropped=False) == 0
    return dropped


def test_a_dropped_table_counts_with_the_pages_that_vacuum_truncated():
    dropped = after({BIG: 4000, SMALL: 1}, {BIG: 0, SMALL: 1})
    assert dropped.blocks({SMALL: 1}, has_dropped=True) == 4000


def test_the_drop_of_another_table_does_not_count_them():
    dropped = after({BIG: 4000, SMALL: 1}, {BIG: 0, SMALL: 1})
    assert dropped.blocks({BIG: 0}, has_dropped=True) == 1


def test_a_table_that_a_rollback_removed_does_not_count():
    dropped = after({BIG: 4000, SMALL: 1}, {SMALL: 1})
    assert dropped.blocks({}, has_dropped=True) == 1


def test_drops_add_up():
    dropped = after({BIG: 300, SMALL: 250})
    assert dropped.blocks({SMALL: 250}, has_dropped=True) == 300
    assert dropped.blocks({}, has_dropped=True) == 550
