"""Hedged reads: one bad node does not show in tail latency, and hedging is rate limited.

Uses real node processes, one of them stopped mid-service, and the pure budget and node health.
"""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import replace

import pytest

from boreal.rpc.generated import control_pb2
from boreal.types import PAGE_BYTES, BlockNumber, Epoch, Fork, Lsn, NodeName, RelationFork, VolumeId
from compute_node.storage.read_path import HedgeBudget, Hedging, NodeHealth, ReadTimeouts
from compute_node.storage.volume_client import DEFAULT_LIMITS, VolumeClient
from tests.support.fake_storage import FakeStorageNode, running
from tests.support.waiting import TIMEOUT_S, until_async

HEAP = RelationFork(1663, 5, 16384, Fork.MAIN)
LSN = Lsn(1000)
HEDGING = Hedging(first_s=0.05, min_s=0.02, burst=64)
LIMITS = replace(
    DEFAULT_LIMITS,
    pages=ReadTimeouts(attempt_s=3.0, total_s=30.0, hedging=HEDGING),
    ranges=ReadTimeouts(attempt_s=3.0, total_s=30.0, hedging=HEDGING),
)


@contextmanager
def node_process() -> Iterator[tuple[subprocess.Popen[str], control_pb2.StorageNode]]:
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.support.compute_node.page_node"],
        stdout=subprocess.PIPE,
        text=True,
    )
    with process:
        try:
            assert process.stdout is not None
            address = f"127.0.0.1:{int(process.stdout.readline())}"
            addresses = control_pb2.StorageAddresses(
                log="-", frames="-", pages="-", page_frames=address
            )
            yield process, control_pb2.StorageNode(name=address, addresses=addresses)
        finally:
            process.kill()


@asynccontextmanager
async def three() -> AsyncIterator[tuple[VolumeClient, dict[NodeName, subprocess.Popen[str]]]]:
    """Their attempts outlast the test: only a hedge gets a read away from a stopped node."""
    endless = ReadTimeouts(
        attempt_s=2 * TIMEOUT_S, total_s=2 * TIMEOUT_S, hedging=replace(HEDGING, burst=1024)
    )
    client = VolumeClient(
        VolumeId("v"), Epoch(1), limits=replace(LIMITS, pages=endless, ranges=endless)
    )
    with ExitStack() as stack:
        nodes = [stack.enter_context(node_process()) for _ in range(3)]
        try:
            await client.set_members([member for _process, member in nodes])
            yield client, {NodeName(member.name): process for process, member in nodes}
        finally:
            await client.close()


async def read(client: VolumeClient, block: int, count: int = 1) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        pages = await client.get_pages(HEAP, BlockNumber(block), count, LSN)
    numbers = range(block, block + count)
    assert pages == [bytes([number % 255 + 1]) * PAGE_BYTES for number in numbers]


@pytest.mark.parametrize("count", [1, pytest.param(16, marks=pytest.mark.long)])
async def test_a_stopped_node_does_not_show_in_the_tail(count: int) -> None:
    async with three() as (client, processes):
        for block in range(60):
            await read(client, block, count)
        path = client.page_reads if count == 1 else client.range_reads
        fastest = path.order(client.members)[0]
        processes[fastest].send_signal(signal.SIGSTOP)
        for block in range(300):
            await read(client, block, count)
        known = path.health(fastest)
        assert known.latency_s >= HEDGING.min_s

        processes[fastest].send_signal(signal.SIGCONT)
        async with asyncio.timeout(TIMEOUT_S):
            while path.health(fastest).latency_s == known.latency_s:
                await read(client, 1, count)  # a probe finds it well again


async def test_reads_in_flight_on_a_node_that_stops_all_get_away() -> None:
    async with three() as (client, processes):
        for block in range(60):
            await read(client, block)
        for process in list(processes.values())[:2]:  # two of three: a zone, say
            process.send_signal(signal.SIGSTOP)
        await asyncio.gather(*(read(client, block) for block in range(40)))
        assert [client.page_reads.health(name).in_flight for name in processes] == [0, 0, 0]


