"""Goal: a value arrives exactly, or fails its table with a reason.

Method: edge values of each type are loaded and applied as text, and read back as DuckDB prints
them once they are in its file. The parsers also get seeded random values and damaged ones.
"""

from __future__ import annotations

import contextlib
import random
import struct
from decimal import Decimal

import pyarrow as pa
import pytest

from tests.unit.warehouse.replica.database import Database, column, table_of
from warehouse.errors import TableFailed
from warehouse.model import UNCHANGED, Kind
from warehouse.replica import literals
from warehouse.replica.conversion import convert, needed_scale

UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"


def typed(kind, precision=None, scale=None, *, is_array=False):
    return column(2, "v", kind, precision=precision, scale=scale, is_array=is_array)


def table_with(value_column):
    return table_of("t", column(1, "k", Kind.INTEGER), value_column)


# A column, its type in DuckDB, and values. A pair has DuckDB's spelling second.
EXACT = [
    (typed(Kind.BOOLEAN), "BOOLEAN", [("t", "true"), ("f", "false")]),
    (typed(Kind.SMALLINT), "SMALLINT", ["-32768", "32767"]),
    (typed(Kind.BIGINT), "BIGINT", ["-9223372036854775808", "9223372036854775807"]),
    (typed(Kind.REAL), "FLOAT", ["0.1", "1e-45", "3.4028235e+38", ("-Infinity", "-inf")]),
    (typed(Kind.DOUBLE), "DOUBLE", ["5e-324", "0.30000000000000004", ("NaN", "nan")]),
    (typed(Kind.DOUBLE), "DOUBLE", [("0", "0.0"), ("-0", "-0.0"), ("0", "0.0")]),
    (typed(Kind.DECIMAL, 5, 2), "DECIMAL(5,2)", ["-999.99", "0.00", "100.10"]),
    (typed(Kind.DECIMAL, 2, -3), "DECIMAL(5,0)", ["99000", "0"]),
    (typed(Kind.DECIMAL, 3, 5), "DECIMAL(5,5)", [("0.00999", ".00999")]),
    (typed(Kind.DECIMAL), "DECIMAL(38,0)", ["9" * 38, "-" + "9" * 38, ("10.00", "10")]),
    (typed(Kind.DECIMAL), "DECIMAL(38,20)", ["0." + "3" * 20, ("12", "12." + "0" * 20)]),
    (typed(Kind.DECIMAL, 65, 30), "DECIMAL(38,1)", [("9" * 30 + ".5" + "0" * 29, "9" * 30 + ".5")]),
    (typed(Kind.TEXT), "VARCHAR", ["", "a\0b", "ü'\"\\\n😀", "NULL"]),
    (typed(Kind.BINARY), "BLOB", [("\\x", ""), ("\\x00ff41", "\\x00\\xFFA")]),
    (typed(Kind.DATE), "DATE", ["0001-01-01", "9999-12-31"]),
    (
        typed(Kind.DATE),
        "DATE",
        ["infinity", "-infinity", "5874897-12-31", ("4714-11-24 BC", "4714-11-24 (BC)")],
    ),
    (typed(Kind.TIME), "TIME", ["00:00:00", "23:59:59.999999"]),
    (typed(Kind.TIME), "TIME", ["24:00:00", "01:02:03.5"]),
    (typed(Kind.TIMESTAMP), "TIMESTAMP", ["1969-12-31 23:59:59.999999", "0001-01-01 00:00:00"]),
    (
        typed(Kind.TIMESTAMP),
        "TIMESTAMP",
        [
            "-infinity",
            "294247-01-10 04:00:54.775806",
            ("0001-02-29 12:00:00.25 BC", "0001-02-29 (BC) 12:00:00.25"),
        ],
    ),
    (typed(Kind.TIMESTAMPTZ), "TIMESTAMP WITH TIME ZONE", ["2024-03-31 01:30:00.000001+00"]),
    (typed(Kind.TIMESTAMPTZ), "TIMESTAMP WITH TIME ZONE", ["infinity", "12345-01-01 00:00:00+00"]),
    (
        typed(Kind.INTERVAL),
        "INTERVAL",
        [
            "00:00:00",
            "1 day",
            "-00:00:00.000001",
            "2562047788:00:54.775807",
            ("-1 years -2 mons +3 days -04:05:06.5", "-1 year -2 months 3 days -04:05:06.5"),
            ("-178956970 years -8 mons", "-178956970 years -8 months"),
        ],
    ),
    (typed(Kind.UUID), "UUID", [UUID]),
    (
        typed(Kind.JSON),
        "JSON",
        [' {"a":1,  "a":1.10} ', "1e999", "null", '"\\u0000"', '"\\ud83d\\ude00"', '"\\\\ud800"'],
    ),
    (typed(Kind.INTEGER, is_array=True), "INTEGER[]", [("{}", "[]"), ("{1,NULL}", "[1, NULL]")]),
    (typed(Kind.DECIMAL, is_array=True), "DECIMAL(38,2)[]", [("{1,0.25}", "[1.00, 0.25]")]),
    (typed(Kind.BINARY, is_array=True), "BLOB[]", [('{"\\\\x41"}', "[A]")]),
    (typed(Kind.INTERVAL, is_array=True), "INTERVAL[]", [('{"1 mon",NULL}', "[1 month, NULL]")]),
    (typed(Kind.UUID, is_array=True), "UUID[]", [(f"{{{UUID}}}", f"[{UUID}]")]),
    (typed(Kind.JSON, is_array=True), "JSON[]", [('{"{\\"a\\": 1}",2}', '[{"a": 1}, 2]')]),
]


