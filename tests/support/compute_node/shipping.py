"""A shipper with six fake storage nodes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from boreal.quorum import SIX_WAY, DurabilityTracker, Lineage
from boreal.types import WAL_SEGMENT_BYTES, Epoch, Lsn, VolumeId
from compute_node.shipping.link import LinkState, LinkTiming
from compute_node.shipping.shipper import Shipper
from tests.support.fake_storage import FakeStorageNode
from tests.support.ports import free_ports
from tests.support.waiting import until_async

START = Lsn(WAL_SEGMENT_BYTES)
FORMER = Lineage.of([(1, START)])
LINEAGE = FORMER.extended(Epoch(2), START)
MIB = 1024 * 1024


@dataclass
class Shipping:
    shipper: Shipper
    nodes: list[FakeStorageNode]
    vdls: list[Lsn]
    task: asyncio.Task[None]
    sent: bytearray

    def push(self, data: bytes) -> None:
        self.shipper.push(self.shipper.end, data)
        self.sent += data

    def state_of(self, node: FakeStorageNode) -> LinkState:
        return next(x.state for x in self.shipper.links if x.node == node.address.name)

    async def idle(self) -> None:
        """Wait until no append is in flight, not even an empty one that renews the lease."""
        links = self.shipper._links.values()
        await until_async(lambda: not any(link.appends_in_flight for link in links))

    async def durable(self) -> None:
        """Wait until all that was pushed is durable."""
        await until_async(lambda: self.shipper.vdl == self.shipper.end)

    async def everywhere(self) -> None:
        """Wait until every node has everything, and check that it is what was pushed."""
        await until_async(lambda: all(n.state.scl == self.shipper.end for n in self.nodes))
        assert all(n.log == self.sent for n in self.nodes)


@asynccontextmanager
async def shipping_to_six(
    *,
    buffer_bytes: int = 64 * MIB,
    down: int = 0,
    tls: bool = False,
    interval_s: float | None = 0,
    **timing: float,
) -> AsyncIterator[Shipping]:
    """A shipper and six nodes; the last `down` of them are not started.

    Groups have a fixed `interval_s`. With None the shipper chooses it, by the machine's load too.
    """
    nodes = [FakeStorageNode(f"sn-{n}", free_ports(2)) for n in range(1, 7)]
    vdls: list[Lsn] = []
    shipper = Shipper(
        volume=VolumeId("v"),
        lineage=LINEAGE,
        start=START,
        tracker=DurabilityTracker(SIX_WAY, START),
        members=[node.address for node in nodes],
        on_vdl=vdls.append,
        buffer_bytes=buffer_bytes,
        timing=LinkTiming(**timing),
    )
    if interval_s is not None:
        shipper._outbox.group_commit.interval_s = interval_s
        shipper._run_pacing = asyncio.Event().wait
    task = asyncio.create_task(shipper.run())
    made = Shipping(shipper, nodes, vdls, task, bytearray())
    try:
        for node in nodes[: 6 - down]:
            await node.start(tls=tls)
        await until_async(lambda: streaming(shipper) == 6 - down)
        yield made
        assert vdls == sorted(set(vdls)), "the VDL only grows"
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        for node in nodes:
            await node.kill()


def streaming(shipper: Shipper) -> int:
    return sum(link.state is LinkState.STREAMING for link in shipper.links)
