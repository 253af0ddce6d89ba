"""An index of the volumes of all clusters: their groups, and which of them may be deleted."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from boreal.types import VolumeId
from control_plane.cluster.branches import Branch
from control_plane.cluster.durable_state import DurableState
from control_plane.fleet.model import GroupId


@dataclass(slots=True, kw_only=True)
class Family:
    """The clusters and volumes of one protection group."""

    clusters: list[str] = field(default_factory=list)
    complete: list[VolumeId] = field(default_factory=list)
    """The fully created volumes, of which every member must have a copy. A parent comes before its
    branches.
    """
    unfinished: list[VolumeId] = field(default_factory=list)
    """The volumes that are still being created."""
    parents: dict[VolumeId, VolumeId] = field(default_factory=dict)

    def depth(self, volume: VolumeId) -> int:
        """How many known ancestors the volume has."""
        depth = 0
        while volume in self.parents:
            volume, depth = self.parents[volume], depth + 1
        return depth


class VolumeIndex:
    """An immutable index of all clusters' volumes, by owner and by protection group.

    It is derived from durable state only.
    """

    def __init__(
        self, living: Mapping[str, DurableState], dropped: Collection[DurableState]
    ) -> None:
        """Index the `living` clusters, given by name, and the volumes that `dropped` ones left."""
        families: defaultdict[GroupId, Family] = defaultdict(Family)
        self.owners: dict[VolumeId, str] = {}
        """The name of the cluster that owns each volume. Dropped clusters are left out."""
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
        self.branches: Mapping[VolumeId, Branch] = {
            volume: branch
            for state in (*living.values(), *dropped)
            for volume, branch in (*state.branches.items(), *state.abandoned_branches.items())
            if branch.point
        }
        """Every branch whose point is settled, even if it was abandoned since."""
        needed = {state.switch.parent for state in living.values() if state.switch}
        abandoned = (state.given_up_volumes for state in (*living.values(), *dropped))
        self.given_up: frozenset[VolumeId] = frozenset().union(*abandoned) - needed
        """The abandoned volumes of which no branch is being made."""


def affects_index(before: DurableState, after: DurableState) -> bool:
    """Whether a cluster's change from `before` to `after` makes a `VolumeIndex` out of date."""

    def inputs(state: DurableState) -> tuple[object, ...]:
        volumes = state.known_volumes, state.complete_volumes, state.given_up_volumes
        return state.group, volumes, state.switch and state.switch.parent

    return inputs(before) != inputs(after)
