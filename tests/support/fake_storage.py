"""An in-memory storage node behind real sockets, with the real segment rules.

It serves the gRPC services, the append stream and the page stream. A test can make it fail or
hang, pause it, and kill and restart it on the same ports.
"""

# ruff: noqa: N802 - the methods are named as the calls are

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from typing import Any

import lz4.block

from boreal.engines.page_digest import digest_pages
from boreal.errors import BorealError, CorruptData, DiskFull, NoBundle
from boreal.quorum import Lineage, SegmentState
from boreal.rpc import framed_streams
from boreal.rpc.edge import (
    error_to_wire,
    fork_from_wire,
    lineage_from_wire,
    lineage_to_wire,
    make_server,
)
from boreal.rpc.frames import FrameReader, frame
from boreal.rpc.generated import control_pb2, storage_pb2, storage_pb2_grpc
from boreal.types import PAGE_BYTES, Epoch, Lsn, NodeName, RelationFork
from compute_node.shipping.shipper import storage_addresses
from compute_node.storage.client import SegmentPosition
from compute_node.storage.volume_client import VolumeClient
from tests.support.fake_page_server import FakePageServer

SYSTEM_IDENTIFIER = 7
LOG_START = Lsn(16 * 1024 * 1024)
_COUNTED = {"Fence", "Adopt", "GetPosition", "PutManifest", "GetManifest", "PutSlots", "GetSlots"}


