"""Goal: the lab's power cut, full disk, wrong clock and slow process are real, and stay confined.

Method: small programs under each. A disk image is used in a thread, which alone enters its
namespace.
"""

import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from boreal.errors import Internal
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.system.files import write_atomic
from lab.faults import disk_image, slow_process
from lab.faults.clock import WallClock
from lab.faults.disk_image import DiskImage
from lab.spec.faults_spec import Action, FaultKind
from tests.support.services import only_if
from tests.support.waiting import TIMEOUT_S, until

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_DAY_S = 86400
needs_image = only_if(not disk_image.unavailable(), "needs root and loop devices")


def on_image(directory, check):
    def run():
        disk = DiskImage(directory)
        with disk.mounted():
            disk.data_dir.mkdir()
            check(disk)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(run).result()


@needs_image
def test_a_power_cut_ends_the_processes_and_keeps_only_what_was_synced(tmp_path):
    def check(disk):
        boot_id = _BOOT_ID.read_text()
        sleeper = subprocess.Popen(["sleep", "600"], cwd=disk.data_dir)
        (disk.data_dir / "unsynced").touch()
        write_atomic(disk.data_dir / "synced", "kept")
        (disk.data_dir / "unsynced").write_text("lost")
        disk.cut_power()
        assert sleeper.wait(TIMEOUT_S) == -9
        assert (disk.data_dir / "synced").read_text() == "kept"
        assert (disk.data_dir / "unsynced").read_text() != "lost"
        assert _BOOT_ID.read_text() != boot_id
        assert str(tmp_path) not in Path("/proc/self/mounts").read_text()  # the main thread's

    on_image(tmp_path, check)


@needs_image
def test_a_full_disk_takes_no_block_until_the_fault_ends(tmp_path):
    def check(disk):
        with disk.full(), pytest.raises(OSError, match="No space"):
            write_atomic(disk.data_dir / "file", "x")
        write_atomic(disk.data_dir / "file", "x")

    on_image(tmp_path, check)


@needs_image
def test_the_file_system_of_another_image_is_refused(tmp_path):
    def check(disk):
        (disk.data_dir / "disk").mkdir()
        with pytest.raises(Internal, match="is not the file system"):
            DiskImage(disk.data_dir).cut_power()

    on_image(tmp_path, check)


@pytest.mark.parametrize("days", [30, -30])
def test_a_wrong_clock_reaches_a_server_with_its_own_environment(tmp_path, days):
    agent = "import subprocess; subprocess.run(['date', '+%s'], env={})"
    clock, environment = WallClock(tmp_path), dict(os.environ)
    clock.shift(days * _DAY_S)
    with clock.for_children():
        shown_s = int(subprocess.check_output([sys.executable, "-c", agent]))
    assert round((shown_s - time.time()) / _DAY_S) == days
    assert os.environ == environment


def test_a_slow_process_stops_and_runs_in_turns(tmp_path):
    processes, over = LocalProcesses(tmp_path), threading.Event()
    action = Action(
        kind=FaultKind.SLOW_PROCESS, targets=(), for_s=600, stopped_s=0.13, running_s=0.1
    )
    processes.start("sleeper", ["sleep", "600"])
    with ThreadPoolExecutor(1) as thread:
        holding = thread.submit(slow_process.hold, processes, ["sleeper"], action, over)
        try:
            for state in (ProcessState.PAUSED, ProcessState.RUNNING, ProcessState.PAUSED):
                until(lambda state=state: processes.status("sleeper").state is state, state.value)
        finally:
            over.set()
            processes.stop("sleeper")
        holding.result()
