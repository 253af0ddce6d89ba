"""Goal: a MySQL reader that cannot apply the binlog ends what blocks it, or starts over.

Method: the reader's replication loop controls a real server, which follows a stock one. The test
gives the marks that the writer's agent would. An error of the loop makes an instance start over.
"""

from __future__ import annotations

import asyncio
import struct
import time
from dataclasses import fields, replace
from types import SimpleNamespace

import pytest

from boreal.concurrency.tasks import task_group
from boreal.errors import ProcessFailed
from compute_node.engines.mysql.reader import MAX_LAG_S, Reader
from compute_node.engines.mysql.replication.follower import Source
from compute_node.engines.mysql.shim import Counts
from compute_node.replay_delay import ReplayDelay
from compute_node.storage.volume_client import VolumeClient
from tests.integration.compute_node.mysql_replication.servers import (
    as_admin,
    purge_binlogs,
)
from tests.support.waiting import TIMEOUT_S, until_async

LSN = 100


@pytest.fixture
async def reader(server):
    """It knows of no writer that can commit."""
    context = SimpleNamespace(
        config=replace(server.config, tls_dir=None),
        storage=VolumeClient("vol-1", 0),
        view=SimpleNamespace(is_secondary=False, instances=[]),
        report_now=lambda: None,
    )
    return Reader(context, ReplayDelay())


def announce(reader, source):
    """Tell the reader that all of the source's commits are durable at `LSN`."""
    reader.following(Source(host="127.0.0.1", port=source.port, password="secret"))
    reader.marked(LSN, source.run("select @@gtid_executed")[0][0])


async def replicate(reader, server):
    with server.own_session() as session:
        async with asyncio.timeout(TIMEOUT_S):
            await reader._replicate(session)


async def test_it_starts_over_if_its_binlog_is_gone(reader, server, source):
    source.run("insert into d.t values (1)")
    purge_binlogs(source)
    announce(reader, source)
    with pytest.raises(ProcessFailed, match="replication stopped"):
        await replicate(reader, server)
    assert reader.replayed < LSN


async def test_it_starts_over_if_a_change_cannot_be_applied(reader, server, source):
    as_admin(server, "insert into d.t values (1)")
    source.run("insert into d.t values (1)")
    announce(reader, source)
    with pytest.raises(ProcessFailed, match="replication stopped"):
        await replicate(reader, server)
    assert reader.replayed < LSN


async def test_far_behind_it_starts_over_and_without_a_writer_it_serves(reader, server):
    long_ago = time.monotonic() - 2 * MAX_LAG_S
    reader._progress.learn(LSN, long_ago)
    reader._writer = 1, long_ago
    with pytest.raises(ProcessFailed, match="behind"):
        await replicate(reader, server)
    assert not reader.takes_clients

    reader._writer = None
    async with task_group() as tasks:
        tasks.spawn(replicate(reader, server), "replication")
        await until_async(lambda: reader.takes_clients, "the reader to admit clients")
        await tasks.end()


def report_ranges_to_prefetch(server, ranges):
    """As the shim does."""
    counts = [ranges * (field.name == "ranges_to_prefetch") for field in fields(Counts)]
    (server.config.run_dir / "shim.counters").write_bytes(struct.pack(f"{len(counts)}Q", *counts))


@pytest.mark.parametrize("end", ["fetched", "deadline", "writer lost", "alone", "lagging"])
async def test_it_takes_no_clients_and_may_lag_during_its_prewarm(reader, server, source, end):
    long_ago = time.monotonic() - 2 * MAX_LAG_S
    reader._progress.learn(LSN, long_ago)
    reader._writer, reader._prewarm_until = (1, long_ago), time.monotonic() + 2 * TIMEOUT_S
    other = SimpleNamespace(alive=True, status=SimpleNamespace(instance="x", takes_clients=True))
    reader._context.view.instances.append(other)
    report_ranges_to_prefetch(server, 1)
    announce(reader, source)
    async with task_group() as tasks:
        tasks.spawn(replicate(reader, server), "replication")
        await until_async(lambda: reader.replayed == LSN, "the reader to catch up")
        assert not reader.takes_clients
        if end == "fetched":
            report_ranges_to_prefetch(server, 0)
        elif end == "deadline":
            reader._prewarm_until = time.monotonic()
        elif end == "alone":
            other.alive = False
        elif end == "lagging":  # and its allowance begins anew, or the loop would raise
            reader._prewarm_began = time.monotonic()
            reader._progress.learn(LSN + 1, long_ago)
            report_ranges_to_prefetch(server, 0)
        else:
            reader._writer = None
        await until_async(lambda: reader.takes_clients, "the reader to admit clients")
        await tasks.end()
