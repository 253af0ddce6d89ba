"""Goal: a filter includes exactly the tables that Aurora's would, and no text hangs or crashes it.

Method: examples; seeded random expressions compared with `re`; seeded mutations of valid filters.
"""

from __future__ import annotations

import random
import re
from contextlib import suppress

import pytest

from boreal.errors import BadUsage
from boreal.model.data_filter import MAX_PATTERNS, default_text, parse


@pytest.mark.parametrize(
    ("text", "included", "excluded"),
    [
        ("", ["a.b", "c.d"], []),
        ("include: a.b", ["a.b"], ["a.B", "a.bb", "c.b"]),
        ("include: a.*, exclude: a.b", ["a.c"], ["a.b", "c.c"]),
        ("exclude: a.b, include: a.*", ["a.b"], []),
        ("INCLUDE:*.* ,exclude : *./tmp/ ", ["a.b"], ["a.my_tmp_1"]),
        (r"include: /^db_\d+$/./^t.?$/", ["db_12.t", "db_1.t2"], ["db_.t", "xdb_1.t", "db_1.t22"]),
        ('include: "*".größe, include: `a, b`."x""y"', ["*.größe", 'a, b.x"y'], ["a.größe"]),
        (r"include: a./,\//", ["a.x,/"], ["a.x,"]),
    ],
)
def test_the_last_matching_pattern_decides(text, included, excluded):
    parsed = parse(text, "mysql")
    verdicts = {name: parsed.includes(*name.split(".")) for name in (*included, *excluded)}
    assert [name for name in verdicts if verdicts[name]] == included
    assert parsed.databases == ()


def test_a_filter_of_postgresql_names_its_databases():
    text = 'include: b.*.*, include: "a.1".s.t, include: b.x.y, exclude: c.*.*, exclude: *.*.tmp'
    parsed = parse(text, "postgres", "other")
    assert parsed.databases == ("b", "a.1")
    assert parsed.includes("a.1", "s", "t")
    assert not parsed.includes("b", "s", "tmp")


@pytest.mark.parametrize("database", ["shop", "*", 'a."b', "/x/", "größe"])
def test_an_empty_filter_has_the_default_database(database):
    parsed = parse("", "postgres", database)
    assert parsed == parse(default_text("postgres", database), "postgres")
    assert parsed.databases == (database,)
    assert parsed.includes(database, "s", "t")
    assert not parsed.includes("other", "s", "t")


@pytest.mark.parametrize(
    ("text", "saying"),
    [
        (" ", "expected include: or exclude:"),
        ("include: a.b.c,", "found the end"),
        ("blacklist: a.b.c", "expected include:"),
        ("include: a.b", "DATABASE.SCHEMA.TABLE"),
        ("include: a.b.c.d", "DATABASE.SCHEMA.TABLE"),
        ("include: a.b.c*", "a dot or a comma at character 15"),
        ('include: a.b."c', "expected a name"),
        ("include: *.*.*", "name each database"),
        ("include: /a/.*.*", "name each database"),
        ("exclude: a.b.c", "includes no table"),
        ("include: a.b./(x+)+/", "separate patterns"),
        ("include: a.b./x|y/", "separate patterns"),
        (r"include: a.b./\bx/", "cannot be read"),
        ("include: a.b./x*+/", "cannot be read"),
        ("include: a.b./[z-a]/", "bad character range"),
        ("include: a.b." + "c" * 253, "more than 256"),
        (", ".join(["include: a.b.c"] * (MAX_PATTERNS + 1)), "more than 99"),
        ('include: "' * 3000, "more than 25600"),
    ],
    ids=lambda value: value[:24],
)
def test_a_bad_filter_is_refused_with_the_reason(text, saying):
    with pytest.raises(BadUsage, match=saying):
        parse(text, "postgres")


def test_expressions_match_as_with_re():
    chance = random.Random(43)
    for _ in range(1000):
        terms = (
            chance.choice(["a", "b", ".", r"\d", r"\.", "[ab]", "[^a]", "[0-9b]"])
            + chance.choice(["", "", "*", "+", "?", "*?"])
            for _ in range(chance.randint(1, 4))
        )
        expression = chance.choice(["", "^"]) + "".join(terms) + chance.choice(["", "$"])
        parsed = parse(f"include: *./{expression}/", "mysql")
        for _ in range(5):
            name = "".join(chance.choices("ab1.", k=chance.randint(0, 5)))
            assert parsed.includes("d", name) == bool(re.search(expression, name)), expression


def test_the_largest_filter_of_backtracking_expressions_is_decided():
    parsed = parse(",".join(["include:*./" + ".*" * 120 + "x/"] * MAX_PATTERNS), "mysql")
    assert not parsed.includes("d", "a" * 64)


@pytest.mark.parametrize("engine", ["postgres", "mysql"])
def test_a_damaged_filter_is_parsed_or_refused(engine):
    chance, prefix = random.Random(43), "db." if engine == "postgres" else ""
    for _ in range(3000):
        text = list(rf'include: {prefix}"a""b"./^[a-c\d]+.*$/, exclude: {prefix}*.t')
        for _ in range(chance.randint(1, 3)):
            text[chance.randrange(len(text))] = chance.choice([*'\\/"`[]^$*+?.,:-&|~ \n\0é', ""])
        with suppress(BadUsage):
            parse("".join(text), engine).includes(*f"{prefix}s.t".split("."))
