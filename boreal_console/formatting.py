"""Numbers and times as text. Pure but for the local time zone."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

UNKNOWN: Final = "–"


def number(value: float | None) -> str:
    """About three significant digits, and no exponent."""
    if value is None:
        return UNKNOWN
    digits = 0 if abs(value) >= 100 or not value else 1 if abs(value) >= 10 else 2
    return f"{value:,.{digits}f}"


def size(size_bytes: float) -> str:
    """In binary units."""
    if size_bytes < 1024:
        return f"{size_bytes:.0f} B"
    power = next((n for n in (1, 2, 3) if size_bytes < 1024 ** (n + 1)), 4)
    return f"{number(size_bytes / 1024**power)} {'KMGT'[power - 1]}iB"


def local_time(unix_s: float, form: str = "%Y-%m-%d %H:%M:%S") -> str:
    """In the time zone of the console's process, as `boreal` reads and writes times."""
    return datetime.fromtimestamp(unix_s, UTC).astimezone().strftime(form)


def counted(count: int, noun: str) -> str:
    """`1 row`, `2 rows`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def sentence(message: str) -> str:
    """An error's message, which starts in lower case, for display by itself."""
    return message[:1].upper() + message[1:]
