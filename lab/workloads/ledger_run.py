"""The ledger workload outside an experiment, for tests and benchmarks that script their faults."""

from __future__ import annotations

import time
from collections.abc import Mapping
from itertools import pairwise
from typing import Self

from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from lab.checkers import EXPECTATIONS
from lab.results.history import Operation, Outcome
from lab.sessions import retrying
from lab.workloads.clients import Clients, Watchers, final_reads
from lab.workloads.ledger import Ledger

_CHECKS = ("nothing-lost", "one-writer", "no-read-goes-back")
_WAIT_S = 240.0

Row = tuple[int, int]
"""A ledger row, as (client, number)."""


class LedgerRun:
    """Runs ledger clients on the table `lab_<name>` within `with`.

    Times are from `time.monotonic`.
    """

    def __init__(
        self,
        dsn: str,
        name: str = "ledger",
        *,
        clients: int = 1,
        rate: float = 30,
        timeout_s: float = _WAIT_S,
        instances: Mapping[str, str] | None = None,
        create: bool = True,
    ) -> None:
        """Create the table and the clients, each of which runs `rate` operations per second.

        `instances` (name to DSN) are watched, and read by `violations`. Without `create` the table
        must exist and be empty.
        """
        self.name, self._dsn, self._instances = name, dsn, instances or {}
        self._ledger = Ledger(name=name, options={}, seed=1)
        if create:
            retrying(dsn, self._ledger.prepare)
        self._clients = [
            Clients(self._ledger, dsn, clients=1, rate=rate, timeout_s=timeout_s, retry_s=0.02)
            for _ in range(clients)
        ]
        self.watchers = Watchers(self._ledger, self._instances)

    def __enter__(self) -> Self:
        for clients in self._clients:
            clients.start()
        self.watchers.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()

    def stop(self) -> list[Operation]:
        """Stop the clients after their current transactions, and return the history.

        It can be repeated.
        """
        return [*(op for each in self._clients for op in each.stop()), *self.watchers.stop()]

    @property
    def commits(self) -> list[Operation]:
        """The inserts that have been acknowledged so far."""
        return [op for each in self._clients for op in _commits(each)]

    @property
    def errors(self) -> list[Operation]:
        """The operations that failed, or whose outcome is unknown."""
        return [op for each in self._clients for op in each.history if op.outcome is not Outcome.OK]

    def rows(self, *, acked_before_s: float = float("inf"), sent_after_s: float = 0) -> set[Row]:
        """The acknowledged rows, optionally only those of a time range."""
        return {
            op.steps[0][1:3]
            for op in self.commits
            if op.ended_s < acked_before_s and op.asked_s > sent_after_s
        }

    def progress(self, commits: int = 1, *, by: str = "", other_than: str = "") -> None:
        """Wait until each client has `commits` more inserts acknowledged that were sent from now
        on.

        `by` and `other_than` restrict the instance that acknowledges them. Raises ProcessFailed on
        timeout.
        """
        now_s, seen = time.monotonic(), [len(each.history) for each in self._clients]

        def counts(op: Operation) -> bool:
            return op.asked_s > now_s and by in ("", op.instance) and op.instance != other_than

        def done() -> bool:
            recent = map(_commits, self._clients, seen, strict=False)
            return all(sum(map(counts, ops)) >= commits for ops in recent)

        def failure() -> ProcessFailed:
            last = [op.error for op in self.errors[-1:]]
            return ProcessFailed(f"no {commits} commits by {by or 'a writer'}; last error: {last}")

        wait_until(done, timeout_s=_WAIT_S, otherwise=failure)

    def longest_stall_s(self, since_s: float = 0) -> float:
        """The longest gap between two commits of one client that ended after `since_s`."""
        gaps = (pair for each in self._clients for pair in pairwise(_commits(each)))
        return max((b.ended_s - a.ended_s for a, b in gaps if b.ended_s >= since_s), default=0.0)

    def violations(self, *, one_history: bool = True) -> list[str]:
        """Stop the clients, read the table, and describe each lost write, stale read and second
        writer.

        Timelines and LSNs show a second writer only within one WAL history. Pass
        `one_history=False` after a major upgrade or a blue/green switchover, which begin another.
        """
        history = self.stop() + final_reads(self._ledger, self._dsn, self._instances)
        checks = (name for name in _CHECKS if one_history or name != "one-writer")
        verdicts = [EXPECTATIONS[name].judge(history) for name in checks]
        return [f"{each.expectation}: {line}" for each in verdicts for line in each.evidence]


def _commits(clients: Clients, first: int = 0) -> list[Operation]:
    recent = clients.history[first:]
    return [op for op in recent if op.outcome is Outcome.OK and op.steps[0][0] == "insert"]
