"""Goal: a stream's tasks replicate through failures, and its status says what is going on.

Method: the real Stream between a source and a target in memory, with short pauses. The target
checks at every commit that its visible tables are the source's at the stored position.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from random import Random

import pytest

from boreal.errors import DiskFull
from boreal.rpc.generated.warehouse_pb2 import IntegrationStatus
from tests.unit.warehouse.replication.memory_source import BAD, MemorySource
from tests.unit.warehouse.replication.model_target import ModelTarget
from warehouse.errors import DatabaseMissing, SourceInactive
from warehouse.replication.bounds import Bounds
from warehouse.replication.lag import Lag
from warehouse.replication.stream import Stream

BOUNDS = Bounds(
    batch_bytes=2000,
    copy_memory_bytes=400,
    shortest_pause_s=0.001,
    longest_pause_s=0.002,
    first_retry_s=0.001,
    longest_retry_s=0.005,
    longest_copy_retry_s=0.005,
    idle_store_s=3600,
    idle_store_bytes=50,
    tolerated_s=3600,
)


class Rig:
    def __init__(self, directory, seed=0):
        self.source = MemorySource(Random(seed))
        self.target = ModelTarget(self.source)
        self.directory, self.stream = directory, None

    @asynccontextmanager
    async def running(self, **bounds):
        self.stream = Stream("s", self.target, self.directory, replace(BOUNDS, **bounds))
        task = asyncio.create_task(self.stream.follow(self.source))
        try:
            yield
        finally:
            task.cancel()
            await asyncio.wait([task])
        assert task.cancelled()
        assert not self.source.violations

    @property
    def status(self):
        return self.stream.status(with_tables=True)

    def states(self):
        return {each.name: each.state for each in self.status.tables}

    def put(self, table, key, value=None):
        self.source.put(table, key, value)
        self.source.commit()

    async def until(self, condition):
        async with asyncio.timeout(60):
            while not condition():
                assert not self.source.violations
                await asyncio.sleep(0.002)

    async def equal(self):
        await self.until(
            lambda: (
                self.status.applied_offset == self.source.head.offset
                and self.status.state == IntegrationStatus.ACTIVE
                and not self.status.copying_tables
                and self.target.visible() == self.source.tables
            )
        )


@pytest.fixture
def rig(tmp_path):
    rig = Rig(tmp_path)
    for name in "ab":
        rig.put(rig.source.create_table(name), "1")
    return rig


@pytest.mark.parametrize("seed", range(3))
async def test_random_transactions_and_failures(seed, tmp_path):
    rig, random = Rig(tmp_path, seed), Random(seed)

    def fail_sometimes(_step):
        if random.random() < 0.02:
            raise RuntimeError("the database is invalidated")

    rig.target.fault = fail_sometimes
    for _ in range(4):
        async with rig.running():
            for _ in range(60):
                rig.source.random_transaction()
                rig.source.connections += random.random() < 0.03
                if random.random() < 0.01:
                    rig.source.backtrack(random.randint(0, rig.source.head.offset))
                await asyncio.sleep(random.choice((0, 0.002)))
    rig.target.fault = lambda _: None
    async with rig.running():
        rig.source.repair()
        await rig.equal()


async def test_the_others_go_on_during_a_copy(rig):
    gate = rig.source.gates["b"] = asyncio.Event()
    async with rig.running():
        await rig.until(lambda: rig.states() == {"a": "Synced", "b": "ResyncInitiated"})
        for key in range(200):
            rig.source.put("a", str(key))
            rig.put("b", str(key))
        await rig.until(lambda: rig.source.confirmed == rig.source.head.offset)
        assert rig.target.visible() == {"a": rig.source.tables["a"]}
        assert rig.status.state == IntegrationStatus.CREATING
        gate.set()
        await rig.equal()
    assert rig.source.snapshots == ["a", "b"]


async def test_a_copy_whose_spool_overflows_fails_alone(rig):
    gate = rig.source.gates["b"] = asyncio.Event()
    async with rig.running(copy_spool_bytes=1000):
        await rig.until(lambda: "b" in rig.source.snapshots)
        for key in range(50):
            rig.put("b", str(key))
        await rig.until(lambda: rig.states() == {"a": "Synced", "b": "Failed"})
        await rig.until(lambda: rig.source.confirmed == rig.source.head.offset)
        gate.set()
        await rig.stream.refresh([("public", "b")])
        await rig.equal()


async def test_a_table_fails_alone_until_it_is_truncated(rig):
    async with rig.running():
        await rig.equal()
        rig.source.put("a", "2")
        rig.put("b", "2", BAD)
        await rig.until(lambda: rig.states() == {"a": "Synced", "b": "Failed"})
        await rig.until(lambda: rig.target.visible() == {"a": rig.source.tables["a"]})
        assert BAD in rig.status.tables[1].reason
        assert rig.status.state == IntegrationStatus.ACTIVE
        rig.source.truncate("b")
        rig.put("b", "3")
        await rig.equal()


async def test_a_batch_that_the_target_keeps_refusing_is_replaced_by_a_copy(rig):
    def refuse(step):
        if step == "apply":
            raise MemoryError

    async with rig.running():
        await rig.equal()
        rig.target.fault = refuse
        rig.put("b", "2")
        await rig.equal()
    assert rig.source.snapshots == ["a", "b", "b"]


@pytest.mark.parametrize("step", ["before commit", "after commit"])
async def test_a_full_disk_needs_attention_and_loses_nothing(rig, step):
    def refuse(now):
        if now == step:
            raise DiskFull("the disk is full")

    async with rig.running():
        await rig.equal()
        rig.target.fault = refuse
        rig.source.update("a", "1", "2")
        rig.put("a", "1")
        await rig.until(lambda: rig.target.opened > 2 * BOUNDS.attempts)
        assert rig.status.error == "the disk is full"
        rig.target.fault = lambda _: None
        await rig.equal()
    assert rig.source.snapshots == ["a", "b"]


async def test_an_idle_source_is_confirmed_with_few_commits(rig):
    async with rig.running():
        await rig.equal()
        before = rig.target.commits
        for _ in range(120):
            rig.source.commit()
            await rig.until(lambda: rig.status.applied_offset == rig.source.head.offset)
        assert rig.target.commits == before + 2
        assert rig.source.confirmed >= 100
    async with rig.running():
        await rig.equal()


async def test_a_backtrack_hides_all_tables_first(rig):
    async with rig.running():
        rig.put("a", "2")
        await rig.equal()
        gate = rig.source.gates["a"] = asyncio.Event()
        rig.source.backtrack(2)
        await rig.until(lambda: rig.states() == {"a": "ResyncInitiated", "b": "ResyncRequired"})
        assert rig.status.state == IntegrationStatus.SYNCING
        assert not rig.target.visible()
        gate.set()
        await rig.equal()


@pytest.mark.parametrize(("kind", "visible"), [(SourceInactive, 2), (DatabaseMissing, 0)])
async def test_a_source_that_is_away_needs_attention(rig, kind, visible):
    async with rig.running():
        await rig.equal()
        rig.source.outage = kind("it is away")
        await rig.until(lambda: rig.status.error == "it is away")
        assert rig.status.state == IntegrationStatus.NEEDS_ATTENTION
        assert len(rig.target.visible()) == visible
        rig.source.outage = None
        await rig.equal()


def test_the_lag_is_small_when_idle_and_grows_when_stuck():
    lag = Lag(100.0)
    assert lag.seconds(None, None, 101.0) is None
    assert lag.seconds(20.0, None, 101.0) is None
    assert lag.seconds(20.0, None, 110.0) == 90
    lag.applied(110.0, 110.25)
    assert lag.seconds(110.0, None, 112.0) == 0.25
    assert lag.seconds(110.0, 111.0, 112.0) == 1
    assert lag.seconds(110.0, None, 130.0) == 20
    lag.applied(135.0, 131.0)
    assert lag.seconds(135.0, None, 131.0) == 0
