"""An SQL session on a MySQL server, whose errors name the server."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Self

import pymysql
from pymysql.constants import SERVER_STATUS
from pymysql.cursors import DictCursor

from boreal.client.mysql_connection import MysqlConnection
from boreal.errors import Failed
from boreal.mysql_inspection.result_packets import read_rows
from boreal.mysql_inspection.syntax import MAX_STATEMENT_BYTES
from boreal.operations.printable import printable

Row = tuple[Any, ...]

_ACCESS_DENIED = frozenset({1044, 1045, 1142, 1143, 1227, 1370, 1698})
_DISCONNECTED = frozenset({1053, 2003, 2006, 2013})
_CONNECT_TIMEOUT_S = 15
_SCAN_TIMEOUT_S = 24 * 3600
_SETTINGS = (
    "SET SESSION sql_mode = '', time_zone = '+00:00', max_execution_time = 0, "
    "sql_select_limit = 18446744073709551615, information_schema_stats_expiry = 0, "
    "sql_quote_show_create = ON, wait_timeout = 604800, net_write_timeout = 3600, "
    "sql_big_selects = ON"
)
"""The statement that begins each session. It overrides settings that would change what is read."""


class SqlFailed(Failed):
    """A server refused a statement, or the connection failed."""

    def __init__(self, message: str, number: int) -> None:
        super().__init__(message)
        self.number = number
        self.is_denial = number in _ACCESS_DENIED
        self.is_disconnection = number in _DISCONNECTED

    def during(self, what: str) -> SqlFailed:
        """Return a copy of this error whose message says that `what` failed."""
        return SqlFailed(printable(f"{what} failed on {self.message}"), self.number)


class Session:
    """A connection in autocommit mode. Every method raises SqlFailed."""

    def __init__(self, server: str, **options: Any) -> None:
        """Connect. `server` is the server's name in messages, and `options` are PyMySQL's."""
        self._server = server
        with self._translated():
            self._connection = MysqlConnection(
                autocommit=True,
                connect_timeout=_CONNECT_TIMEOUT_S,
                max_allowed_packet=MAX_STATEMENT_BYTES,
                init_command=_SETTINGS,
                **options,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection, unless it has failed."""
        if self._connection.open:
            self._connection.close()

    def rows(self, sql: str, arguments: Sequence[object] | None = None) -> list[Row]:
        """Run one statement and return its rows."""
        with self._translated(), self._connection.cursor() as cursor:
            cursor.execute(sql, arguments)
            return list(cursor.fetchall())

    def column(self, sql: str, arguments: Sequence[object] | None = None) -> list[Any]:
        """Run a query and return the first value of each row."""
        return [row[0] for row in self.rows(sql, arguments)]

    def value(self, sql: str, arguments: Sequence[object] | None = None) -> Any:
        """Run a query and return the first value of its first row."""
        return self.rows(sql, arguments)[0][0]

    def records(self, sql: str) -> list[dict[str, Any]]:
        """Run a query and return each row as a dictionary by column name."""
        with self._translated(), self._connection.cursor(DictCursor) as cursor:
            cursor.execute(sql)
            return list(cursor.fetchall())

    def scan(self, sql: str, arguments: Sequence[object] | None = None) -> list[Row]:
        """Run a query with a read timeout that is long enough for scanning a whole table."""
        connection: Any = self._connection
        usual_s, connection._read_timeout = connection._read_timeout, _SCAN_TIMEOUT_S  # noqa: SLF001
        try:
            return self.rows(sql, arguments)
        finally:
            connection._read_timeout = usual_s  # noqa: SLF001

    @contextmanager
    def savepoint(self) -> Iterator[None]:
        """Release the metadata locks taken within the context when it exits.

        DDL would otherwise wait for them until the session's transaction ends.
        """
        self.rows("SAVEPOINT reading")
        status: int = self._connection.server_status  # type: ignore[attr-defined]
        yield
        if status & SERVER_STATUS.SERVER_STATUS_IN_TRANS:
            self.rows("ROLLBACK TO SAVEPOINT reading")

    def disconnect(self) -> None:
        """Shut down the socket, so that a statement that another thread runs fails at once."""
        if connected := self._connection._sock:  # type: ignore[attr-defined]  # noqa: SLF001
            with suppress(OSError):  # it has just been closed
                socket.socket.shutdown(connected, socket.SHUT_RDWR)

    def stream(self, sql: str, batch_bytes: int) -> Iterator[list[bytes]]:
        """Yield a query's rows as they arrive, in batches, for `result_packets` to decode.

        Unless all are read, the session can only be closed.
        """
        with self._translated():
            yield from read_rows(self._connection, sql, batch_bytes)

    def run(self, sql: bytes) -> tuple[int, int]:
        """Run SQL in the session's character set; count the changed rows and the warnings."""
        with self._translated(), self._connection.cursor() as cursor:
            return cursor.execute(sql), cursor.warning_count  # type: ignore[call-overload]

    @property
    def backslash_escapes(self) -> bool:
        """Whether the SQL mode lacks NO_BACKSLASH_ESCAPES."""
        status: int = self._connection.server_status  # type: ignore[attr-defined]
        return not status & SERVER_STATUS.SERVER_STATUS_NO_BACKSLASH_ESCAPES

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except pymysql.Error as error:
            number, text = error.args if len(error.args) == 2 else (0, "the connection is closed")
            raise SqlFailed(printable(f"{self._server}: {text} (error {number})"), number) from None
