"""Goal: clusters and snapshots have separate quotas, which can be changed and outlast a restart.

Method: a control plane in this process, with simulated storage nodes.
"""

from __future__ import annotations

import asyncio

import pytest

from boreal.client.catalog import CatalogClient
from boreal.errors import BadUsage
from boreal.model.quotas import usage
from boreal.names import FIRST, MAX_QUOTA
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Quotas
from tests.support.control_plane.fleet import Fleet, served


async def test_quotas_are_enforced_changed_and_kept(tmp_path):
    async def choose(name=FIRST, **chosen):
        await catalog.update(name, lambda spec: spec.fleet.quotas.MergeFrom(Quotas(**chosen)))

    async def used():
        return usage(entry.spec for entry in (await catalog.listing()).entries)

    async with served(tmp_path) as (channel, _, _):
        fleet, catalog = Fleet(channel), CatalogClient(channel)
        reporting = asyncio.create_task(fleet.storage.run())
        await fleet.begin()
        assert await used() == {"clusters": (1, 100), "snapshots": (0, 300)}
        await choose(clusters=2, snapshots=1)
        await fleet.create("monday", snapshot=True)
        await fleet.create("dev")
        with pytest.raises(BadUsage, match=r"2 clusters.*boreal quota --clusters") as refusal:
            await fleet.create("test")
        assert refusal.value.details == {"clusters": 2}
        with pytest.raises(BadUsage, match="boreal quota --snapshots"):
            await fleet.create("tuesday", snapshot=True)
        with pytest.raises(BadUsage, match="whole fleet"):
            await choose("dev", clusters=9)
        with pytest.raises(BadUsage, match=f"at most {MAX_QUOTA}"):
            await choose(clusters=MAX_QUOTA + 1)
        await choose(clusters=3)
        await fleet.create("test")
        await choose(clusters=1)
        reporting.cancel()
    async with served(tmp_path) as (channel, _, _):
        catalog = CatalogClient(channel)
        assert await used() == {"clusters": (3, 1), "snapshots": (1, 1)}


async def test_a_catalog_at_its_size_limit_is_still_listed_and_changed(tmp_path):
    async def fill():
        for number in range(40):
            await catalog.create(ClusterSpec(name=f"c{number}", attributes={"x": "x" * 250_000}))

    async with served(tmp_path) as (channel, _, _):
        catalog = CatalogClient(channel)
        with pytest.raises(BadUsage, match="limit of 6 MiB"):
            await fill()
        with pytest.raises(BadUsage, match="limit of 6 MiB"):
            await catalog.update(FIRST, lambda spec: spec.attributes.update(x="x" * 250_000))
        await catalog.update("c0", lambda spec: spec.attributes.update(status="deleting"))
        assert len((await catalog.listing()).entries) == 26
