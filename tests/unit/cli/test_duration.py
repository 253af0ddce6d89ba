"""Goal: a span of time is read as people write it, and nothing else is taken for one."""

from __future__ import annotations

import click
import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from boreal.client.durations import Duration, Timeout, format_seconds, parse_seconds


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90s", 90), ("30min", 1800), ("1h", 3600), ("1.5 hours", 5400), ("2D", 172_800),
     ("1h30m", 5400), ("1H30M", 5400), ("1 hour and 30 mins", 5400), ("1w", 604_800), ("1m", 60),
     ("2 hrs, 5 secs", 7205), (" 5\u00a0mins ", 300), ("unlimited", 0), ("never", 0)],
)  # fmt: skip
def test_a_duration_is_read(text: str, seconds: int) -> None:
    assert Duration().convert(text, None, None) == seconds


@pytest.mark.parametrize("text",
    ["", "1", "h", "-1h", "0s", "1h ago", "1 fortnight", "1M", "1d1M", "1mo", "1 year", "1h30",
     "1:30", "1,5h", "1h,5m,", "30m1h", "1h1h", "1.2.3h", "400ms", "٣h", "9" * 18 + "w"],
)  # fmt: skip
def test_anything_else_is_refused(text: str) -> None:
    with pytest.raises(click.UsageError, match=r"write 30min, 1h, 2d, or unlimited"):
        Duration().convert(text, None, None)


@pytest.mark.parametrize(("text", "seconds"), [("300", 300), ("0", 0), ("never", 0), ("5min", 300)])
def test_an_option_in_seconds_needs_no_unit(text: str, seconds: int) -> None:
    assert Duration(bare_seconds=True).convert(text, None, None) == seconds


def test_timeouts() -> None:
    for text, seconds in {"0": 0, "0.3": 0.3, "1e3": 1000, "500ms": 0.5, "1m30s": 90}.items():
        assert Timeout().convert(text, None, None) == seconds
    for text in ("", "-1", "nan", "1M"):
        with pytest.raises(click.UsageError):
            Timeout().convert(text, None, None)


@seed(1)
@given(st.integers(0, 10**13))
def test_what_is_printed_reads_back(milliseconds: int) -> None:
    assert parse_seconds(format_seconds(milliseconds / 1000)) == milliseconds / 1000


@seed(1)
@given(st.tuples(*[st.integers(0, 99)] * 5), st.sampled_from(["", " ", ", "]))
def test_the_parts_add_up(counts: tuple[int, ...], between: str) -> None:
    text = between.join(f"{count}{unit}" for count, unit in zip(counts, "wdhms", strict=True))
    weeks, days, hours, minutes, seconds = counts
    assert parse_seconds(text) == (((weeks * 7 + days) * 24 + hours) * 60 + minutes) * 60 + seconds
