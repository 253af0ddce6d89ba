"""Goal: the bench measures real systems and leaves nothing behind. Method: run the command."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import psutil
import pytest

from bench.everyday.jobs import jobs_of
from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.local.processes import LocalProcesses
from compute_node.engines.postgres.server.sizing import shared_buffers_mib
from tests.support.services import require
from tests.support.waiting import TIMEOUT_S

BENCH = [sys.executable, "-m", "bench", "--scale=1", "--rounds=1", "--seconds=1"]
BENCH += ["--scripts=simple-update"]


@pytest.fixture
def disk() -> Iterator[Path]:
    """A directory on a real disk, as the bench demands; tmp_path may be in memory."""
    with TemporaryDirectory(dir="/var/tmp", prefix="boreal-test-") as directory:
        path = Path(directory)
        path.chmod(0o711)
        yield path


def processes_in(directory: Path) -> list[psutil.Process]:
    return [
        process
        for process in psutil.process_iter(["cmdline"])
        if any(str(directory) in word for word in process.info["cmdline"] or ())
    ]


def run(disk: Path, results: Path, *arguments: str) -> dict[str, Any]:
    """Run the bench, which must leave nothing; what it wrote."""
    with subprocess.Popen(
        [*BENCH, *arguments, f"--dir={disk}", f"--results={results}"],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as bench:
        try:
            output, _ = bench.communicate(timeout=3 * TIMEOUT_S)
        finally:
            bench.terminate()  # it then removes what it started; nothing if it has ended
    assert bench.returncode == 0, output
    (path,) = results.glob("*.json")
    assert processes_in(disk) == []
    assert list(disk.iterdir()) == []
    written: dict[str, Any] = json.loads(path.read_text())
    return written


def measure(disk: Path, results: Path, *arguments: str) -> list[dict[str, Any]]:
    """Run pgbench's loads; what must hold for every system is checked here."""
    written = run(disk, results, "--only=pgbench", *arguments)
    buffers_mib = shared_buffers_mib(psutil.virtual_memory().total)
    for system in written["systems"].values():  # all on the same terms
        assert system["settings"]["client_tls"] == "on"
        assert system["settings"]["shared_buffers"] in (
            f"{buffers_mib}MB",
            f"{buffers_mib / 1024:g}GB",
        )
    outcomes: list[dict[str, Any]] = written["outcomes"]
    for outcome in outcomes:
        assert outcome["tps"] > 0
        assert 0 < outcome["p50_ms"] <= outcome["p95_ms"] <= outcome["p99_ms"]
        assert outcome["wal_bytes_per_transaction"] > 100
        assert outcome["cpu_ms_per_transaction"]["backends"] > 0
    return outcomes


def copies(outcome: dict[str, Any]) -> float:
    return float(outcome["shipped_bytes_per_transaction"] / outcome["wal_bytes_per_transaction"])


@pytest.mark.long
def test_it_measures_a_lone_server(disk: Path, tmp_path: Path) -> None:
    (alone,) = measure(disk, tmp_path, "--clients=2", "--systems=stock-alone")
    assert alone["system"] == "stock-alone"
    assert alone["shipped_bytes_per_transaction"] is None


@pytest.mark.long
def test_it_measures_a_quorum(disk: Path, tmp_path: Path) -> None:
    (quorum,) = measure(disk, tmp_path, "--clients=2", "--systems=stock-quorum")
    assert copies(quorum) == pytest.approx(6, rel=0.05)
    assert quorum["cpu_ms_per_transaction"]["standby receive"] > 0


