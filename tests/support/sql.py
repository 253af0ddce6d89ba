"""Single statements on connections of their own, for both engines.

Only connecting is retried. An error of the statement may be a crash or a failed page read, and
repeating a write may apply it twice.
"""

from __future__ import annotations

from dataclasses import dataclass

import psycopg
import pymysql

from tests.support.waiting import until

MYSQL_CONNECTION_ERRORS = frozenset({1053, 2003, 2006, 2013})
"""The endpoints' refusal, and the client's errors for a server that is gone."""


@dataclass(frozen=True)
class _Unavailable:
    """A false value that shows the error in the message of a timeout."""

    error: Exception

    def __bool__(self):
        return False


def is_connection_error(error):
    """Whether no session began or the session was lost, as opposed to a statement that failed."""
    if isinstance(error, pymysql.OperationalError):
        return error.args[0] in MYSQL_CONNECTION_ERRORS
    return error.sqlstate is None or error.sqlstate.startswith(("08", "57P"))


def _retried(call, what):
    def attempt():
        try:
            return (call(),)
        except (psycopg.OperationalError, pymysql.OperationalError) as error:
            if not is_connection_error(error):
                raise
            return _Unavailable(error)

    return until(attempt, what)[0]


def query(connect, statement, *, across_restarts=False):
    """The rows of `statement`, once `connect()` returns a connection.

    With `across_restarts` it is repeated if its session is lost. That is for reads from an
    instance that is about to restart.
    """

    def run():
        connection = _retried(connect, f"a connection for {statement!r}")
        with connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else []

    return _retried(run, f"an answer to {statement!r}") if across_restarts else run()
