"""Goal: a long or greedy statement ends with its reason, and the warehouse goes on.

Method: small limits, statements that exceed each, then a statement and a load that must work.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager

import psutil
import pytest

from tests.unit.warehouse.query.warehouse import Warehouse, load, table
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
    with limited(tmp_path, statement_timeout_s=0.1) as warehouse:
        with pytest.raises(StatementError, match="statement-timeout-s"):
            await warehouse.run(ENDLESS)


async def test_result_size(tmp_path):
    with limited(tmp_path, result_mib=1) as warehouse:
        with pytest.raises(StatementError, match="result-mib"):
            await warehouse.run("select repeat('x', 999) from generate_series(1, 1000000000000)")
        with pytest.raises(StatementError, match="a row of the result"):
            await warehouse.run("select repeat('x', 5000000)")


async def test_disk(tmp_path):
    with limited(tmp_path, free_disk_mib=1 << 40) as warehouse:
        with pytest.raises(StatementError, match="of the disk are free"):
            await warehouse.run("create table t as select 1")
        await warehouse.run("drop table if exists t")


@pytest.mark.long
@pytest.mark.parametrize(
    "sql",
    [
        "select max(len(repeat(n::varchar, 300000))) from generate_series(1, 2048) g(n)",
        "select len(generate_series(1, 300000000))",
        "select count(distinct md5(n::varchar)) from generate_series(1, 100000000) g(n)",
    ],
)
async def test_memory(tmp_path, sql):
    memory_mib = (psutil.Process().memory_info().rss >> 20) + 300
    with limited(tmp_path, memory_mib=memory_mib, temporary_mib=16) as warehouse:
        for _ in range(2):
            with pytest.raises(StatementError, match="memory-mib"):
                await warehouse.run(sql)
        assert await warehouse.rows("select 1") == [("1",)]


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
