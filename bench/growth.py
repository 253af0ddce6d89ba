"""`python -m bench.growth`: what a database of 10 GB costs against one of 1 GB.

Each size gets a temporary cluster, which is loaded by `pgbench -i` and then left until its page
processes are quiet. Memory and disk are sampled all that time. Then it is cloned, and with one
reader its writer is killed, three times each. The run stops before the disk is full.
"""

from __future__ import annotations

import sys
import time
from collections import Counter
from contextlib import suppress
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from typing import Any

import click

from bench import accounting, failover, load, machine
from bench.goals import storage
from bench.goals.table import Row, goals_table
from bench.harness import (
    command_errors,
    console,
    dir_option,
    interrupts_ignored,
    log,
    results_option,
    write_json,
)
from bench.systems import Boreal
from bench.workspace import make_workspace, require_disk, require_space, stored_bytes
from boreal.engines.majors import DEFAULT
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.errors import BorealError
from boreal.local import cluster
from lab.deployments.local import LocalDeployment
from lab.workloads.ledger_run import LedgerRun

_SAMPLE_S = 3.0
_PROGRESS_S = 30.0
_LOAD_SLACK = 1.2
"""The factor by which the load time may grow faster than the database's size."""
_FLAT = 1.5
_NOT_RECLAIMABLE = ("Pss_Anon:", "Pss_Shmem:")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Limits:
    """The options that the runs of both database sizes share."""

    rounds: int
    reserve_bytes: int
    quiet_timeout_s: int


class _Peaks:
    """The most memory and disk that a cluster has used, at the calls of `sample`."""

    def __init__(self, boreal: Boreal, reserve_bytes: int) -> None:
        self._boreal, self._reserve_bytes = boreal, reserve_bytes
        self._sampled_s = self._shown_s = time.monotonic()
        self.disk_bytes = 0
        self.memory_bytes = Counter[str]()
        """The memory of each kind of process, at the moment when their sum was highest."""

    def sample(self) -> None:
        """Update the peaks of memory and disk usage.

        Raises ProcessFailed if the disk is nearly full.
        """
        require_space(self._boreal.directory, 0, self._reserve_bytes)
        if (now_s := time.monotonic()) < self._sampled_s + _SAMPLE_S and self.disk_bytes:
            return
        self._sampled_s = now_s
        disk_bytes, memory_bytes = stored_bytes(self._boreal.directory), _memory(self._boreal)
        self.disk_bytes = max(self.disk_bytes, disk_bytes)
        self.memory_bytes = max(self.memory_bytes, memory_bytes, key=Counter.total)
        if now_s > self._shown_s + _PROGRESS_S:
            self._shown_s = now_s
            log(f"disk {disk_bytes / 2**30:.1f} GiB, memory {memory_bytes.total() / 2**30:.1f} GiB")


def _memory(boreal: Boreal) -> Counter[str]:
    """PSS by kind of process, without mapped files, which are the kernel's page cache."""
    found = Counter[str]()
    for process, usage in accounting.usages(boreal.trees()).items():
        with suppress(FileNotFoundError, ProcessLookupError):  # it has exited
            lines = Path(f"/proc/{process.pid}/smaps_rollup").read_text().splitlines()
            kib = (int(line.split()[1]) for line in lines if line.startswith(_NOT_RECLAIMABLE))
            found[usage.kind] += 1024 * sum(kib)
    return found


def _measure(
    engine: PostgresBinaries, boreal: Boreal, found: dict[str, Any], limits: _Limits
) -> None:
    """Measure one database size into `found`, step by step, so a failure loses no earlier
    figure.
    """
    peaks, rounds = _Peaks(boreal, limits.reserve_bytes), limits.rounds

    def fill() -> None:
        began, scale = time.monotonic(), found["scale"]
        load.fill(engine, boreal.target, scale, 300 + 30 * scale, peaks.sample)
        found["load_s"] = time.monotonic() - began

    try:
        found |= storage.measure_load(boreal, fill, peaks.sample, limits.quiet_timeout_s)
        peaks.sample()
    finally:
        found["peak_disk_bytes"] = peaks.disk_bytes
        found["peak_memory_bytes"] = dict(peaks.memory_bytes)
    if not found["quiet"]:
        log("the page processes are NOT quiet; they disturb the following figures")
    found["memory_bytes"] = dict(_memory(boreal))
    found["clone_s"] = [_clone_s(boreal) for _ in range(rounds)]
    log(f"clones: {', '.join(f'{each:.2f} s' for each in found['clone_s'])}")
    boreal.command("add-reader")
    deployment = LocalDeployment(cluster.load(boreal.directory))
    with deployment.connected(), LedgerRun(boreal.dsn, rate=100, timeout_s=1) as ledger:
        for number in range(1, rounds + 1):
            ledger.progress(100)
            done = failover.run_round(deployment, ledger, number, "postgres-killed")
            found.setdefault("failover_s", []).append(done.stall_s)
            log(str(done))


