"""Goal: what PostgreSQL reads as a string, a comment or a cast never counts as a parameter.

Method: tables of statements for the scanner alone. Then statements made at random of quoted pieces
and parameters, each a column: PostgreSQL itself must return what it returns when the parameters'
places hold the values as literals.
"""

from __future__ import annotations

from collections.abc import Iterator

import psycopg
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from aws_api.data.postgres.binding import bind
from aws_api.data.postgres.parameters import parse
from aws_api.data.postgres.values import values_by_name
from aws_api.wire.errors import AwsError
from tests.support.stock_postgres import stock_postgres


@pytest.mark.parametrize(
    ("sql", "names"),
    [
        ("SELECT :a", ["a"]),
        ("SELECT :a, :b, :a", ["a", "b", "a"]),
        ("SELECT :_a1, :größe", ["_a1", "größe"]),
        ("SELECT (:a)::int, :b::text", ["a", "b"]),
        ("SELECT 1::int", []),
        ("SELECT f(a := 1, b:=:b)", ["b"]),
        ("SELECT ':a', ':a''s :b', ''':a'", []),
        ("SELECT 'C:\\', :a", ["a"]),
        (r"SELECT E'it\':a', :b", ["b"]),
        (r"SELECT e'\\', :b", ["b"]),
        ("SELECT E'a'\n  '\\':a', :b", ["b"]),
        ("SELECT E'a' -- c\n --'\n '\\':a', :b", ["b"]),
        ("SELECT U&':a\\', :b", ["b"]),
        ("SELECT type':a', :b", ["b"]),
        ('SELECT ":a", "x"":b", :c', ["c"]),
        ("SELECT $$ :a $$, :b", ["b"]),
        ("SELECT $t$ :a $$ :b $T$ $t$, :c", ["c"]),
        ("SELECT a$b$, :c, a$b$", ["c"]),
        ("SELECT 1 -- :a\n, :b", ["b"]),
        ("SELECT 1 /* :a /* :b */ :c */, :d", ["d"]),
        ("SELECT 4*/* :a */:b", ["b"]),
        ("SELECT a[1:2], a[:n], a[1:n], a[1 : n]", ["n", "n"]),
        ("SELECT :1, : a, ?, @:a", ["1", "a"]),
        ("SELECT :0, :10::int, f(:2), x=:3 LIMIT :4", ["0", "10", "2", "3", "4"]),
        ("SELECT a[1 :2], a[i:2], a[f(x):2], a[b[1]:2], a[:2], a[1:2][3:4], value[1:2]", []),
        ('SELECT a["i":2], a[1/* c */:2], a[$$1$$:2]', []),
        ("SELECT ARRAY[:1, :2], array [[:3], [:4]]", ["1", "2", "3", "4"]),
        ("SELECT a[1 + :1], a[(:2)], a[1: :3], a[1::4]", ["1", "2", "3", "4"]),
        ("SELECT a[CASE WHEN b THEN :1 ELSE :2 END:3]", ["1", "2"]),
        ("SELECT json_object('a':1, k:2, 'b': :3, 'c' VALUE :4)", ["3", "4"]),
        ("SELECT DISTINCT ON (a) :1", ["1"]),
        ("SELECT '12:30:00'::time, now() AT TIME ZONE 'x:y'", []),
        ("SELECT ':a", []),
        ("SELECT $$ :a", []),
        ("SELECT /* :a /* */", []),
        ("", []),
    ],
)
def test_names(sql: str, names: list[str]) -> None:
    statement = parse(sql)
    assert list(statement.names) == names
    rest = sql
    for piece, name in zip(statement.pieces, [*names, ""], strict=True):
        assert rest.startswith(piece)
        rest = rest[len(piece) + len(name) + 1 :]
    assert not rest


