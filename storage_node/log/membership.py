"""What a node knows of the fleet: its protection groups, their volumes, and its peers."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Self

from boreal.errors import NotNow
from boreal.quorum import SIX_WAY, Members, epoch_of
from boreal.rpc.generated import control_pb2, fleet_pb2
from boreal.types import NodeName, VolumeId

_ANNOUNCEMENT_S: Final = 3.0
"""How long a request to create a volume waits for a heartbeat response to announce its group."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Peer:
    """The name and addresses of another storage node."""

    name: NodeName
    log_address: str
    pages_address: str
    """The address of the peer's page service; empty for a log-only node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A protection group, the six nodes that hold a set of volumes, as one of its nodes sees it.

    It is made from ProtectionGroup in proto/fleet.proto.
    """

    members: Members
    volumes: tuple[VolumeId, ...] = ()
    """The group's volumes, each parent before its branches."""
    enforced_epoch: int = 0
    learning: bool = False
    """Whether this node is the group's learner, and not yet a member."""
    since_epoch: int = 0
    """The membership epoch at which this node became a member."""
    replacing: bool = False
    """Whether this node replaces a former member that may still answer requests."""

    @classmethod
    def from_wire(cls, own: NodeName, group: fleet_pb2.ProtectionGroup) -> Self:
        """Convert a ProtectionGroup message to the view of the node `own`."""
        members = {NodeName(member.name): member.since_epoch for member in group.members}
        return cls(
            members=members,
            volumes=tuple(map(VolumeId, group.volume_ids)),
            enforced_epoch=group.enforced_epoch,
            learning=group.learner == own or own not in members,
            since_epoch=members.get(own, 0),
            replacing=any(member.replacing for member in group.members if member.name == own),
        )

    @property
    def epoch(self) -> int:
        """The membership epoch of the group's present list of members."""
        return epoch_of(self.members)


