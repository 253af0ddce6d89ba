"""Resolves target words such as `writer` or `zone` to processes. Pure."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from boreal.names import ZONES
from lab.spec.faults_spec import (
    NEW_NODE,
    READER,
    STORAGE_NODE,
    WRITER,
    WRITERS_ZONE,
    ZONE,
    ZONE_NAMES,
)
from lab.spec.regions_spec import PRIMARY, SECONDARY


@dataclass(frozen=True, slots=True, kw_only=True)
class Topology:
    """The cluster's processes and roles at one moment."""

    writer: str | None
    """The writer's name; None unless it accepts clients."""
    readers: tuple[str, ...]
    """The names of the readers that accept clients."""
    running: frozenset[str]
    zones: Mapping[str, str] = field(default_factory=ZONES.copy)
    """Each storage node's zone: a, b or c. On Kubernetes the scheduler decides."""
    other_zones: Mapping[str, str] = field(default_factory=dict)
    """The zone of each storage node that is not a member of the cluster's protection group."""
    instance_zones: Mapping[str, str] = field(default_factory=dict)
    """Each instance's zone, named as in `zones`; empty while it has none."""
    new_nodes: tuple[str, ...] = ()
    """The storage nodes that are taking a member's place."""


def choose(
    targets: Sequence[str], topology: Topology, excluded: Collection[str], seed: int
) -> tuple[str, ...]:
    """Choose distinct processes for all target words; empty if any word has no match.

    `excluded` already have a fault. The seed decides between several matches.
    """
    rng = random.Random(seed)  # noqa: S311 - must be reproducible
    hit: list[str] = []
    # Explicit names first, so that roles resolve to other processes.
    for word in sorted(targets, key=lambda word: word in (STORAGE_NODE, ZONE, READER)):
        free = topology.running - {*excluded, *hit}
        groups = [
            group for group in _candidates(word, topology) if group and free.issuperset(group)
        ]
        if not groups:
            return ()
        hit += rng.choice(groups)
    return tuple(hit)


def choose_regions(
    targets: Sequence[str],
    regions: Sequence[str],
    primary: str,
    excluded: Collection[str],
    seed: int,
) -> tuple[str, ...]:
    """Choose a distinct region for each target word; empty if any word has no match.

    `excluded` already have a fault. The seed decides between several matches.
    """
    rng = random.Random(seed)  # noqa: S311 - must be reproducible
    by_role = {PRIMARY: [primary], SECONDARY: [each for each in regions if each != primary]}
    hit: list[str] = []
    for word in sorted(targets, key=lambda word: word == SECONDARY):
        free = [each for each in by_role.get(word, [word]) if each not in {*excluded, *hit}]
        if not free:
            return ()
        hit.append(rng.choice(free))
    return tuple(hit)


def _candidates(word: str, topology: Topology) -> list[tuple[str, ...]]:
    """The groups of processes that a fault's target word, such as `reader` or `zone`, can stand
    for.
    """
    if word == ZONE:
        return [_nodes_of(zone, topology) for zone in ZONE_NAMES.values()]
    if word == WRITERS_ZONE:
        return [_writers_zone(topology)]
    if word in ZONE_NAMES:
        return [_nodes_of(ZONE_NAMES[word], topology)]
    roles: dict[str, Iterable[str]] = {
        WRITER: (topology.writer,) if topology.writer else (),
        READER: topology.readers,
        STORAGE_NODE: topology.zones,
        NEW_NODE: topology.new_nodes,
    }
    return [(name,) for name in roles.get(word, (word,))]


def _writers_zone(topology: Topology) -> tuple[str, ...]:
    """Return the running instances and the storage nodes of the writer's zone, if it is known."""
    if not (zone := topology.instance_zones.get(topology.writer or "")):
        return ()
    instances = (name for name, its in topology.instance_zones.items() if its == zone)
    return (*(name for name in instances if name in topology.running), *_nodes_of(zone, topology))


def _nodes_of(zone: str, topology: Topology) -> tuple[str, ...]:
    """Return a zone's storage nodes: its members, and its other nodes that are running."""
    others = {name: its for name, its in topology.other_zones.items() if name in topology.running}
    return tuple(name for name, its in {**topology.zones, **others}.items() if its == zone)
