"""The planned changes among the faults: a blue/green switchover, and a command of the user's."""

from __future__ import annotations

import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from itertools import pairwise
from typing import Final, Self

from boreal.local import cluster
from boreal.names import FORMER_BLUE
from boreal.testing import blue_green
from lab.application.execution import Application, as_tool
from lab.application.process_group import ProcessGroup, describe_exit, tail
from lab.checkers import errors_end
from lab.checkers.causes import LOCK_IS_HELD
from lab.deployments.deployment import Deployment
from lab.faults.lock_waits import LockWaits
from lab.results.history import Operation, Outcome
from lab.results.redaction import Redactor
from lab.results.result import Cause, Fault, Verdict, VerdictStatus
from lab.sessions import Session, SqlError, connect, retrying
from lab.spec.application_spec import ApplicationSpec
from lab.spec.experiment import Experiment
from lab.spec.faults_spec import MAX_DURATION_S, Action, FaultKind

COMMAND_SUCCEEDS: Final = "command-succeeds"
_SAMPLE_S: Final = 0.2
_QUERY_TIMEOUT_S: Final = 5.0
_SHOWN_BYTES: Final = 600


class Changes:
    """Carries out an experiment's planned changes. A former blue cluster lasts until the end of the
    `with` block, because the sessions that stay on it are the hazard.
    """

    def __init__(
        self,
        experiment: Experiment,
        deployment: Deployment,
        application: Application | None,
        clock: Callable[[], float],
        log: Callable[[str], None],
    ) -> None:
        self._deployment, self._application = deployment, application
        self._spec = experiment.application or ApplicationSpec(run="")
        self._most_wait_s = experiment.bound(errors_end.NAME) or MAX_DURATION_S
        self._clock, self._log = clock, log
        self._stack = ExitStack()
        self._locks = LockWaits()
        self._runs: list[Fault] = []
        self._failure: list[str] = []
        self.cause: Cause | None = None
        """Why a command has failed, if that is known."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self._stack.close()

    def execute(self, action: Action) -> Fault:
        """Carry out a change, and return once it is over."""
        return self._run(action) if action.kind is FaultKind.RUN else self._switch_over(action)

    def _switch_over(self, action: Action) -> Fault:
        assert self._application  # noqa: S101 - the experiment's parser requires one
        config = cluster.load(self._deployment.state_dir)
        former = self._stack.enter_context(blue_green.former_blue(config))
        began_s = self._clock()
        self._log("switchover: sessions end, and the names lead to the read-only former blue")
        blue_green.switch_over(self._application.endpoints_pid, former)
        self._log("  ended: the names lead to the new cluster")
        return Fault(title=str(action), began_s=began_s, ended_s=self._clock(), hit=(FORMER_BLUE,))

    def _run(self, action: Action) -> Fault:
        data_dir, began_s = self._deployment.state_dir, self._clock()
        command = as_tool(replace(self._spec, run=action.command), data_dir)
        self._log("running the command")
        with tempfile.TemporaryFile() as output:
            with ProcessGroup(command, output) as group:
                failure = self._await_exit(group.process, began_s)
            if self.cause:
                self._cancel_waits(began_s)
            printed = tail(output, Redactor(state_dir=data_dir), _SHOWN_BYTES).strip()
        self._log(f"  ended: {failure or 'the command has succeeded'}")
        if failure and not self._failure:
            self._failure = [failure, *(f"its output: {line}" for line in printed.splitlines())]
        fault = Fault(
            title=str(action),
            began_s=began_s,
            ended_s=self._clock(),
            hit=("command",),
            is_awaited=True,
        )
        self._runs.append(fault)
        return fault

    def _await_exit(self, process: subprocess.Popen[bytes], began_s: float) -> str:
        """Sample the waits for locks while a command runs. Returns why it failed, if it did."""
        dsn = self._deployment.dsn()
        while (code := process.poll()) is None:
            if self._locks.present_s > self._most_wait_s:
                self.cause = LOCK_IS_HELD
                return f"the command was ended after a wait of {self._most_wait_s:g} s for a lock"
            if self._clock() > began_s + MAX_DURATION_S:
                return f"the command did not end within {MAX_DURATION_S:.0f} s"
            waits = []
            # A session for each sample, as the command may restart the writer, or want it alone.
            with suppress(SqlError), closing(connect(dsn, _QUERY_TIMEOUT_S)) as session:
                session.deadline_s = time.monotonic() + _QUERY_TIMEOUT_S
                waits = session.lock_waits(self._clock() - began_s + 1)
            self._locks.record(self._clock(), waits)
            time.sleep(_SAMPLE_S)
        return f"the command ended with {describe_exit(code)}" if code else ""

    def _cancel_waits(self, since_s: float) -> None:
        """Cancel the statements that wait for a lock. A server does not notice that their client
        was ended, so they would go on blocking others, and run later.
        """

        def cancel(session: Session) -> None:
            for wait in session.lock_waits(self._clock() - since_s + 1):
                session.cancel_other(wait.waiter)

        retrying(self._deployment.dsn(), cancel)

    def verdicts(self, operations: Sequence[Operation]) -> dict[str, Verdict]:
        """Judge `command-succeeds`, with the stall and the locks' holders; empty if none ran."""
        if not self._runs:
            return {}
        stall_s = max(longest_stall_s(operations, each) for each in self._runs)
        summary, *output = self._failure or ["the command succeeded"]
        verdict = Verdict(
            expectation=COMMAND_SUCCEEDS,
            holds=VerdictStatus.FAILED if self._failure else VerdictStatus.PASSED,
            summary=summary,
            evidence=(
                f"while the command ran, the longest time without a success was {stall_s:.1f} s",
                *self._locks.longest(),
                *output,
            ),
        )
        return {COMMAND_SUCCEEDS: verdict}


def longest_stall_s(operations: Sequence[Operation], run: Fault) -> float:
    """The longest time between two successes of a workload that overlaps a command's run."""
    operations = [each for each in operations if not each.marker]
    end_s = max((each.ended_s for each in operations), default=run.ended_s)
    successes: dict[str, list[float]] = {each.workload: [] for each in operations}
    for each in operations:
        if each.outcome is Outcome.OK:
            successes[each.workload].append(each.ended_s)
    return max(
        (
            later_s - earlier_s
            for times_s in successes.values()
            for earlier_s, later_s in pairwise([0.0, *sorted(times_s), end_s])
            if earlier_s < run.ended_s and later_s > run.began_s
        ),
        default=0.0,
    )
