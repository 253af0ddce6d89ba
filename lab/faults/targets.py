"""Whom the words of an experiment mean at this moment. Pure."""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from boreal.names import ZONES
from lab.experiment import READER, STORAGE_NODE, WRITER, ZONE, ZONE_NAMES


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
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
    targets: Sequence[str], standing: Standing, spared: Collection[str], luck: int
) -> tuple[str, ...]:
    """The processes that the words name together, each once; none if one word finds nobody.

    Who is `spared` is hit by another fault already. Luck decides where a word fits several.
    """
    rng = random.Random(luck)  # noqa: S311 - it is to be repeated
    hit: list[str] = []
    # Names first: a role then finds somebody else.
    for word in sorted(targets, key=lambda word: word in (STORAGE_NODE, ZONE, READER)):
        free = standing.running - {*spared, *hit}
        groups = [group for group in _meant(word, standing) if group and free.issuperset(group)]
        if not groups:
            return ()
        hit += rng.choice(groups)
    return tuple(hit)


def _meant(word: str, standing: Standing) -> list[tuple[str, ...]]:
    """The groups of processes of which the word means one."""
    match word:
        case _ if word == WRITER:
            return [(standing.writer,)] if standing.writer else []
        case _ if word == READER:
            return [(name,) for name in standing.readers]
        case _ if word == STORAGE_NODE:
            return [(name,) for name in ZONES]
        case _ if word == ZONE:
            return [_nodes_of(zone, standing) for zone in ZONE_NAMES.values()]
        case _ if word in ZONE_NAMES:
            return [_nodes_of(ZONE_NAMES[word], standing)]
        case _:
            return [(word,)]


def _nodes_of(zone: str, standing: Standing) -> tuple[str, ...]:
    return tuple(name for name, its in standing.zones.items() if its == zone)
