"""Goal: a CPU-starved cluster keeps its writer and readers, and still detects a real failure.

Method: all processes share one CPU with busy loops, at the lowest priority, and get about 1 % of
what they need. Commits continue, and no role changes. Then the writer is killed under the same
load, and a reader must take over.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import psutil
import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.e2e.shared_cluster import SharedCluster
from tests.support.waiting import TIMEOUT_S, until

READERS = 2


_LOOPS = 4
_LOWEST = 19
_TROUBLE = {"instance_lost", "failover_started"}


@pytest.fixture(name="cluster", scope="module")
def _cluster(cluster: LocalCluster, shared_cluster: SharedCluster) -> Iterator[LocalCluster]:
    yield cluster
    shared_cluster.discard()  # only root could raise its priority again


@contextmanager
def starved(cluster: LocalCluster) -> Iterator[None]:
    """Within it, the cluster's processes get what busy loops leave of one processor."""
    processor = min(os.sched_getaffinity(0))
    ours = [
        process
        for process in psutil.process_iter()
        if str(cluster.directory) in " ".join(_told(process))
    ]
    family = {each for process in ours for each in (process, *process.children(recursive=True))}
    for process in family:
        try:
            process.cpu_affinity([processor])
            process.nice(_LOWEST)
        except psutil.NoSuchProcess:
            continue
    with ExitStack() as loops:
        for _ in range(_LOOPS):
            loop = subprocess.Popen([sys.executable, "-c", "while True: pass"])
            loops.callback(loop.wait)
            loops.callback(loop.kill)
            psutil.Process(loop.pid).cpu_affinity([processor])
        yield


def _told(process: psutil.Process) -> list[str]:
    try:
        return process.cmdline()
    except psutil.Error:
        return []


def _trouble(cluster: LocalCluster, after: int) -> list[str]:
    return [each["message"] for each in cluster.events()[after:] if each["kind"] in _TROUBLE]


@pytest.mark.long  # in short: tests/unit/control_plane/test_control_liveness.py
def test_a_starved_writer_keeps_its_role_and_a_killed_one_loses_it(cluster: LocalCluster) -> None:
    writer, before = cluster.writer_name(), len(cluster.events())
    with starved(cluster), LedgerRun(cluster.dsn) as client:
        client.progress(20)
        assert _trouble(cluster, before) == []
        cluster.boreal("kill", writer, timeout_s=TIMEOUT_S)
        until(lambda: _trouble(cluster, before), "the writer to be missed")
        client.progress(1)
        client.stop()
        assert cluster.writer_name() != writer
    assert client.violations() == []
