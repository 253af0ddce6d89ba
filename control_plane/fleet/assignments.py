"""What each storage node must hold, create and delete: the answer to its heartbeat.

The answers are kept until the registry or the catalog's volumes change, so a heartbeat costs no
work for the clusters that it says nothing new about.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

from boreal.quorum import SIX_WAY
from boreal.rpc.generated import fleet_pb2
from boreal.rpc.generated.control_pb2 import Branch, StorageHeartbeatResponse
from boreal.types import NodeName, VolumeId
from control_plane import wire
from control_plane.catalog.store import Catalog
from control_plane.cluster.branches import Branch as StoredBranch
from control_plane.cluster.durable_state import DurableState
from control_plane.fleet.missed_branches import missed_branches
from control_plane.fleet.model import Group, GroupId, NodeState
from control_plane.fleet.nodes import StorageNodes
from control_plane.fleet.volumes import Family, VolumeIndex


@dataclass(slots=True, kw_only=True)
class _Assignment:
    answer: StorageHeartbeatResponse
    """The node's heartbeat response, without `groups`, `given_up` and the branches."""
    groups: list[fleet_pb2.ProtectionGroup]
    surplus: list[VolumeId] | None = None
    """The volumes that the node holds but does not need; None until they are computed."""
    missed: dict[VolumeId, StoredBranch] | None = None
    """The branches that the node lacks and can make by itself; None until they are computed."""


