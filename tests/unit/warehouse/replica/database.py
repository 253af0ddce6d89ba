"""A target on a real DuckDB, locked down as a namespace's is, and short ways to describe tables."""

from __future__ import annotations

from pathlib import Path

import duckdb
import pyarrow as pa

from warehouse.model import Change, Column, Kind, Table, TableId
from warehouse.replica.target import DuckDbTarget


class Database:
    def __init__(self, path: Path | str = ":memory:", **settings: str) -> None:
        self.instance = duckdb.connect(
            config={"autoinstall_known_extensions": False, "autoload_known_extensions": False}
            | settings
        )
        self.instance.execute(
            f"ATTACH '{path}' AS stream; USE stream; SET GLOBAL TimeZone = 'UTC';"
            "SET GLOBAL integer_division = true; SET enable_external_access = false;"
            "SET lock_configuration = true"
        )
        self.target = DuckDbTarget(self.instance.cursor, "stream")

    def __enter__(self):
        return self

    def __exit__(self, *_) -> None:
        self.instance.close()

    def sql(self, text: str) -> list[tuple]:
        return self.instance.execute(text).fetchall()

    def load(self, table: Table, rows=()) -> None:
        with self.target.load(table) as add:
            if rows:
                add(batch_of(table, rows))

    def copy(self, table: Table, rows=()) -> None:
        self.load(table, rows)
        self.commit(lambda transaction: transaction.publish(table))

    def apply(self, table: Table, *changes: tuple) -> None:
        """Each change is an old key and a row."""
        self.commit(lambda it: it.apply(table, [Change(table.id, *each) for each in changes]))

    def commit(self, *steps) -> None:
        with self.target.begin() as transaction:
            for step in steps:
                step(transaction)
            transaction.commit({})

    def hidden_tables(self) -> int:
        return len(self.sql("FROM duckdb_tables() WHERE table_name LIKE 'rows%'"))


def column(number: int, name: str, kind: Kind = Kind.TEXT, **more) -> Column:
    return Column(id=number, name=name, kind=kind, **more)


def table_of(name: str, *columns: Column, schema: str = "public", key=(0,)) -> Table:
    """By default with an integer key `k` and a text `v`."""
    columns = columns or (column(1, "k", Kind.INTEGER), column(2, "v"))
    return Table(id=TableId(f"{schema}.{name}"), schema=schema, name=name, columns=columns, key=key)


def batch_of(table: Table, rows) -> pa.RecordBatch:
    arrays = [pa.array(values, pa.string()) for values in zip(*rows, strict=True)]
    return pa.record_batch(arrays, names=[each.name for each in table.columns])
