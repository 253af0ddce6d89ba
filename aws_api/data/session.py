"""One connection to PostgreSQL, and what a statement brought back over it.

It speaks through libpq's own functions: the API needs types, tables and texts as PostgreSQL sends
them, and psycopg's cursors would turn them into Python's values first.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field, replace

import psycopg
from psycopg import generators, waiting
from psycopg.abc import PQGen
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import ConnStatus, ExecStatus, TransactionStatus
from psycopg.pq.abc import PGresult

from aws_api.data.binding import Query
from aws_api.data.failures import rolled_back
from aws_api.wire.errors import AwsError

_SETTINGS = {
    "TimeZone": "UTC",
    "DateStyle": "ISO",
    "standard_conforming_strings": "on",
    "bytea_output": "hex",
}
"""What DISCARD ALL goes back to, as they are given when the session begins."""
_CONNECT_S = 5
_ANSWER_S = 3.0
"""How long a statement that does nothing may take; after that the server counts as gone."""
_CHUNK_ROWS = 64
_CATALOG_BYTES = 2**30
_COMMITS = frozenset({"commit", "end", "prepare"})
"""In an aborted transaction PostgreSQL takes these for ROLLBACK, and reports no error."""
_COPY = frozenset({ExecStatus.COPY_IN, ExecStatus.COPY_OUT, ExecStatus.COPY_BOTH})
_ROWS = frozenset({ExecStatus.TUPLES_OK, ExecStatus.TUPLES_CHUNK})


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """A column of a result as PostgreSQL describes it; `table_oid` 0: computed."""

    label: str
    type_oid: int
    type_modifier: int
    table_oid: int
    number_in_table: int


@dataclass(slots=True, kw_only=True)
class Outcome:
    """What a statement brought. Values are PostgreSQL's texts; None is NULL."""

    columns: tuple[Column, ...] | None = None
    """None: it was none that returns rows."""
    rows: list[tuple[bytes | None, ...]] = field(default_factory=list)
    changed: int = 0
    is_oversize: bool = False
    """There were more rows than the limit allows; they are not here."""


class Session:
    """A session in autocommit mode, used by one call at a time."""

    def __init__(self, connection: psycopg.AsyncConnection[object]) -> None:
        self._connection = connection
        self._pgconn = connection.pgconn
        self._is_spent = False

    @classmethod
    async def connect(cls, dsn: str) -> Session:
        """Open one. Raises psycopg.OperationalError."""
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
        """PostgreSQL's, of its backend."""
        return self._pgconn.backend_pid

    @property
    def database(self) -> str:
        """The name of the database it is in."""
        return self._connection.info.dbname

    @property
    def is_lost(self) -> bool:
        """Whether the connection is gone, or in a state that nobody knows."""
        return self._is_spent or self._pgconn.status != ConnStatus.OK

    @property
    def is_in_transaction(self) -> bool:
        """Whether one is open, be it aborted or not."""
        return self._pgconn.transaction_status != TransactionStatus.IDLE

    @property
    def is_aborted(self) -> bool:
        """Whether an error has made the open transaction one that can only be rolled back."""
        return self._pgconn.transaction_status == TransactionStatus.INERROR

    async def prepare(self, query: Query) -> Query:
        """Have PostgreSQL parse the statement; return it with the types that it took.

        In a transaction an error aborts it, but not one that only calls for another type.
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
        if guard:  # which makes PostgreSQL forget what it has parsed
            await self.command(b"RELEASE SAVEPOINT data_api_types")
            if error := await self._parse(query):
                raise error
        return query

    async def run(self, query: Query, limit_bytes: int) -> Outcome:
        """Run the query, whose statement is the one prepared last. Raises psycopg.Error.

        What only reads is cancelled when it has brought too much. What writes goes on to its end,
        since AWS keeps what was written and refuses the answer alone. So does any statement in a
        transaction: cancelling it would abort the transaction, with all that was written before.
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
        """Run one of our own statements. Raises psycopg.Error, and TimeoutError after that time."""
        self._pgconn.send_query(sql)
        async with asyncio.timeout(within_s):
            await self._wait(self._receive(0))

    async def lookup(self, sql: bytes, argument: str) -> list[tuple[bytes | None, ...]]:
        """Ask the catalogs; the only parameter is a text."""
        self._pgconn.send_query_params(sql, [argument.encode()])
        return (await self._wait(self._receive(_CATALOG_BYTES))).rows

    async def is_answering(self) -> bool:
        """Ask the server for a sign of life: after a failover it may be gone without a word."""
        try:
            await self.command(b"", within_s=_ANSWER_S)
        except (psycopg.Error, TimeoutError):
            return False
        return True

    async def cancel(self) -> None:
        """Have PostgreSQL cancel the statement that runs; whoever waits for it gets the error."""
        try:
            await self._connection.cancel_safe(timeout=_ANSWER_S)
        except psycopg.Error:
            self._is_spent = True

    async def reset(self) -> bool:
        """Make it as good as new; False: it can't be."""
        if self.is_lost:
            return False
        try:
            if self.is_in_transaction:
                await self.command(b"ROLLBACK", within_s=_ANSWER_S)
            await self.command(b"DISCARD ALL", within_s=_ANSWER_S)
        except (psycopg.Error, TimeoutError):
            return False
        return True

    async def close(self) -> None:
        """End it; PostgreSQL rolls back what is open."""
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

    async def _wait(self, answer: PQGen[Outcome]) -> Outcome:
        """Nobody knows where the answer stands if this is cancelled: the session is spent then."""
        try:
            return await waiting.wait_async(answer, self._pgconn.socket, interval=60.0)
        except asyncio.CancelledError:
            self._is_spent = True
            raise

    def _receive(self, limit_bytes: int, *, stops: bool = False) -> PQGen[Outcome]:
        """Read the answer, but keep no more rows than the limit allows.

        `stops`: leave the rest of what is oversize unread, rather than go on to its end.
        """
        yield from generators.send(self._pgconn)
        outcome = Outcome()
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
                self._is_spent = True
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
    """What a row takes in PostgreSQL's protocol: a count, and a length for each value."""
    return 2 + sum(4 + len(value or b"") for value in row)
