"""A session at the source: simple queries and COPY, through libpq, with every wait bounded."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Self

import psycopg
from psycopg import pq

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.engines.majors import NO_TRANSACTION_TIMEOUT
from boreal.errors import EngineError, Unreachable
from boreal.system.environment import own_conninfo
from warehouse.interfaces import Access

TIMEOUT_S: Final = 30.0
"""The default timeout: a server that is silent for this long counts as failed."""
_CONNECT_TIMEOUT_S: Final = 10
_SETTINGS: Final = """
    role=none local_preload_libraries= search_path=pg_catalog,pg_temp row_security=off
    standard_conforming_strings=on quote_all_identifiers=off exit_on_error=off
    default_transaction_isolation=read\\ committed default_transaction_read_only=off
    statement_timeout=0 lock_timeout=0 idle_session_timeout=1min
    idle_in_transaction_session_timeout=10min synchronous_commit=on client_min_messages=error
    jit=off max_parallel_workers_per_gather=0 IntervalStyle=postgres bytea_output=hex
    extra_float_digits=3 wal_sender_timeout=0"""
"""The settings that each session forces, because a database's owner can change their defaults."""
_OPTIONS: Final = re.sub(r"\s+(\w+=)", r" -c \1", _SETTINGS)
_FORMATS: Final = "set DateStyle = 'ISO, MDY'; set TimeZone = 'UTC'"
"""The statements that set the date format and the time zone.

As connection options, libpq would override them with PGDATESTYLE and PGTZ.
"""
_ENDS_SESSION: Final = (b"FATAL", b"PANIC")
_COPYING: Final = (pq.ExecStatus.COPY_OUT, pq.ExecStatus.COPY_BOTH)

Rows = list[list[str | None]]


class Connection:
    """A connection to the source PostgreSQL.

    The methods raise EngineError if the server refuses, and Unreachable if the session ends.
    """

    def __init__(self, session: psycopg.AsyncConnection[object], volume: str) -> None:
        self.volume = volume
        """The id of the volume that the connected server writes."""
        self._session = session
        self._pq = session.pgconn

    @classmethod
    async def open(cls, access: Access, database: str, *, replication: bool = False) -> Self:
        """Log in. A replication connection also takes SQL."""
        with _translated():
            session = await psycopg.AsyncConnection.connect(
                own_conninfo(),
                host=access.host,
                port=access.port,
                user=access.user,
                password=access.password,
                dbname=database,
                replication="database" if replication else "false",
                sslmode="verify-ca" if access.authority else "prefer",
                sslrootcert=str(access.authority) if access.authority else None,
                application_name="boreal zero-ETL",
                client_encoding="UTF8",
                connect_timeout=round(stretched_s(_CONNECT_TIMEOUT_S)),
                options=_OPTIONS,
            )
        connection = cls(session, access.volume)
        try:
            await connection.query(f"{_FORMATS}; {NO_TRANSACTION_TIMEOUT}")
        except BaseException:
            connection.close()
            raise
        return connection

    def close(self) -> None:
        """End the session at once. It can be repeated."""
        self._pq.finish()

    async def query(self, statements: str, timeout_s: float = TIMEOUT_S) -> Rows:
        """Run statements and return all their rows.

        If the last starts a COPY, read it with `receive`.
        """
        with _translated():
            self._pq.send_query(statements.encode())
        return await self.results(timeout_s)

    async def results(self, timeout_s: float = TIMEOUT_S) -> Rows:
        """Wait for a query to end and return its rows; also after a COPY, once `receive` returns
        None.
        """
        rows: Rows = []
        failure: EngineError | None = None
        while True:
            with _translated():
                while self._pq.is_busy():
                    await self.wait(timeout_s)
                result = self._pq.get_result()
            if result is None or result.status in _COPYING:
                break
            if result.status == pq.ExecStatus.FATAL_ERROR:
                failure = _refusal(result)
            rows += _rows(result)
        if failure:
            raise failure
        return rows

    def receive(self) -> memoryview | None:
        """The next CopyData message. Empty if none has arrived; None at the end of the COPY."""
        try:
            size, message = self._pq.get_copy_data(1)
            if size == 0:
                self._pq.consume_input()
                size, message = self._pq.get_copy_data(1)
        except psycopg.Error as error:
            raise _unreachable(error) from error
        return None if size < 0 else memoryview(message)

    def send(self, message: bytes) -> None:
        """Send a CopyData message, or drop it if the server has not yet accepted earlier output."""
        with _translated():
            if not self._pq.flush():
                self._pq.put_copy_data(message)
                self._pq.flush()

    async def wait(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait for more input. Raises Unreachable if none comes in time."""
        # The load is read only when needed: that costs as much as the wait itself.
        if not (await self.poll(timeout_s) or await self.poll(stretched_s(timeout_s) - timeout_s)):
            raise Unreachable(f"the source has not answered for {timeout_s:.0f} s")

    async def poll(self, timeout_s: float) -> bool:
        """Wait for more input; False if none came in time."""
        loop, woken = asyncio.get_running_loop(), asyncio.Event()
        with _translated():
            socket, is_sending = self._pq.socket, self._pq.flush()
        loop.add_reader(socket, woken.set)
        if is_sending:
            loop.add_writer(socket, woken.set)
        try:
            async with asyncio.timeout(timeout_s):
                await woken.wait()
        except TimeoutError:
            return False
        finally:
            loop.remove_reader(socket)
            loop.remove_writer(socket)
        with _translated():
            self._pq.consume_input()
        return True


def _rows(result: pq.abc.PGresult) -> Rows:
    return [
        [
            None if (value := result.get_value(row, field)) is None else value.decode()
            for field in range(result.nfields)
        ]
        for row in range(result.ntuples)
    ]


def _refusal(result: pq.abc.PGresult) -> EngineError:
    """Convert an error result to an EngineError, or raise Unreachable if the session has ended."""
    field = result.error_field
    text = field(pq.DiagnosticField.MESSAGE_PRIMARY) or result.error_message
    message, sqlstate = text.decode(errors="replace").strip(), field(pq.DiagnosticField.SQLSTATE)
    if sqlstate is None or field(pq.DiagnosticField.SEVERITY_NONLOCALIZED) in _ENDS_SESSION:
        raise Unreachable(f"the source ended the connection: {message}")
    return EngineError(message, sqlstate=sqlstate.decode())


def _unreachable(error: psycopg.Error) -> Unreachable:
    return Unreachable(f"no connection to the source: {' '.join(str(error).split())}")


@contextmanager
def _translated() -> Iterator[None]:
    try:
        yield
    except psycopg.Error as error:
        raise _unreachable(error) from error
