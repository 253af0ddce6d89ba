"""Loads both systems, measures a plan's steps, and saves the results after each."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import cast

from bench import machine
from bench.goals.table import goals_table
from bench.harness import console, interrupts_ignored, log, write_json
from bench.mysql.stock import MATCHED_SETTINGS, SemiSynchronous
from bench.sustained import report
from bench.sustained.clients import Clients
from bench.sustained.figures import BOREAL, PLAIN, STOCK, Measured
from bench.sustained.measurement import Freezer, Measurement
from bench.sustained.plan import Phase, Step, SustainedPlan
from bench.sustained.systems import BorealContender, Contender
from bench.sustained.workloads import Pgbench, Sysbench, Workload
from bench.systems import StockQuorum
from bench.workspace import make_workspace, require_disk, require_space
from boreal.engines import MYSQL, POSTGRES, majors
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.mysql.binaries import find_binaries as find_mysql
from boreal.engines.postgres.binaries import find_binaries as find_postgres
from boreal.errors import BorealError, ProcessFailed
from boreal.quorum import SIX_WAY
from lab.sessions import SqlError, connect, retrying

_WARM_TIMEOUT_S = 600
_DISK_FACTOR = 20
"""The disk space that both systems need together, as a multiple of the data's size."""
_MIN_CACHE_MIB = 128
_COLD_ROUNDS = 5
_CACHE_SIZE = {POSTGRES: "show shared_buffers", MYSQL: "select @@innodb_buffer_pool_size"}
_STOCK_POSTGRES = {
    # As on Boreal. Otherwise the base backups' checkpoint would make stock log and send every page.
    "full_page_writes": "off",
    "hot_standby_feedback": "on",
    # Replication has to outlast a freeze, and to reconnect soon after a restart.
    "wal_sender_timeout": "0",
    "wal_receiver_timeout": "0",
    "wal_retrieve_retry_interval": "200ms",
}
_DEFAULT_CHECKPOINTS = {
    "full_page_writes": "on",
    "max_wal_size": "1GB",
    "checkpoint_timeout": "10min",  # five minutes of load, because it is frozen half of the time
}


def run_sustained(plan: SustainedPlan, directory: Path, results: Path) -> None:
    """Run the plan, print the tables, and write a JSON file and a plot to `results`.

    Raises BorealError if the run is not valid, as after a failover or a client's error.
    """
    require_disk(directory)
    require_space(directory, _DISK_FACTOR * plan.size_bytes, reserve_bytes=2**30)
    with make_workspace(directory) as workspace:
        run = _Run(plan, workspace, results)
        try:
            run.measure()
        finally:
            with interrupts_ignored():
                run.stop()
            run.print()


