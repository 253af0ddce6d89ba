"""Goal: an experiment injects its faults, reports them, and leaves the cluster healthy.

Method: `boreal experiment` on a real cluster: completed, interrupted and killed.
"""

from __future__ import annotations

import json
import re
import signal
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from boreal.local.process_record import ProcessState
from boreal.local.processes import LocalProcesses
from boreal.rpc.via import VARIABLE
from lab.results.history import CLONE, END, WATCH, from_lines
from tests.e2e.local import LocalCluster
from tests.e2e.verifying import verify
from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S, until

READERS = 1

_FROZEN = """\
description: A storage node hangs for longer than anybody waits.
duration: 10min
workloads:
  ledger: {clients: 1, rate: 10}
faults:
  - {at: 0s, for: 10min, freeze: sn-1}
expectations:
  - nothing-lost
"""
_CHAOS = """\
cluster: {readers: 1}
duration: 9s
workloads:
  ledger: {clients: 2, rate: 60, options: {watch-instances: true}}
faults:
  - {at: 0s, for: 9s, kill: storage-node}
  - {at: 1s, clone: cluster}
  - {at: 2s, kill-server: db-1}
  - {at: 3s, kill-backend: db-2}
  - {at: 4s, for: 1s, kill: control}
  - {at: 4s, for: 3s, freeze: storage-node}
expectations:
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - pages-agree
  - enough-happened: 20
"""
_CUT_OFF = """\
duration: 10s
workloads:
  ledger: {clients: 2, rate: 100}
faults:
  - {at: 1s, for: 6s, cut-off: writer}
expectations:
  - nothing-lost
  - one-writer
"""


def _experiment(*arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [BOREAL, "experiment", *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        # A shell starts background jobs with SIGINT ignored, and children inherit that.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    )


def _outcome(running: subprocess.Popen[str]) -> tuple[int, str]:
    output, _ = running.communicate(timeout=TIMEOUT_S)
    return running.returncode, output


def assert_writer_replaced(cluster: LocalCluster, page: Path, former: str) -> None:
    """Check the report of a run with seed 3 whose only fault hit the writer `former`."""
    assert page.read_text().startswith("<!doctype html>")
    result = json.loads(page.with_suffix(".json").read_text())
    assert result["seed"] == 3
    assert [fault["hit"] for fault in result["faults"]] == [[former]]
    assert {verdict["holds"] for verdict in result["verdicts"]} == {"passed"}
    titles = {span["title"] for span in result["roles"][former]}
    assert "writer" in titles
    assert page.with_suffix(".history.jsonl").stat().st_size
    assert cluster.writer_name() != former


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_writer_dies_under_load(cluster: LocalCluster, tmp_path: Path) -> None:
    page = tmp_path / "writer.html"
    former = cluster.writer_name()
    options = (f"--data-dir={cluster.directory}", f"--report={page}")
    code, output = _outcome(_experiment("run", "writer-killed", "--seed=3", *options))
    assert code == 0, output
    assert_writer_replaced(cluster, page, former)


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_overlapping_faults_and_a_clone(cluster: LocalCluster, tmp_path: Path) -> None:
    file, page = tmp_path / "chaos.yaml", tmp_path / "chaos.html"
    file.write_text(_CHAOS)
    options = (f"--data-dir={cluster.directory}", f"--report={page}")
    code, output = _outcome(_experiment("run", str(file), *options))
    assert code == 0, output
    with page.with_suffix(".history.jsonl").open() as lines:
        markers = Counter(each.marker for each in from_lines(lines))
    assert (markers[CLONE], markers[END]) == (2, 3)
    assert markers[WATCH]
    assert "lab-" not in cluster.boreal("clusters")


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_writer_is_cut_off_and_the_proxy_is_removed(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    file, page = tmp_path / "cut.yaml", tmp_path / "cut.html"
    file.write_text(_CUT_OFF)
    former = cluster.writer_name()
    options = (f"--data-dir={cluster.directory}", f"--report={page}")
    code, output = _outcome(_experiment("run", str(file), "--seed=3", *options))
    assert code == 0, output
    (fault,) = json.loads(page.with_suffix(".json").read_text())["faults"]
    assert fault["title"] == "cut-off writer"
    assert_writer_replaced(cluster, page, former)
    processes = LocalProcesses(cluster.directory)
    assert "network" not in processes.names()
    for name in processes.names():
        environment = Path(f"/proc/{processes.status(name).pid}/environ").read_bytes()
        assert VARIABLE.encode() not in environment


@pytest.mark.long
def test_flipped_bits_are_real_and_are_repaired(cluster: LocalCluster, tmp_path: Path) -> None:
    file = tmp_path / "bits.yaml"
    file.write_text(_FROZEN.replace("freeze", "flipped-bits"))
    place = f"--data-dir={cluster.directory}"
    with _experiment("run", str(file), place) as running:
        try:
            assert any("flipped-bits sn-1" in line for line in running.stdout or ())
        finally:
            running.kill()
    cluster.boreal("kill", "sn-1")
    code, text = verify(cluster, "--offline", "sn-1")
    assert code == 1, text
    assert re.search(r"^[1-9]\d* damage", text, re.MULTILINE), text
    assert _outcome(_experiment("undo", place)) == (0, "sn-1 is restored\n")
    cluster.boreal("kill", "sn-1")
    cluster.boreal("verify", "--offline", "sn-1")
    cluster.boreal("restart", "sn-1")


@pytest.mark.parametrize(
    "number", [pytest.param(signal.SIGINT, marks=pytest.mark.long), signal.SIGKILL]
)
def test_a_fault_is_undone_whatever_ends_the_runner(
    cluster: LocalCluster, tmp_path: Path, number: signal.Signals
) -> None:
    file = tmp_path / "frozen.yaml"
    file.write_text(_FROZEN)
    place = f"--data-dir={cluster.directory}"
    running = _experiment("run", str(file), place)
    _await_state(cluster, ProcessState.PAUSED, running)
    running.send_signal(number)
    code, output = _outcome(running)
    assert code == (130 if number is signal.SIGINT else -number), output
    if number is signal.SIGKILL:
        assert _outcome(_experiment("undo", place))[0] == 0
    _await_state(cluster, ProcessState.RUNNING)


def _await_state(
    cluster: LocalCluster, state: ProcessState, running: subprocess.Popen[str] | None = None
) -> None:
    def reached() -> bool:
        assert running is None or running.poll() is None, running.communicate()[0]
        return LocalProcesses(cluster.directory).status("sn-1").state is state

    until(reached, f"sn-1 to be {state.value}")
