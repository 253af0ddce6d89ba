"""Goal: integrations follow the catalog, and no source is left retaining its log.

Method: the real Supervisor is stopped and started on one directory, with a catalog, sources and
targets in memory.
"""

from __future__ import annotations

import asyncio
import errno
from contextlib import asynccontextmanager
from random import Random

import pytest

from boreal.errors import BadUsage, CorruptData, NewerFormat, Unreachable
from boreal.rpc.generated.catalog_pb2 import CatalogListing
from boreal.rpc.generated.warehouse_pb2 import IntegrationStatus
from tests.support.waiting import until_async
from tests.unit.warehouse.replication.memory_source import MemorySource
from tests.unit.warehouse.replication.model_target import ModelTarget
from tests.unit.warehouse.replication.test_stream import BOUNDS
from warehouse import data_dir
from warehouse.replication.integration import Context
from warehouse.replication.record import Record
from warehouse.replication.supervisor import Supervisor
from warehouse.replication.writers import Writers

ID = "0a1b2c3d-0000-4000-8000-000000000001"


class World:
    """The catalog and the connectors. Its cluster has the databases `shop` and `log`."""

    def __init__(self, directory):
        self.directory, self.supervisor = directory, None
        self.sources = {name: MemorySource(Random(0)) for name in ("shop", "log")}
        self.targets = {name: ModelTarget(each) for name, each in self.sources.items()}
        self.names = {}
        for source in self.sources.values():
            source.put(source.create_table("t"), "1")
            source.commit()
        self.listing = CatalogListing()
        self.spec = self.listing.entries.add(state={"volume_id": "vol-1"}).spec
        self.spec.name, self.spec.uid, self.spec.engine = "main", "1", "postgres"
        self.integration = self.spec.integrations[ID]
        self.integration.name, self.integration.default_database = "my-shop", "shop"
        self.is_reachable = True

    async def watch(self):
        while self.is_reachable:
            yield self.listing
            await asyncio.sleep(0.005)
        raise Unreachable("the control plane is down")

    def source(self, _record, database, _connect, _includes):
        return self.sources[database]

    def destination(self, record, database):
        self.names[database] = record.streams[database]
        return self.targets[database]

    def retaining(self):
        return {name for name, source in self.sources.items() if source.confirmed}

    async def until_synced(self, *databases):
        def synced():
            streams = [x for each in self.supervisor.statuses(False) for x in each.streams]
            return {each.source_database for each in streams if each.synced_tables}

        await until_async(lambda: synced() == self.retaining() == set(databases))

    @asynccontextmanager
    async def running(self):
        context = Context(
            records=self.directory,
            spools=self.directory,
            connectors=self,
            writers=Writers(),
            bounds=BOUNDS,
        )
        self.supervisor = Supervisor(context)
        task = asyncio.create_task(self.supervisor.run(self))
        try:
            yield self.supervisor
        finally:
            task.cancel()
            await asyncio.wait([task])
        assert task.cancelled()


@pytest.fixture
async def world(tmp_path):
    """After the integration's first copy."""
    world = World(tmp_path)
    async with world.running():
        await world.until_synced("shop")
    return world


async def test_streams_come_and_go_with_the_filter(world):
    async with world.running():
        world.integration.data_filter = "include: shop.*.*, include: log.*.*"
        await world.until_synced("shop", "log")
        assert world.names == {"shop": "my_shop", "log": "my_shop_log"}
        assert world.sources["shop"].snapshots == ["t"]
    world.integration.data_filter = "include: log.*.*"
    async with world.running():
        await world.until_synced("log")
    assert not world.targets["shop"].tables


async def test_it_goes_by_its_records_while_the_control_plane_is_down(world):
    world.is_reachable = False
    async with world.running():
        await world.until_synced("shop")


async def test_a_lost_catalog_deletes_no_integration(world):
    world.listing = CatalogListing(entries=[{"spec": {"name": "main", "uid": "2"}}])
    async with world.running() as supervisor:
        await world.until_synced("shop")
        assert supervisor.statuses(False)[0].state != IntegrationStatus.DELETING


async def test_a_deletion_waits_for_the_source_and_keeps_the_tables(world):
    del world.spec.integrations[ID]
    world.sources["shop"].outage = Unreachable("it is away")
    async with world.running() as supervisor:
        await until_async(lambda: supervisor.statuses(False)[0].state == IntegrationStatus.DELETING)
        assert world.retaining() == {"shop"}
        world.sources["shop"].outage = None
        await until_async(lambda: not supervisor.statuses(False))
        with pytest.raises(BadUsage, match="is deleted"):
            await supervisor.refresh(ID, "shop", [])
    assert not world.retaining()
    assert not list(world.directory.iterdir())
    assert world.targets["shop"].visible()


async def test_on_a_full_disk_no_log_is_retained_and_a_deletion_works(world, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Record, "save", fail)
    async with world.running() as supervisor:
        world.integration.data_filter = "include: shop.*.*, include: log.*.*"
        await until_async(lambda: "disk is full" in supervisor.statuses(False)[0].error)
        assert world.retaining() == {"shop"}
        del world.spec.integrations[ID]
        await until_async(lambda: not supervisor.statuses(False))
    assert not world.retaining()


@pytest.mark.parametrize(("content", "error"), [("2\n", NewerFormat), ("?", CorruptData)])
def test_a_data_directory_of_another_format_is_refused(tmp_path, content, error):
    (tmp_path / "format").write_text(content)
    with pytest.raises(error), data_dir.owned(tmp_path):
        pass
