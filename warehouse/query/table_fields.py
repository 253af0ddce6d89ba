"""The columns of the tables that a statement names, as its transaction sees them."""

from __future__ import annotations

from collections.abc import Sequence

from duckdb import DuckDBPyConnection
from sqlglot import exp

from warehouse.query import dialect
from warehouse.query.databases import Databases
from warehouse.query.inference import Field
from warehouse.query.sql_types import Family, SqlType, family_named
from warehouse.replica.catalog import read_published


class TableFields:
    """A `FieldsOf` for one statement. A missing table raises DuckDB's error."""

    def __init__(self, cursor: DuckDBPyConnection, databases: Databases) -> None:
        self._cursor = cursor
        self._replicated = {each.alias for each in databases.all if each.integration}
        self._known: dict[str, Sequence[Field]] = {}

    def __call__(self, table: exp.Table) -> Sequence[Field]:
        """The columns of a resolved table or view."""
        name = dialect.generate(exp.table_(table.name, table.db, table.catalog))
        if name not in self._known:
            described = self._cursor.execute(f"DESCRIBE FROM {name}").fetchall()
            padded = self._padded(table) if any(x[1] == "VARCHAR" for x in described) else {}
            self._known[name] = [
                Field(column, padded.get(column) or SqlType(family_named(type_name)))
                for column, type_name, *_ in described
            ]
        return self._known[name]

    def _padded(self, table: exp.Table) -> dict[str, SqlType]:
        if table.catalog not in self._replicated:
            return {}
        source = read_published(self._cursor, table.catalog, table.db, table.name)
        return {
            column.name: SqlType(Family.CHAR, column.padded_length)
            for column in (source.columns if source else ())
            if column.padded_length is not None
        }
