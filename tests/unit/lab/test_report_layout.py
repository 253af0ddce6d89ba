"""Label placement, axis ticks and number formatting."""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lab.report.formatting import format_duration, format_time, number, truncate
from lab.report.layout import TimeAxis, logarithmic, place, steps, text_width


@given(st.lists(st.tuples(st.floats(0, 400), st.text(min_size=1, max_size=30)), max_size=30))
def test_labels_do_not_overlap(wanted: list[tuple[float, str]]) -> None:
    labels = place(((left, left, (text, "1")) for left, text in wanted), size=13, right=400, rows=4)
    placed = [each for each in labels if each]
    assert placed or not wanted
    for one, other in combinations(placed, 2):
        first, second = sorted((one, other), key=lambda each: each.left)
        assert first.row != second.row or first.left + text_width(first.text, 13) < second.left


def test_where_a_label_finds_no_room_its_number_may() -> None:
    labels = place(
        [(0, 9, ("a long label", "1")), (150, 159, ("another, longer", "2"))],
        size=10,
        right=170,
        rows=1,
    )
    assert [each and each.text for each in labels] == ["a long label", "2"]


def test_a_label_keeps_off_what_lies_below_another() -> None:
    labels = place(
        [(0, 100, ("1",)), (50, 60, ("2",)), (120, 130, ("3",))], size=10, right=170, rows=2
    )
    assert [each and each.row for each in labels] == [0, 1, 0]


@pytest.mark.parametrize(
    ("extent_s", "first", "last"),
    [
        (0.001, "0 s", "0 s"),
        (3, "0 s", "3 s"),
        (20, "0 s", "20 s"),
        (600, "0 min", "10 min"),
        (7200, "0 min", "120 min"),
        (86400, "0 h", "24 h"),
    ],
)
def test_time_has_round_marks_in_one_unit(extent_s: float, first: str, last: str) -> None:
    ticks = TimeAxis(width=1000, left=50, right=990, extent_s=extent_s).ticks()
    assert (ticks[0][1], ticks[-1][1]) == (first, last)
    assert len(ticks) <= 13


def test_values_have_round_marks() -> None:
    assert steps(371, 4) == [0, 100, 200, 300, 400]
    assert steps(0, 4)[0] == 0
    assert logarithmic(0.004, 0.06) == pytest.approx([0.002, 0.005, 0.01, 0.02, 0.05, 0.1])
    assert logarithmic(0.004, 3) == pytest.approx([0.001, 0.01, 0.1, 1, 10])


@given(st.floats(1e-5, 1e5), st.floats(1, 1e5))
def test_logarithmic_marks_hold_all_values(lowest: float, times: float) -> None:
    marks = logarithmic(lowest, lowest * times)
    assert marks[0] <= lowest
    assert lowest * times < marks[-1]
    assert len(marks) >= 2


def test_number_formatting() -> None:
    seconds = (0, 0.0042, 0.24, 0.9999, 2.06, 59.97, 750, 3900)
    told = [format_duration(each).replace("\N{NO-BREAK SPACE}", " ") for each in seconds]
    assert told == ["0 ms", "4.2 ms", "240 ms", "1 s", "2.1 s", "1 min", "12 min 30 s", "1 h 5 min"]
    assert [format_time(each) for each in (750, 3750)] == ["12:30", "1:02:30"]
    assert [number(each) for each in (0, 0.033, 7, 1234.5)] == ["0", "0.033", "7", "1,234"]
    assert truncate("a long text", 7) == "a long…"
