"""What the Data API needs of an engine."""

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
    """ExecuteStatement with one set of parameters, or BatchExecuteStatement with any number."""

    sql: str
    sets: Sequence[SqlParameters]
    request: Mapping[str, Any]
    """All of it, for the options of the result."""
    limits: Limits
    strict: bool


class Session(Protocol):
    """A connection that one call uses at a time. Its statements raise only AwsError.

    SDKs retry after a status of 500 or above, so none of those errors has one.
    """

    @property
    def process_id(self) -> int:
        """The server's number for it."""

    @property
    def database(self) -> str:
        """The one that it connected to."""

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
        """ExecuteStatement. If its response is refused, it has still taken effect, as on AWS."""

    async def execute_batch(self, call: Call) -> Response:
        """BatchExecuteStatement: all of it or nothing. Returned rows are discarded."""

    async def begin(self) -> None:
        """Open a transaction."""

    async def end(self, *, commit: bool) -> None:
        """End the transaction. An aborted one is rolled back."""

    async def ping(self) -> bool:
        """Whether the server answers: after a failover it may be gone without a word."""

    async def cancel(self) -> None:
        """Cancel the running statement. The task that waits for it gets the error."""

    async def reset(self) -> bool:
        """Roll back, and reset the session's state. Return False if that fails."""

    async def close(self) -> None:
        """Close the connection."""


class Target(Protocol):
    """A database and a user. Equal ones share a pool."""

    @property
    def name(self) -> str:
        """The database, for messages."""

    async def connect(self) -> Session:
        """Raises AwsError."""


def unavailable() -> AwsError:
    """The error if there is no connection. No statement has run."""
    return AwsError("DatabaseUnavailableException", "The writer instance isn't available.")


def connection_lost() -> AwsError:
    """The error for an unknown outcome."""
    message = (
        "The connection to the database was lost. The statement may have been run, or not; "
        "SQLState: 08006"
    )
    return AwsError("DatabaseErrorException", message)


def oversize() -> AwsError:
    """The error for a result above `Limits.response_bytes`."""
    return AwsError("UnsupportedResultException", "Database response exceeded size limit")
