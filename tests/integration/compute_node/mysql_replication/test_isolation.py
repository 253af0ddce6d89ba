"""Goal: no isolation level shows a reader's sessions what is not committed, however it is chosen.

Method: two real servers with Boreal's plugin. Half of a transfer is a prepared XA transaction, so
it stays uncommitted on both for as long as a test needs.
"""

from __future__ import annotations

import pytest

from tests.integration.compute_node.mysql_replication.servers import as_admin, opted_out, replay
from tests.support.prepared_mysql import run

LEVELS = ("READ-UNCOMMITTED", "READ-COMMITTED", "REPEATABLE-READ", "SERIALIZABLE")
DIRTY = "set transaction_isolation = 'READ-UNCOMMITTED'"
TOTAL = "select sum(balance) from accounts"
BANK = f"""create table accounts (n int key, balance int);
    insert accounts values (1, 500), (2, 500);
    create table parts (n int key, balance int) partition by hash (n) partitions 2;
    insert parts table accounts; insert t values (1);
    create function total() returns int reads sql data return ({TOTAL});
    create procedure report() begin
        declare total int| {DIRTY}| set total = ({TOTAL})| select total| end"""
HALF = """xa start 'half'; update accounts set balance = 483 where n = 1;
    update parts set balance = 483 where n = 1; insert t values (2);
    xa end 'half'; xa prepare 'half'"""
CHOICES = (
    ("set session transaction isolation level read uncommitted", TOTAL),
    ("set transaction isolation level read uncommitted", TOTAL),
    ("set transaction isolation level read uncommitted", "begin", TOTAL, TOTAL),
    ("set @@transaction_isolation = 0", "start transaction with consistent snapshot", TOTAL),
    (DIRTY, "begin", TOTAL, "commit and chain", TOTAL),
    (f'prepare dirty from "{DIRTY}"', f"prepare q from '{TOTAL}'", "execute dirty", "execute q"),
)
READS = (
    (TOTAL,),
    (f"{TOTAL} for share",),
    ("select sum(balance) from parts",),
    ("select total()",),
    ("select 1000 * count(*) from t",),
    (f"set @total = ({TOTAL})", "select @total"),
    (f"create temporary table copy {TOTAL}", "table copy"),
    ("handler accounts open", "handler accounts read `PRIMARY` first limit 2"),
    ("handler parts open", "handler parts read `PRIMARY` first limit 2"),
)


@pytest.fixture
async def half_transfer(server, replica):
    await replay(f"{BANK}; {HALF}", server, replica)
    yield
    as_admin(replica, "stop replica")
    await replay("xa rollback 'half'", server, replica)


@pytest.fixture
def opt_out(replica):
    """With it, a reader's sessions get the level that they ask for."""
    with opted_out(replica):
        yield


def total(instance, *statements):
    """The sum of the last column of the last statement's rows, in a new session."""
    with instance.connect(database="d") as session:
        return sum(row[-1] for row in run(session, *statements))


@pytest.mark.usefixtures("half_transfer")
@pytest.mark.parametrize("opts_out", [False, True])
async def test_only_a_writer_shows_what_is_not_committed(request, server, replica, opts_out):
    if opts_out:
        request.getfixturevalue("opt_out")
    cases = [*CHOICES, ("call report()",)]
    cases += ((f"set transaction_isolation = '{x}'", *read) for x in LEVELS for read in READS)
    assert {case: found for case in cases if (found := total(replica, *case)) != 1000} == {}
    assert {total(server, *case) for case in CHOICES} == {983}

    as_admin(replica, DIRTY.replace("set", "set global"))  # as a parameter group does
    try:
        assert total(replica, TOTAL) == 1000
    finally:
        as_admin(replica, "set global transaction_isolation = default")


@pytest.mark.usefixtures("opt_out")
async def test_read_uncommitted_on_a_reader_is_read_committed(server, replica):
    await replay(BANK, server, replica)
    as_admin(replica, "stop replica")
    with replica.connect(database="d") as session:
        assert run(session, DIRTY, "begin", TOTAL) == [(1000,)]
        await replay("insert accounts values (3, 1)", server, replica)
        assert run(session, TOTAL) == [(1001,)]
        assert run(session, "select @@transaction_isolation") == [("READ-UNCOMMITTED",)]


@pytest.mark.usefixtures("opt_out")
async def test_a_reader_honours_read_committed_and_logs_once_that_aurora_would_not(server, replica):
    await replay(BANK, server, replica)
    as_admin(replica, "stop replica")
    with replica.connect(database="d") as session:
        run(session, "set transaction_isolation = 'READ-COMMITTED'", "begin", TOTAL)
        await replay("insert accounts values (3, 1)", server, replica)
        assert run(session, TOTAL) == [(1001,)]
    log = (replica.config.data_dir / "mysqld.log").read_text()
    assert log.count("Aurora would ignore this isolation level") == 1
