"""Where MySQL's Data API finds parameters, and that a value never leaves its literal."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from aws_api.data.arguments import Argument
from aws_api.data.mysql.binding import bind, depends_on_ansi_quotes
from aws_api.wire.errors import AwsError
from boreal.engines.mysql.tokens import tokenize

ONE = {"a": Argument(1, "")}
NO_BACKSLASH_ESCAPES = 1 << 20


@pytest.mark.parametrize(
    "sql",
    [
        *("':a'", "'it''s :a'", r"'\':a'", '":a"', "`:a`", "'open :a", "/* :a */", "/*! :a */"),
        *("# :a", "-- :a", "@v := 2", "again:LOOP"),
    ],
)
def test_what_is_no_parameter_stays(sql):
    assert bind(sql, ONE, backslashes=True) == sql.encode()


@pytest.mark.parametrize("before", ["limit", "2--", "# x\n", "`\\`", r"'\\'", "/**/"])
def test_a_parameter_is_found_after(before):
    assert bind(before + ":a", ONE, backslashes=True) == f"{before} 1 ".encode()


@pytest.mark.parametrize(
    ("argument", "reason"),
    [
        (Argument("1 or 1", "DECIMAL"), "not a DECIMAL"),
        (Argument("1E+65", "DECIMAL"), "out of DECIMAL's range"),
        (Argument("1E-99", "DECIMAL"), "out of DECIMAL's range"),
        (Argument("0E-999999999", "DECIMAL"), "not a DECIMAL"),
        (Argument(float("inf"), ""), "no inf"),
        (Argument("\ud800", ""), "Unicode"),
        (None, "Cannot find parameter: a"),
    ],
)
def test_a_bad_value_is_refused(argument, reason):
    with pytest.raises(AwsError, match=reason):
        bind("select :a", {"a": argument} if argument else {}, backslashes=True)


def test_a_backslash_escapes_nothing_in_a_quoted_name():
    sql = r"""select :a "x\", '":a'"""
    bound = bind(sql, ONE, backslashes=True, ansi_quotes=True)
    assert bound.decode() == sql.replace(":a", " 1 ", 1)
    assert depends_on_ansi_quotes(sql)
    assert not depends_on_ansi_quotes(r"""select :a, "x\\", '\"'""")


@given(st.text("'\"\\`:a#-/* \n\0"), st.booleans())
def test_any_string_is_one_token(text, backslashes):
    sql = bind("select :a, x", {"a": Argument(text, "")}, backslashes=backslashes).decode()
    tokens = tokenize(sql, 0 if backslashes else NO_BACKSLASH_ESCAPES)
    assert [each.keyword for each in tokens] == ["SELECT", "'", ",", "X"]
