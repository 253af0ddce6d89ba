"""Goal: users' text stays text in SQL.

Method: every short string of troublesome characters, against psycopg's quoting.
"""

from itertools import product

from psycopg import sql

from boreal.engines.quoting import identifier, literal, standard_literal

TEXTS = ["".join(each) for length in range(4) for each in product("a'\"\\%\né😀", repeat=length)]


def test_names_and_text_are_quoted_as_by_psycopg():
    for text in TEXTS:
        assert identifier(text) == sql.Identifier(text).as_string()
        assert literal(text) == sql.Literal(text).as_string()


def test_bytes_that_are_not_utf8_are_kept():
    text = b"\xff'".decode(errors="surrogateescape")
    assert literal(text).encode(errors="surrogateescape") == b"'\xff'''"


def test_a_standard_literal_keeps_its_backslashes():
    assert standard_literal("a\\'") == "'a\\'''"
