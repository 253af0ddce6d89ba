"""Runs pgbench, and parses its output."""

from __future__ import annotations

import re
import resource
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from subprocess import DEVNULL, PIPE

from psycopg.conninfo import conninfo_to_dict, make_conninfo

from bench.plan import Cell
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import Internal, ProcessFailed
from lab.report.figures import nearest_rank

SAMPLING_RATE = 0.25
"""The fraction of transactions that pgbench logs: enough for a p99, with negligible overhead."""
_THREADS = 2
_GRACE_S = 30
"""How much longer than asked pgbench may take: a commit may be waiting for its quorum."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """Connection parameters. Always TCP, so that all systems have the same connection cost."""

    host: str
    port: int
    user: str
    password: str
    database: str

    @classmethod
    def parse(cls, dsn: str) -> Target:
        """Read a libpq connection string, or a URL of either engine."""
        parts = conninfo_to_dict(re.sub(r"^mysql://([^?]*).*", r"postgresql://\1", dsn))
        return cls(
            host=str(parts["host"]),
            port=int(parts["port"] or 5432),
            user=str(parts["user"]),
            password=str(parts.get("password") or ""),
            database=str(parts["dbname"]),
        )

    @property
    def dsn(self) -> str:
        """A libpq connection string."""
        return make_conninfo(
            host=self.host,
            port=self.port,
            user=self.user,
            password=self.password,
            dbname=self.database,
        )

    def environment(self) -> dict[str, str]:
        """The connection parameters as libpq's environment variables, which keep the password out
        of `ps`.
        """
        return {
            "PGHOST": self.host,
            "PGPORT": str(self.port),
            "PGUSER": self.user,
            "PGPASSWORD": self.password,
            "PGDATABASE": self.database,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Summary:
    """The transaction counts, rate and mean latency that pgbench prints at its end."""

    transactions: int
    failed: int
    tps: float
    latency_mean_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """The throughput, latency and client CPU time of one pgbench run."""

    summary: Summary
    p50_ms: float
    p95_ms: float
    p99_ms: float
    sampled: int
    pgbench_cpu_s: float


def parse_summary(output: str) -> Summary:
    """Parse pgbench's standard output. Raises Internal if the run did not finish."""

    def figure(pattern: str) -> float:
        match = re.search(pattern, output, re.MULTILINE)
        if match is None:
            raise Internal(f"pgbench's output has no line like {pattern!r}: {output[-500:]}")
        return float(match[1])

    return Summary(
        transactions=int(figure(r"^number of transactions actually processed: (\d+)")),
        failed=int(figure(r"^number of failed transactions: (\d+)")),
        tps=figure(
            r"^tps = ([\d.]+) \((?:without initial connection time|including reconnection times)\)"
        ),
        latency_mean_ms=figure(r"^latency average = ([\d.]+) ms"),
    )


def parse_log(lines: Iterable[str]) -> list[float]:
    """Parse the latencies (ms) in a transaction log: `client number time_us script epoch_s us`.

    Failed and skipped transactions have a word instead of a time, and are left out.
    """
    latencies = []
    for line in lines:
        fields = line.split()
        if len(fields) >= 6 and fields[2].isdecimal():
            latencies.append(int(fields[2]) / 1000)
    return latencies


def percentile(ordered: Sequence[float], percent: int) -> float:
    """The nearest-rank percentile of ascending values; NaN if there are none."""
    found = nearest_rank(ordered, percent)
    return float("nan") if found is None else found


def fill(
    engine: PostgresBinaries,
    target: Target,
    scale: int,
    deadline_s: float,
    on_tick: Callable[[], None] = lambda: None,
) -> None:
    """Create and load pgbench's tables."""
    pgbench(engine, target, ("--initialize", "--quiet", f"--scale={scale}"), deadline_s, on_tick)


def run(
    engine: PostgresBinaries, target: Target, cell: Cell, seconds: int, on_tick: Callable[[], None]
) -> Load:
    """Run one pgbench load, calling `on_tick` meanwhile.

    Raises ProcessFailed if a client failed.
    """
    with tempfile.TemporaryDirectory(prefix="pgbench-") as scratch:
        arguments = [
            "--no-vacuum",
            *cell.script.options,
            f"--client={cell.clients}",
            f"--jobs={min(cell.clients, _THREADS)}",
            f"--time={seconds}",
            "--log",
            f"--log-prefix={scratch}/log",
            f"--sampling-rate={SAMPLING_RATE}",
        ]
        cpu_before_s = _children_cpu_s()
        output = pgbench(engine, target, arguments, seconds + _GRACE_S, on_tick)
        cpu_s = _children_cpu_s() - cpu_before_s
        latencies: list[float] = []
        for path in Path(scratch).iterdir():
            with path.open() as lines:
                latencies += parse_log(lines)
    latencies.sort()
    return Load(
        summary=parse_summary(output),
        p50_ms=percentile(latencies, 50),
        p95_ms=percentile(latencies, 95),
        p99_ms=percentile(latencies, 99),
        sampled=len(latencies),
        pgbench_cpu_s=cpu_s,
    )


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def pgbench(
    engine: PostgresBinaries,
    target: Target,
    arguments: Sequence[str],
    deadline_s: float,
    on_tick: Callable[[], None] = lambda: None,
) -> str:
    """Run pgbench and return its standard output. Raises ProcessFailed if it fails or is late."""
    done = execute(engine, target, arguments, deadline_s, on_tick)
    if done.returncode == -signal.SIGKILL:
        raise ProcessFailed(f"pgbench did not end within {deadline_s:.0f} s")
    if done.returncode != 0:
        raise ProcessFailed(f"pgbench failed: {_first_error(done.stderr)}")
    return done.stdout


def execute(
    engine: PostgresBinaries,
    target: Target,
    arguments: Sequence[str],
    deadline_s: float,
    on_tick: Callable[[], None],
) -> subprocess.CompletedProcess[str]:
    """Run pgbench, calling `on_tick` five times a second. It is killed at the deadline."""
    command = (str(engine.tool("pgbench")), *arguments)
    return supervise(command, engine.environment(target.environment()), deadline_s, on_tick)


def supervise(
    command: Sequence[str],
    environment: Mapping[str, str] | None,
    deadline_s: float,
    on_tick: Callable[[], None],
) -> subprocess.CompletedProcess[str]:
    """Run a load generator, calling `on_tick` five times a second. It is killed at the deadline."""
    deadline = time.monotonic() + deadline_s
    with subprocess.Popen(
        command, env=environment, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, text=True
    ) as process:
        try:
            while process.poll() is None and time.monotonic() < deadline:
                on_tick()
                with suppress(subprocess.TimeoutExpired):
                    process.communicate(timeout=0.2)
        finally:
            process.kill()  # does nothing to a process that has ended
        stdout, stderr = process.communicate()
    return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)


def _first_error(stderr: str) -> str:
    errors = [line for line in stderr.splitlines() if "error" in line.lower()]
    return (errors or [stderr.strip()[-300:]])[0]
