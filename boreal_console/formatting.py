"""Formats numbers and times as text. Pure except for the local time zone."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from boreal.system.advice import advice

UNKNOWN: Final = "–"


def number(value: float | None) -> str:
    """Format a number with about three significant digits and no exponent; a dash for None."""
    if value is None:
        return UNKNOWN
    digits = 0 if abs(value) >= 100 or not value else 1 if abs(value) >= 10 else 2
    return f"{value:,.{digits}f}"


def local_time(unix_s: float, form: str = "%Y-%m-%d %H:%M:%S") -> str:
    """Format a Unix time in the console's time zone, in which `boreal` reads and writes times."""
    return datetime.fromtimestamp(unix_s, UTC).astimezone().strftime(form)


def sentence(message: str) -> str:
    """Capitalize an error's message, so that it can be shown by itself."""
    return advice(message[:1].upper() + message[1:])
