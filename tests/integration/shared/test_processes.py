"""LocalProcesses starts, finds and signals exactly its own processes.

Method: real processes with real children; their life and death is looked up in the kernel.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage, ProcessFailed
from boreal.local import detach, running_release
from boreal.local.ports import free_ports, is_free
from boreal.local.process_record import Record, kernel_state
from boreal.local.process_tree import exists
from boreal.local.processes import LocalProcesses, ProcessState
from tests.support.waiting import TIMEOUT_S, until

PYTHON = (sys.executable, "-S", "-c")
SLEEPER = (*PYTHON, "import time; print('ready', flush=True); time.sleep(60)")
STUBBORN = (
    *PYTHON,
    """
import signal, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
print('ready', flush=True)
time.sleep(60)
""",
)
# The state of a killed process for a moment: its main thread is a zombie, and its files are open.
WITHOUT_MAIN_THREAD = (
    *PYTHON,
    """
import ctypes, socket, sys, threading, time
listener = socket.create_server(('127.0.0.1', int(sys.argv[1])))
threading.Thread(target=time.sleep, args=[60]).start()
ctypes.CDLL(None).pthread_exit(None)
""",
)
# A process, its child and its grandchild, each in a session of its own.
FAMILY = (
    *PYTHON,
    """
import subprocess, sys, time
generations = int(sys.argv[1])
if generations:
    subprocess.Popen([*sys.orig_argv[:-1], str(generations - 1)], start_new_session=True)
