"""Workloads that run against one server, for the tests of both engines."""

from __future__ import annotations

from lab.checkers import EXPECTATIONS
from lab.results.history import Operation, Outcome
from lab.results.result import VerdictStatus
from lab.sessions import retrying
from lab.workloads import KINDS, Workload
from lab.workloads.clients import Clients
from tests.support.waiting import TIMEOUT_S, until

_BOUNDS = {"longest-stall": TIMEOUT_S, "enough-happened": 30}
_NEED_READERS = {"redo-is-skipped", "indexes-are-read"}


def make(kind: str, **options: object) -> Workload:
    return KINDS[kind](name=f"my {kind}", options=options, seed=7)


class Run:
    """Clients of a workload, until they are stopped."""

    def __init__(
        self, dsn: str, workload: Workload, timeout_s: float = 2.0, *, prepare: bool = True
    ) -> None:
        self._dsn = dsn
        self._workload = workload
        if prepare:
            retrying(dsn, workload.prepare)
        self._clients = Clients(workload, dsn, clients=3, rate=None, timeout_s=timeout_s)
        self._clients.start()

    def wait_for(self, outcome: Outcome, more: int) -> None:
        goal = self._clients.progress.get(outcome, 0) + more
        until(lambda: self._clients.progress.get(outcome, 0) >= goal, f"{goal} times {outcome}")

    def stop(self) -> list[Operation]:
        """All that happened; it obeys every expectation that judges it."""
        history = [*self._clients.stop(), retrying(self._dsn, self._workload.read_state)]
        assert [each.ended_s for each in history] == sorted(each.ended_s for each in history)
        kind = next(name for name, kind in KINDS.items() if type(self._workload) is kind)
        for name, expectation in EXPECTATIONS.items():
            if kind in expectation.WORKLOADS and name not in _NEED_READERS:
                verdict = expectation.judge(history, _BOUNDS.get(name))
                assert verdict.holds is VerdictStatus.PASSED, verdict
        return history
