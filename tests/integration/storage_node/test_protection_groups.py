"""Goal: nodes enforce membership epochs, and a copy counts only once it has passed its barrier.

Method: real nodes with `toy_engine`, under a control plane whose groups the test sets. A group has
four running members, the least that a new member's barrier takes; the other two never answer.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import signal
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import pytest

from boreal import engines
from boreal.errors import (
    BadUsage,
    NotIndexedYet,
    NotNow,
    StaleEpoch,
    StaleMembership,
    UnknownVolume,
)
from boreal.quorum import Lineage
from boreal.rpc.edge import calling, fork_to_wire, lineage_to_wire, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.rpc.generated.fleet_pb2 import GroupMember, ProtectionGroup
from boreal.types import WAL_SEGMENT_BYTES
from storage_node.config import VolumeLayout
from storage_node.log.segment import Segment
from storage_node.log.state_file import Base
from tests.support.storage_node import toy_engine
from tests.support.storage_node.node_process import VOLUME, NodeProcess, log_client
from tests.support.storage_node.page_stream_kit import page_stream_client
from tests.support.storage_node.toy_engine import FILE, PAGE_BYTES
from tests.support.waiting import TIMEOUT_S, until_async
from tests.support.wal_builder import WalBuilder

START = 2 * WAL_SEGMENT_BYTES
BLOCKS = 4
RUNNING = ("sn-1", "sn-2", "sn-3", "sn-4")


class Fleet:
    """The nodes, their control plane, and one WAL that all volumes have."""

    def __init__(self, control, nodes):
        self.control, self.nodes = control, nodes
        self.wal = WalBuilder(start=START)
        self.pages = bytearray(b"\1" * BLOCKS * PAGE_BYTES)
        self.write(1)

    def write(self, byte):
        for block in range(BLOCKS):
            toy_engine.write(self.wal, block, byte, byte + 1)
            self.pages[block * PAGE_BYTES + byte] = byte + 1

    def set_group(self, volumes, last, *, learner="", enforced_epoch=0):
        members = [*(GroupMember(name=name) for name in (*RUNNING, "sn-5")), last]
        self.control.groups = [
            ProtectionGroup(
                volume_ids=volumes, members=members, learner=learner, enforced_epoch=enforced_epoch
            )
        ]

    async def create(self, name, volume=VOLUME, start=START):
        """Create a volume that began one WAL file before START, with its pages as of `start`."""
        node, ref = self.nodes[name], volume_ref(volume, 1)
        request = storage_pb2.CreateVolumeRequest(
            volume=ref,
            start_lsn=start,
            engine="toy",
            lineage=lineage_to_wire(Lineage.of([(1, WAL_SEGMENT_BYTES)])),
        )
        async with log_client(node.address) as log:
            with calling(name, "CreateVolume"):
                await log.stub.CreateVolume(request, timeout=TIMEOUT_S)
        if "--log-only" in node.options:
            return
        pages = storage_pb2.ImportPagesRequest(
            volume=ref,
            lsn=start,
            fork=fork_to_wire(FILE),
            pages=b"\1" * BLOCKS * PAGE_BYTES,
            last=True,
        )
        async with open_channel(f"127.0.0.1:{node.pages_port}") as channel:
            stub = storage_pb2_grpc.StoragePagesStub(channel)
            await stub.ImportPages(iter([pages]), timeout=TIMEOUT_S, wait_for_ready=True)

    async def append(self, name, volume=VOLUME, membership_epoch=0):
        async with log_client(self.nodes[name].address) as log:
            client = replace(log, volume=volume, membership_epoch=membership_epoch)
            await client.append(1, START, bytes(self.wal.data), self.wal.end)

    async def load(self, name, volume=VOLUME):
        await self.create(name, volume)
        await self.append(name, volume)

    async def put_bundle(self, name, content):
        """Store a bundle that ends with the WAL, and slots."""
        ref, sha256 = volume_ref(VOLUME, 1), hashlib.sha256(content).digest()
        file = storage_pb2.BundleFile(path="file", sha256=sha256)
        manifest = storage_pb2.BundleManifest(redo_lsn=START, end_lsn=self.wal.end, files=[file])
        slots = storage_pb2.ReplicationSlots(epoch=1, revision=self.wal.end, content=content)
        async with open_channel(self.nodes[name].address) as channel:
            stub = storage_pb2_grpc.BundlesStub(channel)
            put = storage_pb2.PutContentRequest(volume=ref, sha256=sha256, data=content)
            await stub.PutContent(iter([put]))
            await stub.PutManifest(storage_pb2.PutManifestRequest(volume=ref, manifest=manifest))
            await stub.PutSlots(storage_pb2.PutSlotsRequest(volume=ref, slots=slots))

    def reports(self, name):
        """The last reports of the node's running process, not of one before it."""
        request = self.control.reports.get(name)
        if request is None or request.pid != self.nodes[name].pid:
            return {}
        return {report.volume_id: report for report in request.segments}

    async def until_reported(self, name, volumes, condition):
        def holds():
            reports = self.reports(name)
            return all(each in reports and condition(reports[each]) for each in volumes)

        await until_async(holds, f"{name}'s reports")

    async def until_has_pages(self, name, volume=VOLUME, epoch=1):
        request = storage_pb2.GetPagesRequest(
            volume=volume_ref(volume, epoch),
            fork=fork_to_wire(FILE),
            count=BLOCKS,
            lsn=self.wal.end,
            lineage_epoch=1,
        )

        async def read():
            async with page_stream_client(self.nodes[name].page_frames_port) as client:
                with suppress(NotIndexedYet):
                    return (await client.images(client.begin(request)))[0].pages

        assert await until_async(read) == self.pages


