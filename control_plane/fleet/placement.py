"""Chooses the nodes of a new protection group, and the successor of a member. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, zip_longest
from typing import Final

from boreal.quorum import SIX_WAY
from boreal.types import NodeName
from control_plane.fleet.model import Fleet, NodeState, NodeView

GROUP_BYTES: Final = 1 << 30
"""The size that a protection group is expected to grow by. Counting it as load spreads groups that
are still small.
"""
_ZONES: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """The six nodes chosen for a protection group, or the reason why none could be chosen."""

    names: tuple[NodeName, ...] = ()
    why_not: str = ""


def load(node: NodeView) -> float:
    """Return the bytes that the node would hold with one more group, divided by its free space."""
    return (node.used_bytes + (node.groups + 1) * GROUP_BYTES) / max(node.free_bytes, 1)


def choose(fleet: Fleet, *, registering: bool) -> Choice:
    """Choose the six least loaded nodes for a new group, two in each of three zones.

    A fleet whose zones do not allow that gets six that are spread as well as they can be.
    `registering` says that a new node has just appeared, so more may follow.
    """
    active = [node for node in fleet.values() if node.node.state is NodeState.ACTIVE]
    usable = [node for node in active if node.alive]
    if len(usable) < SIX_WAY.copies:
        return Choice(
            why_not=f"{len(usable)} storage nodes are alive and not being drained; a new volume "
            f"takes {SIX_WAY.copies}"
        )
    log_only = not all(node.keeps_pages for node in active)
    regular = bool(_two_in_each_zone(active, log_only=log_only))
    leaves_choice = len(active) > SIX_WAY.copies or not regular
    if leaves_choice and (registering or not all(node.alive or node.lost for node in active)):
        return Choice(why_not="the storage nodes are still registering")
    chosen = _two_in_each_zone(usable, log_only=log_only) if regular else _spread(usable)
    if not chosen:
        silent = ", ".join(node.name for node in active if not node.alive)
        return Choice(
            why_not=f"a new volume takes two storage nodes in each zone; silent: {silent}"
        )
    return Choice(names=tuple(sorted(node.name for node in chosen)))


def successors(fleet: Fleet, leaving: NodeView, members: Container[NodeName]) -> list[NodeView]:
    """The nodes that can take a member's place, best first."""
    return _ranked(
        node
        for node in fleet.values()
        if node.name not in members
        and leaving.node.target in {"", node.name}
        and not unfit_reason(node, leaving)
    )


def unfit_reason(node: NodeView, leaving: NodeView) -> str:
    """Why `node` can take none of the copies of `leaving`; empty if it can."""
    if node.zone != leaving.zone:
        return f"{node.name} is in zone {node.zone}, and {leaving.name} in zone {leaving.zone}"
    if node.keeps_pages != leaving.keeps_pages:
        with_pages, log_only = (node, leaving) if node.keeps_pages else (leaving, node)
        return f"{with_pages.name} keeps pages, and {log_only.name} is log-only"
    if node.node.state is not NodeState.ACTIVE:
        return f"{node.name} is {node.node.state.value}"
    if not node.alive:
        return f"{node.name} does not report"
    return ""


def _ranked(nodes: Iterable[NodeView]) -> list[NodeView]:
    return sorted(nodes, key=lambda node: (load(node), node.name))


def _by_zone(nodes: Iterable[NodeView]) -> list[list[NodeView]]:
    zones: defaultdict[str, list[NodeView]] = defaultdict(list)
    for node in _ranked(nodes):
        zones[node.zone].append(node)
    return list(zones.values())


def _two_in_each_zone(nodes: Iterable[NodeView], *, log_only: bool) -> list[NodeView]:
    """Pick the two least loaded nodes in each of three zones; none if there are not enough.

    With `log_only`, each pair has one node that keeps pages and one that does not.
    """
    pairs = [_one_of_each_kind(zone) if log_only else zone[:2] for zone in _by_zone(nodes)]
    complete = sorted((pair for pair in pairs if pair[1:]), key=lambda pair: sum(map(load, pair)))
    return list(chain(*complete[:_ZONES])) if len(complete) >= _ZONES else []


def _one_of_each_kind(ranked: Sequence[NodeView]) -> list[NodeView]:
    return list({node.keeps_pages: node for node in reversed(ranked)}.values())


def _spread(nodes: Iterable[NodeView]) -> list[NodeView]:
    """Pick six nodes from the zones in turn, including three that keep pages if possible."""
    in_turn = [node for node in chain(*zip_longest(*_by_zone(nodes))) if node]
    with_pages = [node for node in in_turn if node.keeps_pages][:_ZONES]
    names = {node.name for node in with_pages}
    return [*with_pages, *(node for node in in_turn if node.name not in names)][: SIX_WAY.copies]
