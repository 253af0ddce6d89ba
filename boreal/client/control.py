"""The client of the control plane and of the instances' agents. Every call has a deadline."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from copy import copy
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from grpc import aio

from boreal.client.backups import BackupsClient
from boreal.client.catalog import CatalogClient
from boreal.client.recovery_target import RecoveryTarget
from boreal.client.regions import RegionsClient
from boreal.client.storage import StorageFleetClient
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BadUsage, NotWriter, UnknownOutcome, Unreachable
from boreal.names import CONTROL, FIRST
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import (
    compute_pb2,
    compute_pb2_grpc,
    control_pb2,
    control_pb2_grpc,
    diagnostics_pb2,
    diagnostics_pb2_grpc,
    recovery_pb2,
    recovery_pb2_grpc,
)
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal.rpc.identity import Identity

if TYPE_CHECKING:  # services use this module, and must not load boreal.local
    from boreal.local.cluster import ClusterConfig

# Deadlines on an idle machine: see `stretched_s`.
_DEADLINE_S = 2.0
_FAILOVER_DEADLINE_S = 90.0
_BACKTRACK_DEADLINE_S = 330.0
_DISCARD_DEADLINE_S = 300.0
_SETTINGS_DEADLINE_S = 30.0
_RECOVER_DEADLINE_S = 300.0
_BUNDLE_DEADLINE_S = 60.0
_VERIFY_DEADLINE_S = 6 * 3600.0
_LOG_DEADLINE_S = 300.0
_MOST_LOG_LINES = 2**32 - 1


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteCluster:
    """A cluster of which only the control plane's address is known: it runs elsewhere."""

    control_address: str
    """The control plane's address, as HOST:PORT."""
    name: str = ""
    """The cluster's name in the catalog; empty for the first cluster."""
    agent_addresses: Mapping[str, str] = field(default_factory=dict)
    """The agents' addresses, by instance name. If it is empty, only the control plane is asked."""
    identity: Identity | None = None
    """The client's certificate; None: no TLS."""

    def why_no_control_plane(self) -> str:
        """An empty string, because whatever runs a remote control plane may restart it."""
        return ""


type Place = "ClusterConfig | RemoteCluster"
"""A local or a remote cluster, with what is needed to connect to it."""


