"""An index of the volumes of all clusters: their groups, and which of them may be deleted."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from boreal.types import VolumeId
from control_plane.cluster.durable_state import DurableState
from control_plane.fleet.model import GroupId


@dataclass(slots=True, kw_only=True)
class Family:
    """The clusters and volumes of one protection group."""

    clusters: list[str] = field(default_factory=list)
    complete: list[VolumeId] = field(default_factory=list)
    """Every member must have a copy of these. A parent comes before its branches."""
    unfinished: list[VolumeId] = field(default_factory=list)
    """Those that are being created."""
    parents: dict[VolumeId, VolumeId] = field(default_factory=dict)

    def depth(self, volume: VolumeId) -> int:
        """How many known ancestors the volume has."""
        depth = 0
        while volume in self.parents:
            volume, depth = self.parents[volume], depth + 1
        return depth


class VolumeIndex:
    """Derived from durable state only, and never changed afterwards."""

    def __init__(self, living: Mapping[str, DurableState], dropped: Iterable[DurableState]) -> None:
        """`living` are the clusters by name; `dropped` ones may have left volumes behind."""
        families: defaultdict[GroupId, Family] = defaultdict(Family)
        self.owners: dict[VolumeId, str] = {}
        """The living cluster of each volume."""
        self.groups: dict[VolumeId, GroupId] = {}
        self.switching = [name for name, state in living.items() if state.switch]
        """The clusters with a volume switch in progress."""
        for name, state in living.items():
            self.owners |= dict.fromkeys(state.known_volumes, name)
            if state.group is None:
                continue
            self.groups |= dict.fromkeys(state.known_volumes, state.group)
            family = families[state.group]
            family.clusters.append(name)
            family.complete += state.complete_volumes
            family.unfinished += sorted(
                state.known_volumes - state.complete_volumes - state.given_up_volumes
            )
            family.parents |= {volume: each.parent for volume, each in state.branches.items()}
        for family in families.values():
            family.complete = [
                each for _, each in sorted((family.depth(v), v) for v in family.complete)
            ]
        self.families: Mapping[GroupId, Family] = dict(families)
        needed = {state.switch.parent for state in living.values() if state.switch}
        abandoned = (state.given_up_volumes for state in (*living.values(), *dropped))
        self.given_up: frozenset[VolumeId] = frozenset().union(*abandoned) - needed
        """No node needs to keep these."""


def affects_index(before: DurableState, after: DurableState) -> bool:
    """Whether a `VolumeIndex` of the one state is out of date for the other."""

    def inputs(state: DurableState) -> tuple[object, ...]:
        volumes = state.known_volumes, state.complete_volumes, state.given_up_volumes
        return state.group, volumes, state.switch and state.switch.parent

    return inputs(before) != inputs(after)
