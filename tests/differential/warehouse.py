"""Compares the warehouse's tables with the oracle's."""

from __future__ import annotations

import json
from collections import defaultdict
from contextlib import closing
from datetime import datetime
from decimal import Decimal

from boreal.engines import MYSQL, POSTGRES
from tests.differential.comparison import assert_same_contents
from tests.differential.scripts import DATABASE
from tests.e2e.zero_etl.replicated import StatementFailed, Warehouse
from tests.support.waiting import until

_PARSERS = {
    ("numeric", "decimal", "bigint", "int", "integer"): Decimal,
    ("double", "double precision", "float"): float,
    ("json", "jsonb"): lambda text: json.dumps(json.loads(text), sort_keys=True),
    ("timestamp with time zone", "timestamp", "datetime"): (
        lambda text: datetime.fromisoformat(text).replace(tzinfo=None)
    ),
    ("integer[]", "witnessed_number[]"): lambda text: text.strip("[]{}").replace(" ", "").lower(),
}
_BINARY = {"bytea", "blob"}
_PADDING = "pad"
"""The column that makes a table large. Its text could exceed the Data API's limit for a result."""
_DURATIONS = {"interval", "time"}
_SECONDS = {POSTGRES: "extract(epoch from {})", MYSQL: "time_to_sec({})", "warehouse": "epoch({})"}


def compare_warehouse(account, database, oracle, revision):
    """Once the journal has this revision there, each table that can be replicated is equal."""
    warehouse = Warehouse(account, database)
    schema = DATABASE if oracle.engine == MYSQL else "public"
    latest = f"select revision from {schema}.journal where id = 0"
    until(lambda: warehouse.attempt(latest) == [(revision,)], "the warehouse to catch up")
    tables = defaultdict(dict)
    for schema, table, column, kind in oracle.run_script("replicable-columns"):
        tables[schema, table][column] = kind
    with closing(oracle.connect()) as session:
        for table, kinds in tables.items():
            query = _query(table, kinds, "warehouse")
            expected = _parsed(session.rows(_query(table, kinds, oracle.engine)), kinds)
            found = _parsed(_once_copied(warehouse, query), kinds)
            assert_same_contents("the warehouse", {query: expected}, {query: found})


def _query(table, kinds, dialect):
    mark = "`" if dialect == MYSQL else '"'

    def quoted(name):
        return mark + name.replace(mark, 2 * mark) + mark

    def expression(column, kind):
        if kind in _DURATIONS:
            seconds = _SECONDS[dialect].format(quoted(column))
            return f"cast({seconds} as decimal(20, 0))"
        return f"md5({quoted(column)})" if kind in _BINARY or column == _PADDING else quoted(column)

    columns = ", ".join(expression(*each) for each in kinds.items())
    name = ".".join(map(quoted, table))
    if dialect == POSTGRES:  # with partitions, and without tables that inherit
        name += f" where coalesce(pg_partition_root(tableoid), tableoid) = '{name}'::regclass"
    return f"select {columns} from {name}"


def _parsed(rows, kinds):
    parsers = [
        next((parse for names, parse in _PARSERS.items() if kind in names), str)
        for kind in kinds.values()
    ]
    return [
        tuple(
            None if value is None else parse(str(value))
            for parse, value in zip(parsers, row, strict=True)
        )
        for row in rows
    ]


def _once_copied(warehouse, query):
    def attempt():
        try:
            return (warehouse.sql(query),)
        except StatementFailed as error:
            if "Resync" not in str(error) and "copied" not in str(error):
                raise AssertionError(f"{query}: {error}") from None
            return None

    return until(attempt, f"the table of {query}")[0]
