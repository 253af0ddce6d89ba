"""Carries out the decisions of decide.py, by committing them to a cluster's durable state."""

from __future__ import annotations

from collections.abc import Callable, Container

from boreal.errors import Internal
from boreal.observability import logs
from boreal.types import VolumeId
from control_plane.cluster.event_recorder import EventRecorder
from control_plane.cluster.state import ControlState
from control_plane.cluster.view import (
    AbortCreation,
    AbortSwitchover,
    AbortVolumeSwitch,
    AssignWriter,
    BeginCreation,
    Creation,
    Decision,
    EnterVolume,
    FixTarget,
    LeaveVolume,
    SetBranchPoint,
    SwitchStage,
    SwitchStep,
    VolumeSwitch,
    WriterAssignment,
    WriterServes,
)
from control_plane.fleet.model import GroupId
from control_plane.fleet.nodes import StorageNodes

_log = logs.Log()


class SpecLink:
    """What a coordinator needs of its cluster's catalog entry. The catalog overrides it."""

    def adopt(self, now_ms: int, commit: Callable[[str], None]) -> None:  # noqa: ARG002
        """Call `commit` with the cluster's new spec as JSON, when the cluster switches to another
        cluster's volume. An empty string leaves the spec as it is.
        """
        commit("")

    def kept_volume(self) -> str:
        """A former volume that another cluster is yet to adopt; empty if there is none."""
        return ""


class DecisionExecutor:
    """Commits a coordinator's decisions, and records their events.

    `on_change` is called after an abort that records no event, which waiters would otherwise miss.
    """

    def __init__(
        self,
        state: ControlState,
        events: EventRecorder,
        nodes: StorageNodes,
        name_volume: Callable[[], VolumeId],
        on_change: Callable[[], None],
    ) -> None:
        self._state = state
        self._events = events
        self._nodes = nodes
        self._name_volume = name_volume
        self._on_change = on_change
        self.unarchived: Container[VolumeId] = ()
        """The volumes that the cluster's backup still needs."""
        self.spec = SpecLink()

    def carry_out(self, decision: Decision) -> None:
        """Commit one decision, in one transaction with its events."""
        match decision:
            case BeginCreation():
                self._begin_creation(decision)
            case AbortCreation():
                self._state.abort_creation()
                self._on_change()
            case AssignWriter():
                self._assign(decision)
            case WriterServes():
                self._note_service(decision)
            case AbortSwitchover():
                self._abort_switchover(decision)
            case (
                FixTarget() | SetBranchPoint() | LeaveVolume() | EnterVolume() | AbortVolumeSwitch()
            ):
                self._advance_volume_switch(decision)

    def place(self) -> GroupId | None:
        """Choose the protection group of a new volume. A cluster with a volume keeps its group."""
        durable = self._state.current
        return durable.group if durable.volume else self._nodes.place(durable.group)

    def abandon_old_volumes(self) -> None:
        """Give up the former volumes that nothing needs any more."""
        self._state.abandon_old_volumes(self._needed_volumes())

    def _needed_volumes(self) -> set[VolumeId]:
        complete, kept = self._state.current.complete_volumes, self.spec.kept_volume()
        return {each for each in complete if each in self.unarchived or each == kept}

    def _begin_creation(self, decision: BeginCreation) -> None:
        creation = Creation(
            volume=self._name_volume(),
            instance=decision.instance,
            incarnation=decision.incarnation,
        )
        self._state.begin_creation(creation, self.place())
        _log.info("creation begins", volume=creation.volume, instance=creation.instance)

    def _assign(self, decision: AssignWriter) -> None:
        durable = self._state.current
        planned = durable.switchover
        assignment = WriterAssignment(
            epoch=decision.epoch,
            instance=decision.instance,
            incarnation=decision.incarnation,
            cause=decision.cause,
            started_ms=planned.started_ms if planned else self._events.now_ms(),
        )
        recorded = self._events.assigned(decision, durable.writer, planned)
        self._state.assign_writer(decision.volume, assignment, *recorded)
        _log.info(
            "writer assigned",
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
        switch = self._state.current.switch
        arrives = switch is not None and switch.stage is SwitchStage.ARRIVING
        is_backtrack = switch and arrives and self._state.current.is_backtrack(switch)
        recorded = (self._events.moved(switch, writer),) if switch and is_backtrack else ()
        self._state.note_service(
            decision.epoch,
            *self._events.serves(writer),
            *recorded,
            unarchived=self._needed_volumes(),
        )
        _log.info("writer serves", epoch=decision.epoch, instance=writer.instance)

    def _advance_volume_switch(self, decision: SwitchStep) -> None:
        switch = self._state.current.switch
        if switch is None:
            raise Internal("there is no volume switch to advance")
        match decision:
            case FixTarget(lsn=lsn):
                self._state.fix_target(lsn)
            case SetBranchPoint(point=point):
                self._state.set_branch_point(point)
            case LeaveVolume():
                self._state.leave_volume()
            case EnterVolume():
                self._enter_volume(switch)
            case AbortVolumeSwitch() if switch.adopts:
                self._state.abort_volume_switch()
                self._on_change()
            case AbortVolumeSwitch(why=why):
                self._state.abort_volume_switch(self._events.backtrack_aborted(switch, why))
        _log.info("volume switch advances", volume=switch.volume, step=str(decision))

    def _enter_volume(self, switch: VolumeSwitch) -> None:
        now_ms = self._events.now_ms()
        recorded = self._events.entered(switch, self._state.current.writer)

        def commit(spec: str) -> None:
            self._state.enter_volume(now_ms, *recorded, spec=spec)

        if switch.adopts:
            self.spec.adopt(now_ms, commit)
        else:
            commit("")

    def _abort_switchover(self, decision: AbortSwitchover) -> None:
        planned = self._state.current.switchover
        if planned is None:
            raise Internal("there is no switchover to give up")
        self._state.abort_switchover(self._events.switchover_aborted(planned, decision.why))
        _log.warning("switchover aborted", target=planned.target, why=decision.why)
