"""Goal: a process that ends for good is named, and one that is replaced is not.

Method: hand-made snapshots, one each second, with the fault at 2 s. And one real process group.
"""

import socket
import sys

import pytest

from lab import verdicts
from lab.checkers.lost_processes import ProcessInfo, Snapshot, find_lost, is_complete, with_lost
from lab.process_group import SHELL, ProcessGroup
from lab.process_watch import ProcessWatch
from lab.redaction import Redactor
from lab.result import VerdictStatus
from tests.support.waiting import until

_WEB = (1, "web", 0, 99)


def _snapshots(*lives, connected=True):
    """Each life is a pid, a command, and the first and last second of the process."""
    return [
        Snapshot(
            at_s=at_s,
            processes=[
                ProcessInfo(pid=pid, command=command, is_connected=connected)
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


@pytest.mark.parametrize(("command", "connected"), [("worker", False), ("web", True)])
def test_any_other_lost_process_gives_a_warning(command, connected):
    verdict = _verdict(_snapshots(_WEB, (2, command, 0, 3), connected=connected))
    assert verdict.holds is VerdictStatus.PASSED
    assert verdict.evidence == (f"warning: a process has ended for good: `{command}`, pid 2",)


def test_the_watch_finds_orphans_other_sessions_and_connections(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server, (tmp_path / "log").open("wb") as log:
        port = server.getsockname()[1]
        client = f"import socket; socket.create_connection(('127.0.0.1', {port})).recv(1)"
        script = '(sleep 601 &); setsid "$0" -c "$1" & wait'
        with (
            ProcessGroup((*SHELL, script, sys.executable, client), log) as group,
            server.accept()[0],
        ):
            watch = ProcessWatch(group.id, port, Redactor())

            def commands():
                watch.take_snapshot()
                return {x.command: x.is_connected for x in watch.snapshots(0)[-1].processes}

            until(lambda: "sleep 601" in commands(), "the orphan")
            assert [command for command, connected in commands().items() if connected] == [
                f"{sys.executable} -c {client}"
            ]
