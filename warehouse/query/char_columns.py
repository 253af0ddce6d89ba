"""The CHAR and VARCHAR columns of users' tables, and their sizes.

DuckDB stores both as a VARCHAR of any size, a CHAR without trailing blanks. The column's comment,
such as `char(8)`, has its type. A comment is transactional, and follows its column when that or the
table is renamed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from duckdb import DuckDBPyConnection
from sqlglot import exp

from warehouse.query import dialect
from warehouse.query.errors import StatementError, failing
from warehouse.query.inference import Field
from warehouse.query.sql_types import Family, SqlType
from warehouse.replica.names import fold


def read(cursor: DuckDBPyConnection, table: exp.Table) -> dict[str, SqlType]:
    """The types of a table's CHAR and VARCHAR columns, by name."""
    return {
        name: SqlType(Family.TEXT, max_bytes=int(found[2]))
        if found[1]
        else SqlType(Family.CHAR, int(found[2]))
        for name, _, comment in _columns(cursor, table)
        if (found := re.fullmatch(r"(var)?char\((\d+)\)", comment or ""))
    }


def stored(column: SqlType, value: str) -> str:
    """Return SQL for what a column stores of the expression `value`, which is evaluated once.

    Blanks beyond the column's size are cut off. Anything else there fails the statement.
    """
    trimmed, size = "rtrim(x, ' ')", column.max_bytes
    if column.family is Family.CHAR:
        fitting = f"WHEN length({trimmed}) <= {column.length} THEN {trimmed}"
        if not column.length:
            return f"rtrim(CAST({value} AS VARCHAR), ' ')"
    else:
        cut = f"left(x, length(x) - strlen(x) + {size})"
        fitting = f"WHEN strlen(x) <= {size} THEN x WHEN strlen({trimmed}) <= {size} THEN {cut}"
    checked = f"CASE {fitting} ELSE {failing(_too_long(column), 'x')} END"
    return f"list_transform([CAST({value} AS VARCHAR)], lambda x: {checked})[1]"


def stored_constant(column: SqlType, text: str) -> str:
    """Return what a column stores of a constant, like `stored`. Raises StatementError."""
    trimmed = text.rstrip(" ")
    if column.family is Family.CHAR and len(trimmed) <= (column.length or len(trimmed)):
        return trimmed
    if column.family is Family.TEXT and len(trimmed.encode()) <= column.max_bytes:
        return text.encode()[: column.max_bytes].decode()
    raise StatementError(_too_long(column))


def _too_long(column: SqlType) -> str:
    kind = "character" if column.family is Family.CHAR else "character varying"
    return f"value too long for type {kind}({column.length or column.max_bytes})"


def _comment(column: SqlType) -> str:
    if column.family is Family.CHAR:
        return f"char({column.length})"
    return f"varchar({column.max_bytes})" if column.max_bytes else ""


@contextmanager
def recording(
    cursor: DuckDBPyConnection, tree: exp.Expr, fields: Sequence[Field]
) -> Iterator[None]:
    """Record the sizes of the columns `fields`, which the enclosed statement creates."""
    if not any(_comment(each.type) for each in fields):
        yield
        return
    table = tree.this.find(exp.Table)
    before = [] if tree.args.get("replace") else _columns(cursor, table)  # for IF NOT EXISTS
    yield
    added = [each for each in _columns(cursor, table) if each not in before]
    named = {fold(each.name): each for each in reversed(fields)}
    for place, (name, kind, _) in enumerate(added):
        field = fields[place] if len(fields) == len(added) else named.get(fold(name), Field())
        if (comment := _comment(field.type)) and kind == "VARCHAR":
            column = dialect.generate(exp.column(name, table.name, table.db, table.catalog))
            cursor.execute(f"COMMENT ON COLUMN {column} IS '{comment}'")


def _columns(cursor: DuckDBPyConnection, table: exp.Table) -> list[tuple[str, str, str | None]]:
    rows = cursor.execute(
        "SELECT schema_name, table_name, column_name, data_type, comment FROM duckdb_columns() "
        "WHERE database_name = ? AND lower(table_name) = lower(?) ORDER BY column_index",
        [table.catalog, table.name],
    ).fetchall()
    wanted = fold(table.db), fold(table.name)
    return [row[2:] for row in rows if (fold(row[0]), fold(row[1])) == wanted]