time.sleep(60)
""",
    "2",
)


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[LocalProcesses]:
    local = LocalProcesses(tmp_path)
    yield local
    local.stop(*local.names(), timeout_s=0.5)


def await_ready(processes: LocalProcesses, name: str) -> None:
    wait_until(
        lambda: "ready" in processes.last_lines(name),
        timeout_s=TIMEOUT_S,
        otherwise=lambda: AssertionError(f"{name} is not ready"),
    )


def await_family(pid: int) -> list[psutil.Process]:
    """The process, its child and its grandchild."""
    root = psutil.Process(pid)
    wait_until(
        lambda: len(root.children(recursive=True)) == 2,
        timeout_s=TIMEOUT_S,
        otherwise=lambda: AssertionError("the family is not complete"),
    )
    return [root, *root.children(recursive=True)]


def test_start_is_detached_and_idempotent(processes: LocalProcesses, tmp_path: Path) -> None:
    pid = processes.start("a", SLEEPER)
    await_ready(processes, "a")
    started = psutil.Process(pid)
    assert os.getsid(pid) == pid
    assert os.getpid() not in [parent.pid for parent in started.parents()]
    assert started.cwd() == str(tmp_path)
    assert Path(f"/proc/{pid}/fd/0").readlink() == Path("/dev/null")
    assert processes.start("a", SLEEPER) == pid
    assert processes.status("a").state is ProcessState.RUNNING


def test_a_record_has_the_start_time_that_earlier_releases_wrote(
    processes: LocalProcesses, tmp_path: Path
) -> None:
    pid = processes.start("a", SLEEPER)
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    started = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    record = Record(pid=pid, birth=f"{boot_id}:{started}", command=SLEEPER, wanted=True)
    assert record.lives
    assert Record.from_json((tmp_path / "run" / "a.json").read_text()) == record


def test_stop_is_clean_and_idempotent(processes: LocalProcesses) -> None:
    pid = processes.start("a", SLEEPER)
    assert processes.stop("a", "never-started") == []
    assert not psutil.pid_exists(pid) or not exists(psutil.Process(pid))
    assert processes.status("a").state is ProcessState.STOPPED
    assert processes.stop("a") == []
    assert processes.names() == []


def test_stop_takes_the_children_along(processes: LocalProcesses) -> None:
    family = await_family(processes.start("a", FAMILY))
    # The grandchild is in a session of its own and gets no signal from anyone else.
    processes.stop("a", timeout_s=0.3)
    assert not any(map(exists, family))


def test_stop_kills_what_does_not_listen(processes: LocalProcesses) -> None:
    processes.start("a", STUBBORN)
    await_ready(processes, "a")
    assert processes.stop("a", timeout_s=0.2) == ["a"]
    assert processes.status("a").state is ProcessState.STOPPED


def test_several_clusters_stop_together(processes: LocalProcesses, tmp_path: Path) -> None:
    (tmp_path / "clone").mkdir()
    clone = LocalProcesses(tmp_path / "clone")
    for cluster, command in ((processes, SLEEPER), (clone, STUBBORN)):
        cluster.start("a", command)
        await_ready(cluster, "a")
    killed = LocalProcesses.stop_together({processes: ["a"], clone: ["a"]}, timeout_s=1)
    assert killed == {processes: [], clone: ["a"]}
    assert processes.names() == clone.names() == []


def test_discard_leaves_no_process_record_or_shared_memory(processes: LocalProcesses) -> None:
    def segments() -> set[int]:
        rows = Path("/proc/sysvipc/shm").read_text().splitlines()[1:]
        return {int(row.split()[4]) for row in rows}

    with_segment = f"import ctypes; ctypes.CDLL(None).shmget(0, 56, 0o600)\n{STUBBORN[-1]}"
    creator = processes.start("a", (*PYTHON, with_segment))
    family = await_family(processes.start("b", FAMILY))
    await_ready(processes, "a")
    assert creator in segments()
    processes.discard("a", "b", "never-started")
    assert not any(map(exists, family))
    assert creator not in segments()
    assert processes.names() == []


def test_kill_leaves_nothing_of_the_tree(processes: LocalProcesses) -> None:
    family = await_family(processes.start("a", FAMILY))
    processes.kill("a")
    assert not any(map(exists, family))
    assert processes.status("a").state is ProcessState.DEAD
    with pytest.raises(BadUsage, match=r"boreal restart --data-dir \S+ a"):
        processes.kill("a")


def test_pause_and_resume_reach_the_whole_tree(processes: LocalProcesses) -> None:
    family = await_family(processes.start("a", FAMILY))
    assert processes.pause("a") == 3
    assert {each.status() for each in family} == {psutil.STATUS_STOPPED}
    assert processes.status("a").state is ProcessState.PAUSED
    assert processes.resume("a") == 3
    assert processes.status("a").state is ProcessState.RUNNING
    processes.pause("a")
    processes.stop("a")
    assert not any(map(exists, family))


def test_a_recycled_pid_is_not_ours(processes: LocalProcesses, tmp_path: Path) -> None:
    with subprocess.Popen(SLEEPER, stdout=subprocess.DEVNULL) as stranger:
        try:
            # Start times are in clock ticks, and a pid is never recycled within one.
            next_tick = time.monotonic() + 1 / os.sysconf("SC_CLK_TCK")
            until(lambda: time.monotonic() > next_tick, "the next clock tick")
            processes.start("a", SLEEPER)
            path = tmp_path / "run" / "a.json"
            record = json.loads(path.read_text())
            processes.kill("a")
            # As if the kernel had given our pid to somebody else since.
            path.write_text(json.dumps(record | {"pid": stranger.pid}))
            assert processes.status("a").state is ProcessState.DEAD
            with pytest.raises(BadUsage):
                processes.kill("a")
            processes.stop("a")
            assert stranger.poll() is None
        finally:
            stranger.kill()


@pytest.mark.parametrize("content", ["", "{", "[]", '{"pid": "x"}', '{"pid": 1}'])
def test_a_broken_record_heals(processes: LocalProcesses, tmp_path: Path, content: str) -> None:
    (tmp_path / "run").mkdir()
    (tmp_path / "run" / "a.json").write_text(content)
    assert processes.status("a").state is ProcessState.STOPPED
    processes.stop("a")
    processes.start("a", SLEEPER)
    assert processes.status("a").alive


def test_revive_starts_only_what_died(processes: LocalProcesses) -> None:
    assert processes.revive("a") is None
    first = processes.start("a", SLEEPER)
    assert processes.revive("a") is None
    processes.kill("a")
    second = processes.revive("a")
    assert second not in {None, first}
    wait_until(
        lambda: psutil.Process(second).cmdline() == list(SLEEPER),
        timeout_s=TIMEOUT_S,
        otherwise=lambda: AssertionError("it is another program"),
    )
    processes.stop("a")
    assert processes.revive("a") is None


def test_a_process_lives_until_its_last_thread_ends(processes: LocalProcesses) -> None:
    (port,) = free_ports(1)
    pid = processes.start("a", (*WITHOUT_MAIN_THREAD, str(port)))
    until(lambda: kernel_state(pid) == "Z", "the main thread to end")
    assert not is_free(port)
    assert processes.revive("a") is None
    assert processes.kill("a") == pid
    assert is_free(port)
    assert processes.status("a").state is ProcessState.DEAD


def test_restart_replaces(processes: LocalProcesses) -> None:
    first = processes.start("a", SLEEPER)
    second = processes.restart("a", SLEEPER)
    assert second != first
    assert processes.status("a").pid == second


def test_what_cannot_start_says_why(processes: LocalProcesses) -> None:
    processes.log_path("a").parent.mkdir()
    processes.log_path("a").write_text("an older line\n")
    with suppress(ProcessFailed):  # or it dies only after we looked
        processes.start("a", ("/no/such/program",))
    wait_until(
        lambda: not processes.status("a").alive,
        timeout_s=TIMEOUT_S,
        otherwise=lambda: AssertionError("still alive"),
    )
    failure = processes.failure("a", "ended")
    assert "a ended" in failure.message
    assert "No such file" in failure.message
    assert str(processes.log_path("a")) in failure.message


def test_last_lines_are_the_last(processes: LocalProcesses) -> None:
    assert processes.last_lines("a") == []
    processes.log_path("a").parent.mkdir()
    processes.log_path("a").write_bytes(b"".join(b"%d\xff\n" % n for n in range(100)))
    assert [line[:2] for line in processes.last_lines("a", 3)] == ["97", "98", "99"]


def test_one_command_at_a_time(processes: LocalProcesses, tmp_path: Path) -> None:
    with (
        processes.one_command_at_a_time(),
        pytest.raises(BadUsage, match=f"pid {os.getpid()}"),
        LocalProcesses(tmp_path).one_command_at_a_time(),
    ):
        pytest.fail("two commands at once")
    with LocalProcesses(tmp_path).one_command_at_a_time():
        pass


def test_concurrent_starts_start_one(processes: LocalProcesses, tmp_path: Path) -> None:
    pids: list[int] = []
    threads = [
        threading.Thread(target=lambda: pids.append(LocalProcesses(tmp_path).start("a", SLEEPER)))
        for _ in range(4)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(pids) == 4
    assert len(set(pids)) == 1


@pytest.fixture
def full_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    def write(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("boreal.local.processes.write_atomic", write)


def test_a_full_disk_keeps_nothing_running(
    processes: LocalProcesses, request: pytest.FixtureRequest
) -> None:
    process = psutil.Process(processes.start("a", SLEEPER))
    request.getfixturevalue("full_disk")
    assert processes.stop("a") == []
    assert not exists(process)
    assert processes.names() == []


@pytest.mark.usefixtures("full_disk")
def test_what_cannot_be_noted_is_not_left_running(processes: LocalProcesses) -> None:
    with pytest.raises(ProcessFailed, match="No space left"):
        processes.start("a", SLEEPER)
    mine = [one for one in psutil.process_iter(["cmdline"]) if one.info["cmdline"] == [*SLEEPER]]
    assert mine == []


def test_a_start_that_was_killed_leaves_nothing_unknown(tmp_path: Path) -> None:
    """The starter is killed at every stage of a start; `stop` finds what it left, if anything."""
    starter = (
        "import sys; from pathlib import Path; from boreal.local.processes import LocalProcesses\n"
        "print('begins', flush=True)\n"
        f"LocalProcesses(Path(sys.argv[1])).start('a', {SLEEPER!r})"
    )
    processes = LocalProcesses(tmp_path)
    for delay_s in (0.0, 0.005, 0.01, 0.02, 0.04, 0.08):
        with subprocess.Popen(
            [sys.executable, "-c", starter, str(tmp_path)], stdout=subprocess.PIPE
        ) as starting:
            assert starting.stdout is not None
            starting.stdout.readline()
            time.sleep(delay_s)  # not for luck: each delay is another moment of the start
            starting.kill()
        processes.stop(*processes.names())
        assert processes.names() == []
        assert processes.strays(lambda words: [*words] == [*SLEEPER]) == []


def test_who_gets_the_lock_finds_the_record_complete(
    processes: LocalProcesses, tmp_path: Path
) -> None:
    """A start whose starter is gone already: only detach.py is left, and it holds the lock."""
    (tmp_path / "run").mkdir()
    (tmp_path / "logs").mkdir()
    record = tmp_path / "run" / "a.json"
    record.write_text(Record(command=SLEEPER, wanted=True).to_json())
    assert processes.status("a").state is ProcessState.DEAD
    with (tmp_path / "run" / "a.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        rest = f'"command": {json.dumps(SLEEPER)}, "wanted": true'
        words = (str(lock.fileno()), str(record), rest, str(processes.log_path("a")), *SLEEPER)
        helper = subprocess.Popen(
            [sys.executable, "-I", "-S", str(Path(detach.__file__)), *words],
            pass_fds=[lock.fileno()],
            stdout=subprocess.DEVNULL,
        )
    assert processes.start("a", SLEEPER) == processes.status("a").pid
    assert helper.wait() == 0
    assert len(processes.strays(lambda words: [*words] == [*SLEEPER])) == 0
    processes.stop("a")


def test_what_runs_in_a_deleted_directory_is_found(
    processes: LocalProcesses, tmp_path: Path
) -> None:
    process = psutil.Process(processes.start("a", SLEEPER))
    await_ready(processes, "a")
    shutil.rmtree(tmp_path)
    strays = processes.strays(lambda words: [*words] == [*SLEEPER])
    assert strays == [process]
    processes.end(strays)
    assert not exists(process)


def test_who_waits_for_another_command_says_so(processes: LocalProcesses, tmp_path: Path) -> None:
    told = threading.Event()
    waits = LocalProcesses(tmp_path, lambda _: told.set())
    with processes._changing("a"):
        starting = threading.Thread(target=waits.start, args=("a", SLEEPER))
        starting.start()
        assert told.wait(60)
        assert not processes.status("a").alive
    starting.join()
    assert processes.status("a").alive


@pytest.mark.parametrize("release", [{}, {"release": "99.0.0"}], ids=["unnamed", "later"])
def test_a_fleet_of_another_release_is_refused_while_it_runs(processes, tmp_path, release):
    processes.start("control", SLEEPER)
    running_release.check(tmp_path)
    path = tmp_path / "run" / "control.json"
    record = json.loads(path.read_text())
    del record["release"]
    path.write_text(json.dumps(record | release))
    with pytest.raises(BadUsage, match=r"another release.*boreal up"):
        running_release.check(tmp_path)
    processes.stop("control")
    running_release.check(tmp_path)
