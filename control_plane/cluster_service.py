"""The Control service for one cluster: translates its calls for the coordinator."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import NoReturn

from boreal import __version__
from boreal.client.blue_green import read_only_settings
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.concurrency.waiting import until_beat_s
from boreal.errors import (
    BadUsage,
    BorealError,
    Failed,
    MalformedRequest,
    NotNow,
    Refused,
    UnknownOutcome,
)
from boreal.model import instance_settings, name_case
from boreal.model.settings_store import SettingsStore
from boreal.observability import logs
from boreal.quorum import SIX_WAY
from boreal.rpc.edge import volume_ref
from boreal.rpc.generated import control_pb2
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from boreal.types import InstanceName, Lsn, VolumeId, format_lsn, record_end_before
from control_plane import wire
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.coordinator import Coordinator
from control_plane.cluster.decide import reader_epoch
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.membership import HANDING_OVER
from control_plane.cluster.replica_control import ReplicaControl
from control_plane.cluster.state import ControlState
from control_plane.cluster.view import RecoveryTarget, ReplicaStage, SwitchView
from control_plane.cluster.volume_switch import NOTHING_LATER_S
from control_plane.cluster.withheld_routes import WithheldRoutes
from control_plane.cluster_instances import ClusterInstances
from control_plane.cluster_storage import ClusterStorage
from control_plane.settings import admissible, change_settings

TICK_S = 0.1
_CALM_TICK_S = 0.2
_IDLE_TICK_S = 600.0
"""The tick interval of an idle cluster, so that many paused clusters cost no CPU."""
_TICK_AGAIN_S = 1.0
"""The delay after a failed tick. It is long, because a full disk stays full for a while."""
_LONGEST_POLL_S = 1.2
"""The longest that a heartbeat's answer is held back. It is longer than an idle instance's
heartbeat interval, and well below the heartbeat timeout.
"""
_FAILOVER_S = 60.0
_FAILOVER_ENDS = {EventKind.FAILOVER_COMPLETED, EventKind.FAILOVER_FAILED}
_BACKTRACK_S = 300.0
_BACKTRACK_ENDS = {EventKind.BACKTRACK_COMPLETED, EventKind.BACKTRACK_FAILED}

_log = logs.Log()


class ClusterService:
    """Serves the calls of control.proto for one cluster.

    `changes` must be notified whenever the coordinator's output changes.
    """

    def __init__(
        self, coordinator: Coordinator, changes: ChangeSignal, chosen: SettingsStore
    ) -> None:
        self._coordinator = coordinator
        self._chosen = chosen
        self.changed = changes
        self.storage = ClusterStorage(coordinator)
        self.instances = ClusterInstances(coordinator, changes)
        self.withheld = WithheldRoutes()
        self._told_epoch: dict[str, int] = {}
        """The membership epoch that each instance was last told of."""
        self._polls: dict[str, asyncio.Timeout] = {}
        """The timeout of each instance's heartbeat call whose answer is being held back."""

    @property
    def state(self) -> ControlState:
        """The cluster's durable state."""
        return self._coordinator.state

    @property
    def coordinator(self) -> Coordinator:
        """The cluster's coordinator, which owns its state and makes its failover decisions."""
        return self._coordinator

    async def run_ticks(self) -> NoReturn:
        """Tick the coordinator, so that timeouts expire. Runs until cancelled."""
        while True:
            try:
                self._coordinator.tick_if_due()
            except BorealError as error:
                _log.error("the control plane cannot decide", error=error.message)
                await asyncio.sleep(_TICK_AGAIN_S)
                continue
            steady = self._coordinator.steady
            if (steady and self._coordinator.output.routes) or not self._coordinator.idle:
                await asyncio.sleep(until_beat_s(_CALM_TICK_S) if steady else TICK_S)
            else:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_IDLE_TICK_S):
                        await self.changed.wait()

    # --- members ---------------------------------------------------------------------------------

    @property
    def making(self) -> SwitchView | None:
        """The volume switch whose branch the storage nodes must resolve or create; None if there is
        none.
        """
        return self._coordinator.making

    async def ComputeHeartbeat(
        self, request: control_pb2.ComputeHeartbeatRequest
    ) -> control_pb2.ComputeHeartbeatResponse:
        """Take an instance's heartbeat, and long-poll for a new order."""
        member, report = wire.instance(request)
        call = self._coordinator.instance_reported(member, report)
        self.storage.note_outages()
        self.storage.note_disks()
        self.storage.note_history()
        self.storage.note_evictions(self.instances.last_report(member.name), request)
        self.instances.note_report(member.name, request)
        try:
            order = await self._next_order(member.name, request)
        except asyncio.CancelledError:
            # Its process ended, or it calls again in this moment.
            self._coordinator.instance_cut(member.name, call)
            raise
        response = control_pb2.ComputeHeartbeatResponse(
            order=order,
            members=self.storage.members(),
            instances=self.instances.statuses(),
            settings=self._chosen.settings,
            identity=wire.identity(self.state.current),
        )
        self._told_epoch[member.name] = self.storage.membership_epoch
        for each in response.instances:
            each.status.ClearField("links")  # no agent reads them, and they always change
        return response

    async def _next_order(
        self, name: InstanceName, request: control_pb2.ComputeHeartbeatRequest
    ) -> control_pb2.Order:
        """Wait until the instance's order changes or its long poll ends, and return the order.

        A change of the cluster's storage nodes or of its global cluster membership ends the wait
        too.
        """
        known = request.known if request.HasField("known") else None
        incarnation, membership = request.status.incarnation, self.state.current.membership
        with suppress(TimeoutError):
            async with self._long_poll(request):
                while (
                    request.wait_ms
                    and self._order(name, incarnation) == known
                    and self.state.current.membership == membership
                    and self._told_epoch.get(name) in {None, self.storage.membership_epoch}
                ):
                    await self.changed.wait()
        return self._order(name, incarnation)

    @asynccontextmanager
    async def _long_poll(self, request: control_pb2.ComputeHeartbeatRequest) -> AsyncIterator[None]:
        """Raise TimeoutError after `wait_ms`, or as soon as the instance's next heartbeat arrives.

        Answering one heartbeat when the next arrives saves a wakeup of both processes. One that
        announces a pause waits in full: that is the endpoints' time to get the routing.
        """
        name = request.status.instance
        if (former := self._polls.pop(name, None)) and not former.expired():
            former.reschedule(0)
        async with asyncio.timeout(min(request.wait_ms / 1000, _LONGEST_POLL_S)) as timeout:
            if not request.status.pausing:
                self._polls[name] = timeout
            try:
                yield
            finally:
                if self._polls.get(name) is timeout:
                    del self._polls[name]

    def _order(self, name: InstanceName, incarnation: str) -> control_pb2.Order:
        last = self.instances.last_report(name)
        if last is None or last.status.incarnation != incarnation:
            raise Refused(f"{name} was removed, or reported another incarnation meanwhile")
        return wire.order(self._coordinator.order(name))

    def VolumeCreated(
        self, request: control_pb2.VolumeCreatedRequest, engine: str
    ) -> control_pb2.VolumeCreatedResponse:
        """Record that an instance has created the cluster's volume, or the replicator seeded it."""
        if not request.volume.volume_id or not request.system_identifier:
            raise MalformedRequest("VolumeCreated names the volume and its system identifier")
        if self.state.current.replica is not None:
            self._replica_seeded(request, engine)
        else:
            self._coordinator.volume_created(
                VolumeId(request.volume.volume_id),
                request.system_identifier,
                InstanceName(request.instance),
            )
            # The instance's own `--setting` may have chosen it.
            if name_case.of_settings(request.settings) != name_case.of_settings(self.settings):
                self._chosen.change(request.settings, reset=[name_case.SETTING])
        return control_pb2.VolumeCreatedResponse()

    # --- the replicator --------------------------------------------------------------------------

    @property
    def replica(self) -> ReplicaControl:
        """The object that moves the cluster's replica volume through its stages."""
        return self._coordinator.replica

    @property
    def settings(self) -> Mapping[str, str]:
        """The engine's settings that users chose. Replaced, never changed in place."""
        return self._chosen.settings

    def overrides(self, spec: ClusterSpec, instance: str) -> Mapping[str, str]:
        """The settings that an instance of this cluster has instead of the cluster's."""
        writer = self.state.current.writer
        own = instance_settings.overrides(spec, instance, writer.instance if writer else "")
        fixed = read_only_settings(spec) if spec.green_of else {}  # green takes only blue's writes
        return {name: value for name, value in own.items() if name not in fixed}

    def store_settings(self, settings: Mapping[str, str]) -> None:
        """Add server settings without asking the instances.

        Too many settings are logged and ignored, so that they cannot keep the instances from
        starting.
        """
        if self._has_data:
            settings = {name: x for name, x in settings.items() if name != name_case.SETTING}
        try:
            self._chosen.change(settings)
        except BadUsage as error:
            _log.warning("the settings of `boreal up` are ignored", why=error.message)

    @property
    def _has_data(self) -> bool:
        """Whether the cluster has a volume, or an instance is creating one."""
        return bool(self.state.current.volume or self.state.current.creation)

    def follow_settings(self, settings: Mapping[str, str], engine: str) -> None:
        """Replace the settings by those of the primary of the cluster's global cluster."""
        own = self._chosen.settings
        self._chosen.change(admissible(settings, engine), reset=own.keys() - settings.keys())

    def replace_settings(self, settings: Mapping[str, str]) -> None:
        """Replace the settings without asking the instances."""
        self._chosen.change(settings, reset=self._chosen.settings.keys() - settings.keys())

    def check_own_settings(self, request: control_pb2.ChangeSettingsRequest) -> None:
        """Raise BadUsage if the request would change a fixed setting, or one of a secondary.

        Raises NotNow during a switchover to another region.
        """
        if self._has_data:
            name_case.check_unchanged(self.settings, self._chosen.after(request.set, request.reset))
        membership = self.state.current.membership
        if membership.stage in HANDING_OVER:
            raise NotNow(f"a switchover to {membership.to_region} is under way")
        if (
            membership.is_secondary
            and self._chosen.after(request.set, request.reset) != self.settings
        ):
            raise BadUsage(
                "the settings of a secondary follow those of its primary; change them in "
                f"{membership.record.primary or 'the region of the primary'}"
            )

    def keep_unarchived(self, volumes: frozenset[VolumeId]) -> None:
        """Keep these former volumes for the backup, and abandon those it no longer needs."""
        durable, executor = self.state.current, self._coordinator.executor
        before, executor.unarchived = executor.unarchived, volumes
        former = durable.complete_volumes - {durable.volume}
        released = any(each in before and each not in volumes for each in former)
        if released and durable.switch is None:
            executor.abandon_old_volumes()

    def _replica_seeded(self, request: control_pb2.VolumeCreatedRequest, engine: str) -> None:
        volume, epoch = wire.seeded_volume(request)
        if self.replica.is_seeded(volume):
            return
        # First: PostgreSQL replays no WAL of a server that allowed more connections.
        settings = {**admissible(request.settings, engine), **self._chosen.settings}
        name_case.check_unchanged(request.settings, settings)
        self._chosen.change(settings)
        self.replica.seeded(
            volume, request.system_identifier, epoch, Lsn(request.end_lsn), foreign=request.foreign
        )

    async def Promote(self, request: control_pb2.PromoteRequest) -> control_pb2.PromoteResponse:
        """Promote the replica volume, once the storage nodes report its WAL up to the LSN."""
        lsn, timeout = Lsn(request.lsn), LoadAwareTimeout(NOTHING_LATER_S)
        while self.replica.stage is ReplicaStage.FOLLOWING and (end := self.durable_end()) < lsn:
            if timeout.is_over():
                raise NotNow(
                    f"the volume's WAL is durable up to {format_lsn(end)}, not yet up to "
                    f"{format_lsn(lsn)}"
                )
            await asyncio.sleep(TICK_S)
        self.replica.promote(max(lsn, self.durable_end()))
        return control_pb2.PromoteResponse()

    def durable_end(self) -> Lsn:
        """Return the LSN up to which a write quorum has the WAL of a replica volume.

        The copies of such a volume never diverge.
        """
        durable, copies = self.state.current, self.storage.copies()
        on_quorum = sorted((copy.scl for copy in copies), reverse=True)[SIX_WAY.write - 1 :]
        seeded = durable.replica.end_lsn if durable.replica else 0
        return Lsn(max([seeded, *on_quorum, *(copy.vdl for copy in copies)]))

    # --- endpoints -------------------------------------------------------------------------------

    async def WatchRouting(self) -> AsyncIterator[control_pb2.Routing]:
        """Stream the instances that accept clients: once at first, and after each change.

        After a start of the control plane the first one waits until every instance has reported or
        timed out, because an instance that has not reported yet may be serving.
        """
        sent = None
        while True:
            output = self._coordinator.output
            routes = tuple(each for each in output.routes if each.instance not in self.withheld)
            routing = wire.routing(routes, output.lost)
            routing.pausing = len(routes) < len(output.routes)
            if output.informed and routing != sent:
                sent = routing
                yield routing
            else:
                await self.changed.wait()

    # --- users -----------------------------------------------------------------------------------

    def status(self) -> control_pb2.ClusterStatus:
        """Return the cluster's volume, writer, instances and storage nodes, as last reported."""
        durable = self._coordinator.state.current
        volume = durable.volume or (durable.creation.volume if durable.creation else VolumeId(""))
        epoch = durable.writer.epoch if durable.writer else reader_epoch(self._coordinator.view())
        return control_pb2.ClusterStatus(
            volume=volume_ref(volume, epoch if volume else 0),
            volume_ready=durable.volume is not None,
            writer=durable.writer.instance if durable.writer else "",
            storage=self.storage.status(),
            version=__version__,
            used_volumes=self.storage.used_volumes(),
            instances=self.instances.statuses(),
            pid=os.getpid(),
            host=socket.gethostname(),
        )

    async def Failover(self, request: control_pb2.FailoverRequest) -> control_pb2.FailoverResponse:
        """Make another instance the writer; answer once it serves."""
        target = InstanceName(request.target) if request.target else None
        started = self._coordinator.begin_failover(target)
        try:
            async with asyncio.timeout(_FAILOVER_S):
                end = await self._end_after(started.id, _FAILOVER_ENDS)
        except TimeoutError:
            raise UnknownOutcome(
                f"the failover to {started.instance} is still under way after {_FAILOVER_S:.0f} s; "
                "`boreal events` will tell how it ends"
            ) from None
        if end.kind is EventKind.FAILOVER_FAILED:
            raise Failed(f"the failover to {started.instance} failed: {end.message}")
        return control_pb2.FailoverResponse(
            writer=end.instance, epoch=end.epoch or 0, took_ms=end.took_ms
        )

    async def _end_after(self, event_id: int, ends: Collection[EventKind]) -> Event:
        """Wait for the next event of one of these kinds; only one such operation runs at a time."""
        while True:
            for event in self._coordinator.state.events_after(event_id):
                if event.kind in ends:
                    return event
            await self.changed.wait()

    async def Backtrack(
        self, request: control_pb2.BacktrackRequest, admit: Callable[[], None]
    ) -> control_pb2.BacktrackResponse:
        """Backtrack the cluster, and answer once a writer serves. `admit` raises to refuse it."""
        wanted = RecoveryTarget(lsn=Lsn(request.lsn), unix_us=request.unix_us)
        if bool(wanted.lsn) == bool(wanted.unix_us):
            raise BadUsage("a backtrack goes to a time or to an LSN")
        await self._check_within_wal(wanted.lsn)
        admit()  # other calls were handled meanwhile
        last = self._coordinator.state.current.last_event
        switch = self._coordinator.begin_volume_switch(wanted)
        try:
            async with asyncio.timeout(_BACKTRACK_S):
                end = await self._end_after(last, _BACKTRACK_ENDS)
        except TimeoutError:
            raise UnknownOutcome(
                f"the backtrack is still under way after {_BACKTRACK_S:.0f} s; `boreal events` "
                "will tell how it ends"
            ) from None
        if end.kind is EventKind.BACKTRACK_FAILED:
            raise BadUsage(f"the cluster stays as it is: {end.message.removeprefix('given up: ')}")
        durable = self._coordinator.state.current
        point = durable.branches[switch.volume].point
        return control_pb2.BacktrackResponse(
            volume_id=switch.volume,
            lsn=point.lsn if point else 0,
            left_unix_us=dict(durable.volume_history)[switch.volume] * 1000 - 1,
            took_ms=end.took_ms,
        )

    # --- the catalog -----------------------------------------------------------------------------

    async def prepare_branch(self, origin: Origin) -> None:
        """Prepare for a clone or a snapshot of this cluster: check its LSN, or take a bundle.

        Raises BadUsage if the LSN is past the end of the WAL.
        """
        if origin.lsn or origin.unix_us:
            await self._check_within_wal(Lsn(origin.lsn))
        else:
            await self.instances.take_bundle()

    def begin_branch_of(self, source: ClusterService, origin: Origin) -> None:
        """Have the storage nodes branch this new cluster's volume off `source`. Raises BadUsage."""
        # Its settings, too: PostgreSQL replays no WAL of a server that allowed more connections.
        self._chosen.change(source._chosen.settings)
        wanted = RecoveryTarget(lsn=Lsn(origin.lsn), unix_us=origin.unix_us)
        self._coordinator.begin_branch_of(source.state.current, wanted)

    def branch_failure(self) -> BadUsage:
        """Return the error that says why the first volume of a clone or a snapshot was
        not created.
        """
        events = self.state.events_after(0)
        why = next((e.message for e in events if e.kind is EventKind.BACKTRACK_FAILED), "")
        return BadUsage(f"no cluster was made: {why.removeprefix('given up: ')}")

    def begin_switchover(self, target: InstanceName) -> None:
        """Begin a planned failover to `target`. Raises BadUsage or NotNow."""
        self._coordinator.begin_failover(target)

    def serving(self) -> frozenset[str]:
        """The instances that take clients."""
        return frozenset(route.instance for route in self._coordinator.output.routes)

    async def _check_within_wal(self, lsn: Lsn) -> None:
        """Raise BadUsage for an LSN past the end of this cluster's WAL.

        Storage nodes report their position with a delay, so the newest LSNs are waited for.
        """
        timeout = LoadAwareTimeout(NOTHING_LATER_S)
        # With no report yet the end is unknown, and the volume switch waits or fails.
        while 0 < (end := self.storage.wal_end()) < record_end_before(lsn):
            if timeout.is_over():
                raise BadUsage(
                    f"{format_lsn(lsn)} is past the end of the WAL, which is at {format_lsn(end)}; "
                    "name an earlier LSN, such as the VDL in `boreal status`, or a time"
                )
            await asyncio.sleep(TICK_S)

    def summary(self, name: str, homes: Mapping[VolumeId, str]) -> control_pb2.ClusterSummary:
        """Summarize the cluster for a list of clusters. `homes` maps each volume to its cluster."""
        durable = self.state.current
        routes = self._coordinator.output.routes
        summary = control_pb2.ClusterSummary(
            name=name,
            volume_id=durable.volume or "",
            writer=next((route.instance for route in routes if route.writer), ""),
            instances=sum(self._coordinator.instance_silence(n).alive for n in durable.instances),
        )
        first = durable.volume_history[0] if durable.volume_history else None
        if first is not None:
            summary.made_unix_ms = first[1]
            summary.lsn = durable.start_of(first[0]) or 0
            if branch := durable.branches.get(first[0]):
                summary.source = homes.get(branch.parent, "")
        return summary

    async def RemoveInstance(
        self, request: control_pb2.RemoveInstanceRequest
    ) -> control_pb2.RemoveInstanceResponse:
        """Forget an instance. If it has only just stopped, wait for its heartbeats to time out."""
        await self.instances.remove(InstanceName(request.instance))
        return control_pb2.RemoveInstanceResponse()

    def ListEvents(self, request: control_pb2.ListEventsRequest) -> control_pb2.ListEventsResponse:
        """Return the cluster's events after the requested id."""
        recorded = self._coordinator.state.events_after(request.after)
        return control_pb2.ListEventsResponse(events=[wire.event(each) for each in recorded])

    async def ChangeSettings(
        self, request: control_pb2.ChangeSettingsRequest, spec: ClusterSpec
    ) -> control_pb2.ChangeSettingsResponse:
        """Change the engine's settings, if there is anything to change, and list them."""
        overrides = partial(self.overrides, spec)
        answer = await change_settings(self._chosen, request, self.instances.statuses(), overrides)
        if request.set or request.reset:
            self.changed.notify()  # the catalog's listing shows boreal.like_aurora
        return answer
