"""Goal: only whole transactions are taken, each once, whatever their size.

Method: events are given to an Inbox that keeps very little in memory.
"""

from __future__ import annotations

from contextlib import closing

import pytest

from warehouse.errors import PositionLost
from warehouse.model import UNCHANGED, Change, Commit, Defined, Dropped, Table
from warehouse.replication.inbox import Inbox

TABLE = Table(id="t", schema="s", name="t", columns=(), key=())


def change(number):
    return Change("t", ("1",), [str(number), None, UNCHANGED])


def commit(offset):
    return Commit(offset=offset, unix_s=0.0)


def taken(inbox):
    with closing(inbox.take()) as batch:
        return [(end.offset, each) for end, events, _ in batch.read() for each in events]


@pytest.fixture
def inbox(tmp_path):
    with closing(Inbox(10, tmp_path, memory_bytes=500)) as made:
        yield made


def test_a_large_transaction_waits_on_disk_for_its_commit(inbox):
    inbox.add([change(0), commit(11), change(1)])
    for number in range(2, 100):
        inbox.add([change(number)])
    assert taken(inbox) == [(11, change(0))]
    assert inbox.take() is None
    inbox.add([commit(12), commit(13)])
    assert taken(inbox) == [(12, change(number)) for number in range(1, 100)]


def test_repeated_transactions_are_skipped(inbox):
    inbox.add([change(1), Dropped("t"), commit(9), change(2), commit(10), change(3), commit(11)])
    assert taken(inbox) == [(11, change(3))]


def test_ddl_at_the_last_offset_leads_to_a_copy(inbox):
    inbox.add([Dropped("u"), Defined(table=TABLE, keeps_rows=True), change(1), commit(10)])
    assert taken(inbox) == [(10, Dropped("u")), (10, Defined(table=TABLE, keeps_rows=False))]


def test_changes_out_of_order_are_not_lost_silently(inbox):
    with pytest.raises(PositionLost, match="out of order"):
        inbox.add([commit(12), change(1), commit(12)])
