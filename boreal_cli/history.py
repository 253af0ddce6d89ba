"""`boreal history`: how far back a cluster can go."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from boreal.client.control import Place, connect, of_control_plane
from boreal.quorum import SIX_WAY
from boreal.rpc.generated import control_pb2
from boreal.types import Lsn, format_lsn
from boreal_cli.status_view import size


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What storage keeps of a cluster's past."""

    oldest: Lsn
    """The oldest state it can go back to; 0: none yet."""
    oldest_at: datetime | None
    """When that was, in local time."""
    log_bytes: int
    """Log that each storage node keeps, at the most."""


async def look(place: Place) -> History:
    """Ask the control plane. BadUsage if there is none."""
    async with connect(place) as remote:
        return history_of(await of_control_plane(remote.cluster_status(), place))


def history_of(status: control_pb2.ClusterStatus) -> History:
    """What the nodes' reports come to. Pure.

    A state can be had once as many nodes have it as acknowledge a commit.
    """
    copies = [
        copy
        for node in status.storage
        for copy in node.segments
        if copy.volume_id == status.volume.volume_id and copy.promised_epoch
    ]
    reach = sorted((copy.history_lsn, copy.history_unix_ms) for copy in copies if copy.history_lsn)
    lsn, unix_ms = reach[SIX_WAY.write - 1] if len(reach) >= SIX_WAY.write else (0, 0)
    return History(
        oldest=Lsn(lsn),
        oldest_at=datetime.fromtimestamp(unix_ms // 1000, UTC).astimezone() if unix_ms else None,
        log_bytes=max((copy.scl - copy.start_lsn for copy in copies), default=0),
    )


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
