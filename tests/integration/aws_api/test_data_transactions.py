"""Goal: a transaction spans calls, belongs to one caller, and always ends.

Method: two clients' views of one table in a real PostgreSQL. The clock is simulated.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from aws_api.wire.errors import AwsError
from tests.support.aws_api.data_client import DataClient, data_client, parameter
from tests.support.stock_postgres import StockPostgres, stock_postgres

_ADD = "INSERT INTO items VALUES (:id)"
_ABORTED = (
    "ERROR: current transaction is aborted, commands ignored until end of transaction block; "
    "SQLState: 25P02"
)


@pytest.fixture(scope="module")
def server() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run("CREATE TABLE items (id int PRIMARY KEY)")
        server.run(
            "CREATE FUNCTION put(n int) RETURNS int LANGUAGE sql"
            " AS 'INSERT INTO items VALUES (n) RETURNING id'"
        )
        yield server


@pytest.fixture
async def client(server: StockPostgres) -> AsyncIterator[DataClient]:
    server.run("TRUNCATE items")
    async with data_client(server) as client:
        yield client


async def _ids(client: DataClient, **options: Any) -> list[int]:
    answer = await client.execute("SELECT id FROM items ORDER BY id", **options)
    return [record[0]["longValue"] for record in answer["records"]]


async def _refused(client: DataClient, operation: str, transaction_id: str) -> tuple[str, str]:
    with pytest.raises(AwsError) as caught:
        await client.call(operation, transactionId=transaction_id)
    return caught.value.code, caught.value.message


async def test_commit(client: DataClient) -> None:
    transaction_id = await client.begin()
    await client.execute(_ADD, parameter("id", 1), transactionId=transaction_id)
    assert await _ids(client, transactionId=transaction_id) == [1]
    assert await _ids(client) == []
    answer = await client.call("CommitTransaction", transactionId=transaction_id)
    assert answer == {"transactionStatus": "Transaction Committed"}
    assert await _ids(client) == [1]


async def test_rollback(client: DataClient) -> None:
    transaction_id = await client.begin()
    await client.execute(_ADD, parameter("id", 1), transactionId=transaction_id)
    answer = await client.call("RollbackTransaction", transactionId=transaction_id)
    assert answer == {"transactionStatus": "Rollback Complete"}
    assert await _ids(client) == []


async def test_an_empty_id_means_no_transaction(client: DataClient) -> None:
    await client.execute(_ADD, parameter("id", 1), transactionId="")
    assert await _ids(client) == [1]


async def test_an_error_aborts_it(client: DataClient) -> None:
    transaction_id = await client.begin()
    await client.execute(_ADD, parameter("id", 1), transactionId=transaction_id)
    code, message = await client.refusal(_ADD, parameter("id", 1), transactionId=transaction_id)
    assert code == "DatabaseErrorException"
    assert message.endswith("SQLState: 23505")
    for value in (2, "2"):
        refusal = await client.refusal(_ADD, parameter("id", value), transactionId=transaction_id)
        assert refusal == ("DatabaseErrorException", _ABORTED)
    answer = await client.call("CommitTransaction", transactionId=transaction_id)
    assert answer == {"transactionStatus": "Rollback Complete"}
    assert await _ids(client) == []


@pytest.mark.parametrize("value", [5, "5"])
async def test_an_error_of_the_statement_itself_aborts_it_too(
    client: DataClient, value: object
) -> None:
    transaction_id = await client.begin()
    code, message = await client.refusal(
        "SELECT * FROM nix WHERE a = :a", parameter("a", value), transactionId=transaction_id
    )
    assert (code, message[-15:]) == ("DatabaseErrorException", "SQLState: 42P01")
    assert await client.refusal("SELECT 1", transactionId=transaction_id) == (code, _ABORTED)


@pytest.mark.parametrize("operation", ["CommitTransaction", "RollbackTransaction"])
async def test_what_has_ended_is_not_found(client: DataClient, operation: str) -> None:
    transaction_id = await client.begin()
    await client.call(operation, transactionId=transaction_id)
    why = "One previous call resulted in a termination of your transaction."
    expected = (
        "TransactionNotFoundException",
        f"Transaction {transaction_id} is not found. {why}",
    )
    assert await client.refusal("SELECT 1", transactionId=transaction_id) == expected
    assert await _refused(client, "CommitTransaction", transaction_id) == expected
    code, _ = await _refused(client, operation, "made-up")
    assert code == "TransactionNotFoundException"


async def test_a_commit_by_sql_ends_it(client: DataClient) -> None:
    transaction_id = await client.begin()
    await client.execute(_ADD, parameter("id", 1), transactionId=transaction_id)
    await client.execute("COMMIT", transactionId=transaction_id)
    assert await _ids(client) == [1]
    code, _ = await client.refusal("SELECT 1", transactionId=transaction_id)
    assert code == "TransactionNotFoundException"


@pytest.mark.parametrize("arn", ["resourceArn", "secretArn"])
async def test_it_belongs_to_its_secret_and_cluster(client: DataClient, arn: str) -> None:
    transaction_id = await client.begin()
    other = {"transactionId": transaction_id, arn: "arn:another"}
    code, _ = await client.refusal("SELECT 1", **other)
    assert code == "TransactionNotFoundException"
    assert await client.row("SELECT 1", transactionId=transaction_id) == [1]


async def test_it_stays_in_its_database(client: DataClient) -> None:
    options = {"transactionId": await client.begin()}
    assert await client.row("SELECT 1", **options, database="postgres") == [1]
    code, _ = await client.refusal("SELECT 1", **options, database="template1")
    assert code == "BadRequestException"


async def test_a_second_call_at_the_same_time_is_refused(client: DataClient) -> None:
    options = {"transactionId": await client.begin()}
    results = await asyncio.gather(
        *(client.row(f"SELECT {number}", **options) for number in range(3)), return_exceptions=True
    )
    assert results[0] == [0]
    for result in results[1:]:
        assert isinstance(result, AwsError)
        assert result.code == "DatabaseErrorException"
        assert result.message == "Transaction is still running a query"
    assert await client.row("SELECT 4", **options) == [4]


@pytest.mark.parametrize("by", ["a call", "itself"])
async def test_an_idle_transaction_expires(
    server: StockPostgres, client: DataClient, by: str
) -> None:
    transaction_id = await client.begin()
    await client.execute(_ADD, parameter("id", 1), transactionId=transaction_id)
    client.clock.now_s += 179
    assert await _ids(client, transactionId=transaction_id) == [1]
    client.clock.now_s += 180
    if by == "itself":
        await client.api.sweep()
        open_ones = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction'"
        assert server.run(open_ones) == [(0,)]
    code, message = await _refused(client, "CommitTransaction", transaction_id)
    assert code == "TransactionNotFoundException"
    assert message.endswith("Transaction may be expired.")
    assert await _ids(client) == []


async def test_it_expires_after_a_day(client: DataClient) -> None:
    transaction_id = await client.begin()
    for _ in range(24 * 60 // 2 - 1):
        client.clock.now_s += 120
        await client.api.sweep()
        await client.row("SELECT 1", transactionId=transaction_id)
    client.clock.now_s += 120
    code, _ = await client.refusal("SELECT 1", transactionId=transaction_id)
    assert code == "TransactionNotFoundException"


async def test_a_lost_server_ends_it(server: StockPostgres, client: DataClient) -> None:
    transaction_id = await client.begin()
    await client.execute(_ADD, parameter("id", 1), transactionId=transaction_id)
    server.run(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
        " WHERE application_name = 'rds-data-api'"
    )
    code, _ = await _refused(client, "CommitTransaction", transaction_id)
    assert code == "DatabaseErrorException"
    code, _ = await client.refusal("SELECT 1", transactionId=transaction_id)
    assert code == "TransactionNotFoundException"
    assert await _ids(client) == []


async def test_batch(client: DataClient) -> None:
    sets = [[parameter("id", number)] for number in range(3)]
    answer = await client.call("BatchExecuteStatement", sql=_ADD, parameterSets=sets)
    assert answer == {"updateResults": [{"generatedFields": []}] * 3}
    assert await _ids(client) == [0, 1, 2]


@pytest.mark.parametrize(
    ("sets", "code"),
    [
        ([[parameter("id", 1)], [parameter("id", 1)]], "DatabaseErrorException"),
        ([[parameter("id", 1)], [parameter("id", "x")]], "DatabaseErrorException"),
        ([[parameter("id", 1)], []], "BadRequestException"),
    ],
)
async def test_a_batch_is_done_as_a_whole_or_not_at_all(
    client: DataClient, sets: list[Any], code: str
) -> None:
    with pytest.raises(AwsError) as caught:
        await client.call("BatchExecuteStatement", sql=_ADD, parameterSets=sets)
    assert caught.value.code == code
    assert await _ids(client) == []


async def test_a_batch_without_sets_runs_nothing(client: DataClient) -> None:
    sql = "INSERT INTO items VALUES (7)"
    answer = await client.call("BatchExecuteStatement", sql=sql)
    assert answer == {"updateResults": []}
    await client.call("BatchExecuteStatement", sql=sql, parameterSets=[[]])
    assert await _ids(client) == [7]


async def test_a_batch_in_a_transaction_with_values_of_several_types(client: DataClient) -> None:
    options = {"transactionId": await client.begin()}
    sets = [[parameter("id", value)] for value in (1, "2", "3", 4)]
    await client.call("BatchExecuteStatement", sql=_ADD, parameterSets=sets, **options)
    assert await _ids(client) == []
    await client.call("CommitTransaction", **options)
    assert await _ids(client) == [1, 2, 3, 4]


@pytest.mark.parametrize("in_transaction", [False, True])
async def test_a_batch_that_returns_rows_keeps_its_writes(
    client: DataClient, in_transaction: bool
) -> None:
    options = {"transactionId": await client.begin()} if in_transaction else {}
    sql = "SELECT put(g), repeat('x', 1000) FROM generate_series(1, 5000) g"
    await client.call("BatchExecuteStatement", sql=sql, parameterSets=[[]], **options)
    if in_transaction:
        await client.call("CommitTransaction", **options)
    assert await client.row("SELECT count(*) FROM items") == [5000]


async def test_an_oversize_result_does_not_abort_it(client: DataClient) -> None:
    options = {"transactionId": await client.begin()}
    await client.execute(_ADD, parameter("id", 1), **options)
    sql = "SELECT repeat('x', 1000) FROM generate_series(1, 30000)"
    assert (await client.refusal(sql, **options))[0] == "UnsupportedResultException"
    await client.call("CommitTransaction", **options)
    assert await _ids(client) == [1]


@pytest.mark.parametrize("sql", ["COMMIT", "/* rollback */ end", "PREPARE TRANSACTION 'a'"])
async def test_a_commit_by_sql_after_an_error_is_an_error(client: DataClient, sql: str) -> None:
    options = {"transactionId": await client.begin()}
    await client.refusal("SELECT 1 / 0", **options)
    assert "was rolled back" in (await client.refusal(sql, **options))[1]


async def test_an_id_cannot_be_taken_for_an_option(client: DataClient) -> None:
    assert (await client.begin()).isalnum()