def counts(report):
    return report.promised_epoch > 0 and not report.HasField("copy") and not report.failure


@pytest.fixture
async def fleet(tmp_path, control):
    fake, address = control
    nodes = {name: NodeProcess(name, tmp_path, address) for name in (*RUNNING, "sn-7")}
    async with AsyncExitStack() as stack:
        for node in nodes.values():
            node.module = toy_engine.__name__
            stack.callback(node.stop)
        await asyncio.gather(*(asyncio.to_thread(node.start) for node in nodes.values()))
        await until_async(lambda: fake.reports.keys() == nodes.keys())
        yield Fleet(fake, nodes)


async def test_a_node_enforces_its_epoch_and_exits_when_refused(tmp_path, control):
    fake, address = control
    node = NodeProcess("sn-1", tmp_path, address)
    async with AsyncExitStack() as stack:
        stack.callback(node.stop)
        await asyncio.to_thread(node.start)
        log = await stack.enter_async_context(log_client(node.address))
        await log.create(1, START)
        members = [GroupMember(name="sn-1"), GroupMember(name="sn-9", since_epoch=2)]
        fake.groups = [ProtectionGroup(volume_ids=[VOLUME], members=members, enforced_epoch=2)]
        fleet = Fleet(fake, {"sn-1": node})
        await fleet.until_reported("sn-1", [VOLUME], lambda report: report.membership_epoch == 2)
        first = fake.reports.pop("sn-1")
        assert 0 < first.disk.free_bytes <= first.disk.total_bytes

        node.stop()
        fake.groups = []
        await asyncio.to_thread(node.start)
        log = await stack.enter_async_context(log_client(node.address))
        bundles = storage_pb2_grpc.BundlesStub(
            await stack.enter_async_context(open_channel(node.address))
        )
        stale = replace(log, membership_epoch=1)
        ref = stale.ref(1)
        for call in (
            lambda: stale.fence(2),
            lambda: stale.adopt(2, Lineage.of([(1, START), (2, START)])),
            lambda: stale.append(1, START, b""),
            lambda: stale.append(1, START, bytes(8)),
            lambda: stale.position(1),
            lambda: stale.create(1, START),
            lambda: bundles.PutManifest(storage_pb2.PutManifestRequest(volume=ref)),
            lambda: bundles.GetManifest(storage_pb2.GetManifestRequest(volume=ref)),
            lambda: bundles.PutSlots(storage_pb2.PutSlotsRequest(volume=ref)),
            lambda: bundles.GetSlots(storage_pb2.GetSlotsRequest(volume=ref)),
        ):
            with pytest.raises(StaleMembership), calling("sn-1", "a counted call"):
                await call()
        newer = replace(log, membership_epoch=3)
        assert await newer.append(1, START, bytes(8)) == START + 8
        assert await stale.log(1, START, 0) == bytes(8)
        position = await newer.position(1)
        assert (position.promised_epoch, position.membership_epoch) == (1, 2)

        await until_async(lambda: "sn-1" in fake.reports)
        assert fake.reports["sn-1"].node.id == first.node.id != ""
        fake.refusal = BadUsage("another sn-1 is alive")
        assert await until_async(node.exit_status) == 1
        assert "another sn-1 is alive" in node.output
        assert "Traceback" not in node.output


