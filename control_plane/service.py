"""The Control service: dispatches each call to its cluster."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Any, Final

from grpc import aio

from boreal.client.blue_green import replicating_id
from boreal.client.upgrades import is_major
from boreal.engines import POSTGRES, lookup
from boreal.errors import BadUsage
from boreal.model.endpoint_addresses import endpoint_addresses
from boreal.model.host_names import HostNames
from boreal.model.identifiers import (
    aurora_version_of,
    has_iam_authentication,
    identifier_of,
    with_identifiers,
)
from boreal.model.password_salt import salt_of
from boreal.names import FIRST
from boreal.rpc.generated import compute_pb2, control_pb2, control_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.region_port_pb2 import Envelope
from boreal.rpc.local_calls import serve_locally
from control_plane.catalog.capacity import is_serverless
from control_plane.catalog.exclusions import Operation
from control_plane.catalog.service import CatalogService
from control_plane.catalog.upgrades.agents import assigned_build, check_build
from control_plane.catalog.upgrades.driver import take_conversion
from control_plane.cluster.replica import check_promoted
from control_plane.cluster_service import ClusterService
from control_plane.fleet.heartbeats import StorageHeartbeats
from control_plane.recovery.copy_service import CatalogCopies
from control_plane.regions import views
from control_plane.regions.service import RegionsService
from control_plane.replication.aws_records import AwsRecordsMonitor
from control_plane.replication.service import Replication
from control_plane.settings import check_instance_settings

_LONGEST_POLL_S: Final = 1.0
"""The longest that a replicator's heartbeat is held back; well below the heartbeat timeout."""

_Context = aio.ServicerContext[Any, Any]


