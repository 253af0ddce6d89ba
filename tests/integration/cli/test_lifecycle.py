"""A cluster's directory and its processes come and go together, whoever interrupts.

Method: the command itself in a process of its own, with real signals; a control plane that never
answers keeps a start waiting.
"""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.command_lines import command_line, is_command_line
from boreal.local.data_dir import delete_files
from boreal.local.fleet import MASTER_KEY
from boreal.local.process_tree import exists
from boreal.local.processes import LocalProcesses
from boreal.operations.lifecycle import delete, take_down
from tests.support.cli.kit import boreal
from tests.support.waiting import TIMEOUT_S, until

BOREAL = (sys.executable, "-m", "boreal_cli.main")


def of_cluster(directory: Path) -> list[psutil.Process]:
    """Whatever was started for it and lives."""
    words = f"--data-dir={directory}/"
    return [
        process
        for process in psutil.process_iter(["cmdline"])
        if any(word.startswith(words) for word in process.info["cmdline"] or ())
    ]


def begun(directory: Path) -> subprocess.Popen[bytes]:
    """An `up` that has started the fleet's own processes."""
    # What a shell runs in the background ignores SIGINT, and so would this.
    heeded = ("env", "--default-signal=INT")
    starting = subprocess.Popen(
        [*heeded, *BOREAL, "up", f"--data-dir={directory}"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert starting.stdout is not None
    assert b"started control, endpoints, sn-1 to sn-6" in starting.stdout.readline()
    return starting


@pytest.mark.usefixtures("config")
def test_an_interrupted_up_stops_what_it_started(directory: Path) -> None:
    starting = begun(directory)
    starting.send_signal(signal.SIGSTOP)  # or it would be done before we have looked
    until(lambda: len(of_cluster(directory)) >= 8, "the processes to have their command lines")
    starting.send_signal(signal.SIGINT)
    starting.send_signal(signal.SIGCONT)
    _, said = starting.communicate()
    assert starting.returncode == 130
    assert b"processes were stopped" in said
    assert b"Aborted" not in said
    assert LocalProcesses(directory).names() == []
    assert of_cluster(directory) == []


def test_a_killed_up_leaves_nothing_that_down_does_not_find(
    config: cluster.ClusterConfig, directory: Path
) -> None:
    with subprocess.Popen([*BOREAL, "up", f"--data-dir={directory}"]) as starting:
        record = directory / "run" / "sn-1.json"
        wait_until(record.exists, timeout_s=TIMEOUT_S, otherwise=AssertionError)
        starting.kill()
    assert boreal(directory, "down").exit_code == 0
    assert of_cluster(directory) == []


def test_what_runs_on_without_its_directory_is_stopped(
    config: cluster.ClusterConfig, directory: Path
) -> None:
    (directory / "sn-1").mkdir()
    processes = LocalProcesses(directory)
    process = psutil.Process(processes.start("sn-1", command_line(config, "sn-1")))
    # Until its exec the process is detach.py, whose arguments also name the program.
    until(lambda: is_command_line(process.cmdline()), "the process to become the storage node")
    processes.pause("sn-1")  # or it would write on
    shutil.rmtree(directory)
    result = boreal(directory, "down")
    directory.mkdir()  # the fixture's to remove
    assert result.exit_code == 0
    assert f"pid {process.pid}" in result.output
    assert not exists(process)


def test_up_leaves_a_folder_of_other_things_alone(directory: Path) -> None:
    (directory / "letter.txt").write_text("Dear")
    result = boreal(directory, "up")
    assert result.exit_code == 2
    assert "letter.txt" in result.output
    (directory / "letter.txt").unlink()
    (directory / "sn-1").mkdir()
    assert "cluster.json is missing" in boreal(directory, "up").output
    assert [path.name for path in directory.iterdir()] == ["sn-1"]


def test_delete_asks_and_removes_what_is_boreals(
    config: cluster.ClusterConfig, directory: Path
) -> None:
    processes = LocalProcesses(directory)
    process = psutil.Process(processes.start("sn-1", ("sleep", "600")))
    (directory / "sn-1").mkdir()
    (directory / "letter.txt").write_text("Dear")
    unanswered = boreal(directory, "delete")
    assert unanswered.exit_code == 2
    assert "--yes" in unanswered.output
    assert exists(process)
    assert boreal(directory, "delete", "--yes").exit_code == 0
    assert not exists(process)
    assert [path.name for path in directory.iterdir()] == ["letter.txt"]
    again = boreal(directory, "delete", "--yes")
    assert again.exit_code == 2
    assert "there is no cluster" in again.output


def test_delete_removes_the_directory(config: cluster.ClusterConfig, directory: Path) -> None:
    (directory / MASTER_KEY).write_text("5a" * 32)
    (directory / "aws").mkdir()
    assert delete(directory) == []
    assert not directory.exists()
    directory.mkdir()
    with pytest.raises(BadUsage, match="there is no cluster"):
        delete(directory)


def test_a_delete_that_was_interrupted_is_repeated(
    config: cluster.ClusterConfig, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (directory / "sn-1").mkdir()

    def interrupted(path: Path) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr("shutil.rmtree", interrupted)
        with pytest.raises(KeyboardInterrupt):
            delete_files(directory)
    assert json.loads((directory / "cluster.json").read_text())
    assert delete(directory) == []
    directory.mkdir()


def test_down_without_a_cluster_file_still_stops_what_is_recorded(
    config: cluster.ClusterConfig, directory: Path
) -> None:
    config.with_fleet(insecure=True).save()
    process = psutil.Process(LocalProcesses(directory).start("sn-1", ("sleep", "600")))
    (directory / "cluster.json").unlink()
    assert take_down(directory)
    assert not exists(process)
