"""Points in a cluster's history as people type them: a time, how long ago, or an LSN.

Text that has two readings is refused. That is why no library parses it: `datetime.fromisoformat`
takes `22.05` for 22:00, and dateutil and dateparser guess the order of day and month.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import click

from boreal.client.durations import format_seconds, parse_seconds
from boreal.client.option_echo import echo_option
from boreal.errors import BadUsage
from boreal.types import Lsn, format_lsn, parse_lsn

FORMS: Final = (
    "'14:05', '14:05 UTC', 'yesterday 3pm', '2026-12-20 14:05:07', '10 minutes ago', or an LSN as "
    "'0/3A5F2C8'"
)

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MAX_CHARACTERS: Final = 100
_FLAGS: Final = re.IGNORECASE | re.ASCII | re.VERBOSE
_DAYS_BACK: Final = {"today": 0, "yesterday": 1}
_MONTHS: Final = (
    *("january", "february", "march", "april", "may", "june"),
    *("july", "august", "september", "october", "november", "december"),
)

_LSN: Final = re.compile(r"[0-9a-f]{1,8}/[0-9a-f]{1,8}", _FLAGS)
_DAY_OR_MONTH: Final = r"(?: 0?[1-9] | [12]\d | 3[01] | feb | dec )"  # both are hexadecimal
_DATE_OR_LSN: Final = re.compile(
    rf"{_DAY_OR_MONTH} / (?: \d\d? | feb | dec | 20\d\d ) | 20\d\d / {_DAY_OR_MONTH}", _FLAGS
)
_DATE: Final = re.compile(
    r"""(?: (?P<relative> today | yesterday )
          | (?P<year>\d{4}) (?P<dash>[-/]) (?P<month>\d\d?) (?P=dash) (?P<day>\d\d?)
          | (?P<iso> \d{8} | \d{4}-?W\d\d-?\d )
          | (?P<named> \d\d?\ [a-z]{3,9},?\ \d{4} | [a-z]{3,9}\ \d\d?,?\ \d{4} )
        ) (?: $ | (?: ,?\ at\  | ,?\  | [T_] ) (?P<rest>.+) )""",
    _FLAGS,
)
_TIME: Final = re.compile(
    r"""(?P<hour>\d\d?) (?: :(?P<minute>\d\d) (?: :(?P<second>\d\d) (?:[.,](?P<fraction>\d+))? )? )?
        (?: \ ?(?P<half>[ap])\.?m\.? (?![a-z]) )?
        (?: \ ?(?P<zone> [-+a-z]\S* ) )?""",
    _FLAGS,
)
_COMPACT_TIME: Final = re.compile(
    # Not `14-05`, which could be 14:05 or an hour with an offset.
    r"^(?!\d\d-\d\d$) (\d\d) (?: (\d\d) (\d\d)? )? (?! [\d:] | \ ?[ap]\.?m )",
    _FLAGS,
)
_OFFSET: Final = re.compile(r"([-+]) (\d\d?) (?: :?([0-5]\d) )?", _FLAGS)
_OFFSETS: Final = (timedelta(hours=-12), timedelta(hours=14))


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryTarget:
    """A point in a cluster's history to restore or backtrack to: an LSN or a time."""

    lsn: Lsn | None = None
    at: datetime | None = None

    @property
    def unix_us(self) -> int:
        """The target time in Unix microseconds; 0 if the target is not a time."""
        return 0 if self.at is None else round(self.at.timestamp() * 1_000_000)

    def __str__(self) -> str:
        """Text that `parse` reads as the same moment, at any time and in any time zone."""
        if self.lsn is not None:
            text = format_lsn(self.lsn)
            return text.replace("/", "/0000") if _DATE_OR_LSN.fullmatch(text) else text
        return "now" if self.at is None else self.at.isoformat(sep=" ")