@pytest.fixture(scope="module")
def on_disk(tmp_path_factory):
    with Database(tmp_path_factory.mktemp("values") / "stream.duckdb") as opened:
        yield opened


@pytest.mark.parametrize(("value_column", "type_name", "values"), EXACT, ids=[e[1] for e in EXACT])
def test_values_arrive_exactly(on_disk, value_column, type_name, values):
    pairs = [each if isinstance(each, tuple) else (each, each) for each in [*values, None]]
    table = table_with(value_column)
    on_disk.copy(table, [(str(k), text) for k, (text, _) in enumerate(pairs)])
    on_disk.apply(table, *[(None, (str(100 + k), text)) for k, (text, _) in enumerate(pairs)])
    on_disk.sql("CHECKPOINT")
    assert on_disk.sql("SELECT typeof(v), v::VARCHAR FROM public.t ORDER BY k") == 2 * [
        (type_name, printed) for _, printed in pairs
    ]


@pytest.mark.parametrize(
    ("value_column", "text", "reason"),
    [
        (typed(Kind.INTEGER), "2147483648", "not a number of that type"),
        (typed(Kind.BOOLEAN), "2", "not a boolean"),
        (typed(Kind.DECIMAL, 5, 2), "NaN", "finite"),
        (typed(Kind.DECIMAL, 5, 2), "1.005", "does not fit DECIMAL(5,2)"),
        (typed(Kind.DECIMAL, 38, 38), "4", "does not fit"),
        (typed(Kind.DECIMAL), "-Infinity", "finite"),
        (typed(Kind.DECIMAL), str(2**128 + 5), "38 digits"),
        (typed(Kind.DECIMAL), "0." + "0" * 60 + "1", "38 digits"),
        (typed(Kind.DECIMAL), "1" * 19 + "." + "3" * 20, "need 20 of them"),
        (typed(Kind.DATE), "0000-00-00", "zero year"),
        (typed(Kind.DATE), "0000-01-01", "zero year"),
        (typed(Kind.DATE), "2020-02-30", "range"),
        (typed(Kind.TIME), "838:59:59", "not a time of day"),
        (typed(Kind.TIMESTAMP), "2020-00-00 00:00:00", "zero year, month or day"),
        (typed(Kind.TIMESTAMP), "294247-01-10 04:00:54.775807", "end on"),
        (typed(Kind.TIMESTAMP), "2020-01-01 00:00:00.1234567", "not a timestamp"),
        (typed(Kind.INTERVAL), "infinity", "infinite"),
        (typed(Kind.INTERVAL), "-2562047788:00:54.775808", "range"),
        (typed(Kind.JSON), '["\\ud800"]', "surrogate"),
        (typed(Kind.INTEGER, is_array=True), "{{1},{2}}", "one dimension"),
        (typed(Kind.INTEGER, is_array=True), "[0:1]={1,2}", "index 1"),
    ],
)
def test_a_value_that_does_not_fit_is_named(on_disk, value_column, text, reason):
    table = table_with(value_column)
    with pytest.raises(TableFailed) as failure:
        on_disk.load(table, [("1", None), ("2", text), ("3", None)])
    assert failure.value.table == table.id
    for part in ('Column "v"', repr(text[:40])[:-1], reason, "at the source"):
        assert part in failure.value.message
    assert len(failure.value.message) < 300


def test_what_only_duckdb_refuses_fails_the_table_too(database):
    table = table_with(typed(Kind.JSON))
    database.copy(table)
    with pytest.raises(TableFailed, match="Malformed JSON"):
        database.apply(table, (None, ("1", "{")))


