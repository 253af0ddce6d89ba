"""Goal: page processes that share a machine are not woken at the same instant, and none is late.
A node ends if its page process cannot run at all.
"""

from __future__ import annotations

import itertools
import os
import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from boreal.types import NodeName
from storage_node.log.page_supervisor import WAKE_INTERVAL_SECONDS, PageSupervisor, until_wake_up
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S


@pytest.mark.parametrize("now", [0.0, 17.13, 86_400.05])
def test_six_nodes_wake_at_different_times(now: float) -> None:
    waits = [until_wake_up(NodeName(f"sn-{number}"), now) for number in range(1, 7)]
    assert all(0 < wait <= WAKE_INTERVAL_SECONDS for wait in waits)
    turns = sorted((now + wait) % WAKE_INTERVAL_SECONDS for wait in waits)
    gaps = [after - before for before, after in itertools.pairwise(turns)]
    assert min(gaps) > WAKE_INTERVAL_SECONDS / 15


def test_wake_ups_are_periodic() -> None:
    name = NodeName("sn-4")
    first = 5.0 + until_wake_up(name, 5.0)
    assert until_wake_up(name, first + 0.001) == pytest.approx(WAKE_INTERVAL_SECONDS - 0.001)
    assert until_wake_up(name, first - 0.001) == pytest.approx(0.001)


def test_a_node_ends_and_names_the_port_that_its_page_process_lacks(tmp_path: Path) -> None:
    control, log, frames, pages, page_frames = free_ports(5)
    command = [sys.executable, "-m", "storage_node", "--insecure", "--name=sn-1", "--zone=a"]
    command += [f"--data-dir={tmp_path}", f"--control=127.0.0.1:{control}", f"--log-port={log}"]
    command += [f"--frames-port={frames}", f"--pages-port={pages}"]
    command += [f"--page-frames-port={page_frames}"]
    with socket.create_server(("127.0.0.1", page_frames)):
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
    log_end = "".join((done.stdout + done.stderr).splitlines()[-6:])
    assert done.returncode == 1
    assert f"cannot listen on 127.0.0.1:{page_frames}" in log_end


async def test_a_node_goes_on_if_its_page_process_has_run_before() -> None:
    statuses = [-9, os.EX_CONFIG, os.EX_CONFIG]

    async def ended() -> int:
        return statuses.pop(0)

    process = SimpleNamespace(pid=1, ended=ended, stop=lambda: None)
    with pytest.raises(IndexError):  # the fourth start
        await PageSupervisor(NodeName("sn-1"), lambda: process).run()
