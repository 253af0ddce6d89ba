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
    """The CA that must have signed the server's certificate; None: TLS if the server has it."""
    volume: str
    """The volume that the writer serves."""


Connect = Callable[[], Awaitable[Access]]
"""Called for every new connection. Raises a retryable BorealError while there is no writer."""
Includes = Callable[[str, str], bool]
"""Whether the data filter includes a schema's table."""


class Snapshot(Protocol):
    """One table's rows at one moment. They have all commits up to `start`, and none after `end`.

    Replaying the commits after `start` on them gives the source's rows once `end` is reached.
    `start` is not before the last `Commit` that `events` had yielded when it was asked for.
    """

    table: Table
    """Equal to the stream's last `Defined`. If it is not, the snapshot is taken again later."""
    start: Position
    end: Position
    estimated_rows: int

    def rows(self) -> AsyncGenerator[pa.RecordBatch, None]:
        """Batches of a bounded size, with a string column for each of the table's."""


class Source(Protocol):
    """The methods raise BorealError, and may be called again afterwards."""

    async def create(self) -> tuple[Position, Sequence[Table]]:
        """Start retaining the log, in place of any earlier position. Lists the tables there.

        Raises DatabaseMissing.
        """

    def events(
        self, after: Position, known: Sequence[Table]
    ) -> AsyncGenerator[Sequence[Event], None]:
        """The commits after a position, in order, for the tables as they were `known` there.

        A transaction can span many of the lists, each of a bounded size. A `Commit` comes at least
        every second or two. Raises PositionLost. The caller may pause for long between two lists.

        The data filter may have changed since `known`. An included table that is not known is
        `Defined`, and a known one that is not included is `Dropped`. Such events may come with a
        `Commit` that repeats the last offset; changes there count as duplicates.
        """

    def confirm(self, offset: int) -> None:
        """The log up to here is no longer needed. It is passed on while `events` runs."""

    def snapshot(self, table: TableId) -> AbstractAsyncContextManager[Snapshot | None]:
        """Read a table as it is now, beside `events`. None if it is gone. Raises TableFailed."""

    async def drop(self) -> None:
        """Stop retaining the log. It can be repeated, also if the database is gone."""


class Transaction(Protocol):
    """Changes to a target that become visible and durable together.

    After a TableFailed it can only be rolled back. It never touches a table whose `load` is
    running. Two published tables may have the same name until the commit.
    """

    def apply(self, table: Table, changes: Sequence[Change]) -> None:
        """Apply in order. Inserts and updates replace a row; a delete of none does nothing.

        An update of a missing row inserts it, or raises RowMissing if it has UNCHANGED.
        """

    def truncate(self, table: Table) -> None:
        """Delete all rows."""

    def alter(self, before: Table, after: Table) -> bool:
        """Follow a `Defined` that keeps the rows. False, with nothing done, if it needs a copy."""

    def publish(self, table: Table) -> None:
        """Make a loaded table visible to queries, under its name."""

    def drop(self, table: TableId) -> None:
        """Remove a table, loaded or published, if there is one."""

    def commit(self, state: Mapping[str, str | None]) -> None:
        """Commit, with these entries of `Target.state` set, or removed if None."""


class Target(Protocol):
    """The methods block. `load` may run in one thread while a transaction runs in another."""

    def state(self) -> Mapping[str, str]:
        """What the commits have stored for replication: its position, and the tables' states."""

    def begin(self) -> AbstractContextManager[Transaction]:
        """It is rolled back unless it was committed."""

    def load(self, table: Table) -> AbstractContextManager[Callable[[pa.RecordBatch], None]]:
        """Fill a table that queries cannot see yet, in place of an unfinished one.

        Afterwards transactions can change and publish it; an exception discards it. Raises
        TableFailed. Entering, filling and leaving may happen in different threads, one at a time.
        """

    def close(self) -> None:
        """Release it. The data stays."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Export:
    """What a target has committed, but not yet written to where its readers look."""

    behind_s: float = 0.0
    """The age of the oldest change that they lack, without those of `failed` tables."""
    error: str = ""
    """Why no table can be written now."""
    failed: Mapping[TableId, str] = field(default_factory=dict)
    """The reasons of single tables that cannot."""
    unwritten: Collection[TableId] = ()
    """The tables whose copy is published, but not written yet."""


class Destination(Protocol):
    """Where a stream's target is."""

    def open(self) -> Target:
        """It blocks. The last target is closed before."""

    def database(self) -> str:
        """Its name in the namespace; empty if it has none."""

    def export(self) -> Export:
        """Nothing is outstanding for a target that is queried itself."""

    def release(self) -> None:
        """Remove what only replication needed. It blocks; the target is closed before."""


class Replication(Protocol):
    """What statements need of replication. Call it on the event loop."""

    def statuses(self, with_tables: bool) -> list[IntegrationStatus]:
        """Of all integrations."""

    async def refresh(
        self, integration: str, source_database: str, tables: Collection[tuple[str, str]]
    ) -> None:
        """Have tables copied again, given by schema and name.

        Returns once they are hidden. BadUsage if there is no such stream.
        """