def parse(text: str, now: datetime) -> RecoveryTarget:
    """Parse a time or an LSN in one of `FORMS`. Raises BadUsage. Pure but for the time zone
    database.

    Where `text` names no time zone, that of `now` applies: this machine's if `now` has none. A time
    of day without a date is the last one that has passed.
    """
    words = " ".join(text.split())
    try:
        if not 0 < len(words) <= _MAX_CHARACTERS:
            raise ValueError("it is too long" if words else "it is empty")
        if _LSN.fullmatch(words):
            return RecoveryTarget(lsn=_lsn(words))
        at = _instant(words, now)
        if at <= _EPOCH:  # on the wire, 0 is the present
            raise ValueError("it is too long ago")
        return RecoveryTarget(at=at.astimezone(timezone(at.utcoffset() or timedelta())))
    except (ValueError, OverflowError) as error:
        raise BadUsage(f"{text[:80]!r} is no moment: {error}. Say {FORMS}") from None


def describe(at: datetime, now: datetime) -> str:
    """Write a time so that a mistake stands out: with its offset, in UTC, and how long ago."""
    ago_s = round(now.timestamp() - at.timestamp())
    distance = f"{format_seconds(ago_s)} ago" if ago_s >= 0 else f"in {format_seconds(-ago_s)}"
    in_utc = f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC, " if at.utcoffset() else ""
    return f"{RecoveryTarget(at=at)} ({in_utc}{distance})"


class When(click.ParamType):  # type: ignore[type-arg]  # generic only in newer click
    """A click parameter type for a recovery target, read with this machine's clock and time
    zone.
    """

    name = "when"

    def convert(
        self,
        value: object,
        param: click.Parameter | None,
        ctx: click.Context | None,  # noqa: ARG002
    ) -> RecoveryTarget:
        """Parse an option's value as a recovery target, and print which time it means. Raises
        BadUsage.
        """
        if isinstance(value, RecoveryTarget):
            return value
        now = datetime.now()  # noqa: DTZ005 - today's offset would be wrong for another season
        moment = parse(str(value), now)
        if moment.at is not None:  # every verb names the LSN in its result
            echo_option(param, str(value), describe(moment.at, now))
        return moment


def _lsn(words: str) -> Lsn:
    if _DATE_OR_LSN.fullmatch(words):
        high, low = words.split("/")
        raise ValueError(
            "it could be a date or an LSN; write a date as YYYY-MM-DD, and this LSN as "
            f"{high}/{low:0>8}"
        )
    lsn = parse_lsn(words)
    if not lsn:  # on the wire, 0 is the present
        raise ValueError("it is PostgreSQL's invalid LSN")
    return lsn


def _instant(words: str, now: datetime) -> datetime:
    lower = words.lower()
    if lower == "now":
        return now.astimezone(now.tzinfo)
    if lower.endswith(" ago"):
        span = re.sub(r"(?i)^an? ", "1 ", words[: -len(" ago")])
        # In UTC: within one time zone Python subtracts on the wall clock.
        return (now.astimezone(UTC) - timedelta(seconds=parse_seconds(span))).astimezone(now.tzinfo)
    words = re.sub(r"(?i)^(.+) (today|yesterday)$", r"\2 \1", words)
    words = re.sub(r"(?i)\bnoon\b", "12:00", words)
    dated = _DATE.fullmatch(words)
    if dated is None:
        clock, zone_name = _time_of_day(words)
        zone, abbreviation = _zone(zone_name, now.tzinfo)
        day = _last_day_with(clock, zone, now)
    else:
        clock, zone_name = _time_of_day(_after_date(dated))
        zone, abbreviation = _zone(zone_name, now.tzinfo)
        day = _date(dated, zone, now)
    return _resolve(datetime.combine(day, clock), zone, abbreviation)


def _after_date(dated: re.Match[str]) -> str:
    """The time of day that follows a date, with ISO 8601's `14`, `1405` and `140507` spelt out."""
    if dated["relative"]:
        if not dated["rest"]:
            raise ValueError("it lacks a time of day")
        return dated["rest"]
    return _COMPACT_TIME.sub(
        lambda found: ":".join(filter(None, (found[1], found[2] or "00", found[3]))),
        dated["rest"] or "00:00",
    )


