"""Restore windows and a cluster's backup state, as text and as JSON. Pure but for the time zone."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from typing import Any, Final

from boreal.model.plurals import counted
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, RestoreWindow

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND_US: Final = 1_000_000


def local_time(unix_us: int) -> datetime:
    """Convert Unix microseconds to an exact datetime in this machine's time zone."""
    return (_EPOCH + timedelta(microseconds=unix_us)).astimezone()


def time_text(unix_us: int) -> str:
    """Format a time to the second, with its UTC offset, as `--to` takes it."""
    return local_time(unix_us).isoformat(sep=" ", timespec="seconds")


def ends(window: RestoreWindow) -> tuple[str, str]:
    """Format a window's first and last whole second, so that what is shown can be restored."""
    first_us = -(-window.from_unix_us // _SECOND_US) * _SECOND_US
    if first_us <= window.to_unix_us:
        return time_text(first_us), time_text(window.to_unix_us)
    first, last = local_time(window.from_unix_us), local_time(window.to_unix_us)
    return first.isoformat(sep=" "), last.isoformat(sep=" ")


def windows_text(windows: Sequence[RestoreWindow]) -> str:
    """Format restore windows as one phrase: `A to B, C to D`."""
    return ", ".join("{} to {}".format(*ends(each)) for each in windows) or "nothing yet"


def covers(windows: Sequence[RestoreWindow], unix_us: int) -> bool:
    """Whether a time lies within one of the restore windows."""
    return any(each.from_unix_us <= unix_us <= each.to_unix_us for each in windows)


def windows_json(windows: Sequence[RestoreWindow]) -> dict[str, Any]:
    """Restore windows and the gaps between them, as JSON."""

    def span(from_us: int, to_us: int) -> dict[str, str]:
        return {"from": local_time(from_us).isoformat(), "to": local_time(to_us).isoformat()}

    return {
        "windows": [span(each.from_unix_us, each.to_unix_us) for each in windows],
        "gaps": [span(one.to_unix_us, other.from_unix_us) for one, other in pairwise(windows)],
    }


def state_json(entry: CatalogEntry | None) -> dict[str, Any] | None:
    """The state of a cluster's continuous backup as JSON; None if it has none."""
    if entry is None or not entry.spec.backup_retention_days:
        return None
    state = entry.state.backup
    return {
        "retention_days": entry.spec.backup_retention_days,
        **windows_json(state.windows),
        "lag_bytes": state.lag_bytes,
        "size_bytes": state.size_bytes,
        "error": state.error or None,
    }


def days(count: int) -> str:
    """Format a number of days, such as `1 day` or `7 days`."""
    return counted(count, "day")
