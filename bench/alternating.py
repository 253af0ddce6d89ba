"""Measures what a feature costs by switching it on and off under one continuous load.

Separate runs would differ by more than the effect. The order within each round is random, so that
checkpoints do not favour one side.
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import fmean, stdev
from types import MappingProxyType

import click
import psutil

from bench import harness, load
from bench.mysql import sysbench
from bench.systems import Boreal
from boreal.engines import MYSQL
from lab.sessions import connect

_TABLES = sysbench.Tables(count=4, rows=50_000)
_SCALE = 10
_TIMEOUT_S = 120.0
_WARM_UP_S = 10
_SWITCH_S = 1.5
"""The unmeasured pause after each switch of the feature."""

Round = dict[str, float]


def options[Command: Callable[..., None]](command: Command) -> Command:
    """Add the click options that all alternating benchmarks share."""
    seconds, minutes = click.IntRange(1, 10), click.IntRange(2)
    for option in (
        harness.results_option,
        harness.dir_option,
        click.option("--minutes", default=4, type=minutes, help="Duration of the whole load."),
        click.option(
            "--seconds", default=3, type=seconds, help="Duration of each side of a round."
        ),
        click.option("--clients", default=8, type=click.IntRange(1, 64)),
        harness.engine_option,
    ):
        command = option(command)
    return command


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A temporary cluster with its tables filled, and the load that can be started on it."""

    boreal: Boreal
    metadata: Mapping[str, object]
    start: Callable[[], Future[object]]
    commits: str
    """A query for a counter of the load's transactions, in its last column."""
    timeout_s: float

    def rounds(
        self,
        switch: Callable[[bool], None],
        service: psutil.Process,
        seconds: int,
        meters: Mapping[str, Callable[[], float]] = MappingProxyType({}),
    ) -> Iterator[Round]:
        """Run the load, switch the feature on and off, and yield the figures of each complete
        round.

        `meters` give the CPU seconds that further processes have used, by a name for them.
        """
        running, chance = self.start(), random.Random(1)
        with closing(connect(self.boreal.dsn, self.timeout_s)) as session:
            time.sleep(_WARM_UP_S)
            while True:
                found = {}
                for side in chance.sample(("on", "off"), 2):
                    switch(side == "on")
                    time.sleep(_SWITCH_S)
                    service.cpu_percent()
                    used_s = {name: meter() for name, meter in meters.items()}
                    began, before = time.monotonic(), int(session.run(self.commits)[0][-1])
                    time.sleep(seconds)
                    commits = int(session.run(self.commits)[0][-1]) - before
                    found[f"{side}_tps"] = commits / (time.monotonic() - began)
                    found[f"{side}_service_cpu_percent"] = service.cpu_percent()
                    for name, meter in meters.items():
                        share = (meter() - used_s[name]) / (time.monotonic() - began)
                        found[f"{side}_{name}_cpu_percent"] = 100 * share
                if running.done():
                    running.result()
                    return
                harness.log(f"{found['on_tps']:,.0f} tps on, {found['off_tps']:,.0f} off")
                yield found


@contextmanager
def workload(
    engine: str,
    directory: Path,
    up_options: Sequence[str],
    *,
    clients: int,
    seconds: int,
    rate: int = 0,
) -> Iterator[Workload]:
    """Start and fill a temporary cluster for `pgbench -N` or sysbench, limited to `rate` tps if
    given.
    """
    run: Callable[[], object]
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(1))  # the load ends with the cluster
        if engine == MYSQL:
            sysbench.require()
            _, boreal, metadata = stack.enter_context(harness.fresh_mysql(directory, up_options))
            sysbench.fill(boreal.target, _TABLES)
            run = partial(
                sysbench.run, boreal.target, _TABLES, clients=clients, seconds=seconds, rate=rate
            )
            commits = "show global status like 'Com_commit'"
        else:
            fresh = harness.fresh_cluster(directory, up_options)
            binaries, boreal, metadata = stack.enter_context(fresh)
            load.fill(binaries, boreal.target, _SCALE, _TIMEOUT_S)
            arguments = ["-N", "--no-vacuum", f"--client={clients}", f"--time={seconds}"]
            arguments += [f"--rate={rate}"] if rate else []
            run = partial(load.pgbench, binaries, boreal.target, arguments, seconds + _TIMEOUT_S)
            commits = "select pg_snapshot_xmax(pg_current_snapshot())::text"
        yield Workload(
            boreal=boreal,
            metadata={**metadata, "engine": engine, "clients": clients},
            start=partial(pool.submit, run),
            commits=commits,
            timeout_s=seconds + _TIMEOUT_S,
        )


def ratio(rounds: Sequence[Round]) -> str:
    """Format the geometric mean of the rounds' on/off throughput ratios, with its standard
    error.
    """
    logs = [math.log(each["on_tps"] / each["off_tps"]) for each in rounds]
    mean, error = math.exp(fmean(logs)), stdev(logs) / math.sqrt(len(logs))
    return f"{mean:.3f} x (standard error {mean * error:.3f}, {len(logs)} rounds)"


def cpu_percent(rounds: Sequence[Round], side: str, meter: str = "service") -> float:
    """Return the mean CPU use of the service or a meter, in percent of a core, on the side `on` or
    `off`.
    """
    return fmean(each[f"{side}_{meter}_cpu_percent"] for each in rounds)
