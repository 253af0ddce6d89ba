"""What the comparison needs of a server, for any engine."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Protocol

BUCKETS: Final = 4096

Checksums = Mapping[int, int]
"""The sum of the rows' hashes in each bucket that has rows."""


class Table(NamedTuple):
    """A table's full name. On PostgreSQL, `name` is quoted and includes the schema."""

    database: str
    name: str

    def __str__(self) -> str:
        return f"{self.database}.{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """A column whose values are stored."""

    type: str
    is_generated: bool = False
    has_builtin_type: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class Definition:
    """A table as one server has it."""

    columns: Mapping[str, Column]
    key: tuple[str, ...] = ()
    """The columns that choose a row's bucket. Without any, its hash does."""
    relation: str = ""
    """What follows FROM."""
    condition: str = ""
    """A WHERE clause for the users' rows, if an extension supplies the others."""
    platform: str = ""
    """Servers of different platforms need a slower, portable hash."""
    time_zone: str = ""
    """The database's, in which a replica reads a time that has none."""
    virtual: tuple[str, ...] = ()
    """The generated columns that are computed when they are read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Definitions:
    """A table on both servers. Their common columns are compared."""

    source: Definition
    replica: Definition

    @property
    def columns(self) -> list[str]:
        """The columns that both have."""
        return [name for name in self.source.columns if name in self.replica.columns]

    @property
    def key(self) -> list[str]:
        """The columns of the source's key that both have."""
        return [name for name in self.source.key if name in self.replica.columns]


class Server(Protocol):
    """A session that connects on first use.

    Raises NotNow if a lock or DDL is in the way, another Refused if a privilege is missing,
    Unreachable without a session, and otherwise Failed.
    """

    async def tables(self) -> dict[Table, int]:
        """The users' tables, each with its estimated size in bytes."""

    async def describe(self, table: Table) -> Definition | None:
        """The table's definition; None if there is no such table."""

    def checksum_query(
        self, definitions: Definitions, own: Definition, buckets: Collection[int] = ()
    ) -> str:
        """The query for these buckets, or for all. `own` is this server's definition."""

    async def checksums(self, table: Table, query: str) -> Checksums:
        """The result of a `checksum_query`, in the open snapshot or else in one of its own."""

    async def rows(self, sql: str, database: str | None = None) -> list[Any]:
        """The result of any query, which on PostgreSQL runs in `database`."""

    async def position(self) -> str:
        """A position in the server's log after every commit so far."""

    def writes_blocked(self, table: Table) -> AbstractAsyncContextManager[None]:
        """Hold back the table's writers, from a second session. The server ends a long block."""

    def snapshot(self, table: Table) -> AbstractAsyncContextManager[None]:
        """Let `checksums` see the table as it is on entry."""

    async def aclose(self) -> None:
        """Disconnect, and end a query that was cancelled."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pair:
    """A source, and the replica that follows it."""

    source: Server
    replica: Server
    has_applied: Callable[[str], Awaitable[bool]] | None
    """Whether the replica shows the commits up to a position of the source. It may wait briefly,
    and raises Failed if the replication is broken. None if the caller keeps both servers at one
    position, so that one round decides."""
    same_columns: bool = True
    """Whether other columns or types make a table differ."""
    narrows: bool = False
    """Whether a round leaves out the buckets that were equal before. That seldom needs a lock, but
    is no proof for a cut-over: a row can move into such a bucket."""

    async def aclose(self) -> None:
        """Disconnect from both."""
        try:
            await self.source.aclose()
        finally:
            await self.replica.aclose()
