"""The RDS Data API: `boto3.client("rds-data")`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any

from aws_api.data.deadline import Deadline
from aws_api.data.interface import Call, Response, Session, SqlParameters, Target
from aws_api.data.limits import Limits
from aws_api.data.pool import Pool
from aws_api.data.transactions import EndReason, Transaction, Transactions
from aws_api.wire.errors import AwsError

Databases = Callable[[str, str, str], Awaitable[Target]]
"""A function that resolves a resource ARN, a secret ARN and a database name ("" for the default) to
the `Target` to connect to. Raises AwsError.
"""


class DataApi:
    """Handler of Data API requests, with the names and types of botocore's model.

    Raises AwsError. A background task expires idle sessions and transactions until `close`.
    """

    def __init__(
        self,
        databases: Databases,
        *,
        limits: Limits | None = None,
        clock: Callable[[], float] = time.monotonic,
        is_pause_due: Callable[[], bool] = bool,
    ) -> None:
        """While `is_pause_due` returns true, no idle session is kept: it would prevent a pause."""
        self._is_pause_due = is_pause_due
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
        """Handle one request. The server has already authenticated the `caller`."""
        del caller
        if self._sweeper is None:
            self._sweeper = asyncio.create_task(self._sweep_forever())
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
                return await self._end(parameters, commit=True)
            case "RollbackTransaction":
                return await self._end(parameters, commit=False)
        message = f"The {operation} operation isn't supported."
        raise AwsError("BadRequestException", message)

    async def sweep(self) -> None:
        """Roll back expired transactions and close idle sessions."""
        await self._transactions.end_expired()
        idle_s = 0 if self._is_pause_due() else self._limits.connection_idle_s
        for target, pool in list(self._pools.items()):
            await pool.close_idle(idle_s)
            if pool.is_unused:
                self._pools.pop(target, None)

    async def close(self) -> None:
        """Roll back open transactions and close all sessions."""
        if self._sweeper:
            self._sweeper.cancel()
            with suppress(asyncio.CancelledError):
                await self._sweeper
        await self._deadline.close()
        await self._transactions.end_all()
        for pool in self._pools.values():
            await pool.close_idle()

    async def _execute(self, parameters: Mapping[str, Any]) -> Response:
        call = self._call(parameters, [parameters.get("parameters") or ()])
        return await self._in_session(parameters, lambda session: session.execute(call))

    async def _execute_batch(self, parameters: Mapping[str, Any]) -> Response:
        call = self._call(parameters, parameters.get("parameterSets") or ())
        return await self._in_session(parameters, lambda session: session.execute_batch(call))

    async def _begin(self, parameters: Mapping[str, Any]) -> Response:
        pool = await self._pool(parameters)
        session = await pool.acquire()
        try:
            await self._deadline.run(session, session.begin())
        except BaseException:
            await pool.release(session)
            raise
        resource_arn, secret_arn = parameters["resourceArn"], parameters["secretArn"]
        return {"transactionId": self._transactions.add(resource_arn, secret_arn, session, pool)}

    async def _end(self, parameters: Mapping[str, Any], *, commit: bool) -> Response:
        transaction = await self._acquired(parameters)
        session = transaction.session
        # COMMIT of an aborted transaction rolls back. AWS still answers "Transaction Committed";
        # Boreal does not report success for data that is not there.
        commits = commit and not session.is_aborted
        await self._deadline.run(
            session,
            _job(
                session.end(commit=commit),
                lambda: self._transactions.end(transaction, EndReason.ENDED),
            ),
        )
        return {"transactionStatus": "Transaction Committed" if commits else "Rollback Complete"}

    async def _in_session(
        self,
        parameters: Mapping[str, Any],
        work: Callable[[Session], Coroutine[Any, Any, Response]],
    ) -> Response:
        """Run `work` in the request's transaction, or else in an autocommit session."""
        if parameters.get("transactionId"):
            transaction = await self._acquired(parameters)
            session = transaction.session
            job = _job(work(session), lambda: self._transactions.release(transaction))
        else:
            pool = await self._pool(parameters)
            session = await pool.acquire()
            job = _job(work(session), lambda: pool.release(session))
        continues = bool(parameters.get("continueAfterTimeout"))
        return await self._deadline.run(session, job, continues=continues)

    async def _acquired(self, parameters: Mapping[str, Any]) -> Transaction:
        await self._target(parameters)  # checks the cluster and the secret again
        await self._transactions.end_expired()
        return self._transactions.acquire(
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

    def _call(self, parameters: Mapping[str, Any], sets: Sequence[SqlParameters]) -> Call:
        sql: str = parameters["sql"]
        limit = self._limits.sql_characters
        if len(sql) > limit:
            message = f"Number of characters in SQLStatement is longer than {limit}"
            raise AwsError("ValidationException", message, status=400)
        if not sql.strip():
            raise AwsError("ValidationException", "SQL is empty", status=400)
        return Call(sql=sql, sets=sets, request=parameters, limits=self._limits)

    async def _sweep_forever(self) -> None:
        while True:
            await asyncio.sleep(self._limits.sweep_every_s)
            await self.sweep()


async def _job[T](work: Awaitable[T], release: Callable[[], Awaitable[None]]) -> T:
    """Await `work` and return its result. Whatever the outcome, `release` its database session."""
    try:
        return await work
    finally:
        await release()
