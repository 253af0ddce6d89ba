"""The RegionData service for other regions, and Compute.Follow for a secondary's readers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from typing import Any, Final

import grpc
from grpc import aio

from boreal.errors import BadUsage, MalformedRequest, NoBundle, NotNow, StaleEpoch
from boreal.rpc.edge import calling
from boreal.rpc.generated import (
    catalog_pb2,
    catalog_pb2_grpc,
    compute_pb2,
    control_pb2,
    region_data_pb2_grpc,
    storage_pb2,
)
from boreal.rpc.generated import region_data_pb2 as pb
from boreal.types import Epoch, Lsn
from compute_node.replicator.context import Context, Traffic
from compute_node.replicator.cross_region.compression import Compressor
from compute_node.replicator.cross_region.final_wal import FinalWal
from compute_node.replicator.cross_region.members import Members
from compute_node.replicator.cross_region.primary import Peer, Primary

BATCH_S: Final = 0.02
"""The pause after a frame that carried all pending WAL, so that more WAL is batched.

Each frame costs both replicators and six storage nodes CPU, whatever its size. The pause is shorter
than the writer's, so that the two do not add up.
"""
_KEEPALIVE_S: Final = 1.0
_ACK_SILENCE_S: Final = 15.0
_FIRST_MESSAGE_S: Final = 10.0
_NEW_TERM_S: Final = 3.0
"""How long a call waits for this replicator to become the primary of a new term.

