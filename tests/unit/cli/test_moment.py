"""Goal: a moment is what a person would take it for, and what is none gets a refusal that helps."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from boreal.client.recovery_target import RecoveryTarget, describe, parse
from boreal.errors import BadUsage
from boreal.types import Lsn

BERLIN = ZoneInfo("Europe/Berlin")
CET = timezone(timedelta(hours=1))
NOW = datetime(2026, 12, 20, 14, 30, 15, 250_000, tzinfo=CET)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("14:05", datetime(2026, 12, 20, 14, 5, tzinfo=CET)),
        ("9:05:07", datetime(2026, 12, 20, 9, 5, 7, tzinfo=CET)),
        ("14:30:15.2", datetime(2026, 12, 20, 14, 30, 15, 200_000, tzinfo=CET)),
        ("23:00", datetime(2026, 12, 19, 23, 0, tzinfo=CET)),
        ("10 minutes ago", NOW - timedelta(minutes=10)),
        ("1.5 h  ago", NOW - timedelta(minutes=90)),
        ("5 mins ago", NOW - timedelta(minutes=5)),
        ("1h30m ago", NOW - timedelta(minutes=90)),
        ("an hour ago", NOW - timedelta(hours=1)),
        ("now", NOW),
        ("13:05 UTC", datetime(2026, 12, 20, 13, 5, tzinfo=UTC)),
        ("14:05 UTC", datetime(2026, 12, 19, 14, 5, tzinfo=UTC)),
        ("8:05am America/New_York", datetime(2026, 12, 20, 13, 5, tzinfo=UTC)),
        ("yesterday 3pm", datetime(2026, 12, 19, 15, tzinfo=CET)),
        ("Yesterday at 12:30 a.m.", datetime(2026, 12, 19, 0, 30, tzinfo=CET)),
        ("noon yesterday", datetime(2026, 12, 19, 12, tzinfo=CET)),
        ("today 09:00Z", datetime(2026, 12, 20, 9, tzinfo=UTC)),
        ("2026-12-01", datetime(2026, 12, 1, tzinfo=CET)),
        ("2026/12/1 10 PM", datetime(2026, 12, 1, 22, tzinfo=CET)),
        ("Dec 1, 2026 8:00 -0330", datetime(2026, 12, 1, 11, 30, tzinfo=UTC)),
        ("1 December 2026, 8:00", datetime(2026, 12, 1, 8, tzinfo=CET)),
        ("20261201T080007Z", datetime(2026, 12, 1, 8, 0, 7, tzinfo=UTC)),
        ("2026-12-01 08:00:00.123456789+00", datetime(2026, 12, 1, 8, 0, 0, 123456, tzinfo=UTC)),
        ("3 Days ago", NOW - timedelta(days=3)),
        ("2026-12-01 08:00", datetime(2026, 12, 1, 8, tzinfo=CET)),
        ("2026-12-01T08:00:00Z", datetime(2026, 12, 1, 9, tzinfo=CET)),
        ("2026-12-20 14:05:07.123456+01:00", datetime(2026, 12, 20, 14, 5, 7, 123456, tzinfo=CET)),
    ],
)
def test_times(text: str, expected: datetime) -> None:
    moment = parse(text, NOW)
    assert (moment.at, moment.lsn) == (expected, None)
    assert moment.unix_us == round(expected.timestamp() * 1e6)


def test_an_lsn() -> None:
    moment = parse("1/3a5F2c8", NOW)
    assert (moment.lsn, moment.at, moment.unix_us) == (0x1_03A5F2C8, None, 0)


@pytest.mark.parametrize(
    "text",
    ["", " ", "yesterday", "yesterday 3", "25:00", "14:60", "14", "22.05", "13pm", "10 minutes",
     "-5 minutes ago", "1M ago", "5 ago", "1/2/3", "9" * 400, "12/25", "25/12", "12/2026", "Dec/25",
     "0/0", "1970-01-01T00:00Z", "2026-12-25 22.05", "2026-12-25 22,05", "2026-12-25 22:05.30",
     "2026-12-25 22-05", "2026-12-25+01:00", "2026-02-30", "01/02/2026 14:05", "26-12-25 14:05",
     "14:05 IST", "14:05 UTC+1", "14:05-15:00", "14:05 Europe/Atlantis", "14:05 a/../../etc",
     "yesterday 3pm +12:00"],
)  # fmt: skip
def test_what_is_no_moment(text: str) -> None:
    with pytest.raises(BadUsage, match="10 minutes ago"):
        parse(text, NOW)


@pytest.fixture(params=["named", "of the machine"])
def in_berlin(request: pytest.FixtureRequest) -> Iterator[datetime]:
    """The same `now` in December, in a time zone with daylight saving time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "Europe/Berlin")
        time.tzset()
        yield NOW.replace(tzinfo=BERLIN if request.param == "named" else None)
    time.tzset()


