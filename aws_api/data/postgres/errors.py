"""Mapping of PostgreSQL's errors to the Data API's.

SDKs retry after a status of 500 or above, so only statements that certainly did not run get one. An
unknown outcome is a DatabaseErrorException, whose status is 400.
"""

from __future__ import annotations

import psycopg

from aws_api.data.interface import connection_lost, unavailable
from aws_api.wire.errors import AwsError

_REFUSALS = {
    "password authentication failed": "28P01",
    "no pg_hba.conf entry": "28000",
    "is not permitted to log in": "28000",
    "does not exist": "3D000",
}
"""The SQLSTATE of a rejected connection, by words in its message, since libpq reports none."""


def database_error(error: psycopg.Error, hint: str = "") -> AwsError:
    """Format a statement's error as AWS does: `ERROR: …; Position: 15; SQLState: 42P01`."""
    if error.sqlstate is None:
        return connection_lost()
    if error.diag.source_function == "exec_parse_message" and error.sqlstate == "42601":
        message = "Multistatements aren't supported."
        return AwsError("ValidationException", message, status=400)
    parts = [f"{error.diag.severity_nonlocalized}: {error.diag.message_primary}"]
    if hint:
        parts.append(f"Hint: {hint}")
    if error.diag.statement_position:
        parts.append(f"Position: {error.diag.statement_position}")
    parts.append(f"SQLState: {error.sqlstate}")
    return AwsError("DatabaseErrorException", "; ".join(parts))


def rolled_back() -> AwsError:
    """The error for a commit of an aborted transaction.

    AWS answers 200 here. Client libraries read only the status, and would report success.
    """
    message = (
        "ERROR: the transaction was rolled back, not committed, because an earlier statement "
        "failed; SQLState: 25P02"
    )
    return AwsError("DatabaseErrorException", message)


def unreachable(error: psycopg.Error) -> AwsError:
    """The error for a failed connection attempt. No statement has run."""
    lines = str(error).partition("FATAL:")[2].strip().splitlines()
    for words, sqlstate in _REFUSALS.items():
        if lines and words in lines[0]:
            return AwsError("DatabaseErrorException", f"FATAL: {lines[0]}; SQLState: {sqlstate}")
    return unavailable()