class Membership:
    """The node's peers, groups and volumes, as of the control plane's last heartbeat response.

    It stays valid while the control plane is down.
    """

    def __init__(self) -> None:
        self.as_of = -math.inf
        """The monotonic time at which the last answered heartbeat was sent."""
        self.groups_version = ""
        self.scrub_request = 0
        """The number of the latest request for an immediate scrub; 0 if there was none."""
        self.volumes: tuple[VolumeId, ...] = ()
        """The volumes of which this node must hold a copy."""
        self.branches: tuple[control_pb2.Branch, ...] = ()
        """The branches to create or to resolve a branch point for."""
        self.missed_branches: dict[VolumeId, control_pb2.Branch] = {}
        """The branches that this node lacks although it has an ancestor, parents first."""
        self.abandoned: tuple[VolumeId, ...] = ()
        """Local volumes that are no longer used, or whose group this node has left."""
        self.changed = asyncio.Event()
        """An event that is set when `branches` or `abandoned` changes; the consumer clears it."""
        self._fleet: dict[NodeName, Peer] = {}
        self._groups: dict[VolumeId, Group] = {}
        self._in_groups: set[str] = set()
        self._whole_fleet: Group | None = None
        """The default group, of the whole fleet, for volumes that no group lists; None in a fleet
        of more than six nodes.
        """
        self._answered = asyncio.Event()
        self._last_answer: bytes | None = None

    @property
    def known(self) -> bool:
        """Whether the control plane has answered since this process started."""
        return self.as_of > -math.inf

    @property
    def has_peers(self) -> bool:
        """Whether the fleet has another node."""
        return bool(self._fleet)

    def peer(self, name: NodeName) -> Peer | None:
        """Look up another node by name; None unless it shares a protection group with this one."""
        return self._fleet.get(name) if self._whole_fleet or name in self._in_groups else None

    def group_of(self, volume: VolumeId) -> Group | None:
        """A volume's group; None unless this node is a member or the learner."""
        return self._groups.get(volume, self._whole_fleet)

    def peers_of(self, volume: VolumeId) -> tuple[Peer, ...]:
        """The other members of a volume's group."""
        group = self.group_of(volume)
        names = group.members if group else ()
        return tuple(self._fleet[name] for name in names if name in self._fleet)

    def family(self, volume: VolumeId) -> tuple[VolumeId, ...]:
        """The volumes that may share pages with `volume`, each parent before its branches."""
        group = self._groups.get(volume)
        return group.volumes if group else self.volumes

    def is_learner(self, volume: VolumeId) -> bool:
        """Whether this node copies the volume in order to become a member of its group."""
        group = self.group_of(volume)
        return group is not None and group.learning

    def may_create(self, volume: VolumeId) -> bool:
        """Whether this node may create a copy of `volume` that counts for the quorum without a
        rebuild.

        A new member may not: its predecessor may have acknowledged something on that volume.
        """
        group = self.group_of(volume)
        return group is not None and not (group.learning or group.replacing)

    async def check_creation(self, volume: VolumeId, membership_epoch: int) -> None:
        """Raise NotNow unless a caller of this membership epoch may create the volume here."""
        if not self.known and not membership_epoch:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(_ANNOUNCEMENT_S):
                while not (group := self.group_of(volume)) or group.epoch < membership_epoch:
                    await self.next_answer()
        group = self.group_of(volume)
        if volume in self.volumes:
            raise NotNow(f"volume {volume} is complete; this storage node copies it from its peers")
        if group is None or group.epoch < membership_epoch or not self.may_create(volume):
            raise NotNow(
                f"this storage node is not a full member of the protection group of {volume}; "
                "if it is joining that group, it copies the volume once that is complete"
            )

    async def next_answer(self) -> None:
        """Wait for the control plane's next heartbeat response."""
        await self._answered.wait()

    def learn(
        self, own: NodeName, answer: control_pb2.StorageHeartbeatResponse, sent_at: float = 0.0
    ) -> None:
        """Apply the response to a heartbeat that was sent at `sent_at`."""
        self.as_of = sent_at
        if (serialized := answer.SerializeToString()) != self._last_answer:
            self._last_answer = serialized
            self._apply(own, answer)
        self._answered.set()
        self._answered.clear()

    def _apply(self, own: NodeName, answer: control_pb2.StorageHeartbeatResponse) -> None:
        self.scrub_request = answer.scrub_request
        self._learn_fleet(own, answer)
        if answer.groups_version != self.groups_version or answer.groups:
            self.groups_version = answer.groups_version
            self._groups = {}
            for wire in answer.groups:
                # A parent that is gone stays on its branches' nodes, for as long as they read it.
                volumes = map(VolumeId, (*wire.parents.values(), *wire.volume_ids))
                self._groups |= dict.fromkeys(volumes, Group.from_wire(own, wire))
            self._in_groups = {each.name for wire in answer.groups for each in wire.members}
        self.missed_branches = {VolumeId(each.volume_id): each for each in answer.missed_branches}
        for volume, branch in reversed(self.missed_branches.items()):
            if volume in self._groups:  # no group lists the ancestors of an abandoned parent
                self._groups.setdefault(VolumeId(branch.parent_id), self._groups[volume])
        being_made = {branch.volume_id for branch in answer.branches}
        self.volumes = tuple(
            volume
            for volume in map(VolumeId, answer.volume_ids)
            if volume not in being_made and self.group_of(volume)
        )
        branches = tuple(answer.branches)
        abandoned = tuple(VolumeId(volume) for volume in answer.given_up)
        if (branches, abandoned) != (self.branches, self.abandoned):
            self.branches, self.abandoned = branches, abandoned
            self.changed.set()

    def _learn_fleet(self, own: NodeName, answer: control_pb2.StorageHeartbeatResponse) -> None:
        self._fleet = {
            NodeName(member.name): Peer(
                name=NodeName(member.name),
                log_address=member.addresses.log,
                pages_address=member.addresses.pages,
            )
            for member in answer.members
            if member.name != own and member.addresses.log
        }
        names = {NodeName(member.name) for member in answer.members}
        is_one_group = own in names and len(names) <= SIX_WAY.copies
        self._whole_fleet = Group(members=dict.fromkeys(sorted(names), 0)) if is_one_group else None
