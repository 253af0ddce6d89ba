"""Goal: every type's edge values come out of the Data API as the source has them, or fail a table.

Method: a table has a column of each type. Its rows arrive once by the copy and once by the log.
The source itself reads each value that the warehouse returns, and compares it with its own. Each
value that cannot be held has a table of its own.
"""

from __future__ import annotations

import json
import struct
from itertools import zip_longest

import pytest

from tests.e2e.zero_etl.replicated import StatementFailed, replicated

POSTGRES = {
    "boolean": ["t", "f"],
    "smallint": ["-32768", "32767"],
    "integer": ["-2147483648"],
    "bigint": ["-9223372036854775808", "9223372036854775807"],
    "oid": ["4294967295"],
    "real": ["0.1", "1e-45", "3.4028235e38", "-0", "NaN"],
    "float8": ["0.30000000000000004", "5e-324", "-0", "NaN", "-Infinity"],
    "numeric(38,10)": ["-" + "9" * 28 + "." + "9" * 10, "0"],
    "numeric(2,-3)": ["99000"],
    "numeric(3,5)": ["0.00999"],
    "numeric(78,0)": ["9" * 38],
    "numeric": ["12.50", "0." + "3" * 20, "-" + "9" * 18],
    "money": ["-92233720368547758.08"],
    "text": ["", "NULL", "\\N", "tab\t line\n\r 'single' \"double\" \\ é 😀", "x" * 100_000],
    "char(4)": ["a"],
    "bytea": ["\\x", "\\x00ff5c"],
    "date": ["4714-11-24 BC", "0001-01-01", "5874897-12-31", "infinity", "-infinity"],
    "time": ["00:00:00", "23:59:59.999999", "24:00:00"],
    "timetz": ["01:02:03+05:45"],
    "timestamp": ["0044-03-15 12:00:00.5 BC", "294247-01-10 04:00:54.775806", "-infinity"],
    "timestamptz": ["2024-03-31 02:30:00.000001+05:45", "1500-01-01 00:00+00", "infinity"],
    "interval": ["0", "-1 year -2 mons +3 days -04:05:06.5", "2562047788:00:54.775807", "1 mon"],
    "uuid": ["ffffffff-9c0b-4ef8-bb6d-6bb9bd380a11"],
    "json": [' {"a":1,  "a":1.10} ', "1e999", '"\\u0000\\ud83d\\ude00"', "null"],
    "jsonb": ['{"b": [1.000000000000000000000001, null], "a": "é"}'],
    "mood": ["so so"],
    "positive": ["1.25"],
    "pair": ['(1,"a b")'],
    "inet": ["2001:db8::1/64"],
    "varbit": ["0101"],
    "int4range": ["[1,5)", "empty"],
    "point": ["(1.5,-2)"],
    "box[]": ["{(1,1),(0,0);(2,2),(1,1)}"],
    "bigint[]": ["{}", "{9223372036854775807,NULL}"],
    "numeric[]": ["{0.25,123456789012345678901234567890.5}"],
    "text[]": ['{"",NULL,"NULL","a,b","{\\"\\\\}"," é "}'],
    "timestamptz[]": ['{"2020-01-01 00:00:00.5+02",infinity}'],
    "mood[]": ['{"so so",good}'],
}
POSTGRES_UNFIT = [
    ("numeric(5,2)", "NaN", "finite"),
    ("numeric", "1" * 39, "38 digits"),
    ("timestamp", "294276-12-31 23:59:59", "294247"),
    ("json", '"\\ud800"', "surrogate"),
    ("int[]", "{{1},{2}}", "one dimension"),
    ("int[]", "[0:1]={1,2}", "index 1"),
]
MYSQL = {
    "boolean": ["1", "-128"],
    "smallint unsigned": ["65535"],
    "mediumint": ["-8388608"],
    "int(8) zerofill": ["4294967295", "7"],
    "bigint": ["-9223372036854775808"],
    "bigint unsigned": ["18446744073709551615"],
    "bit(8)": ["A"],
    "year": ["0000", "2155"],
    "float": ["0.1", "1.2345678", "1.4e-45"],
    "double": ["0.30000000000000004", "1.7976931348623157e308", "5e-324"],
    "decimal(9,9)": ["-0.123456789"],
    "decimal(65,30)": ["12.5", "-" + "9" * 30 + ".00000001"],
    "date": ["0001-01-01", "9999-12-31"],
    "datetime(6)": ["1000-01-01 00:00:00.000001"],
    "timestamp(3)": ["2038-01-19 03:14:07.5"],
    "time(6)": ["-838:59:59", "-00:00:00.000001"],
    "char(4)": ["a", ""],
    "varchar(9) charset latin1": ["€é"],
    "mediumtext": ["a\0b 'single' \\ 😀", "x" * 100_000],
    "binary(4)": ["a"],
    "blob": ["", "\0é"],
    "enum('b','é')": ["é"],
    "set('z','a')": ["a,z", ""],
    "json": ['{"b": [1.5, null], "aa": 18446744073709551615}', "null"],
}
MYSQL_UNFIT = [
    ("decimal(65,0)", "1" * 39, "38 digits"),
    ("date", "0000-00-00", "zero year"),
    ("datetime", "2020-00-01 00:00:00", "zero year, month or day"),
]


