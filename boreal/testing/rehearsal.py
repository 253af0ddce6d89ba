"""Checks that a test's connection pool recovers from a failover behind endpoints that behave as
Aurora's do.
"""

from __future__ import annotations

import threading
import time
import warnings
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Final, Self

from boreal.errors import BadUsage
from boreal.operations.stored_writes import DEFAULT_TIMEOUT_S, await_stored, compare, new_ids
from boreal.recovery import judge
from boreal.recovery.evidence import Check, Observation
from boreal.recovery.sampler import Sampler

_PAUSE_S: Final = 0.1
_OVERDUE_S: Final = 5.0
"""The duration from which a call counts as hung, once the allowed recovery time is over."""
_STOP_S: Final = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Rehearsal:
    """Endpoints that fail over as Aurora's do, with an assertion that a client recovers.
    `Cluster.rehearsal` yields it.

    The connection strings have addresses, not host names.
    """

    dsn: str = field(repr=False)
    reader_dsn: str = field(repr=False)
    _new_sampler: Callable[[], Sampler] | None = field(default=None, repr=False)
    """A function that builds a sampler of the cluster, on the clock `time.monotonic`."""
    _switch_over: Callable[[], None] | None = field(default=None, repr=False)

    def switch_over(self) -> None:
        """Show the clients a blue/green switchover: their sessions end, and while DNS is stale both
        connection strings lead to a read-only copy, the former blue cluster. Returns after that.
        """
        if self._switch_over is None:
            raise BadUsage("only a rehearsal of `Cluster.rehearsal` can switch over")
        self._switch_over()

    def assert_recovers(
        self,
        check: Callable[..., object],
        fault: Callable[[], object],
        *,
        within_s: float = 30.0,
        clients: int = 4,
        stored_ids: Callable[[], Iterable[object]] | None = None,
        stored_within_s: float = DEFAULT_TIMEOUT_S,
        fail_on_warning: bool = True,
    ) -> float:
        """Assert that a client recovers from a fault: call `fault` once, while `clients` threads
        keep calling `check`.

        `check` must write to the database, and raise an exception if it cannot. Returns the seconds
        from the fault's start to the last failure or delay. Raises AssertionError unless `boreal
        rehearse` would pass the client; without `fail_on_warning`, its warnings become Python's.

        With `stored_ids`, which returns the ids that are in the database, each call of `check` gets
        a new id to store, a string of digits. Raises AssertionError if after `stored_within_s` the
        id of a successful call is missing, or if any id is stored twice.

        An exception of the first `check`, of `fault` or of `stored_ids` is passed on.
        """
        if clients < 1:
            raise BadUsage("a rehearsal needs at least one client")
        if not stored_within_s >= 0:
            raise BadUsage("stored_within_s must be 0 or more")
        if self._new_sampler is None:
            raise BadUsage("only a rehearsal of `Cluster.rehearsal` can judge a recovery")
        writes, sampler = _Writes(check), self._new_sampler()
        call = check if stored_ids is None else writes.attempt
        call()
        with sampler.running(), _Clients(call, clients) as running:
            sampler.await_baseline()
            began_s = time.monotonic()
            fault()
            timing = judge.Timing(first_fault_s=began_s, last_fault_s=began_s, within_s=within_s)
            seen = Observation(settled_s=time.monotonic(), counts_writes=stored_ids is not None)
            found = _await_judgement(running, sampler, timing, seen)
        lines = (found.summary, *found.evidence, *found.warnings)
        if found.after_s is None or (found.warnings and fail_on_warning):
            cause = running.last_error if found.late_errors else None
            raise AssertionError(
                "; ".join(lines) + ". See `boreal docs rehearse#results`"
            ) from cause
        for warning in found.warnings:
            warnings.warn(warning, stacklevel=2)
        if stored_ids is not None:
            writes.assert_stored_once(stored_ids, stored_within_s)
        return found.after_s


def _await_judgement(
    running: _Clients, sampler: Sampler, timing: judge.Timing, seen: Observation
) -> judge.Judgement:
    """Judge the recovery once it is clear, or once the deadline is well past."""
    while True:
        seen, now_s = replace(seen, samples=sampler.samples), time.monotonic()
        checks, pending_s = running.so_far()
        if judge.can_end_early(checks, pending_s, timing, seen):
            return judge.judge(checks, timing, seen)
        if now_s >= timing.deadline_s + judge.OBSERVED_S:
            hung = "a call has hung; give the connections a socket timeout"
            checks += (
                Check(name="", asked_s=asked_s, ended_s=now_s, succeeded=False, error=hung)
                for asked_s in pending_s
                if now_s - asked_s >= _OVERDUE_S
            )
            return judge.judge(checks, timing, seen)
        time.sleep(_PAUSE_S)


class _Writes:
    """Tracks the writes of a test's `check` function: the ids that it was called with, and those
    that it acknowledged by returning.
    """

    def __init__(self, check: Callable[[str], object]) -> None:
        self._check = check
        self._ids = new_ids()
        self._attempted: list[str] = []
        self._acknowledged: list[str] = []

    def attempt(self) -> None:
        """Call the test's `check` function with a new write id, and record the id as acknowledged
        if the call returns. Thread-safe.
        """
        write_id = next(self._ids)
        self._attempted.append(write_id)
        self._check(write_id)
        self._acknowledged.append(write_id)

    def assert_stored_once(
        self, stored_ids: Callable[[], Iterable[object]], timeout_s: float
    ) -> None:
        """Raise AssertionError unless each acknowledged id is stored in time, and none twice."""
        # Copies, in this order, because a slow call may still return.
        acknowledged, attempted = tuple(self._acknowledged), tuple(self._attempted)
        found = await_stored(lambda: compare(attempted, acknowledged, stored_ids()), timeout_s)
        if not found.stored:
            raise AssertionError(
                f"none of the ids of {found.acknowledged} acknowledged writes is stored. `check` "
                "must store its argument, and `stored_ids` must return those values, not rows"
            )
        if found.missing or found.doubled:
            raise AssertionError("; ".join((str(found), *found.examples)))


class _Clients:
    """Threads that keep calling a test's `check` function, as database clients. They are daemons,
    because a call may never return.

    No write succeeds while the writer endpoint is stale, so successes prove that it has moved.
    """

    def __init__(self, check: Callable[[], object], count: int) -> None:
        self._check = check
        self.last_error: BaseException | None = None
        self._ended: list[Check] = []
        self._pending_s: dict[int, float] = {}
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(index,), daemon=True) for index in range(count)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._stopping.set()
        deadline_s = time.monotonic() + _STOP_S
        for thread in self._threads:
            thread.join(max(deadline_s - time.monotonic(), 0.0))

    def so_far(self) -> tuple[list[Check], list[float]]:
        """The calls that have ended, and the times at which the pending ones began."""
        with self._lock:
            return list(self._ended), list(self._pending_s.values())

    def _run(self, index: int) -> None:
        while not self._stopping.is_set():
            with self._lock:
                began_s = self._pending_s[index] = time.monotonic()
            error = None
            try:
                self._check()
            except BaseException as raised:  # noqa: BLE001 - that of pytest.fail is no Exception
                error = raised
            with self._lock:
                del self._pending_s[index]
                self.last_error = self.last_error if error is None else error
                self._ended.append(
                    Check(
                        name="",
                        asked_s=began_s,
                        ended_s=time.monotonic(),
                        succeeded=error is None,
                        error="" if error is None else repr(error),
                    )
                )
            self._stopping.wait(_PAUSE_S)
