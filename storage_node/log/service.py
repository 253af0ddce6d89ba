"""The gRPC services of the log process: StorageLog and Bundles (proto/storage.proto)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from grpc import aio

from boreal import engines
from boreal.errors import BeyondLog, BorealError, Failed, MalformedRequest, OversizeRequest
from boreal.rpc.edge import epoch_of, lineage_from_wire, lineage_to_wire
from boreal.rpc.frames import MAX_APPEND_BYTES
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.rpc.generated.common_pb2 import VolumeRef
from boreal.types import WAL_SEGMENT_BYTES, Epoch, Lsn, NodeName, format_lsn, wal_segment_start
from storage_node.config import check_volume_id
from storage_node.log.append import AppendHandler
from storage_node.log.bundles import BundleStore, IncomingContent
from storage_node.log.membership import Membership
from storage_node.log.segment import Segment
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from storage_node.log.wal_digest import digest_wal, pread_for

LOG_CHUNK_BYTES = 256 * 1024
"""The size of a chunk of GetLog, whose read delays an append by a fraction of a millisecond."""
_CONTENT_CHUNK_BYTES = 1024 * 1024
_MAX_HASHES = 65536

Context = aio.ServicerContext[Any, Any]


def position_of(node: NodeName, segment: Segment) -> storage_pb2.Position:
    """Build the Position message of a volume copy: its epochs, lineage, WAL positions and
    health.
    """
    state = segment.state
    return storage_pb2.Position(
        node=node,
        promised_epoch=state.promised,
        lineage=lineage_to_wire(state.lineage),
        start_lsn=state.start,
        scl=state.scl,
        vdl=state.vdl,
        system_identifier=segment.metadata.system_identifier,
        retired_lsn=segment.shared.gc_cutoff if segment.metadata.pages else 0,
        encrypted=segment.metadata.must_encrypt,
        engine=segment.metadata.engine,
        membership_epoch=state.membership_epoch,
        failure="it may be discarded now" if segment.discard_checks else segment.failure,
        floor_lsn=segment.shared.gc_horizon,
    )


def _find(volumes: Volumes, ref: VolumeRef) -> Segment:
    """Find the volume copy that a call refers to. Raises StaleEpoch for a superseded caller."""
    segment = volumes.find(ref.volume_id)
    segment.check_epoch(ref.epoch)
    return segment


def _find_counted(volumes: Volumes, ref: VolumeRef) -> Segment:
    """Find the volume copy for a call whose answer counts towards a quorum.

    Raises StaleEpoch or StaleMembership for an outdated caller.
    """
    segment = _find(volumes, ref)
    segment.check_membership(ref.membership_epoch)
    return segment


@contextmanager
def _raising_if_dropped(volumes: Volumes, ref: VolumeRef) -> Iterator[None]:
    """Raise UnknownVolume if a worker thread misses a file because the volume was dropped."""
    try:
        yield
    except FileNotFoundError:
        volumes.find(ref.volume_id)
        raise


async def _store_counted(
    volumes: Volumes, ref: VolumeRef, put: Callable[[BundleStore], None]
) -> None:
    """Change a volume's bundle store in a worker thread, for a call that counts towards a quorum.

    The membership epoch is checked again afterwards: if it rose meanwhile, a new member may have
    copied the store without this change.
    """
    segment = _find_counted(volumes, ref)
    with _raising_if_dropped(volumes, ref):
        await asyncio.to_thread(put, segment.bundles)
    segment.check_membership(ref.membership_epoch)


class StorageLogService(storage_pb2_grpc.StorageLogServicer):
    """The gRPC service that stores and serves the WAL of every volume on this node."""

    def __init__(
        self,
        node: NodeName,
        volumes: Volumes,
        membership: Membership,
        appends: AppendHandler,
        on_change: Callable[[], None],
    ) -> None:
        """Create the service. `on_change` is called when volumes or lineages change; it must not
        block.
        """
        self._node = node
        self._volumes = volumes
        self._membership = membership
        self._appends = appends
        self._on_change = on_change

    async def CreateVolume(
        self, request: storage_pb2.CreateVolumeRequest, _context: Context
    ) -> storage_pb2.Position:
        """Create this node's copy of a volume, unless it exists, and return its position."""
        metadata = VolumeMetadata(
            system_identifier=request.system_identifier,
            start=Lsn(request.start_lsn),
            must_encrypt=request.encrypted,
            engine=engines.lookup(request.engine).name,
        )
        volume = check_volume_id(request.volume.volume_id)
        lineage = lineage_from_wire(request.lineage) if request.lineage else None
        if self._volumes.get(volume) is None:
            await self._membership.check_creation(volume, request.volume.membership_epoch)
        segment = self._volumes.create(volume, epoch_of(request.volume), metadata, lineage)
        segment.check_membership(request.volume.membership_epoch)
        self._on_change()
        return position_of(self._node, segment)

    async def Fence(
        self, request: storage_pb2.FenceRequest, _context: Context
    ) -> storage_pb2.Position:
        """Promise durably to refuse epochs older than the caller's, and return the copy's
        position.
        """
        segment = self._volumes.find(request.volume.volume_id)
        segment.check_membership(request.volume.membership_epoch)
        segment.fence(epoch_of(request.volume))
        position = position_of(self._node, segment)
        position.writer_silent_ms = int(segment.writer_silent_s * 1000)
        return position

    async def Adopt(
        self, request: storage_pb2.AdoptRequest, _context: Context
    ) -> storage_pb2.Position:
        """Adopt the caller's lineage, truncating WAL that diverges from it; return the new
        position.
        """
        segment = self._volumes.find(request.volume.volume_id)
        segment.check_membership(request.volume.membership_epoch)
        segment.adopt(epoch_of(request.volume), lineage_from_wire(request.lineage))
        self._on_change()
        return position_of(self._node, segment)

    async def Append(
        self, request_iterator: AsyncIterator[storage_pb2.AppendRequest], _context: Context
    ) -> AsyncIterator[storage_pb2.AppendResponse]:
        """Store each request's WAL durably, and acknowledge or refuse it."""
        async for request in request_iterator:
            answers = self._appends.handle([request])
            if answers.delay_s:
                await asyncio.sleep(answers.delay_s)
            for response in answers.responses:
                yield response

    async def GetPosition(
        self, request: storage_pb2.GetPositionRequest, _context: Context
    ) -> storage_pb2.Position:
        """Report the epoch, lineage and WAL positions of this node's copy of a volume."""
        return position_of(self._node, _find_counted(self._volumes, request.volume))

    async def GetPositions(
        self, request: storage_pb2.GetPositionsRequest, _context: Context
    ) -> storage_pb2.GetPositionsResponse:
        """Report this node's positions in several volumes, leaving out those that it does not
        serve.
        """
        answer = storage_pb2.GetPositionsResponse()
        for volume in request.volume_ids:
            with suppress(BorealError):
                segment = self._volumes.find(volume)
                answer.positions[volume].CopyFrom(position_of(self._node, segment))
                answer.positions[volume].bundles.CopyFrom(segment.bundles.inventory)
        return answer

    async def GetLog(
        self, request: storage_pb2.GetLogRequest, _context: Context
    ) -> AsyncIterator[storage_pb2.LogChunk]:
        """Stream a range of a volume's WAL, in chunks.

        The epoch is checked before each chunk: once a newer one is promised here, the bytes that
        follow may be another writer's.
        """
        segment = _find(self._volumes, request.volume)
        start, end = Lsn(request.start_lsn), Lsn(request.end_lsn or segment.state.scl)
        if end < start:
            raise BeyondLog(
                f"{format_lsn(start)} lies past {format_lsn(end)}", scl=segment.state.scl
            )
        while start < end:
            upto = Lsn(min(end, start + LOG_CHUNK_BYTES))
            segment = _find(self._volumes, request.volume)
            if request.lineage_epoch:
                segment.state.check_lineage(Epoch(request.lineage_epoch))
            yield storage_pb2.LogChunk(start_lsn=start, data=segment.reader.read(start, upto))
            start = upto

    async def DigestLog(
        self, request: storage_pb2.GetLogRequest, _context: Context
    ) -> storage_pb2.LogDigest:
        """Hash a range of the WAL, in a worker thread."""
        segment = _find(self._volumes, request.volume)
        start, end = Lsn(request.start_lsn), Lsn(request.end_lsn)
        if not start < end <= wal_segment_start(start) + WAL_SEGMENT_BYTES:
            raise MalformedRequest("a digest covers some bytes of one WAL file")
        try:
            sha256 = await asyncio.to_thread(
                digest_wal, segment, start, end, pread_for(segment, start)
            )
        except OSError as error:
            raise Failed(f"the WAL at {format_lsn(start)} cannot be read: {error}") from error
        _find(self._volumes, request.volume)  # as in GetLog
        return storage_pb2.LogDigest(sha256=sha256)


