"""Goal: an import's snapshot has every commit before its position, and notices a swap of tables.

Method: snapshots of a stock source, beside its other sessions.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from boreal.errors import NotNow
from boreal.migration.mysql.address import parse
from boreal.migration.mysql.snapshot import Snapshot
from tests.support.waiting import until


@pytest.fixture
def address(source):
    return parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}?ssl-mode=REQUIRED")


def test_it_holds_no_lock_and_notices_a_swap_of_tables(source, address):
    source.run("create table d.u like d.t")
    with address.connect() as session:
        snapshot = Snapshot(address, session)
        source.run("set lock_wait_timeout = 5", "insert into d.t values (1)")
        snapshot.check_definitions()
        source.run("rename table d.t to d.spare, d.u to d.t, d.spare to d.u")
        with pytest.raises(NotNow, match="altered or renamed"):
            snapshot.check_definitions()


def test_it_waits_for_a_prepared_transaction(source, address):
    unlocks = "show global status like 'Com_unlock_tables'"
    source.run("xa start 'x'", "insert into d.t values (1)", "xa end 'x'", "xa prepare 'x'")
    before = source.run(unlocks)
    with address.connect() as session, ThreadPoolExecutor(1) as pool:
        beginning = pool.submit(Snapshot, address, session)
        try:
            until(lambda: source.run(unlocks) != before, "the first attempt")
        finally:
            source.run("xa commit 'x'")
        beginning.result()
        assert session.rows("select * from d.t") == [(1,)]
