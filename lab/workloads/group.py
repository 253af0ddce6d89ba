"""All workloads of an experiment: their tables, their clients and their history."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from typing import Self

from boreal.errors import BadUsage, ProcessFailed
from lab.checkers.scaling import NO_SESSION_DROPPED
from lab.results.history import Operation, Outcome
from lab.running.display import Display
from lab.sessions import SqlError, connect, once_applied
from lab.spec.experiment import Experiment, WorkloadSpec
from lab.spec.rates import RateCurve
from lab.workloads import KINDS, Workload
from lab.workloads.clients import TIMEOUT_S, Clients, Watchers, final_reads
from lab.workloads.command import Command, CommandClients
from lab.workloads.ledger import WATCH_OPTION, Ledger
from lab.workloads.pgbench import Pgbench, PgbenchClients
from lab.workloads.scan import EVERY_INSTANCE_OPTION

_PREPARE_TIMEOUT_S = 600.0
_SESSION_TIMEOUT_S = 30.0
"""The clients' timeout under `no-session-dropped`, so that a slow answer ends no session."""
_AnyClients = Clients | PgbenchClients | CommandClients


def workload(load: WorkloadSpec, seed: int) -> Workload:
    """Build a workload. Raises BadUsage, with the line, if its options are invalid."""
    try:
        return KINDS[load.kind](name=load.name, options=load.options, seed=seed)
    except BadUsage as error:
        raise BadUsage(f"{load.place}: {error.message}") from error


class WorkloadGroup:
    """The clients of all of an experiment's workloads, which run within the `with` block."""

    def __init__(
        self,
        experiment: Experiment,
        seed: int,
        dsn: Callable[[str], str],
        instances: Callable[[], Mapping[str, str]],
        clock: Callable[[], float],
    ) -> None:
        """Build the workloads and their clients.

        `dsn` returns the current endpoint for a `WorkloadSpec.region`, and must be quick.
        """
        self._dsn, self._instances = dsn, instances
        loads = experiment.loads
        self._timeout_s = (
            _SESSION_TIMEOUT_S if experiment.expects(NO_SESSION_DROPPED) else TIMEOUT_S
        )
        built = [workload(load, seed) for load in loads]
        self.commands = [each for each in built if isinstance(each, Command)]
        self.workloads = [each for each in built if not isinstance(each, Command)]
        """The workloads that send SQL themselves, that is, all but the commands."""
        self.ledgers = [each for each in self.workloads if isinstance(each, Ledger)]
        self._clients: list[_AnyClients] = []
        for each, load in zip(built, loads, strict=True):
            each.clock = clock
            self._clients += self._clients_of(each, load)
        self._running = ExitStack()
        self.history: list[Operation] = []
        """The operations of all workloads. The list is complete after `stop`."""

    def _clients_of(self, its: Workload, load: WorkloadSpec) -> Sequence[_AnyClients]:
        endpoint = partial(self._dsn, load.region)
        if isinstance(its, Command) and not isinstance(load.rate, RateCurve):
            its.dsn = endpoint
            return [CommandClients(its, clients=load.clients, rate=load.rate)]
        if isinstance(its, Pgbench) and not isinstance(load.rate, RateCurve):
            return [PgbenchClients(its, endpoint(), clients=load.clients, rate=load.rate)]
        dsns: Iterable[str | Callable[[], str]] = (
            self._instances().values() if its.options.get(EVERY_INSTANCE_OPTION) else (endpoint,)
        )
        return [
            Clients(its, dsn, clients=load.clients, rate=load.rate, timeout_s=self._timeout_s)
            for dsn in dsns
        ]

    def prepare(self) -> None:
        """Create the workloads' tables. Raises ProcessFailed."""
        if not self.workloads:
            return
        try:
            with closing(connect(self._dsn(""), _PREPARE_TIMEOUT_S)) as session:
                for each in self.workloads:
                    each.prepare(session)
        except SqlError as error:
            raise ProcessFailed(f"cannot create the workloads' tables: {error}") from error
        if any(each.options.get(EVERY_INSTANCE_OPTION) for each in self.workloads):
            once_applied(self._dsn(""), self._instances(), lambda _: None)

    def __enter__(self) -> Self:
        watched = [each for each in self.ledgers if each.options[WATCH_OPTION]]
        with ExitStack() as running:
            watchers = [Watchers(each, self._instances()) for each in watched]
            for clients in (*self._clients, *watchers):
                self._start(clients, running)
            self._running = running.pop_all()
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()

    def _start(self, clients: _AnyClients | Watchers, running: ExitStack) -> None:
        clients.start()
        running.callback(lambda: self.history.extend(clients.stop()))

    @property
    def progress(self) -> int:
        """The number of acknowledged operations."""
        return sum(clients.progress.get(Outcome.OK, 0) for clients in self._clients)

    def commands_so_far(self) -> tuple[list[Operation], list[float]]:
        """The command workloads' finished operations, and the start times of their pending ones."""
        found = [each.so_far() for each in self._command_clients]
        return (
            [operation for ended, _ in found for operation in ended],
            [asked_s for _, pending_s in found for asked_s in pending_s],
        )

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Keep the command workloads from running during the block."""
        with ExitStack() as stack:
            for each in self._command_clients:
                stack.enter_context(each.suspended())
            yield

    def run_commands_once(self, extra_s: float) -> list[Operation]:
        """Run each command workload once, all at the same time, with a longer timeout."""
        with ThreadPoolExecutor(len(self.commands) or 1) as pool:
            return list(pool.map(lambda each: each.run_once(extra_s), self._command_clients))

    @property
    def _command_clients(self) -> list[CommandClients]:
        return [each for each in self._clients if isinstance(each, CommandClients)]

    def stop(self) -> None:
        """Stop the clients, and collect their histories."""
        self._running.close()

    def read_final_state(self, display: Display, *, on_instances: bool) -> None:
        """Add the final reads to the history. If they fail, the verdicts on them are void."""
        for each in self.workloads:
            try:
                self.history += final_reads(
                    each, self._dsn(""), self._instances() if on_instances else {}
                )
            except ProcessFailed as error:
                display.log(f"cannot read the final state of {each.name}: {error.message}")
