"""The storage nodes as all clusters see them: the registry, and each node's last heartbeat."""

from __future__ import annotations

import secrets
from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final

from boreal.errors import NotNow
from boreal.observability import logs
from boreal.types import NodeName, VolumeId
from control_plane.cluster.liveness import (
    NODE_INTERVAL_S,
    Clock,
    FailureDetector,
    ProcessProbe,
    Silence,
)
from control_plane.cluster.state import ControlState
from control_plane.cluster.view import PointAnswer, StorageView
from control_plane.fleet import placement
from control_plane.fleet.model import Copy, Group, GroupId, Node, NodeView
from control_plane.fleet.registry import Registry
from control_plane.fleet.reports import StorageReport

REGISTERING_S: Final = 3.0
"""How long more storage nodes are expected after a new one has appeared, since they start
together.
"""

_log = logs.Log()


class StorageNodes:
    """Tracks the storage nodes' liveness and last reports, which are in memory only."""

    registry: Registry
    """The durable registry of nodes and protection groups. `load` sets it."""

    def __init__(self, clock: Clock, probe: ProcessProbe = lambda _: None) -> None:
        self._clock = clock
        self._detector = FailureDetector(clock, probe, interval_s=NODE_INTERVAL_S)
        self._reports: dict[NodeName, StorageReport] = {}
        self._registering_until = float("-inf")
        self.heartbeats: Counter[NodeName] = Counter()
        """How many heartbeats each node has sent to this process."""

    def load(self, first: ControlState) -> None:
        """Read the registry from the first cluster's store. Call this before anything else."""
        self.registry = Registry(first)

    def register(self, node: Node, *groups: Group) -> None:
        """Store a node's new record, and the groups that change with it."""
        if node.name not in self.registry.nodes:
            self._registering_until = self._clock() + REGISTERING_S
        self.registry.save(nodes=[node], groups=groups)
        _log.info("storage node registered", node=node.name, address=node.member.log_address)

    def heard(self, report: StorageReport) -> bool:
        """Record a registered node's heartbeat; return whether it was not alive before."""
        name = report.member.name
        returned = not self.silence(name).alive
        self._detector.heard(name, report.pid)
        self._reports[name] = report
        self.heartbeats[name] += 1
        return returned

    def silence(self, name: NodeName) -> Silence:
        """Return the time since the node's last heartbeat."""
        return self._detector.silence(name)

    def report(self, name: NodeName) -> StorageReport | None:
        """Return the node's last report; None if it has sent none since the control plane
        started.
        """
        return self._reports.get(name)

    def copies(self, name: NodeName) -> Mapping[VolumeId, Copy]:
        """Return the node's copies of volumes, as it last reported them."""
        report = self._reports.get(name)
        return report.copies if report else {}

    def points(self, name: NodeName) -> Mapping[VolumeId, PointAnswer]:
        """Return the branch points that the node last reported, by the id of the new volume."""
        report = self._reports.get(name)
        return report.points if report else {}

    def may_hold(self, volume: VolumeId) -> bool:
        """Whether some node that is not removed may have the volume."""
        reports = [self._reports.get(node.name) for node in self.registry.present()]
        return not reports or any(
            each is None or volume in each.copies or volume in each.coming for each in reports
        )

    def views(self) -> dict[NodeName, NodeView]:
        """Return the present view of every registered node, by name."""
        return {name: self._view(node) for name, node in self.registry.nodes.items()}

    def group(self, group_id: GroupId | None) -> Group | None:
        """Look up a cluster's group."""
        return self.registry.groups.get(group_id) if group_id else None

    def names(self, group_id: GroupId | None) -> Collection[NodeName]:
        """The members of a cluster's group; without one, all nodes."""
        if group_id is None:
            return [node.name for node in self.registry.present()]
        group = self.group(group_id)
        return group.members if group else ()

    def storage_views(
        self,
        group_id: GroupId | None,
        volume: VolumeId | None,
        only: Collection[VolumeId | None] | None,
    ) -> tuple[StorageView, ...]:
        """Return the state of a group's members, or of all nodes, for the cluster on `volume`.

        If `only` is given, all other volumes are left out.
        """
        views = []
        for name in self.names(group_id):
            copies = self.copies(name)
            held = copies if only is None else (each for each in only if each and each in copies)
            views.append(
                StorageView(
                    name=name,
                    alive=self.silence(name).alive,
                    promised=tuple((each, copies[each].promised) for each in held),
                    lost=volume is not None and volume in copies and not copies[volume].promised,
                    keeps_pages=self.registry.nodes[name].member.keeps_pages,
                    copies=copies,
                )
            )
        return tuple(views)

    def choose(self, present: GroupId | None) -> placement.Choice:
        """Choose the six nodes for a cluster's first volume.

        `present` is the group of an earlier attempt, which is kept if its nodes are usable.
        """
        fleet, group = self.views(), self.group(present)
        if group and all(fleet[name].usable for name in group.members):
            return placement.Choice(names=tuple(group.members))
        return placement.choose(fleet, registering=self._clock() < self._registering_until)

    def place(self, present: GroupId | None) -> GroupId:
        """Return the protection group for a cluster's first volume, storing it first if it is new.

        Raises NotNow if no six nodes can be chosen.
        """
        choice, former = self.choose(present), self.group(present)
        if not (names := choice.names):
            raise NotNow(choice.why_not)
        if former and tuple(former.members) == names:
            return former.id
        # Instances have the former members, and follow only a list of a higher epoch.
        epoch = former.epoch + 1 if former else 0
        group = Group(
            id=GroupId(f"pg-{secrets.token_hex(6)}"),
            members=dict.fromkeys(names, epoch),
            enforced_epoch=epoch,
        )
        self.registry.save(groups=[group])
        _log.info("protection group placed", group=group.id, members=names)
        return group.id

    def _view(self, node: Node) -> NodeView:
        silence, report = self.silence(node.name), self._reports.get(node.name)
        return NodeView(
            node=node,
            alive=silence.alive,
            lost=silence.lost,
            copies=report.copies if report else {},
            free_bytes=report.disk.free_bytes if report else 0,
            used_bytes=report.disk.used_bytes if report else 0,
            groups=len(self.registry.groups_of(node.name)),
        )
