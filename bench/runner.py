"""Runs a plan's measurements in sequence, each on an idle system."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import LiteralString

from bench import accounting, load
from bench.accounting import Kind, Usages
from bench.load import Load
from bench.plan import Cell, Plan, SystemName, Turn
from bench.postgres import connected, query
from bench.systems import StorageState, System, await_indexed
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BorealError
from boreal.types import parse_lsn

_IDLE_CORES = 0.25
"""The CPU use, in cores, below which a system counts as idle. Heartbeats always use some."""
_SETTLE_S = 30.0
_DRAIN_S = 120.0
_WARM_UP_S = 2
_SETTINGS: LiteralString = (
    "SELECT name, current_setting(name) FROM pg_settings WHERE name IN ("
    "'server_version', 'shared_buffers', 'fsync', 'synchronous_commit', 'full_page_writes', "
    "'wal_level', 'wal_compression', 'wal_consistency_checking', 'wal_buffers', 'max_wal_size', "
    "'checkpoint_timeout', 'autovacuum', 'max_connections', 'synchronous_standby_names')"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """The resources that a piece of work used.

    CPU and WAL are counted until the system is idle again, so deferred work (standby replay, page
    indexing) is charged to its cause.
    """

    wal_bytes: int
    shipped_bytes: int | None
    cpu_s: Mapping[Kind, float]
    elsewhere_share: float
    """The fraction of the machine's CPU used by anything else meanwhile: other programs, kernel
    threads, other guests on the host.
    """
    settle_s: float
    settled: bool
    """Whether the system became idle before the wait timed out."""
    storage: StorageState | None
    """The storage nodes' state right after the work; None for stock PostgreSQL."""
    drain_s: float | None
    """The time from the end of the work until every storage node had indexed its WAL; None on
    timeout.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """The result and the cost of one load on one system."""

    round: int
    cell: Cell
    system: SystemName
    load: Load
    cost: Cost

    def per_transaction(self, total: float) -> float:
        """Divide `total` by the load's number of transactions; NaN if there were none."""
        transactions = self.load.summary.transactions
        return total / transactions if transactions else float("nan")


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """A load that failed."""

    round: int
    cell: Cell
    system: SystemName
    reason: str


Outcome = Measurement | Failure
Report = Callable[[str, float], None]
"""A callback that receives the current step and its progress, from 0 to 1."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Prepared:
    """How long a system took to load its tables, and the settings that it runs with."""

    fill_s: float
    settle_s: float | None
    """The time from the end of the warm-up until the deferred work was done; None on timeout."""
    settings: Mapping[str, str]


class Runner:
    """Runs a plan on started systems. One system works at a time; the others are paused."""

    def __init__(
        self,
        plan: Plan,
        systems: Mapping[SystemName, System],
        engine: PostgresBinaries,
        report: Report,
    ) -> None:
        self._plan = plan
        self._systems = systems
        self._engine = engine
        self._report = report

    def prepare(self, name: SystemName) -> Prepared:
        """Load the tables, warm up, and leave the system paused."""
        system = self._systems[name]
        system.resume()  # it may share a cluster that another system left paused
        took_s = self._fill(name, system)
        self._report(f"{name}: waiting for deferred work", 0)
        settle_s = system.settle()
        settings = dict(query(system.target, _SETTINGS))
        with connected(system.target) as session:
            settings["client_tls"] = "on" if session.pgconn.ssl_in_use else "off"
        system.pause()
        return Prepared(fill_s=took_s, settle_s=settle_s, settings=settings)

    def _fill(self, name: SystemName, system: System) -> float:
        """Load and warm up; return the seconds that loading took."""
        self._report(f"{name}: loading at scale {self._plan.scale}", 0)
        began = time.monotonic()
        load.fill(self._engine, system.target, self._plan.scale, 60 + 30 * self._plan.scale)
        took_s = time.monotonic() - began
        self._report(f"{name}: warming up", 0)
        warm_up_s = min(_WARM_UP_S, self._plan.seconds)
        load.run(self._engine, system.target, self._plan.cells[0], warm_up_s, lambda: None)
        return took_s

    def measurements(self) -> Iterator[Outcome]:
        """Run the loads on prepared systems. A failure is yielded, and the rest continue."""
        for turn in self._plan.turns():
            system = self._systems[turn.system]
            try:
                system.resume()
                yield self._measure(turn)
            except BorealError as error:
                yield Failure(**turn._asdict(), reason=error.message)
            finally:
                system.pause()

    def _measure(self, turn: Turn) -> Measurement:
        _, cell, name = turn
        system = self._systems[name]
        _vacuum(system)
        done, cost = self._with_cost(system, f"{name}: {cell}", lambda: self._load(cell, name))
        return Measurement(**turn._asdict(), load=done, cost=cost)

    def _with_cost[Result](
        self, system: System, what: str, work: Callable[[], Result]
    ) -> tuple[Result, Cost]:
        """Run the work on an idle system, and return its result and cost."""
        self._settle(system)
        wal_before, shipped_before = _log_position(system), system.shipped_bytes()
        before, busy_before_s = _usages(system), accounting.machine_busy_s()
        began, client_before_s = time.monotonic(), _client_s()
        with system.under_load():
            result = work()
            elapsed_s = time.monotonic() - began
            busy_s = accounting.machine_busy_s() - busy_before_s
            ours_s = sum(accounting.spent(before, _usages(system)).values())
            ours_s += _client_s() - client_before_s
            storage = system.storage_state()
        self._report(f"{what}: waiting until it is idle", 1)
        drain_s = None if storage is None else await_indexed(system, _DRAIN_S)
        settle_s, settled = self._settle(system)
        shipped_after = system.shipped_bytes()
        return result, Cost(
            wal_bytes=_log_position(system) - wal_before,
            shipped_bytes=_difference(shipped_after, shipped_before),
            cpu_s=accounting.spent(before, _usages(system)),
            elsewhere_share=max(0.0, busy_s - ours_s) / (elapsed_s * accounting.cores()),
            settle_s=settle_s,
            settled=settled,
            storage=storage,
            drain_s=drain_s,
        )

    def _load(self, cell: Cell, name: SystemName) -> Load:
        began = time.monotonic()

        def tick() -> None:
            done = (time.monotonic() - began) / self._plan.seconds
            self._report(f"{name}: {cell}", min(done, 1.0))

        tick()
        return load.run(self._engine, self._systems[name].target, cell, self._plan.seconds, tick)

    def _settle(self, system: System) -> tuple[float, bool]:
        """Wait until the system is idle; return the seconds waited, and whether it is."""
        return accounting.await_idle(system.trees, cores=_IDLE_CORES, timeout_s=_SETTLE_S)


def _vacuum(system: System) -> None:
    # pgbench's own preparation, done here to keep it out of the measurement.
    query(system.target, "VACUUM pgbench_branches")
    query(system.target, "VACUUM pgbench_tellers")
    query(system.target, "TRUNCATE pgbench_history")


def _client_s() -> float:
    """CPU time of this process and of the pgbench runs that ended."""
    return sum(os.times()[:4])


def _usages(system: System) -> Usages:
    return accounting.usages(system.trees())


def _log_position(system: System) -> int:
    return parse_lsn(str(query(system.target, "SELECT pg_current_wal_lsn()::text")[0][0]))


def _difference(after: int | None, before: int | None) -> int | None:
    return None if after is None or before is None else after - before
