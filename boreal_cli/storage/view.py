"""The output of `boreal storage list` and `scrub`: the JSON form, and tables made from it."""

from __future__ import annotations

from collections.abc import Container, Sequence
from datetime import UTC, datetime

from boreal.client.storage import latest_damages, listed_nodes, state_name, step_name
from boreal.model.sizes import size
from boreal.operations.printable import printable
from boreal.operations.status import Json
from boreal.rpc.generated.fleet_pb2 import Damage, ListNodesResponse, MembershipChange, NodeSummary
from boreal_cli.status_view import wrapped
from boreal_cli.storage.scrub import Outcome
from boreal_cli.table import Cell, Column, Line, line, table

_SHOWN_CLUSTERS = 3


def to_json(found: ListNodesResponse) -> Json:
    """The storage nodes and membership changes as JSON. A removed node is listed only while it
    runs.
    """
    return {
        "nodes": [_node(each) for each in listed_nodes(found)],
        "changes": [_change(each) for each in found.changes],
    }


def _node(node: NodeSummary) -> Json:
    disk, scrub = node.disk, node.scrub
    return {
        "name": node.name,
        "id": node.id or None,
        "zone": node.zone,
        "state": state_name(node),
        "alive": node.alive,
        "silent_ms": node.silent_ms,
        "keeps_pages": node.keeps_pages,
        "groups": node.groups,
        "volumes": node.volumes,
        "unhealthy_volumes": node.unhealthy_volumes,
        "used_bytes": disk.used_bytes if disk.total_bytes else None,
        "free_bytes": disk.free_bytes if disk.total_bytes else None,
        "total_bytes": disk.total_bytes or None,
        "blocked": node.blocked or None,
        "scrub": {
            "running": scrub.running,
            "checked_bytes": scrub.checked_bytes,
            "total_bytes": scrub.total_bytes,
            "finished_at": _time(scrub.finished_unix_ms),
            "damages": [_damage(each) for each in latest_damages(scrub)],
        },
    }


def _change(change: MembershipChange) -> Json:
    return {
        "clusters": list(change.clusters),
        "leaving": change.leaving,
        "joining": change.joining,
        "step": step_name(change),
        "copied_bytes": change.progress.copied_bytes,
        "total_bytes": change.progress.total_bytes,
        "waiting_for": change.waiting_for or None,
    }


def _damage(damage: Damage) -> Json:
    return {
        "volume": damage.volume_id,
        "kind": damage.kind,
        "what": damage.what,
        "repaired": damage.repaired,
        "why_not": damage.why_not or None,
        "found_at": _time(damage.unix_ms),
    }


def _time(unix_ms: int) -> str | None:
    return datetime.fromtimestamp(unix_ms / 1000, UTC).isoformat() if unix_ms else None


def to_lines(report: Json, width: int) -> list[Line]:
    """Format the storage nodes, the changes under way and any warnings for the terminal."""
    columns = (
        Column("name"),
        Column("zone"),
        Column("state"),
        Column("stores", spare=2),
        Column("groups", spare=3, right=True),
        Column("volumes", right=True),
        Column("used", right=True),
        Column("free", right=True),
        Column("scrubbed", spare=1),
    )
    learners = {each["joining"] for each in report["changes"]}
    rows = [
        (
            printable(node["name"]),
            printable(node["zone"]),
            _state(node, learners),
            "WAL, pages" if node["keeps_pages"] else "WAL",
            str(node["groups"]),
            str(node["volumes"]),
            size(node["used_bytes"]),
            size(node["free_bytes"]),
            _scrubbed(node["scrub"]),
        )
        for node in report["nodes"]
    ]
    notes = [each for node in report["nodes"] for each in _notes(node)]
    parts = (_changes(report["changes"], width), wrapped(notes, width))
    return [*table(columns, rows, width), *(e for part in parts if part for e in (line(), *part))]


