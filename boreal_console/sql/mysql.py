"""Runs the editor's text on MySQL.

It sends one statement at a time, because the server keeps only the last one's warnings.
"""

from __future__ import annotations

from typing import Any, Final

import pymysql
from pymysql.constants import CR, ER, SERVER_STATUS
from pymysql.converters import encoders
from pymysql.cursors import SSCursor

from boreal.client.mysql_connection import MysqlConnection
from boreal.errors import Failed, UnknownOutcome
from boreal.model.plurals import counted
from boreal_console.sql import mysql_script
from boreal_console.sql.execution import (
    APPLICATION,
    CELL_CHARACTERS,
    CONNECT_S,
    ROLLED_BACK,
    TIME_LIMIT_S,
    Login,
    Outcome,
)

type _Connection = Any
"""A PyMySQL connection. It is untyped because PyMySQL's stubs lack several of its members."""
_NO_DECODERS: Final[dict[Any, Any]] = dict(encoders)
_UNKNOWN_OUTCOME: Final = {CR.CR_SERVER_LOST, ER.SERVER_SHUTDOWN, ER.ERROR_DURING_COMMIT}
"""The errors after which a statement may have committed."""


class MysqlSession:
    """A `Session` on MySQL. Values are MySQL's own text; binary ones are hexadecimal."""

    def __init__(self, login: Login) -> None:
        self._login = login
        self._running: tuple[int, str] | None = None
        """The connection's id, and the server at which that id is valid."""

    def execute(self, text: str, outcome: Outcome) -> None:
        """Run the text. Each statement commits by itself, unless the text begins a transaction."""
        try:
            with self._connect() as connection:
                self._running = (connection.thread_id(), _server_of(connection))
                if outcome.stopping.is_set():
                    raise Failed("cancelled before it began")
                try:
                    _collect(connection, text, outcome)
                finally:
                    if _is_in_transaction(connection):
                        outcome.add_message(ROLLED_BACK)
        except pymysql.MySQLError as error:
            if self._running and _UNKNOWN_OUTCOME.intersection(error.args[:1]):
                message = f"the statement may or may not have committed: {_message(error)}"
                raise UnknownOutcome(message) from None
            raise Failed(_message(error)) from None
        finally:
            self._running = None

    def cancel(self) -> None:
        """Send KILL QUERY from a second connection, unless that reaches another server."""
        if not (running := self._running):
            return
        try:
            with self._connect() as connection, connection.cursor() as cursor:
                if _server_of(connection) == running[1]:
                    cursor.execute("kill query %s", running[:1])
        except pymysql.MySQLError as error:
            raise Failed(_message(error)) from None

    def _connect(self) -> _Connection:
        login = self._login
        return MysqlConnection(
            host=login.host,
            port=login.port,
            user=login.user,
            password=login.password.encode(),
            database=login.database or None,
            ssl_ca=str(login.authority) if login.authority else None,
            ssl_verify_cert=bool(login.authority),
            program_name=APPLICATION,
            conv=_NO_DECODERS,
            autocommit=True,
            connect_timeout=CONNECT_S,
            read_timeout=2 * TIME_LIMIT_S,
            write_timeout=CONNECT_S,
        )


def _server_of(connection: _Connection) -> str:
    with connection.cursor() as cursor:
        cursor.execute("select @@hostname, @@port, @@server_uuid")
        return str(cursor.fetchone())


def _collect(connection: _Connection, script: str, outcome: Outcome) -> None:
    number, sql_mode = 0, _sql_mode(connection)
    while script := mysql_script.from_first_statement(script):
        if outcome.stopping.is_set():
            raise Failed(f"cancelled after {counted(number, 'statement')}")
        number += 1
        with connection.cursor(SSCursor) as cursor:
            statement = _execute_first(cursor, script, sql_mode)
            warnings = _collect_results(cursor, outcome)
        for level, code, message in connection.show_warnings() if warnings else ():
            outcome.warnings += level != "Note"
            outcome.add_message(f"Statement {number}: {level} {code}: {message}")
        # A query after every statement would change what ROW_COUNT() returns to the next.
        if mysql_script.may_set_mode(statement, sql_mode):
            sql_mode = _sql_mode(connection)
        script = script.removeprefix(statement)
    if outcome.stopping.is_set():
        outcome.add_message(
            "The text ran to its end despite the request to cancel. That only cuts MySQL's "
            "SLEEP() and BENCHMARK() short."
        )


def _sql_mode(connection: _Connection) -> int:
    with connection.cursor() as cursor:
        cursor.execute("select @@session.sql_mode limit 1")  # despite sql_select_limit
        return mysql_script.mode_bits(cursor.fetchone()[0])


def _execute_first(cursor: SSCursor, script: str, sql_mode: int) -> str:
    """Send a script's first statement, and return its text."""
    *shorter, longest = mysql_script.first_statements(script, sql_mode)
    for statement in shorter:
        try:
            cursor.execute(statement)
        except pymysql.ProgrammingError as error:
            if error.args[0] != ER.PARSE_ERROR:
                raise
        else:
            return statement
    cursor.execute(longest)
    return longest


def _collect_results(cursor: Any, outcome: Outcome) -> int:
    """Add a statement's results, of which CALL has several; return its number of warnings."""
    while True:
        result = outcome.begin(each[0] for each in cursor.description or ())
        for row in cursor.fetchall_unbuffered():
            outcome.add_row(map(_text, row))
        if not cursor.description:
            result.status = f"OK, {counted(cursor.rowcount, 'row')} affected"
        warnings: int = cursor.warning_count
        if not cursor.nextset():
            return warnings


def _is_in_transaction(connection: _Connection) -> bool:
    """Whether a transaction is open; False if the connection is lost."""
    try:
        connection.ping(reconnect=False)  # neither a result set nor an error updates the status
    except pymysql.MySQLError:
        return False
    return bool(connection.server_status & SERVER_STATUS.SERVER_STATUS_IN_TRANS)


def _text(value: str | bytes | None) -> str | None:
    return f"0x{value[:CELL_CHARACTERS].hex()}" if isinstance(value, bytes) else value


def _message(error: pymysql.MySQLError) -> str:
    return f"ERROR {error.args[0]}: {error.args[1]}" if len(error.args) == 2 else str(error)
