"""A connection to PostgreSQL, and the results of its statements.

It calls libpq directly: the API needs types, tables and values as PostgreSQL sends them, and
psycopg's cursors would convert them to Python values first.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Self

import psycopg
from psycopg import generators, waiting
from psycopg.abc import PQGen
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import ConnStatus, ExecStatus, TransactionStatus
from psycopg.pq.abc import PGresult

from aws_api.data.postgres.binding import Query
from aws_api.data.postgres.errors import rolled_back
from aws_api.wire.errors import AwsError

_SETTINGS = {
    "TimeZone": "UTC",
    "DateStyle": "ISO",
    "standard_conforming_strings": "on",
    "bytea_output": "hex",
}
"""The settings of every session. They are passed at connection start, so that DISCARD ALL resets to
them.
"""
_CONNECT_S = 5
_PING_TIMEOUT_S = 3.0
"""Timeout for trivial statements. After it the server counts as unreachable."""
_CHUNK_ROWS = 64
_CATALOG_BYTES = 2**30
_COMMITS = frozenset({"commit", "end", "prepare"})
"""The first words of statements that commit. In an aborted transaction PostgreSQL treats them as
ROLLBACK and reports no error.
"""
_COPY = frozenset({ExecStatus.COPY_IN, ExecStatus.COPY_OUT, ExecStatus.COPY_BOTH})
_ROWS = frozenset({ExecStatus.TUPLES_OK, ExecStatus.TUPLES_CHUNK})


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """A result column as PostgreSQL describes it. `table_oid` is 0 for an expression."""

    label: str
    type_oid: int
    type_modifier: int
    table_oid: int
    number_in_table: int


@dataclass(slots=True, kw_only=True)
class Result:
    """A statement's result. Values are in PostgreSQL's text format; None is NULL."""

    columns: tuple[Column, ...] | None = None
    """The result's columns; None for a statement that returns no rows."""
    rows: list[tuple[bytes | None, ...]] = field(default_factory=list)
    changed: int = 0
    is_oversize: bool = False
    """Whether the rows exceeded the size limit and were discarded."""


