"""Formats numbers and durations for the report. Pure."""

from __future__ import annotations


def format_duration(seconds: float) -> str:
    """Format a duration: 240 ms, 2.1 s, 12 min 30 s, 1 h 5 min."""
    if seconds < 0.9995:
        return _with_unit(seconds * 1000, "ms", tenths_below=10)
    if seconds < 59.95:
        return _with_unit(seconds, "s")
    minutes, rest = divmod(round(seconds), 60)
    if minutes < 60:
        return _with_unit(minutes, "min") + (f" {_with_unit(rest, 's')}" if rest else "")
    hours, minutes = divmod(minutes, 60)
    return _with_unit(hours, "h") + (f" {_with_unit(minutes, 'min')}" if minutes else "")


def format_time(seconds: float) -> str:
    """Format a time since the start: 0.5 s, 75.5 s, 12:30, 1:02:30."""
    if seconds < 180:
        return f"{seconds:.1f}\N{NO-BREAK SPACE}s"
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{rest:02}" if hours else f"{minutes}:{rest:02}"


def _with_unit(value: float, unit: str, tenths_below: float = 60) -> str:
    """Join a value and its unit with a no-break space."""
    digits = f"{value:.1f}".removesuffix(".0") if value < tenths_below else f"{value:.0f}"
    return f"{digits}\N{NO-BREAK SPACE}{unit}"


def number(value: float) -> str:
    """Format with two significant digits below ten, otherwise as an integer."""
    return f"{value:,.0f}" if value >= 10 or value == int(value) else f"{value:.2g}"


def truncate(text: str, most: int) -> str:
    """Truncate to `most` characters, with an ellipsis."""
    return text if len(text) <= most else text[: most - 1].rstrip() + "…"
