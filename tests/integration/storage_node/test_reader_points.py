"""Goal: a reader's point survives garbage collection while it is renewed, and is refused after.

Method: a random history (history.py) in a real index with a clock that the test moves; and the
reader's side against the real page process.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from boreal.concurrency.waiting import wait_until
from boreal.errors import BelowLogStart, MalformedRequest
from boreal.rpc.edge import open_channel
from boreal.rpc.generated import control_pb2, storage_pb2_grpc
from boreal.types import Epoch, Fork, Lsn, RelationFork
from compute_node.storage.kept_point import KeptPoint
from compute_node.storage.volume_client import VolumeClient
from storage_node.pages import process as page_process
from storage_node.pages.reader_points import EXPIRY_S, MAX_READERS, ReaderPoints
from tests.support.ports import free_ports
from tests.support.storage_node.history import make_history
from tests.support.storage_node.history_kit import (
    background_idle,
    differences,
    history_volume,
    open_history,
)
from tests.support.storage_node.page_volume_kit import (
    VOLUME,
    append,
    import_messages,
    make_segment,
    running,
    storage_config,
)
from tests.support.waiting import TIMEOUT_S


class Clock:
    now = 0.0

    def __call__(self):
        return self.now


async def test_a_point_lasts_while_it_is_renewed(tmp_path):
    history, clock = make_history(7, 900 * 1024, states=30), Clock()
    renewed, frozen, replaced, newer = history.states[2:10:2]
    parts = history_volume(tmp_path, history)
    points = ReaderPoints(parts.index, clock)
    await points.keep("db-2", renewed.lsn)
    await points.keep("db-3", frozen.lsn)
    await points.keep("db-4", replaced.lsn)
    await points.keep("db-4", newer.lsn)
    parts.segment.shared.gc_horizon = history.wal.end
    async with running(parts) as ingest:
        await ingest.wait_for(parts.segment.state.scl, TIMEOUT_S)
        await background_idle(parts)
    assert parts.index.gc_cutoff > newer.lsn
    parts.index.close()
    parts.store.close()

    clock.now += 10 * EXPIRY_S  # the time that a node is down does not count
    parts = open_history(parts.segment)
    points = ReaderPoints(parts.index, clock)
    await points.expire()
    assert parts.index.pinned_lsns == (renewed.lsn, frozen.lsn, newer.lsn)
    for state in (renewed, frozen, newer):
        assert differences(parts, state) == []

    clock.now += EXPIRY_S - 1
    await points.keep("db-2", renewed.lsn)
    clock.now += 2
    await points.expire()
    assert parts.index.pinned_lsns == (renewed.lsn,)
    with pytest.raises(BelowLogStart):
        await points.keep("db-3", frozen.lsn)
    parts.close()


async def test_the_number_of_points_is_bounded(tmp_path):
    history = make_history(8, 64 * 1024)
    parts = history_volume(tmp_path, history)
    points = ReaderPoints(parts.index)
    for number in range(MAX_READERS):
        await points.keep(f"db-{number}", history.wal.end)
    with pytest.raises(MalformedRequest, match="already"):
        await points.keep("another", history.wal.end)
    await points.keep("db-0", history.wal.end)
    parts.close()


async def test_a_reader_keeps_its_point_or_learns_that_it_is_gone(tmp_path, recorded_run):
    config = replace(storage_config(tmp_path, *free_ports(2)), retain_log_bytes=1 << 20)
    first, last = recorded_run.snapshots[0].lsn, recorded_run.snapshots[1].lsn
    segment = make_segment(config, recorded_run)
    append(segment, recorded_run, last)
    addresses = control_pb2.StorageAddresses(
        log=config.address(config.log_port),
        pages=config.address(config.pages_port),
        page_frames=config.address(config.page_frames_port),
    )
    storage = VolumeClient(VOLUME, Epoch(0))  # stale, as after a failover
    process = page_process.start(config)
    try:
        async with open_channel(addresses.pages) as channel:
            await storage_pb2_grpc.StoragePagesStub(channel).ImportPages(
                import_messages(recorded_run), timeout=TIMEOUT_S, wait_for_ready=True
            )
        # Two names for the one process, so that a reader needs one copy.
        await storage.set_members(
            control_pb2.StorageNode(name=name, addresses=addresses) for name in ("sn-1", "sn-2")
        )
        point = KeptPoint(storage, "db-2", first)
        await point.renew()
        fork = RelationFork(1663, 5, 1259, Fork.MAIN)
        before = await storage.get_pages(fork, 0, 8, first)

        segment.shared.gc_horizon = last
        process.notify()
        wait_until(
            lambda: segment.shared.gc_cutoff > first, timeout_s=TIMEOUT_S, otherwise=AssertionError
        )
        await point.renew()
        assert await storage.get_pages(fork, 0, 8, first) == before
        with pytest.raises(BelowLogStart, match="no longer on sn-1, sn-2"):
            await KeptPoint(storage, "db-3", Lsn(first - 8)).renew()
    finally:
        await storage.close()
        process.stop()
        segment.close()
