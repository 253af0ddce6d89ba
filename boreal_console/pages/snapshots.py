"""The page of a cluster's history: its restorable range, backup, snapshots, clones and
backtrack.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from typing import Final

from boreal.client.history import history_of
from boreal.model.plurals import counted
from boreal.model.sizes import size
from boreal.operations.logical_slots import last_reported
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal.rpc.generated.control_pb2 import ClusterStatus
from boreal.types import format_lsn
from boreal_console import actions
from boreal_console.clone_tree import descendants
from boreal_console.commands import Action
from boreal_console.formatting import UNKNOWN, local_time, sentence
from boreal_console.nodes import (
    BAD,
    WARNING,
    Child,
    Node,
    card,
    empty,
    figure,
    node,
    notice,
    offer,
    table,
)
from boreal_console.pages.clusters import phase
from boreal_console.tab import Tab

_EPOCH: Final = datetime.fromtimestamp(0, UTC)


def build(tab: Tab) -> None:
    """Build the page with the selected cluster's history, backup, snapshots and clones."""
    fleet, name = tab.fleet, tab.selection.cluster

    async def content() -> list[Node]:
        below = descendants((await fleet.listing()).entries, name)
        entry = await fleet.entry(name)
        status = await fleet.control.of(name).cluster_status()
        return [
            _history(tab, status),
            _backup(entry),
            _snapshots(tab, [each for each in below if each.spec.snapshot]),
            _clones(tab, [each for each in below if not each.spec.snapshot]),
        ]

    tab.live(content, 2.0)


def _history(tab: Tab, status: ClusterStatus) -> Node:
    history, slots = history_of(status), last_reported(status)
    at = history.oldest_at
    figures = node(
        ".figures.plain",
        figure(
            "Earliest restorable time",
            local_time(at.timestamp()) if at else UNKNOWN,
            at.tzname() if at else "there is no state to go back to yet",
        ),
        figure("Earliest LSN", format_lsn(history.oldest) if history.oldest else UNKNOWN),
        figure("WAL kept", size(history.log_bytes), "on each storage node"),
    )
    backtrack = offer(actions.backtrack(tab.fleet, tab.selection.cluster, slots))
    undo = _backtracks(tab, status, history.oldest_unix_ms, slots)
    return card("History", figures, undo, aside=[backtrack])


def _backtracks(
    tab: Tab, status: ClusterStatus, oldest_unix_ms: int, slots: Sequence[str]
) -> Node | None:
    """The table of the backtracks that can still be undone, the newest first; None without any."""
    rows: list[list[Child]] = []
    for used in reversed(status.used_volumes[1:]):
        if used.from_unix_us <= oldest_unix_ms * 1000:
            break
        left = (_EPOCH + timedelta(microseconds=used.from_unix_us - 1)).astimezone()
        before, at = left.isoformat(sep=" "), local_time(left.timestamp())
        undo = actions.backtrack(tab.fleet, tab.selection.cluster, slots, to=before)
        button = offer(replace(undo, label="Undo", title=f"Undo the backtrack of {at}"), "small")
        lsn = node("code", format_lsn(used.from_lsn))
        rows.append([node("time", at), lsn, node("code.copyable", before), button])
    return table(("Backtrack", "To LSN", "Undone by a backtrack to", ">"), rows) if rows else None


def _backup(entry: CatalogEntry) -> Node:
    backup, days = entry.state.backup, entry.spec.backup_retention_days
    if not days:
        remedy = f"`boreal backups retention DAYS --cluster {entry.spec.name}` starts one."
        return card("Backup", empty("cloud_off", "No continuous backup", remedy))
    spans = [(each.from_unix_us / 1e6, each.to_unix_us / 1e6) for each in backup.windows]
    figures = node(
        ".figures.plain",
        figure("Retention period", counted(days, "day")),
        figure("Restorable from", local_time(spans[0][0]) if spans else UNKNOWN),
        figure(
            "Restorable until",
            local_time(spans[-1][1]) if spans else UNKNOWN,
            f"{size(backup.lag_bytes)} of WAL not archived yet",
        ),
        figure("Size in the archive", size(backup.size_bytes)),
    )
    gaps = [
        notice(f"Gap in the backup from {local_time(start)} to {local_time(end)}.", WARNING)
        for (_, start), (end, _) in pairwise(spans)
    ]
    error = notice(sentence(backup.error), BAD) if backup.error else None
    return card("Backup", figures, error, *gaps)


def _snapshots(tab: Tab, entries: Sequence[CatalogEntry]) -> Node:
    rows = [
        _row(tab, each, node("strong", each.spec.name), actions.restore(tab.fleet, each.spec.name))
        for each in entries
    ]
    none = empty("photo_camera", "No snapshots", "A snapshot keeps a state beyond the history.")
    take = offer(actions.snapshot(tab.fleet, tab.selection.cluster), "primary")
    return card("Snapshots", _table(rows) if rows else none, aside=[take])


def _clones(tab: Tab, entries: Sequence[CatalogEntry]) -> Node:
    rows = [
        _row(tab, each, node("a", each.spec.name, href=tab.link("/topology", each.spec.name)))
        for each in entries
    ]
    explanation = "A clone is a cluster of the present state, or of any time in the history."
    none = empty("account_tree", "No clones", explanation)
    clone = offer(actions.clone(tab.fleet, tab.selection.cluster))
    return card("Clones and restores", _table(rows) if rows else none, aside=[clone])


def _table(rows: Sequence[Sequence[Child]]) -> Node:
    return node(".even", table(("Name", "Status", "From", "LSN", "Created", ">"), rows))


def _row(tab: Tab, entry: CatalogEntry, name: Node, *more: Action) -> list[Child]:
    offered = (actions.drop(tab.fleet, entry.spec.name), *more)
    return [
        name,
        phase(entry),
        entry.spec.origin.source,
        node("code", format_lsn(entry.state.origin_lsn) if entry.state.origin_lsn else UNKNOWN),
        local_time(entry.spec.created_unix_ms / 1000),
        node(".actions", *(offer(each, "small") for each in offered)),
    ]
