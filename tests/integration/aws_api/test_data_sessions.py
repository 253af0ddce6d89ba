"""Goal: calls share connections but no session state, and no statement is sent to a lost server.

Method: a pool of one session, checked by backend process ids. Servers are lost by terminating their
backends. The clock is simulated.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress

import pytest

from boreal.concurrency.waiting import wait_until
from tests.support.aws_api.data_client import DataClient, data_client
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S, until

_OWN_SESSIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'rds-data-api'"


@pytest.fixture(scope="module")
def server() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run("CREATE SEQUENCE runs", "CREATE ROLE clerk")
        yield server


@pytest.fixture
async def client(server: StockPostgres) -> AsyncIterator[DataClient]:
    async with data_client(server, connections=1, connection_wait_s=0.01) as client:
        yield client


@pytest.mark.parametrize(
    ("sets", "shows"),
    [
        ("SET search_path = pg_catalog", "current_setting('search_path')"),
        ("SET TimeZone = 'Europe/Oslo'", "current_setting('TimeZone')"),
        ("SET standard_conforming_strings = off", r"'a\b'"),
        ("SET ROLE clerk", "current_user::text"),
        ("SET SESSION AUTHORIZATION clerk", "session_user::text"),
        (
            "SELECT set_config('app.tenant', '7', false)",
            "nullif(current_setting('app.tenant', true), '')",
        ),
        ("CREATE TEMP TABLE t AS SELECT 1 AS a", "to_regclass('t')::text"),
        ("PREPARE p AS SELECT 1", "(SELECT count(*) FROM pg_prepared_statements WHERE from_sql)"),
        ("SELECT pg_advisory_lock(1)", "(SELECT count(*) FROM pg_locks WHERE locktype='advisory')"),
        ("LISTEN news", "(SELECT count(*) FROM pg_listening_channels())"),
        ("BEGIN", "now() = statement_timestamp()"),
        ("DECLARE c CURSOR WITH HOLD FOR SELECT 1", "(SELECT count(*) FROM pg_cursors)"),
    ],
)
async def test_nothing_is_left_to_the_next_call(client: DataClient, sets: str, shows: str) -> None:
    show = f"SELECT pg_backend_pid(), {shows}"
    before = await client.row(show)
    await client.execute(sets)
    assert await client.row(show) == before


async def test_a_session_is_in_utc(client: DataClient) -> None:
    assert await client.row("SELECT current_setting('TimeZone')") == ["UTC"]


async def test_a_server_that_was_lost_is_replaced(
    server: StockPostgres, client: DataClient
) -> None:
    (first,) = await client.row("SELECT pg_backend_pid()")
    server.run(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
        " WHERE application_name = 'rds-data-api'"
    )
    (second,) = await client.row("SELECT pg_backend_pid()")
    assert second != first


async def test_what_may_have_been_run_is_not_run_again(
    server: StockPostgres, client: DataClient
) -> None:
    """Nor does the error's status, 400, make an SDK send it again."""
    sql = "SELECT nextval('runs'), pg_terminate_backend(pg_backend_pid())"
    code, message = await client.refusal(sql)
    assert code == "DatabaseErrorException"
    assert message.endswith(("SQLState: 57P01", "SQLState: 08006"))
    assert server.run("SELECT last_value FROM runs") == [(1,)]
    assert await client.row("SELECT 1") == [1]


async def test_without_a_server_nothing_was_done(client: DataClient) -> None:
    code, _ = await client.refusal("SELECT 1", database="nowhere")
    assert code == "DatabaseUnavailableException"


async def test_a_database_that_does_not_exist(client: DataClient) -> None:
    assert await client.refusal("SELECT 1", database="nix") == (
        "DatabaseErrorException",
        'FATAL: database "nix" does not exist; SQLState: 3D000',
    )


async def test_connections_are_bounded(client: DataClient) -> None:
    transaction_id = await client.begin()
    code, _ = await client.refusal("SELECT 1")
    assert code == "ServiceUnavailableError"
    await client.call("RollbackTransaction", transactionId=transaction_id)
    assert await client.row("SELECT 1") == [1]


async def test_calls_wait_for_each_other(server: StockPostgres) -> None:
    async with data_client(server, connections=2) as client:
        rows = await asyncio.gather(*(client.row(f"SELECT {number}") for number in range(20)))
        assert rows == [[number] for number in range(20)]
        until(lambda: server.run(_OWN_SESSIONS) == [(2,)], "earlier tests' sessions to end")


async def test_idle_sessions_end(server: StockPostgres, client: DataClient) -> None:
    await client.execute("SELECT 1")
    await client.api.sweep()
    until(lambda: server.run(_OWN_SESSIONS) == [(1,)], "earlier tests' sessions to end")
    client.clock.now_s += 60
    await client.api.sweep()
    wait_until(
        lambda: server.run(_OWN_SESSIONS) == [(0,)],
        timeout_s=TIMEOUT_S,
        otherwise=lambda: AssertionError("the session goes on"),
    )
    assert await client.row("SELECT 1") == [1]


async def test_callers_who_leave_at_any_moment_take_no_connection_along(
    client: DataClient,
) -> None:
    """What is not closed would be warned of, and the pool has one connection only."""
    await client.execute("SELECT 1")
    for steps in range(60):
        call = asyncio.create_task(client.row("SELECT 1"))
        for _ in range(steps):
            await asyncio.sleep(0)
        call.cancel()
        with suppress(asyncio.CancelledError):
            await call
        assert await client.row("SELECT 2") == [2]
