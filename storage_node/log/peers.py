"""The client for the other storage nodes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Collection, Iterable, Mapping

from grpc import aio

from boreal.errors import (
    BorealError,
    IngestStopped,
    NotIndexedYet,
    StaleEpoch,
    UnknownCall,
    Unreachable,
)
from boreal.quorum import SegmentState
from boreal.rpc.edge import calling, lineage_from_wire, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import Epoch, Lsn, NodeName, VolumeId
from storage_node.log.heartbeat import Membership

_POSITION_TIMEOUT_SECONDS = 1.0
_LOG_TIMEOUT_SECONDS = 30.0
_BUNDLE_TIMEOUT_SECONDS = 30.0


class Peers:
    """Keeps one connection to each other node in the membership."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._addresses: dict[NodeName, str] = {}
        self._channels: dict[NodeName, aio.Channel] = {}
        self._read: dict[tuple[NodeName, str], tuple[storage_pb2.Position, SegmentState]] = {}
        """The last result of `all_positions`, so that unchanged positions are not parsed again."""

    def __bool__(self) -> bool:
        """Whether there are any."""
        return bool(self._membership.peers)

    @property
    def with_pages(self) -> frozenset[NodeName]:
        """The peers that materialize pages."""
        return frozenset(peer.name for peer in self._membership.peers if peer.pages_address)

    def pages_address(self, name: NodeName) -> str:
        """The address of a peer's page service. Unreachable if it has none."""
        for peer in self._membership.peers:
            if peer.name == name and peer.pages_address:
                return peer.pages_address
        raise Unreachable(f"{name} is not a storage node with pages")

    async def close(self) -> None:
        """Close the connections."""
        while self._channels:
            await self._channels.popitem()[1].close(None)

    async def positions(self, volume: VolumeId, epoch: Epoch) -> dict[NodeName, SegmentState]:
        """The positions of the peers that respond and hold the volume."""
        await self._connect()
        names = list(self._channels)
        answers = await asyncio.gather(*(self._state(name, volume, epoch) for name in names))
        return {name: answer for name, answer in zip(names, answers, strict=True) if answer}

    async def all_positions(
        self, volumes: Collection[VolumeId]
    ) -> dict[VolumeId, dict[NodeName, SegmentState]]:
        """`positions` for several volumes, one call per peer. UnknownCall from an old release."""
        await self._connect()
        names = list(self._channels)
        answers = await asyncio.gather(*(self._positions(name, volumes) for name in names))
        before, self._read = self._read, {}
        for name, answer in zip(names, answers, strict=True):
            for volume, position in answer.items():
                known = before.get((name, volume))
                if known is None or known[0] != position:
                    known = position, _state_of(position)
                self._read[name, volume] = known
        return {
            volume: {
                name: self._read[name, volume][1] for name in names if (name, volume) in self._read
            }
            for volume in volumes
        }

    async def gc_cutoff(self, volumes: Collection[VolumeId]) -> dict[VolumeId, Lsn]:
        """The lowest GC cutoff among the page nodes, for each volume that all of them report."""
        await self._connect()
        names = self.with_pages
        answers = await asyncio.gather(*(self._positions(name, volumes) for name in names))
        return {
            volume: Lsn(min(answer[volume].retired_lsn for answer in answers))
            for volume in volumes
            if answers and all(volume in answer for answer in answers)
        }

    async def _positions(
        self, name: NodeName, volumes: Iterable[VolumeId]
    ) -> Mapping[str, storage_pb2.Position]:
        request = storage_pb2.GetPositionsRequest(volume_ids=volumes)
        try:
            with calling(name, "GetPositions"):
                stub = self._stub(name)
                return (
                    await stub.GetPositions(request, timeout=_POSITION_TIMEOUT_SECONDS)
                ).positions
        except UnknownCall:
            raise
        except BorealError:
            return {}

    async def log(
        self, name: NodeName, volume: VolumeId, epoch: Epoch, start: Lsn, end: Lsn
    ) -> AsyncGenerator[storage_pb2.LogChunk]:
        """The bytes [start, end) of a peer's WAL, in order."""
        request = storage_pb2.GetLogRequest(
            volume=volume_ref(volume, epoch), start_lsn=start, end_lsn=end
        )
        with calling(name, "GetLog"):
            call = self._stub(name).GetLog(request, timeout=_LOG_TIMEOUT_SECONDS)
            try:
                async for chunk in call:
                    yield chunk
            finally:
                call.cancel()

    async def bundle(
        self, name: NodeName, volume: VolumeId, epoch: Epoch, max_end: int = 0
    ) -> storage_pb2.BundleManifest:
        """The newest bundle of a peer that ends at or below `max_end` (0: no bound); NoBundle."""
        request = storage_pb2.GetManifestRequest(
            volume=volume_ref(volume, epoch), max_end_lsn=max_end
        )
        with calling(name, "GetManifest"):
            return await self._bundles(name).GetManifest(request, timeout=_BUNDLE_TIMEOUT_SECONDS)

    async def slots(
        self, name: NodeName, volume: VolumeId, epoch: Epoch
    ) -> storage_pb2.ReplicationSlots:
        """A peer's replication slots; empty if its release does not store them."""
        request = storage_pb2.GetSlotsRequest(volume=volume_ref(volume, epoch))
        try:
            with calling(name, "GetSlots"):
                return await self._bundles(name).GetSlots(request, timeout=_BUNDLE_TIMEOUT_SECONDS)
        except UnknownCall:
            return storage_pb2.ReplicationSlots()

    async def bundle_content(
        self, name: NodeName, volume: VolumeId, epoch: Epoch, sha256: bytes
    ) -> AsyncGenerator[bytes]:
        """One content of a peer's bundles."""
        request = storage_pb2.GetContentRequest(volume=volume_ref(volume, epoch), sha256=sha256)
        with calling(name, "GetContent"):
            call = self._bundles(name).GetContent(request, timeout=_BUNDLE_TIMEOUT_SECONDS)
            async for chunk in call:
                yield chunk.data

    def _bundles(self, name: NodeName) -> storage_pb2_grpc.BundlesAsyncStub:
        return storage_pb2_grpc.BundlesStub(self._channels[name])

    async def _connect(self) -> None:
        wanted = {peer.name: peer.log_address for peer in self._membership.peers}
        before, self._addresses = self._addresses, wanted
        gone = [name for name, address in before.items() if wanted.get(name) != address]
        closed = [self._channels.pop(name) for name in gone]
        for name, address in wanted.items():
            if name not in self._channels:
                self._channels[name] = open_channel(address)
        for channel in closed:
            await channel.close(None)

    async def _state(self, name: NodeName, volume: VolumeId, epoch: Epoch) -> SegmentState | None:
        try:
            try:
                position = await self.position(name, volume, epoch)
            except StaleEpoch as stale:
                # This node has missed epochs: ask again under the newer one.
                newer = Epoch(stale.details.get("promised_epoch", epoch))
                position = await self.position(name, volume, newer)
            return _state_of(position)
        except BorealError:
            return None  # down, or without the volume

    async def position(
        self, name: NodeName, volume: VolumeId, epoch: Epoch
    ) -> storage_pb2.Position:
        """One peer's position in a volume."""
        request = storage_pb2.GetPositionRequest(volume=volume_ref(volume, epoch))
        with calling(name, "GetPosition"):
            return await self._stub(name).GetPosition(request, timeout=_POSITION_TIMEOUT_SECONDS)

    def _stub(self, name: NodeName) -> storage_pb2_grpc.StorageLogAsyncStub:
        return storage_pb2_grpc.StorageLogStub(self._channels[name])


def _state_of(position: storage_pb2.Position) -> SegmentState:
    return SegmentState(
        promised=Epoch(position.promised_epoch),
        lineage=lineage_from_wire(position.lineage),
        start=Lsn(position.start_lsn),
        scl=Lsn(position.scl),
        vdl=Lsn(position.vdl),
    )


def oldest_needed_lsn(state: storage_pb2.IndexState) -> Lsn:
    """The oldest LSN at which pages may still be read from the node with this index.

    It does not move while a copy is missing, because no GC horizon advances then. NotIndexedYet or
    IngestStopped if the index cannot be copied.
    """
    if not state.indexed_lsn:
        raise NotIndexedYet("there are no pages yet", indexed_lsn=0)
    if state.failure:
        raise IngestStopped(state.failure, lsn=state.indexed_lsn)
    return Lsn(max(state.floor_lsn, state.lowest_lsn))