def test_a_time_has_the_offset_of_its_own_day(in_berlin: datetime) -> None:
    for text, expected in {
        "2026-10-24 14:05": "2026-10-24 14:05:00+02:00",
        "2026-10-26 14:05": "2026-10-26 14:05:00+01:00",
        "2026-10-25 02:30 CEST": "2026-10-25 02:30:00+02:00",
        "2026-10-25 02:30 cet": "2026-10-25 02:30:00+01:00",
        "60 days ago": "2026-10-21 15:30:15.250000+02:00",
    }.items():
        assert str(parse(text, in_berlin)) == expected
    after_the_change = in_berlin.replace(month=10, day=25, hour=12)
    assert str(parse("23:00", after_the_change)) == "2026-10-24 23:00:00+02:00"


def test_skipped_and_repeated_hours_are_refused(in_berlin: datetime) -> None:
    with pytest.raises(BadUsage, match="skipped"):
        parse("2026-03-29 02:30", in_berlin)
    with pytest.raises(BadUsage, match=r"02:30:00\+02:00' or '2026-10-25 02:30:00\+01:00"):
        parse("2026-10-25 02:30", in_berlin)
    with pytest.raises(BadUsage, match="ambiguous"):
        parse("02:30", in_berlin.replace(month=10, day=25, hour=2, minute=10, fold=1))
    with pytest.raises(BadUsage, match="CET is not the local time zone at that time"):
        parse("2026-07-01 12:00 CET", in_berlin)


def test_what_was_understood_is_spelt_out() -> None:
    assert describe(datetime(2026, 12, 20, 14, 25, 15, tzinfo=CET), NOW) == (
        "2026-12-20 14:25:15+01:00 (2026-12-20 13:25:15 UTC, 5 minutes ago)"
    )


_TIMES = st.datetimes(datetime(1980, 1, 1), datetime(2100, 1, 1))  # noqa: DTZ001
_ZONES = st.sampled_from(["Europe/Berlin", "America/St_Johns", "Australia/Lord_Howe", "UTC"])


@seed(1)
@given(_TIMES, _ZONES, st.sampled_from(" T"), st.sampled_from(["hours", "minutes", "auto"]))
def test_iso_8601_is_read_as_python_reads_it(
    wall: datetime, zone: str, separator: str, precision: str
) -> None:
    text = wall.isoformat(separator, precision)
    first, second = (
        datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(zone), fold=fold) for fold in (0, 1)
    )
    now = NOW.astimezone(ZoneInfo(zone))
    if first.utcoffset() == second.utcoffset():
        assert parse(text, now).at == first.astimezone(UTC)
    else:
        with pytest.raises(BadUsage, match="clocks"):
            parse(text, now)


@seed(1)
@given(_TIMES, _ZONES, st.integers(1, 2**64 - 1) | st.just(0x12_00000025))
def test_what_is_printed_reads_back(wall: datetime, zone: str, lsn: int) -> None:
    at = wall.replace(tzinfo=UTC)
    assert parse(str(RecoveryTarget(at=at.astimezone(ZoneInfo(zone)))), NOW).at == at
    assert parse(str(RecoveryTarget(lsn=Lsn(lsn))), NOW).lsn == lsn


_PIECES = ["2026-10-25", "0001-01-01", "9999-12-31", "yesterday", "ago", "pm", "UTC", "Dec", "h"]


@seed(1)
@given(st.text(max_size=30) | st.lists(st.sampled_from([*_PIECES, *"012:./+- T"])).map("".join))
def test_no_text_crashes_or_stands_for_the_present_by_accident(text: str) -> None:
    with suppress(BadUsage):
        moment = parse(text, NOW)
        assert moment.lsn or moment.unix_us > 0
