"""Goal: what the fork server starts is as if it had been executed; without it all goes on as usual.

Method: the server beside a process of its own, as the control plane has it, and real programs.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.local import fork_server
from boreal.local.process_tree import exists
from boreal.local.processes import LocalProcesses
from boreal_launcher import AS_MODULE
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S

_PARENT = """
import sys
from pathlib import Path
from boreal.errors import ProcessFailed
from boreal.local import fork_server
fork_server.begin(Path(sys.argv[1]))
sys.stdin.read()
"""


def _wait(condition: Callable[[], bool]) -> None:
    wait_until(condition, timeout_s=TIMEOUT_S, otherwise=lambda: AssertionError("in vain"))


@pytest.fixture
def tmp_path(tmp_path: Path) -> Path:
    """A directory whose path is too long for the address of a Unix socket."""
    (tmp_path / ("x" * 108)).mkdir()
    return tmp_path / ("x" * 108)


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[LocalProcesses]:
    (tmp_path / "run").mkdir()
    local = LocalProcesses(tmp_path)
    yield local
    local.stop(*local.names(), timeout_s=0.5)


@pytest.fixture
def server(tmp_path: Path, processes: LocalProcesses) -> Iterator[psutil.Process]:
    with subprocess.Popen(
        [sys.executable, "-P", "-c", _PARENT, str(tmp_path)], stdin=subprocess.PIPE
    ) as parent:
        _wait(lambda: fork_server.is_there(tmp_path))
        yield psutil.Process(parent.pid).children()[0]
        parent.kill()


@pytest.fixture
def command() -> tuple[str, ...]:
    """A program that runs until it is stopped."""
    writer, reader = free_ports(2)
    ports = (f"--writer-port={writer}", f"--reader-port={reader}", "--control=127.0.0.1:1")
    return (*AS_MODULE, "control_plane.endpoints", "--insecure", *ports)


def _was_executed(pid: int, command: Sequence[str]) -> bool:
    """A fork has the same arguments, but its title shortens the interpreter's path."""
    process = psutil.Process(pid)
    _wait(lambda: [word for word in process.cmdline()[1:] if word] == [*command[1:]])
    return process.cmdline()[0] == sys.executable


def test_a_fork_is_as_if_executed(
    processes: LocalProcesses, server: psutil.Process, command: tuple[str, ...], tmp_path: Path
) -> None:
    process = psutil.Process(processes.start("endpoints", command))
    assert not _was_executed(process.pid, command)
    _wait(lambda: any("endpoints serve" in line for line in processes.last_lines("endpoints")))
    assert process.cwd() == str(tmp_path)
    assert os.getsid(process.pid) == process.pid
    assert process not in server.children(recursive=True)
    assert processes.status("endpoints").pid == process.pid
    server.kill()
    processes.stop("endpoints")
    assert not exists(process)
    assert "Traceback" not in processes.log_path("endpoints").read_text()


def test_a_fork_has_the_variables_of_who_asked(
    processes: LocalProcesses, server: psutil.Process, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "50")
    with suppress(ProcessFailed):  # it may have ended by then
        processes.start("sn-1", (*AS_MODULE, "storage_node", "--help"))
    _wait(lambda: any("--help" in line for line in processes.last_lines("sn-1")))
    assert max(map(len, processes.last_lines("sn-1", 1000))) <= 50


@pytest.mark.parametrize("what", [signal.SIGSTOP, signal.SIGKILL])
@pytest.mark.long
def test_without_a_server_programs_are_executed(
    what: signal.Signals,
    processes: LocalProcesses,
    server: psutil.Process,
    command: tuple[str, ...],
) -> None:
    server.send_signal(what)
    assert _was_executed(processes.start("endpoints", command), command)


def test_what_the_interpreter_reads_at_its_start_needs_an_execution(
    processes: LocalProcesses,
    server: psutil.Process,
    command: tuple[str, ...],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PYTHONDEVMODE", "1")
    assert _was_executed(processes.start("endpoints", command), command)


def test_a_server_from_before_an_update_is_not_used(tmp_path: Path) -> None:
    source = tmp_path / "module.py"
    source.write_text("")
    versions = {str(source): source.stat().st_mtime_ns}
    assert fork_server._is_current(versions)
    os.utime(source, ns=(0, 1))
    assert not fork_server._is_current(versions)
    source.unlink()
    assert not fork_server._is_current(versions)


def test_it_ends_with_its_parent(server: psutil.Process, tmp_path: Path) -> None:
    parent = server.parent()
    assert parent is not None
    parent.kill()
    _wait(lambda: not exists(server))
    assert not fork_server.is_there(tmp_path)
