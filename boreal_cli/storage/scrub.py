"""`boreal storage scrub`: has storage nodes check their data now, and collects what they found."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from boreal.client.control import Place, connect, of_control_plane
from boreal.client.storage import latest_damages
from boreal.errors import BadUsage
from boreal.operations.storage import listing
from boreal.rpc.generated.fleet_pb2 import Damage, NodeSummary
from boreal_cli.backups.progress import progress_bar

_GIVE_UP_MS: Final = 15_000
"""How long a storage node may be silent before a scrub stops waiting for it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of one storage node's scrub."""

    name: str
    complete: bool
    """Whether the node finished its scrub. It is false for a node that does not report."""
    checked_bytes: int
    damages: tuple[Damage, ...]
    """The damage that this scrub repaired, and all damage that remains."""

    @property
    def is_sound(self) -> bool:
        """Whether the node was checked, and no damage remains."""
        return self.complete and all(each.repaired for each in self.damages)


async def run(
    place: Place, names: Sequence[str], *, wait: bool = True, timeout_s: float = math.inf
) -> list[Outcome]:
    """Scrub the named storage nodes, or all, and return each one's outcome.

    Without `wait` the result is empty. Raises BadUsage or NotNow.
    """
    async with connect(place) as remote:
        found = await listing.fetch(remote, place)
        for name in names:
            if listing.named(found, name).state == NodeSummary.REMOVED:
                raise BadUsage(f"{name} is removed from the fleet, and has nothing to scrub")
        before = {
            each.name: each for each in listing.present(found) if each.name in names or not names
        }
        request = await of_control_plane(remote.storage.scrub(names), place)
        if not wait:
            return []
        nodes: list[NodeSummary] = []
        with progress_bar(in_bytes=True) as show:
            async for found in listing.follow(remote, "the scrub goes on", timeout_s):
                nodes = [each for each in listing.present(found) if each.name in before]
                if not (busy := [each for each in nodes if _is_awaited(each, request)]):
                    break
                show(
                    f"scrubbing, {len(busy)} of {len(nodes)} nodes left",
                    sum(each.scrub.checked_bytes for each in nodes),
                    sum(each.scrub.total_bytes for each in nodes),
                )
    return [outcome(before[each.name], each, request) for each in nodes]


def _is_awaited(node: NodeSummary, request: int) -> bool:
    return node.scrub.completed_request < request and (node.alive or node.silent_ms < _GIVE_UP_MS)


def outcome(before: NodeSummary, after: NodeSummary, request: int) -> Outcome:
    """Derive a node's outcome from its reports before and after the scrub numbered `request`."""
    complete = after.scrub.completed_request >= request
    return Outcome(
        name=after.name,
        complete=complete,
        checked_bytes=after.scrub.checked_bytes if complete else 0,
        damages=tuple(
            each
            for each in latest_damages(after.scrub)
            if not each.repaired or each not in before.scrub.damages
        ),
    )
