"""Fleets for the pure rules of control_plane.fleet."""

from __future__ import annotations

from typing import Any

from boreal.types import NodeName
from control_plane.fleet.model import Node, NodeState, NodeView, StorageMember

GIB = 1 << 30


def fleet_of(zones: str, **changed: dict[str, Any]) -> dict[NodeName, NodeView]:
    """A node for each letter, named n0, n1, ...; a capital is a log-only node."""
    fleet = {}
    for number, zone in enumerate(zones):
        name = NodeName(f"n{number}")
        member = StorageMember(
            name=name,
            zone=zone.lower(),
            log_address=f"{name}:1",
            frames_address=f"{name}:2",
            pages_address=f"{name}:3" if zone.islower() else "",
            page_frames_address="",
        )
        fields = {"alive": True, "lost": False, "free_bytes": 50 * GIB, **changed.get(name, {})}
        node = Node(member=member, state=fields.pop("state", NodeState.ACTIVE))
        fleet[name] = NodeView(node=node, **fields)
    return fleet
