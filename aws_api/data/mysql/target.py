"""The Data API's calls in a session of MySQL. Each session has a thread for its connection."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import pymysql
from pymysql.constants import ER

from aws_api.data.arguments import by_name
from aws_api.data.column_type import unsupported
from aws_api.data.interface import Call, Response, connection_lost, oversize, unavailable
from aws_api.data.mysql import columns
from aws_api.data.mysql.binding import bind, depends_on_ansi_quotes
from aws_api.data.mysql.connection import Connection, Result
from aws_api.data.results import wants_metadata, with_rows
from aws_api.engines.interface import Login
from aws_api.wire.errors import AwsError

_PING_TIMEOUT_S: Final = 3.0
_SELECT: Final = re.compile(r"[\s(]*select\b", re.IGNORECASE)
_READS_COUNTS: Final = re.compile(r"(?i)\b(row_count|found_rows)\s*\(|[@.](warning|error)_count\b")
_REFUSALS: Final = (ER.ACCESS_DENIED_ERROR, ER.DBACCESS_DENIED_ERROR, ER.BAD_DB_ERROR, 1862, 3118)
"""MySQL's error codes for a refused login. 1862 is an expired password, 3118 a locked account."""
_UNKNOWN_OUTCOMES: Final = (ER.SERVER_SHUTDOWN, ER.ERROR_DURING_COMMIT)
_MAY_ROLL_BACK: Final = (ER.LOCK_DEADLOCK, ER.LOCK_TABLE_FULL, ER.LOCK_WAIT_TIMEOUT)
_SAVEPOINT: Final = b"SAVEPOINT data_api_batch"
_ROLLED_BACK: Final = (
    "The transaction has ended, because an earlier statement failed. Roll it back; SQLState: 40000"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class MysqlTarget:
    """A MySQL database and the login for it. With an empty `name` there is no default database."""

    login: Login
    name: str

    async def connect(self) -> MysqlSession:
        """Open a session. Raises AwsError."""
        # Its TLS context takes long to make.
        session = MysqlSession(self, await asyncio.to_thread(Connection, self.login, self.name))
        try:
            await session.log_in()
        except BaseException as error:
            await session.close()
            if isinstance(error, pymysql.Error) and _code(error) in _REFUSALS:
                raise _database_error(error) from error
            if isinstance(error, pymysql.Error | OSError):
                raise unavailable() from error
            raise
        return session


class MysqlSession:
    """A Data API session on MySQL.

    As with JDBC, a transaction is begun by turning autocommit off, and so continues after DDL.
    """

    def __init__(self, target: MysqlTarget, connection: Connection) -> None:
        self._target = target
        self._connection = connection
        self._thread = ThreadPoolExecutor(1, "rds-data-api")
        self._is_broken = self._was_cancelled = self._stops_batch = False
        self.process_id, self.database = 0, target.name
        self.is_in_transaction = self.is_aborted = False

    @property
    def is_lost(self) -> bool:
        """Whether the connection is closed or in an unknown state."""
        return self._is_broken or not self._connection.open

    async def log_in(self) -> None:
        """Connect and authenticate. Raises pymysql.Error or OSError."""
        await self._in_thread(self._connection.log_in)
        (self.process_id,) = self._connection.server_thread_id

    async def execute(self, call: Call) -> Response:
        """Run an ExecuteStatement call.

        A SELECT whose result is too large is stopped, unless that would end a transaction.
        """
        (sql,) = await self._bound(call)
        stops = bool(_SELECT.match(call.sql)) and not self.is_in_transaction
        run = partial(self._connection.run, sql, call.limits.response_bytes, stops=stops)
        outcome = await self._statement(run)
        if outcome.columns is None:
            return {"numberOfRecordsUpdated": outcome.changed, **_generated(outcome)}
        if outcome.is_oversize:
            raise oversize()
        types = [columns.type_of(each) for each in outcome.columns]
        try:
            answer = with_rows(outcome.rows, [each.label for each in outcome.columns], types, call)
        except UnicodeDecodeError:
            raise unsupported("of text that is not UTF-8") from None
        if wants_metadata(call):
            answer["columnMetadata"] = list(
                map(columns.described, outcome.columns, types, strict=False)
            )
        return answer

    async def execute_batch(self, call: Call) -> Response:
        """Run a BatchExecuteStatement call atomically. Returned rows are discarded."""
        self._stops_batch = False
        results = await self._statement(partial(self._run_batch, await self._bound(call)))
        return {"updateResults": results}

    def _run_batch(self, statements: Sequence[bytes]) -> list[dict[str, Any]]:
        """Run a batch's statements atomically, and return the generated fields of each.

        Within a transaction, a failed batch is rolled back to a savepoint. Outside one, the later
        reset of the session rolls it back.
        """
        run, results = self._connection.run, []
        run(_SAVEPOINT if self.is_in_transaction else b"START TRANSACTION")
        try:
            for sql in statements:
                if self._stops_batch:  # KILL QUERY misses the time between two statements
                    raise pymysql.OperationalError(ER.QUERY_INTERRUPTED, "interrupted")
                results.append(_generated(run(sql)))
        except pymysql.Error:
            if self.is_in_transaction:
                try:
                    run(b"ROLLBACK TO " + _SAVEPOINT)
                except pymysql.Error as error:  # DDL and a deadlock remove the savepoint
                    self.is_aborted = _code(error) != ER.SP_DOES_NOT_EXIST
            raise
        if not self.is_in_transaction:
            run(b"COMMIT")
        return results

    async def begin(self) -> None:
        """Open a transaction, by turning autocommit off."""
        await self._statement(partial(self._connection.run, b"SET autocommit = 0"))
        self.is_in_transaction = True

    async def end(self, *, commit: bool) -> None:
        """Commit or roll back the transaction. An aborted one is always rolled back."""
        sql = b"COMMIT" if commit and not self.is_aborted else b"ROLLBACK"
        self.is_in_transaction = self.is_aborted = False
        await self._statement(partial(self._connection.run, sql))

    async def ping(self) -> bool:
        """Whether the server answers in time. If it does not, the session counts as lost."""
        with suppress(pymysql.Error, TimeoutError):
            async with asyncio.timeout(_PING_TIMEOUT_S):
                await self._in_thread(partial(self._connection.ping, reconnect=False))
                return True
        self._is_broken = True
        return False

    async def cancel(self) -> None:
        """Cancel the running statement, with KILL QUERY from another session.

        This session is not reused afterwards, because the kill may arrive late.
        """
        self._was_cancelled = self._stops_batch = True
        try:
            async with asyncio.timeout(_PING_TIMEOUT_S):
                other = await self._target.connect()
                try:
                    await other.kill_query(self.process_id)
                finally:
                    await other.close()
        except AwsError, TimeoutError:
            self._is_broken = True

    async def kill_query(self, process_id: int) -> None:
        """Cancel another session's statement. Raises AwsError."""
        await self._statement(partial(self._connection.run, b"KILL QUERY %d" % process_id))

    async def reset(self) -> bool:
        """Roll back and reset the session's state. Return whether the session can be reused."""
        self.is_in_transaction = self.is_aborted = False
        if not (self.is_lost or self._was_cancelled):
            with suppress(pymysql.Error, TimeoutError):
                async with asyncio.timeout(_PING_TIMEOUT_S):
                    return await self._in_thread(self._connection.reset) and not self._was_cancelled
        return False

    async def close(self) -> None:
        """Close the connection. MySQL rolls back an open transaction."""
        self._is_broken = True
        with suppress(RuntimeError):  # it was closed before
            self._thread.submit(self._connection.discard)
        self._thread.shutdown(wait=False)

    async def _bound(self, call: Call) -> list[bytes]:
        backslashes, ansi_quotes = self._connection.has_backslash_escapes, False
        if backslashes and depends_on_ansi_quotes(call.sql):
            if _READS_COUNTS.search(call.sql):  # asking for the mode would replace them
                text = 'SQL that reads the counts of the last statement cannot have \\"; write ""'
                raise AwsError("BadRequestException", text)
            ansi_quotes = await self._statement(self._connection.has_ansi_quotes)
        return [
            bind(call.sql, by_name(each), backslashes=backslashes, ansi_quotes=ansi_quotes)
            for each in call.sets
        ]

    async def _statement[T](self, work: Callable[[], T]) -> T:
        if self.is_aborted:
            raise AwsError("DatabaseErrorException", _ROLLED_BACK)
        try:
            return await self._in_thread(work)
        except pymysql.Error as error:
            # The server would begin another transaction without a word.
            if self.is_in_transaction and _code(error) in _MAY_ROLL_BACK and await self.ping():
                self.is_aborted |= not self._connection.has_transaction
            raise _database_error(error) from error

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except asyncio.CancelledError:
            self._is_broken = True
            self._connection.abort()
            raise


def _generated(outcome: Result) -> dict[str, Any]:
    """A response's `generatedFields`: the insert id, if any, as a string if it exceeds a long."""
    number = outcome.insert_id
    field = {"longValue": number} if number < 2**63 else {"stringValue": str(number)}
    return {"generatedFields": [field] if number else []}


def _code(error: pymysql.Error) -> int:
    return error.args[0] if error.args and isinstance(error.args[0], int) else 0


def _database_error(error: pymysql.Error) -> AwsError:
    """Convert PyMySQL's error to the Data API's.

    An error without an SQLSTATE did not come from the server, and counts as a lost connection.
    """
    state, code = getattr(error, "sqlstate", None), _code(error)
    if not state or code in _UNKNOWN_OUTCOMES:
        return connection_lost()
    message = f"{error.args[1]}; Error code: {code}; SQLState: {state}"
    return AwsError("DatabaseErrorException", message)
