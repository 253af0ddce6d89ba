"""Samples a cluster's counters and sessions during a rehearsal, across the instances' restarts."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Final

from boreal.engines import MYSQL
from boreal.engines.session_state import Holding, RowsOf, read_session_state, record_mysql_locks
from boreal.engines.write_counters import read_write_counters, read_written_rows
from boreal.errors import NotNow
from boreal.recovery import session_state
from boreal.recovery.evidence import Sample, Symptoms

_INTERVAL_S: Final = 0.5
_BASELINE_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Instances:
    """How to query a cluster's instances."""

    engine: str
    dsns: Callable[[], Mapping[str, str]]
    """Returns each instance's own connection string, by its name."""
    connect: Callable[[str], AbstractContextManager[RowsOf]]
    """Opens a session with a connection string. Its statements must time out."""
    errors: tuple[type[Exception], ...]
    """What `connect` and its statements raise."""

    def record_locks(self) -> None:
        """Have MySQL list the locks that are taken from now on. Raises NotNow."""
        deadline_s = time.monotonic() + _BASELINE_TIMEOUT_S
        while self.engine == MYSQL and not sum(map(self._record_locks_on, self.dsns().values())):
            _pause(deadline_s)

    def _record_locks_on(self, dsn: str) -> bool:
        """Return whether the instance is the writer, and now records its locks."""
        try:
            with self.connect(dsn) as rows_of:
                return record_mysql_locks(rows_of)
        except self.errors:
            return False


class Sampler:
    """Collects the samples of one application's sessions and of the cluster's counters.

    The totals lack what a server counted between its last reading and its end.
    """

    def __init__(
        self,
        instances: Instances,
        symptoms: Callable[[], Symptoms | None],
        clock: Callable[[], float],
        aws_statements: Callable[[], int] = int,
    ) -> None:
        """No sample is taken while `symptoms` returns None."""
        self._instances, self._symptoms, self._clock = instances, symptoms, clock
        self._aws_statements = aws_statements
        self._sessions: dict[str, tuple[ExitStack, RowsOf]] = {}
        self._counters: dict[str, tuple[int, ...]] = {}
        self._sampling = threading.Lock()
        self._totals = [0, 0, 0]
        self._samples: list[Sample] = []
        self.errors: Mapping[str, str] = {}
        """Why instances could not be read for the last sample, by their names."""

    @property
    def samples(self) -> tuple[Sample, ...]:
        """The samples so far, in order of time."""
        return tuple(self._samples)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Take one sample, and then more in a thread until the block ends."""
        over = threading.Event()

        def repeat() -> None:
            while not over.wait(_INTERVAL_S):
                with self._sampling:
                    self.take()

        with ExitStack() as stack:
            stack.callback(lambda: list(map(self._disconnect, list(self._sessions))))
            self.take()
            stack.callback(stack.enter_context(ThreadPoolExecutor(1)).submit(repeat).result)
            stack.callback(over.set)
            yield

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Take no sample and keep no session during the block, so that the cluster can pause."""
        with self._sampling:
            self.take()
            for name in list(self._sessions):
                self._disconnect(name)
            yield

    def await_baseline(self) -> None:
        """Wait until the samples show which channels and locks last. Raises NotNow."""
        deadline_s = time.monotonic() + _BASELINE_TIMEOUT_S
        while self._samples and not session_state.is_complete(session_state.baseline(self.samples)):
            _pause(deadline_s)

    def take(self) -> None:
        """Read every instance, and append a sample. Only one thread may call this at a time."""
        if not (symptoms := self._symptoms()):
            return
        aws_statements, at_s = self._aws_statements(), self._clock()
        known = {
            each.name for x in session_state.baseline(self._samples)[:1] for each in x.holdings
        }
        sessions, holdings, errors = set[str](), set[Holding](), {}
        for name, dsn in self._instances.dsns().items():
            try:
                rows_of = self._session(name, dsn)
                self._count(name, rows_of)
                its, held = read_session_state(self._instances.engine, rows_of, known)
            except self._instances.errors as error:
                errors[name] = str(error)
                self._disconnect(name)
            else:
                sessions |= its
                holdings |= held
        commits, refusals, rows = self._totals
        self.errors = errors
        self._samples.append(
            Sample(
                at_s=at_s,
                took_s=self._clock() - at_s,
                commits=commits,
                refusals=refusals,
                rows=rows,
                aws_statements=aws_statements,
                symptoms=symptoms,
                unreachable=frozenset(errors),
                sessions=frozenset(sessions),
                holdings=frozenset(holdings),
            )
        )

    def _count(self, name: str, rows_of: RowsOf) -> None:
        commits, refusals = read_write_counters(self._instances.engine, rows_of)
        # A reader, which has no commits, may count the rows that it replays.
        rows = read_written_rows(self._instances.engine, rows_of) if commits else 0
        before, self._counters[name] = self._counters.get(name), (commits, refusals, rows)
        if not before or commits < before[0] or refusals < before[1]:  # the server has restarted
            before = (0, 0, rows)
        for index, (then, now) in enumerate(zip(before, self._counters[name], strict=True)):
            self._totals[index] += max(now - then, 0)

    def _session(self, name: str, dsn: str) -> RowsOf:
        if name not in self._sessions:
            stack = ExitStack()
            self._sessions[name] = stack, stack.enter_context(self._instances.connect(dsn))
        return self._sessions[name][1]

    def _disconnect(self, name: str) -> None:
        if name in self._sessions:
            with suppress(*self._instances.errors):  # it is broken already
                self._sessions.pop(name)[0].close()


def _pause(deadline_s: float) -> None:
    """Wait before the writer is asked again. Raises NotNow after the deadline."""
    if time.monotonic() > deadline_s:
        raise NotNow(
            f"the writer's sessions could not be read for {_BASELINE_TIMEOUT_S:g} s before the "
            "fault; see `boreal status`, or try again when the machine is less busy"
        )
    time.sleep(_INTERVAL_S / 5)
