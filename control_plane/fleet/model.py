"""The values that the fleet's decisions work with."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NewType

from boreal.types import Epoch, NodeName, VolumeId

GroupId = NewType("GroupId", str)


class NodeState(Enum):
    """NodeSummary.State of fleet.proto. The values are stored."""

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
    """Of its directory; empty from an earlier release."""

    @property
    def keeps_pages(self) -> bool:
        """False for a log-only node."""
        return bool(self.pages_address)


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A registered storage node."""

    member: StorageMember
    state: NodeState = NodeState.ACTIVE
    automatic: bool = False
    """No operator wants it drained or removed, so it becomes active again when it reports."""
    target: str = ""
    """The node that the operator chose to take its copies."""
    gone: bool = False
    """The operator's word that it is destroyed."""
    former_ids: tuple[str, ...] = ()
    """Directories that had this name before, and are refused."""
    scrub_request: int = 0

    @property
    def name(self) -> NodeName:
        """Unique in the fleet."""
        return self.member.name


@dataclass(frozen=True, slots=True, kw_only=True)
class Learner:
    """A node that copies a group's volumes in order to replace a member."""

    name: NodeName
    leaving: NodeName


@dataclass(frozen=True, slots=True, kw_only=True)
class Joiner:
    """A group's newest member, until it counts for all volumes."""

    name: NodeName
    predecessors: tuple[NodeName, ...]
    """Those in whose place it is, oldest first. They keep their copies until it counts."""
    replacing: bool
    """A predecessor may still answer."""


class Step(Enum):
    """MembershipChange.Step of fleet.proto."""

    COPYING = "copying"
    ANNOUNCED = "announced"
    JOINING = "joining"


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A protection group. It has a learner and a joiner at once only to replace that joiner."""

    id: GroupId
    members: Mapping[NodeName, int]
    """Each with the membership epoch at which it joined."""
    enforced_epoch: int = 0
    learner: Learner | None = None
    joiner: Joiner | None = None

    @property
    def epoch(self) -> int:
        """The membership epoch."""
        return max(self.members.values())

    @property
    def step(self) -> Step | None:
        """How far the newest change has come; None if there is none."""
        if self.learner:
            return Step.COPYING
        if self.joiner:
            return Step.ANNOUNCED if self.enforced_epoch < self.epoch else Step.JOINING
        return None

    @property
    def followers(self) -> set[NodeName]:
        """The nodes that must have its volumes: the members and the learner."""
        return {*self.members, self.learner.name} if self.learner else set(self.members)

    @property
    def holders(self) -> set[NodeName]:
        """The nodes that may keep its volumes."""
        return self.followers.union(self.joiner.predecessors if self.joiner else ())


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """A node's copy of a volume, as last reported."""

    promised: Epoch
    """0: it refuses all requests."""
    failure: str = ""
    membership_epoch: int = 0
    in_progress: bool = False
    """It is being made from peers."""
    caught_up: bool = False

    @property
    def sound(self) -> bool:
        """Whether it counts in quorums, and nothing is wrong with it."""
        return bool(self.promised) and not (self.failure or self.in_progress)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """A storage node at this moment."""

    node: Node
    alive: bool
    lost: bool
    """It has timed out. Just after a start of the control plane it is neither this nor alive."""
    copies: Mapping[VolumeId, Copy] = field(default_factory=dict)
    free_bytes: int = 0
    used_bytes: int = 0
    groups: int = 0
    """How many it is a member or the learner of."""
    outdated: bool = False
    """It runs an earlier release, which knows no membership epochs."""
    silent_s: float = 0.0
    """How long it has been lost, without outages and the time that this process did not run."""
    knows_groups: bool = True
    """It sent its last report after it had heard of the present state of its groups."""

    @property
    def name(self) -> NodeName:
        """Its name."""
        return self.node.name

    @property
    def zone(self) -> str:
        """Its availability zone."""
        return self.node.member.zone

    @property
    def keeps_pages(self) -> bool:
        """False for a log-only node."""
        return self.node.member.keeps_pages

    @property
    def usable(self) -> bool:
        """Whether it may be given new copies."""
        return self.alive and self.node.state is NodeState.ACTIVE

    def is_sound(self, volume: VolumeId) -> bool:
        """Whether it is alive, with a sound copy of the volume."""
        return self.alive and volume in self.copies and self.copies[volume].sound


Fleet = Mapping[NodeName, NodeView]
"""Every registered node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupView:
    """A group and its clusters at this moment."""

    group: Group
    volumes: tuple[VolumeId, ...]
    """The complete ones."""
    unfinished: tuple[VolumeId, ...] = ()
    """Those that are being created."""
    outdated: tuple[str, ...] = ()
    """The live instances and replicators of an earlier release."""
    unaware: tuple[str, ...] = ()
    """Those that may be alive and have not reported the group's membership epoch."""
    announced_s: float = 0.0
    """How long the present members have been announced, as far as this process knows."""
