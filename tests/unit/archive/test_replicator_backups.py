"""Goal: the replicator deletes only what it is told to and nobody reads, and lists sparingly.

Method: its `Backups` runs on an archive in memory that has complete snapshots, which need no
storage nodes. The test plays the control plane.
"""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from boreal.archive.objects import Archive
from boreal.archive.writer import BackupWriter
from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BadUsage, NotNow
from boreal.rpc.generated.catalog_pb2 import CatalogListing
from boreal.rpc.generated.replicator_pb2 import ArchiveAccess
from compute_node.replicator.backups import Backups
from compute_node.replicator.config import ReplicatorConfig
from tests.support.archive_kit import (
    BEGIN_US,
    FLEET,
    LINEAGE,
    START,
    MemoryStore,
    put_image,
    same_history,
    task_of,
)
from tests.support.waiting import TIMEOUT_S


class CountingStore(MemoryStore):
    def __init__(self):
        super().__init__()
        self.listed = []

    def list(self, prefix):
        self.listed.append(prefix)
        return super().list(prefix)


class Fleet(Backups):
    """With a catalog of the test's, and a signal after each pass over the archive."""

    def __init__(self, directory):
        self.store, self.catalog, self.passed = CountingStore(), CatalogListing(), asyncio.Event()
        self.archive = Archive(self.store)
        access = SimpleNamespace(own=self.archive, open=lambda _: self.archive, is_own=lambda _: 1)
        config = ReplicatorConfig(control="", host="", port=0, data_dir=directory)
        context = SimpleNamespace(config=config, access=access, fleet=FLEET)
        super().__init__(context, SimpleNamespace(List=self.list_catalog))

    async def list_catalog(self, query, **_):
        return self.catalog

    async def _list_own(self):
        await super()._list_own()
        self.passed.set()

    async def after(self, tasks):
        """The backups that the archive has after a pass with these tasks."""
        self.passed.clear()
        self.assign(self.group, tasks)
        await asyncio.wait_for(self.passed.wait(), TIMEOUT_S)
        assert not self.retention_error
        return {record.spec.uid for record in (await self.archive.records()).readable}

    def restoring(self, uid):
        return self.catalog.entries.add(
            spec={"name": "back", "origin": {"archive": {"backup": uid}}}
        )


@asynccontextmanager
async def running(directory, snapshots):
    """A fleet whose archive has the backup `shop` and snapshots of it; the snapshots' tasks."""
    fleet = Fleet(directory)
    source = await BackupWriter.open(fleet.archive, task_of(), FLEET, encrypt=False)
    await put_image(source, "vol-1", START + 40, START + 80, BEGIN_US)
    await source.put_wal("vol-1", START, bytes(160), LINEAGE, BEGIN_US + 9)
    await source.advance("vol-1", START + 160, BEGIN_US + 9)
    tasks = [task_of(f"s{n}", volume=f"vol-s{n}", snapshot=True) for n in range(snapshots)]
    for task in tasks:
        writer = await BackupWriter.open(fleet.archive, task, FLEET, encrypt=False)
        assert await writer.link_snapshot("shop", "vol-1", START + 160, BEGIN_US + 5, same_history)
    fleet.store.listed.clear()
    async with TaskGroup() as fleet.group:
        maintenance = fleet.group.create_task(fleet.maintain())
        yield fleet, tasks
        fleet.assign(fleet.group, [])
        maintenance.cancel()


async def test_a_snapshot_is_deleted_only_if_its_task_says_so(tmp_path):
    async with running(tmp_path, 2) as (fleet, tasks):
        await fleet.after(tasks)
        tasks[0].spec.deleting = True
        assert await fleet.after(tasks[:1]) == {"shop", "s1"}
        assert {each.spec.uid for each in fleet.cached_listing().backups} == {"shop", "s1"}


async def test_nothing_is_deleted_while_a_restore_has_to_read_it(tmp_path):
    async with running(tmp_path, 1) as (fleet, tasks):
        of_cluster, of_snapshot = fleet.restoring("shop"), fleet.restoring("s0")
        tasks[0].spec.deleting = True
        assert await fleet.after(tasks) == {"shop", "s0"}
        with pytest.raises(NotNow, match="back is being restored"):
            await fleet.delete(ArchiveAccess(), "shop")
        of_cluster.state.restore.failed = True
        await fleet.delete(ArchiveAccess(), "shop")
        of_snapshot.state.volume_id = "vol-2"
        assert await fleet.after([]) == set()


async def test_complete_snapshots_share_one_listing(tmp_path):
    async with running(tmp_path, 5) as (fleet, tasks):
        await fleet.after(tasks)
        await fleet.flush()
        assert [len(report.state.windows) for report in fleet.reports()] == [1] * 5
        assert [report.finished_volumes for report in fleet.reports()][:1] == [["vol-s0"]]
        assert fleet.store.listed.count("volumes/vol-1") == 1, "only retention lists it"

        del fleet.store.objects[fleet.store.named("wal")[0]]
        fleet._retention_at = 1e-9
        fleet._changed.set()
        await fleet.after(tasks)
        await fleet.flush()
        assert [len(report.state.windows) for report in fleet.reports()] == [0] * 5
        assert fleet.store.listed.count("volumes/vol-1") == 2


@pytest.mark.parametrize(("generation", "ends"), [(None, False), (4, False), (6, True)])
async def test_only_a_newer_catalog_lets_a_backup_expire(tmp_path, generation, ends):
    async with running(tmp_path, 0) as (fleet, _):
        await BackupWriter.open(fleet.archive, task_of(generation=5), FLEET, encrypt=False)
        if generation:
            fleet.catalog.entries.add(spec={"uid": "shop", "generation": generation})
        await fleet.after([])
        assert bool((await fleet.archive.record("shop")).ended_unix_us) == ends


async def test_the_backups_of_another_fleet_can_be_deleted_only_once_it_has_stopped(tmp_path):
    async with running(tmp_path, 0) as (fleet, _):
        tasks = [task_of("kept", volume="vol-3", snapshot=True), task_of("theirs", volume="vol-2")]
        for task in tasks:
            writer = await BackupWriter.open(fleet.archive, task, "fleet-2", encrypt=False)
        writer.lease_s = 3600
        await writer.advance("vol-2", START, BEGIN_US)
        await fleet.after([])
        for task in tasks:
            with pytest.raises(BadUsage, match="still writes"):
                await fleet.delete(ArchiveAccess(), task.spec.uid)
        writer.lease_s = 0
        await writer.advance("vol-2", START, BEGIN_US)
        await fleet.delete(ArchiveAccess(), "theirs")