class FakeStorageNode(
    storage_pb2_grpc.StorageLogServicer,
    storage_pb2_grpc.StoragePagesServicer,
    storage_pb2_grpc.BundlesServicer,
):
    """Answers truthfully, unless told to fail or to hang."""

    def __init__(self, name: str, ports=(0, 0)) -> None:
        """`ports` for gRPC and appends are needed only to know the address before `start`."""
        self.name = name
        self.since_epoch = 0
        self.has_pages = True
        self.port, self.frames_port = ports
        self.page_server = FakePageServer(self.get_pages)
        self.state = SegmentState(
            promised=Epoch(1),
            lineage=Lineage.of([(1, LOG_START)]),
            start=LOG_START,
            scl=LOG_START,
            vdl=LOG_START,
        )
        self.log = bytearray()
        self.pages: dict[RelationFork, list[bytes]] = {}
        self.contents: dict[bytes, bytes] = {}
        self.manifests: list[storage_pb2.BundleManifest] = []
        self.slots = storage_pb2.ReplicationSlots()
        self.created: storage_pb2.CreateVolumeRequest | None = None
        self.calls: list[str] = []
        self.failure: BorealError | None = None
        self.hanging = False
        """Act as a release without replication slots and replica volumes."""
        self.writer_silent_ms = 0
        self.pages_sent = 0
        self.indexed = LOG_START
        self.index_failure = ""
        self.appends = []
        """(start, bytes, vdl) of each accepted append."""
        self.append_streams = set()
        self.paused = False
        self.has_space = True
        self._running = AsyncExitStack()

    async def start(self, *, tls=False):
        """With `tls` it takes appends as a real node does; else by plain TCP."""
        server = make_server()
        storage_pb2_grpc.add_StorageLogServicer_to_server(self, server)
        storage_pb2_grpc.add_StoragePagesServicer_to_server(self, server)
        storage_pb2_grpc.add_BundlesServicer_to_server(self, server)
        self.port = server.add_insecure_port(f"127.0.0.1:{self.port}")
        await server.start()
        self._running.push_async_callback(server.stop, None)
        await self.page_server.start()
        self._running.push_async_callback(self.page_server.stop)
        address = lambda: _AppendStream(self), "127.0.0.1", self.frames_port
        if tls:
            frames = await framed_streams.listen(*address, native_tls=True)
            self.frames_port = frames.port
        else:
            frames = await asyncio.get_running_loop().create_server(*address)
            self.frames_port = frames.sockets[0].getsockname()[1]
        self._running.callback(frames.close)

    async def kill(self):
        """Like kill -9: connections are reset, stored state stays."""
        await self._running.aclose()
        for stream in tuple(self.append_streams):
            stream.transport.abort()

    def pause(self):
        """Like SIGSTOP for appends: connections stay open, nothing is read."""
        self.paused = True
        for stream in self.append_streams:
            stream.transport.pause_reading()

    def resume(self):
        self.paused = False
        for stream in self.append_streams:
            stream.transport.resume_reading()

    def fence(self, epoch):
        self.state = self.state.fence(Epoch(epoch))

    def enforce(self, membership_epoch):
        self.state = self.state.enforce(membership_epoch)

    def pull_from(self, peer):
        self.log += peer.log[len(self.log) :]
        self.state = replace(self.state, scl=peer.state.scl)

    @property
    def address(self):
        return storage_addresses([self.member])[0]

    @property
    def member(self) -> control_pb2.StorageNode:
        address = f"127.0.0.1:{self.port}"
        return control_pb2.StorageNode(
            name=self.name,
            since_epoch=self.since_epoch,
            addresses=control_pb2.StorageAddresses(
                log=address,
                frames=f"127.0.0.1:{self.frames_port}",
                pages=address if self.has_pages else "",
                page_frames=f"127.0.0.1:{self.page_server.port}",
            ),
        )

    async def _enter(self, call: str, volume: Any) -> None:
        self.calls.append(call)
        while self.hanging:
            await asyncio.sleep(0.01)
        if self.failure is not None:
            raise self.failure
        self.state.check_epoch(Epoch(volume.epoch))
        if call in _COUNTED:
            self.state.check_membership(volume.membership_epoch)

    def _position(self) -> storage_pb2.Position:
        return storage_pb2.Position(
            node=self.name,
            promised_epoch=self.state.promised,
            lineage=lineage_to_wire(self.state.lineage),
            start_lsn=self.state.start,
            scl=self.state.scl,
            vdl=self.state.vdl,
            system_identifier=SYSTEM_IDENTIFIER,
        )

    # --- log -----------------------------------------------------------------------------------

    async def CreateVolume(self, request: Any, context: Any) -> storage_pb2.Position:
        await self._enter("CreateVolume", request.volume)
        self.created = request
        if request.lineage:
            lineage = lineage_from_wire(request.lineage)
            self.state = replace(self.state, promised=lineage.last.epoch, lineage=lineage)
        return self._position()

    async def Fence(self, request: Any, context: Any) -> storage_pb2.Position:
        await self._enter("Fence", request.volume)
        self.state = self.state.fence(Epoch(request.volume.epoch))
        position = self._position()
        position.writer_silent_ms = self.writer_silent_ms
        return position

    async def Adopt(self, request: Any, context: Any) -> storage_pb2.Position:
        await self._enter("Adopt", request.volume)
        lineage = lineage_from_wire(request.lineage)
        self.state = self.state.adopt(Epoch(request.volume.epoch), lineage)
        self.log = self.log[: self.state.scl - LOG_START]
        return self._position()

    async def GetPosition(self, request: Any, context: Any) -> storage_pb2.Position:
        await self._enter("GetPosition", request.volume)
        return self._position()

    def append(self, request):
        at, data, vdl = request.start_lsn, request.data, request.vdl
        if data and not self.has_space:
            return storage_pb2.AppendResponse(error=error_to_wire(DiskFull("no space")))
        try:
            self.state.check_membership(request.volume.membership_epoch)
            accepted = self.state.append(Epoch(request.volume.epoch), at, len(data), vdl)
        except BorealError as error:
            return storage_pb2.AppendResponse(error=error_to_wire(error))
        self.log += data[accepted.skip :]
        self.state = accepted.state
        self.appends.append((at, len(data), vdl))
        return storage_pb2.AppendResponse(ack=storage_pb2.AppendAck(scl=self.state.scl))

    def answer(self, transport, response):
        transport.write(response)

    async def GetLog(self, request: Any, context: Any) -> AsyncIterator[storage_pb2.LogChunk]:
        await self._enter("GetLog", request.volume)
        if request.lineage_epoch:
            self.state.check_lineage(request.lineage_epoch)
        data = bytes(self.log[request.start_lsn - LOG_START : request.end_lsn - LOG_START])
        size = max(1000, len(data) // 16)  # short WAL comes in several chunks, long WAL in few
        for at in range(0, len(data), size):
            yield storage_pb2.LogChunk(start_lsn=request.start_lsn + at, data=data[at : at + size])

    # --- pages ---------------------------------------------------------------------------------

    async def get_pages(
        self, request: storage_pb2.GetPagesRequest
    ) -> AsyncIterator[storage_pb2.PageImages]:
        await self._enter("GetPages", request.volume)
        known = self.pages.get(fork_from_wire(request.fork), [])
        wanted = range(request.first_block, request.first_block + request.count)
        for start in range(wanted.start, wanted.stop, 2):
            blocks = range(start, min(start + 2, wanted.stop))
            self.pages_sent += len(blocks)
            yield storage_pb2.PageImages(
                first_block=start,
                pages=b"".join(known[b] if b < len(known) else bytes(PAGE_BYTES) for b in blocks),
                exists=[b < len(known) for b in blocks],
            )

    async def DigestPages(self, request, context):
        await self._enter("DigestPages", request.volume)
        pages = []
        for asked in request.ranges:
            known = self.pages.get(fork_from_wire(asked.fork), [])
            wanted = range(asked.first_block, asked.first_block + asked.count)
            pages += [known[block] if block < len(known) else None for block in wanted]
        return storage_pb2.PageDigest(sha256=digest_pages(pages))

    async def ListRelations(
        self, request: Any, context: Any
    ) -> AsyncIterator[storage_pb2.RelationSizes]:
        await self._enter("ListRelations", request.volume)
        for fork, pages in self.pages.items():
            size = storage_pb2.RelationSize(blocks=len(pages))
            size.fork.tablespace, size.fork.database = fork.tablespace, fork.database
            size.fork.relation, size.fork.fork = fork.relation, fork.fork
            yield storage_pb2.RelationSizes(relations=[size])

    async def GetIndexState(self, request: Any, context: Any) -> storage_pb2.IndexState:
        await self._enter("GetIndexState", request.volume)
        return storage_pb2.IndexState(
            indexed_lsn=self.indexed, log_scl=self.state.scl, failure=self.index_failure
        )

    async def ImportPages(
        self, request_iterator: AsyncIterator[Any], context: Any
    ) -> storage_pb2.ImportPagesResponse:
        taken, complete = 0, False
        async for request in request_iterator:
            if not taken:
                await self._enter("ImportPages", request.volume)
            complete = request.last
            for run in (request, *request.more):
                known = self.pages.setdefault(fork_from_wire(run.fork), [])
                assert run.first_block == len(known)
                for page in run.compressed_pages:
                    is_whole = len(page) == PAGE_BYTES
                    known.append(page if is_whole else lz4.block.decompress(page, PAGE_BYTES))
                    taken += 1
        assert complete
        return storage_pb2.ImportPagesResponse(pages=taken)

    # --- bundles -------------------------------------------------------------------------------

    async def FindMissing(self, request: Any, context: Any) -> storage_pb2.FindMissingResponse:
        await self._enter("FindMissing", request.volume)
        missing = [sha256 for sha256 in request.sha256 if sha256 not in self.contents]
        return storage_pb2.FindMissingResponse(sha256=missing)

    async def PutContent(
        self, request_iterator: AsyncIterator[Any], context: Any
    ) -> storage_pb2.PutContentResponse:
        sha256, content = b"", b""
        async for request in request_iterator:
            sha256, content = request.sha256 or sha256, content + request.data
        assert hashlib.sha256(content).digest() == sha256
        self.contents[sha256] = content
        return storage_pb2.PutContentResponse()

    async def PutManifest(self, request: Any, context: Any) -> storage_pb2.PutManifestResponse:
        await self._enter("PutManifest", request.volume)
        assert all(f.sha256 in self.contents for f in request.manifest.files if f.sha256)
        self.manifests.append(request.manifest)
        return storage_pb2.PutManifestResponse()

    async def GetManifest(self, request: Any, context: Any) -> storage_pb2.BundleManifest:
        await self._enter("GetManifest", request.volume)
        bound = request.max_end_lsn or 2**64
        found = [manifest for manifest in self.manifests if manifest.end_lsn <= bound]
        if not found:
            raise NoBundle("none here")
        return max(found, key=lambda manifest: manifest.end_lsn)

    async def PutSlots(self, request: Any, context: Any) -> storage_pb2.PutSlotsResponse:
        await self._enter("PutSlots", request.volume)
        kept, given = self.slots, request.slots
        if (given.epoch, given.revision) > (kept.epoch, kept.revision):
            self.slots = given
        return storage_pb2.PutSlotsResponse()

    async def GetSlots(self, request: Any, context: Any) -> storage_pb2.ReplicationSlots:
        await self._enter("GetSlots", request.volume)
        return self.slots

    async def GetContent(
        self, request: Any, context: Any
    ) -> AsyncIterator[storage_pb2.ContentChunk]:
        await self._enter("GetContent", request.volume)
        if request.sha256 not in self.contents:
            raise CorruptData("no such content")
        content = self.contents[request.sha256]
        for at in range(0, len(content), 1000):
            yield storage_pb2.ContentChunk(data=content[at : at + 1000])


class _AppendStream(asyncio.Protocol):
    def __init__(self, node):
        self._node = node
        self._reader = FrameReader("Append")

    def connection_made(self, transport):
        self.transport = transport
        self._node.append_streams.add(self)
        if self._node.paused:
            transport.pause_reading()

    def connection_lost(self, exc):
        self._node.append_streams.discard(self)

    def data_received(self, data):
        for body in self._reader.feed(data):
            response = self._node.append(storage_pb2.AppendRequest.FromString(body))
            self._node.answer(self.transport, frame(response.SerializeToString()))


@asynccontextmanager
async def running(*nodes: FakeStorageNode) -> AsyncIterator[list[control_pb2.StorageNode]]:
    """Run the nodes; yield them as the control plane would report them."""
    async with AsyncExitStack() as stack:
        for node in nodes:
            await node.start()
            stack.push_async_callback(node.kill)
        yield [node.member for node in nodes]


async def positions_of_all(client: VolumeClient) -> dict[NodeName, SegmentPosition]:
    """Where every node stands; to be bounded by the caller.

    One that has just begun may have a port of which gRPC remembers that nobody was there.
    """
    while len(positions := await client.positions()) < len(client.members):
        await asyncio.sleep(0.01)
    return positions
