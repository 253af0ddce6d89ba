"""The fleet's storage nodes, the membership changes under way, and what scrubbing has found."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from boreal.client.storage import latest_damages, listed_nodes, step_name
from boreal.model.plurals import counted
from boreal.model.sizes import size
from boreal.rpc.generated.fleet_pb2 import (
    ListNodesResponse,
    MembershipChange,
    NodeSummary,
    ScrubReport,
)
from boreal_console import storage_actions
from boreal_console.fleet import Fleet
from boreal_console.formatting import UNKNOWN, local_time, sentence
from boreal_console.nodes import (
    BAD,
    GOOD,
    IDLE,
    WARNING,
    Child,
    Node,
    badge,
    card,
    figure,
    node,
    offer,
    table,
)
from boreal_console.tab import Tab

_NODES: Final = ("Name", "Status", "Zone", "Stores", "Volumes>", "Used>", "Free>", "Scrubbed", ">")
_CHANGES: Final = ("From", "To", "Clusters", "Step", "Copied>")
_DAMAGES: Final = ("Found", "Node", "Volume", "What", "Status")
_SHOWN_DAMAGES: Final = 50


def build(tab: Tab) -> None:
    """Build the page of the storage nodes."""

    async def content() -> list[Node]:
        return overview(tab.fleet, await tab.fleet.control.storage.nodes())

    tab.live(content, 1.0)


def overview(fleet: Fleet, found: ListNodesResponse) -> list[Node]:
    """Return the storage page's content: key figures, membership changes, nodes and damage."""
    nodes = listed_nodes(found)
    add = offer(storage_actions.add(fleet), "primary") if fleet.is_local else None
    learners = {each.joining for each in found.changes}
    rows = (_row(fleet, each, each.name in learners) for each in nodes)
    parts = (
        _figures(nodes, found.changes),
        _changes(found.changes),
        card(
            "Storage nodes", table(_NODES, rows), aside=[offer(storage_actions.scrub(fleet)), add]
        ),
        _damages(nodes),
    )
    return [each for each in parts if each]


def _figures(nodes: Sequence[NodeSummary], changes: Sequence[MembershipChange]) -> Node:
    members = [each for each in nodes if each.state != NodeSummary.REMOVED]
    alive = sum(each.alive for each in members)
    spares = sum(
        each.alive and each.state == NodeSummary.ACTIVE and not each.groups for each in members
    )
    damages = [damage for each in members for damage in latest_damages(each.scrub)]
    remaining = sum(not each.repaired for each in damages)
    return node(
        ".figures",
        figure(
            "Up",
            f"{alive} of {len(members)}",
            f"including {counted(spares, 'spare')}",
            "" if alive == len(members) else WARNING,
        ),
        figure("Used", size(sum(each.disk.used_bytes for each in members)), "by all copies"),
        figure("Membership changes", str(len(changes)), "under way", WARNING if changes else ""),
        figure(
            "Damage",
            str(remaining) if remaining else "None",
            f"{len(damages) - remaining} repaired",
            BAD if remaining else "",
        ),
    )


def _row(fleet: Fleet, summary: NodeSummary, learns: bool) -> list[Child]:
    name, disk = summary.name, summary.disk
    offered = []
    if summary.state == NodeSummary.DRAINING:
        offered = [storage_actions.cancel(fleet, name)]
    elif summary.state == NodeSummary.ACTIVE:
        offered = [storage_actions.replace(fleet, name)] if fleet.is_local else []
        offered.append(storage_actions.drain(fleet, name))
    return [
        node("strong", name),
        node("div", _status(summary, learns), node(".detail", sentence(summary.blocked))),
        summary.zone,
        "WAL and pages" if summary.keeps_pages else "WAL",
        str(summary.volumes),
        size(disk.used_bytes) if disk.total_bytes else UNKNOWN,
        size(disk.free_bytes) if disk.total_bytes else UNKNOWN,
        _scrubbed(summary.scrub),
        node(".actions", *(offer(each, "small") for each in offered)),
    ]


def _status(summary: NodeSummary, learns: bool) -> Node:
    if summary.state == NodeSummary.REMOVED:
        return badge("removed", IDLE)
    if not summary.alive:
        return badge("down", BAD)
    if summary.state == NodeSummary.DRAINING:
        return badge("draining", WARNING)
    if learns:
        return badge("copying", WARNING)
    if summary.unhealthy_volumes:
        return badge(f"{counted(summary.unhealthy_volumes, 'volume')} not ready", WARNING)
    return badge("up", GOOD) if summary.groups else badge("spare", IDLE)


def _scrubbed(scrub: ScrubReport) -> str:
    if scrub.running:
        return f"now: {size(scrub.checked_bytes)} of {size(scrub.total_bytes)}"
    return local_time(scrub.finished_unix_ms / 1000) if scrub.finished_unix_ms else "not yet"


def _changes(changes: Sequence[MembershipChange]) -> Node | None:
    rows: list[list[Child]] = [
        [
            each.leaving,
            each.joining,
            ", ".join(each.clusters),
            node(
                "div", badge(step_name(each), WARNING), node(".detail", sentence(each.waiting_for))
            ),
            f"{size(each.progress.copied_bytes)} of {size(each.progress.total_bytes)}",
        ]
        for each in changes
    ]
    return card("Copies under way", table(_CHANGES, rows)) if rows else None


def _damages(nodes: Sequence[NodeSummary]) -> Node | None:
    found = [(each.name, damage) for each in nodes for damage in latest_damages(each.scrub)]
    found.sort(key=lambda pair: (pair[1].repaired, -pair[1].unix_ms))
    rows: list[list[Child]] = [
        [
            local_time(damage.unix_ms / 1000),
            name,
            node("code", damage.volume_id),
            damage.what,
            node(
                "div",
                badge("repaired", GOOD) if damage.repaired else badge("not repaired", BAD),
                node(".detail", sentence(damage.why_not)),
            ),
        ]
        for name, damage in found[:_SHOWN_DAMAGES]
    ]
    return card("Damage found", table(_DAMAGES, rows)) if rows else None
