"""DuckDB's rules for names."""

from __future__ import annotations

from typing import Final

from boreal.engines.quoting import identifier
from warehouse.errors import TableFailed
from warehouse.model import Column, Table

HIDDEN_SCHEMA: Final = "_boreal"
_RESERVED_SCHEMAS: Final = frozenset({HIDDEN_SCHEMA, "information_schema", "pg_catalog"})


def fold(name: str) -> str:
    """Lower-case a name's ASCII letters, so that names which DuckDB treats as the same are
    equal.
    """
    return name.encode().lower().decode()


def is_hidden(schema: str, _table: str = "") -> bool:
    """Whether a schema is the internal one, which users must not see."""
    return fold(schema) == HIDDEN_SCHEMA


def stored_name(column: Column) -> str:
    """Return a column's generated name in the hidden table that stores the rows."""
    return f"c{column.id}"


def check_names(table: Table) -> None:
    """Raise TableFailed if a table's schema name is reserved, or two columns differ only in
    case.
    """
    if fold(table.schema) in _RESERVED_SCHEMAS:
        raise TableFailed(
            table.id,
            f"The warehouse reserves the schema name {identifier(table.schema)}. "
            "Rename the schema.",
        )
    seen: dict[str, str] = {}
    for column in table.columns:
        other = seen.setdefault(fold(column.name), column.name)
        if other != column.name:
            raise TableFailed(
                table.id,
                f"The columns {identifier(other)} and {identifier(column.name)} differ only in "
                "case, which the warehouse ignores. Rename one of them.",
            )
