"""Times the everyday jobs on both servers in alternating rounds, and prints the medians."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import geometric_mean, median

from bench import accounting, machine
from bench.everyday.jobs import Job, jobs_of, select
from bench.everyday.servers import Binaries, Server, start_fleet, start_stock
from bench.harness import interrupts_ignored, write_result
from bench.load import Target
from bench.workspace import make_workspace
from boreal.engines import POSTGRES, majors
from boreal.engines.mysql.binaries import find_binaries as find_mysql
from boreal.engines.postgres.binaries import find_binaries as find_postgres
from boreal.engines.versions import chosen_major

_IDLE_CORES = 0.25
_SETTLE_S = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class EverydayPlan:
    """Which jobs to time, how large and how often, and on what kind of fleet."""

    engine: str
    engine_version: str | None
    is_throwaway: bool
    jobs: Sequence[str]
    """Names of jobs or of their groups; empty for all."""
    size: float
    rounds: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """What one job took on one server."""

    rounds_s: Sequence[float]
    cpu_s: Mapping[str, float]
    """The CPU time of a mean round by kind of process, with the work that the server deferred."""


def run_everyday(plan: EverydayPlan, directory: Path, results: Path) -> None:
    """Start both servers in `directory`, print a line for each job, and write a JSON file."""
    groups = jobs_of(plan.engine, plan.size)
    chosen = select(groups, plan.jobs)
    measured: dict[str, object] = {}
    with make_workspace(directory) as workspace:
        binaries, stack = _binaries(plan, workspace), ExitStack()
        versions = machine.describe_versions(binaries)
        try:
            home = None if plan.is_throwaway else workspace / "boreal"
            fleet = start_fleet(stack, home, plan.engine, plan.engine_version)
            ours = Server(binaries=binaries, target=Target.parse(fleet.dsn), trees=fleet.trees)
            stock = start_stock(stack, workspace / "stock", binaries, fleet)
            print(f"{'':44}{'Boreal':>9}{'stock':>9}{'':8}{'CPU: Boreal':>13}{'stock':>9}")
            for group, jobs in groups.items():
                ratios = []
                for job in _prepared(jobs, chosen, (ours, stock)):
                    a, b = _time(job, (ours, stock), plan.rounds)
                    ratios.append(median(a.rounds_s) / median(b.rounds_s))
                    measured[job.name] = {"boreal": asdict(a), "stock": asdict(b)}
                    print(_line(job, a, b, ratios[-1]), flush=True)
                if ratios:
                    print(f"{f'geometric mean of `{group}`':62}{geometric_mean(ratios):6.2f} ×\n")
        finally:
            with interrupts_ignored():
                stack.close()
    metadata = {"machine": machine.describe_machine(directory), "versions": versions}
    content = {**metadata, "plan": asdict(plan), "jobs": measured}
    print(f"Written to {write_result(results, 'everyday', content)}")


def _binaries(plan: EverydayPlan, workspace: Path) -> Binaries:
    if plan.engine != POSTGRES:
        return find_mysql(workspace)
    major = majors.numbered(chosen_major(plan.engine, plan.engine_version))
    return find_postgres(workspace, major.bundled)


def _prepared(jobs: Sequence[Job], chosen: set[str], servers: Sequence[Server]) -> Iterator[Job]:
    """Yield the chosen jobs, each once both servers have the tables that it needs."""
    needed = {job.needs for job in jobs if job.name in chosen}
    for job in jobs:
        for server in servers:
            if job.name in needed - chosen:
                server.run(job.scripts, job.program)
            elif job.name in chosen and job.prepare:
                server.run([job.prepare])
        if job.name in chosen:
            yield job


def _time(job: Job, servers: Sequence[Server], rounds: int) -> list[Timing]:
    """Run a job on each server in turn, `rounds` times. Each round begins on an idle machine."""

    def await_idle() -> None:
        accounting.await_idle(
            lambda: [tree for server in servers for tree in server.trees()],
            cores=_IDLE_CORES,
            timeout_s=_SETTLE_S,
        )

    await_idle()
    before = [accounting.usages(server.trees()) for server in servers]
    rounds_s: list[list[float]] = [[] for _ in servers]
    for _ in range(rounds):
        # Stock first, since Boreal's deferred work would slow it down.
        for server, times_s in zip(servers[::-1], rounds_s[::-1], strict=True):
            began = time.monotonic()
            server.run(job.scripts, job.program)
            times_s.append(time.monotonic() - began)
        await_idle()
    timings = []
    for server, times_s, usages in zip(servers, rounds_s, before, strict=True):
        spent = accounting.spent(usages, accounting.usages(server.trees()))
        cpu_s = {str(kind): total_s / rounds for kind, total_s in spent.items()}
        timings.append(Timing(rounds_s=times_s, cpu_s=cpu_s))
    return timings


def _line(job: Job, ours: Timing, stock: Timing, ratio: float) -> str:
    times = "".join(f"{median(each.rounds_s):7.2f} s" for each in (ours, stock))
    cpu = "".join(f"{sum(each.cpu_s.values()):7.2f} s" for each in (ours, stock))
    return f"{job.name:11}{job.title:33}{times}{ratio:6.2f} ×    {cpu}"
