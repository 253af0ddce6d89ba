"""Goal: a process that ends for good is named, and one that is replaced is not.

Method: hand-made snapshots, one each second, with the fault at 2 s. And one real process group.
"""

import signal
import socket
import sys
from pathlib import Path

import psutil
import pytest

from lab.application.process_group import SHELL, ProcessGroup
from lab.application.process_watch import ProcessWatch
from lab.checkers.lost_processes import ProcessInfo, Snapshot, find_lost, is_complete, with_lost
from lab.results import verdicts
from lab.results.redaction import Redactor
from lab.results.result import VerdictStatus
from tests.support.waiting import TIMEOUT_S, until

_WEB = (1, "web", 0, 99)


def _snapshots(*lives, connected=True, codes=None):
    """Each life is a pid, a command, and the first and last second of the process."""
    return [
        Snapshot(
            at_s=at_s,
            output=f"line {at_s}",
            processes=[
                ProcessInfo(
                    pid=pid,
                    command=command,
                    is_connected=connected,
                    exit_code=(codes or {}).get(pid),
                )
                for pid, command, first_s, last_s in lives
                if first_s <= at_s <= last_s
            ],
        )
        for at_s in range(12)
    ]


def _verdict(snapshots):
    return with_lost(verdicts.application_verdict(""), find_lost(snapshots, 2))


@pytest.mark.parametrize(
    "lives",
    [
        [(2, "worker-1", 0, 3), (3, "worker-2", 6, 99)],
        [(pid, "worker", 2 * pid - 4, 2 * pid - 3) for pid in range(2, 9)],
        [(2, "worker [0 of 5 busy]", 0, 5), (2, "worker, stopping", 6, 99)],
        [(2, "migrate", 0, 0)],
        [(2, "report", 4, 7)],
    ],
    ids=["restarted", "recycled", "retitled", "short", "later"],
)
def test_processes_that_come_and_go_pass(lives):
    snapshots = _snapshots(_WEB, *lives)
    assert _verdict(snapshots) == verdicts.application_verdict("")
    assert is_complete(snapshots, 2)


@pytest.mark.parametrize("last_s", [1, 3])
def test_the_last_worker_fails_the_run_if_it_used_the_database(last_s):
    snapshots = _snapshots(_WEB, (2, "worker", 0, last_s))
    assert not is_complete(snapshots, 2)
    assert _verdict(snapshots).holds is VerdictStatus.FAILED
    assert "`worker`, pid 2" in _verdict(snapshots).summary
    assert _verdict(snapshots).evidence[-1] == f"  line {last_s + 1}"


@pytest.mark.parametrize(("command", "connected"), [("worker", False), ("web", True)])
def test_any_other_lost_process_gives_a_warning(command, connected):
    verdict = _verdict(_snapshots(_WEB, (2, command, 0, 3), connected=connected))
    assert verdict.holds is VerdictStatus.PASSED
    assert verdict.evidence == (f"warning: a process has ended for good: `{command}`, pid 2",)


@pytest.mark.parametrize(
    ("codes", "passes"),
    [({2: 1, 3: 0}, True), ({2: 0, 3: -15}, True), ({2: 0, 3: 1}, False), ({2: 0, 3: -9}, False)],
)
def test_a_job_counts_by_the_end_of_its_last_turn(codes, passes):
    snapshots = _snapshots(_WEB, (2, "job", 0, 3), (3, "job", 5, 6), codes=codes)
    assert (_verdict(snapshots) == verdicts.application_verdict("")) is passes
    assert is_complete(snapshots, 2) is passes


def test_the_watch_learns_exit_codes_and_passes_signals_on(tmp_path):
    script = """sh -c 'trap "exit 3" USR1; touch "$0"; while :; do sleep 0.1; done' "$0"; :"""
    ready = tmp_path / "ready"
    with (tmp_path / "log").open("wb") as log, ProcessGroup((*SHELL, script, ready), log) as group:
        watch = ProcessWatch(group.id, {1}, Redactor())
        until(ready.exists, "the trap")
        watch.take_snapshot()
        (job,) = psutil.Process(group.process.pid).children()
        status = Path(f"/proc/{job.pid}/status")
        until(lambda: "TracerPid:\t0\n" not in status.read_text(), "the tracer")
        job.send_signal(signal.SIGUSR1)
        until(lambda: 3 in {x.exit_code for x in watch.snapshots(0)[0].processes}, "the exit code")
        assert group.process.wait(TIMEOUT_S) == 0


def test_the_watch_finds_orphans_other_sessions_and_connections(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server, (tmp_path / "log").open("wb") as log:
        port = server.getsockname()[1]
        client = f"import socket; socket.create_connection(('127.0.0.1', {port})).recv(1)"
        script = '(sleep 601 &); setsid "$0" -c "$1" & wait'
        with (
            ProcessGroup((*SHELL, script, sys.executable, client), log) as group,
            server.accept()[0],
        ):
            watch = ProcessWatch(group.id, {port}, Redactor())

            def commands():
                watch.take_snapshot()
                return {x.command: x.is_connected for x in watch.snapshots(0)[-1].processes}

            until(lambda: "sleep 601" in commands(), "the orphan")
            assert [command for command, connected in commands().items() if connected] == [
                f"{sys.executable} -c {client}"
            ]
