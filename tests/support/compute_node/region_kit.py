"""Regions in one process: the replicator's real data path over in-memory storage nodes.

The test is the control plane, which assigns tasks, and the writer, which writes to the nodes.
Links are plain gRPC channels on loopback.
"""

# ruff: noqa: N802 - the methods are named as the calls are

from __future__ import annotations

import asyncio
import hashlib
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from boreal.concurrency.tasks import TaskGroup
from boreal.engines import lookup
from boreal.errors import BelowLogStart, Unreachable
from boreal.quorum import Lineage
from boreal.rpc import foreign
from boreal.rpc.edge import calling, fork_to_wire, listen, make_server, open_channel
from boreal.rpc.generated import region_data_pb2_grpc, storage_pb2
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.control_pb2 import ReplicatorHeartbeatResponse
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Member
from boreal.rpc.generated.replicator_pb2 import MemberReport, MemberTask, ReplicaTask
from boreal.types import PAGE_BYTES, Epoch, Fork, RelationFork
from compute_node.replicator import sources
from compute_node.replicator.config import ReplicatorConfig
from compute_node.replicator.context import Context
from compute_node.replicator.cross_region.members import Members
from compute_node.replicator.cross_region.service import RegionDataService, add_follow
from compute_node.replicator.links import Links
from compute_node.replicator.replica_job import ReplicaJob
from tests.support.fake_storage import LOG_START, FakeStorageNode, running
from tests.support.waiting import until_async
from tests.support.wal_builder import WalBuilder, body

EAST, WEST = "us-east-1", "us-west-2"
HEAP = RelationFork(1663, 5, 1259, Fork.MAIN)
_LOGICAL_MESSAGE = 21


class Node(FakeStorageNode):
    """Also exports its pages, and records the GC horizon."""

    def __init__(self, name):
        super().__init__(name)
        self.indexed = 2**40
        self.pgmrpl = 0
        self.may_export = asyncio.Event()
        self.may_export.set()

    def append(self, request):
        self.pgmrpl = max(self.pgmrpl, request.pgmrpl)
        return super().append(request)

    async def GetLog(self, request, context):
        if request.start_lsn < self.state.start:
            raise BelowLogStart("it is gone")
        async for chunk in super().GetLog(request, context):
            yield chunk

    async def ExportPages(self, request, context):
        await self.may_export.wait()
        for fork, pages in self.pages.items():
            yield storage_pb2.ImportPagesRequest(fork=fork_to_wire(fork), pages=b"".join(pages))
        yield storage_pb2.ImportPagesRequest(last=True)


class _Links(Links):
    def __init__(self, network):
        super().__init__()
        self._network = network

    @contextmanager
    def call(self, region, lane, what):
        if region not in self._network:
            raise Unreachable(f"{region} is down")
        with calling(region, what):
            yield self._network[region]


class Replicator:
    """One incarnation."""

    def __init__(self, region, group):
        self.region, self._group = region, group
        config = ReplicatorConfig(control="", host="", port=0, data_dir=Path("/nonexistent"))
        self.created = []
        self.context = Context(config, SimpleNamespace(VolumeCreated=self._volume_created))
        self.context.links = _Links(region.network)
        self.context.fleet = region.name
        self.members = Members(self.context)
        self.address = ""

    async def _volume_created(self, request, **_):
        self.created.append(request)

    async def assign(self, step, *, primary, term=0, volume="vol", **fields):
        """Give it the region's one MemberTask."""
        members = [Member(region=name, uid=name) for name in (EAST, WEST)]
        task = MemberTask(
            spec=ClusterSpec(uid=self.region.name, name="main"),
            record=GlobalCluster(name="g", uid="g", term=term, primary=primary, members=members),
            volume_id=volume,
            step=step,
            **({"volume_term": term, "seal_incarnation": self.context.incarnation} | fields),
        )
        await self.context.set_members([node.member for node in self.region.nodes], {})
        response = ReplicatorHeartbeatResponse(region=self.region.name, global_members=[task])
        await self.context.links.update(response)
        self.members.assign(self._group, [task])

    def seed(self):
        """Start a ReplicaTask; return its job and its asyncio task."""
        spec = ClusterSpec(uid=self.region.name, name="main")
        job = ReplicaJob(self.context, ReplicaTask(spec=spec, volume_id="vol"))
        return job, self._group.create_task(job.run(sources.fill))

    @property
    def report(self):
        (report,) = self.members.reports()
        return report

    async def result(self):
        await until_async(lambda: self.report.result != MemberReport.NONE, "a result")
        return self.report.result, self.report.end_lsn

    def stop(self):
        self.members.assign(self._group, [])


