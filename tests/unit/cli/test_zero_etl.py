"""Goal: `boreal warehouse sql` prints exact values, and no text of users drives a terminal.

Method: the layouts and the status view get hostile values. Seeded random results are read back from
CSV and JSON by the standard library. Bad arguments are refused before a fleet is needed.
"""

import csv
import io
import json
import random

import pytest
from click.testing import CliRunner

from boreal.client.integrations import Database, Integration, Table
from boreal.client.warehouse import Column
from boreal_cli.main import main
from boreal_cli.table import painted
from boreal_cli.zero_etl import results, view

HOSTILE = "a\x1b[2J\x07\r\n\x9b\u202eb"
PIECES = ("", ",", '"', "\r", "\n", "\\.", " ", "é", "表", "\x1b", "NULL", "1")


def printed(layout, columns, rows):
    return "".join(f"{each}\n" for each in layout([Column(*each) for each in columns], rows))


def test_a_table_aligns_numbers_and_wide_characters():
    columns = [("city", "varchar"), ("total", "numeric")]
    assert printed(results.as_table, columns, [("東京都", "7.00"), (None, "14.75")]) == (
        "city    total\n------  -----\n東京都   7.00\nNULL    14.75\n"
    )


def test_a_table_escapes_control_characters():
    lines = list(results.as_table([Column(HOSTILE, "varchar")], [(HOSTILE,)]))
    assert len(lines) == 3
    assert all(each.isprintable() for each in lines)


def test_each_type_has_an_exact_text():
    row = (None, "", True, 2**63 - 1, 0.1 + 0.2, float("nan"), float("-inf"), b"\x00\xff")
    columns = [("c", "any")] * len(row)
    assert printed(results.as_csv, columns, [row]).splitlines()[1] == (
        ',"",true,9223372036854775807,0.30000000000000004,NaN,-Infinity,\\x00ff'
    )
    assert json.loads(printed(results.as_json, columns, [row]))["rows"] == [
        [*row[:5], "NaN", "-Infinity", "\\x00ff"]
    ]


def test_random_text_is_read_back_from_csv_and_json():
    rng = random.Random(1)

    def text():
        return "".join(rng.choices(PIECES, k=rng.randrange(4)))

    for _ in range(500):
        names = [text() for _ in range(rng.randint(1, 3))]
        columns = [(name, "varchar") for name in names]
        rows = [[text() for _ in names] for _ in range(rng.randrange(4))]
        written = printed(results.as_csv, columns, rows)
        assert list(csv.reader(io.StringIO(written, newline=""), strict=True)) == [names, *rows]
        written = printed(results.as_json, columns, rows)
        assert written.replace("\n", "").isprintable()
        assert json.loads(written)["rows"] == rows


def test_the_status_escapes_names_and_reasons():
    table = Table(
        schema=HOSTILE,
        name=HOSTILE,
        state="Failed",
        reason=HOSTILE,
        copied_rows=0,
        estimated_rows=0,
    )
    integration = Integration(
        **dict.fromkeys(("id", "name", "arn", "cluster", "target", "status"), "x"),
        data_filter=HOSTILE,
        errors=(HOSTILE,),
        databases=(Database(name=HOSTILE, source=HOSTILE, lag_ms=1500, tables=(table,)),) * 2,
    )
    lines = list(view.status([integration], 200, all_tables=True))
    assert all(cell.text.isprintable() for each in lines for cell in each)
    assert "1.5 s" in painted(lines[1])


@pytest.mark.parametrize(
    ("arguments", "stdin", "message"),
    [
        (["warehouse", "sql"], b" \n", "is empty"),
        (["warehouse", "sql"], b"select '\xff'", "line 1: this is not UTF-8"),
        pytest.param(["warehouse", "sql"], b"x" * (2 << 20), "longer than 1 MiB", id="a dump"),
        (["warehouse", "sql", "select 1", "--file=-"], b"", "not both"),
        (["warehouse", "sql", "select 1", "--csv", "--json"], b"", "not both"),
        (["warehouse", "sql", "select 1", "--database="], b"", "it is empty"),
        (["integration", "create", "--database=a", "--filter=include: a.*.*"], b"", "not both"),
        (["integration", "create", "--database="], b"", "it is empty"),
        (["integration", "create", "--filter="], b"", "it is empty"),
        (["integration", "drop", "", "--yes"], b"", "it is empty"),
        (["integration", "status"], b"", "there is no cluster"),
    ],
)
def test_bad_arguments_are_refused(tmp_path, arguments, stdin, message):
    done = CliRunner().invoke(main, [*arguments, f"--data-dir={tmp_path}"], input=stdin)
    assert (done.exit_code, message in done.output) == (2, True), done.output
