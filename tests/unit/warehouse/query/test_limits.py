"""Goal: a long or greedy statement ends with its reason, and the warehouse goes on.

Method: small limits, statements that exceed each, then a statement and a load that must work.
"""

from __future__ import annotations

import asyncio
import resource
import shutil
from contextlib import closing, contextmanager

import duckdb
import psutil
import pytest

from boreal.errors import UnknownOutcome
from boreal.rpc.generated.warehouse_query_pb2 import DropNamespaceRequest
from tests.unit.warehouse.query.warehouse import NAMESPACE, Warehouse, load, table
from warehouse.query.errors import StatementError

ENDLESS = "select max(n % 7) from generate_series(1, 1000000000000000) g(n)"


@contextmanager
def limited(directory, **limits):
    warehouse = Warehouse(directory, **limits)
    try:
        yield warehouse
        load(warehouse.target(), table("orders"), [(1, 1)])
    finally:
        warehouse.namespaces.close()


async def test_time(tmp_path):
    with (
        limited(tmp_path, statement_timeout_s=0.1) as warehouse,
        pytest.raises(StatementError, match="statement-timeout-s"),
    ):
        await warehouse.run(ENDLESS)


async def test_result_size(tmp_path):
    with limited(tmp_path, result_mib=1) as warehouse:
        with pytest.raises(StatementError, match="result-mib"):
            await warehouse.run("select repeat('x', 999) from generate_series(1, 1000000000000)")
        with pytest.raises(StatementError, match="a row of the result"):
            await warehouse.run("select repeat('x', 5000000)")


async def test_disk(tmp_path, monkeypatch):
    usage = shutil.disk_usage(tmp_path)  # other tests write to this disk
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    with limited(tmp_path, free_disk_mib=1 << 40) as warehouse:
        with pytest.raises(StatementError, match="of the disk are free"):
            await warehouse.run("create table t as select 1")
        await warehouse.run("drop table if exists t")


@pytest.mark.parametrize(
    "sql",
    [
        pytest.param(
            "select max(len(repeat(n::varchar, 300000))) from generate_series(1, 2048) g(n)",
            marks=pytest.mark.long,
        ),
        "select len(generate_series(1, 300000000))",
        pytest.param(
            "select count(distinct md5(n::varchar)) from generate_series(1, 100000000) g(n)",
            marks=pytest.mark.long,
        ),
    ],
)
async def test_memory(tmp_path, sql):
    memory_mib = (psutil.Process().memory_info().rss >> 20) + 300
    with limited(tmp_path, memory_mib=memory_mib, temporary_mib=16) as warehouse:
        for _ in range(2):
            with pytest.raises(StatementError, match="memory-mib"):
                await warehouse.run(sql)
        assert await warehouse.rows("select 1") == [("1",)]


@contextmanager
def files_of_at_most(size_bytes):
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


async def test_a_database_whose_checkpoint_failed_is_attached_again(warehouse):
    await warehouse.run("create table t (s varchar)")
    insert = "insert into t select repeat(md5(random()::varchar), 5) from generate_series(1, 55000)"
    committed = 0
    with files_of_at_most(18 << 20), pytest.raises(UnknownOutcome):  # noqa: PT012
        for _ in range(100):
            committed += (await warehouse.run(insert)).count
    ((count,),) = await warehouse.rows("select count(*) from t")
    assert int(count) in (committed, committed + 55000)


async def test_a_replica_whose_checkpoint_failed_is_attached_again(warehouse):
    namespace = warehouse.namespaces.get(NAMESPACE)
    with (
        closing(namespace.cursor()) as cursor,
        files_of_at_most(1 << 14),
        pytest.raises(duckdb.Error),
    ):
        cursor.execute(f"CHECKPOINT {namespace.databases.get('shop').alias}")
    load(warehouse.target(), table("later"), [(1, 1)])
    assert await warehouse.rows("select count(*) from shop.public.orders") == [("2",)]


async def test_cancel_ends_running_and_waiting_statements_and_rolls_back(tmp_path):
    with limited(tmp_path, concurrent_statements=1) as warehouse:
        first, second = asyncio.Event(), asyncio.Event()
        running = asyncio.create_task(
            warehouse.run("create table t (a int)", ENDLESS, cancel=first)
        )
        waiting = asyncio.create_task(warehouse.run("create table u (a int)", cancel=second))
        second.set()
        assert (await waiting).is_cancelled
        first.set()
        assert (await running).is_cancelled
        assert await warehouse.rows("select * from svv_tables") == []


async def test_a_client_that_goes_away_ends_its_statement(tmp_path):
    with limited(tmp_path, concurrent_statements=1) as warehouse:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(warehouse.run(ENDLESS), 0.2)
        assert await warehouse.rows("select 1") == [("1",)]


async def test_deleting_a_namespace_ends_its_statements(warehouse, tmp_path):
    warehouse.replication.integrations = []
    running = asyncio.create_task(warehouse.run(ENDLESS))
    await warehouse.run("select 1")
    await warehouse.service.DropNamespace(DropNamespaceRequest(namespace=NAMESPACE), None)
    assert (await running).is_cancelled
    assert list(tmp_path.iterdir()) == []
