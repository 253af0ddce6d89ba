"""Runs an experiment on a cluster: load, faults, recovery, judgement."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime
from typing import Self

import psycopg

from boreal.errors import BadUsage, BorealError, ProcessFailed
from boreal.load_aware_timeout import LoadAwareTimeout
from lab import judging
from lab.checkers import EXPECTATIONS
from lab.experiment import PAGES_AGREE, WHOLE_AGAIN, Experiment, Load, Words
from lab.faults.injector import Injector
from lab.faults.schedule import plan
from lab.history import Operation, Outcome
from lab.result import Fault, Result, Verdict
from lab.screen import Screen
from lab.sites.site import Site
from lab.standing import SMALL_LAG_BYTES, Told, lacking, roles, spans
from lab.workloads import KINDS, Workload
from lab.workloads.clients import Clients
from lab.workloads.pgbench import Pgbench, PgbenchClients

WORDS = Words(kinds=tuple(KINDS), expectations=EXPECTATIONS)
_MOST_FAULTS_AT_A_TIME = 32
_USUALLY_WHOLE_WITHIN_S = 60.0
_CONNECT_TIMEOUT_S = 10
_LAST_READ_WITHIN_S = 30.0
_POLL_S = 0.1
_ROLES_S = 0.5

Clock = Callable[[], float]


def workload(load: Load, seed: int) -> Workload:
    """What an experiment asks for. BadUsage, with the line, if its options are wrong."""
    try:
        return KINDS[load.kind](name=load.name, options=load.options, seed=seed)
    except BadUsage as error:
        raise BadUsage(f"{load.place}: {error.message}") from error


def run(experiment: Experiment, seed: int, site: Site, screen: Screen, command: str) -> Result:
    """Run it on a cluster that no other experiment uses; whatever happens, undo its faults.

    `command` is what repeats it. ProcessFailed if the cluster is not whole to begin with.
    """
    if missing := _await_whole(site.ask, _USUALLY_WHOLE_WITHIN_S):
        raise ProcessFailed(
            f"the cluster is not whole, so nothing was done to it; it lacks {missing}. Start what "
            "is missing; on this machine `boreal up` does"
        )
    dsn = site.dsn()
    began_at, began = datetime.now().astimezone(), time.monotonic()

    def clock() -> float:
        return time.monotonic() - began

    with (
        _roles_watched(site, clock) as changes,
        _Loads(experiment.loads, seed, dsn, clock) as loads,
    ):
        faults = _inflict(experiment, seed, site, loads, screen, clock)
        whole = _whole_again(experiment, site, screen)
        with screen.waiting("the last reads ..."):
            operations = [*loads.stop(), *loads.last_reads()]
        duration_s = clock()
        verdicts = {WHOLE_AGAIN: whole, **judging.of_faults(faults)}
        if any(each.name == PAGES_AGREE for each in experiment.expectations):
            verdicts[PAGES_AGREE] = _pages_agree(site, screen)
    return Result(
        name=experiment.name,
        description=experiment.description,
        seed=seed,
        command=command,
        began_at=began_at.isoformat(timespec="seconds"),
        duration_s=duration_s,
        operations=tuple(sorted(operations, key=lambda operation: operation.ended_s)),
        faults=tuple(sorted(faults, key=lambda fault: fault.began_s)),
        roles=spans(changes, duration_s),
        verdicts=judging.judge(experiment.expectations, operations, verdicts),
    )


@contextmanager
def _roles_watched(site: Site, clock: Clock) -> Iterator[list[tuple[float, Mapping[str, str]]]]:
    """Afterwards the list says when instances changed their roles, and what all were then."""
    changes: list[tuple[float, Mapping[str, str]]] = []
    over = threading.Event()

    def watch() -> None:
        while not over.is_set():
            with suppress(BorealError):  # who ends just now may answer anything; we look again
                at_s, found = clock(), roles(site.ask())
                if not changes or changes[-1][1] != found:
                    changes.append((at_s, found))
            over.wait(_ROLES_S)

    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield changes
        finally:
            over.set()
        watching.result()


class _Loads:
    """All clients of all workloads; from `with` on they work, and after it none does."""

    def __init__(self, loads: Sequence[Load], seed: int, dsn: str, clock: Clock) -> None:
        self._dsn = dsn
        self._workloads = [workload(load, seed) for load in loads]
        self._all = [
            PgbenchClients(each, dsn, clients=load.clients, rate=load.rate, clock=clock)
            if isinstance(each, Pgbench)
            else Clients(each, dsn, clients=load.clients, rate=load.rate, clock=clock)
            for each, load in zip(self._workloads, loads, strict=True)
        ]
        self._running: list[Clients | PgbenchClients] = []

    def __enter__(self) -> Self:
        try:
            with psycopg.connect(self._dsn, connect_timeout=_CONNECT_TIMEOUT_S) as session:
                for each in self._workloads:
                    each.prepare(session)
        except psycopg.Error as error:
            raise ProcessFailed(f"the workloads' tables could not be made: {error}") from error
        try:
            for clients in self._all:
                self._running.append(clients)
                clients.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()

    @property
    def progress(self) -> int:
        """Operations that were acknowledged."""
        return sum(clients.progress.get(Outcome.OK, 0) for clients in self._all)

    def stop(self) -> list[Operation]:
        """End them; the history since the start."""
        found: list[Operation] = []
        while self._running:
            found += self._running.pop().stop()
        return found

    def last_reads(self) -> list[Operation]:
        """What the workloads have left; nothing of those that could not be read in time."""
        return [found for each in self._workloads if (found := self._last_read(each))]

    def _last_read(self, of: Workload) -> Operation | None:
        patience = LoadAwareTimeout(_LAST_READ_WITHIN_S)
        while not patience.is_over():
            try:
                with psycopg.connect(self._dsn, connect_timeout=_CONNECT_TIMEOUT_S) as session:
                    return of.end(session)
            except psycopg.Error:
                time.sleep(_POLL_S)
        return None


# --- faults --------------------------------------------------------------------------------------


def _inflict(
    experiment: Experiment, seed: int, site: Site, loads: _Loads, screen: Screen, clock: Clock
) -> list[Fault]:
    """Keep the load on for as long as the file says, with its faults; all are undone afterwards."""
    over = threading.Event()
    injector = Injector(site, clock, over, lambda text: screen.tell(text, clock()))
    pending = deque(plan(experiment.occasions, experiment.duration_s, seed))
    under_way: list[Future[Fault]] = []
    try:
        with ThreadPoolExecutor(_MOST_FAULTS_AT_A_TIME) as pool:
            try:
                with screen.load(experiment.duration_s) as show:
                    while (now_s := clock()) < experiment.duration_s:
                        while pending and pending[0].at_s <= now_s:
                            under_way.append(pool.submit(injector.carry_out, pending.popleft()))
                        show(now_s, loads.progress)
                        time.sleep(_POLL_S)
            finally:
                over.set()
        return [each.result() for each in under_way]
    finally:
        injector.undo()


# --- the cluster afterwards ----------------------------------------------------------------------


def _await_whole(ask: Callable[[], Told], within_s: float, lag_bytes: int = SMALL_LAG_BYTES) -> str:
    """Who is still missing after that time; nobody: the cluster is whole."""
    patience = LoadAwareTimeout(within_s)
    while (missing := lacking(ask(), lag_bytes)) and not patience.is_over():
        time.sleep(_ROLES_S)
    return missing


def _whole_again(experiment: Experiment, site: Site, screen: Screen) -> Verdict:
    said = (each.bound for each in experiment.expectations if each.name == WHOLE_AGAIN)
    within_s = next(said, None) or _USUALLY_WHOLE_WITHIN_S
    began = time.monotonic()
    with screen.waiting("the cluster becomes whole again ..."):
        missing = _await_whole(site.ask, within_s)
    return judging.of_recovery(missing, time.monotonic() - began)


def _pages_agree(site: Site, screen: Screen) -> Verdict:
    with screen.waiting("the pages of all storage nodes are compared ..."):
        if missing := _await_whole(site.ask, _USUALLY_WHOLE_WITHIN_S, lag_bytes=0):
            return judging.of_pages_unseen(f"{missing} did not catch up")
        try:
            return judging.of_pages(*site.verify())
        except BorealError as error:  # the history is still worth its verdicts
            return judging.of_pages_unseen(error.message)
