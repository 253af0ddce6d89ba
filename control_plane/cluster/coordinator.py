"""The coordinator of a cluster: handles heartbeats, commits decisions and publishes orders."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from boreal.errors import BadUsage, Internal
from boreal.observability import logs
from boreal.types import InstanceName, Lsn, NodeName, VolumeId
from control_plane.cluster import switchover
from control_plane.cluster.decide import decide, order_for
from control_plane.cluster.decision_executor import DecisionExecutor
from control_plane.cluster.durable_state import DurableState, InstanceMember
from control_plane.cluster.event_recorder import EventRecorder, WallClock, still_lost, unix_ms
from control_plane.cluster.events import Event
from control_plane.cluster.in_place_restart import InPlaceRestart
from control_plane.cluster.instance_reports import InstanceReport, InstanceReports
from control_plane.cluster.liveness import FIRST_HEARTBEAT_TIMEOUT_MS, Clock, ProcessProbe, Silence
from control_plane.cluster.membership import FILLING
from control_plane.cluster.replica_control import ReplicaControl
from control_plane.cluster.routing import Route, routes
from control_plane.cluster.state import ControlState
from control_plane.cluster.view import (
    BeginCreation,
    ClusterView,
    InstanceState,
    Order,
    OrderKind,
    RecoveryTarget,
    Switchover,
    SwitchStage,
    SwitchView,
    VolumeSwitch,
)
from control_plane.cluster.volume_switch import check_free, parent_of
from control_plane.cluster.volume_switch_progress import SwitchProgress
from control_plane.cluster.writer_health import WriterMonitor
from control_plane.fleet.model import Group
from control_plane.fleet.nodes import StorageNodes

MAX_INSTANCES = 16
"""The most instances that a cluster can have: a writer and fifteen readers, as on Aurora."""
STEP_DOWN_TIMEOUT_S = 5.0
"""How long a writer may take to step down, before scaling by its `slowdown` factor. Its agent
bounds each step more tightly.
"""

_RETICK_S = 0.3
"""The shortest interval between ticks caused by unchanged heartbeats of a healthy cluster."""
_MAX_DECISIONS = 8
"""The limit on decisions in one tick. No valid situation needs that many."""
_UNREGISTERED = Order(kind=OrderKind.WAIT, reason="this instance is not registered yet")

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorOutput:
    """What the coordinator publishes to instances, endpoints and storage nodes.

    Orders and routes depend only on committed state.
    """

    orders: Mapping[InstanceName, Order]
    routes: tuple[Route, ...]
    informed: bool
    """Whether every instance has reported or timed out, so that `routes` is complete."""
    lost: frozenset[InstanceName]
    making: tuple[VolumeSwitch, bool] | None
    """The volume switch whose branch the storage nodes must resolve or create, and whether no
    cluster uses its parent volume.
    """
    restarts_in_place: bool
    """Whether the writer is restarting, with its role reserved for the same instance."""
    last_event: int


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherClusters:
    """The volumes of other clusters on the same storage nodes."""

    known_volumes: frozenset[VolumeId] = frozenset()
    present_volumes: frozenset[VolumeId] = frozenset()
    """The volumes that the other clusters use now."""


class Coordinator:
    """Owns one cluster's state: applies heartbeats, commits failover decisions, issues orders.

    `on_change` is called whenever `output` changes. Timeouts change it too, so call `tick` several
    times a second. `first_heartbeat_ms` is the timeout for an instance's first heartbeat.

    Invariant: an order that names a volume or an epoch depends only on committed state.
    """

    def __init__(
        self,
        state: ControlState,
        clock: Clock,
        name_volume: Callable[[], VolumeId],
        nodes: StorageNodes,
        *,
        wall_ms: WallClock = unix_ms,
        on_change: Callable[[], None] = lambda: None,
        probe: ProcessProbe = lambda _: None,
        elsewhere: Callable[[], OtherClusters] = OtherClusters,
        first_heartbeat_ms: int = FIRST_HEARTBEAT_TIMEOUT_MS,
    ) -> None:
        self._elsewhere = elsewhere
        self._state = state
        self._clock = clock
        self._name_volume = name_volume
        self._events = EventRecorder(wall_ms)
        self._on_change = on_change
        self._nodes = nodes
        self._instances = InstanceReports(clock, probe, first_heartbeat_ms)
        self._yielding: tuple[Switchover, float] | None = None
        self._switching = SwitchProgress(clock)
        self._writer_monitor = WriterMonitor(clock)
        self._restart = InPlaceRestart(clock)
        self._recorded_lost = still_lost(state.events_after(0))
        self._steady_until = 0.0
        """The clock reading before which no heartbeat or failover timeout can expire."""
        self._ticked_at = 0.0
        membership = state.current.membership
        self._unconfirmed = membership.is_primary and membership.has_peers
        self._output = self._compute_output(self.view())
        self.executor = DecisionExecutor(state, self._events, nodes, name_volume, on_change)
        self.replica = ReplicaControl(
            state, self._events, name_volume, self.view, self.announce, self.executor.place
        )

    @property
    def state(self) -> ControlState:
        """The cluster's durable state."""
        return self._state

    @property
    def output(self) -> CoordinatorOutput:
        """The orders and routes that the coordinator published at the last heartbeat or tick."""
        return self._output

    @property
    def nodes(self) -> StorageNodes:
        """The fleet's storage nodes."""
        return self._nodes

    @property
    def group(self) -> Group | None:
        """The cluster's protection group."""
        return self._nodes.group(self._state.current.group)

    def storage_names(self) -> Collection[NodeName]:
        """The members of the cluster's group; all nodes while it has none."""
        return self._nodes.names(self._state.current.group)

    def order(self, name: InstanceName) -> Order:
        """Return the instance's current order, which its heartbeats are answered with."""
        return self._output.orders.get(name, _UNREGISTERED)

    # --- heartbeats ------------------------------------------------------------------------------

    def instance_reported(self, member: InstanceMember, report: InstanceReport) -> int:
        """Process an instance's heartbeat; return the call's number, for `instance_cut`.

        Raises Refused if a later incarnation of the instance has already reported.
        """
        self._instances.check(member.name, report)
        is_news = self._state.current.instances.get(member.name) != member
        is_news = is_news or self._instances.is_news(member.name, report)
        self._register(member)
        was_reader = self._instances.is_reader(member.name)
        call, started_over = self._instances.note(member.name, report)
        writer = self._state.current.writer
        if writer and writer.incarnation == report.incarnation:
            # The time that a clean stop takes does not count against the return.
            stops = report.state is InstanceState.STOPPING and self._restart.concerns(writer)
            if report.crashing or stops:
                self._restart.announce(writer)
        # A writer's restart has its event once it serves.
        reader_restarted = was_reader and started_over and not self._is_writer(member.name)
        if member.name in self._recorded_lost or reader_restarted:
            self._state.record(self._events.back(member.name, started_over=started_over))
            self._recorded_lost.discard(member.name)
        # A tick looks at every instance, so one for each heartbeat would cost their square.
        if is_news or not self.steady or self._clock() - self._ticked_at >= _RETICK_S:
            self.tick()
        return call

    def instance_cut(self, name: InstanceName, call: int) -> None:
        """Record that a heartbeat call was disconnected. The agent has died unless it calls
        again.
        """
        self._instances.detector.cut(name, call)
        self._steady_until = 0.0

    def volume_created(self, volume: VolumeId, system_identifier: int, maker: InstanceName) -> None:
        """Record that an instance has created the volume. Idempotent."""
        event = self._events.volume_created(volume, maker)
        self._state.finish_creation(volume, system_identifier, event)
        _log.info("volume ready", volume=volume)
        self.tick()

    # --- requests --------------------------------------------------------------------------------

    def begin_failover(self, target: InstanceName | None) -> Event:
        """Begin a switchover, to the best reader if no target is named; return its event.

        It ends with the next failover event that says completed or failed. Raises BadUsage or
        NotNow.
        """
        writer, planned = switchover.plan(self.view(), target, self._events.now_ms())
        self._state.begin_switchover(planned, self._events.switchover_begins(writer, planned))
        _log.info("switchover begins", epoch=planned.epoch, target=planned.target)
        (event,) = self._state.events_after(self._state.current.last_event - 1)
        self.tick()
        return event

    def announce_restart(self, name: InstanceName) -> None:
        """Announce a requested restart of an instance, so that a writer keeps its role."""
        writer = self._state.current.writer
        if writer and writer.instance == name:
            self._restart.announce(writer)

    def begin_volume_switch(self, wanted: RecoveryTarget) -> VolumeSwitch:
        """Begin a backtrack. Raises BadUsage or NotNow.

        It has ended once the state has no such volume switch; `volume` then shows the result.
        """
        check_free(self.view())
        return self.begin_branch_of(self._state.current, wanted)

    def begin_branch_of(self, source: DurableState, wanted: RecoveryTarget) -> VolumeSwitch:
        """Begin a switch to a new branch of `source`'s volume at `wanted`. Raises BadUsage."""
        now_ms = self._events.now_ms()
        parent = parent_of(source, wanted, now_ms)
        switch = VolumeSwitch(
            volume=self._name_volume(), parent=parent, wanted=wanted, started_ms=now_ms
        )
        is_backtrack = self._state.current.is_backtrack(switch)
        recorded = (self._events.backtrack_started(switch),) if is_backtrack else ()
        self._state.begin_volume_switch(
            switch,
            *recorded,
            foreign=parent in source.foreign_volumes,
            group=source.group,
        )
        _log.info("volume switch begins", volume=switch.volume, parent=switch.parent)
        self.tick()
        return switch

    def begin_adoption(self, source: DurableState, parent: VolumeId, lsn: Lsn) -> None:
        """Begin a volume switch to another cluster's volume, as of `lsn` or else of its end."""
        wanted, now_ms = RecoveryTarget(lsn=lsn, unix_us=0), self._events.now_ms()
        switch = VolumeSwitch(
            volume=self._name_volume(), parent=parent, wanted=wanted, started_ms=now_ms
        )
        foreign = parent in source.foreign_volumes
        self._state.begin_volume_switch(switch, foreign=foreign, group=source.group)
        _log.info("volume switch begins", volume=switch.volume, parent=parent)
        self.announce()

    def begin_conversion(self) -> None:
        """Order the writer to make a volume of another major version.

        Raises NotNow unless the writer serves.
        """
        writer = switchover.serving_writer(self.view())
        self.executor.carry_out(
            BeginCreation(instance=writer.instance, incarnation=writer.incarnation)
        )
        self.announce()

    def retire_agents(self, names: Iterable[str]) -> None:
        """Assign no task to the running agents of these instances, which will be restarted."""
        for name in names:
            self._instances.retire(InstanceName(name))

    def confirm_role(self) -> None:
        """Let a global cluster's primary have a writer, now that the other members have been asked
        whether it is still the primary.
        """
        if self._unconfirmed:
            self._unconfirmed = False
            self.announce()

    def remove_instance(self, name: InstanceName) -> None:
        """Forget an instance. Raises BadUsage if it is unknown, is the writer, or may be alive."""
        durable = self._state.current
        if name not in durable.instances:
            there = ", ".join(durable.instances) or "none"
            raise BadUsage(f"there is no instance {name}; there are: {there}")
        if self._is_writer(name):
            raise BadUsage(f"{name} is the writer; let `boreal failover` make it another one first")
        if not self.instance_silence(name).lost:
            raise BadUsage(f"{name} is alive; stop it first")
        self._state.remove_instance(name, self._events.removed(name))
        self._instances.forget(name)
        self._recorded_lost.discard(name)
        _log.info("instance removed", instance=name)
        self.tick()

    def stopping(self, name: InstanceName) -> bool:
        """Whether the instance said that it was stopping."""
        return self._instances.stopping(name)

    def instance_silence(self, name: InstanceName) -> Silence:
        """The time since the instance's last heartbeat."""
        return self._instances.detector.silence(name)

    @property
    def making(self) -> SwitchView | None:
        """The volume switch whose branch the storage nodes must resolve or create."""
        if self._state.current.switch is None:
            return None
        switch = self.view().switch
        return (
            switch
            if switch and switch.switch.stage in {SwitchStage.FINDING, SwitchStage.MAKING}
            else None
        )

    @property
    def idle(self) -> bool:
        """Whether no instance is alive and nothing is in progress, so that no tick is needed until
        `on_change` is called.
        """
        return (
            self._output.informed
            and self._state.current.switch is None
            and not any(self.instance_silence(name).alive for name in self._state.current.instances)
        )

    def view(self) -> ClusterView:
        """Return the cluster's present state and latest heartbeats, as the input of `decide`."""
        durable = self._state.current
        switch, known_volumes, parent_idle = durable.switch, durable.known_volumes, False
        creates = durable.volume is None or durable.membership.stage in FILLING
        if switch is not None or creates:
            others = self._elsewhere()
            known_volumes |= others.known_volumes
            inhabited = {durable.volume, *others.present_volumes}
            parent_idle = switch is not None and switch.parent not in inhabited
        unplaced = durable.volume is None and not durable.starts_as_branch
        storage = self._nodes.storage_views(
            None if unplaced else durable.group,
            durable.volume,
            # Before a volume is created, all are looked at: an unknown one means lost state.
            only=None if creates else (durable.volume, switch.volume if switch else None),
        )
        points = {node.name: self._nodes.points(node.name) for node in storage if node.alive}
        view = ClusterView(
            storage=storage,
            unplaceable=self._nodes.choose(durable.group).why_not if unplaced else "",
            instances=tuple(
                self._instances.view(name, durable.assignments, durable.volume)
                for name in durable.instances
            ),
            known_volumes=known_volumes,
            creation=durable.creation,
            volume=durable.volume,
            creation_epoch=durable.creation_epoch,
            starts_as_branch=durable.starts_as_branch,
            switch=self._switching.view(switch, points, parent_idle=parent_idle),
            replica=durable.replica,
            membership=durable.membership,
            unconfirmed=self._unconfirmed and durable.membership.is_primary,
            maker=durable.maker,
            writer=durable.writer,
            former_writers=durable.former_writers,
            switchover=durable.switchover,
            switchover_overdue=self._overdue(durable.switchover),
            drained=durable.drained,
            restart_announced=self._restart.concerns(durable.writer),
        )
        return replace(view, stuck=self._writer_monitor.stuck(view))

    # --- internals -------------------------------------------------------------------------------

    def _is_writer(self, name: InstanceName) -> bool:
        writer = self._state.current.writer
        return writer is not None and writer.instance == name

    def _register(self, member: InstanceMember) -> None:
        members = self._state.current.instances
        known = members.get(member.name)
        if known == member:
            return
        if known is None and len(members) >= MAX_INSTANCES:
            raise BadUsage(f"this cluster has its {MAX_INSTANCES} instances already")
        recorded = () if known else (self._events.added(member.name),)
        self._state.register_instance(member, *recorded)
        _log.info("instance registered", instance=member.name, address=member.address)

    def _overdue(self, current: Switchover | None) -> bool:
        """Whether the writer has exceeded a switchover's time to step down.

        The timer begins again when this process restarts.
        """
        if current is None:
            self._yielding = None
            return False
        if self._yielding is None or self._yielding[0] != current:
            self._yielding = current, self._clock()
        writer = self._state.current.writer
        slowdown = self.instance_silence(writer.instance).slowdown if writer else 1.0
        return self._clock() - self._yielding[1] > STEP_DOWN_TIMEOUT_S * slowdown

    def tick(self) -> None:
        """Commit failover decisions until none is left; then publish the resulting orders and
        routes.
        """
        self._note_losses()
        for _ in range(_MAX_DECISIONS):
            view = self.view()
            decision = decide(view)
            if decision is None:
                break
            self.executor.carry_out(decision)
        else:
            raise Internal("the control plane's decisions do not come to rest")
        self._ticked_at = self._clock()
        self._steady_until = self._ticked_at + self._steady_s(view)
        output = self._compute_output(view)
        if output != self._output:
            self._output = output
            self._on_change()

    def announce(self) -> None:
        """Notify waiters of a change of the store, even if `output` stays the same, and tick."""
        self._on_change()
        self.tick()

    def tick_if_due(self) -> None:
        """Call `tick`, unless the cluster is healthy and no timeout can have expired."""
        if not self.steady:
            self.tick()

    @property
    def steady(self) -> bool:
        """Whether the cluster is healthy and no timeout can have expired since the last tick."""
        return self._clock() < self._steady_until

    def _steady_s(self, view: ClusterView) -> float:
        writer = view.instance(view.writer.instance) if view.writer else None
        serves = writer is not None and writer.state is InstanceState.WRITER and not writer.cut_off
        if not (serves or view.membership.is_secondary):
            return 0.0
        if view.switch or view.switchover or view.creation or view.drained:
            return 0.0
        nodes = (self._nodes.silence(node.name) for node in view.storage)
        instances = (self.instance_silence(each.name) for each in view.instances)
        return min((each.steady_s for each in (*nodes, *instances)), default=0.0)

    def _compute_output(self, view: ClusterView) -> CoordinatorOutput:
        members, making = self._state.current.instances, self.making
        silences = {name: self.instance_silence(name) for name in members}
        return CoordinatorOutput(
            orders={name: order_for(view, name) for name in members},
            routes=routes(view, self._instances.places(members.values())),
            informed=not view.unconfirmed
            and all(silence.heard or silence.lost for silence in silences.values()),
            lost=frozenset(name for name, silence in silences.items() if silence.lost),
            making=(making.switch, making.parent_idle) if making else None,
            restarts_in_place=self._restart.is_under_way(view),
            last_event=self._state.current.last_event,
        )

    def _note_losses(self) -> None:
        """Record an event for each newly lost instance that was not stopped on purpose."""
        if not self._instances.detector.any_heard:
            return
        for name in sorted(self._state.current.instances.keys() - self._recorded_lost):
            silence = self.instance_silence(name)
            if silence.lost and not self._instances.stopping(name):
                self._state.record(self._events.lost(name, silence))
                self._recorded_lost.add(name)
                _log.warning("instance lost", instance=name, why=str(silence))
