"""Goal: a replica volume gets its source's lineage, pages, WAL and bundles in a safe order, and
says which node it waits for.

Method: the real clients and shipper against six in-memory nodes behind real sockets.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from hashlib import sha256
from types import SimpleNamespace

import pytest

from boreal.errors import DiskFull, IngestStopped, MissingObject, StaleEpoch
from boreal.quorum import Lineage
from boreal.rpc.generated.replicator_pb2 import ReplicaTask
from boreal.types import PAGE_BYTES, Fork, RelationFork
from compute_node.replicator import fill_steps, replica_volume
from compute_node.replicator.replica_volume import ReplicaVolume
from compute_node.replicator.restore import BUNDLE_SPACING_BYTES, Restore, bundles_to_store
from compute_node.storage.client import BundleFile, BundleManifest, manifest_to_wire
from compute_node.storage.page_import import PageRun
from compute_node.storage.volume_client import VolumeClient
from tests.support.fake_storage import LOG_START, SYSTEM_IDENTIFIER, FakeStorageNode, running
from tests.support.waiting import until_async

HEAP = RelationFork(1663, 5, 1259, Fork.MAIN)
FIRST = Lineage.of([(1, 8), (4, 4096)])
LATER = Lineage.of([*FIRST.entries, (2**40 + 1, LOG_START + 800)])


@asynccontextmanager
async def replica():
    nodes = [FakeStorageNode(f"sn-{n}") for n in range(1, 7)]
    storage = VolumeClient("vol-1", 0)
    async with running(*nodes) as members, ReplicaVolume(storage) as volume:
        await storage.set_members(members)
        try:
            yield volume, nodes
        finally:
            await storage.close()


async def create(volume):
    await volume.create(
        system_identifier=SYSTEM_IDENTIFIER, lineage=LATER, start=LOG_START, encrypted=False
    )


def bundle_at(end):
    return BundleManifest(redo=end, end=end, timeline=1, epoch=4, taken_at="", files=())


async def test_wal_crosses_a_change_of_writer_and_a_bundle_waits_for_its_wal():
    async with replica() as (volume, nodes):
        await create(volume)
        assert all(node.state.lineage == FIRST for node in nodes)
        await volume.append(LOG_START, b"a" * 800, FIRST)
        storing = asyncio.create_task(volume.put_bundle(bundle_at(LOG_START + 1600), bytes))
        await volume.wait_durable(LOG_START + 800)
        assert not any(node.manifests for node in nodes)
        await volume.append(LOG_START + 800, b"b" * 800, LATER)
        await storing
        assert volume.storage.epoch == LATER.last.epoch
        complete = [node for node in nodes if node.log == b"a" * 800 + b"b" * 800]
        assert len(complete) >= 4
        assert all(node.state.lineage == LATER for node in complete)

        for node in nodes:
            node.index_failure = "an unknown resource manager"
        with pytest.raises(IngestStopped, match="an unknown resource manager"):
            await volume.wait_readable(volume.end)


async def test_a_wait_for_a_quorum_names_the_down_nodes_and_ends_at_a_fence():
    async with replica() as (volume, nodes):
        await create(volume)
        for node in nodes[:3]:
            await node.kill()
        await volume.append(LOG_START, b"a" * 800, FIRST)
        await until_async(lambda: volume.waiting_for.startswith("sn-1, sn-2, sn-3 take no WAL"))
        assert volume.vdl == LOG_START
        nodes[0].fence(2**41)
        await nodes[0].start()
        with pytest.raises(StaleEpoch):
            await volume.wait_durable(volume.end)


async def test_an_import_ends_with_the_error_of_its_source_or_of_one_node():
    async def runs(*, damaged):
        yield PageRun(relation=HEAP, first=0, pages=bytes(PAGE_BYTES))
        if damaged:
            raise MissingObject("part 2 is missing")

    async with replica() as (volume, nodes):
        await create(volume)
        with pytest.raises(MissingObject):
            await volume.import_pages(LOG_START, runs(damaged=True))
        nodes[1].failure = DiskFull("no room")
        with pytest.raises(DiskFull, match="sn-2: no room"):
            await volume.import_pages(LOG_START, runs(damaged=False))


async def test_a_restore_sends_a_large_bundle_again_if_too_few_nodes_have_all_of_it(monkeypatch):
    monkeypatch.setattr(replica_volume, "_HELD_BYTES", 0)
    monkeypatch.setattr(fill_steps, "_FIRST_RETRY_S", 0)
    data = {sha256(each).digest(): each for each in (b"staged", b"held")}
    files = [BundleFile(path=h.hex(), sha256=h, size_bytes=len(data[h]), mode=0) for h in data]
    manifest = manifest_to_wire(replace(bundle_at(LOG_START + 800), files=tuple(files)))

    async with replica() as (volume, nodes):
        missed_by = nodes[:3]

        async def contents():
            for content in data.items():
                yield content
            while missed_by:
                missed_by.pop().contents.clear()

        async def bundle(_end):
            return SimpleNamespace(manifest=manifest, contents=contents)

        job = SimpleNamespace(state=SimpleNamespace(error=""), task=ReplicaTask())
        backup = SimpleNamespace(bundle_ends=[manifest.end_lsn], bundle=bundle)
        await create(volume)
        await volume.append(LOG_START, b"a" * 800, FIRST)
        async with asyncio.timeout(20):
            await fill_steps.retry(job, Restore(job, backup, volume)._copy_bundles)
        assert sum(bool(node.manifests) for node in nodes) >= 4


def test_a_restore_stores_the_last_bundle_and_spaced_out_earlier_ones():
    step = BUNDLE_SPACING_BYTES // 4
    assert bundles_to_store([step]) == [step]
    assert bundles_to_store([n * step for n in range(1, 11)]) == [2 * step, 6 * step, 10 * step]
