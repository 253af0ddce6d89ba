"""Goal: the supervisor restarts what died, and leaves alone what was stopped.

Method: real processes that are really killed; the supervisor on the test's event loop.
"""

import asyncio
import sys

import pytest

from boreal.local.processes import LocalProcesses, ProcessState
from control_plane.runtime.supervisor import Supervisor, _Process
from tests.support.waiting import until_async

SLEEPER = (sys.executable, "-S", "-c", "import time; time.sleep(600)")
NAMES = ("db-1", "db-2", "db-3")


@pytest.fixture
async def processes(tmp_path):
    local, supervisor = LocalProcesses(tmp_path), Supervisor()
    for name in NAMES:
        local.start(name, SLEEPER)
    supervisor.watch(tmp_path, NAMES)
    running = asyncio.create_task(supervisor.run())
    yield local
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    local.stop(*NAMES, timeout_s=0.5)


async def test_only_a_killed_process_is_restarted(processes):
    processes.stop("db-1")
    processes.pause("db-2")
    frozen = processes.status("db-2")
    for _ in range(2):
        killed = processes.kill("db-3")
        await until_async(lambda: processes.status("db-3").pid not in {None, killed})  # noqa: B023
    assert processes.status("db-1").state is ProcessState.STOPPED
    assert processes.status("db-2") == frozen


async def test_a_restart_does_not_wait_for_the_lock_of_another_process(processes):
    with processes._changing("db-2"):  # as a command does while it stops it
        processes.kill("db-2")
        processes.kill("db-1")
        await until_async(lambda: processes.status("db-1").alive)
        assert not processes.status("db-2").alive
    await until_async(lambda: processes.status("db-2").alive)


def test_the_delay_doubles_after_each_short_run_and_ends_after_a_long_one(tmp_path):
    process = _Process(tmp_path, "db-1")
    assert process.next_delay_s(died_at=0) == 0
    process.started_at = 0
    delays_s = [process.next_delay_s(died_at) for died_at in (1, 1, 1, 1, 1, 1, 1, 30, 29)]
    assert delays_s == [0.25, 0.5, 1, 2, 4, 5, 5, 0, 0.25]
