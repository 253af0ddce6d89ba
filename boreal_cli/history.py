"""Carries out `boreal history`, which shows or discards the earlier states of a cluster."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from boreal.client.control import Place, connect, of_control_plane
from boreal.client.history import SHORTENED, History, history_of
from boreal.model.sizes import size
from boreal.operations.printable import printable
from boreal.operations.restore_windows import days, state_json, windows_text
from boreal.operations.status import entry_if_replicated
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal.system.advice import advice
from boreal.types import format_lsn


async def look(place: Place) -> tuple[History, CatalogEntry | None]:
    """Ask the control plane for a cluster's history, and for its catalog entry with the backup.

    Raises BadUsage if the control plane does not answer.
    """
    async with connect(place) as remote:
        status = await of_control_plane(remote.cluster_status(), place)
        return history_of(status), await entry_if_replicated(place, remote)


async def discard(place: Place) -> None:
    """Give up a cluster's states before the present one."""
    async with connect(place) as remote:
        await of_control_plane(remote.discard_history(), place)


def to_lines(found: History) -> list[str]:
    """Format a cluster's history for the terminal: how far back it goes, and the WAL it keeps."""
    if not found.oldest:
        return ["there is no state to go back to yet"]
    when = format_lsn(found.oldest)
    if found.oldest_at is not None:
        ago = timedelta(seconds=round((datetime.now(UTC) - found.oldest_at).total_seconds()))
        when = f"{found.oldest_at:%Y-%m-%d %H:%M:%S}, {ago} ago ({when})"
    kept = f"{size(found.log_bytes)} on each storage node"
    return [
        f"goes back to  {when}",
        advice(f"log kept      {kept}; `boreal up --history-size` changes how much"),
        *([f"window        {timedelta(seconds=found.window_s)}"] if found.window_s else []),
        *([advice(f"shortened     {SHORTENED}")] if found.is_shortened else []),
    ]


def backup_lines(entry: CatalogEntry | None) -> list[str]:
    """The lines about what a cluster's backup can restore; none if it has no backup."""
    if entry is None or not entry.spec.backup_retention_days:
        return []
    state = entry.state.backup
    windows = "; a gap; ".join(windows_text([each]) for each in state.windows) or "nothing yet"
    return [
        f"archive has   {windows}; kept for {days(entry.spec.backup_retention_days)}",
        *([f"backup fails  {printable(state.error)}"] if state.error else []),
    ]


def to_json(found: History, entry: CatalogEntry | None) -> dict[str, Any]:
    """A cluster's history and backup as JSON, with null for what is not known."""
    return {
        "oldest_lsn": format_lsn(found.oldest) if found.oldest else None,
        "oldest_at": found.oldest_at.isoformat() if found.oldest_at else None,
        "log_bytes": found.log_bytes,
        "window_s": found.window_s or None,
        "window_shortened": found.is_shortened,
        "backup": state_json(entry),
    }
