"""The client for the other members of this node's protection groups."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Collection, Mapping
from typing import NamedTuple

from grpc import aio

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.concurrency.tasks import TaskGroup
from boreal.errors import (
    BorealError,
    UnknownOutcome,
    Unreachable,
)
from boreal.quorum import SegmentState
from boreal.rpc.edge import (
    FAILOVER_KEEPALIVE,
    Keepalive,
    calling,
    lineage_from_wire,
    open_channel,
    volume_ref,
)
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.rpc.generated.common_pb2 import VolumeRef
from boreal.types import Epoch, Lsn, NodeName, VolumeId
from storage_node.log.membership import Membership

_POSITION_TIMEOUT_SECONDS = 1.0
_LOG_TIMEOUT_SECONDS = 30.0
_BUNDLE_TIMEOUT_SECONDS = 30.0
_SILENT_SECONDS = 2.0
"""How long a peer that timed out is skipped, so that not each of many volumes waits for it."""
_RECHECK_SECONDS = 0.1
_UNUSED_SECONDS = 120.0
"""How long a connection is unused before it is closed. That is longer than any call, because
closing a connection cancels the calls on it.
"""
_KEEPALIVE = Keepalive(unacknowledged_ms=FAILOVER_KEEPALIVE.unacknowledged_ms)
"""The keepalive settings for peer connections. They need no frequent pings, as there are no long
polls.
"""
_ANY_EPOCH = Epoch((1 << 63) - 1)

Positions = dict[NodeName, storage_pb2.Position]


class Poll(NamedTuple):
    """The WAL positions that the peers reported in one round of calls."""

    positions: dict[VolumeId, Positions]
    complete: bool
    """Whether every peer has answered, failed or timed out."""


class Peers:
    """A client for the other members of each volume's group. It connects to a node on first use."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._channels: dict[str, aio.Channel] = {}
        """The open gRPC channels, by address."""
        self._used_at: dict[str, float] = {}
        self._silent_until: dict[NodeName, float] = {}

    def with_pages(self, volume: VolumeId) -> frozenset[NodeName]:
        """The peers that materialize a volume's pages."""
        peers = self._membership.peers_of(volume)
        return frozenset(peer.name for peer in peers if peer.pages_address)

    def pages_address(self, name: NodeName) -> str:
        """The address of a peer's page service. Raises Unreachable if it has none."""
        peer = self._membership.peer(name)
        if peer is None or not peer.pages_address:
            raise Unreachable(f"{name} is not a storage node with pages")
        return peer.pages_address

    async def close(self) -> None:
        """Close the connections."""
        self._used_at.clear()
        while self._channels:
            await self._channels.popitem()[1].close(None)

    async def close_unused(self) -> None:
        """Close the connections that have not been used for a while, such as a former peer's."""
        unused_since = time.monotonic() - _UNUSED_SECONDS
        unused = [address for address, at in self._used_at.items() if at < unused_since]
        channels = [self._channels.pop(address) for address in unused]
        for address in unused:
            del self._used_at[address]
        for channel in channels:
            await channel.close(None)

    async def positions(self, volume: VolumeId) -> dict[NodeName, SegmentState]:
        """Fetch the volume's state from each peer that responds and whose copy counts for the
        quorum.
        """
        return states_of((await self.all_positions((volume,)))[volume])

    async def all_positions(self, volumes: Collection[VolumeId]) -> dict[VolumeId, Positions]:
        """Fetch the peers' WAL positions in several volumes, with one call to each peer."""
        return (await self.poll(volumes, lambda _: False)).positions

    async def poll(
        self, volumes: Collection[VolumeId], is_enough: Callable[[dict[VolumeId, Positions]], bool]
    ) -> Poll:
        """Fetch the peers' WAL positions in several volumes, ignoring slow peers once
        `is_enough`.
        """
        await self.close_unused()
        asked: dict[NodeName, list[VolumeId]] = {}
        for volume in volumes:
            for peer in self._membership.peers_of(volume):
                asked.setdefault(peer.name, []).append(volume)
        found: dict[VolumeId, Positions] = {volume: {} for volume in volumes}

        async def ask(name: NodeName) -> None:
            answer = await self._positions(name, asked[name])
            for volume in asked[name]:
                # Another node may have taken over the address of one that is gone.
                if volume in answer and answer[volume].node == name:
                    found[volume][name] = answer[volume]

        async with TaskGroup() as tasks:
            pending = {tasks.create_task(ask(name)) for name in asked}
            while pending:
                _, pending = await asyncio.wait(pending, timeout=_RECHECK_SECONDS)
                if pending and is_enough(found):
                    break
            for task in pending:
                task.cancel()
        by_name = {volume: dict(sorted(each.items())) for volume, each in found.items()}
        return Poll(by_name, complete=not pending)

    async def gc_cutoff(self, volumes: Collection[VolumeId]) -> dict[VolumeId, Lsn]:
        """Fetch each volume's second-highest GC cutoff among the peers that store pages. A volume
        is left out if fewer than two of them respond.
        """
        cutoffs = {
            volume: sorted(
                found[name].retired_lsn for name in found.keys() & self.with_pages(volume)
            )
            for volume, found in (await self.all_positions(volumes)).items()
        }
        return {volume: Lsn(each[-2]) for volume, each in cutoffs.items() if len(each) > 1}

    async def _positions(
        self, name: NodeName, volumes: Collection[VolumeId]
    ) -> Mapping[str, storage_pb2.Position]:
        """Fetch one peer's WAL positions in these volumes; empty if it does not answer."""
        if time.monotonic() < self._silent_until.get(name, 0.0):
            return {}
        request = storage_pb2.GetPositionsRequest(volume_ids=volumes)
        try:
            with calling(name, "GetPositions"):
                timeout_s = stretched_s(_POSITION_TIMEOUT_SECONDS)
                return (await self._stub(name).GetPositions(request, timeout=timeout_s)).positions
        except BorealError as error:
            if isinstance(error, UnknownOutcome):
                self._silent_until[name] = time.monotonic() + _SILENT_SECONDS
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

    async def log_digest(
        self, name: NodeName, volume: VolumeId, epoch: Epoch, start: Lsn, end: Lsn
    ) -> bytes:
        """The SHA-256 of the bytes [start, end) of a peer's WAL, which lie in one file."""
        request = storage_pb2.GetLogRequest(
            volume=volume_ref(volume, epoch), start_lsn=start, end_lsn=end
        )
        with calling(name, "DigestLog"):
            return (await self._stub(name).DigestLog(request, timeout=_LOG_TIMEOUT_SECONDS)).sha256

    async def bundle(
        self, name: NodeName, volume: VolumeId, epoch: Epoch, max_end: int = 0
    ) -> storage_pb2.BundleManifest:
        """Fetch the manifest of a peer's newest bundle that ends at or below `max_end` (0: no
        bound).

        Raises NoBundle if it has none.
        """
        request = storage_pb2.GetManifestRequest(
            volume=self._counted_ref(volume, epoch), max_end_lsn=max_end
        )
        with calling(name, "GetManifest"):
            return await self._bundles(name).GetManifest(request, timeout=_BUNDLE_TIMEOUT_SECONDS)

    async def slots(
        self, name: NodeName, volume: VolumeId, epoch: Epoch
    ) -> storage_pb2.ReplicationSlots:
        """Fetch the replication slots that a peer stores."""
        request = storage_pb2.GetSlotsRequest(volume=self._counted_ref(volume, epoch))
        with calling(name, "GetSlots"):
            return await self._bundles(name).GetSlots(request, timeout=_BUNDLE_TIMEOUT_SECONDS)

    async def bundle_content(
        self, name: NodeName, volume: VolumeId, epoch: Epoch, sha256: bytes
    ) -> AsyncGenerator[bytes]:
        """Stream the bundle file content with this SHA-256 from a peer."""
        request = storage_pb2.GetContentRequest(volume=volume_ref(volume, epoch), sha256=sha256)
        with calling(name, "GetContent"):
            call = self._bundles(name).GetContent(request, timeout=_BUNDLE_TIMEOUT_SECONDS)
            async for chunk in call:
                yield chunk.data

    async def position(
        self, name: NodeName, volume: VolumeId, epoch: Epoch
    ) -> storage_pb2.Position:
        """Fetch one peer's position in a volume: its epoch, lineage and range of WAL."""
        request = storage_pb2.GetPositionRequest(volume=self._counted_ref(volume, epoch))
        with calling(name, "GetPosition"):
            return await self._stub(name).GetPosition(request, timeout=_POSITION_TIMEOUT_SECONDS)

    def _counted_ref(self, volume: VolumeId, epoch: Epoch) -> VolumeRef:
        group = self._membership.group_of(volume)
        return volume_ref(volume, epoch, group.epoch if group else 0)

    def _stub(self, name: NodeName) -> storage_pb2_grpc.StorageLogAsyncStub:
        return storage_pb2_grpc.StorageLogStub(self._channel(name))

    def _bundles(self, name: NodeName) -> storage_pb2_grpc.BundlesAsyncStub:
        return storage_pb2_grpc.BundlesStub(self._channel(name))

    def _channel(self, name: NodeName) -> aio.Channel:
        peer = self._membership.peer(name)
        if peer is None:
            raise Unreachable(f"{name} shares no protection group with this node")
        if peer.log_address not in self._channels:
            self._channels[peer.log_address] = open_channel(peer.log_address, keepalive=_KEEPALIVE)
        self._used_at[peer.log_address] = time.monotonic()
        return self._channels[peer.log_address]


def states_of(positions: Positions) -> dict[NodeName, SegmentState]:
    """Convert the peers' Position messages to segment states, by node name."""
    return {name: _state_of(position) for name, position in positions.items()}


def _state_of(position: storage_pb2.Position) -> SegmentState:
    return SegmentState(
        promised=Epoch(position.promised_epoch),
        lineage=lineage_from_wire(position.lineage),
        start=Lsn(position.start_lsn),
        scl=Lsn(position.scl),
        vdl=Lsn(position.vdl),
        membership_epoch=position.membership_epoch,
    )
