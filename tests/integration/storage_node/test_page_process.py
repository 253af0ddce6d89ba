"""Goal: the page process comes and goes without losing anything, and never outlives its parent.

Method: the real process, killed with SIGKILL in the middle of its work.
"""

from __future__ import annotations

import os
import random
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from boreal.concurrency.waiting import wait_until
from boreal.rpc.edge import fork_to_wire, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import PAGE_BYTES, Fork, Lsn, RelationFork, record_end_before
from storage_node.config import StorageConfig
from storage_node.pages import process as page_process
from storage_node.pages.process import PageProcess
from tests.support.ports import free_ports
from tests.support.storage_node.page_stream_kit import page_stream_client
from tests.support.storage_node.page_volume_kit import (
    EPOCH,
    VOLUME,
    append,
    import_messages,
    make_segment,
    send_vdl,
    storage_config,
)
from tests.support.storage_node.recorded_run import RecordedRun, Snapshot
from tests.support.waiting import TIMEOUT_S


@pytest.fixture
def config(tmp_path: Path) -> StorageConfig:
    return storage_config(tmp_path, *free_ports(2))


@contextmanager
def _running(config: StorageConfig) -> Iterator[PageProcess]:
    process = page_process.start(config)
    try:
        yield process
    finally:
        process.stop()


@asynccontextmanager
async def _client(config: StorageConfig) -> AsyncIterator[storage_pb2_grpc.StoragePagesAsyncStub]:
    channel = open_channel(f"{config.host}:{config.pages_port}")
    try:
        yield storage_pb2_grpc.StoragePagesStub(channel)
    finally:
        await channel.close(None)


def _wait(condition: Callable[[], bool]) -> None:
    wait_until(condition, timeout_s=TIMEOUT_S, otherwise=lambda: AssertionError("in vain"))


async def _import(config: StorageConfig, run: RecordedRun) -> None:
    async with _client(config) as stub:
        await stub.ImportPages(import_messages(run), timeout=TIMEOUT_S, wait_for_ready=True)


async def test_killed_in_the_middle_of_its_work_it_continues(
    config: StorageConfig, recorded_run: RecordedRun
) -> None:
    segment = make_segment(config, recorded_run)
    last = recorded_run.snapshots[-1]
    append(segment, recorded_run, last.lsn, recorded_run.import_lsn)
    with _running(config) as process:
        await _import(config, recorded_run)
        third = (last.lsn - recorded_run.import_lsn) // 3
        send_vdl(segment, Lsn(last.lsn - PAGE_BYTES))  # work remains, however late the kill is
        process.notify()
        _wait(lambda: segment.shared.indexed > recorded_run.import_lsn + third)
        os.kill(process.pid, 9)
        assert await process.ended() == -9
    killed_at = segment.shared.indexed
    send_vdl(segment, last.lsn)
    fork = RelationFork(1663, 5, 1259, Fork.MAIN)
    with _running(config):
        _wait(lambda: segment.shared.indexed >= record_end_before(last.lsn))
        # Hint bits aside: tests/integration/storage_node/test_materialize.py compares under masks.
        await _same_lsns(config, fork, last)
    assert killed_at < last.lsn, "it was killed too late to prove anything"
    segment.close()


def test_it_runs_at_the_priority_of_its_parent(config: StorageConfig) -> None:
    """Queries wait for it, and it could not take its priority back."""
    with _running(config) as process:
        child = psutil.Process(process.pid)
        _wait(lambda: config.pages_port in {c.laddr.port for c in child.net_connections()})
        assert {os.getpriority(os.PRIO_PROCESS, t.id) for t in child.threads()} == {os.nice(0)}


async def test_killed_while_it_collects_garbage_it_continues(
    tmp_path: Path, recorded_run: RecordedRun
) -> None:
    """SIGKILL again and again, at any moment of sealing, storing and retiring."""
    config = replace(
        storage_config(tmp_path, *free_ports(2)), retain_log_bytes=4 << 20, chain_records=8
    )
    segment = make_segment(config, recorded_run)
    last = recorded_run.snapshots[-1]
    append(segment, recorded_run, last.lsn)
    with _running(config):
        await _import(config, recorded_run)
    segment.shared.gc_horizon = last.lsn
    chance = random.Random(4)
    for _ in range(3):
        with _running(config) as process:
            before = segment.shared.gc_cutoff
            gc_cutoff = Lsn(before + chance.randrange(2 << 20))
            wait_s = chance.random() * 3
            async with _client(config) as stub:
                request = storage_pb2.GetIndexStateRequest(volume=volume_ref(VOLUME, EPOCH))
                await stub.GetIndexState(request, timeout=TIMEOUT_S, wait_for_ready=True)
            with suppress(AssertionError):
                wait_until(
                    lambda goal=gc_cutoff: segment.shared.gc_cutoff > goal,  # type: ignore[misc]
                    timeout_s=wait_s,
                    otherwise=AssertionError,
                )
            os.kill(process.pid, 9)
            await process.ended()
    with _running(config):
        _wait(lambda: segment.shared.gc_horizon - segment.shared.gc_cutoff <= 5 << 20)
        for number in (1259, 1249, 1255, 2662):
            fork = RelationFork(1663, 5, number, Fork.MAIN)
            if fork in last.files:
                await _same_lsns(config, fork, last)
    segment.close()


async def _same_lsns(config: StorageConfig, fork: RelationFork, snapshot: Snapshot) -> None:
    request = storage_pb2.GetPagesRequest(
        volume=volume_ref(VOLUME, EPOCH),
        fork=fork_to_wire(fork),
        count=len(snapshot.files[fork]) // PAGE_BYTES,
        lsn=snapshot.lsn,
    )
    async with page_stream_client(config.page_frames_port) as client:
        images = await client.images(client.begin(request))
    assert all(exists for each in images for exists in each.exists)
    pages = b"".join(each.pages for each in images)
    wanted = snapshot.files[fork]
    assert len(pages) == len(wanted)
    for at in range(0, len(pages), PAGE_BYTES):
        assert pages[at : at + 8] == wanted[at : at + 8], f"{fork}:{at // PAGE_BYTES}"


async def test_it_ends_when_asked(config: StorageConfig, recorded_run: RecordedRun) -> None:
    segment = make_segment(config, recorded_run)
    with _running(config) as process:
        await _import(config, recorded_run)
        process.stop()
        assert await process.ended() == 0
        process.notify()
    segment.close()


_PARENT = """
import os, sys
from pathlib import Path
from storage_node.pages import process as page_process
from tests.support.storage_node.page_volume_kit import storage_config
process = page_process.start(storage_config(Path(sys.argv[1]), *map(int, sys.argv[2:])))
print(process.pid, flush=True)
sys.stdin.read()
os.kill(os.getpid(), 9)
"""


def test_it_dies_with_its_parent(config: StorageConfig) -> None:
    ports = (config.pages_port, config.page_frames_port)
    with subprocess.Popen(
        [sys.executable, "-c", _PARENT, str(config.data_dir), *map(str, ports)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as parent:
        assert parent.stdin is not None
        assert parent.stdout is not None
        child = psutil.Process(int(parent.stdout.readline()))
        parent.stdin.close()
        parent.wait(TIMEOUT_S)
    _wait(lambda: not child.is_running() or child.status() == psutil.STATUS_ZOMBIE)
