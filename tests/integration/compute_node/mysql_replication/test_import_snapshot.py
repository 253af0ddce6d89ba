"""Goal: an import's snapshot has every commit before its position, and notices a swap of tables.

Method: snapshots of a stock source, beside its other sessions.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from boreal.errors import NotNow
from boreal.migration.mysql.address import parse
from boreal.migration.mysql.snapshot import Snapshot
from tests.integration.compute_node.mysql_replication.servers import TEMPORARY_DDL
from tests.support.waiting import until


@pytest.fixture
def address(source):
    return parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}?ssl-mode=REQUIRED")


def test_it_holds_no_lock_and_notices_a_swap_of_tables(source, address):
    source.run("create table d.u like d.t")
    with address.connect() as session:
        snapshot = Snapshot(address, session)
        source.run("set lock_wait_timeout = 5", "insert into d.t values (1)")
        source.run(*TEMPORARY_DDL)
        snapshot.check_definitions()
        source.run("rename table d.t to d.spare, d.u to d.t, d.spare to d.u")
        with pytest.raises(NotNow, match="altered or renamed"):
            snapshot.check_definitions()


def test_it_notices_each_change_of_a_table(source, address):
    source.run("create table d.u like d.t", "create table d.p like d.t")
    source.run("alter table d.p partition by hash (n)")
    for script in (
        "alter table t add m int",
        "alter table t alter m set default 1",
        "alter table t rename column m to k",
        "alter table t add key (k)",
        "alter table p exchange partition p0 with table u",
        "alter table t add foreign key (k) references u (n) on delete cascade",
        "alter table p rename spare; alter table t rename p; alter table spare rename t",
    ):
        with address.connect() as session:
            snapshot = Snapshot(address, session)
            source.run("use d", *script.split(";"))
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
