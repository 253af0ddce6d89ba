"""Goal: a node that lacks more WAL than the limit stops holding back garbage collection.

Method: a writer's shipper runs against fake storage nodes that are killed, or stay behind its
buffer. The throttle is checked on a manual clock.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest

from boreal.engines.mysql import settings as mysql_settings
from boreal.engines.postgres import settings as postgres_settings
from boreal.errors import BadUsage, UnknownVolume
from boreal.model.eviction import (
    EVICTION_SETTING,
    MIN_DEFAULT_BYTES,
    eviction_limit_mib,
    throttled_bytes_per_s,
)
from boreal.quorum import SIX_WAY, DurabilityTracker
from boreal.rpc.generated import storage_pb2
from boreal.types import PAGE_BYTES, Lsn
from compute_node.shipping.eviction_limit import EvictionLimit
from compute_node.shipping.group_commit import GroupCommit
from compute_node.shipping.link import LinkState, LinkTiming
from compute_node.shipping.shipper import Shipper
from compute_node.storage.volume_client import VolumeClient
from tests.support.compute_node.shipping import MIB, START, Shipping
from tests.support.fake_storage import FakeStorageNode, running
from tests.support.waiting import TIMEOUT_S, until_async

TIMING = LinkTiming(contact_interval_s=0.02, eviction_grace_s=0.0, poll_interval_s=0.02)


@asynccontextmanager
async def shipping(limit_mib, *, written_mib=0, log_only=(), down=0, refusing=0):
    """A writer whose predecessors wrote `written_mib`. The first nodes are down, or refuse."""
    nodes = [FakeStorageNode(f"sn-{n}") for n in range(1, 7)]
    start = Lsn(START + written_mib * MIB)
    lineage = nodes[0].state.lineage.extended(2, start)
    for index, node in enumerate(nodes):
        node.has_pages = index not in log_only
        node.state = replace(node.state, scl=start)
        node.failure = UnknownVolume("it has no copy") if index < refusing else None
        node.log = bytearray(start - START)
    limit = EvictionLimit(VolumeClient("v", 2))
    limit.setting_mib = limit_mib
    async with running(*nodes):
        for node in nodes[:down]:
            await node.kill()
        shipper = Shipper(
            volume="v",
            lineage=lineage,
            start=start,
            tracker=DurabilityTracker(SIX_WAY, start),
            members=[node.address for node in nodes],
            on_vdl=lambda _: None,
            buffer_bytes=MIB,
            timing=TIMING,
            limit=limit,
        )
        task = asyncio.create_task(shipper.run())
        try:
            await until_async(lambda: len(shipper.contacts) == 6 - down - refusing)
            yield Shipping(shipper, nodes, [], task, bytearray())
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


async def write(f, size_mib, absent):
    """At the pace of the slowest node that is not `absent`."""
    present = [node for node in f.nodes if node not in absent]
    for _ in range(size_mib):
        f.push(bytes(MIB))
        await f.durable()
        await until_async(lambda: all(node.state.scl == f.shipper.end for node in present))


def evicted(f):
    return [link.node for link in f.shipper.links if link.evicted]


async def test_a_dead_node_is_evicted_and_gets_a_new_limit_for_its_rebuild():
    async with shipping(2) as f:
        dead = f.nodes[0]
        await dead.kill()
        await write(f, 2, [dead])
        assert (evicted(f), f.shipper.held_everywhere) == ([], START)
        await write(f, 1, [dead])
        await until_async(lambda: f.shipper.held_everywhere == f.shipper.end)
        assert evicted(f) == ["sn-1"]
        assert not f.shipper.throttled

        dead.failure = UnknownVolume("it has discarded its copy")
        await dead.start()
        await until_async(lambda: not evicted(f))
        assert f.shipper.held_everywhere is None
        dead.pull_from(f.nodes[1])
        dead.failure = None
        await until_async(lambda: f.shipper.held_everywhere == f.shipper.end)


@pytest.mark.parametrize("absent", ["down", "refusing"])
async def test_a_new_writer_counts_the_wal_retained_for_a_node_that_never_answered(absent):
    async with shipping(2, written_mib=3, **{absent: 1}) as f:
        await write(f, 1, f.nodes[:1])
        await until_async(lambda: evicted(f) == ["sn-1"])
        await until_async(lambda: f.shipper.held_everywhere == f.shipper.end)


async def test_with_three_page_copies_only_a_log_only_node_is_evicted():
    async with shipping(2, written_mib=3, down=2, log_only=(1, 3, 5)) as f:
        await until_async(lambda: evicted(f) == ["sn-2"])
        assert f.shipper.held_everywhere is None


async def test_the_wal_is_throttled_for_a_slow_node_until_it_is_evicted():
    async with shipping(7) as f:
        slow = f.nodes[0]

        def creeps_on():
            slow.state = replace(slow.state, scl=slow.state.scl + 1)
            return f.shipper.throttled

        await slow.kill()
        await write(f, 4, [slow])
        await slow.start()
        await until_async(lambda: f.state_of(slow) is LinkState.CATCHING_UP)
        assert not f.shipper.throttled, "it makes no progress"
        await until_async(creeps_on)
        assert evicted(f) == []
        await write(f, 4, [slow])
        await until_async(lambda: not creeps_on() and evicted(f) == ["sn-1"])


def test_the_throttle_tightens_from_half_the_limit_on():
    rates = [throttled_bytes_per_s(lag, 1200) for lag in (0, 600, 700, 900, 1200, 5000)]
    assert rates == [None, None, *map(pytest.approx, (128 * MIB, 32 * MIB, 4 * MIB, 4 * MIB))]


class Clock:
    """Jumps to the timer that was set last."""

    now = 0.0

    def time(self):
        return self.now

    def call_later(self, delay_s, callback):
        self.due = self.now + delay_s, callback
        return self

    def fire(self):
        self.now, callback = self.due
        callback()


def test_the_throttle_keeps_its_rate():
    clock = Clock()
    groups = GroupCommit(START, lambda: None, clock)
    groups.max_bytes_per_s = MIB
    end = Lsn(START + 2 * MIB)
    groups.arrived(end)
    while groups.end < end:
        groups.durable(groups.end)
        clock.fire()
    assert clock.now == pytest.approx(2, abs=0.1)


class LargeNode(FakeStorageNode):
    async def ListRelations(self, request, context):  # noqa: N802 - named as the call is
        size = storage_pb2.RelationSize(blocks=50 * MIN_DEFAULT_BYTES // PAGE_BYTES)
        yield storage_pb2.RelationSizes(relations=[size])


async def test_the_default_limit_grows_with_the_database_size():
    storage = VolumeClient("v", 1)
    storage.index_states = partial(storage.index_states, within_s=TIMEOUT_S)
    limit = EvictionLimit(storage)
    async with running(*(LargeNode(f"sn-{n}") for n in range(1, 7))) as members:
        await storage.set_members(members)
        assert limit.size_bytes == MIN_DEFAULT_BYTES
        while len(await storage.index_states()) < 6:
            await asyncio.sleep(0.01)
        await limit.refresh()
        await storage.close()
    assert limit.size_bytes == 5 * MIN_DEFAULT_BYTES
    limit.setting_mib = 3
    assert limit.size_bytes == 3 * MIB


@pytest.mark.parametrize("text", ["", "-1", "1GB", "01", "1.5", "1048577"])
def test_a_bad_limit_is_refused(text):
    with pytest.raises(BadUsage, match=EVICTION_SETTING):
        postgres_settings.admit({EVICTION_SETTING: text})
    with pytest.raises(BadUsage, match=EVICTION_SETTING):
        mysql_settings.admit({EVICTION_SETTING: text})
    assert eviction_limit_mib({EVICTION_SETTING: text}) == 0