class ControlService(control_pb2_grpc.ControlServicer):
    """Serves the Control calls of control.proto, by passing each to its cluster or component."""

    def __init__(
        self,
        catalog: CatalogService,
        storage: StorageHeartbeats,
        replication: Replication,
        regions: RegionsService,
        copies: CatalogCopies,
    ) -> None:
        self._copies = copies
        self._catalog_service = catalog
        self._catalog = catalog.catalog
        self._storage = storage
        self._replication = replication
        self._regions = regions
        self._aws_records = AwsRecordsMonitor(self._catalog.first.state)

    @asynccontextmanager
    async def local_heartbeats(self, host: str, port: int) -> AsyncIterator[None]:
        """Accept heartbeats on Unix sockets too, beside the gRPC server at HOST:PORT."""
        storage, compute = control_pb2.StorageHeartbeatRequest, control_pb2.ComputeHeartbeatRequest
        async with (
            serve_locally(host, port, "StorageHeartbeat", storage, self.StorageHeartbeat),
            serve_locally(host, port, "ComputeHeartbeat", compute, self.ComputeHeartbeat),
        ):
            yield

    # --- all clusters ----------------------------------------------------------------------------

    async def StorageHeartbeat(
        self, request: control_pb2.StorageHeartbeatRequest, context: _Context | None = None
    ) -> control_pb2.StorageHeartbeatResponse:
        """Take a storage node's heartbeat, and answer with the volumes that it must hold."""
        self._copies.check_heartbeat(request)
        return await self._storage.take(request)

    async def ReplicatorHeartbeat(
        self, request: control_pb2.ReplicatorHeartbeatRequest, context: _Context
    ) -> control_pb2.ReplicatorHeartbeatResponse:
        """Take a replicator's heartbeat, and long-poll for other tasks."""
        wait_s = min(request.wait_ms / 1000, _LONGEST_POLL_S)
        answer = await self._replication.heartbeat(request, wait_s)
        await self._copies.check_confirmed()
        return answer

    async def ReportAwsRecords(
        self, request: control_pb2.AwsRecordsReport, context: _Context
    ) -> control_pb2.AwsRecordsReportResponse:
        """Note whether the archive's copy of the AWS API's records is behind."""
        self._aws_records.reported(request.problem)
        return control_pb2.AwsRecordsReportResponse()

    async def RegionMessage(self, request: Envelope, context: _Context) -> Envelope:
        """Take a call of a linked region's control plane."""
        return await self._regions.take_message(request)

    async def ListClusters(
        self, request: control_pb2.ListClustersRequest, context: _Context
    ) -> control_pb2.ListClustersResponse:
        """A summary of every entry of the catalog."""
        owners = self._catalog.volumes.owners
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
        self, request: control_pb2.ComputeHeartbeatRequest, context: _Context | None = None
    ) -> control_pb2.ComputeHeartbeatResponse:
        """Process an instance's heartbeat, and answer with its order and configuration."""
        entry, engine = self._catalog.get(request.cluster), request.engine or POSTGRES
        if engine != entry.spec.engine:
            raise BadUsage(
                f"the cluster {entry.spec.name} has the engine {entry.spec.engine}, and this "
                f"instance runs {engine[:80]}; start it with --engine {entry.spec.engine}"
            )
        in_image = self._catalog_service.builds.in_image
        check_build(entry, request, in_image=in_image)
        if entry.service.withheld.update(request.status, entry.spec, time.monotonic()):
            entry.service.changed.notify()
        for each in entry.spec.instances:
            if each.name == request.status.instance and not each.external:
                request.status.tier = each.tier  # it was started with the tier of that time
        if request.status.takes_clients:
            entry.start_failures.forget(request.status.instance)
        answer = await entry.service.ComputeHeartbeat(request)
        _add_identifiers(answer.instances, entry.spec)
        await self._copies.check_orders(entry, request.status.volume.volume_id)
        check_build(entry, request, in_image=in_image)  # an upgrade may have ended the long poll
        answer.identity.blue_green = replicating_id(entry.spec)
        answer.identity.fleet = answer.identity.fleet or self._catalog.get(FIRST).spec.uid
        answer.identity.password_salt = salt_of(entry.spec)
        answer.settings.update(entry.service.overrides(entry.spec, request.status.instance))
        answer.locale = entry.spec.locale
        answer.aurora_version = aurora_version_of(entry.spec)
        answer.iam_authentication = has_iam_authentication(entry.spec)
        if entry.placement is not None:
            answer.host_names.extend(HostNames(self._regions.links.region).of_cluster(entry.spec))
            answer.host_names.extend(endpoint_addresses(entry.spec, entry.placement))
        if in_image:
            answer.build = assigned_build(entry, request)
        answer.reboot = entry.rebooted.get(request.status.instance) == request.status.incarnation
        if is_serverless(entry.spec, request.status.instance):
            answer.capacity.CopyFrom(entry.spec.capacity)
        if entry.service.state.current.membership.is_member:
            answer.global_view.CopyFrom(views.global_view(self._regions.members.of(entry)))
        return answer

    async def ReportStartFailure(
        self, request: control_pb2.StartFailureReport, context: _Context
    ) -> control_pb2.StartFailureReportResponse:
        """Record why an instance does not run, for the clients that wait for it."""
        entry = self._catalog.get(request.cluster)
        entry.start_failures.add(request)
        entry.service.changed.notify()
        return control_pb2.StartFailureReportResponse()

    async def VolumeCreated(
        self, request: control_pb2.VolumeCreatedRequest, context: _Context
    ) -> control_pb2.VolumeCreatedResponse:
        """Record a volume as ready: a new cluster's, a seeded replica or a major upgrade's."""
        entry = self._catalog.get(request.cluster)
        if entry.service.state.current.membership.is_secondary:
            self._regions.members.of(entry).seeded(request)
            return control_pb2.VolumeCreatedResponse()
        if entry.service.state.current.volume and is_major(entry.spec.upgrade):
            take_conversion(request, entry, self._catalog, self._catalog_service.builds)
            return control_pb2.VolumeCreatedResponse()
        return entry.service.VolumeCreated(request, entry.spec.engine)

    async def Promote(
        self, request: control_pb2.PromoteRequest, context: _Context
    ) -> control_pb2.PromoteResponse:
        """End a physical import by promoting its replica volume, so that it gets a writer."""
        if self._catalog.get(request.cluster).spec.deleting:
            raise BadUsage(f"the cluster {request.cluster} is being deleted")
        async with self._catalog_service.held(request.cluster) as entry:
            return await entry.service.Promote(request)

    async def WatchRouting(
        self, request: control_pb2.WatchRoutingRequest, context: _Context
    ) -> AsyncIterator[control_pb2.Routing]:
        """Stream a cluster's instances that accept clients: once at first, and after each
        change.
        """
        await self._copies.await_confirmed()
        async for routing in self._of(request.cluster).WatchRouting():
            yield routing

    async def GetStatus(
        self, request: control_pb2.GetClusterStatusRequest, context: _Context
    ) -> control_pb2.ClusterStatus:
        """The cluster's status."""
        entry = self._catalog.get(request.cluster)
        status = entry.service.status()
        status.engine = entry.spec.engine
        status.backtrack_window_s = entry.spec.backtrack_window_s
        status.aws_records_problem = self._aws_records.problem
        _add_identifiers(status.instances, entry.spec)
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
        self._catalog.get(request.cluster).admit(Operation.BACKTRACK)
        async with self._catalog_service.held(request.cluster) as entry:
            return await entry.service.Backtrack(request, lambda: entry.admit(Operation.BACKTRACK))

    async def DiscardHistory(
        self, request: compute_pb2.DiscardHistoryRequest, context: _Context
    ) -> compute_pb2.DiscardHistoryResponse:
        """Have the writer give up the cluster's history."""
        self._check_promoted(request.cluster, "discarding the history")
        async with (
            self._catalog_service.held(request.cluster) as entry,
            entry.service.instances.writer_agent("DiscardHistory") as agent,
        ):
            return await agent.DiscardHistory(request, timeout=context.time_remaining())

    async def RemoveInstance(
        self, request: control_pb2.RemoveInstanceRequest, context: _Context
    ) -> control_pb2.RemoveInstanceResponse:
        """Forget an instance."""
        return await self._of(request.cluster).RemoveInstance(request)

    async def ListEvents(
        self, request: control_pb2.ListEventsRequest, context: _Context
    ) -> control_pb2.ListEventsResponse:
        """Return a cluster's events after the requested id."""
        entry = self._catalog.get(request.cluster)
        answer = entry.service.ListEvents(request)
        for event in answer.events:
            event.identifier = with_identifiers(event.instance, entry.spec, event.unix_ms)
            event.text = with_identifiers(event.message, entry.spec, event.unix_ms)
        return answer

    async def ChangeSettings(
        self, request: control_pb2.ChangeSettingsRequest, context: _Context
    ) -> control_pb2.ChangeSettingsResponse:
        """Change the engine's settings, or list them."""
        entry = self._catalog.get(request.cluster)
        if not request.set and not request.reset:
            return await entry.service.ChangeSettings(request, entry.spec)
        lookup(entry.spec.engine).settings.admit(request.set)
        if request.instance:
            instances = entry.service.instances.statuses()
            await check_instance_settings(entry.service.settings, request, instances)
            return control_pb2.ChangeSettingsResponse()
        entry.service.check_own_settings(request)
        async with self._catalog_service.held(request.cluster) as entry:
            return await entry.service.ChangeSettings(request, entry.spec)


def _add_identifiers(instances: Iterable[control_pb2.InstanceStatus], spec: ClusterSpec) -> None:
    chosen = {each.name: identifier_of(each) for each in spec.instances}
    for each in instances:
        each.identifier = chosen.get(each.status.instance, each.status.instance)
