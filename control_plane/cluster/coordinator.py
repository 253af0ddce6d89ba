"""The stateful shell around `decide`: takes heartbeats, commits decisions, publishes orders."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType

from boreal.errors import BadUsage, Internal
from boreal.observability import logs
from boreal.quorum import SIX_WAY
from boreal.types import InstanceName, NodeName, VolumeId
from control_plane.cluster import switchover
from control_plane.cluster.decide import decide, order_for
from control_plane.cluster.event_text import Chronicle, WallClock, still_lost, unix_ms
from control_plane.cluster.events import Event
from control_plane.cluster.instance_reports import InstanceReport, Roll
from control_plane.cluster.liveness import UNHEARD_MS, Clock, Silence, Witness
from control_plane.cluster.move_watch import Answers, MoveWatch
from control_plane.cluster.moves import check_free, parent_of
from control_plane.cluster.nodes import Nodes
from control_plane.cluster.routing import Route, routes
from control_plane.cluster.state import (
    ControlState,
    DurableState,
    InstanceMember,
    StorageMember,
)
from control_plane.cluster.view import (
    Aim,
    Appointment,
    AppointWriter,
    BeginCreation,
    ClusterView,
    Creation,
    Decision,
    EnterVolume,
    GiveUpMove,
    GiveUpSwitchover,
    InstanceState,
    LeaveVolume,
    Move,
    MoveStage,
    MoveStep,
    MoveView,
    Order,
    OrderKind,
    SettlePoint,
    StorageView,
    Switchover,
    Wanted,
    WriterServes,
)
from control_plane.cluster.writer_health import Lookout

MAX_INSTANCES = 16
"""A writer and fifteen readers, as Aurora."""
YIELD_S = 5.0
"""How long a writer may take to step down, times its slowdown. Its agent bounds each step more
tightly.
"""

_MAX_DECISIONS = 8
"""More consecutive decisions than any situation needs."""
_UNREGISTERED = Order(kind=OrderKind.WAIT, reason="this instance is not registered yet")

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Outlook:
    """What the coordinator publishes to instances, endpoints and storage nodes.

    Orders and routes depend only on committed state.
    """

    orders: Mapping[InstanceName, Order]
    routes: tuple[Route, ...]
    informed: bool
    """Every instance has reported or timed out, so `routes` is complete."""
    lost: frozenset[InstanceName]
    making: tuple[Move, bool] | None
    """The branch that the storage nodes must resolve or create."""
    last_event: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Elsewhere:
    """The volumes of other clusters on the same storage nodes."""

    known_volumes: frozenset[VolumeId] = frozenset()
    present_volumes: frozenset[VolumeId] = frozenset()
    """The volumes that they use now."""


class Coordinator:
    """Owns all state of one cluster, durable or not.

    `on_change` is called whenever `output` changes. Timeouts change it too, so call `tick` several
    times a second. `unheard_ms` is the timeout for an instance's first heartbeat.

    Invariant: an order that names a volume or an epoch depends only on committed state.
    """

    def __init__(
        self,
        state: ControlState,
        clock: Clock,
        name_volume: Callable[[], VolumeId],
        nodes: Nodes,
        *,
        wall_ms: WallClock = unix_ms,
        on_change: Callable[[], None] = lambda: None,
        witness: Witness = lambda _: None,
        elsewhere: Callable[[], Elsewhere] = Elsewhere,
        unheard_ms: int = UNHEARD_MS,
    ) -> None:
        self._elsewhere = elsewhere
        self._state = state
        self._clock = clock
        self._name_volume = name_volume
        self._chronicle = Chronicle(wall_ms)
        self._on_change = on_change
        self._nodes = nodes
        self._roll = Roll(clock, witness, unheard_ms)
        self._yielding: tuple[Switchover, float] | None = None
        self._moving = MoveWatch(clock)
        self._lookout = Lookout(clock)
        self._told_lost = still_lost(state.events_after(0))
        self._calm_until = 0.0
        """No timeout can expire before this."""
        self._outlook = self._look_out(self.view())

    @property
    def state(self) -> ControlState:
        """The durable part."""
        return self._state

    @property
    def outlook(self) -> Outlook:
        """The published state, as of the last report or tick."""
        return self._outlook

    def order(self, name: InstanceName) -> Order:
        """The instance's standing order."""
        return self._outlook.orders.get(name, _UNREGISTERED)

    # --- heartbeats ------------------------------------------------------------------------------

    def storage_reported(
        self, member: StorageMember, *, returned: bool, points: Answers = MappingProxyType({})
    ) -> None:
        """Take a storage node's addresses and branch points. `returned`: it was lost before."""
        known = self._state.current.storage
        if member.name not in known and len(known) >= SIX_WAY.copies:
            raise BadUsage(
                f"this cluster has its {SIX_WAY.copies} storage nodes "
                f"({', '.join(known)}); {member.name} is one too many"
            )
        is_new = known.get(member.name) != member
        if is_new:
            self._state.register_storage(member)
            _log.info("storage node registered", node=member.name, address=member.log_address)
        self._moving.answered(member.name, points)
        if returned or is_new or self._state.current.move is not None:
            self.tick()

    def instance_reported(self, member: InstanceMember, report: InstanceReport) -> int:
        """Take an instance's heartbeat; return a number for this call.

        Refused if a later incarnation of it has already reported.
        """
        self._roll.check(member.name, report)
        self._register(member)
        call, started_over = self._roll.note(member.name, report)
        if member.name in self._told_lost:
            self._state.record(self._chronicle.back(member.name, started_over=started_over))
            self._told_lost.discard(member.name)
        self.tick()
        return call

    def instance_cut(self, name: InstanceName, call: int) -> None:
        """Record that a heartbeat call broke off. Unless another call follows, the agent died."""
        self._roll.presence.cut(name, call)
        self._calm_until = 0.0

    def volume_created(self, volume: VolumeId, system_identifier: int, maker: InstanceName) -> None:
        """Record that an instance has created the volume. Idempotent."""
        event = self._chronicle.volume_created(volume, maker)
        self._state.finish_creation(volume, system_identifier, event)
        _log.info("volume ready", volume=volume)
        self.tick()

    # --- requests --------------------------------------------------------------------------------

    def begin_failover(self, target: InstanceName | None) -> Event:
        """Begin a switchover, to the best reader if no target is named; return its event.

        It ends with the next failover event that says completed or failed. BadUsage, NotNow.
        """
        writer, planned = switchover.plan(self.view(), target, self._chronicle.now_ms())
        self._state.begin_switchover(planned, self._chronicle.switchover_begins(writer, planned))
        _log.info("switchover begins", epoch=planned.epoch, target=planned.target)
        (event,) = self._state.events_after(self._state.current.last_event - 1)
        self.tick()
        return event

    def begin_move(self, wanted: Wanted) -> Move:
        """Begin a backtrack. BadUsage, NotNow.

        It has ended once the state has no such volume switch; `volume` then shows the result.
        """
        check_free(self.view())
        return self.begin_as(self._state.current, wanted)

    def begin_as(self, source: DurableState, wanted: Wanted) -> Move:
        """Begin a volume switch to a state of `source`. BadUsage."""
        now_ms = self._chronicle.now_ms()
        parent = parent_of(source, wanted, now_ms)
        move = Move(volume=self._name_volume(), parent=parent, wanted=wanted, started_ms=now_ms)
        self._state.begin_move(move, self._chronicle.move_begins(move))
        _log.info("move begins", volume=move.volume, parent=move.parent)
        self.tick()
        return move

    def remove_instance(self, name: InstanceName) -> None:
        """Forget a compute node. BadUsage if it is the writer, or may be alive."""
        durable = self._state.current
        if name not in durable.instances:
            there = ", ".join(durable.instances) or "none"
            raise BadUsage(f"there is no instance {name}; there are: {there}")
        if durable.writer and durable.writer.instance == name:
            raise BadUsage(f"{name} is the writer; let `boreal failover` make it another one first")
        if not self.instance_silence(name).lost:
            raise BadUsage(f"{name} is alive; stop it first")
        self._state.remove_instance(name, self._chronicle.removed(name))
        self._roll.forget(name)
        self._told_lost.discard(name)
        _log.info("instance removed", instance=name)
        self.tick()

    def stopping(self, name: InstanceName) -> bool:
        """Whether the instance said that it was stopping."""
        return self._roll.stopping(name)

    def node_silence(self, name: NodeName) -> Silence:
        """The time since the storage node's last heartbeat."""
        return self._nodes.silence(name)

    def instance_silence(self, name: InstanceName) -> Silence:
        """The time since the instance's last heartbeat."""
        return self._roll.presence.silence(name)

    @property
    def making(self) -> MoveView | None:
        """The volume switch whose branch the storage nodes must resolve or create."""
        if self._state.current.move is None:
            return None
        move = self.view().move
        return move if move and move.move.stage in {MoveStage.FINDING, MoveStage.MAKING} else None

    @property
    def rests(self) -> bool:
        """Whether no instance is alive and nothing is in progress, so that no tick is needed until
        `on_change` is called.
        """
        return (
            self._outlook.informed
            and self._state.current.move is None
            and not any(self.instance_silence(name).alive for name in self._state.current.instances)
        )

    def view(self) -> ClusterView:
        """All inputs of a decision, as of now."""
        durable = self._state.current
        move, known_volumes, parent_rests = durable.move, durable.known_volumes, False
        if move is not None or durable.volume is None:
            others = self._elsewhere()
            known_volumes |= others.known_volumes
            inhabited = {durable.volume, *others.present_volumes}
            parent_rests = move is not None and move.parent not in inhabited
        alive = [name for name in durable.storage if self._nodes.silence(name).alive]
        view = ClusterView(
            storage=tuple(
                StorageView(
                    name=name,
                    alive=name in alive,
                    promised=self._nodes.promised(name),
                    lost=self._nodes.lost(name, durable.volume),
                )
                for name in durable.storage
            ),
            instances=tuple(
                self._roll.view(name, durable.appointments, durable.volume)
                for name in durable.instances
            ),
            known_volumes=known_volumes,
            creation=durable.creation,
            volume=durable.volume,
            creation_epoch=durable.creation_epoch,
            begins_as_another=durable.begins_as_another,
            move=self._moving.view(move, alive, parent_rests=parent_rests),
            maker=durable.maker,
            writer=durable.writer,
            formers=durable.formers,
            switchover=durable.switchover,
            switchover_overdue=self._overdue(durable.switchover),
        )
        return replace(view, stuck=self._lookout.stuck(view))

    # --- internals -------------------------------------------------------------------------------

    def _register(self, member: InstanceMember) -> None:
        members = self._state.current.instances
        known = members.get(member.name)
        if known == member:
            return
        if known is None and len(members) >= MAX_INSTANCES:
            raise BadUsage(f"this cluster has its {MAX_INSTANCES} instances already")
        told = () if known else (self._chronicle.added(member.name),)
        self._state.register_instance(member, *told)
        _log.info("instance registered", instance=member.name, address=member.address)

    def _overdue(self, current: Switchover | None) -> bool:
        """Whether the step-down timeout has expired. It restarts with this process."""
        if current is None:
            self._yielding = None
            return False
        if self._yielding is None or self._yielding[0] != current:
            self._yielding = current, self._clock()
        writer = self._state.current.writer
        lateness = self.instance_silence(writer.instance).lateness if writer else 1.0
        return self._clock() - self._yielding[1] > YIELD_S * lateness

    def tick(self) -> None:
        """Decide and commit until nothing is left to decide; then publish the result."""
        self._note_losses()
        for _ in range(_MAX_DECISIONS):
            view = self.view()
            decision = decide(view)
            if decision is None:
                break
            self._carry_out(decision)
        else:
            raise Internal("the control plane's decisions do not come to rest")
        self._calm_until = self._clock() + self._calm_s(view)
        outlook = self._look_out(view)
        if outlook != self._outlook:
            self._outlook = outlook
            self._on_change()

    def tick_if_due(self) -> None:
        """`tick`, unless it can change nothing."""
        if not self.calm:
            self.tick()

    @property
    def calm(self) -> bool:
        """Whether the cluster is healthy and no timeout can have expired since the last tick."""
        return self._clock() < self._calm_until

    def _calm_s(self, view: ClusterView) -> float:
        writer = view.instance(view.writer.instance) if view.writer else None
        if writer is None or writer.state is not InstanceState.WRITER or writer.cut_off:
            return 0.0
        if view.move or view.switchover or view.creation:
            return 0.0
        nodes = (self._nodes.silence(node.name) for node in view.storage)
        instances = (self.instance_silence(each.name) for each in view.instances)
        return min(each.calm_s for each in (*nodes, *instances))

    def _look_out(self, view: ClusterView) -> Outlook:
        members, making = self._state.current.instances, self.making
        silences = {name: self.instance_silence(name) for name in members}
        return Outlook(
            orders={name: order_for(view, name) for name in members},
            routes=routes(view, self._roll.places(members.values())),
            informed=all(silence.heard or silence.lost for silence in silences.values()),
            lost=frozenset(name for name, silence in silences.items() if silence.lost),
            making=(making.move, making.parent_rests) if making else None,
            last_event=self._state.current.last_event,
        )

    def _note_losses(self) -> None:
        """Record an event for each newly lost instance that was not stopped on purpose."""
        if not self._roll.presence.anybody:
            return
        for name in sorted(self._state.current.instances.keys() - self._told_lost):
            silence = self.instance_silence(name)
            if silence.lost and not self._roll.stopping(name):
                self._state.record(self._chronicle.lost(name, silence))
                self._told_lost.add(name)
                _log.warning("instance lost", instance=name, why=str(silence))

    def _carry_out(self, decision: Decision) -> None:
        match decision:
            case BeginCreation():
                self._begin_creation(decision)
            case AppointWriter():
                self._appoint(decision)
            case WriterServes():
                self._note_service(decision)
            case GiveUpSwitchover():
                self._give_up_switchover(decision)
            case Aim() | SettlePoint() | LeaveVolume() | EnterVolume() | GiveUpMove():
                self._go_on_moving(decision)

    def _begin_creation(self, decision: BeginCreation) -> None:
        creation = Creation(
            volume=self._name_volume(),
            instance=decision.instance,
            incarnation=decision.incarnation,
        )
        self._state.begin_creation(creation)
        _log.info("creation begins", volume=creation.volume, instance=creation.instance)

    def _appoint(self, decision: AppointWriter) -> None:
        durable = self._state.current
        planned = durable.switchover
        appointment = Appointment(
            epoch=decision.epoch,
            instance=decision.instance,
            incarnation=decision.incarnation,
            cause=decision.cause,
            started_ms=planned.started_ms if planned else self._chronicle.now_ms(),
        )
        told = self._chronicle.appointed(decision, durable.writer, planned)
        self._state.appoint_writer(decision.volume, appointment, *told)
        _log.info(
            "writer appointed",
            volume=decision.volume,
            epoch=decision.epoch,
            instance=decision.instance,
            cause=decision.cause.value,
            why=decision.why,
        )

    def _note_service(self, decision: WriterServes) -> None:
        writer = self._state.current.writer
        if writer is None or writer.epoch != decision.epoch:
            raise Internal(f"epoch {decision.epoch} is not the last one: {writer}")
        move = self._state.current.move
        arrives = move is not None and move.stage is MoveStage.ARRIVING
        told = (self._chronicle.moved(move, writer),) if move and arrives else ()
        self._state.note_service(decision.epoch, *self._chronicle.serves(writer), *told)
        _log.info("writer serves", epoch=decision.epoch, instance=writer.instance)

    def _go_on_moving(self, decision: MoveStep) -> None:
        move = self._state.current.move
        if move is None:
            raise Internal("there is no move to go on with")
        match decision:
            case Aim(lsn=lsn):
                self._state.aim(lsn)
            case SettlePoint(point=point):
                self._state.settle_point(point)
            case LeaveVolume():
                self._state.leave_volume()
            case EnterVolume():
                told = self._chronicle.entered(move, self._state.current.writer)
                self._state.enter_volume(self._chronicle.now_ms(), *told)
            case GiveUpMove(why=why):
                self._state.give_up_move(self._chronicle.move_given_up(move, why))
        _log.info("move goes on", volume=move.volume, step=str(decision))

    def _give_up_switchover(self, decision: GiveUpSwitchover) -> None:
        planned = self._state.current.switchover
        if planned is None:
            raise Internal("there is no switchover to give up")
        self._state.give_up_switchover(self._chronicle.switchover_given_up(planned, decision.why))
        _log.warning("switchover given up", target=planned.target, why=decision.why)
