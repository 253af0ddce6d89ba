"""The Control service: dispatches each call to its cluster, and handles storage heartbeats."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Final

from grpc import aio

from boreal.engines import POSTGRES, lookup
from boreal.errors import BadUsage
from boreal.names import FIRST
from boreal.rpc.generated import control_pb2, control_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, DeleteEntryRequest, Origin
from boreal.rpc.generated.region_port_pb2 import Envelope
from boreal.types import VolumeId
from control_plane import wire
from control_plane.catalog.capacity import is_serverless
from control_plane.catalog.service import CatalogService
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.replica import check_promoted
from control_plane.cluster.storage_nodes import StorageNodes
from control_plane.cluster_service import ClusterService
from control_plane.node_reports import NodeReports
from control_plane.regions import views
from control_plane.regions.service import RegionsService
from control_plane.replication.service import Replication
from control_plane.volume_retention import VolumeRetention

_LONGEST_POLL_S: Final = 1.0
"""Well below the heartbeat timeout."""

_Context = aio.ServicerContext[Any, Any]


class ControlService(control_pb2_grpc.ControlServicer):
    """Control of control.proto."""

    def __init__(
        self,
        catalog: CatalogService,
        nodes: StorageNodes,
        replication: Replication,
        regions: RegionsService,
        changes: ChangeSignal,
    ) -> None:
        """`changes` is notified of the changes of every cluster."""
        self._catalog_service = catalog
        self._catalog = catalog.catalog
        self._nodes = nodes
        self._replication = replication
        self._regions = regions
        self._signal = changes
        self._reports = NodeReports()
        self._held: dict[str, frozenset[VolumeId]] = {}
        """The volumes that each storage node reports to hold or to be creating."""
        self._passed_on: dict[str, tuple[control_pb2.StorageHeartbeatRequest, VolumeRetention]] = {}
        """Each node's last report that went to all clusters, and the retention at that time."""

    # --- all clusters ----------------------------------------------------------------------------

    async def StorageHeartbeat(
        self, request: control_pb2.StorageHeartbeatRequest, context: _Context
    ) -> control_pb2.StorageHeartbeatResponse:
        """Take a storage node's heartbeat, and answer with the volumes that it must hold."""
        report = self._reports.take(request)
        held = frozenset(volume for volume, _ in report.promised)
        self._held[report.member.name] = held.union(map(VolumeId, request.coming))
        returned = self._nodes.heard(report.member.name, report.promised, report.heartbeat.pid)
        self._pass_on(report, returned=returned)
        with suppress(TimeoutError):
            async with asyncio.timeout(min(request.wait_ms / 1000, _until_turn_s())):
                while request.wait_ms and self._branches() == list(request.known.branches):
                    await self._signal.wait()
        retention = self._catalog.retention
        answer = control_pb2.StorageHeartbeatResponse(
            branches=self._branches(),
            volume_ids=retention.wanted,
            remembers=True,
            backup_lsn=self._replication.backup_lsn(),
        )
        answer.members.extend(self._catalog.first.members())
        announced = (VolumeId(branch.volume_id) for branch in answer.branches)
        self._held[report.member.name] |= frozenset(announced)
        answer.given_up.extend(sorted(held & retention.given_up))
        if len(self._held) == len(answer.members):
            self._catalog.forget_dropped(self._held)
        return answer

    def _pass_on(self, report: wire.StorageReport, *, returned: bool) -> None:
        """Pass the report to every cluster, unless nothing has changed."""
        name, retention = report.member.name, self._catalog.retention
        heartbeat, wanted = self._passed_on.get(name, (None, None))
        if (
            heartbeat is report.heartbeat
            and wanted is retention
            and not (returned or retention.switching)
        ):
            return
        try:
            for entry in self._catalog:
                entry.service.storage_heartbeat(report, returned=returned)
        except BadUsage:  # a seventh storage node
            self._nodes.forget(name)
            raise
        self._passed_on[name] = report.heartbeat, retention

    def _branches(self) -> list[control_pb2.Branch]:
        """The branches that storage nodes must resolve or create."""
        if not self._catalog.retention.switching:
            return []
        return [wire.branch(made) for each in self._catalog if (made := each.service.making)]

    async def ReplicatorHeartbeat(
        self, request: control_pb2.ReplicatorHeartbeatRequest, context: _Context
    ) -> control_pb2.ReplicatorHeartbeatResponse:
        """Take a replicator's heartbeat, and long-poll for other tasks."""
        wait_s = min(request.wait_ms / 1000, _LONGEST_POLL_S)
        return await self._replication.heartbeat(request, wait_s)

    async def RegionMessage(self, request: Envelope, context: _Context) -> Envelope:
        """Take a call of a linked region's control plane."""
        return await self._regions.take_message(request)

    async def CreateCluster(
        self, request: control_pb2.CreateClusterRequest, context: _Context
    ) -> control_pb2.CreateClusterResponse:
        """Catalog.Create of a cluster without instances."""
        spec = ClusterSpec(
            name=request.name, snapshot=request.snapshot, owner=request.owner, engine=request.engine
        )
        if not request.empty:
            origin = Origin(source=request.source, lsn=request.lsn, unix_us=request.unix_us)
            spec.origin.CopyFrom(origin)
        elif request.source or request.lsn or request.unix_us or request.snapshot:
            raise BadUsage("an empty cluster begins as no other one")
        state = (await self._catalog_service.Create(spec)).state
        return control_pb2.CreateClusterResponse(volume_id=state.volume_id, lsn=state.origin_lsn)

    async def DropCluster(
        self, request: control_pb2.DropClusterRequest, context: _Context
    ) -> control_pb2.DropClusterResponse:
        """Catalog.Delete of a cluster whose instances are stopped."""
        entry = self._catalog.get(request.name)
        if entry.spec.name != FIRST:
            await entry.service.check_stopped(entry.service.state.current.instances.keys())
        await self._catalog_service.Delete(
            DeleteEntryRequest(name=request.name, uid=entry.spec.uid)
        )
        await self._catalog_service.await_dropped(entry)
        return control_pb2.DropClusterResponse()

    async def ListClusters(
        self, request: control_pb2.ListClustersRequest, context: _Context
    ) -> control_pb2.ListClustersResponse:
        """A summary of every entry of the catalog."""
        owners = self._catalog.volume_owners()
        summaries = []
        for entry in self._catalog:
            summary = entry.service.summary(entry.spec.name, owners)
            summary.snapshot, summary.owner = entry.spec.snapshot, entry.spec.owner
            summary.engine = entry.spec.engine
            summaries.append(summary)
        return control_pb2.ListClustersResponse(clusters=summaries)

    # --- one cluster -----------------------------------------------------------------------------

    def _of(self, name: str) -> ClusterService:
        return self._catalog.get(name).service

    def _check_promoted(self, name: str, action: str) -> None:
        check_promoted(self._of(name).state.current.replica, name, action)

    async def ComputeHeartbeat(
        self, request: control_pb2.ComputeHeartbeatRequest, context: _Context
    ) -> control_pb2.ComputeHeartbeatResponse:
        """See ClusterService, as for all that follow."""
        entry, engine = self._catalog.get(request.cluster), request.engine or POSTGRES
        if engine != entry.spec.engine:
            raise BadUsage(
                f"the cluster {entry.spec.name} has the engine {entry.spec.engine}, and this "
                f"instance runs {engine[:80]}; start it with --engine {entry.spec.engine}"
            )
        answer = await entry.service.ComputeHeartbeat(request)
        answer.identity.fleet = answer.identity.fleet or self._catalog.get(FIRST).spec.uid
        if is_serverless(entry.spec, request.status.instance):
            answer.capacity.CopyFrom(entry.spec.capacity)
        if entry.service.state.current.membership.is_member:
            answer.global_view.CopyFrom(views.global_view(self._regions.members.of(entry)))
        return answer

    async def VolumeCreated(
        self, request: control_pb2.VolumeCreatedRequest, context: _Context
    ) -> control_pb2.VolumeCreatedResponse:
        """The volume is ready."""
        entry = self._catalog.get(request.cluster)
        if entry.service.state.current.membership.is_secondary:
            self._regions.members.of(entry).seeded(request)
            return control_pb2.VolumeCreatedResponse()
        return entry.service.VolumeCreated(request, entry.spec.engine)

    async def Promote(
        self, request: control_pb2.PromoteRequest, context: _Context
    ) -> control_pb2.PromoteResponse:
        """End a physical import."""
        if self._catalog.get(request.cluster).spec.deleting:
            raise BadUsage(f"the cluster {request.cluster} is being deleted")
        async with self._catalog_service.held(request.cluster) as entry:
            return await entry.service.Promote(request)

    async def WatchRouting(
        self, request: control_pb2.WatchRoutingRequest, context: _Context
    ) -> AsyncIterator[control_pb2.Routing]:
        """The routing, now and after each change."""
        async for routing in self._of(request.cluster).WatchRouting():
            yield routing

    async def GetStatus(
        self, request: control_pb2.GetClusterStatusRequest, context: _Context
    ) -> control_pb2.ClusterStatus:
        """The cluster's status."""
        entry = self._catalog.get(request.cluster)
        status = entry.service.status()
        status.engine = entry.spec.engine
        return status

    async def Failover(
        self, request: control_pb2.FailoverRequest, context: _Context
    ) -> control_pb2.FailoverResponse:
        """Switch over to another instance."""
        self._check_promoted(request.cluster, "a failover")
        async with self._catalog_service.held(request.cluster) as entry:
            return await entry.service.Failover(request)

    async def Backtrack(
        self, request: control_pb2.BacktrackRequest, context: _Context
    ) -> control_pb2.BacktrackResponse:
        """Backtrack the cluster to an earlier state."""
        self._check_promoted(request.cluster, "a backtrack")
        async with self._catalog_service.held(request.cluster) as entry:
            return await entry.service.Backtrack(request)

    async def RemoveInstance(
        self, request: control_pb2.RemoveInstanceRequest, context: _Context
    ) -> control_pb2.RemoveInstanceResponse:
        """Forget an instance."""
        return await self._of(request.cluster).RemoveInstance(request)

    async def ListEvents(
        self, request: control_pb2.ListEventsRequest, context: _Context
    ) -> control_pb2.ListEventsResponse:
        """The event log."""
        return self._of(request.cluster).ListEvents(request)

    async def ChangeSettings(
        self, request: control_pb2.ChangeSettingsRequest, context: _Context
    ) -> control_pb2.ChangeSettingsResponse:
        """Change the engine's settings, or list them."""
        if not request.set and not request.reset:
            return await self._of(request.cluster).ChangeSettings(request)
        lookup(self._catalog.get(request.cluster).spec.engine).settings.admit(request.set)
        self._of(request.cluster).check_own_settings(request)
        async with self._catalog_service.held(request.cluster) as entry:
            return await entry.service.ChangeSettings(request)


def _until_turn_s() -> float:
    """The time to the next common answer. Nodes that are answered together call together, which
    wakes this process once a second instead of six times.
    """
    return _LONGEST_POLL_S - time.monotonic() % _LONGEST_POLL_S
