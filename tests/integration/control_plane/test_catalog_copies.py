"""Goal: orders wait for quorums of the catalog's copies, and only real contradictions stop a fleet.

Method: a control plane in this process. The storage nodes' heartbeats are simulated, and their
copies are real, so that the test decides which of them follow.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

from boreal.errors import BadUsage, NotNow, RecoveryNeeded
from boreal.rpc.generated.recovery_pb2 import CatalogManifest
from storage_node.catalog_copy import CatalogCopy
from tests.support.control_plane.fleet import served
from tests.support.control_plane.members import Members, Order
from tests.support.waiting import until_async


class Nodes:
    def __init__(self, directory, channel):
        self.members = Members(channel)
        self._directory, self._channel = directory, channel

    def copy(self, number):
        (home := self._directory / f"sn-{number}").mkdir(exist_ok=True)
        return CatalogCopy(home.name, home)

    async def report(self, *numbers):
        for number in numbers:
            await self.members.storage(number, catalog=self.copy(number).manifest)

    async def fetch(self, *numbers):
        for copy in map(self.copy, numbers):
            following = asyncio.create_task(copy.run(self._channel))
            await until_async(lambda copy=copy: copy.manifest.revision, "a copy")
            following.cancel()
            await asyncio.gather(following, return_exceptions=True)
        await self.report(*numbers)

    async def create_volume(self):
        await self.report(1, 2, 3, 4, 5, 6)
        await self.members.created((await self.members.one.report()).volume)
        with pytest.raises(NotNow, match="too few storage nodes"):
            await self.members.one.start_over()


@asynccontextmanager
async def started(directory):
    async with served(directory, with_copies=False) as (channel, _, _):
        yield Nodes(directory, channel)


async def test_a_volume_is_served_with_four_copies_and_after_a_restart_with_three(tmp_path):
    async with started(tmp_path) as nodes:
        await nodes.create_volume()
        await nodes.fetch(1, 2, 3)
        with pytest.raises(NotNow):
            await nodes.members.one.report()
        await nodes.fetch(4)
        await nodes.report(1, 2, 3, 4, 5, 6)
        assert (await nodes.members.one.report()).kind == Order.WRITE
        incarnation = nodes.members.one.incarnation
    async with started(tmp_path) as nodes:
        nodes.members.one.incarnation = incarnation
        await nodes.report(2, 3)
        with pytest.raises(NotNow):
            await nodes.members.one.report()
        await nodes.report(1)
        assert (await nodes.members.one.report()).kind == Order.WRITE


async def test_one_node_of_another_fleet_is_refused_and_three_stop_the_control_plane(tmp_path):
    foreign = CatalogManifest(fleet="another", revision=99)
    async with started(tmp_path) as nodes:
        await nodes.create_volume()
        with pytest.raises(BadUsage, match="another fleet"):
            await nodes.members.storage(7, catalog=foreign)
        await nodes.report(1)
    async with started(tmp_path) as nodes:
        for number, refusal in enumerate((NotNow, NotNow, RecoveryNeeded), start=1):
            with pytest.raises(refusal, match="another fleet"):
                await nodes.members.storage(number, catalog=foreign)


async def test_a_damaged_copy_counts_as_none_and_is_fetched_again(tmp_path):
    async with started(tmp_path) as nodes:
        await nodes.create_volume()
        for pattern in ("manifest.1", "?" * 64):
            await nodes.fetch(1)
            for file in (tmp_path / "sn-1" / "catalog").glob(pattern):
                file.write_bytes(bytes(100))
            assert nodes.copy(1).manifest.revision == 0