def _clone_s(boreal: Boreal) -> float:
    began = time.monotonic()
    storage.make_clone(boreal)
    took_s = time.monotonic() - began
    storage.drop_clone(boreal)
    return took_s


def compare(small: dict[str, Any], large: dict[str, Any]) -> list[Row]:
    """The larger run's figures as multiples of the smaller one's, as far as both have them."""

    def mib(size_bytes: int | dict[str, int]) -> float:
        return (sum(size_bytes.values()) if isinstance(size_bytes, dict) else size_bytes) / 2**20

    figures: tuple[tuple[str, str, Any, str, float | None], ...] = (
        ("load time", "load_s", float, "s", _LOAD_SLACK * large["scale"] / small["scale"]),
        ("memory when quiet", "memory_bytes", mib, "MiB", _FLAT),
        ("peak memory", "peak_memory_bytes", mib, "MiB", _FLAT),
        ("failover", "failover_s", median, "s", _FLAT),
        ("clone", "clone_s", median, "s", _FLAT),
        ("page process's CPU for each GB", "page_cpu_s_per_gb", float, "s", None),
        ("disk when quiet", "disk_bytes", mib, "MiB", None),
        ("peak disk", "peak_disk_bytes", mib, "MiB", None),
    )
    return [
        Row(
            what=f"{what}, ×",
            result=value(large[key]) / value(small[key]),
            goal=goal,
            note=f"{value(small[key]):,.2f} and {value(large[key]):,.2f} {unit}",
        )
        for what, key, value, unit, goal in figures
        if small.get(key) and large.get(key)
    ]


@click.command(context_settings={"show_default": True})
@click.option("--scale", default=70, type=click.IntRange(1), help="pgbench's, of the smaller size.")
@click.option("--times", default=10, type=click.IntRange(2), help="How much larger the other is.")
@click.option("--rounds", default=3, type=click.IntRange(1), help="Clones and failovers of each.")
@click.option(
    "--reserve-gb", default=5, type=click.IntRange(1), help="Stop when less of the disk is free."
)
@click.option(
    "--quiet-timeout",
    default=storage.QUIET_TIMEOUT_S,
    type=click.IntRange(1),
    help="Seconds after a load that the page processes get to become quiet; then it goes on.",
)
@dir_option
@results_option
def main(
    *,
    scale: int,
    times: int,
    rounds: int,
    reserve_gb: int,
    quiet_timeout: int,
    directory: Path,
    results: Path,
) -> None:
    """Compare two sizes of database on temporary clusters, and write a JSON file."""
    limits = _Limits(rounds=rounds, reserve_bytes=reserve_gb * 2**30, quiet_timeout_s=quiet_timeout)
    date = datetime.now(UTC)
    path = results / f"growth-{date:%Y%m%d-%H%M%S}.json"
    sizes: list[dict[str, Any]] = [{"scale": scale}, {"scale": scale * times}]
    content: dict[str, object] = {"date": date.isoformat(timespec="seconds"), "sizes": sizes}
    with command_errors():
        require_disk(directory)
        content["machine"] = machine.describe_machine(directory)
        try:
            for found in sizes:
                _run(found, content, directory, limits)
                write_json(path, content)
                if "failed" in found:
                    break
        finally:
            rows = compare(*sizes)
            write_json(path, {**content, "table": [asdict(row) for row in rows]})
            console().print(goals_table(rows, f"Scale {scale * times} against scale {scale}"))
            print(f"Written to {path}")
    sys.exit(1 if any("failed" in found for found in sizes) else 0)


def _run(
    found: dict[str, Any], content: dict[str, object], directory: Path, limits: _Limits
) -> None:
    log(f"loading at scale {found['scale']}")
    with make_workspace(directory) as workspace:
        engine, boreal = find_binaries(workspace, DEFAULT.bundled), Boreal(workspace / "boreal")
        content["versions"] = machine.describe_versions(engine)
        try:
            require_space(directory, 0, limits.reserve_bytes)
            boreal.start()
            _measure(engine, boreal, found, limits)
        except BorealError as error:
            found["failed"] = error.message
            log(f"FAILED: {error.message}")
        finally:
            with interrupts_ignored():
                boreal.discard()


if __name__ == "__main__":
    main()
