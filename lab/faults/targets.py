"""Whom the words of an experiment mean at this moment. Pure."""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from boreal.names import ZONES
from lab.experiment import READER, STORAGE_NODE, WRITER, ZONE, ZONE_NAMES


@dataclass(frozen=True, slots=True, kw_only=True)
class Topology:
    """Who is there."""

    writer: str | None
    """That takes clients."""
    readers: tuple[str, ...]
    """That take clients."""
    running: frozenset[str]
    """Every process that runs."""
    zones: Mapping[str, str] = field(default_factory=ZONES.copy)
    """Of the storage nodes: a, b or c. On Kubernetes the scheduler chooses."""


def choose(
    targets: Sequence[str], topology: Topology, excluded: Collection[str], seed: int
) -> tuple[str, ...]:
    """The processes that the words name together, each once; none if one word finds nobody.

    Who is `excluded` is hit by another fault already. Luck decides where a word fits several.
    """
    rng = random.Random(seed)  # noqa: S311 - it is to be repeated
    hit: list[str] = []
    # Names first: a role then finds somebody else.
    for word in sorted(targets, key=lambda word: word in (STORAGE_NODE, ZONE, READER)):
        free = topology.running - {*excluded, *hit}
        groups = [
            group for group in _candidates(word, topology) if group and free.issuperset(group)
        ]
        if not groups:
            return ()
        hit += rng.choice(groups)
    return tuple(hit)


def _candidates(word: str, topology: Topology) -> list[tuple[str, ...]]:
    """The groups of processes of which the word means one."""
    match word:
        case _ if word == WRITER:
            return [(topology.writer,)] if topology.writer else []
        case _ if word == READER:
            return [(name,) for name in topology.readers]
        case _ if word == STORAGE_NODE:
            return [(name,) for name in ZONES]
        case _ if word == ZONE:
            return [_nodes_of(zone, topology) for zone in ZONE_NAMES.values()]
        case _ if word in ZONE_NAMES:
            return [_nodes_of(ZONE_NAMES[word], topology)]
        case _:
            return [(word,)]


def _nodes_of(zone: str, topology: Topology) -> tuple[str, ...]:
    return tuple(name for name, its in topology.zones.items() if its == zone)
