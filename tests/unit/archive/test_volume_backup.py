"""Goal: a backup resumes after lost WAL or a failed export, and never mixes two histories.

Method: the replicator's `VolumeBackup` copies from six in-memory storage nodes to an archive in
memory. The test plays the writer, and calls each step itself.
"""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from boreal.archive.objects import Archive
from boreal.archive.reader import BackupReader
from boreal.archive.writer import BackupWriter
from boreal.errors import BadUsage, CorruptData, NoBundle
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, wal_segment_start
from compute_node.replicator.history_check import has_wal
from compute_node.replicator.uploads import Uploads
from compute_node.replicator.volume_backup import VolumeBackup
from compute_node.replicator.volume_source import VolumeSource
from compute_node.storage.volume_client import VolumeClient
from tests.support.archive_kit import FLEET, MemoryStore, task_of
from tests.support.compute_node.region_kit import EAST, HEAP, Node, Region
from tests.support.fake_storage import LOG_START, positions_of_all, running
from tests.support.waiting import TIMEOUT_S

OLD_PAGE, NEW_PAGE = b"o" * PAGE_BYTES, b"n" * PAGE_BYTES


class ExportingNode(Node):
    fails_exports = False

    async def ExportPages(self, request, context):  # noqa: N802 - the name of the call
        async for message in super().ExportPages(request, context):
            yield message
            if self.fails_exports:
                raise CorruptData("the next page is damaged")


class Fleet(Region):
    """One volume and its archive."""

    def __init__(self):
        super().__init__(EAST, network={}, stack=None, group=None)
        self.nodes = [ExportingNode(f"sn-{number}") for number in range(1, 7)]
        self.storage, self.archive = VolumeClient("vol-1", 1), Archive(MemoryStore())

    def checkpoint(self, page):
        for node in self.nodes:
            node.pages[HEAP] = [page]
        self.write()
        return self.take_bundle(b"control")

    async def start_backup(self):
        """As a replicator that has just started."""
        writer = await BackupWriter.open(self.archive, task_of(), FLEET, encrypt=False)
        source = VolumeSource(self.storage, positions_s=TIMEOUT_S)
        return VolumeBackup("vol-1", source, writer, Uploads(archive_timeout_s=0))

    async def restored(self, lsn):
        """The pages and the WAL that a restore to `lsn` gets."""
        reader = await BackupReader.open(self.archive, "shop", lsn=lsn)
        pages = b"".join([run.pages async for run in reader.pages()])
        return pages, b"".join([chunk.data async for chunk in reader.wal()])


@pytest.fixture
async def fleet():
    fleet = Fleet()
    fleet.checkpoint(OLD_PAGE)
    async with running(*fleet.nodes) as members:
        await fleet.storage.set_members(members)
        await asyncio.wait_for(positions_of_all(fleet.storage), TIMEOUT_S)
        yield fleet
        await fleet.storage.close()


async def archive_with_image(backup):
    await backup.step(flush=True)
    assert not backup.is_restorable
    assert backup.image_wanted.is_set()
    await asyncio.wait_for(backup.take_image(), TIMEOUT_S)
    await backup.step(flush=True)
    assert backup.is_restorable


async def test_wal_that_the_nodes_dropped_leaves_a_gap_that_ends_with_a_base_image(fleet):
    backup = await fleet.start_backup()
    await archive_with_image(backup)
    before, old_wal = fleet.end, fleet.log
    in_gap = fleet.write()
    fleet.write(WAL_SEGMENT_BYTES)
    kept_from = wal_segment_start(fleet.write())
    for node in fleet.nodes:
        node.state = replace(node.state, start=kept_from)
    with pytest.raises(NoBundle, match="no later bundle"):
        await backup.step(flush=True)

    after = fleet.checkpoint(NEW_PAGE)
    await archive_with_image(backup)
    assert backup.needed_lsn == after
    assert await fleet.restored(before) == (OLD_PAGE, old_wal)
    assert await fleet.restored(after) == (NEW_PAGE, fleet.log[kept_from - LOG_START :])
    with pytest.raises(BadUsage, match="cannot be restored"):
        await fleet.restored(in_gap)


async def test_a_failed_export_is_repeated_on_another_node(fleet):
    preferred, *others = fleet.nodes
    preferred.fails_exports = True
    for node in others:
        node.indexed = LOG_START
    await archive_with_image(await fleet.start_backup())
    assert await fleet.restored(fleet.end) == (OLD_PAGE, fleet.log)


async def archive_and_put_back(fleet):
    """Archive a record that the nodes then lose; return the archived WAL's end and bytes."""
    copies = [(node, node.state, node.log[:]) for node in fleet.nodes]
    end, wal = fleet.write(), fleet.log
    await (await fleet.start_backup()).step(flush=True)
    for node, state, log in copies:
        node.state, node.log = state, log
    return end, wal


@pytest.mark.parametrize("restarted", [True, False], ids=["disks", "disks and memory"])
@pytest.mark.parametrize("new_epoch", [False, True])
async def test_a_fleet_that_was_put_back_does_not_continue_the_backup(fleet, restarted, new_epoch):
    backup = await fleet.start_backup()
    await archive_with_image(backup)
    end, wal = await archive_and_put_back(fleet)
    backup = await fleet.start_backup() if restarted else backup
    if new_epoch:
        fleet.new_writer(2)
    for _ in range(3):  # before, at and beyond the archive's end
        with pytest.raises(BadUsage, match=r"another history.*boreal up --archive"):
            await backup.step(flush=True)
        fleet.write(fill=b"y")
    assert await fleet.restored(0) == await fleet.restored(end) == (OLD_PAGE, wal)


async def test_no_snapshot_or_backtrack_is_attached_to_another_history(fleet):
    await archive_with_image(await fleet.start_backup())
    common = fleet.end
    await archive_and_put_back(fleet)
    own, compare = (
        fleet.write(fill=b"y"),
        partial(has_wal, VolumeSource(fleet.storage, positions_s=TIMEOUT_S)),
    )
    task = task_of("monday", volume="vol-9", snapshot=True)
    writer = await BackupWriter.open(fleet.archive, task, FLEET, encrypt=False)
    assert not await writer.link_snapshot("shop", "vol-1", own, 1, compare)
    assert await writer.link_snapshot("shop", "vol-1", common, 1, compare)

    task = task_of()
    task.volumes.add(volume_id="vol-2", parent_id="vol-1", branch_lsn=own)
    writer = await BackupWriter.open(fleet.archive, task, FLEET, encrypt=False)
    with pytest.raises(BadUsage, match="another history"):
        await writer.checked_end("vol-2", compare)


async def test_a_volume_that_the_archive_saw_left_is_not_continued(fleet):
    await archive_with_image(await fleet.start_backup())
    backtracked = task_of()
    backtracked.left_unix_ms["vol-1"] = 1
    await BackupWriter.open(fleet.archive, backtracked, FLEET, encrypt=False)
    with pytest.raises(BadUsage, match="another history"):
        await (await fleet.start_backup()).step(flush=True)


async def test_two_replicators_of_one_fleet_take_turns(fleet):
    first, second = await fleet.start_backup(), await fleet.start_backup()
    await archive_with_image(first)
    for backup in (second, first, second):
        fleet.write()
        await backup.step(flush=True)
    assert await fleet.restored(0) == (OLD_PAGE, fleet.log)
