"""A control plane in the test's process, with simulated storage nodes and a first cluster."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, nullcontext
from pathlib import Path

from grpc import aio

from boreal.client.catalog import CatalogClient
from boreal.errors import BorealError
from boreal.model.settings_store import SettingsStore
from boreal.rpc.edge import error_to_wire, make_server, open_channel
from boreal.rpc.generated import (
    common_pb2,
    compute_pb2,
    control_pb2,
    control_pb2_grpc,
)
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState, Origin
from control_plane.catalog.store import Catalog
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.coordinator import Coordinator, OtherClusters
from control_plane.cluster.liveness import Clock
from control_plane.cluster.state import ControlState
from control_plane.cluster_service import ClusterService
from control_plane.fleet.nodes import StorageNodes
from control_plane.replication.service import Replication
from control_plane.runtime import Runtime
from control_plane.server import add_services, new_volume_id
from tests.support.control_plane.members import Instance, Members, catalog_copies
from tests.support.waiting import TIMEOUT_S

LINEAGE = [common_pb2.EpochStart(epoch=1, start_lsn=0)]


class Storage:
    """Six storage nodes; all know the same."""

    def __init__(self, stub: control_pb2_grpc.ControlAsyncStub) -> None:
        self._stub = stub
        self.held: set[str] = set()
        self.scl = 0
        self.refusal: BorealError | None = None
        """Why there is no such state."""
        self.asked: list[control_pb2.WantedPoint] = []
        self.deleted: list[str] = []
        self.late: set[str] = set()
        """What sn-1 is still making."""
        self._groups_versions: dict[int, str] = {}
        self._ancestors: dict[str, str] = {}
        """What each branch begins with."""
        self._points: dict[str, control_pb2.PointAnswer] = {}

    async def run(self) -> None:
        while True:
            for number in range(1, 7):
                answer = await self.beat(number)
            self._obey(answer)
            await asyncio.sleep(0.01)

    async def beat(self, number: int, wait_ms: int = 0) -> control_pb2.StorageHeartbeatResponse:
        addresses = control_pb2.StorageAddresses(log="h:1", frames="h:2", pages="h:3")
        late = self.late if number == 1 else set()
        segments = [
            control_pb2.SegmentReport(volume_id=volume, promised_epoch=1, scl=self.scl)
            for volume in self.held - late
        ]
        request = control_pb2.StorageHeartbeatRequest(
            node=control_pb2.StorageNode(
                name=f"sn-{number}", zone="abc"[number % 3], addresses=addresses
            ),
            segments=segments,
            points=self._points.values(),
            wait_ms=wait_ms,
            coming=late,
            groups_version=self._groups_versions.get(number),
        )
        answer = await self._stub.StorageHeartbeat(request, timeout=TIMEOUT_S)
        self._groups_versions[number] = answer.groups_version
        return answer

    def _obey(self, answer: control_pb2.StorageHeartbeatResponse) -> None:
        self._points = {}
        for branch in answer.branches:
            if branch.HasField("point"):
                self.held.add(branch.volume_id)
                self._ancestors[branch.volume_id] = branch.parent_id
                continue
            self.asked.append(branch.wanted)
            found = control_pb2.PointAnswer(volume_id=branch.volume_id)
            if self.refusal:
                found.error.CopyFrom(error_to_wire(self.refusal))
            else:
                point = control_pb2.Point(
                    lsn=100, bundle_end_lsn=90, lineage=LINEAGE, system_identifier=7
                )
                found.point.CopyFrom(point)
                found.log_goes_on = bool(branch.wanted.lsn)
            self._points[branch.volume_id] = found
        needed = {self._ancestors.get(volume) for volume in self.held}
        gone = [volume for volume in answer.given_up if volume not in needed]
        self.held -= set(gone)
        self.deleted += gone


class Fleet:
    """A control plane, its storage nodes, and db-1 that writes in the first cluster."""

    def __init__(self, channel: aio.Channel) -> None:
        self.stub = stub = control_pb2_grpc.ControlStub(channel)
        self._channel = channel
        self.catalog = CatalogClient(channel)
        self.storage = Storage(stub)
        self.writer = Instance(stub, "db-1")

    async def begin(self) -> None:
        db_1 = self.writer
        while (order := await db_1.report()).kind != control_pb2.Order.CREATE_VOLUME:
            await asyncio.sleep(0.01)
        self.storage.held.add(order.volume.volume_id)
        await Members(self._channel).created(order.volume)
        await db_1.start_over()
        assert (await db_1.report(compute_pb2.WRITER)).kind == control_pb2.Order.WRITE

    async def create(
        self, name: str, source: str = "", unix_us: int = 0, *, snapshot: bool = False
    ) -> ClusterState:
        origin = Origin(source=source, unix_us=unix_us)
        spec = ClusterSpec(name=name, origin=origin, snapshot=snapshot)
        return (await self.catalog.create(spec)).state

    async def drop(self, name: str) -> None:
        spec = (await self.catalog.get(name)).spec
        await self.catalog.delete(name, uid=spec.uid)
        await self.catalog.wait_deleted(spec)

    async def clusters(self) -> dict[str, control_pb2.ClusterSummary]:
        answer = await self.stub.ListClusters(control_pb2.ListClustersRequest(), timeout=TIMEOUT_S)
        return {each.name: each for each in answer.clusters}

    async def order(self, cluster: str, engine: str = "") -> control_pb2.Order:
        """What db-1 of another cluster is told first."""
        request = Instance(self.stub, "db-1").request()
        request.cluster, request.engine = cluster, engine
        answer = await self.stub.ComputeHeartbeat(request, timeout=TIMEOUT_S)
        return answer.order


@asynccontextmanager
async def control_plane(data_dir: Path) -> AsyncIterator[aio.Channel]:
    async with served(data_dir) as (channel, _, _):
        yield channel


@asynccontextmanager
async def served(
    data_dir: Path,
    runtime: Runtime | None = None,
    replication_clock: Clock | None = None,
    first: ClusterSpec | None = None,
    *,
    with_copies: bool = True,
) -> AsyncIterator[tuple[aio.Channel, Catalog, Replication]]:
    fleet = ChangeSignal()
    nodes = StorageNodes(time.monotonic)

    def open_cluster(directory: Path, elsewhere: Callable[[], OtherClusters]) -> ClusterService:
        changes = ChangeSignal(fleet)
        state = ControlState.open(directory / "control.db")
        if directory == data_dir:
            nodes.load(state)
        coordinator = Coordinator(
            state,
            time.monotonic,
            new_volume_id,
            nodes,
            on_change=changes.notify,
            elsewhere=elsewhere,
        )
        return ClusterService(coordinator, changes, SettingsStore(directory))

    with closing(Catalog(data_dir, open_cluster, asyncio.create_task, first=first)) as clusters:
        server = make_server()
        runtime = runtime or Runtime()
        replication, *_ = add_services(server, clusters, runtime, nodes, fleet, replication_clock)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with (
            open_channel(f"127.0.0.1:{port}") as channel,
            catalog_copies(channel) if with_copies else nullcontext(),
        ):
            yield channel, clusters, replication
        await server.stop(None)
