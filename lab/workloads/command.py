"""The command workload: each operation runs a user's shell command."""

from __future__ import annotations

import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random
from types import MappingProxyType

from boreal.client.durations import parse_seconds
from boreal.errors import BadUsage, Internal
from boreal.operations.stored_writes import DEFAULT_TIMEOUT_S, new_ids
from lab.application.process_group import SHELL, ProcessGroup, describe_exit, tail
from lab.results.history import COMMAND_STEP, Operation, Outcome
from lab.results.redaction import Redactor
from lab.sessions import Session
from lab.workloads.workload import Step, Workload

MAX_TIMEOUT_S = 600
ID_VARIABLE = "BOREAL_CHECK_ID"
URL_VARIABLE = "BOREAL_DATABASE_URL"
STORED_IDS_OPTION = "stored-ids"
_ERROR_BYTES = 300
_VERIFY_PAUSE_S = 1.0


class Command(Workload):
    """A workload whose operations run a user's shell command. It has no table and sends no SQL."""

    OPTIONS = MappingProxyType(
        {
            "run": "",
            "timeout": "5s",
            STORED_IDS_OPTION: "",
            "stored-timeout": f"{DEFAULT_TIMEOUT_S:g}s",
            "database": "",
            "verify": "",
        }
    )

    dsn: Callable[[], str] = staticmethod(str)
    """A function that returns the connection string of the cluster's own writer endpoint.

    The runner sets it.
    """
    state_dir: Path | None = None
    """The directory of the cluster whose secrets are hidden in errors. The runner sets it."""
    overrides: Mapping[str, str | None] = MappingProxyType({})
    """The changes to the environment that lead clients to the cluster. The runner sets them."""

    def __init__(self, *, name: str, options: Mapping[str, object], seed: int) -> None:
        super().__init__(name=name, options=options, seed=seed)
        self.run: str = self.options["run"].strip()
        if not self.run or "\0" in self.run:
            raise BadUsage(f"workload {name} needs a command: write `options: {{run: COMMAND}}`")
        self.timeout_s = self._seconds("timeout")
        self.stored_ids: str = self.options[STORED_IDS_OPTION].strip()
        """The query for the ids that the application has stored; empty if they are not counted."""
        self.stored_timeout_s = self._seconds("stored-timeout")
        self.database: str = self.options["database"]
        """The database in which the `stored_ids` query runs; empty for the cluster's default."""
        self.verify: str = self.options["verify"].strip()
        """The shell command that must succeed after the run; empty if there is none."""
        self.ids = new_ids()

    def _seconds(self, option: str) -> float:
        try:
            seconds = parse_seconds(self.options[option])
        except ValueError as error:
            raise BadUsage(f"workload {self.name}: its {option} is no duration: {error}") from error
        if not 0 < seconds <= MAX_TIMEOUT_S:
            raise BadUsage(
                f"workload {self.name}: its {option} must be from 1ms to {MAX_TIMEOUT_S}s"
            )
        return seconds

    def attempt(self, check_id: str = "", extra_s: float = 0.0) -> str:
        """Run the command once, and return its error with the end of its output; empty if it
        succeeds.

        `check_id` is the id that the command gets in its environment; by default a new one.
        `extra_s` is added to its timeout.
        """
        return self._error_of(
            self.run, self.timeout_s + extra_s, {ID_VARIABLE: check_id or next(self.ids)}
        )

    def await_verified(self) -> str:
        """Run `verify` until it succeeds or `stored_timeout_s` is over, and return its last error.

        It is repeated because the application's queues may still be working.
        """
        deadline_s = time.monotonic() + self.stored_timeout_s
        while True:
            error = self._error_of(self.verify, MAX_TIMEOUT_S, {})
            if not error or time.monotonic() >= deadline_s:
                return error
            time.sleep(_VERIFY_PAUSE_S)

    def _error_of(self, command: str, timeout_s: float, given: Mapping[str, str]) -> str:
        dsn = self.dsn()
        variables = {**self.overrides, **given, URL_VARIABLE: dsn}
        with (
            tempfile.TemporaryFile() as output,
            ProcessGroup((*SHELL, command), output, variables) as group,
        ):
            try:
                code = group.process.wait(timeout_s)
            except subprocess.TimeoutExpired:
                return f"no answer in {timeout_s:g} s"
            if not code:
                return ""
            redactor = Redactor(dsn=dsn, state_dir=self.state_dir)
            printed = " ".join(tail(output, redactor, _ERROR_BYTES).split())
        return ": ".join(filter(None, (describe_exit(code), printed)))

    def _create(self, _session: Session) -> None:
        raise Internal("a command has no table")

    def _plan(self, _client: int, _random: Random) -> Sequence[Step]:
        raise Internal("a command has no transactions")

    def _do(self, _session: Session, _step: Step) -> Step:
        raise Internal("a command has no transactions")

    def _state(self, _session: Session) -> Sequence[Step]:
        raise Internal("a command has no table")


