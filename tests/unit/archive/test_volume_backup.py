"""Goal: a backup resumes after lost WAL or a failed export, and never mixes two histories.

Method: the replicator's `VolumeBackup` copies from six in-memory storage nodes to an archive in
memory. The test plays the writer, and calls each step itself.
"""

import asyncio
from dataclasses import replace

import pytest

from boreal.archive.objects import Archive
from boreal.archive.reader import BackupReader
from boreal.archive.writer import BackupWriter
from boreal.errors import BadUsage, CorruptData, NoBundle
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, wal_segment_start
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


@pytest.mark.parametrize("written_since", [False, True])
async def test_disks_that_were_put_back_do_not_continue_the_backup(fleet, written_since):
    copies = [(node, node.state, node.log[:]) for node in fleet.nodes]
    end, wal = fleet.write(), fleet.log
    await archive_with_image(await fleet.start_backup())
    for node, state, log in copies:
        node.state, node.log = state, log
    if written_since:
        fleet.new_writer(2)
        assert fleet.write(500, b"y") > end
    backup = await fleet.start_backup()
    for _ in range(2):  # the job repeats a failed step
        with pytest.raises(BadUsage, match="another history"):
            await backup.step(flush=True)
    assert await fleet.restored(end) == (OLD_PAGE, wal)
