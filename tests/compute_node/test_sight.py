"""A reader knows whether storage answers as many as a writer needs.

Method: storage nodes in this process behind real gRPC, one of which stops answering.
"""

from __future__ import annotations

import asyncio

from boreal.types import Epoch, VolumeId
from compute_node.storage.quorum_probe import QuorumProbe
from compute_node.storage.volume_client import VolumeClient
from tests.compute_node.agent_kit import until
from tests.compute_node.fleet_node import FleetNode, running

_ASK_S = 0.2


async def test_a_reader_knows_whether_storage_answers_as_many_as_a_writer_needs() -> None:
    nodes = [FleetNode(f"sn-{number}") for number in range(1, 5)]
    fleet = VolumeClient(VolumeId("v"), Epoch(1))
    async with running(*nodes) as members:
        await fleet.set_members(members)
        sight = QuorumProbe(fleet, timeout_s=_ASK_S)
        keeping = asyncio.create_task(sight.run())
        try:
            await until(lambda: "GetPosition" in nodes[0].calls, "the first question")
            assert not sight.cut_off
            nodes[0].hanging = True
            await until(lambda: sight.cut_off, "three of four to be too few")
            nodes[0].hanging = False
            await until(lambda: not sight.cut_off, "the fourth to be heard again")
            for node in nodes:  # they answer, and what they say is another's business
                node.state = node.state.fence(Epoch(2))
            asked = len(nodes[0].calls)
            await until(lambda: len(nodes[0].calls) > asked + 2, "more questions")
        finally:
            keeping.cancel()
            await asyncio.gather(keeping, return_exceptions=True)
            await fleet.close()