@pytest.mark.long
def test_it_measures_boreal_whole_and_in_part(disk: Path, tmp_path: Path) -> None:
    """Also without its page processes, and past its endpoint, which is no cluster of its own."""
    systems = "--systems=boreal,boreal-pages-stopped,boreal-direct"
    # The backlog comes from heartbeats, so the load must outlast several of them.
    whole, stopped, direct = measure(disk, tmp_path, "--clients=2", "--seconds=4", systems)
    assert (whole["system"], stopped["system"]) == ("boreal", "boreal-pages-stopped")
    assert direct["system"] == "boreal-direct"
    for outcome in (whole, stopped, direct):
        assert outcome["drain_s"] is not None  # what was stopped was let go on
        assert copies(outcome) == pytest.approx(6, rel=0.05)
        for kind in ("walsender", "agent", "storage log"):
            assert outcome["cpu_ms_per_transaction"][kind] > 0
    assert whole["storage"]["backlog_bytes"] >= 0
    assert whole["cpu_ms_per_transaction"]["storage pages"] > 0
    assert stopped["storage"]["backlog_bytes"] > 0


@pytest.mark.long
@pytest.mark.parametrize("engine", ["postgres", "mysql"])
def test_it_times_every_everyday_job(disk: Path, tmp_path: Path, engine: str) -> None:
    """In a second round, too, which finds what the first left."""
    timed = run(disk, tmp_path, f"--engine={engine}", "--size=0.01", "--rounds=2")["jobs"]
    assert list(timed) == [job.name for jobs in jobs_of(engine, 1).values() for job in jobs]
    for job in timed.values():
        assert len(job["boreal"]["rounds_s"]) == len(job["stock"]["rounds_s"]) == 2


@pytest.mark.long
def test_a_chosen_job_gets_its_tables_on_a_throwaway_fleet(disk: Path, tmp_path: Path) -> None:
    timed = run(disk, tmp_path, "--throwaway", "--jobs=inserts", "--size=0.01")["jobs"]
    assert list(timed) == ["inserts"]


@pytest.mark.long
@pytest.mark.parametrize(("engine", "phases"), [("postgres", 6), ("mysql", 5)])
def test_it_runs_every_sustained_phase(
    disk: Path, tmp_path: Path, engine: str, phases: int
) -> None:
    if engine == "mysql":
        require("sysbench")
    written = run(disk, tmp_path, "--only=sustained", f"--engine={engine}", "--rounds=2")
    assert written["valid"]
    assert len(written["phases"]) == phases
    for system in ("boreal", "stock"):
        found = written["phases"]["new-readers"][system]
        assert found["shipped_bytes"] > 0
        assert len(found["writes"]["by_second"]) >= 2
        assert found["lookups"]["per_s"] > 0
        assert found["lag"]["worst_ms"] > 0
    assert len(list(tmp_path.glob("*.svg"))) == 1


@pytest.mark.long
def test_a_restart_that_no_client_notices_invalidates_the_run(disk: Path, tmp_path: Path) -> None:
    arguments = ("--only=sustained", "--systems=boreal", "--phases=writes=60")
    with subprocess.Popen(
        [*BENCH, *arguments, f"--dir={disk}", f"--results={tmp_path}"],
        stderr=subprocess.PIPE,
        text=True,
    ) as bench:
        assert any("slice 2" in line for line in bench.stderr)
        (fleet,) = disk.glob("*/boreal")
        (page_process,) = psutil.Process(LocalProcesses(fleet).status("sn-1").pid).children()
        page_process.kill()
        assert "a failover or a restart" in bench.stderr.read()
    assert bench.returncode == 1
    (path,) = tmp_path.glob("*.json")
    assert not json.loads(path.read_text())["valid"]
    assert any("sn-1" in log.name for log in path.with_suffix(".logs").iterdir())
    assert processes_in(disk) == []
    assert list(disk.iterdir()) == []


@pytest.mark.long
def test_an_interrupted_run_leaves_nothing(disk: Path) -> None:
    with subprocess.Popen(
        [*BENCH, "--systems=stock-alone", f"--dir={disk}"],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as bench:
        wait_until(
            lambda: any(
                "checkpoint_timeout=1d" in each.info["cmdline"] for each in processes_in(disk)
            ),
            timeout_s=TIMEOUT_S,
            otherwise=lambda: ProcessFailed("no server was started"),
        )
        bench.send_signal(signal.SIGTERM)
        _, stderr = bench.communicate(timeout=TIMEOUT_S)
    assert bench.returncode == 1
    assert "interrupted" in stderr
    assert processes_in(disk) == []
    assert list(disk.iterdir()) == []