def _state(node: Json, learners: Container[str]) -> Cell:
    if not node["alive"]:
        draining = "draining, " if node["state"] == "draining" else ""
        return Cell(f"{draining}silent for {node['silent_ms'] / 1000:.0f} s", "bold red")
    if node["state"] != "active":
        return Cell(node["state"], "yellow")
    if node["groups"]:
        return Cell("active", "green")
    return Cell("learner", "yellow") if node["name"] in learners else Cell("spare")


def _scrubbed(scrub: Json) -> str:
    if scrub["running"]:
        return f"now, {min(100, 100 * scrub['checked_bytes'] // max(scrub['total_bytes'], 1))} %"
    if scrub["finished_at"]:
        return f"{datetime.fromisoformat(scrub['finished_at']).astimezone():%Y-%m-%d %H:%M}"
    return "not yet"


def _notes(node: Json) -> list[tuple[str, str]]:
    name, notes = node["name"], []
    if node["blocked"]:
        notes.append((f"{name}: {node['blocked']}", "yellow"))
    if count := node["unhealthy_volumes"]:
        notes.append((f"{name}: {count} of its copies do not count for quorums now", "yellow"))
    if node["state"] == "removed":
        notes.append((f"{name} holds nothing any more, and can be stopped", ""))
    remaining = (each for each in node["scrub"]["damages"] if not each["repaired"])
    return [*notes, *(_damage_note(name, each) for each in remaining)]


def _damage_note(node: str, damage: Json) -> tuple[str, str]:
    what = f"{damage['what']} (volume {damage['volume']})"
    if damage["repaired"]:
        return f"{node} repaired {what}", ""
    return f"{node} has not repaired {what}: {damage['why_not'] or 'not yet'}", "bold red"


def _changes(changes: Sequence[Json], width: int) -> list[Line]:
    columns = (
        Column("change"),
        Column("clusters", wraps=True),
        Column("step"),
        Column("copied", spare=1, right=True),
        Column("waiting for", wraps=True),
    )
    rows = [
        (
            printable(f"{each['leaving']} → {each['joining']}"),
            _few(each["clusters"]),
            each["step"],
            f"{size(each['copied_bytes'])} of {size(each['total_bytes'])}",
            printable(each["waiting_for"] or ""),
        )
        for each in changes
    ]
    return table(columns, rows, width) if rows else []


def _few(names: Sequence[str]) -> str:
    more = len(names) - _SHOWN_CLUSTERS
    return ", ".join(names[:_SHOWN_CLUSTERS]) + (f" and {more} more" if more > 0 else "")


def scrub_json(outcomes: Sequence[Outcome]) -> Json:
    """The result of a scrub as JSON."""
    nodes = [
        {
            "name": each.name,
            "complete": each.complete,
            "checked_bytes": each.checked_bytes,
            "damages": [_damage(damage) for damage in each.damages],
        }
        for each in outcomes
    ]
    return {"sound": all(each.is_sound for each in outcomes), "nodes": nodes}


def scrub_lines(report: Json, width: int) -> list[Line]:
    """Format the result of a scrub for the terminal."""
    columns = (Column("name"), Column("checked", right=True), Column("result"))
    rows = [
        (printable(each["name"]), size(each["checked_bytes"]), _result(each))
        for each in report["nodes"]
    ]
    notes = [_damage_note(each["name"], one) for each in report["nodes"] for one in each["damages"]]
    return [*table(columns, rows, width), *([line()] if notes else []), *wrapped(notes, width)]


def _result(node: Json) -> Cell:
    if not node["complete"]:
        return Cell("not scrubbed: it is silent", "bold red")
    repaired = sum(each["repaired"] for each in node["damages"])
    if remaining := len(node["damages"]) - repaired:
        return Cell(f"{remaining} damaged, {repaired} repaired", "bold red")
    return Cell(f"{repaired} repaired", "yellow") if repaired else Cell("no damage", "green")
