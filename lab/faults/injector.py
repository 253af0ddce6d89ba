"""Injects an experiment's faults and undoes them."""

from __future__ import annotations

import secrets
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from functools import partial

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.concurrency.waiting import wait_until
from boreal.errors import BorealError, Internal, ProcessFailed, Refused, Unreachable
from boreal.names import CONTROL
from lab.deployments.deployment import Deployment
from lab.deployments.local import LocalDeployment
from lab.deployments.machine import MachineDeployment
from lab.deployments.roles import topology_of
from lab.faults import clone, credentials, slow_process
from lab.faults.fleet_changes import FleetChanges
from lab.faults.journal import Journal, UndoAction
from lab.faults.routine_events import RoutineEvents
from lab.faults.schedule import ScheduledFault
from lab.faults.targets import Topology, choose
from lab.results.history import Operation
from lab.results.result import Fault
from lab.spec.faults_spec import (
    CREDENTIAL_FAULTS,
    DISK_FAULTS,
    FLEET,
    FLEET_CHANGES,
    NETWORK_FAULTS,
    NEW_NODE,
    PLANNED_CHANGES,
    READER,
    ROUTINE_EVENTS,
    Action,
    FaultKind,
)
from lab.workloads import Workload

_FREEZES = {FaultKind.FREEZE, FaultKind.FREEZE_AGENT, FaultKind.FREEZE_SERVER}
_UNDO_ACTIONS = {
    **dict.fromkeys(FaultKind, UndoAction.START),
    **dict.fromkeys((*_FREEZES, FaultKind.SLOW_PROCESS), UndoAction.RESUME),
    FaultKind.REBOOT: UndoAction.RESUME,  # which does nothing: the control plane ends a reboot
    FaultKind.FLIPPED_BITS: UndoAction.SCRUB,
    **dict.fromkeys(DISK_FAULTS, UndoAction.RESTORE),
    **dict.fromkeys(NETWORK_FAULTS, UndoAction.REACH),
}
_NOT_SELF_HEALING = {
    *DISK_FAULTS,
    *NETWORK_FAULTS,
    *(FaultKind.FLIPPED_BITS, FaultKind.FREEZE_AGENT, FaultKind.FREEZE_SERVER),
}
"""Faults that may last although the process is reported as running."""
TARGET_TIMEOUT_S = 10.0
"""How long a fault waits for a target: there may be no writer at the moment."""
_CONTROL_TIMEOUT_S = 60.0
_EFFECT_TIMEOUT_S = 60.0
_POLL_S = 0.1


def takes_effect(has_effect: Callable[[], bool], over: threading.Event) -> bool:
    """Poll `has_effect` after a request that got no answer; return whether it became true
    in time.
    """
    timeout = LoadAwareTimeout(_EFFECT_TIMEOUT_S)
    while not has_effect():
        if over.wait(_POLL_S) or timeout.is_over():
            return False
    return True


