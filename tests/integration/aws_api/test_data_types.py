"""Goal: each type is converted as on AWS, and an unsupported one is refused by name.

Method: tables of expressions, run by a real PostgreSQL. Expected values are from AWS's
documentation and from recorded responses of Aurora PostgreSQL.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from tests.support.aws_api.data_client import DataClient, data_client, parameter
from tests.support.stock_postgres import StockPostgres, stock_postgres


@pytest.fixture(scope="module")
def server() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run(
            "CREATE TYPE mood AS ENUM ('glad', 'sad')",
            "CREATE TABLE orders (id bigserial, code varchar(12) NOT NULL, total numeric(12,4),"
            " created_at timestamptz, day date, key uuid, feeling mood, note text, doc jsonb,"
            ' "Big" int GENERATED ALWAYS AS IDENTITY, tags text[])',
            "INSERT INTO orders (code, total, created_at, day, key, feeling, note, doc) VALUES"
            " ('old', 1.5, '2026-03-31 23:00+00', '2026-03-31',"
            "  '11111111-2222-3333-4444-555555555555', 'glad', 'a', '{\"a\": 1}'),"
            " ('new', 2.5, '2026-04-02 01:00+02', '2026-04-02',"
            "  'aaaaaaaa-2222-3333-4444-555555555555', 'sad', 'b', '{\"a\": 2}')",
        )
        yield server


@pytest.fixture
async def client(server: StockPostgres) -> AsyncIterator[DataClient]:
    async with data_client(server) as client:
        yield client


@pytest.mark.parametrize(
    ("expression", "field"),
    [
        ("true", {"booleanValue": True}),
        ("false", {"booleanValue": False}),
        ("7::smallint", {"longValue": 7}),
        ("-7", {"longValue": -7}),
        ("9007199254740993", {"longValue": 9007199254740993}),
        ("1.5::real", {"doubleValue": 1.5}),
        ("0.1::float8", {"doubleValue": 0.1}),
        ("123.4500::numeric(12,4)", {"stringValue": "123.4500"}),
        ("'NaN'::numeric", {"stringValue": "NaN"}),
        ("'hé\n'", {"stringValue": "hé\n"}),
        ("'ab'::char(4)", {"stringValue": "ab  "}),
        ("'ab'::name", {"stringValue": "ab"}),
        ("NULL::int", {"isNull": True}),
        ("''", {"stringValue": ""}),
        ("'\\x0001ff'::bytea", {"blobValue": b"\x00\x01\xff"}),
        ("date '2026-09-11'", {"stringValue": "2026-09-11"}),
        ("time '04:05:06'", {"stringValue": "04:05:06"}),
        ("timestamp '2026-09-11 03:04:05'", {"stringValue": "2026-09-11 03:04:05"}),
        ("timestamp '2026-09-11 03:04:05.120'", {"stringValue": "2026-09-11 03:04:05.12"}),
        ("timestamptz '2026-09-11 03:04:05+02'", {"stringValue": "2026-09-11 01:04:05"}),
        ("timestamptz '0044-03-15 12:00+00 BC'", {"stringValue": "0044-03-15 12:00:00 BC"}),
        ("timestamptz 'infinity'", {"stringValue": "infinity"}),
        (
            "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::uuid",
            {"stringValue": "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"},
        ),
        ("'{ \"a b\" : [ 1, 1.10 ] }'::json", {"stringValue": '{"a b":[1,1.10]}'}),
        ('\'{"a b": "c, d"}\'::jsonb', {"stringValue": '{"a b":"c, d"}'}),
        ("'10.0.0.0/8'::cidr", {"stringValue": "10.0.0.0/8"}),
        ("'glad'::mood", {"stringValue": "glad"}),
        ("pg_advisory_unlock_all()", {"stringValue": ""}),
        ("ARRAY[1,NULL,3]", {"arrayValue": {"longValues": [1, None, 3]}}),
        ("ARRAY[NULL,true]", {"arrayValue": {"booleanValues": [None, True]}}),
        ("ARRAY[NULL::float8]", {"arrayValue": {"doubleValues": [None]}}),
        ("ARRAY[[NULL::int]]", {"arrayValue": {"arrayValues": [{"longValues": [None]}]}}),
        ("int4range(1, 5)", {"stringValue": "[1,5)"}),
        ("'empty'::daterange", {"stringValue": "empty"}),
        ("tstzrange('2026-01-01 01:00+01', NULL)", {"stringValue": '["2026-01-01 00:00:00+00",)'}),
        ("'{[1,2),[4,5)}'::int8multirange", {"stringValue": "{[1,2),[4,5)}"}),
        ("ARRAY[numrange(1, 2), NULL]", {"arrayValue": {"stringValues": ["[1,2)", None]}}),
        ("ARRAY['glad'::mood]", {"arrayValue": {"stringValues": ["glad"]}}),
        ("ARRAY['[1, 2]'::jsonb]", {"arrayValue": {"stringValues": ["[1,2]"]}}),
        ("ARRAY[true,false]", {"arrayValue": {"booleanValues": [True, False]}}),
        ("ARRAY[0.5::float8]", {"arrayValue": {"doubleValues": [0.5]}}),
        ("ARRAY[0.50]", {"arrayValue": {"stringValues": ["0.50"]}}),
        ("'{}'::int[]", {"arrayValue": {"longValues": []}}),
        ("'[0:1]={1,2}'::int[]", {"arrayValue": {"longValues": [1, 2]}}),
        (
            r"""ARRAY['a b', '{,}', 'NULL', NULL, '', 'q"\']""",
            {"arrayValue": {"stringValues": ["a b", "{,}", "NULL", None, "", 'q"\\']}},
        ),
        (
            "ARRAY[[1,2],[3,4]]",
            {"arrayValue": {"arrayValues": [{"longValues": [1, 2]}, {"longValues": [3, 4]}]}},
        ),
        ("ARRAY[B'1', B'0']", {"arrayValue": {"booleanValues": [True, False]}}),
        (
            "ARRAY[timestamptz '2026-01-01 00:00+01']",
            {"arrayValue": {"stringValues": ["2025-12-31 23:00:00"]}},
        ),
    ],
)
async def test_results(client: DataClient, expression: str, field: dict[str, Any]) -> None:
    answer = await client.execute(f"SELECT {expression}")
    assert answer == {"records": [[field]], "numberOfRecordsUpdated": 0}


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("interval '1 day'", "The result contains the unsupported data type INTERVAL."),
        ("point '(1,2)'", "The result contains the unsupported data type POINT."),
        ("ARRAY['a'::bytea]", "The result contains the unsupported data type _BYTEA."),
        ("1::money", "The result contains the unsupported data type MONEY."),
        ("ROW(1,2)", "The result contains the unsupported data type RECORD."),
        ("'r'::\"char\"", 'The result contains the unsupported data type "CHAR".'),
        ("'int4'::regtype", "The result contains the unsupported data type regtype."),
        ("'NaN'::float8", "NaN and Infinity values are not supported"),
        ("ARRAY['-inf'::real]", "NaN and Infinity values are not supported"),
    ],
)
async def test_results_that_have_no_place(
    client: DataClient, expression: str, message: str
) -> None:
    assert await client.refusal(f"SELECT {expression}") == ("UnsupportedResultException", message)


