"""The times to which a DB cluster can be restored, from the storage nodes or from the archive."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Final

from aws_api.rds.context import RdsContext
from aws_api.rds.resources import Cluster, Database
from boreal.client.history import history_of
from boreal.errors import BorealError
from boreal.observability import logs

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_LISTED: Final = 10

_log = logs.Log()


@dataclass(frozen=True, slots=True, order=True)
class Window:
    """A restore window: any time from `start` to `end`, both included, can be restored."""

    start: datetime
    end: datetime
    is_shortened: bool = field(default=False, compare=False)
    """Whether the storage nodes have given up a part of the backtrack window."""

    def __contains__(self, time: datetime) -> bool:
        return self.start <= time <= self.end


def _windows(source: Database, spans_us: Iterable[tuple[float, float]]) -> list[Window]:
    """Convert spans in microseconds to windows, rounded inwards to the milliseconds of responses.

    Times before the master user existed are cut off.
    """
    found = []
    for from_us, to_us in spans_us:
        start = timedelta(milliseconds=math.ceil(max(from_us, source.set_up_at * 1e6) / 1000))
        end = timedelta(milliseconds=to_us // 1000)
        if start <= end:
            found.append(Window(_EPOCH + start, _EPOCH + end))
    return found


def in_archive(source: Database) -> list[Window]:
    """The windows that a database's continuous backup can restore, oldest first."""
    spans = ((each.from_unix_us, each.to_unix_us) for each in source.state.backup.windows)
    return _windows(source, spans)


async def on_nodes(context: RdsContext, cluster: Cluster) -> Window | None:
    """The window that the storage nodes' history can restore; None if too few have reported it.

    An empty cluster has been the same since its creation.
    """
    if cluster.is_empty:
        return _until_now(context, cluster, cluster.created_at * 1000)
    if cluster.archived or not cluster.state.volume_id:
        return None
    try:
        history = history_of(await context.control.of(cluster.spec.name).cluster_status())
    except BorealError as error:
        _log.warning("a cluster's history is unknown", cluster=cluster.name, why=error.message)
        return None
    if not history.oldest_unix_ms:
        return None
    oldest_ms = history.oldest_unix_ms + 1  # the nodes round it
    origin = cluster.spec.origin
    if (
        origin.HasField("archive") or origin.source_region
    ):  # earlier states may have other passwords
        oldest_ms = max(oldest_ms, cluster.spec.created_unix_ms)
    found = _until_now(context, cluster, oldest_ms)
    return found and replace(found, is_shortened=history.is_shortened)


def _until_now(context: RdsContext, cluster: Cluster, from_ms: float) -> Window | None:
    now_us = math.ceil(context.clock() * 1000) * 1000
    return next(iter(_windows(cluster, [(round(from_ms) * 1000, now_us)])), None)


def merged(nodes: Window | None, archive: Iterable[Window]) -> list[Window]:
    """Merge the storage nodes' window and the archive's into disjoint windows, oldest first."""
    found: list[Window] = []
    for each in sorted([*archive, *filter(None, [nodes])]):
        if found and each.start <= found[-1].end:
            found[-1] = Window(found[-1].start, max(found[-1].end, each.end))
        else:
            found.append(each)
    return found


def as_text(windows: list[Window]) -> str:
    """Format restore windows for an error message. Of many, only the first and the latest
    appear.
    """
    spans = [f"from {_text(each.start)} to {_text(each.end)}" for each in windows]
    if len(spans) > _LISTED:
        spans[1 : 1 - _LISTED] = [f"in {len(spans) - _LISTED} more windows"]
    return ", and ".join(spans)


def _text(time: datetime) -> str:
    return time.isoformat(timespec="milliseconds")