class _Run:
    def __init__(self, plan: SustainedPlan, workspace: Path, results: Path) -> None:
        date = datetime.now(UTC)
        self._plan, self._workspace = plan, workspace
        self._path = results / f"sustained-{plan.engine}-{date:%Y%m%d-%H%M%S}.json"
        self._results: dict[Step, dict[str, Measured]] = {}
        self._failure: str | None = None
        build = majors.numbered(plan.major).bundled
        self._binaries = (
            find_mysql(workspace) if plan.engine == MYSQL else find_postgres(workspace, build)
        )
        self._workload: Workload = (
            Sysbench(plan.size_bytes)
            if isinstance(self._binaries, MysqlBinaries)
            else Pgbench(self._binaries, plan.size_bytes)
        )
        self._boreal = BorealContender(plan, workspace / BOREAL, encrypted=plan.is_encrypted)
        self._systems: dict[str, Contender] = {BOREAL: self._boreal}
        self._freezers = {name: Freezer() for name in (BOREAL, STOCK, PLAIN)}
        self._metadata = {
            "date": date.isoformat(timespec="seconds"),
            "machine": machine.describe_machine(workspace),
            "versions": machine.describe_versions(self._binaries),
            "plan": asdict(plan),
        }

    def measure(self) -> None:
        if self._plan.is_encrypted:
            plain = BorealContender(self._plan, self._workspace / PLAIN)
            self._systems = {PLAIN: plain, **self._systems}
        elif self._plan.stock:
            self._systems = {STOCK: self._make_stock(), **self._systems}
        for name, system in self._systems.items():
            with self._doing(name, "loading"), self._freezers[name].running():
                system.start(self._workload.fill)
                replicas = system.set_readers(SIX_WAY.copies) if name == STOCK else ()
                self._warm(system.dsn, *replicas)
                self._freezers[name].groups = system.groups()
        for step in self._plan.steps:
            with ExitStack() as stack:
                self._measure_step(stack, step)
            self._save()
        if self._plan.is_encrypted:
            self._measure_cold_lookups()
            self._save()

    def _measure_cold_lookups(self) -> None:
        """Add the rates of PostgreSQL's lookups after cold restarts to the last step's results."""
        if isinstance(self._binaries, MysqlBinaries):
            return
        found = self._results[self._plan.steps[-1]]
        for number in range(1, _COLD_ROUNDS + 1):
            for name, system in self._systems.items():
                freezer = self._freezers[name]
                with self._doing(name, f"cold lookups, round {number}"), freezer.running():
                    rate = cast("BorealContender", system).look_up_cold(self._binaries)
                    freezer.groups = system.groups()
                rates = (*found[name].cold_lookups_per_s, rate)
                found[name] = replace(found[name], cold_lookups_per_s=rates)

    def _make_stock(self) -> Contender:
        directory = self._workspace / STOCK
        if not isinstance(self._binaries, MysqlBinaries):
            checkpoints = _DEFAULT_CHECKPOINTS if self._plan.measures_io else {}
            return StockQuorum(self._binaries, directory, _STOCK_POSTGRES | checkpoints)
        self._boreal.start_empty()
        question = f"select {', '.join(f'@@{name}' for name in MATCHED_SETTINGS)}"
        (values,) = retrying(self._boreal.dsn, lambda session: session.run(question))
        settings = dict(zip(MATCHED_SETTINGS, map(str, values), strict=True))
        return SemiSynchronous(self._binaries, directory, settings)

    def _measure_step(self, stack: ExitStack, step: Step) -> None:
        measurements, cache_sizes, prepared_s, found = {}, {}, {}, {}
        for name, system in self._systems.items():
            freezer = self._freezers[name]
            with self._doing(name, f"{step}, preparing"), freezer.running():
                began_s = time.monotonic()
                readers = self._prepare(system, step)
                prepared_s[name] = time.monotonic() - began_s
                freezer.groups = system.groups()
                with closing(connect(system.dsn, _WARM_TIMEOUT_S)) as session:
                    ((cache_sizes[name],),) = session.run(_CACHE_SIZE[self._plan.engine])
                if len(set(cache_sizes.values())) > 1:
                    raise ProcessFailed(f"the writers' caches differ: {cache_sizes}")
                clients = Clients(stack, self._workload, step, system.dsn, readers)
                measurements[name] = Measurement(system, freezer, clients)
        os.sync()
        for number in range(1, step.slices + 1):
            for name, measurement in measurements.items():
                with self._doing(name, f"{step}, slice {number} of {step.slices}"):
                    measurement.run_slice(step.seconds * number / step.slices)
        for name, measurement in measurements.items():
            with self._doing(name, f"{step}, finishing"):
                found[name] = measurement.finish(prepared_s[name])
            log(f"{name}: {step}, {found[name].writes.per_s:,.0f} tps")
        self._results[step] = found

    def _prepare(self, system: Contender, step: Step) -> Sequence[str]:
        """Configure the system for the step, and return its readers' connection strings."""
        if step.phase is Phase.NEW_READERS:
            system.set_readers(0)
        readers = system.set_readers(step.readers)
        if step.phase is Phase.WARM_READERS:
            self._warm(*readers)
        elif step.phase is Phase.TCP and system is self._boreal:
            self._boreal.use_tcp()
            self._warm(system.dsn)
        elif step.phase is Phase.SMALL_CACHE:
            # InnoDB's pool is a multiple of 128 MiB.
            chunks = round(self._plan.size_bytes / 4 / 2**20 / _MIN_CACHE_MIB)
            system.shrink_cache(max(1, chunks) * _MIN_CACHE_MIB)
            self._warm(system.dsn)
        return readers

    def _warm(self, *dsns: str) -> None:
        def warm(dsn: str) -> None:
            with closing(connect(dsn, _WARM_TIMEOUT_S)) as session:
                self._workload.warm(session)

        with ThreadPoolExecutor() as pool:
            list(pool.map(warm, dsns))

    @contextmanager
    def _doing(self, name: str, what: str) -> Iterator[None]:
        """Log a piece of work. If it fails, record that and keep the system's logs."""
        log(f"{name}: {what}")
        try:
            yield
        except (BorealError, SqlError) as error:
            self._failure = f"{name}: {what}: {error}"
            self._save()
            logs, home = self._path.with_suffix(".logs"), self._workspace / name
            logs.mkdir()
            for path in filter(Path.is_file, (*home.glob("*log"), *home.glob("*/*log"))):
                shutil.copy(path, logs / "-".join(path.relative_to(home).parts))
            raise ProcessFailed(f"the run is not valid. {self._failure}\nSee {logs}") from error

    def stop(self) -> None:
        with ExitStack() as stops:  # it stops the other even if one stop fails
            for name, system in self._systems.items():
                stops.callback(system.stop)
                stops.callback(self._freezers[name].thaw)

    def _save(self) -> None:
        rows = report.rows(self._plan.engine, self._results)
        content = {
            **self._metadata,
            "valid": len(self._results) == len(self._plan.steps),
            "failure": self._failure,
            "goals_table": [{**asdict(row), "verdict": row.verdict} for row in rows],
            "phases": {
                str(step): {name: asdict(its) for name, its in found.items()}
                for step, found in self._results.items()
            },
        }
        write_json(self._path, content)
        if self._results:
            self._path.with_suffix(".svg").write_bytes(report.plot(self._results))

    def print(self) -> None:
        if self._results:
            rows = list(report.rows(self._plan.engine, self._results))
            console().print(*report.tables(self._results), goals_table(rows))
            print(f"Written to {self._path}, with a plot in {self._path.stem}.svg")