class BundlesService(storage_pb2_grpc.BundlesServicer):
    """The gRPC service that stores and serves bundles. Worker threads do the disk I/O."""

    def __init__(self, volumes: Volumes) -> None:
        self._volumes = volumes

    async def FindMissing(
        self, request: storage_pb2.FindMissingRequest, _context: Context
    ) -> storage_pb2.FindMissingResponse:
        """Report which of the given content hashes are not in the volume's bundle store."""
        if len(request.sha256) > _MAX_HASHES:
            raise OversizeRequest(f"at most {_MAX_HASHES} hashes a call", limit_bytes=_MAX_HASHES)
        store = _find(self._volumes, request.volume).bundles
        missing = await asyncio.to_thread(store.missing, list(request.sha256))
        return storage_pb2.FindMissingResponse(sha256=missing)

    async def PutContent(
        self, request_iterator: AsyncIterator[storage_pb2.PutContentRequest], _context: Context
    ) -> storage_pb2.PutContentResponse:
        """Store the content of one bundle file, which arrives as a stream of chunks."""
        incoming: IncomingContent | None = None
        async for request in request_iterator:
            if len(request.data) > MAX_APPEND_BYTES:
                raise OversizeRequest(
                    f"a chunk has at most {MAX_APPEND_BYTES} bytes", limit_bytes=MAX_APPEND_BYTES
                )
            if incoming is None:
                ref = request.volume
                incoming = _find(self._volumes, ref).bundles.receive(request.sha256)
            incoming.add(request.data)
        if incoming is None:
            raise MalformedRequest("a content comes in at least one message")
        with _raising_if_dropped(self._volumes, ref):
            await asyncio.to_thread(incoming.finish)
        return storage_pb2.PutContentResponse()

    async def PutManifest(
        self, request: storage_pb2.PutManifestRequest, _context: Context
    ) -> storage_pb2.PutManifestResponse:
        """Publish a bundle by storing its manifest. Its contents must have been stored before."""
        await _store_counted(
            self._volumes, request.volume, lambda store: store.put_manifest(request.manifest)
        )
        return storage_pb2.PutManifestResponse()

    async def GetManifest(
        self, request: storage_pb2.GetManifestRequest, _context: Context
    ) -> storage_pb2.BundleManifest:
        """Return the manifest of the newest bundle that ends at or below the requested LSN."""
        store = _find_counted(self._volumes, request.volume).bundles
        with _raising_if_dropped(self._volumes, request.volume):
            return await asyncio.to_thread(store.manifest, Lsn(request.max_end_lsn))

    async def PutSlots(
        self, request: storage_pb2.PutSlotsRequest, _context: Context
    ) -> storage_pb2.PutSlotsResponse:
        """Store the writer's replication slots."""
        await _store_counted(
            self._volumes, request.volume, lambda store: store.put_slots(request.slots)
        )
        return storage_pb2.PutSlotsResponse()

    async def GetSlots(
        self, request: storage_pb2.GetSlotsRequest, _context: Context
    ) -> storage_pb2.ReplicationSlots:
        """Return the stored replication slots."""
        store = _find_counted(self._volumes, request.volume).bundles
        return await asyncio.to_thread(store.slots)

    async def GetContent(
        self, request: storage_pb2.GetContentRequest, _context: Context
    ) -> AsyncIterator[storage_pb2.ContentChunk]:
        """Stream the content of one bundle file, given its SHA-256."""
        store = _find(self._volumes, request.volume).bundles
        data = await asyncio.to_thread(store.read, request.sha256)
        for at in range(0, max(len(data), 1), _CONTENT_CHUNK_BYTES):
            yield storage_pb2.ContentChunk(data=data[at : at + _CONTENT_CHUNK_BYTES])
