"""What a stream's database stores beside rows: its tables, their views, and replication's state.

A function that is given no database takes a connection whose default database is the stream's.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Final

from duckdb import DuckDBPyConnection

from boreal.engines.quoting import identifier
from boreal.errors import NewerFormat
from warehouse.errors import TableFailed
from warehouse.model import Column, Kind, Table, TableId
from warehouse.replica.names import HIDDEN_SCHEMA, fold, stored_name
from warehouse.replica.types import Scales

FORMAT: Final = 2
"""The version of the stored format. In format 1, the views showed char(n) with its padding."""

_FORMAT: Final = f"{HIDDEN_SCHEMA}.format"
_STATE: Final = f"{HIDDEN_SCHEMA}.state"
_TABLES: Final = f"{HIDDEN_SCHEMA}.tables"
_ROWS_PREFIX: Final = "rows_"


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredTable:
    """A replicated table's definition, and the hidden DuckDB table that stores its rows."""

    table: Table
    name: str = field(default_factory=lambda: _ROWS_PREFIX + uuid.uuid4().hex)
    """The name of the hidden table with the rows.

    It is never reused, so a load conflicts with nothing.
    """
    scales: Scales = field(default_factory=dict)
    is_published: bool = False

    @property
    def sql_name(self) -> str:
        """The hidden table's name with its schema."""
        return f"{HIDDEN_SCHEMA}.{self.name}"


Tables = Mapping[TableId, StoredTable]


def upgrade(connection: DuckDBPyConnection, database: str) -> None:
    """Upgrade a replicated database to the current format, even if no stream fills it any more."""
    with connection.cursor() as cursor:
        cursor.execute(f"USE {identifier(database)}.main")
        cursor.begin()
        if _hidden_tables(cursor) and _format(cursor) < FORMAT:
            prepare(cursor)
        cursor.commit()


def _format(connection: DuckDBPyConnection) -> int:
    [(number,)] = connection.execute(f"SELECT number FROM {_FORMAT}").fetchall()
    return int(number)


def _hidden_tables(connection: DuckDBPyConnection) -> set[str]:
    listed = connection.execute(
        "SELECT table_name FROM duckdb_tables() "
        "WHERE database_name = current_database() AND schema_name = ?",
        [HIDDEN_SCHEMA],
    )
    return {name for (name,) in listed.fetchall()}


def prepare(connection: DuckDBPyConnection) -> None:
    """Create the hidden schema, or update its format and drop what unfinished loads have left."""
    names = _hidden_tables(connection)
    if not names:
        connection.execute(
            f"CREATE SCHEMA {HIDDEN_SCHEMA};"
            f"CREATE TABLE {_FORMAT} AS SELECT {FORMAT} AS number;"
            f"CREATE TABLE {_STATE} (key VARCHAR, value VARCHAR);"
            f"CREATE TABLE {_TABLES} (key VARCHAR, value VARCHAR)"
        )
        return
    number = _format(connection)
    if number > FORMAT:
        raise NewerFormat(
            f"The warehouse's database has format {number}, and this release reads up to {FORMAT}. "
            "Upgrade Boreal."
        )
    tables = read_tables(connection)
    if number < FORMAT:
        write_tables(connection, tables, tables)
        connection.execute(f"DELETE FROM {_FORMAT}; INSERT INTO {_FORMAT} VALUES ({FORMAT})")
    for name in names - {stored.name for stored in tables.values()}:
        if name.startswith(_ROWS_PREFIX):
            connection.execute(f"DROP TABLE {HIDDEN_SCHEMA}.{name}")


def read_state(connection: DuckDBPyConnection) -> dict[str, str]:
    """Read the entries of replication's state that commits have stored."""
    return dict(connection.execute(f"SELECT key, value FROM {_STATE}").fetchall())


def write_state(connection: DuckDBPyConnection, entries: Mapping[str, str | None]) -> None:
    """Set entries of replication's state, or remove those whose value is None."""
    _write(connection, _STATE, entries)


def read_tables(connection: DuckDBPyConnection) -> dict[TableId, StoredTable]:
    """Read the database's list of replicated tables, whether published or only loaded."""
    rows = connection.execute(f"SELECT key, value FROM {_TABLES}").fetchall()
    return {key: _decode(value) for key, value in rows}


