"""Goal: `boreal top` draws the load to scale, fits the terminal, and shows users' text as text.

Method: made-up reports are rendered by a console that writes to a string.
"""

from __future__ import annotations

import io
from dataclasses import replace

import pytest
from rich.cells import cell_len
from rich.console import Console

from boreal.client.insights import DIMENSIONS, Ranked, Report, Target, Wait
from boreal_cli.top_view import View
from boreal_cli.verbs.top import BY

HOSTILE = "select '[red]x[/] \x1b[2J\x9b\u202e',\n 漢字 " + "y" * 400
REPORT = Report(
    target=Target(
        cluster="main", instance="main-db-1", resource_id="", engine="", writer=True, enabled=True
    ),
    period_s=1,
    times=[1, 2, 3],
    points=[8.0, None, 2.0],
    load=5.0,
    waits=[
        Wait(name="Lock:tuple", load=3.0, points=[6.0, None, 0.0]),
        Wait(name="CPU", load=2.0, points=[2.0, None, 2.0]),
    ],
    by="sql",
    top=[Ranked(id="", label=HOSTILE, load=5.0, waits={"Lock:tuple": 3.0, "CPU": 2.0})],
)


def lines(report, width, height=0):
    console = Console(file=io.StringIO(), width=width)
    console.print(View(3, coloured=False).page(report, width, height))
    return console.file.getvalue().splitlines()


def test_waits_are_stacked_to_scale_and_a_gap_is_marked():
    chart = [line[7:] for line in lines(REPORT, 68)[2:10]]
    columns = ["".join(line[column] for line in reversed(chart)) for column in (0, 30, 59)]
    assert columns == ["██▒▒▒▒▒▒", "·       ", "██      "]


def test_sql_cannot_control_the_terminal():
    row = lines(REPORT, 120)[-1]
    assert "select '[red]x[/] \ufffd[2J\ufffd\ufffd', 漢字 yyy" in row


@pytest.mark.parametrize("size", [(1, 1), (20, 15), (80, 24), (200, 60)])
def test_it_fits_the_terminal(size):
    width, height = size
    shown = lines(REPORT, width, height)
    assert max(map(cell_len, shown)) <= width
    assert height == 1 or len(shown) <= height


def test_no_samples_and_an_idle_instance_differ():
    idle = replace(REPORT, points=[0.0] * 3, load=0.0, waits=[], top=[])
    assert lines(idle, 100)[-1] == "No session was active."
    assert lines(replace(idle, load=None), 100)[-1].startswith("No samples")


def test_the_verb_offers_every_dimension():
    assert tuple(DIMENSIONS) == BY