class Region:
    """Six storage nodes, and the replicators that were started."""

    def __init__(self, name, network, stack, group):
        self.name, self.network = name, network
        self._stack, self._group = stack, group
        self.nodes = [Node(f"{name}-{n}") for n in range(1, 7)]

    async def start_replicator(self):
        """The newest one has the region's port."""
        replicator, server = Replicator(self, self._group), make_server()
        service = RegionDataService(replicator.context, replicator.members, None, foreign.caller)
        other = WEST if self.name == EAST else EAST
        for name in ("Describe", "GetBundle", "GetContents", "GetBaseImage", "StreamWal"):
            setattr(service, name, partial(_called_by, other, getattr(service, name)))
        region_data_pb2_grpc.add_RegionDataServicer_to_server(service, server)
        add_follow(server, replicator.members)
        replicator.address = f"127.0.0.1:{listen(server, '127.0.0.1:0')}"
        await server.start()
        self._stack.push_async_callback(server.stop, None)
        self.network[self.name] = await self._stack.enter_async_context(
            open_channel(replicator.address)
        )
        self._stack.callback(replicator.stop)
        return replicator

    @property
    def lineage(self):
        return max(self.nodes, key=lambda node: node.state.position).state.lineage

    @property
    def log(self):
        """The WAL that a write quorum has."""
        return bytes(sorted((node.log for node in self.nodes), key=len)[2])

    @property
    def end(self):
        return LOG_START + len(self.log)

    def write(self, size_bytes=100, fill=b"x", *, cut_bytes=0):
        """As a writer would: one durable record, or all of it but `cut_bytes`. Returns the end."""
        wal = WalBuilder(LOG_START)
        wal.data = bytearray(self.log)
        if wal.data:
            *_, last = _records(wal.data)
            wal = WalBuilder(self.end, previous=last.start)
        wal.add(_LOGICAL_MESSAGE, 0, body(fill * size_bytes))
        log, lineage = self.log + wal.data[: len(wal.data) - cut_bytes], self.lineage
        for node in self.nodes:
            end, node.log = LOG_START + len(log), bytearray(log)
            node.state = replace(node.state, lineage=lineage, scl=end, vdl=end)
        return self.end

    def new_writer(self, epoch, at=None):
        """As a recovery would."""
        lineage = self.lineage.extended(Epoch(epoch), at or self.end)
        for node in self.nodes:
            node.state = node.state.adopt(Epoch(epoch), lineage)
            node.log = node.log[: node.state.scl - LOG_START]

    def take_bundle(self, *contents):
        """As a writer would, at the end of the WAL."""
        hashes = {hashlib.sha256(content).digest(): content for content in contents}
        files = [storage_pb2.BundleFile(path=each.hex(), sha256=each) for each in hashes]
        manifest = storage_pb2.BundleManifest(redo_lsn=self.end, end_lsn=self.end, files=files)
        for node in self.nodes:
            node.contents |= hashes
            node.manifests.append(manifest)
        return self.end

    async def until_it_has(self, other):
        await until_async(lambda: self.log == other.log, f"{self.name} to have the WAL")


def _called_by(region, handler, request, context):
    foreign._caller.set(region)
    return handler(request, context)


def _records(log):

    return lookup().log.decoder(LOG_START).feed(bytes(log))


@asynccontextmanager
async def two_regions():
    """The primary region, with a page, some WAL and a bundle, and an empty one."""
    async with TaskGroup() as group, AsyncExitStack() as stack:
        network = {}
        east, west = (Region(name, network, stack, group) for name in (EAST, WEST))
        await stack.enter_async_context(running(*east.nodes, *west.nodes))
        for node in east.nodes:
            node.pages[HEAP] = [b"p" * PAGE_BYTES]
        east.write()
        east.take_bundle(b"control", b"")
        yield east, west


@asynccontextmanager
async def following():
    """Both regions and their replicators, of which west's follows east's."""
    async with two_regions() as (east, west):
        primary, secondary = await east.start_replicator(), await west.start_replicator()
        await primary.assign(MemberTask.SERVE, primary=EAST)
        await secondary.assign(MemberTask.WAIT, primary=EAST, volume="")
        await secondary.seed()[1]
        await secondary.assign(MemberTask.FOLLOW, primary=EAST)
        await until_async(lambda: secondary.report.members[0].connected, "the stream")
        yield east, west, primary, secondary


def lineage_of(*pairs):
    return Lineage.of([(1, LOG_START), *pairs])