@pytest.mark.parametrize(
    ("expression", "options", "field"),
    [
        ("5::int8", {"longReturnType": "STRING"}, {"stringValue": "5"}),
        ("5::int8", {"longReturnType": "LONG"}, {"longValue": 5}),
        ("5.5", {"decimalReturnType": "STRING"}, {"stringValue": "5.5"}),
        ("5.5", {"decimalReturnType": "DOUBLE_OR_LONG"}, {"doubleValue": 5.5}),
        ("-5::numeric", {"decimalReturnType": "DOUBLE_OR_LONG"}, {"longValue": -5}),
        ("1e20::numeric", {"decimalReturnType": "DOUBLE_OR_LONG"}, {"doubleValue": 1e20}),
    ],
)
async def test_result_set_options(
    client: DataClient, expression: str, options: dict[str, str], field: dict[str, Any]
) -> None:
    answer = await client.execute(f"SELECT {expression}", resultSetOptions=options)
    assert answer["records"] == [[field]]


@pytest.mark.parametrize(
    ("expression", "given", "expected"),
    [
        (":a", parameter("a", "x"), "x"),
        (":1", parameter("1", "x"), "x"),
        ("(ARRAY[7,8])[:1]", parameter("1", 2), 8),
        (":a", parameter("a", None), None),
        (":a", parameter("a", 5), 5),
        (":a", parameter("a", 2.5), 2.5),
        (":a", parameter("a", True), True),
        (":a", parameter("a", b"\0\xff"), b"\0\xff"),
        ("pg_typeof(:a)::text", parameter("a", 5), "bigint"),
        ("pg_typeof(:a)::text", parameter("a", 5.0), "double precision"),
        ("pg_typeof(:a)::text", parameter("a", "x"), "text"),
        ("pg_typeof(:a)::text", parameter("a", "2026-01-01", "DATE"), "date"),
        ("pg_typeof(:a)::text", parameter("a", "1.5", "DECIMAL"), "numeric"),
        ("pg_typeof(:a)::text", parameter("a", "{}", "JSON"), "jsonb"),
        ("pg_typeof(:a)::text", parameter("a", "10:00", "TIME"), "time without time zone"),
        ("pg_typeof(:a)::text", parameter("a", 5, "UUID"), "bigint"),
        (":a", parameter("a", "2026-01-01 10:00:00.5", "TIMESTAMP"), "2026-01-01 10:00:00.5"),
        (":a::int + 1", parameter("a", "41"), 42),
        (":a || 'b'", parameter("a", "a"), "ab"),
        (":a || :a", parameter("a", "a"), "aa"),
        ("concat(:a, 'b')", parameter("a", "a"), "ab"),
        (":a IS NULL", parameter("a", None), True),
        ("5 = ANY (:a)", parameter("a", "{4,5}"), True),
        ("count(*) FROM orders WHERE created_at > :a", parameter("a", "2026-04-01"), 1),
        ("count(*) FROM orders WHERE day <= :a", parameter("a", "2026-04-01"), 1),
        ("count(*) FROM orders WHERE total = :a", parameter("a", "2.5"), 1),
        ("count(*) FROM orders WHERE feeling = :a", parameter("a", "sad"), 1),
        ("count(*) FROM orders WHERE doc @> :a", parameter("a", '{"a": 1}'), 1),
        ("count(*) FROM orders WHERE doc @> :a", parameter("a", '{"a": 1}', "JSON"), 1),
        ("count(*) FROM orders WHERE id = :a", parameter("a", 1), 1),
        ("count(*) FROM orders WHERE (:a IS NULL OR day > :a)", parameter("a", "2026-04-01"), 1),
        (
            "count(*) FROM orders WHERE key = :a",
            parameter("a", "11111111-2222-3333-4444-555555555555"),
            1,
        ),
    ],
)
async def test_parameters(
    client: DataClient, expression: str, given: dict[str, Any], expected: object
) -> None:
    assert await client.row(f"SELECT {expression}", given) == [expected]


