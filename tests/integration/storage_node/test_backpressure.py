"""A node whose page index lags slows its writer, a little, bounded, and only while it lags.

The rule on values; then a real node whose page process is stopped by a signal, so that its index
stays where it is.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path

import psutil
import pytest
import pytest_asyncio

from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.rpc.frames import frame
from boreal.rpc.generated import control_pb2
from boreal.types import WAL_SEGMENT_BYTES, Lsn
from storage_node.backpressure import Backpressure
from storage_node.config import VolumeLayout
from storage_node.shared_state import SharedState
from tests.support.storage_node.node_process import (
    VOLUME,
    AppendStreamClient,
    FakeControl,
    LogClient,
    NodeProcess,
    append_stream_client,
    log_client,
)
from tests.support.waiting import TIMEOUT_S, until_async

START = Lsn(3 * WAL_SEGMENT_BYTES)
MIB = 1 << 20
HELD_S = 0.05


@pytest.mark.parametrize(
    ("lag", "size", "delay_s"),
    [
        (0, 100, 0.0),
        (1000, 100, 0.0),
        (1500, 0, 0.025),
        (2000, 0, 0.05),
        (9000, 0, 0.05),
        (2000, 400, 0.45),
        (1500, 400, 0.225),
    ],
)
def test_the_delay_grows_with_the_lag_up_to_its_most(lag: int, size: int, delay_s: float) -> None:
    pressure = Backpressure(soft_bytes=1000, max_delay_s=0.05, min_bytes_per_s=1000)
    assert pressure.delay_s(lag, size) == pytest.approx(delay_s)


class LaggingNode(NodeProcess):
    """Slows its writer from 1 MiB of lag on."""

    def command(self) -> list[str]:
        return [*super().command(), "--index-lag-mib", "1"]

    @property
    def page_process(self) -> psutil.Process:
        def started() -> list[psutil.Process]:
            return psutil.Process(self.pid).children()

        (child,) = wait_until(
            started, timeout_s=TIMEOUT_S, otherwise=lambda: ProcessFailed("it has no page process")
        )
        return child

    @property
    def shared(self) -> Path:
        return VolumeLayout(root=self.data_dir / "volumes" / VOLUME).shared


@pytest_asyncio.fixture
async def node(control: tuple[FakeControl, str], tmp_path: Path) -> AsyncIterator[LaggingNode]:
    node = LaggingNode("sn-1", tmp_path, control[1])
    await asyncio.to_thread(node.start)
    try:
        yield node
    finally:
        node.stop()


async def timed(
    stream: AppendStreamClient, client: LogClient, at: int, size: int
) -> tuple[Lsn, float]:
    started = time.perf_counter()
    at = await stream.append(client.request(1, at, bytes(size), at))
    return Lsn(at), time.perf_counter() - started


async def until_not_held(stream: AppendStreamClient, client: LogClient, at: Lsn, size: int) -> None:
    """Append until an answer comes sooner than a held one can. A busy machine takes more tries."""
    took_s = HELD_S
    async with asyncio.timeout(TIMEOUT_S):
        while took_s >= HELD_S:
            at, took_s = await timed(stream, client, at, size)


def report_of(control: FakeControl) -> control_pb2.SegmentReport:
    """The last one; an empty one if that was before there was a volume."""
    return next(iter(control.reports["sn-1"].segments), control_pb2.SegmentReport())


async def test_acks_wait_while_the_index_lags_and_no_longer(
    node: LaggingNode, control: tuple[FakeControl, str]
) -> None:
    page_process = node.page_process
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        await client.create(1, START)
        page_process.send_signal(signal.SIGSTOP)
        try:
            at, _ = await timed(stream, client, START, MIB)
            await until_not_held(stream, client, at, 0)
            at, _ = await timed(stream, client, at, MIB)  # from here on the lag is at its most
            # There is no index to wait for until the base image is complete.
            await until_not_held(stream, client, at, 1)
            at = Lsn((await client.position(1)).scl)
            with closing(SharedState(node.shared)) as shared:
                shared.indexed = START
            waited = [(await timed(stream, client, at + n, 1))[1] for n in range(5)]
            at = Lsn(at + 5)
            assert min(waited) >= HELD_S
            assert (await client.position(1)).scl == at, "what is not told is durable all the same"

            async def told() -> bool:
                return report_of(control[0]).ack_delay_us > 45_000

            await until_async(told)
            assert report_of(control[0]).start_lsn == START

            # Neither a heartbeat nor a fence is held back.
            await until_not_held(stream, client, at, 0)
        finally:
            page_process.send_signal(signal.SIGCONT)
        shared = SharedState(node.shared)
        shared.indexed = at  # as the page process would
        await until_not_held(stream, client, at, 1)
        shared.close()


async def test_an_index_that_stopped_for_good_causes_no_backpressure(node: LaggingNode) -> None:
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        await client.create(1, START)
        at = START
        for _ in range(3):
            at, _ = await timed(stream, client, at, MIB)
        shared = SharedState(node.shared)
        shared.indexed = START
        shared.failure = "met a record it must not pass"
        await until_not_held(stream, client, at, 1)
        shared.close()


async def test_answers_stay_in_order_while_one_of_them_waits(node: LaggingNode) -> None:
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        await client.create(1, START)
        at = START
        for _ in range(3):
            at, _ = await timed(stream, client, at, MIB)
        for number in range(4):
            request = client.request(1, at + number, b"\0", 0)
            stream.send(frame(request.SerializeToString()))
            await asyncio.sleep(0.005)  # so that most come by themselves
        stream.send(frame(client.request(0, at, b"", 0).SerializeToString()))
        answers = [await stream.receive() for _ in range(5)]
        acked = [answer.ack.scl for answer in answers[:4]]
        # Those that came together were made durable together, and each answer tells of all of it.
        assert acked == sorted(acked)
        assert all(scl > at + number for number, scl in enumerate(acked))
        assert acked[3] == at + 4
        assert answers[4].error.code == "StaleEpoch"


async def test_a_dead_page_process_slows_but_never_stops_the_writer(
    node: LaggingNode, control: tuple[FakeControl, str]
) -> None:
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        await client.create(1, START)
        node.page_process.kill()
        at = START
        for _ in range(6):
            at, _ = await timed(stream, client, at, MIB)
        assert at == START + 6 * MIB

        async def told() -> bool:
            for child in psutil.Process(node.pid).children():
                with suppress(psutil.NoSuchProcess):  # killed before, and reaped just now
                    child.kill()
            return "not running" in report_of(control[0]).failure

        await until_async(told)
