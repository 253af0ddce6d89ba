"""The interface that each database engine implements for the Data API."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from aws_api.data.limits import Limits
from aws_api.wire.errors import AwsError

Response = dict[str, Any]
SqlParameters = Iterable[Mapping[str, Any]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """A statement to run: ExecuteStatement with one set of parameters, or BatchExecuteStatement
    with any number.
    """

    sql: str
    sets: Sequence[SqlParameters]
    request: Mapping[str, Any]
    """The whole request, from which the options for formatting the result are read."""
    limits: Limits


class Session(Protocol):
    """A database session that one call uses at a time. Its statements raise only AwsError.

    SDKs retry after an HTTP status of 500 or above, so none of those errors has such a status.
    """

    @property
    def process_id(self) -> int:
        """The server's id of the session: its backend's process id, or its connection id."""

    @property
    def database(self) -> str:
        """The name of the database that the session connected to."""

    @property
    def is_lost(self) -> bool:
        """Whether the connection is closed or in an unknown state."""

    @property
    def is_in_transaction(self) -> bool:
        """Whether a transaction is open, aborted or not."""

    @property
    def is_aborted(self) -> bool:
        """Whether the open transaction has failed and can only be rolled back."""

    async def execute(self, call: Call) -> Response:
        """Run an ExecuteStatement call.

        If the response is refused, the statement has still taken effect, as on AWS.
        """

    async def execute_batch(self, call: Call) -> Response:
        """Run a BatchExecuteStatement call atomically. Returned rows are discarded."""

    async def begin(self) -> None:
        """Open a transaction."""

    async def end(self, *, commit: bool) -> None:
        """Commit or roll back the transaction. An aborted one is always rolled back."""

    async def ping(self) -> bool:
        """Whether the server answers: after a failover it may be gone with the socket open."""

    async def cancel(self) -> None:
        """Cancel the running statement. The task that waits for it gets the error."""

    async def reset(self) -> bool:
        """Roll back, and reset the session's state. Return False if that fails."""

    async def close(self) -> None:
        """Close the connection."""


class Target(Protocol):
    """A database and the user to connect as. Equal targets share a connection pool."""

    @property
    def name(self) -> str:
        """The database's name, for error messages."""

    async def connect(self) -> Session:
        """Open a session. Raises AwsError."""


def unavailable() -> AwsError:
    """The error for a writer that cannot be reached. No statement has run."""
    return AwsError("DatabaseUnavailableException", "The writer instance isn't available.")


def connection_lost() -> AwsError:
    """The error for a lost connection, after which the statement's outcome is unknown."""
    message = (
        "The connection to the database was lost. The statement may have been run, or not; "
        "SQLState: 08006"
    )
    return AwsError("DatabaseErrorException", message)


def oversize() -> AwsError:
    """The error for a result above `Limits.response_bytes`."""
    return AwsError("UnsupportedResultException", "Database response exceeded size limit")