async def test_a_learner_replaces_a_member_and_leaves_again(fleet):
    volumes = [VOLUME, *(f"vol-{n}" for n in range(2, 5))]
    await asyncio.gather(*(fleet.load(name, volume) for name in RUNNING for volume in volumes))
    await fleet.create("sn-7")  # a former copy, which must not pass for the new one
    for name in RUNNING:
        await fleet.put_bundle(name, b"first")
    # No peer has vol-0, so it is stuck; the others go on without it.
    fleet.control.volumes = listed = ["vol-0", *volumes]
    fleet.set_group(listed, GroupMember(name="sn-6"), learner="sn-7")
    await fleet.until_reported("sn-7", volumes, lambda report: report.copy.caught_up)
    assert not fleet.reports("sn-7")["vol-0"].copy.caught_up

    new = fleet.nodes["sn-7"]
    new.stop(signal.SIGKILL)
    fleet.write(2)
    for name in RUNNING:
        await fleet.append(name)
        await fleet.put_bundle(name, b"second")
    await asyncio.to_thread(new.start)
    await fleet.until_reported(
        "sn-7", [VOLUME], lambda report: report.copy.caught_up and report.scl == fleet.wal.end
    )
    async with log_client(new.address) as log:
        with pytest.raises(UnknownVolume):
            await log.position(1)
        with pytest.raises(NotNow):
            await replace(log, volume="vol-0").create(1, START)

    # Three members enforce the new epoch, and one of them is fenced and has the most WAL.
    away = fleet.nodes["sn-4"]
    os.kill(away.pid, signal.SIGSTOP)
    fleet.write(3)
    async with log_client(fleet.nodes["sn-1"].address) as log:
        await fleet.append("sn-1")
        await fleet.put_bundle("sn-1", b"third")
        await log.fence(2)
    joined = GroupMember(name="sn-7", since_epoch=1, replacing=True)
    fleet.set_group(listed, joined, enforced_epoch=1)
    await until_async(lambda: "enforce membership epoch 1; 4 are needed" in new.output)
    assert not any(map(counts, fleet.reports("sn-7").values()))

    os.kill(away.pid, signal.SIGCONT)
    await fleet.until_reported("sn-7", volumes, counts)
    async with log_client(new.address) as log, open_channel(new.address) as channel:
        with pytest.raises(StaleMembership):
            await log.position(2)
        current = replace(log, membership_epoch=1)
        with pytest.raises(StaleEpoch):
            await current.position(1)
        assert (await current.position(2)).scl == fleet.wal.end
        bundles, ref = storage_pb2_grpc.BundlesStub(channel), current.ref(2)
        manifest = await bundles.GetManifest(storage_pb2.GetManifestRequest(volume=ref))
        assert manifest.files[0].sha256 == hashlib.sha256(b"third").digest()
        assert (await bundles.GetSlots(storage_pb2.GetSlotsRequest(volume=ref))).content == b"third"
    await fleet.until_has_pages("sn-7", epoch=2)

    fleet.set_group(listed, GroupMember(name="sn-8", since_epoch=2), enforced_epoch=2)
    await until_async(lambda: not any((new.data_dir / "volumes").iterdir()))
    await until_async(lambda: not fleet.reports("sn-7"))


@pytest.mark.long
async def test_an_evicted_node_rebuilds_once_three_others_are_sound(fleet, monkeypatch):
    monkeypatch.setitem(engines.MODULES, "toy", toy_engine.__name__)
    volumes, evicted = [VOLUME, "clone"], fleet.nodes["sn-7"]
    await asyncio.gather(*(fleet.load(name, each) for name in RUNNING[:3] for each in volumes))
    for name in ("sn-3", "sn-4"):
        fleet.nodes[name].stop()
    await fleet.create("sn-7", start=WAL_SEGMENT_BYTES)  # the others begin after its end
    await fleet.load("sn-7", "clone")
    evicted.stop()
    layout = VolumeLayout(root=evicted.data_dir / "volumes" / "clone")
    clone = Segment(layout)
    clone.set_base(Base(VOLUME, WAL_SEGMENT_BYTES))
    clone.close()
    (marker := layout.root / "former").touch()

    fleet.control.volumes = volumes
    fleet.set_group(volumes, GroupMember(name="sn-7"))
    await asyncio.to_thread(evicted.start)
    await until_async(lambda: "rebuilding takes 3" in evicted.output)
    await fleet.until_reported("sn-7", [VOLUME], lambda report: "kept by no" in report.failure)
    assert marker.exists()

    await asyncio.to_thread(fleet.nodes["sn-3"].start)
    await until_async(lambda: not marker.exists())
    await fleet.until_reported("sn-7", volumes, counts)
    for volume in volumes:
        await fleet.until_has_pages("sn-7", volume)