@pytest.mark.parametrize("in_transaction", [False, True])
async def test_one_value_for_columns_of_several_types(
    client: DataClient, in_transaction: bool
) -> None:
    """A retry for type inference does not abort the transaction."""
    options = {"transactionId": await client.begin()} if in_transaction else {}
    insert = "INSERT INTO orders (code, note, created_at) VALUES (:a, concat(:a, '!'), :b)"
    values = [parameter("a", "x"), parameter("b", "2020-01-01")]
    for sql in (insert, insert.replace("concat(:a, '!')", ":a")):
        answer = await client.execute(sql, *values, **options)
        assert answer == {"numberOfRecordsUpdated": 1, "generatedFields": []}
    deleted = await client.execute("DELETE FROM orders WHERE code = 'x'", **options)
    assert deleted["numberOfRecordsUpdated"] == 2


@pytest.mark.parametrize(
    ("field", "code", "message"),
    [
        ({"arrayValue": {"longValues": [1]}}, "ValidationException", "Array parameters are not"),
        ({}, "BadRequestException", "Parameter a must have exactly one value"),
        ({"longValue": 1, "stringValue": "1"}, "BadRequestException", "Parameter a must have"),
        ({"stringValue": "a\0b"}, "DatabaseErrorException", "ERROR: invalid byte sequence"),
        ({"stringValue": "\ud800"}, "DatabaseErrorException", "ERROR: invalid byte sequence"),
    ],
)
async def test_values_that_are_refused(
    client: DataClient, field: dict[str, Any], code: str, message: str
) -> None:
    got_code, got_message = await client.refusal("SELECT :a", parameter("a", field))
    assert (got_code, got_message[: len(message)]) == (code, message)


