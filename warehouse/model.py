"""Tables and changes in a form that is the same for every source and target.

A value is text, as PostgreSQL prints it with `DateStyle=ISO`, `TimeZone=UTC`, `bytea_output=hex`
and `extra_float_digits=3`. So no source rounds anything, and the target alone decides whether it
can hold a value.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum
from typing import Final, NewType

TableId = NewType("TableId", str)
"""Opaque. A renamed table keeps it if the source can tell; else it is dropped and defined anew."""


class Kind(StrEnum):
    """The types that targets know. A source maps each of its own to one that loses nothing."""

    BOOLEAN = "boolean"
    SMALLINT = "smallint"
    INTEGER = "integer"
    BIGINT = "bigint"
    REAL = "real"
    DOUBLE = "double"
    DECIMAL = "decimal"
    TEXT = "text"
    BINARY = "binary"
    DATE = "date"
    TIME = "time"
    TIMESTAMP = "timestamp"
    TIMESTAMPTZ = "timestamptz"
    INTERVAL = "interval"
    """In `IntervalStyle=postgres`."""
    UUID = "uuid"
    JSON = "json"


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """A column of a source table."""

    id: int
    """Unique in its table. It survives a `Defined` that keeps the rows."""
    name: str
    kind: Kind
    precision: int | None = None
    """Of a DECIMAL. None, like `scale`: the source does not limit it."""
    scale: int | None = None
    is_array: bool = False
    """Whether values are arrays of `kind`, in PostgreSQL's syntax."""
    source_type: str = ""
    """The source's name of the type."""

    @property
    def padded_length(self) -> int | None:
        """The n of PostgreSQL's char(n), 0 if it has none, and None for every other type."""
        found = re.fullmatch(r"character\((\d+)\)|bpchar", self.source_type)
        return int(found[1] or 0) if found else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A source table. A partitioned table is one table, with the rows of all its partitions."""

    id: TableId
    schema: str
    """For MySQL: the database."""
    name: str
    columns: tuple[Column, ...]
    key: tuple[int, ...]
    """The primary key, as indexes into `columns`. Only a table with a `problem` may lack one."""
    problem: str = ""
    """Why it cannot be replicated, and what would help. Its changes may be missing."""
    version: str = ""
    """Opaque. With it the source tells, after a restart, whether a change of DDL keeps the rows."""


class Unchanged(Enum):
    """The type of UNCHANGED."""

    VALUE = 0


UNCHANGED: Final = Unchanged.VALUE
"""In place of a large value that an UPDATE left as it was. Never in a key."""

Key = tuple[str, ...]
Row = Sequence[str | Unchanged | None]
"""In the order of the columns of the table's last `Defined`."""


@dataclass(slots=True)
class Change:
    """An INSERT (no `old_key`), an UPDATE (both, also if the key stays) or a DELETE (no `row`)."""

    table: TableId
    old_key: Key | None
    row: Row | None


@dataclass(frozen=True, slots=True)
class Truncated:
    """All rows of a table are gone."""

    table: TableId


@dataclass(frozen=True, slots=True, kw_only=True)
class Defined:
    """A table's definition from here on. It may repeat the known one."""

    table: Table
    keeps_rows: bool
    """False if rows may have changed without a `Change`, so that the table must be copied again.

    True promises that columns with a known id have their values still, and others are NULL.
    """


@dataclass(frozen=True, slots=True)
class Dropped:
    """A table is gone."""

    table: TableId


@dataclass(frozen=True, slots=True, kw_only=True)
class Commit:
    """The end of a source transaction. One without changes reports progress of an idle source."""

    offset: int
    """The place after it in the source's log. It never decreases."""
    unix_s: float
    """When it committed; without changes, a time up to which all commits have been sent."""


Event = Change | Truncated | Defined | Dropped | Commit


@dataclass(frozen=True, slots=True, kw_only=True)
class Position:
    """Where a stream continues."""

    history: str
    """Offsets of different histories cannot be compared. A backtrack starts another."""
    offset: int


class TableState(StrEnum):
    """As in Redshift's `svv_integration_table_state`. Only a synced table can be queried."""

    SYNCED = "Synced"
    FAILED = "Failed"
    RESYNC_REQUIRED = "ResyncRequired"
    RESYNC_INITIATED = "ResyncInitiated"
    DELETED = "Deleted"
