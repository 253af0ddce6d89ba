"""Goal: a storage node serves each volume with that volume's engine, and refuses unknown engines.

Method: real nodes that also know `toy_engine`, whose pages have 16 KiB, against a model.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import AsyncExitStack, suppress

import pytest
from click.testing import CliRunner

from boreal import engines
from boreal.errors import MalformedRequest, NotIndexedYet, VolumeMismatch
from boreal.quorum import EpochStart, Lineage
from boreal.rpc.edge import calling, fork_to_wire, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import WAL_SEGMENT_BYTES
from storage_node.check.node import main as check
from storage_node.log.branch import BranchDirectory
from storage_node.log.segment import Segment
from storage_node.log.state_file import VolumeMetadata, read_state
from storage_node.log.volumes import Volumes
from tests.support.ports import free_ports
from tests.support.storage_node import toy_engine
from tests.support.storage_node.node_process import VOLUME, NodeProcess, fake_control, log_client
from tests.support.storage_node.page_stream_kit import page_stream_client
from tests.support.storage_node.page_volume_kit import storage_config
from tests.support.storage_node.toy_engine import FILE, PAGE_BYTES
from tests.support.waiting import TIMEOUT_S, until_async
from tests.support.wal_builder import WalBuilder

START = WAL_SEGMENT_BYTES
REF = volume_ref(VOLUME, 1)
IMPORTED, EXTENDED, ASKED = 100, 150, 200
"""Blocks. Each is more than one message holds."""


@pytest.fixture
def known(monkeypatch):
    monkeypatch.setitem(engines.MODULES, "toy", toy_engine.__name__)


def workload():
    """The imported pages, the WAL, and the pages after it."""
    pages = [bytearray(bytes((n + 1,)) * PAGE_BYTES) for n in range(IMPORTED)]
    for page in pages[::2]:
        page[100:12_000] = bytes(11_900)
    imported = b"".join(pages)
    pages += [bytearray(PAGE_BYTES) for _ in range(EXTENDED - IMPORTED)]
    wal = WalBuilder()
    for n in range(3000):
        block, offset = EXTENDED - 1 - n * 3 % EXTENDED, PAGE_BYTES - 1 - n % 4000
        toy_engine.write(wal, block, offset, n % 256)
        pages[block][offset] = n % 256
    return imported, wal, b"".join(pages)


async def load(node, imported, wal):
    async with log_client(node.address) as log:
        await log.create(1, START, "toy")
        assert (await log.position(1)).engine == "toy"
        for at in range(0, len(wal.data), 1 << 20):
            await log.append(1, START + at, bytes(wal.data[at : at + (1 << 20)]), wal.end)
    messages = [
        storage_pb2.ImportPagesRequest(
            volume=REF,
            lsn=START,
            fork=fork_to_wire(FILE),
            first_block=at // PAGE_BYTES,
            pages=imported[at : at + (1 << 20)],
        )
        for at in range(0, len(imported), 1 << 20)
    ]
    messages[-1].last = True
    async with open_channel(f"127.0.0.1:{node.pages_port}") as channel:
        stub = storage_pb2_grpc.StoragePagesStub(channel)
        with calling("node", "ImportPages"):
            done = await stub.ImportPages(iter(messages), timeout=TIMEOUT_S, wait_for_ready=True)
    assert done.pages == IMPORTED


async def read(node, lsn):
    request = storage_pb2.GetPagesRequest(
        volume=REF, fork=fork_to_wire(FILE), count=ASKED, lsn=lsn, lineage_epoch=1
    )
    async with page_stream_client(node.page_frames_port) as client:
        images = await client.images(client.begin(request))
    assert [len(each.exists) for each in images] == [64, 64, 64, 8]
    assert sum(sum(each.exists) for each in images) == EXTENDED
    return b"".join(each.pages for each in images)[: EXTENDED * PAGE_BYTES]


async def test_a_volume_and_its_rebuilt_copy_use_its_engine(tmp_path, monkeypatch, known):
    monkeypatch.setenv("BOREAL_RETAIN_LOG_MIB", "1")  # small layers, so that some are sealed
    imported, wal, expected = workload()
    async with AsyncExitStack() as stack:
        control, address = await stack.enter_async_context(fake_control())
        nodes = [NodeProcess(f"sn-{n}", tmp_path, address) for n in range(1, 5)]
        for node in nodes:
            node.module = toy_engine.__name__
            stack.callback(node.stop)
        await asyncio.gather(*(asyncio.to_thread(node.start) for node in nodes))
        await asyncio.gather(*(load(node, imported, wal) for node in nodes))
        first, last = nodes[0], nodes[-1]
        assert await read(first, wal.end) == expected

        async with open_channel(f"127.0.0.1:{first.pages_port}") as channel:
            stub = storage_pb2_grpc.StoragePagesStub(channel)
            request = storage_pb2.GetIndexStateRequest(volume=REF)
            await until_async(lambda: _has_images(stub, request))
        assert await read(first, wal.end) == expected  # now from page images

        last.stop()
        shutil.rmtree(last.data_dir)
        control.volumes = [VOLUME]
        await asyncio.to_thread(last.start)
        state = last.data_dir / "volumes" / VOLUME / "state"
        await until_async(lambda: state.exists() and not read_state(state).joining)
        assert read_state(state).metadata.engine == "toy"

        async def rebuilt():
            with suppress(NotIndexedYet):  # the page process learns of it a moment later
                return await read(last, wal.end)

        assert await until_async(rebuilt) == expected
    result = CliRunner().invoke(check, [str(first.data_dir)])
    assert result.exit_code == 0, result.output


async def _has_images(stub, request):
    state = await stub.GetIndexState(request)
    return state.versions > 0 and not state.unsettled


async def test_no_engine_means_postgres_and_an_unknown_one_is_refused(tmp_path):
    node = NodeProcess("sn-1", tmp_path, f"127.0.0.1:{free_ports(1)[0]}")
    await asyncio.to_thread(node.start)
    try:
        async with log_client(node.address) as log:
            with pytest.raises(MalformedRequest, match=r"unknown engine 'toy'.*supports postgres"):
                await log.create(1, START, "toy")
            assert not list((node.data_dir / "volumes").iterdir())
            await log.create(1, START)
            await log.create(1, START, "postgres")
            assert (await log.position(1)).engine == "postgres"
    finally:
        node.stop()


def _toy_volume(config):
    config.volumes_dir.mkdir(parents=True, exist_ok=True)
    metadata = VolumeMetadata(system_identifier=1, start=START, engine="toy")
    return Segment.create(config.volume(VOLUME), 1, metadata)


def test_a_branch_inherits_the_engine(tmp_path, known):
    config, wal = storage_config(tmp_path), WalBuilder()
    parent = _toy_volume(config)
    toy_engine.write(wal, 0, 0, 1)
    parent.stage(1, START, bytes(wal.data), wal.end)
    parent.flush()
    parent.bundles.put_manifest(storage_pb2.BundleManifest(redo_lsn=wal.end, end_lsn=wal.end))
    lineage = Lineage((*parent.state.lineage.entries, EpochStart(2, wal.end)))
    directory = BranchDirectory(VOLUME, parent, config.volume("branch"), lineage)
    branch = directory.complete(directory.begin(wal.end))
    assert branch.metadata.engine == "toy"
    branch.close()
    parent.close()


def test_a_stored_volume_keeps_its_engine(tmp_path, monkeypatch, known):
    config = storage_config(tmp_path)
    _toy_volume(config).close()
    volumes = Volumes(config)
    with pytest.raises(VolumeMismatch):
        volumes.create(VOLUME, 1, VolumeMetadata(system_identifier=1, start=START))
    volumes.close()

    monkeypatch.delitem(engines.MODULES, "toy")
    with pytest.raises(MalformedRequest, match="unknown engine 'toy'"):
        Volumes(config).find(VOLUME)
    (config.data_dir / "lock").touch()
    result = CliRunner().invoke(check, [str(config.data_dir)])
    assert (result.exit_code, "unknown engine 'toy'" in result.output) == (2, True)