class Injector:
    """Injects and undoes one cluster's faults. Thread-safe; setting `over` ends all faults early.

    Invariant: a process has at most one fault at a time, and the journal lists it. Faults of the
    whole fleet need no journal, because that fleet is temporary.

    A fault's targets are chosen when it begins, among the processes that run and have no other
    fault. So a process that another fault keeps down is waited for or left out, and never missed.
    """

    def __init__(
        self,
        deployment: Deployment,
        clock: Callable[[], float],
        over: threading.Event,
        log: Callable[[str], None],
        change: Callable[[Action], Fault] | None = None,
        routine: RoutineEvents | None = None,
    ) -> None:
        """`change` carries out the planned changes, which leave nothing to undo."""
        self._change, self._routine = change, routine
        self._deployment = deployment
        self._clock = clock
        self._over = over
        self._log = log
        self._journal = Journal(deployment.state_dir)
        self._lock = threading.Lock()
        self._fleet_clock = threading.Lock()
        self.until_judged = ExitStack()
        """The faults that outlast the schedule. Close this once the recovery has been observed."""
        self._fleet_changes = (
            FleetChanges(deployment, clock, over, log)
            if isinstance(deployment, LocalDeployment)
            else None
        )

    @property
    def _fleet(self) -> FleetChanges:
        if self._fleet_changes is None:
            raise Internal("storage nodes are added and drained only on a local cluster")
        return self._fleet_changes

    def unfinished(self) -> list[str]:
        """Describe what the faults have left unfinished: drains, or the start after a power cut."""
        if isinstance(self._deployment, MachineDeployment) and self._deployment.start_failure:
            return [f"a start after the power cut: {self._deployment.start_failure}"]
        return self._fleet_changes.unfinished() if self._fleet_changes else []

    def execute(self, scheduled: ScheduledFault) -> Fault:
        """Inject a fault, hold it for its duration, and undo it."""
        action = scheduled.action
        if self._change and action.kind in PLANNED_CHANGES:
            return self._change(action)
        if self._routine and action.kind in ROUTINE_EVENTS:
            return self._routine.execute(action, self._over)
        return self._execute(scheduled)

    def _execute(self, scheduled: ScheduledFault) -> Fault:
        action = scheduled.action
        hit: tuple[str, ...]
        missed: tuple[str, ...] = ()
        recent = self._fleet.await_step(action.awaits) if action.awaits else None
        if action.awaits and recent is None:
            began_s, hit = self._clock(), ()
        elif action.on_fleet:
            began_s, hit = self._hit_fleet(action)
        elif action.kind in FLEET_CHANGES:
            began_s, hit = self._fleet.execute(scheduled)
        elif action.kind is FaultKind.FAILOVER:
            began_s, hit = self._fail_over(action.targets[0])
        elif action.kind in CREDENTIAL_FAULTS:
            began_s, hit = credentials.inject(
                self._deployment, action, self.until_judged, self._clock, self._log
            )
        elif action.kind is FaultKind.REBOOT:
            began_s, hit = self._reboot(scheduled, recent)
        else:
            began_s, hit, missed = self._inject(scheduled, recent)
        if missed:
            self._log(f"{action} missed {', '.join(missed)}")
        elif not hit:
            self._log(f"{action}: no target was available")
        return Fault(
            title=str(action), began_s=began_s, ended_s=self._clock(), hit=hit, missed=missed
        )

    def clone(self, workloads: Sequence[Workload]) -> tuple[Fault, list[Operation]]:
        """Run the `clone` action once the control plane is up.

        Returns its record, and the clone's reads.
        """
        name, began_s = f"lab-{secrets.token_hex(4)}", self._clock()
        wait_until(
            lambda: (
                CONTROL not in self._journal.open
                and self._deployment.status()["control"]["answers"]
            ),
            timeout_s=_CONTROL_TIMEOUT_S,
            otherwise=lambda: ProcessFailed("cannot clone: the control plane is down for too long"),
            poll_s=_POLL_S,
        )
        with self._lock:
            self._journal.add((name,), UndoAction.DROP)
        self._log(f"clone {name}")
        reads = clone.read_back(self._deployment.state_dir, name, workloads)
        self._deployment.undo({name: UndoAction.DROP})
        self._close((name,))
        return Fault(title="clone", began_s=began_s, ended_s=self._clock(), hit=(name,)), reads

    def undo(self) -> None:
        """Undo every fault that is still in the journal."""
        with self._lock:
            undo_actions = self._journal.open
            self._deployment.undo(undo_actions)
            self._journal.close(undo_actions)

    def _hit_fleet(self, action: Action) -> tuple[float, tuple[str, ...]]:
        machine = self._deployment
        if not isinstance(machine, MachineDeployment):
            raise Internal("only a temporary fleet can be the target of a fault")
        with nullcontext() if action.is_exclusive else self._fleet_clock:
            began_s = self._clock()
            if machine.start_failure or self._over.is_set():
                return began_s, ()
            with machine.fleet_fault(action):
                self._log(str(action))
                self._over.wait(action.for_s)
        self._log(f"  ended: {action}")
        return began_s, (FLEET,)

    def _inject(
        self, scheduled: ScheduledFault, recent: Topology | None
    ) -> tuple[float, tuple[str, ...], tuple[str, ...]]:
        """Inject a fault into processes, hold it and undo it.

        Returns the start time, the targets that were hit, and those that were missed.
        """
        action = scheduled.action
        names, missed = self._claim(scheduled, recent)
        if not names:
            return self._clock(), (), missed
        began_s = self._clock()
        # On a busy machine, preparing or injecting may last until the experiment is over.
        hit = () if self._over.is_set() else self._deployment.inject(scheduled, names)
        if self._over.is_set():
            self._log(f"{action} came too late for the workload")
            hit = ()
        else:
            missed = tuple(name for name in names if name not in hit)
            self._log(f"{action.kind} {', '.join(hit)}")
        left = self._hold(names, action)
        self._deployment.undo(dict.fromkeys(left, _UNDO_ACTIONS[action.kind]))
        self._close(left)
        self._log(f"  ended: {action.kind} {', '.join(hit)}")
        return began_s, hit, missed

    def _reboot(
        self, scheduled: ScheduledFault, recent: Topology | None
    ) -> tuple[float, tuple[str, ...]]:
        if not isinstance(self._deployment, LocalDeployment):
            raise Internal("instances are rebooted only on a local cluster")
        names, _ = self._claim(scheduled, recent)
        began_s = self._clock()
        if names:
            self._log(f"reboot {', '.join(names)}")
            self._deployment.reboot(names)
            self._close(names)
            self._log(f"  ended: reboot {', '.join(names)}")
        return began_s, names

    def _hold(self, names: Sequence[str], action: Action) -> list[str]:
        """Wait for a fault's duration, and return the processes whose fault must still be undone.

        The control plane may restart instances and endpoints before the fault's end.
        """
        if action.kind is FaultKind.SLOW_PROCESS and isinstance(self._deployment, LocalDeployment):
            slow_process.hold(self._deployment.processes, names, action, self._over)
            return list(names)
        left, end_s = list(names), self._clock() + action.for_s
        while left and (rest_s := end_s - self._clock()) > 0:
            if self._over.wait(min(rest_s, _POLL_S)):
                break
            if action.kind not in _NOT_SELF_HEALING:
                back = list(filter(self._deployment.has_recovered, left))
                self._close(back)
                left = [name for name in left if name not in back]
        return left

    def _close(self, names: Sequence[str]) -> None:
        if names:
            with self._lock:
                self._journal.close(names)

    def _claim(
        self, scheduled: ScheduledFault, recent: Topology | None
    ) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Choose a fault's targets, record them in the journal, and prepare them.

        Returns (targets, ()), or ((), those not found) if they are not all available in time.
        """
        timeout = LoadAwareTimeout(TARGET_TIMEOUT_S)
        action = scheduled.action
        while True:
            present, recent = recent or self._deployment.topology(), None
            if NEW_NODE in action.targets:
                present = replace(present, new_nodes=self._fleet.new_nodes())
            with self._lock:
                names = choose(action.targets, present, self._journal.open, scheduled.seed)
                if names:
                    self._journal.add(names, _UNDO_ACTIONS[action.kind])
            # The topology may still show a process that an earlier fault has ended.
            absent = tuple(self._deployment.prepare(scheduled, names)) if names else ()
            if names and not absent:
                return names, ()
            self._close(names)
            if self._over.wait(_POLL_S) or timeout.is_over():
                return (), absent

    def _fail_over(self, target: str) -> tuple[float, tuple[str, ...]]:
        """Fail over to the reader `target`, and return the start time and the former writer's name.

        There is no name if no failover began.
        """
        timeout = LoadAwareTimeout(TARGET_TIMEOUT_S)
        refusal = "there is no writer to step down"
        while True:
            status, began_s = self._deployment.status(), self._clock()
            former = topology_of(status).writer
            if former and former != target:
                try:
                    writer = self._deployment.fail_over("" if target == READER else target)
                    self._log(f"failover from {former} to {writer}")
                except (Refused, Unreachable) as error:
                    refusal = error.message
                except BorealError as error:
                    # If the failover has started, the checkers judge its outcome.
                    self._log(f"no answer to the failover from {former}: {error.message}")
                    has_begun = partial(self._has_epoch_after, status["volume"]["epoch"])
                    return began_s, (former,) if takes_effect(has_begun, self._over) else ()
                else:
                    return began_s, (former,)
            if self._over.wait(_POLL_S) or timeout.is_over():
                self._log(f"no failover: {refusal}")
                return began_s, ()

    def _has_epoch_after(self, epoch: int) -> bool:
        """Whether a writer has started since `epoch`; False while no process answers."""
        return (self._deployment.status()["volume"]["epoch"] or 0) > epoch
