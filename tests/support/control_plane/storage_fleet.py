"""The control plane's fleet management on real stores, with simulated nodes and a manual clock."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

from boreal.model.settings_store import SettingsStore
from boreal.rpc.generated import compute_pb2, control_pb2, fleet_pb2
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.control_pb2 import SegmentReport, StorageHeartbeatResponse
from boreal.types import InstanceName, VolumeId
from control_plane.catalog.store import STORE, Catalog, new_uid
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.coordinator import Coordinator, OtherClusters
from control_plane.cluster.state import ControlState
from control_plane.cluster_service import ClusterService
from control_plane.fleet.driver import FleetDriver
from control_plane.fleet.heartbeats import StorageHeartbeats
from control_plane.fleet.model import Group
from control_plane.fleet.nodes import StorageNodes
from control_plane.fleet.service import StorageFleetService
from control_plane.replication.replicators import Replicators
from control_plane.server import new_volume_id

REPLACE_AFTER_S = 20.0


@dataclass(kw_only=True)
class SimulatedNode:
    """Does at once what a heartbeat's answer says, and reports it with the next."""

    name: str
    zone: str
    id: str = field(default_factory=lambda: uuid4().hex)
    host: str = ""
    incarnation: str = field(default_factory=lambda: uuid4().hex)
    running: bool = True
    copies: bool = True
    """False: as a learner it never catches up."""
    segments: dict[str, SegmentReport] = field(default_factory=dict)
    groups: list[fleet_pb2.ProtectionGroup] = field(default_factory=list)
    scrub: fleet_pb2.ScrubReport | None = None
    answer: StorageHeartbeatResponse = field(default_factory=StorageHeartbeatResponse)

    def request(self) -> control_pb2.StorageHeartbeatRequest:
        host = self.host or self.name
        addresses = control_pb2.StorageAddresses(log=f"{host}:1", frames="h:2", pages="h:3")
        return control_pb2.StorageHeartbeatRequest(
            node=control_pb2.StorageNode(
                name=self.name, zone=self.zone, id=self.id, addresses=addresses
            ),
            incarnation=self.incarnation,
            segments=self.segments.values(),
            groups_version=self.answer.groups_version,
            disk=fleet_pb2.DiskSpace(free_bytes=1 << 36),
            scrub=self.scrub,
        )

    def obey(self, answer: StorageHeartbeatResponse) -> None:
        if answer.groups_version != self.answer.groups_version:
            self.groups = list(answer.groups)
        self.answer = answer
        for volume in answer.given_up:
            del self.segments[volume]
        for group in self.groups:
            since = {each.name: each.since_epoch for each in group.members}.get(self.name)
            for volume in set(group.volume_ids) & set(answer.volume_ids):
                segment = SegmentReport(volume_id=volume)
                if since is not None and since <= group.enforced_epoch:
                    stored = self.segments.get(volume, segment).membership_epoch
                    segment.promised_epoch = 1
                    segment.membership_epoch = max(stored, group.enforced_epoch)
                else:
                    segment.copy.CopyFrom(fleet_pb2.CopyProgress(caught_up=self.copies))
                self.segments[volume] = segment


def _no_task(work: Coroutine[Any, Any, None]) -> Any:
    work.close()
    return asyncio.get_running_loop().create_future()


class StorageFleet:
    """Nothing happens unless the test calls for it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.now = 0.0
        self.storage: dict[str, SimulatedNode] = {}
        self.shared: dict[Path, bytes] = {}
        """What a backend would have given to etcd."""
        self._open()

    def _open(self) -> None:
        changed, nodes = ChangeSignal(), StorageNodes(self._clock)

        def open_one(store: Path, elsewhere: Callable[[], OtherClusters]) -> ClusterService:
            keep = partial(self.shared.__setitem__, store / STORE)
            state, own = ControlState.open(store / STORE, keep), ChangeSignal(changed)
            if store == self.directory:
                nodes.load(state)
            coordinator = Coordinator(
                state, self._clock, new_volume_id, nodes, on_change=own.notify, elsewhere=elsewhere
            )
            return ClusterService(coordinator, own, SettingsStore(store))

        self.nodes, self.catalog = nodes, Catalog(self.directory, open_one, _no_task)
        self.replicators = Replicators(self._clock)
        self.driver = FleetDriver(
            self.catalog, nodes, self.replicators, changed, self._clock, REPLACE_AFTER_S
        )
        self.heartbeats = StorageHeartbeats(self.catalog, nodes, self.driver, changed, dict)
        self.service = StorageFleetService(self.catalog, nodes, self.driver)

    def _clock(self) -> float:
        return self.now

    def restart(self, first_store: bytes | None = None) -> None:
        """Start the control plane again, from what it shared or from that first store."""
        self.catalog.close()
        store = self.directory / STORE
        store.write_bytes(first_store or self.shared[store])
        self._open()

    def add(self, name: str, zone: str) -> SimulatedNode:
        self.storage[name] = SimulatedNode(name=name, zone=zone)
        return self.storage[name]

    async def start(self, count: int) -> None:
        """sn-1 and sn-2 are in zone a, the next two in b, and so on; sn-7 is in a again."""
        for number in range(count):
            self.add(f"sn-{number + 1}", "abc"[number // 2 % 3])
        await self.run(4)

    async def beat(self, node: SimulatedNode) -> None:
        node.obey(await self.heartbeats.take(node.request()))

    async def run(self, seconds: int = 1) -> None:
        """In each second all running nodes report, and the driver ticks."""
        for _ in range(seconds):
            self.now += 1
            for node in self.storage.values():
                if node.running:
                    await self.beat(node)
            self.driver.tick()

    async def instance(
        self, cluster: str = "", *, wait_ms: int = 0, **status: Any
    ) -> control_pb2.ComputeHeartbeatResponse:
        """A heartbeat of the cluster's db-1."""
        request = control_pb2.ComputeHeartbeatRequest(
            address="h:1",
            wait_ms=wait_ms,
            known=status.pop("known", None),
            status=compute_pb2.ComputeStatus(**{"instance": "db-1", "incarnation": "1", **status}),
        )
        return await self.catalog.get(cluster).service.ComputeHeartbeat(request)

    async def create(self, cluster: str = "") -> VolumeId:
        """Give the first cluster, or a new one, a volume. Its instance reports no more."""
        if cluster:
            self.catalog.add(ClusterSpec(name=cluster, uid=new_uid()))
        order = (await self.instance(cluster)).order
        assert order.kind == control_pb2.Order.CREATE_VOLUME, order.reason
        volume = VolumeId(order.volume.volume_id)
        self.catalog.get(cluster).service.coordinator.volume_created(
            volume, 7, InstanceName("db-1")
        )
        return volume

    def group(self, cluster: str = "") -> Group:
        group = self.catalog.get(cluster).service.coordinator.group
        assert group is not None
        return group

    async def drain(self, name: str, **options: Any) -> None:
        context: Any = None
        await self.service.DrainNode(fleet_pb2.DrainNodeRequest(name=name, **options), context)

    def summary(self, name: str) -> fleet_pb2.NodeSummary:
        return next(node for node in self.service.listing().nodes if node.name == name)

    def holders(self, volume: str) -> set[str]:
        return {name for name, node in self.storage.items() if volume in node.segments}

    def events(self, cluster: str = "") -> list[str]:
        """The messages of the events about storage nodes."""
        logged = self.catalog.get(cluster).service.state.events_after(0)
        return [each.message for each in logged if each.kind.name.startswith("STORAGE")]
