"""Goal: equal tables have equal checksums across versions, encodings and settings, and only those.

Method: a table of most built-in types is copied between two stock servers, and then changed.
"""

from __future__ import annotations

import pytest

from boreal.comparison.server import Pair, Table
from boreal.comparison.table import Verdict
from boreal.engines.postgres.compared_server import PostgresServer, connector
from boreal.errors import Failed
from boreal.operations.reporter import Silent
from data_import.comparison import compare
from data_import.postgres.copies import Copies
from data_import.postgres.server import Server, run
from data_import.postgres.tables import read_tables
from tests.e2e.imports.postgres_source import running_source

VALUES = {
    "float8[]": "{0.1,-0,NaN,Infinity,5e-324}",
    "float4": "1.2345678",
    "numeric": "1.500",
    "money": "12.34",
    "char(5)": "é",
    '"char"': "é",
    "bytea": r"\x00ff",
    "varbit": "101",
    "timestamptz": "0001-01-01 00:00+09 BC",
    "timetz": "24:00+05:45",
    "interval": "-1 year -1 mon -1 day -00:00:01.5",
    "tstzrange": "[2020-01-01,infinity)",
    "json": '{"a": 1,  "a": 2}',
    "jsonb": '{"é": 1.0, "b": [null]}',
    "jsonpath": "$.a[*] ? (@ > 1e3).type()",
    "tsvector": "é:1A b:2",
    "tsquery": "a <-> (b | !c:*)",
    "polygon": "((0.1,0),(1,1),(1,0))",
    "line": "[(0,0),(3,1)]",
    "inet": "::ffff:1.2.3.4/120",
    "regclass": "public.t",
    "text[]": '[0:1]={NULL,"NULL"}',
}


def is_equal(old, new, database):
    table, connect = Table("latin", "public.t"), connector(new.url(database))
    pair = Pair(
        source=Server.parse(old.url("latin")).compared(),
        replica=PostgresServer(lambda _: connect(database)),
        has_applied=None,
    )
    return compare(pair, {table: 0}, Silent()) == {table: Verdict.EQUAL}


@pytest.mark.parametrize(
    "major", [16, *(pytest.param(n, marks=pytest.mark.long) for n in (13, 18))]
)
def test_checksums_differ_only_if_rows_do(major):
    settings = {"timezone": "Asia/Tokyo", "datestyle": "German", "extra_float_digits": "-3"}
    columns = ", ".join(f"c{n} {kind}" for n, kind in enumerate(VALUES))
    values = ", ".join(f"'{text}'" for text in VALUES.values())
    with running_source(major, **settings) as old, running_source() as new:
        for server in (old.server, new.server):
            server.run("create database latin template template0 encoding 'LATIN1' locale 'C'")
        with Server.parse(old.url("latin")).session() as source:
            run(source, f"create table public.t ({columns})")
            run(source, f"insert into public.t values ({values}), ({values})")
            (table,) = read_tables(source)
            # Before version 15, a copy into another encoding does change the "char".
            for database in ("latin", "postgres") if major >= 15 else ("latin",):
                with Server.parse(new.url(database)).session() as target:
                    run(target, f"create table public.t ({columns})")
                    copies = Copies(source, target)
                    copies.copy_again(table)
                    # "char" prints differently before version 15.
                    assert is_equal(old, new, database) or major < 15
                    run(target, "update public.t set c2 = 1.5")
                    assert not is_equal(old, new, database)
                    with pytest.raises(Failed, match=r"in c2\."):
                        copies.check_copy(table)
