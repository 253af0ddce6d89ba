"""Samples of a real MySQL show the waits, statements and statistics that clients cause."""

from __future__ import annotations

from contextlib import ExitStack, asynccontextmanager

import pymysql
import pytest

from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from compute_node.config import MASTER
from compute_node.engines.mysql.server.sampler import sampling
from compute_node.engines.mysql.server.user_settings import UserSettings
from tests.integration.compute_node.mysql_replication.servers import opted_out
from tests.support.compute_node.samples import Samples, in_background
from tests.support.prepared_mysql import run

SLEEP = "wait/synch/cond/sql/Item_func_sleep::cond"
ROW_LOCK = "wait/synch/cond/innodb/row_lock_wait"
METADATA_LOCK = "wait/synch/cond/sql/MDL_context::COND_wait_status"
_ENABLED = f"""{TOOL_COMMENT}
    select name from performance_schema.setup_instruments where enabled = 'YES'
    union all select name from performance_schema.setup_consumers where enabled = 'YES'"""


@asynccontextmanager
async def sampled(server):
    async with sampling(server) as sampler:
        samples = Samples(sampler)
        await samples.take()
        yield samples


def run_counted(session, *statements):
    """MySQL counts a statement after it has answered, but before the session's next command."""
    run(session, *statements)
    session.ping(reconnect=False)


@pytest.fixture
def running(server):
    """Runs each statement in a session of its own, until the context ends."""

    def start(*statements):
        stack = ExitStack()
        admin = stack.enter_context(server.admin())
        sessions = [
            stack.enter_context(server.connect(database="app", program_name="shop"))
            for _ in statements
        ]
        calls = [lambda s=s, q=q: run(s, *q) for s, q in zip(sessions, statements, strict=True)]
        kills = [f"kill query {each.thread_id()}" for each in sessions]
        stack.enter_context(in_background(lambda: run(admin, *kills), *calls))
        return stack

    return start


async def waits_and_statements(samples, master, running):
    run(master, "create table t (id int primary key, v int)", "insert into t values (1, 0)")
    run(master, "begin", "update t set v = 1", "do get_lock('a', 0)")
    with running(
        ["select sleep(600)"],
        ["update t set v = 7"],
        ["prepare p from 'do get_lock(?, 600)'", "set @name = 'a'", "execute p using @name"],
        ["do benchmark(10000000000, md5('x'))"],
    ):
        found = await samples.showing({SLEEP: 1, ROW_LOCK: 1, METADATA_LOCK: 1, "CPU": 1})
    run(master, "rollback")
    assert await samples.showing({}) == {}
    row_lock = found[ROW_LOCK]
    assert (row_lock.user, row_lock.host, row_lock.database) == (MASTER, "127.0.0.1", "app")
    assert samples.texts[row_lock.sql_id] == "update t set v = 7"
    assert samples.texts[found[METADATA_LOCK].tokenized_id] == "do get_lock(?, ?)"
    return row_lock


async def test_waits_and_statements(server, master, running):
    async with sampled(server) as samples:
        row_lock = await waits_and_statements(samples, master, running)
        counted = (await samples.statistics())["UPDATE `t` SET `v` = ?"]
    assert (row_lock.application, row_lock.session_type) == ("shop", "foreground")
    assert row_lock.tokenized_id == counted.tokenized_id
    assert counted.counters["count_star"] == 2


async def test_reading_a_table_is_table_io(server, master, running):
    run(master, "create table t (v int)", "insert into t values " + ", ".join(["(1)"] * 1000))
    async with sampled(server) as samples:
        with running(["select sum(a.v + b.v + c.v + d.v) from t a, t b, t c, t d"]):
            await samples.showing({"wait/io/table/sql/handler": 1})


async def test_statistics_are_differences_and_have_no_passwords(server, master):
    run_counted(master, "create table t (id int primary key)", "insert into t values (1)")
    async with sampled(server) as samples:
        run(master, *(f"select id from t where id = {number}" for number in (1, 1, 2)))
        run_counted(master, "create user sampled identified by 'hunter2'", "drop user sampled")
        found = await samples.statistics()
        assert len(found) == 3
        counters = found["SELECT `id` FROM `t` WHERE `id` = ?"].counters
        assert (counters["count_star"], counters["sum_rows_sent"]) == (3, 2)
        assert 0 < counters["sum_timer_wait"] < 240_000
        assert await samples.statistics() == {}
    assert "hunter2" not in repr(samples.texts)


async def test_a_full_table_of_digests_is_emptied_even_on_a_reader(server, master):
    with server.admin() as admin:
        before = run(admin, "set global super_read_only = on", "select @@gtid_executed")
        try:
            async with sampled(server) as samples:
                run_counted(master, *(f"select 1 as c{number}" for number in range(1000)))
                found = await samples.statistics()
                assert len(found) == 500
                assert None not in found
                run_counted(master, "select 1 as c1", "select 1 as new")
                assert set(await samples.statistics()) == {"SELECT ? AS `c1`", "SELECT ? AS NEW"}
            assert run(admin, "select @@gtid_executed") == before
        finally:
            run(admin, "set global read_only = off")


async def test_it_leaves_no_instrument_on_and_nothing_in_the_logs(server, master):
    before = run(master, _ENABLED)
    assert ("global_instrumentation",) not in before
    with server.admin() as admin:
        run(admin, "set global general_log = on")
        try:
            async with sampled(server) as samples:
                await samples.statistics()
                assert ("global_instrumentation",) in run(master, _ENABLED)
        finally:
            run(admin, "set global general_log = off")
    assert run(master, _ENABLED) == before
    assert "processlist" not in (server.config.log_dir / "general.log").read_text()


async def test_sampling_begins_when_clients_have_all_their_connections(server, master):
    with server.admin() as admin, ExitStack() as clients:
        clients.callback(run, admin, "set global max_connections = @before")
        run(admin, "set @before = @@max_connections", "set global max_connections = 15")
        with pytest.raises(pymysql.OperationalError, match="Too many connections"):
            [clients.enter_context(server.connect()) for _ in range(15)]
        async with sampled(server) as samples:
            run_counted(master, "select 1")
            assert "SELECT ?" in await samples.statistics()


@pytest.mark.long
async def test_sampling_begins_under_a_global_read_lock(server, master, running):
    with opted_out(server):  # else the lock is denied
        run(master, "flush tables with read lock")
    async with sampled(server) as samples:
        with running(["create table t (v int)"]):
            await samples.showing({METADATA_LOCK: 1})
        run(master, "unlock tables")
        await samples.next_minute()
        run_counted(master, "select 1")
        assert "SELECT ?" in await samples.statistics()


@pytest.mark.long
@pytest.mark.parametrize("value", ["0", "1"])
async def test_a_users_parameter_is_respected(server, running, value):
    settings = UserSettings(server.config)
    settings.take({"performance_schema": value})
    server.start(settings)
    try:
        with server.connect() as master:
            run(master, "drop database if exists app", "create database app", "use app")
            before = run(master, _ENABLED)
            async with sampled(server) as samples:
                await waits_and_statements(samples, master, running)
                message = await samples.next_minute()
            assert run(master, _ENABLED) == before
    finally:
        server.start()
    assert (("events_statements_history",) in before) == (value == "1")
    assert message.statistics.statements
    assert not message.limitation
