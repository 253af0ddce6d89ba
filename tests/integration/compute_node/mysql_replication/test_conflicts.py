"""Goal: a reader's sessions delay replication only if they must, and then only the blocker ends.

Method: two real servers with Boreal's plugin, and the reader's replication loop. An older
transaction on another table stands for a backup, and must survive each case.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pymysql
import pytest

from boreal.concurrency.tasks import task_group
from compute_node.engines.mysql.replication import conflicts
from compute_node.engines.mysql.server import rds_objects
from tests.integration.compute_node.mysql_replication.servers import as_admin, opted_out, replay
from tests.support.prepared_mysql import run
from tests.support.waiting import until, until_async

TABLES = """create table orders (n int key, m int); insert orders values (1, 1);
    create table parts (n int key, m int) partition by hash (n) partitions 2;
    insert parts values (1, 1); create view seen as table orders;
    create function total() returns int reads sql data begin
        set @m = (select sum(m) from orders)| return @m| end"""
SLEEPING = "select 1 from information_schema.processlist where state = 'User sleep' and id = {}"


@pytest.fixture
async def backup(server, replica):
    await replay(TABLES, server, replica)
    as_admin(replica, "stop replica")
    with replica.connect(database="d") as session:
        run(session, "start transaction with consistent snapshot", "table t")
        yield session


async def test_reads_take_no_row_locks(server, replica, backup):
    reads = (
        "create temporary table p select * from orders",
        "create temporary table q select * from parts",
        "insert p select * from seen",
        "update p join orders using (n) set p.m = orders.m",
        "delete from q where n in (select n + 1 from orders)",
        "set @n = (select count(*) from orders)",
        "do total()",
        "select * from orders for share",
    )
    with replica.connect(database="d") as report, replica.connect(database="d") as serializable:
        run(report, "set autocommit = 0", *reads)
        run(serializable, "set transaction_isolation = 'serializable'", "begin", "table orders")
        assert as_admin(replica, "table performance_schema.data_locks") == []
        await replay("update orders set m = 2; delete from parts", server, replica)
        assert run(report, "insert p table orders", "table p") == [(1, 1)] * 3
        assert run(report, "commit", "insert q table orders", "table q") == [(1, 1), (1, 2)]
        assert run(serializable, "table orders") == [(1, 1)]
        with pytest.raises(pymysql.OperationalError, match="read-only"):
            run(report, "select * from orders for update")
    assert run(backup, "table orders") == [(1, 1)]


def test_a_writers_reads_still_lock_rows(server):
    with server.connect(database="d") as session:
        run(session, "insert t values (1)", "begin", "select * from t for share")
        assert as_admin(server, "table performance_schema.data_locks")


@pytest.mark.parametrize(
    ("blocking", "harmless", "change"),
    [
        ("select * from orders where 1 = 0", "table parts", "alter table orders add k int"),
        ("lock tables orders read", "table orders", "update orders set m = 2"),
        ("flush tables with read lock", "table orders", "update orders set m = 2"),
    ],
)
async def test_only_the_blocker_ends(
    blocking, harmless, change, server, replica, backup, monkeypatch
):
    monkeypatch.setattr(conflicts, "MAX_WAIT_S", 0.1)
    with replica.connect(database="d") as bystander, replica.connect(database="d") as blocker:
        run(bystander, "set autocommit = 0", harmless)
        with opted_out(replica) if "read lock" in blocking else nullcontext():  # else it is denied
            run(blocker, "set autocommit = 0", blocking)
        await replay(change, server, replica)
        with pytest.raises(pymysql.OperationalError):
            run(blocker, "do 0")
        run(bystander, "do 0")
    run(backup, "do 0")


@pytest.mark.usefixtures("backup")
async def test_the_performance_schemas_setup_does_not_hide_a_blocker(server, replica, monkeypatch):
    monkeypatch.setattr(conflicts, "MAX_WAIT_S", 3600.0)
    as_admin(
        replica,
        "update performance_schema.setup_instruments set enabled = 'NO'",
        "update performance_schema.setup_consumers set enabled = 'NO'",
    )
    with replica.connect(database="d") as blocker:
        as_admin(replica, "update performance_schema.threads set instrumented = 'NO'")
        run(blocker, "begin", "table orders")
        await replay("alter table orders add k int", server, replica)
        with pytest.raises(pymysql.OperationalError):
            run(blocker, "do 0")


async def test_rds_set_read_only_leaves_a_reader_read_only(server, replica):
    with server.own_session() as agent:
        await rds_objects.add_missing(agent)
    await replay("insert t values (1)", server, replica)
    with replica.connect() as session:
        run(session, "call mysql.rds_set_read_only(0)")
    assert as_admin(replica, "select @@super_read_only") == [(1,)]


@pytest.mark.usefixtures("backup")
async def test_only_ddl_can_end_a_blocker_at_once(server, replica, monkeypatch):
    monkeypatch.setattr(conflicts, "MAX_WAIT_S", 3600.0)
    state = "select 1 from information_schema.processlist where state like '%table metadata lock'"
    live = "select id from information_schema.processlist where command <> 'Killed'"
    with replica.connect(database="d") as blocker:
        run(blocker, "lock tables orders read")
        await replay("alter table orders add k int", server, replica)
        assert (blocker.thread_id(),) not in as_admin(replica, live)
    as_admin(replica, "stop replica")
    async with task_group() as tasks:
        with replica.connect(database="d") as blocker, replica.own_session() as agent:
            run(blocker, "lock tables orders read")
            tasks.spawn(replay("update orders set m = 2", server, replica), "replay")
            await until_async(lambda: as_admin(replica, state), "the wait")
            await conflicts.Conflicts(agent).check()
            assert (blocker.thread_id(),) in as_admin(replica, live)


async def test_a_query_ends_only_after_a_flush_on_the_reader(server, replica, backup, monkeypatch):
    monkeypatch.setattr(conflicts, "MAX_WAIT_S", 0.1)
    with ThreadPoolExecutor(1) as threads, replica.connect(database="d") as blocker:
        query = threads.submit(run, blocker, "select sleep(100) from orders")
        until(lambda: as_admin(replica, SLEEPING.format(blocker.thread_id())), "the query to run")
        await replay("flush tables; flush table orders; update orders set m = 3", server, replica)
        as_admin(replica, "stop replica")
        assert not query.done()

        run(backup, "table orders")
        with pytest.raises(pymysql.OperationalError, match="timeout"):
            as_admin(replica, "set lock_wait_timeout = 1", "flush local tables d.orders")
        await replay("update orders set m = 2", server, replica)
        assert isinstance(query.exception(), pymysql.OperationalError)
    run(backup, "do 0")