class CommandClients:
    """The client threads that run a command workload repeatedly and record its history.

    An exit code other than 0, or a timeout, is an unknown outcome: the command may have written.
    """

    def __init__(self, workload: Command, *, clients: int, rate: float | None) -> None:
        self._workload = workload
        self._clock = workload.clock
        self._count = clients
        self._interval_s = clients / rate if rate else 0.0
        self._history: list[Operation] = []
        self._outcomes = Counter[Outcome]()
        self._asked_s: dict[int, float] = {}
        self._is_suspended = False
        self._lock = threading.Condition()
        self._stopping = threading.Event()
        self._pool = ThreadPoolExecutor(clients)
        self._running: list[Future[None]] = []

    def start(self) -> None:
        """Start the clients. Call this once."""
        self._running = [self._pool.submit(self._run, index) for index in range(self._count)]

    def stop(self) -> list[Operation]:
        """Stop the clients after the commands in progress, and return the history."""
        self._stopping.set()
        self._pool.shutdown()
        for client in self._running:
            client.result()
        return self._history

    @property
    def progress(self) -> Mapping[Outcome, int]:
        """The number of operations so far, by outcome."""
        with self._lock:
            return dict(self._outcomes)

    def so_far(self) -> tuple[list[Operation], list[float]]:
        """The operations that have ended, and the times at which the pending ones began."""
        with self._lock:
            return list(self._history), list(self._asked_s.values())

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Wait for the commands in progress, and begin no other during the block."""
        try:
            with self._lock:
                self._is_suspended = True
                self._lock.wait_for(lambda: not self._asked_s, self._workload.timeout_s)
            yield
        finally:
            with self._lock:
                self._is_suspended = False
                self._lock.notify_all()

    def run_once(self, extra_s: float) -> Operation:
        """Run the command as one more client, with `extra_s` added to its timeout."""
        with self._lock:
            self._asked_s[self._count] = self._clock()
        return self._operate(self._count, next(self._workload.client_numbers), extra_s)

    def _run(self, index: int) -> None:
        client = next(self._workload.client_numbers)
        pause_s = self._interval_s * index / self._count
        while not self._stopping.wait(pause_s):
            with self._lock:
                self._lock.wait_for(lambda: not self._is_suspended)
                self._asked_s[index] = self._clock()
            operation = self._operate(index, client)
            if operation.error:
                client = next(self._workload.client_numbers)
            pause_s = operation.asked_s + self._interval_s - self._clock()

    def _operate(self, index: int, client: int, extra_s: float = 0.0) -> Operation:
        """Run and record the pending operation of the thread `index`."""
        check_id = next(self._workload.ids)
        error = self._workload.attempt(check_id, extra_s)
        with self._lock:
            operation = Operation(
                workload=self._workload.name,
                client=client,
                asked_s=self._asked_s.pop(index),
                ended_s=self._clock(),
                outcome=Outcome.UNKNOWN if error else Outcome.OK,
                steps=((COMMAND_STEP, check_id),),
                error=error,
            )
            self._history.append(operation)
            self._outcomes[operation.outcome] += 1
            self._lock.notify_all()
        return operation