class Connection:
    """A session in autocommit mode, used by one call at a time."""

    def __init__(self, connection: psycopg.AsyncConnection[object]) -> None:
        self._connection = connection
        self._pgconn = connection.pgconn
        self._is_broken = False

    @classmethod
    async def connect(cls, dsn: str) -> Self:
        """Open a session. Raises psycopg.OperationalError."""
        given = str(conninfo_to_dict(dsn).get("options") or "")
        settings = " ".join(f"-c {name}={value}" for name, value in _SETTINGS.items())
        connection = await psycopg.AsyncConnection.connect(
            dsn,
            autocommit=True,
            connect_timeout=_CONNECT_S,
            client_encoding="UTF8",
            options=f"{given} {settings}".strip(),
            application_name="rds-data-api",
        )
        return cls(connection)

    @property
    def process_id(self) -> int:
        """The backend's process id."""
        return self._pgconn.backend_pid

    @property
    def database(self) -> str:
        """The name of the connected database."""
        return self._connection.info.dbname

    @property
    def is_lost(self) -> bool:
        """Whether the connection is closed or in an unknown state."""
        return self._is_broken or self._pgconn.status != ConnStatus.OK

    @property
    def is_in_transaction(self) -> bool:
        """Whether a transaction is open, aborted or not."""
        return self._pgconn.transaction_status != TransactionStatus.IDLE

    @property
    def is_aborted(self) -> bool:
        """Whether the open transaction has failed and can only be rolled back."""
        return self._pgconn.transaction_status == TransactionStatus.INERROR

    async def prepare(self, query: Query) -> Query:
        """Prepare the statement, and return the query with the types that PostgreSQL accepted.

        An error aborts an open transaction, unless a retry with other types fixes it.
        """
        guard = query.has_untyped and self.is_in_transaction
        if guard:
            await self.command(b"SAVEPOINT data_api_types")
        while error := await self._parse(query):
            revised = query.revised(error.sqlstate, error.diag.message_primary or "")
            if revised is None:
                raise error
            query = revised
            if guard:
                await self.command(b"ROLLBACK TO SAVEPOINT data_api_types")
        if guard:  # any command discards the unnamed prepared statement
            await self.command(b"RELEASE SAVEPOINT data_api_types")
            if error := await self._parse(query):
                raise error
        return query

    async def run(self, query: Query, limit_bytes: int) -> Result:
        """Execute the statement prepared last. Raises psycopg.Error.

        A read-only statement is cancelled when its result exceeds the limit. A write runs to its
        end, because AWS keeps its effects and refuses only the response. So does any statement in a
        transaction: cancelling it would abort the transaction and its earlier writes.
        """
        stops = query.only_reads and not self.is_in_transaction
        was_aborted = self.is_aborted
        self._pgconn.send_query_prepared(
            b"",
            [value.data for value in query.values],
            [int(value.binary) for value in query.values],
        )
        self._pgconn.set_chunked_rows_mode(_CHUNK_ROWS)
        outcome = await self._wait(self._receive(limit_bytes, stops=stops))
        if outcome.is_oversize and stops:
            await self.cancel()
            if not self.is_lost:
                with suppress(psycopg.errors.QueryCanceled):
                    await self._wait(self._receive(0))
        if was_aborted and query.statement.keyword in _COMMITS:
            raise rolled_back()
        return outcome

    async def commit(self) -> None:
        """Commit the open transaction. Raises psycopg.Error, and AwsError if it was aborted."""
        was_aborted = self.is_aborted
        await self.command(b"COMMIT")
        if was_aborted:
            raise rolled_back()

    async def command(self, sql: bytes, *, within_s: float | None = None) -> None:
        """Run an internal statement. Raises psycopg.Error, and TimeoutError after `within_s`."""
        self._pgconn.send_query(sql)
        async with asyncio.timeout(within_s):
            await self._wait(self._receive(0))

    async def lookup(self, sql: bytes, argument: str) -> list[tuple[bytes | None, ...]]:
        """Query the system catalogs, with one text parameter."""
        self._pgconn.send_query_params(sql, [argument.encode()])
        return (await self._wait(self._receive(_CATALOG_BYTES))).rows

    async def ping(self) -> bool:
        """Ping the server: after a failover it may be gone without having closed the socket."""
        try:
            await self.command(b"", within_s=_PING_TIMEOUT_S)
        except psycopg.Error, TimeoutError:
            return False
        return True

    async def cancel(self) -> None:
        """Cancel the running statement. The task that waits for it gets the error."""
        try:
            await self._connection.cancel_safe(timeout=_PING_TIMEOUT_S)
        except psycopg.Error:
            self._is_broken = True

    async def reset(self) -> bool:
        """Reset the session's state. Return False if that fails."""
        if self.is_lost:
            return False
        try:
            if self.is_in_transaction:
                await self.command(b"ROLLBACK", within_s=_PING_TIMEOUT_S)
            await self.command(b"DISCARD ALL", within_s=_PING_TIMEOUT_S)
        except psycopg.Error, TimeoutError:
            return False
        return True

    async def close(self) -> None:
        """Close the connection. PostgreSQL rolls back an open transaction."""
        await self._connection.close()

    async def _parse(self, query: Query) -> psycopg.Error | None:
        self._pgconn.send_prepare(b"", query.sql, [value.type_oid for value in query.values])
        try:
            await self._wait(self._receive(0))
        except psycopg.Error as error:
            if self.is_lost:
                raise
            return error
        return None

    async def _wait(self, answer: PQGen[Result]) -> Result:
        """Wait for a result. If cancelled, the protocol state is unknown and the session lost."""
        try:
            return await waiting.wait_async(answer, self._pgconn.socket, interval=60.0)
        except asyncio.CancelledError:
            self._is_broken = True
            raise

    def _receive(self, limit_bytes: int, *, stops: bool = False) -> PQGen[Result]:
        """Read a result, and keep rows only up to `limit_bytes`.

        With `stops`, the rest of an oversized result is left unread.
        """
        yield from generators.send(self._pgconn)
        outcome = Result()
        size_bytes = 0
        error: psycopg.Error | None = None
        while result := (yield from generators.fetch(self._pgconn)):
            if result.status in _ROWS:
                outcome.columns = outcome.columns or _columns(result)
                if not outcome.is_oversize:
                    rows = _rows(result)
                    size_bytes += sum(map(_wire_bytes, rows))
                    outcome.rows += rows
                if size_bytes > limit_bytes:
                    outcome = replace(outcome, rows=[], is_oversize=True)
                    if stops:
                        return outcome
            elif result.status in _COPY:
                self._is_broken = True
                raise AwsError(
                    "DatabaseErrorException", "ERROR: COPY is not supported here; SQLState: 0A000"
                )
            elif result.status == ExecStatus.FATAL_ERROR:
                error = error or psycopg.errors.error_from_result(result)
            outcome.changed = result.command_tuples or 0
        if error:
            raise error
        return outcome


def _columns(result: PGresult) -> tuple[Column, ...]:
    return tuple(
        Column(
            label=(result.fname(index) or b"").decode(),
            type_oid=result.ftype(index),
            type_modifier=result.fmod(index),
            table_oid=result.ftable(index),
            number_in_table=result.ftablecol(index),
        )
        for index in range(result.nfields)
    )


def _rows(result: PGresult) -> list[tuple[bytes | None, ...]]:
    columns = range(result.nfields)
    return [
        tuple(result.get_value(row, column) for column in columns) for row in range(result.ntuples)
    ]


def _wire_bytes(row: tuple[bytes | None, ...]) -> int:
    """A row's size in PostgreSQL's protocol: a column count, and a length for each value."""
    return 2 + sum(4 + len(value or b"") for value in row)
