"""The Regions service of proto/regions.proto, and the calls of proto/region_messages.proto.

A client's call becomes a RegionRequest to the region that has to carry it out, which may be this.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from google.protobuf.message import DecodeError
from grpc import aio

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import (
    BadUsage,
    BorealError,
    MalformedRequest,
    NotNow,
    UnknownOutcome,
    Unreachable,
)
from boreal.model.regions import display_name
from boreal.names import check_engine
from boreal.rpc.edge import error_to_wire
from boreal.rpc.generated import regions_pb2, regions_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import CatalogListing, CatalogQuery
from boreal.rpc.generated.region_messages_pb2 import (
    Exchange,
    MemberCall,
    RegionReply,
    RegionRequest,
)
from boreal.rpc.generated.region_port_pb2 import Envelope
from boreal.rpc.generated.regions_pb2 import (
    GlobalCluster,
    GlobalClusterState,
    Link,
    MemberRequest,
    RoleChange,
)
from control_plane.catalog.service import CatalogService
from control_plane.cluster.membership import Stage
from control_plane.regions import exchange, records, views
from control_plane.regions.directory import Directory
from control_plane.regions.joining import Joining
from control_plane.regions.links import CALL_S, Links
from control_plane.regions.members import Members
from control_plane.regions.role_changes import RoleChanges
from control_plane.replication.forwarding import START_S
from control_plane.replication.replicators import NONE_REPORTS
from control_plane.runtime import Runtime

_CREATE_S: Final = 15.0
_ROLE_CHANGE_S: Final = 320.0
_POLL_S: Final = 0.05

_Context = aio.ServicerContext[Any, Any]


class RegionsService(regions_pb2_grpc.RegionsServicer):
    """Serves the Regions calls of regions.proto: links between regions, and global clusters."""

    def __init__(
        self,
        catalog: CatalogService,
        runtime: Runtime,
        links: Links,
        members: Members,
        directory: Directory,
        joining: Joining,
    ) -> None:
        self._catalog = catalog
        self._runtime = runtime
        self.links = links
        self.members = members
        self._directory = directory
        self._joining = joining
        self._changes = RoleChanges(catalog, links, members)
        links.carry_out = self._carry_out

    # --- links -----------------------------------------------------------------------------------

    async def ListLinks(
        self, request: regions_pb2.ListLinksRequest, context: _Context
    ) -> regions_pb2.ListLinksResponse:
        """Return this region's name and the state of its links."""
        return regions_pb2.ListLinksResponse(region=self.links.region, links=self.links.states())

    async def Invite(self, request: regions_pb2.InviteRequest, context: _Context) -> Link:
        """Return the invitation with which another region can link to this one."""
        port = await self._replication_port()
        return Link(
            region=self.links.region,
            fleet=self.links.fleet,
            address=port.address,
            authority=port.authority,
        )

    async def AddLink(self, request: Link, context: _Context) -> regions_pb2.AddLinkResponse:
        """Link to another region, and so trust it, given its invitation."""
        await self._replication_port()
        self.links.add(request)
        return regions_pb2.AddLinkResponse()

    async def RemoveLink(
        self, request: regions_pb2.RemoveLinkRequest, context: _Context
    ) -> regions_pb2.RemoveLinkResponse:
        """Remove the link to a region, unless a global cluster has members here and there."""
        for member in self.members.of_region():
            if request.region != member.region and records.member_in(member.record, request.region):
                raise BadUsage(
                    f"{display_name(member.record)} has members here and in "
                    f"{request.region}; `boreal global detach` one of them first"
                )
        self.links.remove(request.region)
        return regions_pb2.RemoveLinkResponse()

    async def _replication_port(self) -> Link:
        """Return the replication port's address and authority, starting the replicator if needed.

        Raises BadUsage if no replicator reports, or if it has no such port.
        """
        timeout = LoadAwareTimeout(START_S)
        while not await self.links.await_replicator(0) or self.members.port is None:
            if timeout.is_over():
                raise BadUsage(NONE_REPORTS)
            await self._runtime.ensure_replicator()
            await asyncio.sleep(_POLL_S)
        if not (self.members.port.address and self.members.port.authority):
            raise BadUsage(
                f"{self.links.region} has no replication port: its replicator needs TLS and "
                "--region-listen; see `boreal docs global`"
            )
        return self.members.port

    async def ListEntries(
        self, request: regions_pb2.ListEntriesRequest, context: _Context
    ) -> CatalogListing:
        """The catalog of a linked region."""
        region = request.region or self.links.region
        self._check_linked(region)
        return (await self._call(region, RegionRequest(entries=CatalogQuery()))).entries

    # --- global clusters -------------------------------------------------------------------------

    async def ListGlobalClusters(
        self, request: regions_pb2.ListGlobalClustersRequest, context: _Context
    ) -> regions_pb2.ListGlobalClustersResponse:
        """List the global clusters of this region and, unless `local`, of the linked ones."""
        if request.local:
            states = sorted(self._directory.local(request.name), key=lambda s: s.record.name)
        else:
            states = [each.state for each in await self._directory.everywhere(request.name)]
        return regions_pb2.ListGlobalClustersResponse(region=self.links.region, clusters=states)

    async def CreateGlobalCluster(
        self, request: GlobalCluster, context: _Context
    ) -> GlobalClusterState:
        """Create a global cluster, in the region of its primary."""
        if len(request.members) > 1:
            raise BadUsage("a global cluster begins with its primary; add secondaries afterwards")
        if request.engine:
            check_engine(request.engine)
        region = next((each.region for each in request.members), "") or self.links.region
        self._check_linked(region)
        return (await self._call(region, RegionRequest(create=request), _CREATE_S)).clusters[0]

    async def ModifyGlobalCluster(
        self, request: GlobalCluster, context: _Context
    ) -> GlobalClusterState:
        """Change a global cluster, in the region that owns its record."""
        records.check_name(request.name)
        everywhere = await self._directory.everywhere()
        found = next((each for each in everywhere if each.record.uid == request.uid), None)
        if found is None:
            raise BadUsage(f"the global cluster {request.name} has been deleted")
        if any(each.record.name == request.name for each in everywhere if each is not found):
            raise BadUsage(f"there is a global cluster {request.name} already")
        return (await self._call(found.home, RegionRequest(modify=request))).clusters[0]

    async def DeleteGlobalCluster(
        self, request: regions_pb2.GlobalClusterName, context: _Context
    ) -> regions_pb2.DeleteGlobalClusterResponse:
        """Delete a global cluster that has no members."""
        found = await self._directory.find(request.name)
        if found.record.members:
            there = ", ".join(each.region for each in found.record.members)
            raise BadUsage(f"{request.name} has members in {there}; detach them first")
        await self._call(found.region, RegionRequest(delete=found.record))
        return regions_pb2.DeleteGlobalClusterResponse()

    async def AddPrimary(
        self, request: regions_pb2.AddPrimaryRequest, context: _Context
    ) -> GlobalClusterState:
        """Make a cluster of this region the primary of a global cluster without members."""
        return await self._directory.add_primary(request.name, request.cluster)

    async def GetMasterPassword(
        self, request: regions_pb2.GetMasterPasswordRequest, context: _Context
    ) -> regions_pb2.GetMasterPasswordResponse:
        """Return the master password of the fleet in which a member's database was created.

        It is empty if that is this fleet.
        """
        membership = self._catalog.catalog.get(request.cluster).service.state.current.membership
        return regions_pb2.GetMasterPasswordResponse(password=membership.master_password)

    # --- changes of roles ------------------------------------------------------------------------

    async def Detach(self, request: MemberRequest, context: _Context) -> GlobalClusterState:
        """Detach a member from its global cluster, telling the primary first and then the member.

        At least one of the two has to answer.
        """
        call = await self._member_call(request)
        primary, states = call.record.primary, list[GlobalClusterState]()
        if primary != call.region:
            with suppress(Unreachable, UnknownOutcome):
                states += (await self._call(primary, RegionRequest(remove=call))).clusters
        if states:
            call.record.CopyFrom(states[0].record)
        try:
            states += (await self._call(call.region, RegionRequest(leave=call))).clusters
        except Unreachable, UnknownOutcome:
            if not states:
                raise
        if states:
            return states[0]
        # The primary does not answer. It will find the member gone.
        record = records.without(call.record, call.region)
        unknown = [regions_pb2.MemberState(region=each.region) for each in record.members]
        return GlobalClusterState(record=record, members=unknown)

    async def Switchover(self, request: MemberRequest, context: _Context) -> RoleChange:
        """Have the primary hand its role over to the secondary in the requested region."""
        call = await self._member_call(request)
        primary = call.record.primary
        try:
            await self.links.await_reachable(primary)
        except Unreachable as error:
            raise NotNow(
                f"a switchover needs the primary, and a failover does not: {error.message}"
            ) from None
        return (await self._call(primary, RegionRequest(switchover=call), _ROLE_CHANGE_S)).change

    async def Failover(self, request: MemberRequest, context: _Context) -> RoleChange:
        """Have the secondary in the requested region promote itself to the primary."""
        call = await self._member_call(request)
        return (await self._call(call.region, RegionRequest(failover=call), _ROLE_CHANGE_S)).change

    async def _member_call(self, request: MemberRequest) -> MemberCall:
        record = (await self._directory.find(request.name)).record
        records.get_member(record, request.region)
        return MemberCall(record=record, region=request.region)

    # --- between regions -------------------------------------------------------------------------

    def _check_linked(self, region: str) -> None:
        if region not in {self.links.region, *self.links.linked}:
            raise BadUsage(
                f"{self.links.region} is not linked with {region[:40]!r}; see `boreal global link`"
            )

    async def _call(
        self, region: str, request: RegionRequest, within_s: float = CALL_S
    ) -> RegionReply:
        """Have a region carry out a request, and adopt any newer records in its answer."""
        if region == self.links.region:
            return await self._carry_out(region, request)
        await self.links.await_reachable(region)
        reply = await self.links.call(region, request, within_s)
        for state in (*reply.clusters, reply.change.state):
            self._directory.learn(state.record)
        return reply

    async def take_message(self, envelope: Envelope) -> Envelope:
        """Handle a request from a linked region's control plane, for Control.RegionMessage."""
        try:
            self._check_linked(envelope.region)
            request = RegionRequest.FromString(envelope.body)
            reply = await self._carry_out(envelope.region, request, envelope.master_password)
        except DecodeError:
            raise MalformedRequest("that is no message of a control plane") from None
        except BorealError as error:
            reply = RegionReply(error=error_to_wire(error))
        return Envelope(region=self.links.region, body=reply.SerializeToString())

    async def _carry_out(
        self, sender: str, request: RegionRequest, own_password: str = ""
    ) -> RegionReply:
        directory, reply = self._directory, RegionReply()
        match request.WhichOneof("call"):
            case "ping":
                pass
            case "list":
                reply.clusters.extend(directory.local(request.list.name))
            case "entries":
                reply.entries.CopyFrom(self._catalog.listing(request.entries.name))
            case "create":
                reply.clusters.append(await directory.create(request.create))
            case "delete":
                directory.delete(request.delete)
            case "release":
                directory.release(request.release)
            case "modify":
                reply.clusters.append(directory.modify(request.modify))
            case "exchange":
                reply.exchange.CopyFrom(self._answer_exchange(sender, request.exchange))
            case "join":
                request.join.member.region = sender
                reply.joined.CopyFrom(self._joining.accept(request.join, own_password))
            case _:
                return await self._change_roles(request)
        return reply

    async def _change_roles(self, request: RegionRequest) -> RegionReply:
        changes = self._changes
        match request.WhichOneof("call"):
            case "remove":
                return RegionReply(clusters=changes.remove(request.remove))
            case "leave":
                return RegionReply(clusters=await changes.leave(request.leave))
            case "switchover":
                return RegionReply(change=await changes.switchover(request.switchover))
            case "prepare":
                return await changes.prepare(request.prepare)
            case "await_writer":
                return RegionReply(change=await changes.await_writer(request.await_writer))
            case "failover":
                return RegionReply(change=await changes.failover(request.failover))
        raise MalformedRequest("a region's message is empty")

    def _answer_exchange(self, sender: str, message: Exchange) -> Exchange:
        member = next((m for m in self.members if m.entry.spec.uid == message.receiver_uid), None)
        if member is not None and member.record.uid == message.record.uid:
            exchange.take(member, sender, message)
            if member.membership.is_member:
                return views.exchange(member)
        entries = (each for each in self._catalog.catalog if each.spec.uid == message.receiver_uid)
        joining = any(
            each.service.state.current.membership.stage is Stage.JOINING and not each.spec.deleting
            for each in entries
        )
        return Exchange(gone=not joining, record=self.members.last_record(message.record.uid))