async def test_metadata_is_of_the_table(client: DataClient) -> None:
    sql = 'SELECT id, code AS c, total, created_at, tags, "Big", 1 + 1 FROM orders'
    answer = await client.execute(sql, includeResultMetadata=True)
    columns = answer["columnMetadata"]
    shown = ("label", "type", "typeName", "tableName", "nullable", "precision", "scale")
    assert [tuple(column[name] for name in shown) for column in columns] == [
        ("id", -5, "bigserial", "orders", 0, 19, 0),
        ("c", 12, "varchar", "orders", 0, 12, 0),
        ("total", 2, "numeric", "orders", 1, 12, 4),
        ("created_at", 93, "timestamptz", "orders", 1, 35, 6),
        ("tags", 2003, "_text", "orders", 1, 2147483647, 0),
        ("Big", 4, "serial", "orders", 0, 10, 0),
        ("?column?", 4, "int4", "", 1, 10, 0),
    ]
    assert [column["schemaName"] for column in columns] == ["public"] * 6 + [""]
    assert [column["isAutoIncrement"] for column in columns] == [True, *[False] * 4, True, False]
    assert [column["arrayBaseColumnType"] for column in columns] == [0, 0, 0, 0, 12, 0, 0]
    assert [column["isSigned"] for column in columns] == [
        True,
        False,
        True,
        False,
        False,
        True,
        True,
    ]


async def test_json_is_one_text_without_metadata(client: DataClient) -> None:
    sql = """SELECT 1 AS a, 0.50 AS b, 'é"' AS c, NULL AS d, true AS e, '\\x00ff'::bytea AS f,
      ARRAY[[1],[2]] AS g, 'NaN'::float8 AS h, 10::float8 AS i"""
    answer = await client.execute(sql, formatRecordsAs="JSON", includeResultMetadata=True)
    assert answer == {
        "numberOfRecordsUpdated": 0,
        "formattedRecords": '[{"a":1,"b":"0.50","c":"é\\"","d":null,"e":true,"f":"AP8=",'
        '"g":[[1],[2]],"h":"NaN","i":10.0}]',
    }
    empty = await client.execute("SELECT 1 WHERE false", formatRecordsAs="JSON")
    assert json.loads(empty["formattedRecords"]) == []
    code, _ = await client.refusal("SELECT 1 AS a, 2 AS a", formatRecordsAs="JSON")
    assert code == "BadRequestException"


async def test_in_strict_mode_a_string_is_text(server: StockPostgres) -> None:
    key = "11111111-2222-3333-4444-555555555555"
    sql = "SELECT count(*) FROM orders WHERE key = :a"
    async with data_client(server, strict=True) as client:
        code, message = await client.refusal(sql, parameter("a", key))
        assert code == "DatabaseErrorException"
        assert message.startswith("ERROR: operator does not exist: uuid = text; Hint: ")
        assert "boreal.like_aurora=0" in message
        assert message.endswith("; SQLState: 42883")
        for other in ("SELECT missing(:a::int)", "SELECT key = 'a'::text FROM orders"):
            assert "Hint" not in (await client.refusal(other, parameter("a", key)))[1]
        assert await client.row(sql, parameter("a", key, "UUID")) == [1]
        assert await client.row(f"{sql}::uuid", parameter("a", key)) == [1]
        assert await client.row(sql, parameter("a", None)) == [0]
