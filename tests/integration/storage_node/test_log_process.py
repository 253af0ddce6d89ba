"""A real storage node process by both streams: durable over kill -9, typed refusals, nothing hurt.

The WAL is a stock PostgreSQL's, except where its bytes do not matter: zeros are what the engine
writes behind an XLOG_SWITCH, so they are right anywhere.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from boreal.errors import (
    BelowLogStart,
    BeyondLog,
    BorealError,
    CorruptWal,
    DiskFull,
    LineageNotAdopted,
    LogGap,
    MalformedRequest,
    NoBundle,
    NotNow,
    OversizeRequest,
    StaleEpoch,
    UnknownVolume,
)
from boreal.quorum import Lineage
from boreal.rpc.edge import calling, error_from_wire, open_channel, volume_ref
from boreal.rpc.frames import MAX_APPEND_BYTES, MAX_FRAME_BYTES, frame
from boreal.rpc.generated import control_pb2, storage_pb2, storage_pb2_grpc
from boreal.rpc.health import check
from boreal.types import WAL_SEGMENT_BYTES, Lsn, VolumeId
from tests.support.ports import free_ports
from tests.support.small_disk import SmallDisk, mounted
from tests.support.storage_node.node_process import (
    VOLUME,
    FakeControl,
    LogClient,
    NodeProcess,
    ack,
    append_stream_client,
    fake_control,
    log_client,
)
from tests.support.storage_node.segment_kit import engine_wal
from tests.support.waiting import TIMEOUT_S, until_async

START = Lsn(3 * WAL_SEGMENT_BYTES)


@pytest.fixture
def node(control: tuple[FakeControl, str], tmp_path: Path) -> Iterator[NodeProcess]:
    node = NodeProcess("sn-1", tmp_path, control[1])
    try:
        yield node
    finally:
        node.stop()


async def started(node: NodeProcess) -> None:
    await asyncio.to_thread(node.start)


async def killed(node: NodeProcess) -> None:
    await asyncio.to_thread(node.stop)


async def is_ready(node: NodeProcess) -> bool:
    try:
        await check(node.address, ready=True, within_s=TIMEOUT_S)
    except NotNow:
        return False
    return True


async def test_a_node_is_ready_only_while_it_has_every_volume(tmp_path: Path) -> None:
    async with fake_control() as (control, address):
        node = NodeProcess("sn-1", tmp_path, address)
        try:
            await started(node)
            await until_async(lambda: is_ready(node))  # a new fleet has no volume
            async with log_client(node.address) as client:
                await client.create(1, START)
                control.volumes = [VolumeId("vol-1"), VolumeId("vol-2")]
                async with asyncio.timeout(TIMEOUT_S):
                    while await is_ready(node):
                        await asyncio.sleep(0.05)
                with pytest.raises(NotNow, match="copies it from its peers"):
                    await LogClient(stub=client.stub, volume=VolumeId("vol-2")).create(1, START)
            control.volumes = [VolumeId("vol-1")]
            await until_async(lambda: is_ready(node))
        finally:
            node.stop()


async def test_a_node_that_never_heard_the_control_plane_is_not_ready(tmp_path: Path) -> None:
    node = NodeProcess("sn-1", tmp_path, f"127.0.0.1:{free_ports(1)[0]}")
    try:
        await started(node)
        await check(node.address, ready=False, within_s=TIMEOUT_S)
        assert not await is_ready(node)
    finally:
        node.stop()


async def test_a_node_that_lacks_much_log_is_alive_but_not_ready(node: NodeProcess) -> None:
    await started(node)
    async with log_client(node.address) as client:
        await client.create(1, START)
        await client.append(1, START, bytes(1000))
        await until_async(lambda: is_ready(node))
        with pytest.raises(LogGap):
            await client.append(1, START + 2 * WAL_SEGMENT_BYTES - 8, bytes(8))
        await check(node.address, ready=False, within_s=TIMEOUT_S)
        with pytest.raises(NotNow):
            await check(node.address, ready=True, within_s=TIMEOUT_S)
        at = START + 1000
        while at < START + WAL_SEGMENT_BYTES:
            size = min(MAX_APPEND_BYTES, START + WAL_SEGMENT_BYTES - at)
            at = await client.append(1, at, bytes(size))
        await check(node.address, ready=True, within_s=TIMEOUT_S)


async def test_both_streams_write_the_same_log_and_a_kill_loses_nothing(node: NodeProcess) -> None:
    wal = engine_wal()
    volumes = {"grpc": VolumeId("by-grpc"), "lane": VolumeId("by-lane")}
    end = Lsn(wal.start + 2_345_678)
    await started(node)
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        for volume in volumes.values():
            await LogClient(stub=client.stub, volume=volume).create(1, wal.start)
        for at in range(wal.start, end, 300_001):
            data = wal.at(at, min(end, at + 300_001))
            by_grpc = LogClient(stub=client.stub, volume=volumes["grpc"])
            by_stream = LogClient(stub=client.stub, volume=volumes["lane"])
            assert await by_grpc.append(1, at, data) == at + len(data)
            assert await stream.append(by_stream.request(1, at, data)) == at + len(data)
    await killed(node)
    await started(node)
    async with log_client(node.address) as client:
        for volume in volumes.values():
            each = LogClient(stub=client.stub, volume=volume)
            assert (await each.position(1)).scl == end
            assert await each.log(1, wal.start, 0) == wal.at(wal.start, end)
            assert await each.log(1, wal.start + 7, end - 9) == wal.at(wal.start + 7, end - 9)


async def test_frames_that_come_together_are_answered_in_order(node: NodeProcess) -> None:
    await started(node)
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        await client.create(1, START)
        requests = [
            client.request(1, START, bytes(100)),
            client.request(0, START + 100, bytes(100)),
            client.request(1, START + 100, bytes(100)),
            client.request(1, START + 500, bytes(100)),
            client.request(1, START + 150, bytes(100)),
            LogClient(stub=client.stub, volume=VolumeId("other")).request(1, START, b""),
            client.request(1, START + 250, b"", START + 250),
        ]
        stream.send(b"".join(frame(request.SerializeToString()) for request in requests))
        outcomes = [await stream.receive() for _ in requests]
        assert [outcome.error.code for outcome in outcomes] == [
            *("", "StaleEpoch", "", "LogGap", "", "UnknownVolume", "")
        ]
        assert (await client.position(1)).scl == START + 250
        assert (await client.position(1)).vdl == START + 250


async def test_garbage_on_the_stream_is_answered_and_disconnected(node: NodeProcess) -> None:
    await started(node)
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as good:
        await client.create(1, START)
        at = START
        for data, error in (
            (frame(b"\xff" * 40), MalformedRequest),
            (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", OversizeRequest),
            ((MAX_FRAME_BYTES + 1).to_bytes(4, "big") + b"x", OversizeRequest),
        ):
            async with append_stream_client(node.frames_port) as bad:
                whole = frame(client.request(1, at, bytes(100)).SerializeToString())
                bad.send(whole + data)
                assert ack(await bad.receive()) == at + 100  # what came before it counts
                assert isinstance(error_from_wire((await bad.receive()).error), error), data
                with pytest.raises(EOFError):
                    await bad.receive()
            assert await good.append(client.request(1, at + 100, bytes(9))) == at + 109
            at = Lsn(at + 109)


async def test_wrong_requests_get_typed_errors_and_the_node_goes_on(node: NodeProcess) -> None:
    await started(node)
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        await client.create(2, START)
        unknown = LogClient(stub=client.stub, volume=VolumeId("nobody"))
        wrong: list[tuple[LogClient, int, int, bytes, type[BorealError]]] = [
            (client, 1, START, b"", StaleEpoch),
            (client, 3, START, bytes(8), LineageNotAdopted),
            (client, 2, START + 1, bytes(8), LogGap),
            (client, 2, 1 << 63, bytes(8), LogGap),
            (client, 2, START, bytes(MAX_APPEND_BYTES + 1), OversizeRequest),
            (client, 2, START, b"no WAL page" * 10, MalformedRequest),
            (unknown, 2, START, bytes(8), UnknownVolume),
        ]
        for caller, epoch, at, data, error in wrong:
            with pytest.raises(error):
                await caller.append(epoch, at, data)
            with pytest.raises(error):
                await stream.append(caller.request(epoch, at, data))
        with pytest.raises(StaleEpoch) as caught:
            await client.log(1, START, 0)
        assert caught.value.details["promised_epoch"] == 2
        with pytest.raises(StaleEpoch):
            await client.position(1)
        with pytest.raises(BelowLogStart):
            await client.log(2, START - 1, START)
        with pytest.raises(BeyondLog):
            await client.log(2, START, START + 1)
        with pytest.raises(MalformedRequest):
            await client.adopt(3, Lineage.of([(2, START)]))
        with pytest.raises(MalformedRequest):
            await unknown.create(1, START + 1)
        assert await client.append(2, START, bytes(100)) == START + 100


async def test_a_fenced_segment_waits_for_its_writer(node: NodeProcess) -> None:
    await started(node)
    async with log_client(node.address) as client:
        await client.create(1, START)
        await client.append(1, START, bytes(100))
        assert (await client.fence(4)).promised_epoch == 4
        await killed(node)
        await started(node)
        with pytest.raises(StaleEpoch):
            await client.append(1, START + 100, bytes(1))
        position = await client.adopt(4, Lineage.of([(1, START), (4, START + 60)]))
        assert position.scl == START + 60
        assert await client.append(4, START + 60, bytes(50)) == START + 110


async def test_a_flipped_bit_is_not_served_by_the_node(node: NodeProcess) -> None:
    wal = engine_wal()
    await started(node)
    async with log_client(node.address) as client:
        await client.create(1, wal.start)
        end = wal.start + 900_000
        await client.append(1, wal.start, wal.at(wal.start, end))
        (path,) = (node.data_dir / "volumes" / VOLUME / "log").glob("0" * 7 + "1*")
        with path.open("r+b") as file:
            file.seek(400_000)
            flipped = bytes([file.read(1)[0] ^ 1])
            file.seek(400_000)
            file.write(flipped)
        with pytest.raises(CorruptWal):
            await client.log(1, wal.start, end)
        assert await client.log(1, wal.start, wal.start + 390_000) == wal.at(
            wal.start, wal.start + 390_000
        )
        assert await client.log(1, wal.start + 500_000, end) == wal.at(wal.start + 500_000, end)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[SmallDisk]:
    """A file system with room for one segment file and little else."""
    with mounted(tmp_path, 20) as disk:
        yield disk


async def test_a_full_disk_acknowledges_nothing_and_heals(
    control: tuple[FakeControl, str], small_disk: SmallDisk
) -> None:
    node = NodeProcess("sn-1", small_disk.path, control[1])
    try:
        await started(node)
        async with (
            log_client(node.address) as client,
            append_stream_client(node.frames_port) as stream,
        ):
            await client.create(1, START)
            at = await stream.append(client.request(1, START, bytes(1000)))
            with suppress(DiskFull):
                while True:
                    at = await stream.append(client.request(1, at, bytes(1 << 20)))
            assert (await client.position(1)).scl == at > START + (16 << 20)
            assert await stream.append(client.request(1, at, b"")) == at, "it renews the lease"
            small_disk.resize(60)
            assert await stream.append(client.request(1, at, bytes(1 << 20))) == at + (1 << 20)
    finally:
        await asyncio.to_thread(node.stop, signal.SIGTERM)


async def test_the_node_reports_and_stops_cleanly(
    node: NodeProcess, control: tuple[FakeControl, str]
) -> None:
    await started(node)
    async with log_client(node.address) as client:
        await client.create(1, START)
        await client.append(1, START, bytes(100), vdl=START + 50)
    expected = [(VOLUME, START + 100, START + 50)]

    def reported() -> list[tuple[str, int, int]]:
        report = control[0].reports.get("sn-1", control_pb2.StorageHeartbeatRequest())
        return [(each.volume_id, each.scl, each.vdl) for each in report.segments]

    async with asyncio.timeout(TIMEOUT_S):
        while reported() != expected:  # it reports at any moment
            await asyncio.sleep(0.05)
    assert control[0].reports["sn-1"].node.addresses.log == node.address
    again = await asyncio.to_thread(
        subprocess.run, node.command(), capture_output=True, timeout=TIMEOUT_S, check=False
    )
    assert again.returncode == 1
    assert b"in use by another storage node" in again.stderr
    assert await asyncio.to_thread(node.stop, signal.SIGTERM) == 0, node.output


async def test_bundles_by_grpc(node: NodeProcess) -> None:
    await started(node)
    channel = open_channel(node.address)
    stub: storage_pb2_grpc.BundlesAsyncStub = storage_pb2_grpc.BundlesStub(channel)
    ref, data = volume_ref(VOLUME, 1), os.urandom(2_500_000)
    digest = hashlib.sha256(data).digest()
    async with log_client(node.address) as client:
        await client.create(1, START)
    with pytest.raises(NoBundle), calling("node", "GetManifest"):
        await stub.GetManifest(storage_pb2.GetManifestRequest(volume=ref), timeout=TIMEOUT_S)
    find = storage_pb2.FindMissingRequest(volume=ref, sha256=[digest])
    assert (await stub.FindMissing(find, timeout=TIMEOUT_S)).sha256 == [digest]
    chunks = [
        storage_pb2.PutContentRequest(volume=ref, sha256=digest, data=data[at : at + 1_000_000])
        for at in range(0, len(data), 1_000_000)
    ]
    await stub.PutContent(iter(chunks), timeout=TIMEOUT_S)
    assert not (await stub.FindMissing(find, timeout=TIMEOUT_S)).sha256
    manifest = storage_pb2.BundleManifest(
        end_lsn=START + 5, files=[storage_pb2.BundleFile(path="f", sha256=digest)]
    )
    put = storage_pb2.PutManifestRequest(volume=ref, manifest=manifest)
    await stub.PutManifest(put, timeout=TIMEOUT_S)
    slots = storage_pb2.ReplicationSlots(epoch=1, revision=1, content=b"slots")
    await stub.PutSlots(storage_pb2.PutSlotsRequest(volume=ref, slots=slots), timeout=TIMEOUT_S)
    await killed(node)
    await started(node)
    got = await stub.GetManifest(storage_pb2.GetManifestRequest(volume=ref), timeout=TIMEOUT_S)
    assert got == manifest
    assert await stub.GetSlots(storage_pb2.GetSlotsRequest(volume=ref), timeout=TIMEOUT_S) == slots
    content = storage_pb2.GetContentRequest(volume=ref, sha256=digest)
    assert b"".join([c.data async for c in stub.GetContent(content, timeout=TIMEOUT_S)]) == data
    stale = storage_pb2.GetManifestRequest(volume=volume_ref(VOLUME, 0))
    with pytest.raises(StaleEpoch), calling("node", "GetManifest"):
        await stub.GetManifest(stale, timeout=TIMEOUT_S)
    await channel.close(None)


async def test_a_fence_tells_how_long_the_writer_was_silent(node: NodeProcess) -> None:
    await started(node)
    async with log_client(node.address) as client, append_stream_client(node.frames_port) as stream:
        await client.create(1, START)
        before = time.monotonic()
        await stream.append(client.request(1, START, b""))
        fences = [await client.fence(2) for _ in range(3)]
        for fence in fences:
            assert fence.writer_silent_ms <= (time.monotonic() - before) * 1000
        with pytest.raises(StaleEpoch):
            await stream.append(client.request(1, START, b""))
        last = await client.fence(2)  # what it refused is no word of a writer's
        assert last.writer_silent_ms >= fences[-1].writer_silent_ms
