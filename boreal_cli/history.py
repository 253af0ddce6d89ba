"""`boreal history`: how far back a cluster can go."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from boreal.client.control import Place, connect, of_control_plane
from boreal.client.history import History, history_of
from boreal.types import format_lsn
from boreal_cli.status_view import size


async def look(place: Place) -> History:
    """Ask the control plane. BadUsage if there is none."""
    async with connect(place) as remote:
        return history_of(await of_control_plane(remote.cluster_status(), place))


def to_lines(found: History) -> list[str]:
    """For people."""
    if not found.oldest:
        return ["there is no state to go back to yet"]
    when = format_lsn(found.oldest)
    if found.oldest_at is not None:
        ago = timedelta(seconds=round((datetime.now(UTC) - found.oldest_at).total_seconds()))
        when = f"{found.oldest_at:%Y-%m-%d %H:%M:%S}, {ago} ago ({when})"
    kept = f"{size(found.log_bytes)} on each storage node"
    return [
        f"goes back to  {when}",
        f"log kept      {kept}; `boreal up --history-size` changes how much",
    ]


def to_json(found: History) -> dict[str, Any]:
    """For programs; null for what is not known."""
    return {
        "oldest_lsn": format_lsn(found.oldest) if found.oldest else None,
        "oldest_at": found.oldest_at.isoformat() if found.oldest_at else None,
        "log_bytes": found.log_bytes,
    }