Another region may learn of a new primary before that one's replicator does.
"""
_CONTROL_S: Final = 10.0
_PIECE_BYTES: Final = 1024 * 1024
_MAX_STREAMS: Final = 8
"""The most WAL streams of one secondary, whose former streams may still be closing."""

_Call = aio.ServicerContext[Any, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Served:
    """A primary's or a snapshot's volume, opened for a call from another region."""

    wal: FinalWal
    sent: Traffic
    member: tuple[Primary, Peer] | None = None
    snapshot: catalog_pb2.ClusterSpec | None = None

    def counted(self, message: pb.Compressed) -> pb.Compressed:
        self.sent.transferred_bytes += message.ByteSize()
        return message


class RegionDataService(region_data_pb2_grpc.RegionDataServicer):
    """The gRPC service `RegionData`: serves primaries to their secondaries, and snapshots to any
    link.
    """

    def __init__(
        self,
        context: Context,
        members: Members,
        catalog: catalog_pb2_grpc.CatalogAsyncStub,
        caller: Callable[[], str],
    ) -> None:
        """Create the service. `caller` returns the region of the call that is being handled."""
        self._caller = caller
        self._context = context
        self._members = members
        self._catalog = catalog

    async def Describe(self, request: pb.DataSource, context: _Call) -> pb.SourceDescription:
        """Describe a source volume: its lineage, the end of its WAL, and for a snapshot its
        settings.
        """
        async with self._open(request) as served:
            description = await served.wal.describe(_NEW_TERM_S)
        if (spec := served.snapshot) is not None:
            description.snapshot_uid = spec.uid
            description.encrypted |= spec.encrypted
            with calling("the control plane", "ChangeSettings"):
                chosen = await self._context.control.ChangeSettings(
                    control_pb2.ChangeSettingsRequest(cluster=spec.name), timeout=_CONTROL_S
                )
            description.settings.update({each.name: each.value for each in chosen.settings})
        return description

    async def GetBundle(
        self, request: pb.GetBundleRequest, context: _Call
    ) -> storage_pb2.BundleManifest:
        """Return the manifest of the newest bundle that ends within the requested bounds and
        durable WAL.
        """
        async with self._open(request.source) as served:
            if max_end := Lsn(min(request.max_end_lsn, served.wal.end)):
                manifest = await served.wal.source.bundle(max_end)
                if manifest.end_lsn > request.after_lsn:
                    served.sent.transferred_bytes += manifest.ByteSize()
                    return manifest
        raise NoBundle("there is no newer bundle")

    async def GetContents(
        self, request: pb.GetContentsRequest, context: _Call
    ) -> AsyncIterator[pb.ContentPiece]:
        """Stream the requested contents of a bundle, compressed, with one in memory at a time."""
        zstd = Compressor()
        async with self._open(request.source) as served:
            for sha256 in request.sha256:
                content = await served.wal.source.content(sha256)
                for at in range(0, max(len(content), 1), _PIECE_BYTES):
                    data = served.counted(zstd.compress(content[at : at + _PIECE_BYTES]))
                    yield pb.ContentPiece(data=data, last=at + _PIECE_BYTES >= len(content))

    async def GetBaseImage(
        self, request: pb.GetBaseImageRequest, context: _Call
    ) -> AsyncIterator[pb.BaseImagePiece]:
        """Stream all pages as of an LSN, which is pinned if that takes long."""
        zstd, lsn = Compressor(), Lsn(request.lsn)
        async with self._open(request.source) as served:
            if not 0 < lsn <= served.wal.end:
                raise NotNow("the WAL is not known to be durable that far")
            source = served.wal.source
            pin = asyncio.create_task(source.keep_pages(lsn, f"base image for {self._caller()}"))
            try:
                total_bytes = await source.page_bytes(lsn)
                async with aclosing(source.pages(lsn)) as runs:
                    async for run in runs:
                        run.ClearField("volume")
                        packed = served.counted(zstd.compress(run.SerializeToString()))
                        yield pb.BaseImagePiece(run=packed, total_bytes=total_bytes)
            except StaleEpoch as error:
                raise NotNow("it got another writer during the base image") from error
            finally:
                await _end(pin)

    async def StreamWal(
        self, request_iterator: AsyncIterator[pb.WalAck], context: _Call
    ) -> AsyncIterator[pb.WalFrame]:
        """Stream the WAL to another region at the caller's pace, and record its
        acknowledgements.
        """
        first = await _first_of(request_iterator)
        async with self._open(first.source) as served:
            served.wal.check_epoch(Epoch(first.epoch))
            listening = asyncio.create_task(_take_acks(served, first, request_iterator))
            try:
                async for frame in _frames(served, first):
                    if listening.done():
                        listening.result()
                        return
                    yield frame
            finally:
                await _end(listening)

    @asynccontextmanager
    async def _open(self, source: pb.DataSource) -> AsyncIterator[_Served]:
        if source.global_uid:
            primary, peer = await self._member(source)
            yield _Served(wal=primary.wal, sent=peer.sent, member=(primary, peer))
            return
        entry = await self._snapshot(source)
        async with self._context.volume(entry.spec, entry.state.volume_id) as storage:
            wal = FinalWal(storage, None)
            await wal.poll()
            yield _Served(wal=wal, sent=Traffic(), snapshot=entry.spec)

    async def _member(self, source: pb.DataSource) -> tuple[Primary, Peer]:
        caller = self._caller()

        def find() -> tuple[Primary, Peer] | None:
            primary = self._members.find_primary(source.global_uid, source.term)
            peer = primary.peer(caller) if primary else None
            return (primary, peer) if primary and peer else None

        await self._context.links.until(find, _NEW_TERM_S)
        if (found := find()) is None:
            raise NotNow(f"it is not the primary in this term, or has no member in {caller}")
        return found

    async def _snapshot(self, source: pb.DataSource) -> catalog_pb2.CatalogEntry:
        name, region = source.snapshot[:80], self._context.links.region
        with calling(f"the control plane of {region}", "List"):
            query = catalog_pb2.CatalogQuery(name=source.snapshot)
            listing = await self._catalog.List(query, timeout=_CONTROL_S)
        for entry in listing.entries:
            spec = entry.spec
            is_meant = spec.name == source.snapshot and source.snapshot_uid in {"", spec.uid}
            # A copy that names the uid was accepted before the deletion.
            if is_meant and spec.snapshot and (source.snapshot_uid or not spec.deleting):
                if not entry.state.volume_id:
                    raise NotNow(f"the snapshot {name} is still being taken")
                return entry
        raise BadUsage(f"{region} has no snapshot {name!r}")


async def _frames(served: _Served, first: pb.WalAck) -> AsyncIterator[pb.WalFrame]:
    wal, zstd = served.wal, Compressor()
    epoch, sent = Epoch(first.epoch), Lsn(first.from_lsn)
    while True:
        wal.check_epoch(epoch)
        end, frame = wal.end, pb.WalFrame(start_lsn=sent, source_end_lsn=wal.end)
        if sent < end:
            data = await wal.read(sent)
            frame.wal.CopyFrom(served.counted(zstd.compress(data)))
            served.sent.wal_bytes += len(data)
            sent = Lsn(sent + len(data))
        frame.complete_unix_us = wal.times.complete_us(sent)
        if served.member is not None:
            primary, peer = served.member
            frame.lag_us = primary.lag_us(peer)
        yield frame
        if sent >= end:
            await asyncio.sleep(BATCH_S)
            await wal.wait_beyond(sent, _KEEPALIVE_S)


async def _take_acks(served: _Served, first: pb.WalAck, later: AsyncIterator[pb.WalAck]) -> None:
    """Record a WAL stream's acknowledgements until the caller ends it. Raises NotNow if it is
    silent.
    """
    if served.member is None:
        await _each(later, lambda _: None)
        return
    primary, peer = served.member
    if peer.streams >= _MAX_STREAMS:
        raise NotNow(f"{peer.region} has {_MAX_STREAMS} streams already")
    peer.streams += 1
    try:
        volume = first.volume_id
        primary.acknowledged(peer, volume, first)
        await _each(later, lambda ack: primary.acknowledged(peer, volume, ack))
    finally:
        peer.streams -= 1


async def _each(acks: AsyncIterator[pb.WalAck], take: Callable[[pb.WalAck], None]) -> None:
    try:
        async with asyncio.timeout(_ACK_SILENCE_S) as timeout:
            async for ack in acks:
                take(ack)
                timeout.reschedule(asyncio.get_running_loop().time() + _ACK_SILENCE_S)
    except TimeoutError:
        raise NotNow(f"it got no acknowledgement for {_ACK_SILENCE_S:g} s") from None


async def _first_of[T](messages: AsyncIterator[T]) -> T:
    try:
        async with asyncio.timeout(_FIRST_MESSAGE_S):
            return await anext(aiter(messages))
    except TimeoutError, StopAsyncIteration:
        raise NotNow("the call had no first message") from None


async def _end(task: asyncio.Task[Any]) -> None:
    """Cancel a task and wait for it. A task group cannot do that across the `yield` of a
    handler.
    """
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def add_follow(server: aio.Server, members: Members) -> None:
    """Serve Compute.Follow, and no other call of that service."""

    async def follow(
        reports: AsyncIterator[compute_pb2.FollowerReport], _context: _Call
    ) -> AsyncIterator[compute_pb2.LogPiece]:
        first = await _first_of(reports)
        if not first.instance:
            raise MalformedRequest("a reader's first report names it")
        async for piece in members.readers_of(first.volume.volume_id).follow(first, reports):
            yield piece

    handler: Any = grpc.stream_stream_rpc_method_handler(
        follow, compute_pb2.FollowerReport.FromString, compute_pb2.LogPiece.SerializeToString
    )
    service = compute_pb2.DESCRIPTOR.services_by_name["Compute"].full_name
    server.add_generic_rpc_handlers(
        [grpc.method_handlers_generic_handler(service, {"Follow": handler})]
    )