def replicate(account, source, name, cursor, types, unfit):
    """For each value: its type, column and row, and what the warehouse returns for it."""

    def insert(first_id):
        for number, row in enumerate([*zip_longest(*types.values()), [None] * len(types)]):
            marks = ", ".join(["%s"] * len(row))
            cursor.execute(f"insert into every values ({first_id + number}, {marks})", row)

    columns = ", ".join(f"c{number} {type_name}" for number, type_name in enumerate(types))
    cursor.execute(f"create table every (id int primary key, {columns})")
    insert(0)
    for number, (type_name, text, _) in enumerate(unfit):
        cursor.execute(f"create table unfit{number} (id int primary key, v {type_name})")
        if number % 2:
            cursor.execute(f"insert into unfit{number} values (1, %s)", [text])

    with replicated(account, source, name) as copy:
        copy.catch_up()
        insert(100)
        cursor.execute("update every set id = id + 1000")  # the long text stays unchanged
        for number, (_, text, _) in enumerate(unfit):
            cursor.execute(f"insert into unfit{number} values (2, %s)", [text])
        copy.catch_up()

        states = copy.tables()
        assert states["every"][0] == "Synced", states["every"]
        for number, (_, text, reason) in enumerate(unfit):
            state, given = states[f"unfit{number}"]
            assert state == "Failed"
            assert all(part in given for part in ('Column "v"', repr(text), reason)), given
        with pytest.raises(StatementFailed, match=unfit[0][2]):
            copy.sql(f"select * from {copy.schema}.unfit0")
        rows = copy.sql(f"select * from {copy.schema}.every order by id")
    assert [row[:1] for row in rows] == list(source.query("select id from every order by id"))
    return [
        (type_name, f"c{number}", row[0], row[number + 1])
        for row in rows
        for number, type_name in enumerate(types)
    ]


def test_postgres(account, postgres):
    with postgres.connect() as connection, connection.cursor() as cursor:
        cursor.execute(
            "create type mood as enum ('good', 'so so'); create type pair as (a int, b text);"
            "create domain positive as numeric(5,2) check (value > 0)"
        )

        def is_equal(type_name, column, row_id, value):
            if type_name.endswith("[]") and type_name != "box[]" and value is not None:
                value = json.loads(value, parse_int=str, parse_float=str)
            elif not isinstance(value, bytes | None):
                value = str(value)
            # Text tells -0 from 0 and a month from 30 days. A numeric may gain or lose zeros.
            cast = "" if type_name.startswith("numeric") else "::text"
            same = f"{column}{cast} is not distinct from %s::{type_name}{cast}"
            cursor.execute(f"select {same} from every where id = {row_id}", [value])
            return cursor.fetchone()[0]

        found = replicate(account, postgres, "postgres-types", cursor, POSTGRES, POSTGRES_UNFIT)
        assert [each for each in found if not is_equal(*each)] == []


def test_mysql(account, mysql):
    with mysql.connect() as connection, connection.cursor() as cursor:
        cursor.execute("set sql_mode = '', time_zone = '+00:00'")

        def is_equal(type_name, column, row_id, value):
            same = f"{column} <=> %s"
            if value is None:
                pass
            elif type_name == "float":
                [value] = struct.unpack("f", struct.pack("f", value))
            elif type_name.startswith(("decimal", "bigint")):
                same = f"{column} = cast(%s as decimal(65,30))"
            elif type_name.startswith("time("):
                same = f"{column} = cast(%s as time(6))"
            elif type_name.startswith("timestamp"):
                value += ":00"
            elif isinstance(value, str) and not type_name.startswith("date"):
                same = f"cast({column} as char) = %s collate utf8mb4_0900_bin"
            cursor.execute(f"select {same} from every where id = {row_id}", [value])
            return cursor.fetchone()[0]

        found = replicate(account, mysql, "mysql-types", cursor, MYSQL, MYSQL_UNFIT)
        assert [each for each in found if not is_equal(*each)] == []
