"""Goal: statements beyond the Data API's limits are refused, and leave nothing running.

Method: limits that any result exceeds, and statements that wait for a lock that the test holds.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator

import pytest

from aws_api.wire.errors import AwsError
from tests.support.aws_api.data_client import DataClient, data_client
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import until_async

_WAITS = "INSERT INTO done SELECT 1 FROM (SELECT pg_advisory_lock(7)) AS lock"
_WAITING = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"


@pytest.fixture(scope="module")
def server() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run("CREATE TABLE done (id int)")
        yield server


@pytest.fixture
async def client(server: StockPostgres) -> AsyncIterator[DataClient]:
    server.run("TRUNCATE done")
    async with data_client(server) as client:
        yield client


@pytest.fixture
def lock(server: StockPostgres) -> Iterator[None]:
    with server.connect() as connection:
        connection.execute("SELECT pg_advisory_lock(7)")
        yield


@pytest.mark.parametrize(
    ("sql", "code", "message"),
    [
        ("", "ValidationException", "SQL is empty"),
        (" \n", "ValidationException", "SQL is empty"),
        ("SELECT 1; SELECT 2", "ValidationException", "Multistatements aren't supported."),
        (
            "SELECT 1 /*" + "x" * 65_536,
            "ValidationException",
            "Number of characters in SQLStatement is longer than 65536",
        ),
        (
            "SELECT * FROM nix",
            "DatabaseErrorException",
            'ERROR: relation "nix" does not exist; Position: 15; SQLState: 42P01',
        ),
        (
            "SELECT 1 / 0",
            "DatabaseErrorException",
            "ERROR: division by zero; SQLState: 22012",
        ),
        (
            "COPY done TO STDOUT",
            "DatabaseErrorException",
            "ERROR: COPY is not supported here; SQLState: 0A000",
        ),
        (
            "COPY done FROM STDIN",
            "DatabaseErrorException",
            "ERROR: COPY is not supported here; SQLState: 0A000",
        ),
        (
            "SELECT generate_series(1, 1000000000)",
            "UnsupportedResultException",
            "Database response exceeded size limit",
        ),
    ],
)
async def test_refused(client: DataClient, sql: str, code: str, message: str) -> None:
    assert await client.refusal(sql) == (code, message)
    assert await client.row("SELECT 1") == [1]


@pytest.mark.parametrize("sql", ["SELECT 1;", "SELECT 1; -- that's it", "/* a */ SELECT 1 ;;"])
async def test_one_statement_may_end_with_a_semicolon(client: DataClient, sql: str) -> None:
    assert await client.row(sql) == [1]


async def test_an_answer_that_is_refused_leaves_its_statement_done(
    server: StockPostgres, client: DataClient
) -> None:
    for returned in ("repeat('x', 1100000)", "interval '1 day'"):
        code, _ = await client.refusal(f"INSERT INTO done VALUES (1) RETURNING {returned}")
        assert code == "UnsupportedResultException"
    assert server.run("SELECT count(*) FROM done") == [(2,)]


async def test_an_answer_of_a_mebibyte(client: DataClient) -> None:
    (text,) = await client.row("SELECT repeat('x', 1048570)")
    assert len(text) == 1_048_570


async def test_json_has_a_limit_of_its_own(server: StockPostgres) -> None:
    async with data_client(server, formatted_bytes=10) as client:
        assert (await client.execute("SELECT 1 AS a", formatRecordsAs="JSON"))["formattedRecords"]
        code, _ = await client.refusal("SELECT 1 AS longer", formatRecordsAs="JSON")
        assert code == "BadRequestException"


@pytest.mark.parametrize("operation", ["ExecuteSql", "MakeCoffee"])
async def test_other_operations(client: DataClient, operation: str) -> None:
    with pytest.raises(AwsError, match="isn't supported") as caught:
        await client.api(operation, {}, None)
    assert caught.value.code == "BadRequestException"


async def test_a_schema_is_refused(client: DataClient) -> None:
    refusal = await client.refusal("SELECT 1", schema="public")
    assert refusal == ("ValidationException", "The schema parameter isn't supported.")


async def test_an_unauthorized_caller_is_refused(client: DataClient) -> None:
    code, _ = await client.refusal("SELECT 1", resourceArn="arn:unknown")
    assert code == "HttpEndpointNotEnabledException"


@pytest.mark.usefixtures("lock")
async def test_a_statement_that_takes_too_long_is_cancelled(server: StockPostgres) -> None:
    async with data_client(server, statement_s=0.05) as client:
        with pytest.raises(AwsError) as caught:
            await client.execute(_WAITS)
    assert caught.value.code == "StatementTimeoutException"
    assert caught.value.members["dbConnectionId"] > 0
    assert server.run(_WAITING) == [(0,)]


async def test_a_statement_may_go_on_after_that(server: StockPostgres, client: DataClient) -> None:
    async with data_client(server, statement_s=0.05) as impatient:
        with server.connect() as connection:
            connection.execute("SELECT pg_advisory_lock(7)")
            code, _ = await impatient.refusal(_WAITS, continueAfterTimeout=True)
            assert code == "StatementTimeoutException"
            await until_async(lambda: server.run(_WAITING) == [(1,)], "the statement's start")

        async def is_done() -> bool:
            return await client.row("SELECT count(*) FROM done") == [1]

        await until_async(is_done, "the statement's end")


@pytest.mark.usefixtures("lock")
async def test_a_cancelled_call_cancels_its_statement(
    server: StockPostgres, client: DataClient
) -> None:
    call = asyncio.create_task(client.execute(_WAITS))
    await until_async(lambda: server.run(_WAITING) != [(0,)], "the statement's start")
    call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call
    assert server.run(_WAITING) == [(0,)]
    assert await client.row("SELECT 1") == [1]


@pytest.mark.usefixtures("lock")
async def test_closing_ends_what_still_goes_on(server: StockPostgres) -> None:
    async with data_client(server, statement_s=0.05) as client:
        await client.refusal(_WAITS, continueAfterTimeout=True)
        await until_async(lambda: server.run(_WAITING) == [(1,)], "the statement's start")
    assert server.run(_WAITING) == [(0,)]