def test_the_scale_of_a_numeric_grows_with_its_values(database):
    table = table_with(typed(Kind.DECIMAL))
    database.copy(table, [("1", "1" + "0" * 17)])
    database.apply(table, (None, ("2", "19.99")))
    assert database.sql("SELECT sum(v * v) FROM public.t WHERE k = 2") == [(Decimal("399.6001"),)]
    database.apply(table, (None, ("3", "0." + "3" * 20)))
    with pytest.raises(TableFailed, match=r"value '100000000000000000.*need 21 of them"):
        database.apply(table, (None, ("4", "0." + "3" * 21)))
    assert database.sql("SELECT sum(v) FROM public.t") == [
        (Decimal("100000000000000020.32" + "3" * 18),)
    ]


@pytest.mark.parametrize(
    ("key_column", "first", "equal", "other"),
    [
        (typed(Kind.DECIMAL), "1.0", "1.00", "1.0000000000000000000001"),
        (typed(Kind.DOUBLE), "0", "-0", "5e-324"),
        (typed(Kind.REAL), "NaN", "NaN", "0.1"),
        (typed(Kind.INTERVAL), "1 mon", "30 days", "1 mon -00:00:00.000001"),
        (typed(Kind.TEXT), "a", "a", "A"),
        (typed(Kind.TEXT), "a", "a", "a "),
        (typed(Kind.BINARY), "\\x", "\\x", "\\x00"),
        (typed(Kind.JSON), '"1"', '"1"', "1"),
        (typed(Kind.UUID), UUID, UUID, "0" + UUID[1:]),
        (typed(Kind.TIME), "24:00:00", "24:00:00", "00:00:00"),
        (typed(Kind.TIMESTAMPTZ), "infinity", "infinity", "-infinity"),
        (typed(Kind.INTEGER, is_array=True), "{1,NULL}", "{1,NULL}", "{1}"),
    ],
)
def test_keys_neither_merge_nor_split(database, key_column, first, equal, other):
    table = table_of("t", key_column, column(3, "large"))
    database.copy(table, [(first, "first"), (other, "other")])
    database.apply(table, ((first,), (equal, UNCHANGED)))
    assert database.sql("SELECT large FROM public.t ORDER BY 1") == [("first",), ("other",)]
    database.apply(table, ((other,), (other, UNCHANGED)), ((equal,), None))
    assert database.sql("SELECT large FROM public.t") == [("other",)]


def test_random_floats_and_decimals_keep_every_digit():
    generator = random.Random(1)
    doubles = [x for (x,) in struct.iter_unpack("d", generator.randbytes(16_000)) if x == x]  # noqa: PLR0124
    table = table_with(typed(Kind.DOUBLE))
    texts = pa.array(map(repr, doubles))
    assert convert(table, table.columns[1], texts, {}).to_pylist() == doubles

    table = table_with(typed(Kind.DECIMAL))
    for _ in range(100):
        whole = str(generator.randrange(10 ** generator.randrange(42)))
        fraction = "".join(generator.choices("007", k=generator.randrange(42)))
        text = generator.choice(["", "-"]) + whole + ("." if fraction else "") + fraction
        texts = pa.array([text])
        scales = {2: needed_scale(table, table.columns[1], texts)}
        if len(whole.lstrip("0") + fraction.rstrip("0")) <= 38:
            assert convert(table, table.columns[1], texts, scales).to_pylist() == [Decimal(text)]
        else:
            with pytest.raises(TableFailed):
                convert(table, table.columns[1], texts, scales)


def test_random_arrays_are_parsed_as_they_were_quoted():
    def quoted(element):
        if element is None:
            return "NULL"
        if element and element != "NULL" and not set(element) & set('{},"\\ \n'):
            return element
        return '"' + element.replace("\\", "\\\\").replace('"', '\\"') + '"'

    generator = random.Random(2)
    pieces = ["NULL", "a", "é", "[", *'{},"\\ \n']
    for _ in range(2000):
        elements = [
            "".join(generator.choices(pieces, k=length)) if length >= 0 else None
            for length in generator.choices(range(-1, 4), k=generator.randrange(4))
        ]
        assert literals.parse_array("{" + ",".join(map(quoted, elements)) + "}") == elements


def test_damaged_text_raises_nothing_but_a_failure_of_the_table():
    generator = random.Random(3)
    for value_column, _, values in EXACT * 10:
        value = generator.choice(values)
        text = value[0] if isinstance(value, tuple) else value
        place = generator.randrange(len(text) + 1)
        text = text[:place] + generator.choice(["", "9" * 30, *'-.:"{},\\ é']) + text[place + 1 :]
        with contextlib.suppress(TableFailed):
            convert(table_with(value_column), value_column, pa.array([text]), {})
