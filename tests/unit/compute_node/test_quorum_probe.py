"""A reader notices when it cannot reach a write quorum. Uses fake storage nodes."""

from __future__ import annotations

import asyncio

from boreal.types import Epoch, VolumeId
from compute_node.storage.quorum_probe import QuorumProbe
from compute_node.storage.volume_client import VolumeClient
from tests.support.fake_storage import FakeStorageNode, running
from tests.support.waiting import until_async

_ASK_S = 0.2


async def test_a_reader_knows_whether_storage_answers_as_many_as_a_writer_needs() -> None:
    nodes = [FakeStorageNode(f"sn-{number}") for number in range(1, 5)]
    client = VolumeClient(VolumeId("v"), Epoch(1))
    async with running(*nodes) as members:
        await client.set_members(members)
        probe = QuorumProbe(client, timeout_s=_ASK_S)
        keeping = asyncio.create_task(probe.run())
        try:
            await until_async(lambda: "GetPosition" in nodes[0].calls, "the first question")
            assert not probe.cut_off
            nodes[0].hanging = True
            await until_async(lambda: probe.cut_off, "three of four to be too few")
            nodes[0].hanging = False
            await until_async(lambda: not probe.cut_off, "the fourth to be heard again")
            for node in nodes:  # they answer, and what they say is another's business
                node.state = node.state.fence(Epoch(2))
            asked = len(nodes[0].calls)
            await until_async(lambda: len(nodes[0].calls) > asked + 2, "more questions")
        finally:
            keeping.cancel()
            await asyncio.gather(keeping, return_exceptions=True)
            await client.close()
