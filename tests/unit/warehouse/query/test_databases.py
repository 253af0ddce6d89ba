"""Goal: databases are made, named, written and dropped as the manual says, and durably.

Method: statements through the service, beside a real target and a fake of replication's statuses.
"""

from __future__ import annotations

import asyncio
import threading
from contextlib import closing

import pytest

from boreal.errors import CorruptData, NotNow
from boreal.rpc.generated.warehouse_query_pb2 import DropNamespaceRequest
from tests.unit.warehouse.query.warehouse import INTEGRATION, NAMESPACE, Warehouse, load, table
from warehouse.model import Change
from warehouse.query.errors import StatementError


async def test_dev_is_writable(warehouse):
    await warehouse.run(
        "create table t (id int primary key encode az64, note varchar(9) default 'x')"
        " diststyle key distkey (id) compound sortkey (id)",
        "insert into t (id) select id from shop.public.orders",
        "create temp table extra as select 3 as id",
        "merge into t using extra on t.id = extra.id when matched then update set note = 'm'"
        " when not matched then insert values (extra.id, 'new')",
        "delete t where id = 1",
        "alter table t add column more int",
        "alter table t drop column more",
        "alter table t rename to u",
        "create schema reports",
        "create table reports.keys (a int not null distkey sortkey, b super, unique (a))",
        "select * into reports.copy from u",
        "create view v as select sum(amount) from shop.public.orders with no schema binding",
    )
    assert (await warehouse.run("update u set note = :n where id = 2", n="y")).count == 1
    assert await warehouse.rows("select * from u order by 1") == [("2", "y"), ("3", "new")]
    assert await warehouse.rows("select sum from v") == [("35",)]
    assert await warehouse.rows("truncate u", "select * from u") == []
    await warehouse.run("drop schema reports cascade", "drop table u", "drop view v")
    assert await warehouse.rows("select * from svv_tables") == []
    plan = await warehouse.rows("explain select * from shop.public.orders")
    assert len(plan) > 1


async def test_truncate_commits_its_transaction(warehouse):
    await warehouse.run("create table t as select 1 as a", "create table log (a int)")
    batch = "insert into log values (1)", "truncate t", "insert into t values (2)", "select 1 / 0"
    with pytest.raises(StatementError, match="Division by zero"):
        await warehouse.run(*batch)
    assert await warehouse.rows("select * from t") == []
    assert await warehouse.rows("select * from log") == [("1",)]
    temporary = "create temp table u as select 1 a", "truncate u", "insert into u values (3)"
    assert await warehouse.rows(*temporary, "select * from u") == [("3",)]


async def test_a_batch_is_one_transaction(warehouse):
    with pytest.raises(StatementError, match="Division by zero"):
        await warehouse.run("create table t as select 1 as a", "select a / 0 from t")
    with pytest.raises(StatementError, match="does not exist"):
        await warehouse.run("select * from t")


async def test_a_name_outlasts_a_restart_and_views_outlast_a_rename(warehouse, tmp_path):
    await warehouse.run("create view v as select count(*) from shop.public.orders")
    await warehouse.run(
        f"""create database "a.""b'" from integration '{INTEGRATION}' database app"""
    )
    warehouse.namespaces.close()
    again = Warehouse(tmp_path)
    with closing(again.namespaces):
        assert again.target().state() == {"position": "secret"}
        assert again.namespaces.database_name(NAMESPACE, INTEGRATION, "app") == "a.\"b'"
        assert await again.rows("select * from v") == [("2",)]
        assert await again.rows("""select count(*) from "a.""b'".public.orders""") == [("2",)]


@pytest.mark.parametrize("name", ["main", "temp", "public"])
async def test_names_that_duckdb_reserves_work(warehouse, name):
    await warehouse.run(f"alter database shop rename to {name}")
    assert await warehouse.rows(f"select count(*) from {name}.public.orders") == [("2",)]
    assert await warehouse.rows("select count(*) from public.orders", database=name) == [("2",)]