class ControlClient:
    """A client of a cluster's control plane and of its instances' agents.

    Channels to agents are opened when first needed; they end with `stack`.
    """

    def __init__(self, place: Place, identity: Identity | None, stack: AsyncExitStack) -> None:
        self.cluster = place.name
        """The cluster that calls refer to."""
        self._agent_addresses = place.agent_addresses
        self._is_relayed = isinstance(place, RemoteCluster) and not place.agent_addresses
        self._identity = identity
        self._stack = stack
        self._agents: dict[str, compute_pb2_grpc.ComputeAsyncStub] = {}
        channel = self._channel(place.control_address)
        self._control: control_pb2_grpc.ControlAsyncStub = control_pb2_grpc.ControlStub(channel)
        self._recovery = recovery_pb2_grpc.RecoveryStub(channel)
        self._diagnostics = diagnostics_pb2_grpc.DiagnosticsStub(channel)
        self.catalog = CatalogClient(channel, place.why_no_control_plane)
        self.backups = BackupsClient(channel, self.catalog)
        self.regions = RegionsClient(channel)
        self.storage = StorageFleetClient(channel)

    def of(self, cluster: str) -> ControlClient:
        """A client for another cluster of the same control plane, which shares this one's
        channels.
        """
        other = copy(self)
        other.cluster = "" if cluster == FIRST else cluster
        return other

    # --- the control plane -----------------------------------------------------------------------

    async def cluster_status(self) -> control_pb2.ClusterStatus:
        """The cluster's members and their last heartbeats."""
        with calling(CONTROL, "GetStatus"):
            request = control_pb2.GetClusterStatusRequest(cluster=self.cluster)
            return await self._control.GetStatus(request, timeout=stretched_s(_DEADLINE_S))

    async def failover(self, target: str) -> control_pb2.FailoverResponse:
        """Make the instance `target`, or the best reader, the writer; returns once the new writer
        serves.
        """
        request = control_pb2.FailoverRequest(target=target, cluster=self.cluster)
        with calling(CONTROL, "Failover"):
            return await self._control.Failover(request, timeout=stretched_s(_FAILOVER_DEADLINE_S))

    async def backtrack(self, to: RecoveryTarget) -> control_pb2.BacktrackResponse:
        """Rewind the cluster to a time or an LSN; returns once SQL is served."""
        request = control_pb2.BacktrackRequest(
            lsn=to.lsn or 0, unix_us=to.unix_us, cluster=self.cluster
        )
        with calling(CONTROL, "Backtrack"):
            return await self._control.Backtrack(
                request, timeout=stretched_s(_BACKTRACK_DEADLINE_S)
            )

    async def discard_history(self) -> None:
        """Give up the cluster's states before the present one."""
        request = compute_pb2.DiscardHistoryRequest(cluster=self.cluster)
        timeout = stretched_s(_DISCARD_DEADLINE_S)
        with calling(CONTROL, "DiscardHistory"):
            await self._control.DiscardHistory(request, timeout=timeout)

    async def remove_instance(self, name: str) -> None:
        """Make the control plane forget an instance that it did not start, and that was stopped for
        good.
        """
        request = control_pb2.RemoveInstanceRequest(instance=name, cluster=self.cluster)
        with calling(CONTROL, "RemoveInstance"):
            await self._control.RemoveInstance(request, timeout=stretched_s(_DEADLINE_S))

    async def change_settings(
        self, chosen: Mapping[str, str], reset: Sequence[str]
    ) -> Sequence[control_pb2.ChosenSetting]:
        """Set and reset some of the database engine's settings; return all settings that users have
        chosen.
        """
        request = control_pb2.ChangeSettingsRequest(set=chosen, reset=reset, cluster=self.cluster)
        with calling(CONTROL, "ChangeSettings"):
            answer = await self._control.ChangeSettings(
                request, timeout=stretched_s(_SETTINGS_DEADLINE_S)
            )
        return answer.settings

    async def check_instance_settings(self, instance: str, own: Mapping[str, str]) -> None:
        """Raise BadUsage if a running instance rejects these settings as its own."""
        request = control_pb2.ChangeSettingsRequest(
            set=own, cluster=self.cluster, instance=instance
        )
        with calling(CONTROL, "ChangeSettings"):
            await self._control.ChangeSettings(request, timeout=stretched_s(_SETTINGS_DEADLINE_S))

    async def pending_restart(self) -> Sequence[str]:
        """The instances that have changed settings which take effect only at a restart."""
        return (await self.list_settings(_DEADLINE_S)).pending_restart

    async def list_settings(
        self, timeout_s: float = _SETTINGS_DEADLINE_S
    ) -> control_pb2.ChangeSettingsResponse:
        """The settings that users have chosen, and which instances do not have them yet."""
        request = control_pb2.ChangeSettingsRequest(cluster=self.cluster)
        with calling(CONTROL, "ChangeSettings"):
            return await self._control.ChangeSettings(request, timeout=stretched_s(timeout_s))

    async def events(self, after: int = 0) -> Sequence[control_pb2.Event]:
        """List the cluster's events that follow the one with the id `after`, oldest first."""
        request = control_pb2.ListEventsRequest(after=after, cluster=self.cluster)
        with calling(CONTROL, "ListEvents"):
            return (
                await self._control.ListEvents(request, timeout=stretched_s(_DEADLINE_S))
            ).events

    async def clusters(self) -> Sequence[control_pb2.ClusterSummary]:
        """Every cluster that the storage nodes serve."""
        request = control_pb2.ListClustersRequest()
        with calling(CONTROL, "ListClusters"):
            answer = await self._control.ListClusters(request, timeout=stretched_s(_DEADLINE_S))
        return answer.clusters

    async def recover(self, *, force: bool) -> recovery_pb2.RecoverResponse:
        """Replace the control plane's state, when it needs recovery, with the storage nodes'
        copy.
        """
        request = recovery_pb2.RecoverRequest(force=force)
        with calling(CONTROL, "Recover"):
            return await self._recovery.Recover(request, timeout=stretched_s(_RECOVER_DEADLINE_S))

    async def process_log(self, name: str, lines: int, *, follow: bool) -> AsyncIterator[bytes]:
        """Yield the last `lines` lines of a pod's output. With `follow`, continue without a
        deadline.
        """
        request = diagnostics_pb2.ProcessLogRequest(
            cluster=self.cluster, process=name, lines=min(lines, _MOST_LOG_LINES), follow=follow
        )
        timeout = None if follow else stretched_s(_LOG_DEADLINE_S)
        with calling(CONTROL, "ReadProcessLog"):
            async for piece in self._diagnostics.ReadProcessLog(request, timeout=timeout):
                yield piece.data

    # --- instances -------------------------------------------------------------------------------

    async def instance_status(self, name: str) -> compute_pb2.ComputeStatus:
        """An instance's status, from its agent."""
        stub = self._agent(name)
        with calling(name, "GetStatus"):
            return await stub.GetStatus(
                compute_pb2.GetComputeStatusRequest(), timeout=stretched_s(_DEADLINE_S)
            )

    async def activity(self, name: str) -> compute_pb2.Activity:
        """Whether clients use an instance, from its agent."""
        with calling(name, "GetActivity"):
            return await self._agent(name).GetActivity(
                compute_pb2.GetActivityRequest(), timeout=stretched_s(_DEADLINE_S)
            )

    async def instances(self, names: Sequence[str]) -> dict[str, compute_pb2.ComputeStatus]:
        """The status of each named instance that answers, by name.

        Without the agents' addresses, the last heartbeats that the control plane has are used.
        """
        if self._is_relayed:
            return {
                name: each for name, each in (await self._heartbeats()).items() if name in names
            }
        answers = await asyncio.gather(*(if_reachable(self.instance_status(n)) for n in names))
        pairs = zip(names, answers, strict=True)
        return {name: status for name, status in pairs if status is not None}

    async def writer(self) -> compute_pb2.ComputeStatus:
        """The status of the current writer. Raises NotWriter if there is none.

        Local agents are asked, so the control plane need not be up. A deposed writer that has not
        noticed yet has an older epoch.
        """
        names = list(self._agent_addresses)
        found = await (self._heartbeats() if self._is_relayed else self.instances(names))
        writers = [each for each in found.values() if each.state == compute_pb2.WRITER]
        if writers:
            return max(writers, key=lambda status: status.volume.epoch)
        states = ", ".join(f"{name} is {state_name(each)}" for name, each in found.items())
        raise NotWriter(f"no instance is the writer: {states or 'none of them answers'}")

    async def take_bundle(self) -> compute_pb2.TakeBundleResponse:
        """Have the writer take a bundle; returns once that is durable."""
        writer = await self.writer()
        stub = self._agent(writer.instance)
        request = compute_pb2.TakeBundleRequest(volume=writer.volume)
        with calling(writer.instance, "TakeBundle"):
            return await stub.TakeBundle(request, timeout=stretched_s(_BUNDLE_DEADLINE_S))

    async def verify(
        self, writer: compute_pb2.ComputeStatus, nodes: Sequence[str]
    ) -> AsyncIterator[compute_pb2.VerifyEvent]:
        """Compare the writer's pages with those of the named storage nodes (none named: all)."""
        request = compute_pb2.VerifyRequest(volume=writer.volume, nodes=nodes)
        timeout = stretched_s(_VERIFY_DEADLINE_S)
        events: AsyncIterable[compute_pb2.VerifyEvent]
        if self._is_relayed:
            relayed = diagnostics_pb2.VerifyInstanceRequest(
                cluster=self.cluster, instance=writer.instance, request=request
            )
            events = self._diagnostics.VerifyInstance(relayed, timeout=timeout)
        else:
            events = self._agent(writer.instance).Verify(request, timeout=timeout)
        with calling(CONTROL if self._is_relayed else writer.instance, "Verify"):
            async for event in events:
                yield event

    # --- inside ----------------------------------------------------------------------------------

    def open_channel(self, address: str) -> aio.Channel:
        """Open a gRPC channel with this client's certificate. The caller closes it."""
        return open_channel(address, self._identity)

    async def _heartbeats(self) -> dict[str, compute_pb2.ComputeStatus]:
        instances = (await self.cluster_status()).instances
        return {each.status.instance: each.status for each in instances if each.alive}

    def _channel(self, address: str) -> aio.Channel:
        channel = self.open_channel(address)
        self._stack.push_async_exit(channel)
        return channel

    def _agent(self, name: str) -> compute_pb2_grpc.ComputeAsyncStub:
        if name not in self._agents:
            channel = self._channel(self._agent_addresses[name])
            self._agents[name] = compute_pb2_grpc.ComputeStub(channel)
        return self._agents[name]


