"""The data types of storage nodes and protection groups, on which the fleet's decisions are
made.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NewType

from boreal.types import Epoch, NodeName, VolumeId

GroupId = NewType("GroupId", str)


class NodeState(Enum):
    """The states of a storage node, as in fleet.proto's NodeSummary. The values are stored."""

    ACTIVE = "active"
    DRAINING = "draining"
    REMOVED = "removed"


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageMember:
    """What a storage node reports about itself."""

    name: NodeName
    zone: str
    log_address: str
    frames_address: str
    pages_address: str
    page_frames_address: str
    id: str = ""
    """The id of the node's data directory; empty if an earlier release registered it."""

    @property
    def keeps_pages(self) -> bool:
        """Whether the node stores pages, as opposed to being log-only."""
        return bool(self.pages_address)


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A registered storage node."""

    member: StorageMember
    state: NodeState = NodeState.ACTIVE
    automatic: bool = False
    """Whether the node's drain or removal was automatic, so that it becomes active again when it
    reports.
    """
    target: str = ""
    """The node that the operator chose to take over this node's copies; empty for any."""
    gone: bool = False
    """Whether the operator has declared the node destroyed."""
    former_ids: tuple[str, ...] = ()
    """The ids of the data directories that had this node's name before, and are refused."""
    scrub_request: int = 0

    @property
    def name(self) -> NodeName:
        """The node's name, which is unique in the fleet."""
        return self.member.name


@dataclass(frozen=True, slots=True, kw_only=True)
class Learner:
    """A node that copies a group's volumes in order to replace a member."""

    name: NodeName
    leaving: NodeName


@dataclass(frozen=True, slots=True, kw_only=True)
class Joiner:
    """A group's newest member, while it does not yet count in the quorums of all volumes."""

    name: NodeName
    predecessors: tuple[NodeName, ...]
    """The storage nodes that the new member replaces, oldest first. They keep their copies until it
    counts in the quorums.
    """
    replacing: bool
    """Whether a storage node that the new member replaces may still answer requests."""


class Step(Enum):
    """The steps of a membership change. They match MembershipChange.Step of fleet.proto."""

    COPYING = "copying"
    ANNOUNCED = "announced"
    JOINING = "joining"


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A protection group: six storage nodes that hold the same volumes.

    It has a learner and a joiner at once only if the learner is to replace that joiner.
    """

    id: GroupId
    members: Mapping[NodeName, int]
    """The membership epoch at which each member joined, by its name."""
    enforced_epoch: int = 0
    learner: Learner | None = None
    joiner: Joiner | None = None

    @property
    def epoch(self) -> int:
        """The membership epoch."""
        return max(self.members.values())

    @property
    def step(self) -> Step | None:
        """The step of the group's newest membership change; None if none is in progress."""
        if self.learner:
            return Step.COPYING
        if self.joiner:
            return Step.ANNOUNCED if self.enforced_epoch < self.epoch else Step.JOINING
        return None

    @property
    def followers(self) -> set[NodeName]:
        """The nodes that must have the group's volumes: the members and the learner."""
        return {*self.members, self.learner.name} if self.learner else set(self.members)

    @property
    def holders(self) -> set[NodeName]:
        """The nodes that may keep the group's volumes: members, learner and predecessors."""
        return self.followers.union(self.joiner.predecessors if self.joiner else ())


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """A node's copy of a volume, as last reported."""

    promised: Epoch
    """The highest epoch that the copy has promised; 0 if it refuses all requests."""
    failure: str = ""
    membership_epoch: int = 0
    in_progress: bool = False
    """Whether the copy is still being fetched from peers."""
    caught_up: bool = False
    history_from: int = 0
    """The end of the copy's oldest bundle, before which it can make no branch; 0 if unknown."""

    @property
    def sound(self) -> bool:
        """Whether the copy counts in quorums, is complete and has no failure."""
        return bool(self.promised) and not (self.failure or self.in_progress)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """The present state of a storage node: its record, liveness and last report."""

    node: Node
    alive: bool
    lost: bool
    """Whether the node's heartbeats have timed out. Just after a start of the control plane a node
    is neither lost nor alive.
    """
    copies: Mapping[VolumeId, Copy] = field(default_factory=dict)
    free_bytes: int = 0
    used_bytes: int = 0
    groups: int = 0
    """The number of protection groups of which the node is a member or the learner."""
    silent_s: float = 0.0
    """How long the node has been lost, not counting outages and time in which this process did not
    run.
    """
    knows_groups: bool = True
    """Whether the node knew the present state of its groups when it sent its last report."""

    @property
    def name(self) -> NodeName:
        """The node's name."""
        return self.node.name

    @property
    def zone(self) -> str:
        """The node's availability zone."""
        return self.node.member.zone

    @property
    def keeps_pages(self) -> bool:
        """Whether the node stores pages, as opposed to being log-only."""
        return self.node.member.keeps_pages

    @property
    def usable(self) -> bool:
        """Whether the node is alive and active, so that it may be given new copies."""
        return self.alive and self.node.state is NodeState.ACTIVE

    def is_sound(self, volume: VolumeId) -> bool:
        """Whether the node is alive and has a sound copy of the volume."""
        return self.alive and volume in self.copies and self.copies[volume].sound


Fleet = Mapping[NodeName, NodeView]
"""The view of every registered storage node, by name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupView:
    """The present state of a protection group and of the clusters that use it."""

    group: Group
    volumes: tuple[VolumeId, ...]
    """The group's fully created volumes."""
    unfinished: tuple[VolumeId, ...] = ()
    """The group's volumes that are still being created."""
    unaware: tuple[str, ...] = ()
    """The instances and replicators that may be alive and have not reported the group's membership
    epoch.
    """
    announced_s: float = 0.0
    """How long ago the group's present members were announced to its instances, as far as this
    process knows.
    """
