"""Goal: each engine's lexer ends strings, names and comments where the engine does.

Method: in each example, `x` stands for code and `y` for what is not. Seeded random text.
"""

from __future__ import annotations

import io
import random

import pytest

from boreal.engines.mysql import lexer as mysql
from boreal.engines.postgres import lexer as postgres
from boreal.engines.sql_spans import Kind
from compute_node.engines.mysql.disk_full import is_write
from data_import.files.script import items
from data_import.mysql.script import Script
from tests.support.sql_examples import MYSQL_EXAMPLES, POSTGRES_EXAMPLES


def assert_only_x_is_code(spans):
    for kind, text in spans:
        assert ("y" if kind is Kind.CODE else "x") not in text


@pytest.mark.parametrize("sql", [*POSTGRES_EXAMPLES, "x 'y", 'x "y', "x /* y", "$1$ x $a$ y"])
def test_postgresql(sql):
    assert_only_x_is_code(postgres.spans(sql))


def test_postgresql_without_standard_strings():
    assert_only_x_is_code(postgres.spans(r"'\' y' x", standard_strings=False))


@pytest.mark.parametrize(("mode", "sql"), [*MYSQL_EXAMPLES, ("", "x 'y\\"), ("", "x /* y")])
def test_mysql(mode, sql):
    assert_only_x_is_code(mysql.spans(sql, getattr(mysql, mode) if mode else 0))


@pytest.mark.parametrize("sql", [each for each in POSTGRES_EXAMPLES if "\n'\\'" not in each])
def test_an_import_splits_postgresqls_script(sql):
    """Like psql, it knows no escapes in a string's continuation."""
    statement = f"select {sql};".encode()
    assert [each.text for each in items(io.BytesIO(statement * 2))] == [statement] * 2


@pytest.mark.parametrize(("mode", "sql"), [x for x in MYSQL_EXAMPLES if x[0] != "ANSI_QUOTES"])
def test_an_import_splits_mysqls_script(mode, sql):
    statement = f"select {sql}".encode()
    script = Script([statement + b";\n"] * 2)
    script.backslash_escapes = not mode
    assert [each.text for each in script if each.text] == [statement] * 2


@pytest.mark.parametrize("spans", [postgres.spans, mysql.spans])
def test_the_spans_add_up_to_any_text(spans):
    pieces, chance = [*"'\"`\\$#\n e", "--", "/*", "*/", "/*!"], random.Random(1)
    for _ in range(2000):
        sql = "".join(chance.choices(pieces, k=12))
        texts = [text for _, text in spans(sql)]
        assert all(texts)
        assert "".join(texts) == sql


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("-- why\n# not\ninsert into t select 1", True),
        ("/*!80000 update t set a = 1 */", True),
        ("with recursive a (n) as (select ')'), b as (select (1)) delete from t", True),
        ("with a as (select 1) select * from a where f(1) for update", False),
        ("/* insert */ select replace('a', 'b', 'c')", False),
    ],
)
def test_a_full_disk_interrupts_mysqls_writes(sql, expected):
    assert is_write(sql) == expected
