"""Goal: the console's SQL editor shows and cancels statements that it runs through the Data API.

Method: its session calls the Data API, without HTTP, in front of a real PostgreSQL.
"""

import asyncio
from types import SimpleNamespace

import pytest

from aws_api.wire.errors import AwsError
from boreal.concurrency.tasks import TaskGroup
from boreal_console.sql.data_api import DataApiSession
from boreal_console.sql.execution import Outcome
from tests.support.aws_api.data_client import data_client
from tests.support.stock_postgres import stock_postgres
from tests.support.waiting import TIMEOUT_S, until


@pytest.fixture(scope="module")
def server():
    with stock_postgres() as server:
        yield server


@pytest.fixture
async def session(server):
    loop = asyncio.get_running_loop()
    async with data_client(server) as client:

        def call(service, operation, **parameters):
            assert (service, operation) == ("rds-data", "execute_statement")
            answer = client.call("ExecuteStatement", **parameters)
            return asyncio.run_coroutine_threadsafe(answer, loop).result(TIMEOUT_S)

        yield DataApiSession(SimpleNamespace(call=call), *client.arns.values(), "postgres")


async def execute(session, text):
    outcome = Outcome()
    await asyncio.to_thread(session.execute, text, outcome)
    (result,) = outcome.results
    return result


async def test_values_are_shown_as_text(session):
    result = await execute(session, "select array[[1, null]] a, null b, true c, 'A'::bytea d")
    assert result.columns == ["a", "b", "c", "d"]
    assert result.rows == [["[[1, null]]", None, "true", "\\x41"]]
    await execute(session, "create table items (n int)")
    result = await execute(session, "insert into items values (1), (2)")
    assert result.status == "OK, 2 rows affected"


async def test_a_statement_is_cancelled(server, session):
    def cancel_once_blocked():
        until(lambda: server.run("select 1 from pg_locks where not granted"), "the lock wait")
        session.cancel()

    lock = "select pg_advisory_lock(1)::text"
    with server.connect() as holder:
        holder.execute(lock)
        async with TaskGroup() as tasks:
            tasks.create_task(asyncio.to_thread(cancel_once_blocked))
            with pytest.raises(AwsError, match="due to user request"):
                await execute(session, lock)