@asynccontextmanager
async def connect(place: Place) -> AsyncIterator[ControlClient]:
    """Yield a client of the cluster's control plane and agents; nothing is sent yet.

    Raises BadUsage if the cluster has no certificates.
    """
    async with AsyncExitStack() as stack:
        yield ControlClient(place, command_identity(place), stack)


def command_identity(place: Place) -> Identity | None:
    """The client's certificate for this cluster; None without TLS. Raises BadUsage if it is
    missing.
    """
    if isinstance(place, RemoteCluster):
        return place.identity
    if place.fleet.insecure:
        return None
    if not place.fleet.command_tls_dir.is_dir():
        raise BadUsage(
            f"the cluster in {place.data_dir} has no certificates yet: it was never started, or "
            "by a version of Boreal without TLS. `boreal down` and `boreal up` start it with TLS"
        )
    return Identity.load(place.fleet.command_tls_dir)


async def if_reachable[T](call: Awaitable[T]) -> T | None:
    """Await a call and return its result; None if the peer is unreachable or does not answer."""
    try:
        return await call
    except Unreachable, UnknownOutcome:
        return None


async def of_control_plane[T](call: Awaitable[T], place: Place) -> T:
    """Await a call to the control plane. If that is unreachable, raise BadUsage with advice."""
    try:
        return await call
    except Unreachable as error:
        if isinstance(place, RemoteCluster):
            raise BadUsage(
                f"no control plane answers at {place.control_address}; is it the right address, "
                f"and does it run? {error.message}"
            ) from None
        if place.is_down():
            raise BadUsage(place.down_message) from None
        raise BadUsage(
            "the control plane does not answer; `boreal status` shows whether the cluster is up, "
            f"and `boreal restart {CONTROL}` starts the control plane alone"
        ) from None


def state_name(status: compute_pb2.ComputeStatus) -> str:
    """An instance's state in a word."""
    return compute_pb2.ComputeState.Name(status.state).lower()


async def entry_if_known(place: Place, remote: ControlClient) -> CatalogEntry | None:
    """The cluster's catalog entry, if the control plane answers and has one."""
    return await if_reachable(remote.catalog.find(place.name))


def missing_extensions(instances: Mapping[str, compute_pb2.ComputeStatus]) -> dict[str, list[str]]:
    """The extensions that an instance lacks and others have, by instance name.

    A failover to such an instance would break what uses them.
    """
    known = {
        name: {*each.engine.extensions} for name, each in instances.items() if each.engine.version
    }
    everything = set().union(*known.values())
    return {name: sorted(everything - own) for name, own in known.items() if own != everything}