async def test_range_reads_in_flight_together_go_to_several_nodes() -> None:
    nodes = [FakeStorageNode(f"sn-{number}") for number in range(1, 4)]
    # Every answer takes 1 ms on this clock. On a real one, a stall makes a node look slow.
    now = 0.0
    limits = replace(LIMITS, ranges=ReadTimeouts(attempt_s=TIMEOUT_S, total_s=TIMEOUT_S))
    client = VolumeClient(VolumeId("v"), Epoch(1), limits=limits, clock=lambda: now)

    def in_flight() -> int:
        return sum(client.range_reads.health(name).in_flight for name in client.members)

    try:
        async with running(*nodes) as members:
            await client.set_members(members)
            for _ in range(10):
                for node in nodes:
                    node.hanging = True
                reading = asyncio.gather(
                    *(client.get_pages(HEAP, BlockNumber(n * 8), 8, LSN) for n in range(6))
                )
                await until_async(lambda: in_flight() == 6, "all reads to be in flight")
                now += 0.001
                for node in nodes:
                    node.hanging = False
                await reading
            assert all(node.calls.count("GetPages") >= 6 for node in nodes)
    finally:
        await client.close()


async def test_a_slow_node_goes_on_beside_the_next() -> None:
    """On a busy machine all are slow: cancelling an attempt wastes its work."""
    nodes = [FakeStorageNode(f"sn-{number}") for number in range(1, 3)]
    never = Hedging(first_s=0.1, share=0.0, burst=0)
    limits = replace(LIMITS, pages=replace(LIMITS.pages, hedging=never))
    client = VolumeClient(VolumeId("v"), Epoch(1), limits=limits)
    try:
        async with running(*nodes) as members:
            await client.set_members(members)
            for node in nodes:
                node.hanging = True
            began = time.monotonic()
            reading = asyncio.ensure_future(client.get_pages(HEAP, BlockNumber(0), 1, LSN))
            await until_async(lambda: nodes[1].calls, "the second node to be asked")
            assert time.monotonic() - began >= limits.pages.attempt_s
            nodes[0].hanging = False
            assert await reading == [None]
            assert [node.calls for node in nodes] == [["GetPages"], ["GetPages"]]
            nodes[1].hanging = False
    finally:
        await client.close()


async def test_an_answer_that_lost_is_cancelled() -> None:
    nodes = [FakeStorageNode(f"sn-{number}") for number in range(1, 4)]
    client = VolumeClient(VolumeId("v"), Epoch(1), limits=LIMITS)
    try:
        async with running(*nodes) as members:
            await client.set_members(members)
            for node in nodes[:2]:
                node.hanging = True
            assert await client.get_pages(HEAP, BlockNumber(0), 1, LSN) == [None]
            names = [NodeName(node.name) for node in nodes]
            assert [client.page_reads.health(name).in_flight for name in names] == [0, 0, 0]
            for node in nodes:
                node.hanging = False
    finally:
        await client.close()


# --- values -------------------------------------------------------------------------------------


def test_the_delay_is_that_of_nearly_all_answers() -> None:
    budget = HedgeBudget(Hedging(first_s=0.05, min_s=0.005, max_s=0.5))
    assert budget.delay_s == 0.05
    for _ in range(8):
        for latency_ms in (*[10] * 14, 80, 30):
            budget.answered(latency_ms / 1000)
    assert 0.03 <= budget.delay_s <= 0.08
    for _ in range(128):
        budget.answered(0.0001)
    assert budget.delay_s == 0.005
    for _ in range(128):
        budget.answered(9.0)
    assert budget.delay_s == 0.5


def test_hedges_are_a_bounded_share_of_reads() -> None:
    budget = HedgeBudget(Hedging(share=0.1, burst=5))
    assert [budget.spend() for _ in range(7)] == [True] * 5 + [False] * 2
    made = 0
    for _ in range(1000):
        budget.answered(1.0)
        made += budget.spend()
    assert 95 <= made <= 100


def test_a_node_is_at_least_as_slow_as_one_has_waited_for_it() -> None:
    known = NodeHealth().answered(0.001).asked().waited_for(0.02)
    assert known.latency_s == 0.02
    assert known.expected_s == 0.04
    assert known.waited_for(0.01) == known
    assert known.ended().answered(0.001).latency_s < 0.02