async def test_data_stays_until_its_database_is_dropped(warehouse, tmp_path):
    with pytest.raises(StatementError, match="delete the integration first"):
        await warehouse.run("drop database shop")
    with pytest.raises(NotNow):
        await warehouse.service.DropNamespace(DropNamespaceRequest(namespace=NAMESPACE), None)
    warehouse.replication.integrations = []
    warehouse.namespaces.target(NAMESPACE, "successor", "app", "shop")
    assert warehouse.namespaces.database_name(NAMESPACE, "successor", "app") == "shop_2"
    assert await warehouse.rows("select count(*) from shop.public.orders") == [("2",)]
    await warehouse.run("drop database shop")
    assert len(list(tmp_path.glob("*/*.data"))) == 2
    for _ in range(2):
        await warehouse.service.DropNamespace(DropNamespaceRequest(namespace=NAMESPACE), None)
    assert list(tmp_path.iterdir()) == []


def test_databases_without_their_list_are_not_removed(warehouse, tmp_path):
    warehouse.namespaces.close()
    (tmp_path / NAMESPACE / "databases.json").unlink()
    with pytest.raises(CorruptData, match="missing"):
        Warehouse(tmp_path).target()


async def test_a_failed_table_is_not_answered_by_one_that_differs_in_case(warehouse):
    tables = warehouse.replication.stream.tables
    tables.add(schema="public", name="orders", state="Synced")
    tables.add(schema="public", name="Orders", state="Failed", reason="Rename one.")
    await warehouse.run("select * from shop.public.orders")
    with pytest.raises(StatementError, match="in state Failed: Rename one"):
        await warehouse.run('select * from shop.public."Orders"')


async def test_a_hidden_table_says_why(warehouse):
    await warehouse.run("create view v as select * from shop.public.orders")
    with warehouse.target().begin() as transaction:
        transaction.drop(table("orders").id)
        transaction.commit({})
    tables = warehouse.replication.stream.tables
    tables.add(schema="public", name="orders", state="Failed", reason="It has no key.")
    tables.add(schema="other", name="loading", state="ResyncInitiated")
    for sql in ("select * from shop.public.orders", "select * from v"):
        with pytest.raises(StatementError, match="in state Failed: It has no key"):
            await warehouse.run(sql)
    with pytest.raises(StatementError, match="in state ResyncInitiated: it is being copied"):
        await warehouse.run("select * from shop.other.loading")
    with pytest.raises(StatementError, match="does not exist"):
        await warehouse.run("select * from orders")
    states = "select table_name, table_state from svv_integration_table_state order by 1"
    assert await warehouse.rows(states) == [("loading", "ResyncInitiated"), ("orders", "Failed")]
    assert await warehouse.rows("select current_lag from svv_integration") == [("7",)]


async def test_refresh_selects_tables(warehouse):
    tables = warehouse.replication.stream.tables
    tables.add(schema="public", name="a", state="Failed")
    tables.add(schema="other", name="B", state="Synced")
    for clause, expected in {
        "all tables": [("other", "B"), ("public", "a")],
        "inerror tables": [("public", "a")],
        "all tables in schema other": [("other", "B")],
        "table a, other.b": [("other", "B"), ("public", "a")],
    }.items():
        await warehouse.run(f"alter database shop integration refresh {clause};")
        assert warehouse.replication.refreshed == expected
    with pytest.raises(StatementError, match=r'no table "public\.b"'):
        await warehouse.run("alter database shop integration refresh table b")


async def test_a_statement_reads_all_tables_at_one_commit(warehouse):
    target, stop = warehouse.target(), threading.Event()
    left, right = table("left_side"), table("right_side")
    for each in (left, right):
        load(target, each, [(1, 0)])

    def transfer():
        amount = 0
        while not stop.is_set():
            amount += 1
            with target.begin() as transaction:
                for each, value in ((left, amount), (right, -amount)):
                    transaction.apply(each, [Change(each.id, ("1",), ("1", str(value)))])
                transaction.commit({})

    writer = asyncio.create_task(asyncio.to_thread(transfer))
    seen = set()
    try:
        while len(seen) < 10 and not writer.done():
            sql = "select (select amount from left_side), (select -amount from right_side)"
            ((first, second),) = await warehouse.rows(sql, database="shop")
            assert first == second
            seen.add(first)
    finally:
        stop.set()
        await writer
