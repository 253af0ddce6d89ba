"""Detects that a cluster has lost storage nodes or its write quorum, and their return. Pure.

A node that has not reported since the control plane started, and has not timed out, counts as
neither lost nor back. A restart of the control plane therefore produces no event.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from boreal.quorum import SIX_WAY
from boreal.types import InstanceName, NodeName
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.liveness import Silence

_QUORUM: Final = InstanceName("")
"""The `instance` of an event about the write quorum."""
_BEGINS: Final = {EventKind.STORAGE_NODE_LOST, EventKind.WRITE_QUORUM_LOST}
_ENDS: Final = {EventKind.STORAGE_NODE_BACK, EventKind.WRITE_QUORUM_BACK}


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberHealth:
    """What the control plane knows of one of a cluster's storage nodes."""

    silence: Silence
    rebuilding: bool
    """Whether the node has lost its copy of the volume, so that it counts for no quorum."""


def quorum_problem(members: Mapping[NodeName, MemberHealth]) -> str:
    """Say why the members are too few for a commit; empty if they are enough, or may be."""
    missing = sorted(name for name, each in members.items() if each.silence.lost or each.rebuilding)
    if not missing or (left := len(members) - len(missing)) >= SIX_WAY.write:
        return ""
    return (
        f"commits wait: they need {SIX_WAY.write} storage nodes, and have {left} of "
        f"{len(members)}. Bring back {', '.join(missing)}"
    )


def open_outages(recorded: Iterable[Event], before: Iterable[str] = ()) -> frozenset[str]:
    """Return the `instance` of each loss that has no event for its return yet.

    `before` is the result for the events that precede `recorded`.
    """
    lost = set(before)
    for event in recorded:
        if event.kind in _BEGINS:
            lost.add(event.instance)
        elif event.kind in _ENDS:
            lost.discard(event.instance)
    return frozenset(lost)


def outage_events(
    members: Mapping[NodeName, MemberHealth], outages: Collection[str], now_ms: int
) -> Iterator[Event]:
    """Yield an event for each loss and each return that `outages`, from `open_outages`, lacks."""

    def event(kind: EventKind, about: str, message: str) -> Event:
        return Event(unix_ms=now_ms, kind=kind, instance=InstanceName(about), message=message)

    for name, member in sorted(members.items()):
        if member.silence.lost and name not in outages:
            yield event(EventKind.STORAGE_NODE_LOST, name, f"{name} is lost: {member.silence}")
        elif member.silence.alive and name in outages:
            yield event(EventKind.STORAGE_NODE_BACK, name, f"{name} is back")
    up = sum(each.silence.alive and not each.rebuilding for each in members.values())
    if _QUORUM in outages:
        if up >= SIX_WAY.write:
            message = f"commits have a write quorum again: {up} of {len(members)} storage nodes"
            yield event(EventKind.WRITE_QUORUM_BACK, _QUORUM, message)
    elif problem := quorum_problem(members):
        yield event(EventKind.WRITE_QUORUM_LOST, _QUORUM, problem)
