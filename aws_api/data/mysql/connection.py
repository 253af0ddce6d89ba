"""A blocking connection to MySQL, with results as the server sends them.

It extends PyMySQL's. aiomysql always allows several statements in one query, and goes on without
TLS if a server offers none.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from pymysql.constants import CLIENT, SERVER_STATUS

from aws_api.data.mysql.columns import Column
from aws_api.data.results import Row
from aws_api.engines.interface import Login
from boreal.client.mysql_connection import MysqlConnection

_COM_RESET_CONNECTION: Final = 0x1F
_CONNECT_S: Final = 5
_SETTINGS: Final = b"SET NAMES utf8mb4, autocommit = 1"
_KEPT_BY_RESET: Final = b"SELECT DATABASE(), CURRENT_ROLE()"
_SMALL_BYTES: Final = 2**16


@dataclass(slots=True, kw_only=True)
class Result:
    """A statement's result. For a procedure call, it is the first result set."""

    columns: list[Column] | None = None
    rows: list[Row] = field(default_factory=list)
    """The rows of the result, with binary values in hexadecimal."""
    is_oversize: bool = False
    changed: int = 0
    insert_id: int = 0


class Connection(MysqlConnection):
    """A blocking MySQL connection for the Data API.

    Its methods raise pymysql.Error. Only `abort` may be called from another thread.
    """

    _result: Any
    _execute_command: Any
    _read_ok_packet: Any
    server_status: int
    server_thread_id: tuple[int]

    def __init__(self, login: Login, database: str) -> None:
        """Prepare the connection; `log_in` opens it."""
        super().__init__(
            host=login.host,
            port=login.port,
            user=login.user,
            password=login.password.encode(),
            database=database or None,
            ssl_ca=str(login.authority) if login.authority else None,
            ssl_verify_cert=bool(login.authority),
            client_flag=CLIENT.FOUND_ROWS,  # as JDBC counts
            conv={},
            use_unicode=False,
            autocommit=None,
            read_timeout=_CONNECT_S,
            program_name="rds-data-api",
            defer_connect=True,
        )
        self._address = login.host, login.port
        self._handle: socket.socket | None = None
        self._initial: list[Row] = []

    @property
    def has_transaction(self) -> bool:
        """Whether a transaction is open, as of the last ping or the last statement that succeeded
        without rows.
        """
        return bool(self.server_status & SERVER_STATUS.SERVER_STATUS_IN_TRANS)

    @property
    def has_backslash_escapes(self) -> bool:
        """Whether a backslash escapes in strings: the SQL mode lacks NO_BACKSLASH_ESCAPES."""
        return not self.server_status & SERVER_STATUS.SERVER_STATUS_NO_BACKSLASH_ESCAPES

    def has_ansi_quotes(self) -> bool:
        """Whether the SQL mode has ANSI_QUOTES. No status flag tells, so this runs a statement."""
        sql = b"SELECT 1 WHERE FIND_IN_SET('ANSI_QUOTES', @@sql_mode) LIMIT 1"
        return bool(self.run(sql, _SMALL_BYTES).rows)

    def log_in(self) -> None:
        """Connect, authenticate and set up the session. Raises pymysql.Error or OSError."""
        connected = socket.create_connection(self._address, _CONNECT_S)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._handle = connected.dup()  # TLS detaches the other object
        self.connect(connected)
        self._initial = self._set_up()
        self._read_timeout = None

    def reset(self) -> bool:
        """Roll back and reset the session. Return False if its database or role has changed."""
        self._execute_command(_COM_RESET_CONNECTION, b"")
        self._read_ok_packet()
        return self._set_up() == self._initial

    def _set_up(self) -> list[Row]:
        self.run(_SETTINGS)
        return self.run(_KEPT_BY_RESET, _SMALL_BYTES).rows

    def run(self, sql: bytes, limit_bytes: int = 0, *, stops: bool = False) -> Result:
        """Run a statement and return its result, keeping rows only up to `limit_bytes`.

        With `stops`, a larger result closes the connection.
        """
        outcome = Result()
        try:
            self.query(sql, unbuffered=True)
            if self._result.unbuffered_active:
                self._receive(outcome, limit_bytes, stops=stops)
            else:
                outcome.changed = self._result.affected_rows
                outcome.insert_id = self._result.insert_id
            while self._result.has_next:
                self.next_result(unbuffered=True)
                if self._result.unbuffered_active:
                    self._receive(Result(), 0, stops=False)
        finally:
            if self._result:  # else its finalizer would go on reading
                self._result.unbuffered_active = self._result.has_next = False
        return outcome

    def _receive(self, outcome: Result, limit_bytes: int, *, stops: bool) -> None:
        result, size_bytes = self._result, 0
        columns = outcome.columns = [_column(each) for each in result.fields]
        binary = [each.is_binary for each in columns]
        while (row := result._read_rowdata_packet_unbuffered()) is not None:  # noqa: SLF001
            size_bytes += sum(1 + len(value or b"") for value in row)
            if size_bytes <= limit_bytes:
                pairs = zip(row, binary, strict=True)
                outcome.rows.append(tuple(x.hex().encode() if x and b else x for x, b in pairs))
                continue
            outcome.rows, outcome.is_oversize = [], True
            if stops:
                self._force_close()
                return

    def abort(self) -> None:
        """Shut down the socket, so that a call that is blocked in another thread fails."""
        if self._handle:
            with suppress(OSError):  # it is not connected any more
                self._handle.shutdown(socket.SHUT_RDWR)

    def discard(self) -> None:
        """Close the connection, whatever state it is in."""
        if self.open:
            self.close()
        if self._handle:
            self._handle.close()


def _column(definition: Any) -> Column:
    return Column(
        label=definition.name,
        name=definition.org_name,
        table=definition.org_table,
        code=definition.type_code,
        flags=definition.flags,
        charset=definition.charsetnr,
        length=definition.length,
        scale=definition.scale,
    )
