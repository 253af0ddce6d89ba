"""`make soak MINUTES=30`: checks that disk and memory usage stay flat under steady load.

pgbench (TPC-B) runs repeatedly, and each run truncates its history table. So the data size is
constant, and any growth is a leak. Every few seconds the soak samples each storage node's allocated
blocks, each process's memory, the index backlog and pgbench's progress.

It passes if no transaction fails and, after the first third, each node's size stays within 20 % of
its mean. Memory is reported as hourly growth of anonymous memory, since the kernel can reclaim file
mappings.

With `--engine mysql` the load is sysbench's `oltp_write_only`, whose data size is constant too. The
instances' directories, which hold binlogs and relay logs, must then stay flat as well, and the
readers must keep up.
"""

from __future__ import annotations

import re
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from statistics import linear_regression

import click
import psutil

from bench import load
from bench.harness import (
    command_errors,
    dir_option,
    engine_option,
    fresh_cluster,
    fresh_mysql,
    log,
    results_option,
    write_result,
)
from bench.mysql import sysbench
from bench.systems import Boreal
from bench.workspace import stored_bytes
from boreal.engines import MYSQL
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BorealError, ProcessFailed
from boreal.local import cluster
from lab.sessions import retrying

FLATNESS = 0.20
"""The allowed deviation of a node's size from its mean, as a fraction."""
MAX_SAMPLES = 90
"""The number of samples written to the JSON file."""
_GRACE_S = 60.0
_PROGRESS = re.compile(
    r"^progress: (?P<epoch_s>[\d.]+) s, (?P<tps>[\d.]+) tps, lat (?P<latency_ms>[\d.]+|NaN) ms"
    r"(?:.*, (?P<failed>\d+) failed)?"
)
_SYSBENCH_PROGRESS = re.compile(
    r"^\[ (?P<at_s>\d+)s \] .* tps: (?P<tps>[\d.]+) .* lat \(ms,\d+%\): (?P<latency_ms>[\d.]+)"
)
_SYSBENCH_ROWS = 12_500
"""The rows in each of sysbench's four tables per unit of scale: about as many bytes as
pgbench's.
"""
_MYSQL_RATE = 300
"""The default transactions per second for MySQL, whose readers cannot follow a saturating load."""
_NODE = re.compile(r"sn-\d+")


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The parameters of a soak."""

    minutes: float
    run_s: int
    """The duration of each run of the load generator."""
    sample_s: float
    clients: int
    scale: int
    rate: int = 0
    """The limit on transactions per second; 0 for none."""
    bundle_s: float | None = None
    """The interval of extra bundles, besides those that the writer takes by itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """The cluster's disk usage, memory and index backlog at one moment."""

    at_s: float
    """The time of the sample, since the first load began."""
    disk_bytes: Mapping[str, Mapping[str, int]]
    """The disk usage by node, and then by directory of its volumes."""
    rss_bytes: Mapping[str, int]
    anonymous_bytes: Mapping[str, int]
    """The anonymous memory by process, with an instance's server processes counted together."""
    backlog_bytes: int | None

    def node_bytes(self, node: str) -> int:
        """A node's total disk usage."""
        return sum(self.disk_bytes[node].values())

    def record(self) -> dict[str, object]:
        """The sample as it is written to the JSON file."""
        return {
            "at_s": round(self.at_s, 1),
            "disk_mib": {node: self.node_bytes(node) >> 20 for node in self.disk_bytes},
            "log_mib": {node: parts.get("log", 0) >> 20 for node, parts in self.disk_bytes.items()},
            "anonymous_mib": {name: size >> 20 for name, size in self.anonymous_bytes.items()},
            "backlog_bytes": self.backlog_bytes,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Throughput:
    """A line of the load generator's progress."""

    at_s: float
    tps: float
    latency_ms: float | None
    failed: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Flatness:
    """How much a node's disk usage varied after the warm-up."""

    warm_bytes: int
    """The node's disk usage at the end of the warm-up."""
    mean_bytes: float
    lowest: float
    highest: float
    """The highest disk usage as a fraction of the mean, such as 1.1; `lowest` is its
    counterpart.
    """
    holds: bool
    """Whether the lowest and the highest disk usage are within the allowed deviation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The evaluation of a soak."""

    flatness: Mapping[str, Flatness]
    """How much each node's disk usage varied, by its name."""
    memory_growth_bytes_per_hour: Mapping[str, float]
    """The growth of each process's anonymous memory after the warm-up."""
    memory_last_bytes: Mapping[str, int]
    backlog_most_bytes: int
    tps_mean: float
    errors: Sequence[str]

    @property
    def holds(self) -> bool:
        """Whether the soak passed: every node's disk usage stayed flat, and there was no error."""
        return not self.errors and all(each.holds for each in self.flatness.values())


# --- evaluation: pure -----------------------------------------------------------------------------


def downsample[T](items: Sequence[T], most: int = MAX_SAMPLES) -> Sequence[T]:
    """Return at most `most` evenly spaced items, including the last."""
    step = -(-len(items) // most) or 1
    return items[::-1][::step][::-1]


def judge(
    samples: Sequence[Sample],
    throughput: Sequence[Throughput],
    errors: Sequence[str],
    flatness: float = FLATNESS,
) -> Verdict:
    """Judge a soak by three or more samples, without their first third.

    `flatness` is the allowed deviation of a node's disk usage from its mean.
    """
    warm = samples[len(samples) // 3 :]
    nodes = sorted(warm[0].disk_bytes)
    processes = sorted(set(warm[0].anonymous_bytes) & set(warm[-1].anonymous_bytes))
    failed = sum(each.failed for each in throughput)
    return Verdict(
        flatness={
            node: _flatness([sample.node_bytes(node) for sample in warm], flatness)
            for node in nodes
        },
        memory_growth_bytes_per_hour={
            process: 3600
            * slope(
                [
                    (sample.at_s, sample.anonymous_bytes[process])
                    for sample in warm
                    if process in sample.anonymous_bytes
                ]
            )
            for process in processes
        },
        memory_last_bytes={process: warm[-1].anonymous_bytes[process] for process in processes},
        backlog_most_bytes=max(sample.backlog_bytes or 0 for sample in samples),
        tps_mean=sum(each.tps for each in throughput) / max(1, len(throughput)),
        errors=[*errors, *([f"{failed} transactions failed"] if failed else [])],
    )


def _flatness(sizes: Sequence[int], allowed: float) -> Flatness:
    mean = sum(sizes) / len(sizes)
    lowest, highest = (each / mean if mean else 1.0 for each in (min(sizes), max(sizes)))
    return Flatness(
        warm_bytes=sizes[0],
        mean_bytes=mean,
        lowest=lowest,
        highest=highest,
        holds=1 - lowest <= allowed and highest - 1 <= allowed,
    )


def slope(points: Sequence[tuple[float, float]]) -> float:
    """The least-squares slope; 0 if it is undefined."""
    if len({x for x, _ in points}) < 2:
        return 0.0
    return linear_regression([x for x, _ in points], [y for _, y in points]).slope


def parse_progress(lines: Iterable[str], began_epoch_s: float) -> list[Throughput]:
    """Parse the output of pgbench's --progress with --progress-timestamp."""
    found = []
    for line in lines:
        match = _PROGRESS.match(line)
        if match:
            latency = match["latency_ms"]
            found.append(
                Throughput(
                    at_s=float(match["epoch_s"]) - began_epoch_s,
                    tps=float(match["tps"]),
                    latency_ms=None if latency == "NaN" else float(latency),
                    failed=int(match["failed"] or 0),
                )
            )
    return found


def parse_sysbench_progress(lines: Iterable[str], began_s: float) -> list[Throughput]:
    """Parse the output of sysbench's --report-interval, for a run that began at `began_s`."""
    return [
        Throughput(
            at_s=began_s + int(match["at_s"]),
            tps=float(match["tps"]),
            latency_ms=float(match["latency_ms"]),
            failed=0,  # any error but a deadlock ends sysbench
        )
        for match in map(_SYSBENCH_PROGRESS.match, lines)
        if match
    ]


def summary(verdict: Verdict) -> list[str]:
    """The verdict as lines of text."""
    mib = 2**20
    lines = [f"{verdict.tps_mean:,.0f} transactions a second"]
    for node, flat in verdict.flatness.items():
        lines.append(
            f"{node}: {flat.warm_bytes / mib:,.0f} MiB after the warm-up; then {flat.lowest:.0%} "
            f"to {flat.highest:.0%} of {flat.mean_bytes / mib:,.0f} MiB"
            + ("" if flat.holds else "   NOT FLAT")
        )
    for process, growth in verdict.memory_growth_bytes_per_hour.items():
        last = verdict.memory_last_bytes[process]
        lines.append(
            f"{process}: {last / mib:,.1f} MiB at the end, {growth / mib:+,.1f} MiB an hour"
        )
    lines.append(f"the index was {verdict.backlog_most_bytes / mib:,.1f} MiB behind at most")
    lines += [f"ERROR {error}" for error in verdict.errors]
    lines.append("it holds" if verdict.holds else "it does NOT hold")
    return lines


# --- sampling ------------------------------------------------------------------------------------


def disk_bytes(directory: Path) -> dict[str, dict[str, int]]:
    """Each storage node's disk usage, by directory: WAL, bundles, and the parts of pages."""
    found: dict[str, dict[str, int]] = {}
    for node in sorted(path for path in directory.iterdir() if _NODE.fullmatch(path.name)):
        parts = found[node.name] = dict[str, int]()
        for file in (node / "volumes").rglob("*"):
            try:
                found_here = file.stat()
            except FileNotFoundError:
                continue  # garbage-collected meanwhile
            if stat.S_ISREG(found_here.st_mode):
                below = file.relative_to(node / "volumes").parts[1:-1]
                part = "/".join(below[: 2 if below[:1] == ("pages",) else 1]) or "state"
                parts[part] = parts.get(part, 0) + 512 * found_here.st_blocks
    return found


def memory_bytes(roots: Mapping[str, int]) -> tuple[dict[str, int], dict[str, int]]:
    """Return the RSS and the anonymous memory of the named process trees, with PostgreSQL's
    summed.
    """
    rss: dict[str, int] = {}
    anonymous: dict[str, int] = {}
    for name, pid in roots.items():
        try:
            root = psutil.Process(pid)
            members = [(name, root), *((_child(name, c), c) for c in root.children(recursive=True))]
        except psutil.NoSuchProcess:
            continue
        for label, process in members:
            fields = _status(process.pid)
            rss[label] = rss.get(label, 0) + fields.get("VmRSS", 0)
            anonymous[label] = anonymous.get(label, 0) + fields.get("RssAnon", 0)
    return rss, anonymous


def _child(name: str, process: psutil.Process) -> str:
    if _NODE.fullmatch(name):
        return f"{name} pages"
    try:
        program = process.name()
    except psutil.NoSuchProcess:
        program = "postgres"
    server = next((each for each in ("postgres", "mysqld") if program.startswith(each)), None)
    return f"{name} {server or 'helpers'}"


def _status(pid: int) -> dict[str, int]:
    """The sizes in /proc/PID/status (proc(5)), in bytes; empty once it has ended."""
    try:
        text = Path(f"/proc/{pid}/status").read_text()
    except FileNotFoundError, ProcessLookupError:
        return {}
    pairs = (line.split() for line in text.splitlines() if line.endswith(" kB"))
    return {words[0].rstrip(":"): 1024 * int(words[1]) for words in pairs}


def take_sample(boreal: Boreal, began: float) -> Sample:
    """Sample the cluster's disk usage, memory and index backlog."""
    rss, anonymous = memory_bytes(boreal.pids())
    state = boreal.storage_state()
    config = cluster.load(boreal.directory)
    instances = config.instance_names if config.engine == MYSQL else ()
    local = {str(name): {"local": stored_bytes(boreal.directory / name)} for name in instances}
    return Sample(
        at_s=time.monotonic() - began,
        disk_bytes=disk_bytes(boreal.directory) | local,
        rss_bytes=rss,
        anonymous_bytes=anonymous,
        backlog_bytes=None if state is None else state.backlog_bytes,
    )


# --- running -------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class SoakData:
    """The samples and errors of a soak."""

    samples: list[Sample]
    throughput: list[Throughput]
    errors: list[str]


def soak(engine: PostgresBinaries | MysqlBinaries, boreal: Boreal, plan: Plan) -> SoakData:
    """Repeat the load until the time is over, sampling meanwhile."""
    log(f"loading at scale {plan.scale}")
    if isinstance(engine, PostgresBinaries):
        load.fill(engine, boreal.target, plan.scale, 120 + 60 * plan.scale)
        run = partial(_pgbench, engine)
    else:
        sysbench.fill(boreal.target, _tables(plan))
        run = partial(_sysbench)
    # Otherwise materializing the loaded pages would continue through the first half hour.
    log("waiting for the pages to be materialized")
    boreal.settle()
    found = SoakData(samples=[], throughput=[], errors=[])
    began = time.monotonic()
    sample_due_s, bundle_due_s = 0.0, plan.bundle_s

    def sample() -> None:
        nonlocal sample_due_s, bundle_due_s
        now_s = time.monotonic() - began
        try:
            if now_s >= sample_due_s:
                sample_due_s += plan.sample_s
                found.samples.append(take_sample(boreal, began))
            if plan.bundle_s and bundle_due_s and now_s >= bundle_due_s:
                bundle_due_s += plan.bundle_s
                boreal.take_bundle()
        except BorealError as error:
            found.errors.append(f"sampling: {error.message}")

    while (left_s := 60 * plan.minutes - (time.monotonic() - began)) > 0:
        seconds = max(1, min(plan.run_s, round(left_s)))
        code, fresh, errors = run(boreal, plan, seconds, time.monotonic() - began, sample)
        found.throughput.extend(fresh)
        found.errors.extend(errors)
        if code != 0:
            found.errors.append(f"the load generator ended with exit code {code}")
            break
        if not fresh:  # the last run was shorter than a progress report
            continue
        sizes = [sample.node_bytes(node) / 2**20 for sample in found.samples[-1:]
                 for node in sample.disk_bytes if _NODE.fullmatch(node)]  # fmt: skip
        log(
            f"{(time.monotonic() - began) / 60:.1f} min: "
            f"{sum(each.tps for each in fresh) / max(1, len(fresh)):,.0f} tps, "
            f"{min(sizes, default=0):,.0f} to {max(sizes, default=0):,.0f} MiB a node"
        )
    found.samples.append(take_sample(boreal, began))
    found.errors.extend(_lagging_instances(boreal))
    return found


def _lagging_instances(boreal: Boreal) -> Iterator[str]:
    config = cluster.load(boreal.directory)
    mark = retrying(config.dsn, lambda session: session.committed())
    for name in config.instance_names:
        try:
            retrying(config.instance_dsn(name), lambda session: session.require_applied(mark))
        except ProcessFailed as error:
            yield error.message


_Run = tuple[int, list[Throughput], list[str]]
"""A load generator's exit code, progress and errors."""


def _pgbench(
    engine: PostgresBinaries,
    boreal: Boreal,
    plan: Plan,
    seconds: int,
    at_s: float,
    on_tick: Callable[[], None],
) -> _Run:
    """Run TPC-B once, `at_s` into the soak."""
    began_epoch_s = time.time() - at_s
    arguments = (
        *("--builtin=tpcb-like", f"--client={plan.clients}", "--jobs=2", f"--time={seconds}"),
        *(f"--progress={max(1, round(plan.sample_s))}", "--progress-timestamp"),
        *([f"--rate={plan.rate}"] if plan.rate else []),
    )
    done = load.execute(engine, boreal.target, arguments, seconds + _GRACE_S, on_tick)
    lines = done.stderr.splitlines()
    errors = [line for line in lines if "error" in line.lower()]
    return done.returncode, parse_progress(lines, began_epoch_s), errors


def _tables(plan: Plan) -> sysbench.Tables:
    return sysbench.Tables(count=4, rows=_SYSBENCH_ROWS * plan.scale)


def _sysbench(
    boreal: Boreal, plan: Plan, seconds: int, at_s: float, on_tick: Callable[[], None]
) -> _Run:
    """Run `oltp_write_only` once, `at_s` into the soak."""
    arguments = (
        *(f"--threads={plan.clients}", f"--time={seconds}", f"--rate={plan.rate}"),
        *(f"--report-interval={max(1, round(plan.sample_s))}", "run"),
    )
    done = sysbench.execute(boreal.target, _tables(plan), arguments, seconds + _GRACE_S, on_tick)
    return (
        done.returncode,
        parse_sysbench_progress(done.stdout.splitlines(), at_s),
        sysbench.errors(done),
    )


@click.command(context_settings={"show_default": True})
@click.option("--minutes", default=30.0, type=click.FloatRange(0.2), help="How long in all.")
@click.option(
    "--run-seconds", default=300, type=click.IntRange(5), help="Duration of each run of the load."
)
@click.option("--sample-seconds", default=5.0, type=click.FloatRange(0.5))
@click.option("--clients", default=8, type=click.IntRange(1, 80))
@click.option("--scale", default=20, type=click.IntRange(1, 1000))
@click.option("--retain-log-mib", type=click.IntRange(1), help="As `boreal up` takes it.")
@click.option("--history-size", help="As `boreal up` takes it.")
@click.option(
    "--bundle-seconds",
    type=click.FloatRange(0.5),
    help="Take bundles this often; WAL is kept from the oldest of the last three.",
)
@click.option(
    "--flatness",
    default=FLATNESS,
    type=click.FloatRange(0, 1),
    help="How far from its mean a node's size may be.",
)
@click.option(
    "--rate",
    type=click.IntRange(0),
    help=f"Transactions per second.  [default: unlimited (0); MySQL: {_MYSQL_RATE}]",
)
@click.option("--readers", type=click.IntRange(0, 15), help="[default: 0; MySQL: 1]")
@engine_option
@dir_option
@results_option
def main(
    *,
    minutes: float,
    run_seconds: int,
    sample_seconds: float,
    clients: int,
    scale: int,
    retain_log_mib: int | None,
    history_size: str | None,
    bundle_seconds: float | None,
    flatness: float,
    rate: int | None,
    readers: int | None,
    engine: str,
    directory: Path,
    results: Path,
) -> None:
    """Soak a temporary cluster, and write a JSON file. Fails on growth or on any error."""
    mysql = engine == MYSQL
    readers = int(mysql) if readers is None else readers
    plan = Plan(
        minutes=minutes,
        run_s=run_seconds,
        sample_s=sample_seconds,
        clients=clients,
        scale=scale,
        rate=(_MYSQL_RATE if mysql else 0) if rate is None else rate,
        bundle_s=bundle_seconds,
    )
    options = [] if retain_log_mib is None else ["--retain-log-mib", str(retain_log_mib)]
    options += [] if history_size is None else ["--history-size", history_size]
    options += ["--readers", str(readers)] if readers else []
    fresh = fresh_mysql if mysql else fresh_cluster
    with command_errors(), fresh(directory, options) as (binaries, boreal, metadata):
        found = soak(binaries, boreal, plan)
        verdict = judge(found.samples, found.throughput, found.errors, flatness)
        content = {
            **metadata,
            "plan": asdict(plan),
            "up_options": options,
            "holds": verdict.holds,
            "verdict": asdict(verdict),
            "errors": found.errors,
            "samples": [sample.record() for sample in downsample(found.samples)],
            "throughput": [asdict(line) for line in downsample(found.throughput)],
        }
        path = write_result(results, "soak", content)
    for line in summary(verdict):
        print(line)
    print(f"Written to {path}")
    sys.exit(0 if verdict.holds else 1)


if __name__ == "__main__":
    main()