def read_published(
    connection: DuckDBPyConnection, database: str, schema: str, name: str
) -> Table | None:
    """The source table that a view of `database` shows."""
    rows = connection.execute(
        f"SELECT value FROM {identifier(database)}.{_TABLES} WHERE "
        "lower(json_extract_string(value, '$.table.name')) = lower(?)",
        [name],
    ).fetchall()
    published = (each.table for (text,) in rows if (each := _decode(text)).is_published)
    by_name = {(fold(each.schema), fold(each.name)): each for each in published}
    return by_name.get((fold(schema), fold(name)))


def write_tables(
    connection: DuckDBPyConnection, before: Tables, changed: Mapping[TableId, StoredTable | None]
) -> None:
    """Store the changed tables, and make the views match. Raises TableFailed if two names clash.

    All of a transaction's changes come at once, so that tables can swap their names.
    """
    old = [before[key] for key in changed if key in before and before[key].is_published]
    new = [stored for stored in changed.values() if stored and stored.is_published]
    kept = [stored for key, stored in before.items() if key not in changed and stored.is_published]
    # The table that has had a name keeps it.
    views = {(stored.table.id, _view(stored)) for stored in old}
    new.sort(key=lambda stored: (stored.table.id, _view(stored)) not in views)
    _check_distinct([stored.table for stored in kept + new])

    # Without the database's name, a schema that is named like any database would be ambiguous.
    [(name,)] = connection.execute("SELECT current_database()").fetchall()
    database = identifier(name)
    for stored in old:
        connection.execute(f"DROP VIEW {database}.{_view(stored)}")
    # DuckDB cannot drop a schema that is named like its database.
    in_use = {fold(stored.table.schema) for stored in kept + new} | {fold(name), "main", "public"}
    for schema in {fold(stored.table.schema) for stored in old} - in_use:
        connection.execute(f"DROP SCHEMA {database}.{identifier(schema)}")
    for stored in new:
        _create_view(connection, database, stored)
    entries = {str(key): _encode(stored) if stored else None for key, stored in changed.items()}
    _write(connection, _TABLES, entries)


def _check_distinct(tables: list[Table]) -> None:
    seen: dict[tuple[str, str], Table] = {}
    for table in tables:
        other = seen.setdefault((fold(table.schema), fold(table.name)), table)
        if other is not table:
            raise TableFailed(
                table.id,
                f"The table {identifier(other.schema)}.{identifier(other.name)} has the same "
                "name in the warehouse, which ignores case. Rename one of them.",
            )


def _view(stored: StoredTable) -> str:
    return f"{identifier(stored.table.schema)}.{identifier(stored.table.name)}"


def _shown(column: Column) -> str:
    """Return the SQL by which a view shows a column.

    A char(n) is shown without its padding, which comparisons and most functions ignore.
    """
    name = stored_name(column)
    return name if column.padded_length is None else f"rtrim({name}, ' ')"


def _create_view(connection: DuckDBPyConnection, database: str, stored: StoredTable) -> None:
    columns = ", ".join(
        f"{_shown(column)} AS {identifier(column.name)}" for column in stored.table.columns
    )
    connection.execute(
        f"CREATE SCHEMA IF NOT EXISTS {database}.{identifier(stored.table.schema)};"
        f"CREATE VIEW {database}.{_view(stored)} AS SELECT {columns} FROM {stored.sql_name}"
    )


def _write(connection: DuckDBPyConnection, name: str, entries: Mapping[str, str | None]) -> None:
    # Not an UPDATE: after one, DuckDB makes no checkpoint while an older query runs.
    if entries:
        connection.execute(f"DELETE FROM {name} WHERE key IN (SELECT unnest(?))", [list(entries)])
    present = {key: value for key, value in entries.items() if value is not None}
    if present:
        connection.execute(
            f"INSERT INTO {name} SELECT unnest(?), unnest(?)",
            [list(present), list(present.values())],
        )


def _encode(stored: StoredTable) -> str:
    return json.dumps(asdict(stored))


def _decode(text: str) -> StoredTable:
    fields = json.loads(text)
    table = fields["table"]
    columns = tuple(Column(**each | {"kind": Kind(each["kind"])}) for each in table["columns"])
    return StoredTable(
        table=Table(**table | {"columns": columns, "key": tuple(table["key"])}),
        name=fields["name"],
        scales={int(column): scale for column, scale in fields["scales"].items()},
        is_published=fields["is_published"],
    )