class Assignments:
    """Builds and caches the responses to the storage nodes' heartbeats."""

    def __init__(self, catalog: Catalog, nodes: StorageNodes) -> None:
        self._catalog = catalog
        self._nodes = nodes
        self._registry = nodes.registry
        self._index = catalog.volumes
        self._revision = self._registry.revision
        """The registry's revision that the cached responses were built from, together with
        `_index`.
        """
        self._assignments: dict[NodeName, _Assignment] = {}
        self._messages: dict[GroupId, tuple[fleet_pb2.ProtectionGroup, bytes]] = {}

    def groups_version(self, name: NodeName) -> str:
        """A digest of the storage node's protection groups, which shows whether it knows their
        state.
        """
        return self._of(name).answer.groups_version

    def branches(self, name: NodeName) -> list[Branch]:
        """Return the new branch volumes whose start the node must find, or that it must create."""
        services = (self._catalog.get(each).service for each in self._catalog.volumes.switching)
        return [
            wire.branch(making, self._owner_state(making.switch.parent))
            for service in services
            if name in service.coordinator.storage_names() and (making := service.making)
        ]

    def _owner_state(self, volume: VolumeId) -> DurableState | None:
        owner = self._catalog.volumes.owners.get(volume)
        return None if owner is None else self._catalog.get(owner).service.state.current

    def answer(self, name: NodeName, known_version: str) -> StorageHeartbeatResponse:
        """Return the response to a node's heartbeat, except for the WAL that backups must keep.

        The node's groups are left out if `known_version` is current.
        """
        assignment = self._of(name)
        if assignment.surplus is None:
            assignment.surplus = self._surplus(name)
        given_up = [volume for volume in assignment.surplus if self._may_delete(name, volume)]
        needed = self._parents_of_missed(name) if given_up else ()
        answer = StorageHeartbeatResponse(
            branches=self.branches(name),
            missed_branches=[
                wire.settled_branch(volume, branch.parent, branch.point)
                for volume, branch in self._missed(name).items()
                if branch.point
            ],
            given_up=[volume for volume in given_up if volume not in needed],
        )
        answer.MergeFrom(assignment.answer)
        if answer.groups_version != known_version:
            answer.groups.extend(assignment.groups)
        return answer

    def note_other_volumes(self, name: NodeName) -> None:
        """Discard what is cached about a node's volumes, because they have changed."""
        assignment = self._of(name)
        assignment.surplus = assignment.missed = None

    def _missed(self, name: NodeName) -> dict[VolumeId, StoredBranch]:
        assignment = self._of(name)
        if assignment.missed is None:
            wanted = []
            for group in self._registry.groups_of(name):
                if name in group.members and (family := self._index.families.get(group.id)):
                    wanted += family.complete
                    wanted += [family.parents[v] for v in family.unfinished if v in family.parents]
            report = self._nodes.report(name)
            copies = report.copies if report else None
            assignment.missed = missed_branches(wanted, self._index.branches, copies)
        return assignment.missed

    def _parents_of_missed(self, name: NodeName) -> set[VolumeId]:
        """The volumes from which some member of this node's groups has yet to make a branch."""
        members = {member for group in self._registry.groups_of(name) for member in group.members}
        return {branch.parent for member in members for branch in self._missed(member).values()}

    def _of(self, name: NodeName) -> _Assignment:
        index, revision = self._catalog.volumes, self._registry.revision
        if index is not self._index or revision != self._revision:
            self._index, self._revision = index, revision
            self._assignments, self._messages = {}, {}
        if name not in self._assignments:
            self._assignments[name] = self._assign(name, index)
        return self._assignments[name]

    def _assign(self, name: NodeName, index: VolumeIndex) -> _Assignment:
        groups, volumes, version = [], [], hashlib.sha256()
        for group in sorted(self._registry.groups_of(name), key=lambda group: group.id):
            if family := index.families.get(group.id):
                if group.id not in self._messages:
                    new = _protection_group(group, family)
                    self._messages[group.id] = new, new.SerializeToString(deterministic=True)
                message, serialized = self._messages[group.id]
                groups.append(message)
                volumes += family.complete
                version.update(serialized)
        answer = StorageHeartbeatResponse(
            members=[
                wire.storage_node(node.member)
                for node in self._registry.nodes.values()
                if node.state is not NodeState.REMOVED or node.name == name
            ],
            volume_ids=volumes,
            remembers=True,
            groups_version=version.hexdigest()[:16],
            scrub_request=self._registry.nodes[name].scrub_request,
        )
        return _Assignment(answer=answer, groups=groups)

    def _surplus(self, name: NodeName) -> list[VolumeId]:
        # A removed node may also hold volumes of clusters that are forgotten by now.
        removed = self._registry.nodes[name].state is NodeState.REMOVED

        def has_left(volume: VolumeId) -> bool:
            group = self._nodes.group(self._index.groups.get(volume))
            return group is not None and name not in group.members and name not in group.holders

        held, given_up = self._nodes.copies(name), self._index.given_up
        return sorted(each for each in held if removed or each in given_up or has_left(each))

    def _may_delete(self, name: NodeName, volume: VolumeId) -> bool:
        """Whether a storage node may delete its surplus copy of a volume, going by the other nodes'
        reports.

        Those reports do not allow it if the control plane's state was lost, or restored from an old
        copy.
        """
        copy = self._nodes.copies(name).get(volume)
        if copy is None or volume in self._index.given_up:
            return copy is not None
        group = self._nodes.group(self._index.groups.get(volume))
        if group is None:
            return not self._nodes.may_hold(volume)
        if copy.in_progress:
            return True
        copies = (self._nodes.copies(member).get(volume) for member in group.members)
        counting = sum(bool(each and each.promised) for each in copies)
        return counting >= SIX_WAY.write and copy.membership_epoch <= group.epoch


def _protection_group(group: Group, family: Family) -> fleet_pb2.ProtectionGroup:
    replacing = group.joiner.name if group.joiner and group.joiner.replacing else None
    return fleet_pb2.ProtectionGroup(
        id=group.id,
        volume_ids=[*family.complete, *family.unfinished],
        members=[
            fleet_pb2.GroupMember(name=name, since_epoch=since, replacing=name == replacing)
            for name, since in group.members.items()
        ],
        learner=group.learner.name if group.learner else "",
        enforced_epoch=group.enforced_epoch,
        parents={str(volume): parent for volume, parent in family.parents.items()},
    )