@pytest.mark.parametrize(
    ("sql", "sent"),
    [
        ("SELECT a[:1], :2", b"SELECT a[$1], $2"),
        ("SELECT a[:1::2]", b"SELECT a[$1:$2]"),
        ("SELECT a[:1:2]", b"SELECT a[$1:2]"),
        ("SELECT a[:2], a[1:2], :1, :2", b"SELECT a[:2], a[1:2], $1, $2"),
        ("SELECT a[:3] LIMIT:1", b"SELECT a[:3] LIMIT $1"),
    ],
)
def test_numbered_parameters_beside_slices(sql: str, sent: bytes) -> None:
    values = values_by_name([_string("1", "a"), _string("2", "b")])
    assert bind(parse(sql, values), values).sql == sent


def test_a_name_that_is_there_twice_is_one_parameter() -> None:
    query = bind(parse("SELECT :b, :a, :b"), values_by_name([_string("a", "1"), _string("b", "2")]))
    assert query.sql == b"SELECT $1, $2, $1"
    assert [value.data for value in query.values] == [b"2", b"1"]


@pytest.mark.parametrize(
    ("parameters", "code", "message"),
    [
        ([], "BadRequestException", "Cannot find parameter: a"),
        (["a", "b", "a"], "BadRequestException", "Duplicate parameter a"),
        ([":a"], "ValidationException", "Named parameter syntax is invalid, input: :a"),
        ([""], "ValidationException", "Named parameter syntax is invalid, input: "),
    ],
)
def test_parameters_that_do_not_fit(parameters: list[str], code: str, message: str) -> None:
    with pytest.raises(AwsError) as caught:
        bind(parse("SELECT :a, :b"), values_by_name(_string(name, "1") for name in parameters))
    assert (caught.value.code, caught.value.message) == (code, message)


def _string(name: str, value: str) -> dict[str, object]:
    return {"name": name, "value": {"stringValue": value}}


@pytest.fixture(scope="module")
def connection() -> Iterator[psycopg.Connection[tuple[object, ...]]]:
    with stock_postgres() as server, server.connect() as connection:
        yield connection


# Characters that open or close a token, in random order.
_INSIDE = st.text(alphabet="':\"$\\ab*/-? \n", max_size=8)
_QUOTED = st.one_of(
    _INSIDE.map(lambda text: "'" + text.replace("'", "''") + "'"),
    _INSIDE.map(lambda text: "U&'" + text.replace("\\", "\\\\").replace("'", "''") + "'"),
    _INSIDE.map(lambda text: "E'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"),
    _INSIDE.map(lambda text: "E''\n'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"),
    _INSIDE.map(lambda text: "$q$" + text + "$q$"),
    _INSIDE.map(lambda text: "$$" + text.replace("$", "") + "$$"),
    _INSIDE.map(lambda text: '1 AS "x' + text.replace('"', '""') + '"'),
    _INSIDE.map(lambda text: "2 /*" + text.replace("/", "").replace("*", "") + "*/"),
    _INSIDE.map(lambda text: "3 /* /*" + text.replace("/", "").replace("*", "") + "*/ :a */"),
    _INSIDE.map(lambda text: "4 --" + text.replace("\n", "") + "\n"),
    st.sampled_from(["'5'::int", "(ARRAY[1,2,3])[1:2]", "make_interval(days := 1)::text"]),
)


@settings(derandomize=True, max_examples=200)
@given(pieces=st.lists(st.one_of(_QUOTED, st.sampled_from([":a", ":b"])), min_size=1, max_size=8))
def test_postgresql_reads_it_so_too(
    connection: psycopg.Connection[tuple[object, ...]], pieces: list[str]
) -> None:
    sql = "SELECT " + ", ".join(pieces)
    places = [piece for piece in pieces if piece in {":a", ":b"}]
    statement = parse(sql)
    assert [f":{name}" for name in statement.names] == places
    values = {"a": "first", "b": "second"}
    given_values = [_string(name, values[name]) for name in dict.fromkeys(statement.names)]
    query = bind(statement, values_by_name(given_values))
    arguments = [value.data.decode() for value in query.values if value.data is not None]
    literals = {f":{name}": f"'{value}'::text" for name, value in values.items()}
    plain = "SELECT " + ", ".join(literals.get(piece, piece) for piece in pieces)
    with psycopg.RawCursor(connection) as cursor:
        got = cursor.execute(query.sql, arguments).fetchall()
        assert got == cursor.execute(plain.encode()).fetchall()
