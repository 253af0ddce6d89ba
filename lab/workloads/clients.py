"""Client threads that run a workload and record its history, stale-read watchers, final reads."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import replace
from math import inf
from random import Random

from boreal.errors import ProcessFailed
from lab.results.history import Operation, Outcome
from lab.sessions import Session, SqlError, connect, once_applied, retrying
from lab.spec.rates import RateCurve
from lab.workloads.ledger import Ledger
from lab.workloads.workload import Step, TransactionError, Workload

TIMEOUT_S = 2.0
_STOP_S = 60.0
_RATE_POLL_S = 0.2
_WATCH_RATE = 50
_WATCH_TIMEOUT_S = 20.0
"""The timeout of a watcher's read.

It is longer than a freeze, so that the session survives on a writer that has been replaced.
"""


class Clients:
    """The client threads of one workload, with one session each. They reconnect until stopped."""

    def __init__(
        self,
        workload: Workload,
        dsn: str | Callable[[], str],
        *,
        clients: int,
        rate: float | RateCurve | None,
        timeout_s: float = TIMEOUT_S,
        retry_s: float = 0.1,
        transaction: Callable[[Session, int, Random], tuple[Step, ...]] | None = None,
    ) -> None:
        """Create the client threads.

        `rate` is in operations per second for all together, or None for no limit.

        `timeout_s` bounds each transaction. A client of a frozen server reconnects only after that,
        so a stall lasts at least as long. `transaction` replaces the workload's own. If `dsn` is a
        function, the clients reconnect between two transactions when its value has changed.
        """
        self._workload = workload
        self._transaction = transaction or workload.transaction
        self._dsn: Callable[[], str] = (lambda: dsn) if isinstance(dsn, str) else dsn
        self._curve = rate if isinstance(rate, RateCurve) else None
        self._count = clients
        self._interval_s = clients / rate if rate and not isinstance(rate, RateCurve) else 0.0
        self._clock = workload.clock
        self._timeout_s = timeout_s
        self._retry_s = retry_s
        self.history: list[Operation] = []
        """The recorded operations. The list grows while the clients run."""
        self._outcomes: Counter[Outcome] = Counter()
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(
                target=self._run,
                args=(index, self._interval_s * index / clients),
                name=f"{workload.name} {index}",
                daemon=True,
            )
            for index in range(clients)
        ]

    def start(self) -> None:
        """Start the clients. Call this once, after the workload's `prepare`."""
        for thread in self._threads:
            thread.start()

    def stop(self) -> list[Operation]:
        """Stop the clients after their current transactions, and return the history by end time.

        Raises ProcessFailed if a thread crashed or does not end.
        """
        running = not self._stopping.is_set()
        crashed = [thread.name for thread in self._threads if running and not thread.is_alive()]
        self._stopping.set()
        deadline_s = time.monotonic() + _STOP_S
        for thread in self._threads:
            thread.join(max(0.0, deadline_s - time.monotonic()))
        stuck = [thread.name for thread in self._threads if thread.is_alive()]
        if crashed or stuck:
            raise ProcessFailed(f"clients that crashed: {crashed}; that do not stop: {stuck}")
        return sorted(self.history, key=lambda operation: operation.ended_s)

    @property
    def progress(self) -> Mapping[Outcome, int]:
        """The number of operations so far, by outcome."""
        with self._lock:
            return dict(self._outcomes)

    def _run(self, index: int, first_s: float) -> None:
        random = Random(f"{self._workload.seed} {self._workload.name} {index}")  # noqa: S311
        client = next(self._workload.client_numbers)
        self._stopping.wait(first_s)
        while not self._stopping.is_set():
            asked_s, dsn = self._clock(), self._dsn()
            try:
                with closing(connect(dsn, self._timeout_s)) as session:
                    client = self._use(session, dsn, client, random, asked_s)
            except SqlError as error:
                self._record(client, asked_s, Outcome.FAILED, error=error)
            if dsn == self._dsn():
                self._stopping.wait(self._retry_s)

    def _use(self, session: Session, dsn: str, client: int, random: Random, asked_s: float) -> int:
        """Run transactions until the session breaks, and return the number for the client's next
        session.

        The first operation includes the time to connect, which began at `asked_s`.
        """
        session.last_instance = session.instance()
        while not self._stopping.is_set():
            session.deadline_s = time.monotonic() + self._timeout_s
            try:
                steps = self._transaction(session, client, random)
            except TransactionError as end:
                instance = session.last_instance
                self._record(client, asked_s, end.outcome, end.steps, instance, end.error)
                if end.outcome is Outcome.UNKNOWN:
                    return next(self._workload.client_numbers)
                if not end.error.rolled_back:
                    return client
                session.rollback()
            else:
                self._record(client, asked_s, Outcome.OK, steps, session.last_instance)
            self._pace(asked_s)
            if dsn != self._dsn():
                break
            asked_s = self._clock()
        return client

    def _pace(self, asked_s: float) -> None:
        """Wait until a client's next operation is due."""
        if self._curve is None:
            self._stopping.wait(asked_s + self._interval_s - self._clock())
            return
        while True:
            rate = self._curve.at(now_s := self._clock())
            left_s = asked_s + self._count / rate - now_s if rate else inf
            if left_s <= 0 or self._stopping.wait(min(left_s, _RATE_POLL_S)):
                return

    def _record(
        self,
        client: int,
        asked_s: float,
        outcome: Outcome,
        steps: tuple[Step, ...] = (),
        instance: str = "",
        error: SqlError | None = None,
    ) -> None:
        operation = Operation(
            workload=self._workload.name,
            client=client,
            asked_s=asked_s,
            ended_s=self._clock(),
            outcome=outcome,
            steps=steps,
            instance=instance,
            error=str(error) if error else "",
            sqlstate=error.sqlstate if error else "",
        )
        with self._lock:
            self.history.append(operation)
            self._outcomes[outcome] += 1


class Watchers:
    """Clients that look for stale reads on a deposed writer, with a session on each instance's
    port.
    """

    def __init__(self, ledger: Ledger, instances: Mapping[str, str]) -> None:
        self._all = [
            Clients(
                ledger,
                dsn,
                clients=1,
                rate=_WATCH_RATE,
                timeout_s=_WATCH_TIMEOUT_S,
                transaction=ledger.watch,
            )
            for dsn in instances.values()
        ]

    def start(self) -> None:
        """Start the watchers. Call this once."""
        for each in self._all:
            each.start()

    def stop(self) -> list[Operation]:
        """Stop the watchers, and return the reads that were answered.

        A refused read cannot be stale.
        """
        return [op for each in self._all for op in each.stop() if op.steps]


def final_reads(workload: Workload, dsn: str, instances: Mapping[str, str]) -> list[Operation]:
    """Read the final state at the writer endpoint, and on each instance once it has caught up.

    Raises ProcessFailed if one does not answer or catch up: its state says nothing about lost
    writes.
    """
    reads = [retrying(dsn, workload.read_state)]
    found = once_applied(dsn, instances, workload.read_state)
    return reads + [replace(read, instance=name) for name, read in found.items()]
