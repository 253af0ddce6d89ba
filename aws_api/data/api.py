"""The RDS Data API: `boto3.client("rds-data")`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from typing import Any, TypeVar

import psycopg

from aws_api.data.binding import Query, bind
from aws_api.data.deadline import Deadline
from aws_api.data.failures import database_error
from aws_api.data.limits import Limits
from aws_api.data.parameters import parse
from aws_api.data.pool import Pool, Target
from aws_api.data.session import Session
from aws_api.data.transactions import Ending, Transaction, Transactions
from aws_api.data.values import values_by_name
from aws_api.data.work import Answer, run_batch, run_statement
from aws_api.wire.errors import AwsError

_T = TypeVar("_T")


Databases = Callable[[str, str, str], Awaitable[Target]]
"""From resource ARN, secret ARN and database ("": the default one). It raises AwsError."""


class DataApi:
    """Answers parsed requests, with the names and types that botocore's model has.

    Errors are AwsErrors. `close` it at the end; until then it looks after idle sessions and
    transactions by itself.
    """

    def __init__(
        self,
        databases: Databases,
        *,
        limits: Limits | None = None,
        clock: Callable[[], float] = time.monotonic,
        strict: Callable[[], bool] = lambda: False,
    ) -> None:
        """`strict` tells, for each call, whether strings are typed as on AWS: as text."""
        self._strict = strict
        self._databases = databases
        self._limits = limits or Limits()
        self._clock = clock
        self._pools: dict[Target, Pool] = {}
        self._transactions = Transactions(self._limits, clock)
        self._deadline = Deadline(self._limits.statement_s)
        self._sweeper: asyncio.Task[None] | None = None

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Answer one request. Who the `caller` is has been looked at by those who call this."""
        del caller
        if self._sweeper is None:
            self._sweeper = asyncio.create_task(self._sweep_for_ever())
        if parameters.get("schema"):
            message = "The schema parameter isn't supported."
            raise AwsError("ValidationException", message, status=400)
        match operation:
            case "ExecuteStatement":
                return await self._execute(parameters)
            case "BatchExecuteStatement":
                return await self._execute_batch(parameters)
            case "BeginTransaction":
                return await self._begin(parameters)
            case "CommitTransaction":
                return await self._end(parameters, b"COMMIT")
            case "RollbackTransaction":
                return await self._end(parameters, b"ROLLBACK")
        message = f"The {operation} operation isn't supported."
        raise AwsError("BadRequestException", message)

    async def sweep(self) -> None:
        """End the transactions whose time is over, and sessions that nobody has used for long."""
        await self._transactions.end_expired()
        for target, pool in list(self._pools.items()):
            await pool.close_idle(self._limits.connection_idle_s)
            if pool.is_unused:
                self._pools.pop(target, None)

    async def close(self) -> None:
        """Roll back what is open and end all sessions."""
        if self._sweeper:
            self._sweeper.cancel()
            with suppress(asyncio.CancelledError):
                await self._sweeper
        await self._deadline.close()
        await self._transactions.end_all()
        for pool in self._pools.values():
            await pool.close_idle()

    async def _execute(self, parameters: Mapping[str, Any]) -> Answer:
        (query,) = self._queries(parameters, [parameters.get("parameters") or ()])
        return await self._in_session(
            parameters, lambda session: run_statement(session, query, parameters, self._limits)
        )

    async def _execute_batch(self, parameters: Mapping[str, Any]) -> Answer:
        queries = self._queries(parameters, parameters.get("parameterSets") or ())
        return await self._in_session(parameters, lambda session: run_batch(session, queries))

    async def _begin(self, parameters: Mapping[str, Any]) -> Answer:
        pool = await self._pool(parameters)
        session = await pool.take()
        try:
            await self._deadline.run(session, session.command(b"BEGIN"))
        except BaseException as error:
            await pool.bring_back(session)
            if isinstance(error, psycopg.Error):
                raise database_error(error) from error
            raise
        resource_arn, secret_arn = parameters["resourceArn"], parameters["secretArn"]
        return {"transactionId": self._transactions.add(resource_arn, secret_arn, session, pool)}

    async def _end(self, parameters: Mapping[str, Any], command: bytes) -> Answer:
        transaction = await self._taken(parameters)
        session = transaction.session
        # PostgreSQL rolls back when it is to commit what an error has aborted. AWS says
        # "Transaction Committed" even so; nobody is to believe that of data that is not there.
        commits = command == b"COMMIT" and not session.is_aborted
        await self._deadline.run(
            session,
            _job(
                session.command(command),
                lambda: self._transactions.end(transaction, Ending.ENDED),
            ),
        )
        return {"transactionStatus": "Transaction Committed" if commits else "Rollback Complete"}

    async def _in_session(
        self,
        parameters: Mapping[str, Any],
        work: Callable[[Session], Coroutine[Any, Any, Answer]],
    ) -> Answer:
        """Do the work in the request's transaction, or in a session that commits by itself."""
        if parameters.get("transactionId"):
            transaction = await self._taken(parameters)
            session = transaction.session
            job = _job(work(session), lambda: self._transactions.bring_back(transaction))
        else:
            pool = await self._pool(parameters)
            session = await pool.take()
            job = _job(work(session), lambda: pool.bring_back(session))
        continues = bool(parameters.get("continueAfterTimeout"))
        return await self._deadline.run(session, job, continues=continues)

    async def _taken(self, parameters: Mapping[str, Any]) -> Transaction:
        await self._target(parameters)  # which refuses who may not, or may no more
        await self._transactions.end_expired()
        return self._transactions.take(
            parameters["transactionId"],
            parameters["resourceArn"],
            parameters["secretArn"],
            parameters.get("database") or "",
        )

    async def _pool(self, parameters: Mapping[str, Any]) -> Pool:
        target = await self._target(parameters)
        if target not in self._pools:
            self._pools[target] = Pool(target, self._limits, self._clock)
        return self._pools[target]

    async def _target(self, parameters: Mapping[str, Any]) -> Target:
        return await self._databases(
            parameters["resourceArn"], parameters["secretArn"], parameters.get("database") or ""
        )

    def _queries(
        self, parameters: Mapping[str, Any], sets: Iterable[Iterable[Mapping[str, Any]]]
    ) -> list[Query]:
        """Bind the request's statement to each set of parameters."""
        sql: str = parameters["sql"]
        limit = self._limits.sql_characters
        if len(sql) > limit:
            message = f"Number of characters in SQLStatement is longer than {limit}"
            raise AwsError("ValidationException", message, status=400)
        if not sql.strip():
            raise AwsError("ValidationException", "SQL is empty", status=400)
        strict = self._strict()
        values = [values_by_name(each, strict=strict) for each in sets]
        statement = parse(sql, given={name for each in values for name in each})
        return [bind(statement, each) for each in values]

    async def _sweep_for_ever(self) -> None:
        while True:
            await asyncio.sleep(self._limits.sweep_every_s)
            await self.sweep()


async def _job(work: Awaitable[_T], bring_back: Callable[[], Awaitable[None]]) -> _T:
    """Do the work and give its session back, whatever happens."""
    try:
        return await work
    except psycopg.Error as error:
        raise database_error(error) from error
    finally:
        await bring_back()
