"""Runs the editor's text on PostgreSQL.

It uses libpq's own calls: psycopg's cursors either load a whole result or take only one statement.
"""

from __future__ import annotations

import selectors
import time
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

import psycopg
from psycopg.pq import DiagnosticField, ExecStatus, TransactionStatus
from psycopg.pq.abc import PGconn, PGresult

from boreal.errors import BadUsage, Failed, UnknownOutcome
from boreal.system.environment import own_conninfo
from boreal_console.sql.execution import (
    APPLICATION,
    CONNECT_S,
    ROLLED_BACK,
    TIME_LIMIT_S,
    Login,
    Outcome,
)

_NO_COPY: Final = "COPY with STDIN or STDOUT does not work here; use `boreal psql`"
_KEEPS_CHANGES: Final = {"COMMIT", "PREPARE TRANSACTION"}
"""The command tags after which no error in the text undoes the statements before them."""


class PostgresSession:
    """A `Session` on PostgreSQL. Values are PostgreSQL's own text, as in psql."""

    def __init__(self, login: Login) -> None:
        self._login = login
        self._canceller: psycopg.pq.abc.PGcancel | None = None

    def execute(self, text: str, outcome: Outcome) -> None:
        """Run the text. Several statements are one transaction, unless they say otherwise."""
        if "\0" in text:
            raise BadUsage("the text has a NUL character, at which PostgreSQL would end it")
        connection = self._connect()
        connection.add_notice_handler(partial(_add_notice, outcome))
        try:
            self._canceller = connection.pgconn.get_cancel()
            if outcome.stopping.is_set():
                raise Failed("cancelled before it began")
            _collect(connection.pgconn, text, outcome)
            if connection.pgconn.transaction_status == TransactionStatus.INTRANS:
                outcome.add_message(ROLLED_BACK)
                _mark_rolled_back(outcome)
        except psycopg.Error as error:
            raise UnknownOutcome(f"the statement may or may not have committed: {error}") from None
        finally:
            self._canceller = None
            connection.close()

    def cancel(self) -> None:
        """Send a cancel request."""
        try:
            if canceller := self._canceller:
                canceller.cancel()
        except psycopg.Error as error:
            raise Failed(str(error)) from None

    def _connect(self) -> psycopg.Connection[Any]:
        login = self._login
        try:
            return psycopg.connect(
                own_conninfo(),
                host=login.host,
                port=login.port,
                user=login.user,
                password=login.password,
                dbname=login.database,
                sslmode="verify-ca" if login.authority else "prefer",
                sslrootcert=str(login.authority) if login.authority else None,
                application_name=APPLICATION,
                client_encoding="utf8",
                connect_timeout=CONNECT_S,
                # For a console that was killed, and so cannot cancel.
                options=f"-c statement_timeout={TIME_LIMIT_S + 15:.0f}s",
                autocommit=True,
            )
        except psycopg.Error as error:
            raise Failed(str(error)) from None


def _add_notice(outcome: Outcome, notice: psycopg.errors.Diagnostic) -> None:
    outcome.warnings += notice.severity_nonlocalized == "WARNING"
    outcome.add_message(f"{notice.severity}: {notice.message_primary}")


def _collect(connection: PGconn, text: str, outcome: Outcome) -> None:
    connection.send_query(text.encode(errors="replace"))
    connection.set_single_row_mode()
    current = None
    for part in _results(connection):
        if part.status == ExecStatus.COPY_OUT:  # the server runs on, without waiting for us
            raise UnknownOutcome(f"{_NO_COPY}. The text may have committed nevertheless")
        if part.status in {ExecStatus.COPY_IN, ExecStatus.COPY_BOTH}:
            _mark_rolled_back(outcome)
            raise BadUsage(_NO_COPY)
        if part.status == ExecStatus.FATAL_ERROR:
            if part.error_field(DiagnosticField.SEVERITY_NONLOCALIZED) != b"ERROR":
                # The session has ended, perhaps in the middle of its commit.
                raise psycopg.OperationalError(part.get_error_message())
            _mark_rolled_back(outcome)
            raise Failed(part.get_error_message())
        columns = range(part.nfields)
        current = current or outcome.begin(_text(part.fname(n)) or "" for n in columns)
        for row in range(part.ntuples):
            outcome.add_row(_text(part.get_value(row, n)) for n in columns)
        if part.status != ExecStatus.SINGLE_TUPLE:
            current.status, current = _text(part.command_status) or "", None


def _mark_rolled_back(outcome: Outcome) -> None:
    """Mark the results since the last commit, whose transaction ends with the connection."""
    for result in reversed(outcome.results):
        if result.status in _KEEPS_CHANGES:
            break
        result.rolled_back = True


def _results(connection: PGconn) -> Iterator[PGresult]:
    """Yield the results of the query that was sent, up to a deadline.

    It waits on the socket itself, because libpq would wait without a limit.
    """
    deadline = time.monotonic() + 2 * TIME_LIMIT_S
    with selectors.DefaultSelector() as selector:
        selector.register(connection.socket, selectors.EVENT_READ)
        while True:
            while (unsent := connection.flush()) or connection.is_busy():
                if time.monotonic() > deadline:
                    raise psycopg.OperationalError("the server does not answer")
                selector.select(0.01 if unsent else 1.0)
                connection.consume_input()
            if (result := connection.get_result()) is None:
                return
            yield result


def _text(value: bytes | None) -> str | None:
    return None if value is None else value.decode(errors="backslashreplace")
