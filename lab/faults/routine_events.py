"""The faults `lag` and `pause`: events that Aurora does not count as failures.

Both last only while a call of the lab is open, so a killed lab leaves nothing to undo.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress

from boreal.client.capacity import RESUME_S
from boreal.client.reader_lag import lagging
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.engines.write_counters import read_table_reads
from boreal.errors import BorealError, Internal
from boreal.names import FIRST
from boreal.operations.pausing import IDLE_WITHIN_S, pause_if_idle
from boreal.recovery.sampler import Instances
from boreal.rpc.generated.catalog_pb2 import ClusterState
from lab.checkers.routine_events import ENOUGH_CHECKS, Lag, Pause, judge
from lab.deployments.deployment import Deployment
from lab.deployments.local import LocalDeployment
from lab.results.result import Fault, Recovery, Verdict
from lab.spec.faults_spec import Action, FaultKind
from lab.workloads.group import WorkloadGroup

_POLL_S = 0.1
_CHECKS_TIMEOUT_S = 15.0
"""How long a lag may outlast its `for`, until enough checks have run under it."""


class RoutineEvents:
    """Injects `lag` and `pause` into a local cluster, and judges the checks that ran meanwhile."""

    def __init__(
        self,
        deployment: Deployment,
        instances: Instances,
        loads: WorkloadGroup,
        unobserved: Callable[[], AbstractContextManager[None]],
        clock: Callable[[], float],
        log: Callable[[str], None],
    ) -> None:
        """`unobserved` returns a context in which the lab itself has no session."""
        self._deployment, self._loads, self._unobserved = deployment, loads, unobserved
        self._instances, self._clock, self._log = instances, clock, log
        self._lags: list[Lag] = []
        self._pauses: list[Pause] = []

    def execute(self, action: Action, over: threading.Event) -> Fault:
        """Inject a fault, and return once it has ended. It has hit nothing if that failed."""
        if not isinstance(cluster := self._deployment, LocalDeployment):
            raise Internal("only a local cluster is made to lag or to pause")
        began_s, hit = self._clock(), action.targets
        try:
            if action.kind is FaultKind.LAG:
                self._lag(cluster, action, over)
            else:
                self._pause(cluster)
        except BorealError as error:
            self._log(f"{action} failed: {error.message}")
            hit = ()
        return Fault(
            title=str(action), began_s=began_s, ended_s=self._clock(), hit=hit, is_awaited=True
        )

    def judge(self, recovery: Recovery | None) -> tuple[dict[str, Verdict], Recovery | None]:
        """Return the events' verdicts, and `recovery` unless one of them has a cause."""
        verdicts, own = judge(self._loads.commands_so_far()[0], self._lags, self._pauses)
        return verdicts, own or recovery

    def _lag(self, cluster: LocalDeployment, action: Action, over: threading.Event) -> None:
        name = cluster.config.name or FIRST
        with cluster.entered(lambda x: lagging(x.catalog, x.open_channel, name, action.by_s)):
            before, began_s = self._reads(), self._clock()
            self._log(f"readers stay {action.by_s:g} s behind")
            over.wait(action.for_s)
            timeout = LoadAwareTimeout(_CHECKS_TIMEOUT_S)
            while not (self._has_enough_checks(began_s) or timeout.is_over() or over.wait(_POLL_S)):
                pass
            ended_s, after = self._clock(), self._reads()
            reads = sum(max(count - before.get(name, count), 0) for name, count in after.items())
            self._lags.append(Lag(began_s=began_s, ended_s=ended_s, reads=reads))
        self._log(f"  ended: {action}")

    def _reads(self) -> dict[str, int]:
        """The clients' reads of tables so far, by the names of the instances that answer."""
        instances, counts = self._instances, {}
        for name, dsn in instances.dsns().items():
            # Another fault of the experiment may have hit it.
            with suppress(*instances.errors), instances.connect(dsn) as rows_of:
                counts[name] = read_table_reads(instances.engine, rows_of)
        return counts

    def _has_enough_checks(self, since_s: float) -> bool:
        names = [x.workload for x in self._loads.commands_so_far()[0] if x.asked_s >= since_s]
        return all(names.count(each.name) >= ENOUGH_CHECKS for each in self._loads.commands)

    def _pause(self, cluster: LocalDeployment) -> None:
        """Pause the cluster while no check runs, and have each check run once to resume it."""
        name = cluster.config.name
        with self._loads.suspended(), self._unobserved(), cluster.unheld():
            self._log("the checks stop, and the cluster pauses once it has no session")
            if not cluster.call(lambda remote: pause_if_idle(remote, IDLE_WITHIN_S)):
                self._log("  ended: the cluster stays in use")
                self._pauses.append(Pause(in_use_s=IDLE_WITHIN_S))
                return
            self._log("the cluster is paused; each check runs once")
            first = self._loads.run_commands_once(extra_s=stretched_s(3 * RESUME_S))
            state = cluster.call(lambda remote: remote.catalog.get(name)).state
            has_resumed = state.phase == ClusterState.AVAILABLE
            self._pauses.append(Pause(first_requests=first, has_resumed=has_resumed))
        self._log("  ended: the cluster has resumed")