def _date(dated: re.Match[str], zone: tzinfo | None, now: datetime) -> date:
    if dated["relative"]:
        if now.astimezone(zone).date() != now.date():
            raise ValueError("that time zone has another date than this one now; name the date")
        return now.date() - timedelta(days=_DAYS_BACK[dated["relative"].lower()])
    if dated["iso"]:
        return date.fromisoformat(dated["iso"].upper())
    if dated["named"]:
        day, name, year = dated["named"].lower().replace(",", "").split()
        if name.isdigit():
            day, name = name, day
        months = [number for number, month in enumerate(_MONTHS, 1) if month.startswith(name)]
        if not months:
            raise ValueError(f"{name} is no month")
        return date(int(year), months[0], int(day))
    return date(int(dated["year"]), int(dated["month"]), int(dated["day"]))


def _time_of_day(words: str) -> tuple[time, str]:
    """Parse a time of day, and return it with the name of its time zone, which may be empty."""
    found = _TIME.fullmatch(words)
    if found is None or not (found["minute"] or found["half"]):
        raise ValueError("a date is YYYY-MM-DD, and a time HH:MM or HH:MM:SS")
    hour = int(found["hour"])
    if found["half"]:
        if not 1 <= hour <= 12:
            raise ValueError("am and pm go with the hours 1 to 12")
        hour = hour % 12 + (12 if found["half"].lower() == "p" else 0)
    microsecond = int((found["fraction"] or "")[:6].ljust(6, "0"))
    clock = time(hour, int(found["minute"] or 0), int(found["second"] or 0), microsecond)
    return clock, found["zone"] or ""


def _zone(name: str, local: tzinfo | None) -> tuple[tzinfo | None, str]:
    """Resolve a typed time zone name into a zone, and the abbreviation, if any, that the zone must
    have at the typed time.

    Abbreviations are not unique (IST, CST), so only those of the local time zone are taken.
    """
    if name.upper() in {"Z", "UTC", "GMT"}:
        return UTC, ""
    if not name or name.isalpha():
        return local, name.upper()
    if found := _OFFSET.fullmatch(name):
        offset = int(f"{found[1]}1") * timedelta(hours=int(found[2]), minutes=int(found[3] or 0))
        if not _OFFSETS[0] <= offset <= _OFFSETS[1]:
            raise ValueError(f"no time zone has the offset {name}")
        return timezone(offset), ""
    if re.match(r"(?i)(etc/)?(utc|gmt)[-+]", name):
        raise ValueError(f"{name} is east of UTC to some programs and west to others; write +01:00")
    try:
        return ZoneInfo(name), ""
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise ValueError(f"{name} is no time zone such as UTC, +01:00 or Europe/Berlin") from None


def _last_day_with(clock: time, zone: tzinfo | None, now: datetime) -> date:
    """The last date on which the time of day `clock` has passed: today or yesterday."""
    today = now.astimezone(zone).date()
    has_passed = min(_readings(datetime.combine(today, clock), zone)) <= now.astimezone(UTC)
    return today if has_passed else today - timedelta(days=1)


def _readings(wall: datetime, zone: tzinfo | None) -> set[datetime]:
    """The UTC instants that the local time `wall` could mean: two where the clocks change, else
    one.
    """
    folds = (wall.replace(tzinfo=zone, microsecond=0, fold=fold) for fold in (0, 1))
    return {
        _EPOCH + timedelta(seconds=at.timestamp(), microseconds=wall.microsecond) for at in folds
    }


def _resolve(wall: datetime, zone: tzinfo | None, abbreviation: str) -> datetime:
    """The one instant at which the clocks of `zone` showed `wall`."""
    readings = (instant.astimezone(zone) for instant in sorted(_readings(wall, zone)))
    shown = [at for at in readings if at.replace(tzinfo=None) == wall]
    if not shown:
        raise ValueError(f"the clocks skipped {wall} when they were put forward")
    named = [at for at in shown if abbreviation in {"", at.tzname()}]
    if not named:
        raise ValueError(
            f"{abbreviation} is not the local time zone at that time, {shown[0].tzname()}; write "
            "an offset such as +01:00, or a name such as Europe/Berlin"
        )
    if len(named) > 1:
        either = " or ".join(f"'{at.isoformat(sep=' ')}'" for at in named)
        raise ValueError(f"it is ambiguous, because the clocks were put back; write {either}")
    return named[0]
