"""What replication needs of a source and of a target.

A stream is one database of PostgreSQL, or all of a MySQL cluster. It has one source and one target.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

import pyarrow as pa

from boreal.rpc.generated.warehouse_pb2 import IntegrationStatus
from warehouse.model import Change, Event, Position, Table, TableId


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """How to reach a cluster's writer now."""

    host: str
    port: int
    user: str
    password: str = field(repr=False)
    authority: Path | None
    """The CA that must have signed the server's certificate.

    If None, TLS is optional and unverified.
    """
    volume: str
    """The volume that the writer serves."""


Connect = Callable[[], Awaitable[Access]]
"""A function that returns the writer's address and credentials, called for each new connection.

It raises a retryable BorealError while there is no writer.
"""
Includes = Callable[[str, str], bool]
"""A function of (schema, table) that says whether the data filter includes that table."""


class Snapshot(Protocol):
    """A source table's rows at one moment, which include all commits up to the position `start`,
    and none after `end`.

    Replaying the commits after `start` on them gives the source's rows once `end` is reached.
    `start` is not before the last `Commit` that `Source.events` had yielded when the snapshot was
    requested.
    """

    table: Table
    """The table's definition.

    If it differs from the stream's last `Defined`, the snapshot is taken again later.
    """
    start: Position
    end: Position
    estimated_rows: int

    def rows(self) -> AsyncGenerator[pa.RecordBatch]:
        """Yield the rows in batches of a bounded size, with every column as strings."""


class Source(Protocol):
    """A source database: the stream of its changes, and snapshots of its tables.

    The methods raise BorealError, and may be called again afterwards.
    """

    async def create(self) -> tuple[Position, Sequence[Table]]:
        """Start retaining the source's log from now on, in place of any earlier position.

        Returns the new position and the tables as of it. Raises DatabaseMissing.
        """

    def events(self, after: Position, known: Sequence[Table]) -> AsyncGenerator[Sequence[Event]]:
        """Yield the events of the commits after a position, in order. `known` are the tables there.

        A transaction can span many of the lists, each of a bounded size. A `Commit` comes at least
        every second or two. Raises PositionLost. The caller may pause for long between two lists.

        The data filter may have changed since `known`. An included table that is not known is
        `Defined`, and a known one that is not included is `Dropped`. Such events may come with a
        `Commit` that repeats the last offset; changes there count as duplicates.
        """

    def confirm(self, offset: int) -> None:
        """Allow the source to discard its log up to `offset`. The server is told so only while
        `events` runs.
        """

    def snapshot(self, table: TableId) -> AbstractAsyncContextManager[Snapshot | None]:
        """Read a table as it is now, while `events` may run.

        None if it is gone. Raises TableFailed.
        """

    async def drop(self) -> None:
        """Make the source stop retaining its log for this stream. It can be repeated, also if the
        database is gone.
        """


class Transaction(Protocol):
    """Changes to a target that become visible and durable together.

    After a TableFailed it can only be rolled back. It never touches a table whose `load` is
    running. Two published tables may have the same name until the commit.
    """

    def apply(self, table: Table, changes: Sequence[Change]) -> None:
        """Apply changes to a table in order.

        Inserts and updates replace a row, and the delete of a missing row does nothing. An update
        of a missing row inserts it, or raises RowMissing if it has UNCHANGED.
        """

    def truncate(self, table: Table) -> None:
        """Delete all rows."""

    def alter(self, before: Table, after: Table) -> bool:
        """Change a table's definition and keep its rows. Returns False, with nothing done, if the
        table must be copied from the source again.
        """

    def publish(self, table: Table) -> None:
        """Make a loaded table visible to queries, under its name."""

    def drop(self, table: TableId) -> None:
        """Remove a table, loaded or published, if there is one."""

    def commit(self, state: Mapping[str, str | None]) -> None:
        """Commit, with these entries of `Target.state` set, or removed if None."""


class Target(Protocol):
    """The database that a stream's tables are replicated into.

    The methods block. `load` may run in one thread while a transaction runs in another.
    """

    def state(self) -> Mapping[str, str]:
        """What the commits have stored for replication: its position, and the tables' states."""

    def begin(self) -> AbstractContextManager[Transaction]:
        """Begin a transaction, which is rolled back on exit unless it was committed."""

    def load(self, table: Table) -> AbstractContextManager[Callable[[pa.RecordBatch], None]]:
        """Start the bulk load of a table that queries cannot see yet, and yield a function that
        appends a batch of rows. It replaces an unfinished load of the table.

        Afterwards transactions can change and publish the table; an exception discards it. Raises
        TableFailed. Entering, filling and leaving may happen in different threads, one at a time.
        """

    def close(self) -> None:
        """Close the target. Its data stays."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Export:
    """The state of a target's export to Iceberg: what it has committed but not yet written
    there.
    """

    behind_s: float = 0.0
    """The age of the oldest change that is not exported yet, not counting `failed` tables."""
    error: str = ""
    """Why no table can be written now."""
    failed: Mapping[TableId, str] = field(default_factory=dict)
    """The error of each table that cannot be exported."""
    unwritten: Collection[TableId] = ()
    """The tables that were copied from the source and published in the staging database, but are
    not in Iceberg yet.
    """


class Destination(Protocol):
    """The location of a stream's target: a database in a namespace, or an Iceberg URL."""

    def open(self) -> Target:
        """Open the target, which blocks. The caller has closed the previous one."""

    def database(self) -> str:
        """Return the name of the target's database in its namespace; empty if it has none."""

    def export(self) -> Export:
        """Return what the target has yet to export, which is nothing if it is queried directly."""

    def release(self, *, keep_exported: bool) -> None:
        """Delete what only replication needed, such as staging files, and without `keep_exported`
        also the tables that were exported.

        It blocks; close the target first.
        """


class Replication(Protocol):
    """The interface through which SQL statements reach replication. Call it on the event loop."""

    def statuses(self, with_tables: bool) -> list[IntegrationStatus]:
        """Return the status of every integration."""

    async def refresh(
        self, integration: str, source_database: str, tables: Collection[tuple[str, str]]
    ) -> None:
        """Have tables copied again, given by schema and name.

        Returns once they are hidden from queries. Raises BadUsage if there is no such stream.
        """
