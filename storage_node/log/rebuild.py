"""Rebuilds a lost copy of a volume from the other storage nodes (segment repair).

A node with an empty disk learns from the control plane which volumes it should hold. For each it
copies from its peers all pages as of the oldest readable LSN, the WAL from there on, and the
bundles. It refuses all requests until the copy holds everything that the lost one may have
acknowledged (boreal.quorum.rejoin). The writer therefore sees it as down and does not advance the
GC horizon, so the source data stays available.

After a restart in between, the WAL copy continues and the page copy starts over.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from boreal import engines
from boreal.errors import BorealError, NoBundle, NotIndexedYet, UnknownOutcome, Unreachable
from boreal.observability import logs
from boreal.quorum import SIX_WAY, RejoinBarrier, SegmentState
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import KEPT_BUNDLES, Epoch, NodeName, VolumeId, format_lsn, wal_segment_start
from storage_node.config import StorageConfig
from storage_node.log.heartbeat import Membership
from storage_node.log.page_copy import copy_pages
from storage_node.log.peers import Peers, oldest_needed_lsn
from storage_node.log.segment import Segment
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes

TICK_SECONDS: Final = 1.0
PAUSE_SECONDS: Final = 5.0
"""The pause after a failure; the next attempt may copy all pages again."""
QUARANTINE_SECONDS: Final = 3.0
"""How long the node refuses requests before it starts to rebuild. By then no message from the lost
copy is in flight, and every writer that counted on it has seen the refusal.
"""
_FIRST_EPOCH: Final = Epoch(1)
_STATE_TIMEOUT_SECONDS: Final = 5.0

_log = logs.Log()

Others = Mapping[NodeName, SegmentState]


class Rebuild:
    """Rebuilds this node's missing copies, one at a time."""

    def __init__(self, config: StorageConfig, volumes: Volumes, membership: Membership) -> None:
        self._volumes = volumes
        self._membership = membership
        self._peers = Peers(membership)
        self._config = config
        self._barriers: dict[VolumeId, RejoinBarrier] = {}
        self._quarantined_since: dict[VolumeId, float] = {}
        """Since when, at the latest, each volume has been refused."""
        self._sources: dict[VolumeId, NodeName] = {}
        """The peer whose pages are copied."""
        self._asked: set[NodeName] = set()
        """Recent sources, so that a retry picks another."""
        self._why = ""

    async def run(self) -> None:
        """Work until cancelled. What fails is tried again."""
        try:
            while True:
                for volume in self._volumes.lost(self._membership.volumes):
                    self._volumes.absent.setdefault(volume, "it is lost and will be rebuilt")
                    if self._quarantine_over(volume):
                        await self._step(volume, self._begin(volume))
                for volume, segment in self._volumes.joining:
                    if self._quarantine_over(volume):
                        await self._step(volume, self._resume(volume, segment))
                await asyncio.sleep(TICK_SECONDS)
        finally:
            await self._peers.close()

    def _quarantine_over(self, volume: VolumeId) -> bool:
        now = asyncio.get_running_loop().time()
        return now - self._quarantined_since.setdefault(volume, now) >= QUARANTINE_SECONDS

    async def _step(self, volume: VolumeId, work: Awaitable[None]) -> None:
        try:
            await work
        except (BorealError, OSError) as error:
            if str(error) != self._why:
                _log.warning("lost copy cannot be rebuilt yet", volume=volume, why=str(error))
            self._why = str(error)
            if volume in self._volumes.absent:
                self._sources.pop(volume, None)
                self._volumes.absent[volume] = f"it is lost and not rebuilt yet: {error}"
            await asyncio.sleep(PAUSE_SECONDS)

    async def _begin(self, volume: VolumeId) -> None:
        """Create the empty segment, with its WAL starting where the source's pages will."""
        others = await self._peers.positions(volume, _FIRST_EPOCH)
        RejoinBarrier.of(SIX_WAY, others.values())  # raises if too few peers respond
        source = self._source(volume, others)
        epoch = max(other.promised for other in others.values())
        async with open_channel(self._peers.pages_address(source)) as channel:
            pages: storage_pb2_grpc.StoragePagesAsyncStub = storage_pb2_grpc.StoragePagesStub(
                channel
            )
            with calling(source, "GetIndexState"):
                index = await pages.GetIndexState(
                    storage_pb2.GetIndexStateRequest(volume=volume_ref(volume, epoch)),
                    timeout=_STATE_TIMEOUT_SECONDS,
                )
        start = wal_segment_start(oldest_needed_lsn(index))
        newest = max(others.values(), key=lambda other: other.position)
        origin = await self._peers.position(source, volume, epoch)
        metadata = VolumeMetadata(
            system_identifier=origin.system_identifier,
            must_encrypt=origin.encrypted,
            engine=engines.lookup(origin.engine).name,
            start=newest.lineage.entries[0].start,
        )
        own = replace(newest, promised=newest.lineage.last.epoch, start=start, scl=start, vdl=start)
        self._volumes.begin_rebuild(volume, metadata, own)
        _log.info("rebuilding a lost copy", volume=volume, log_from=format_lsn(start))

    async def _resume(self, volume: VolumeId, segment: Segment) -> None:
        """Copy pages and bundles, and rejoin once `CatchUp` has fetched enough WAL.

        A copy that cannot be completed is discarded and restarted from another peer.
        """
        if segment.is_stranded:
            await self._discard(volume, segment)
            return
        barrier = self._barriers.get(volume)
        if barrier is None:
            others = await self._peers.positions(volume, segment.state.promised)
            RejoinBarrier.of(SIX_WAY, others.values())
            if segment.metadata.pages:
                try:
                    await self._copy_pages(volume, segment, others)
                except (Unreachable, UnknownOutcome, NotIndexedYet):
                    raise  # a process is down: keep what was copied
                except BorealError:
                    await self._discard(volume, segment)
                    raise
            await self._copy_bundles(volume, segment, others)
            for name, other in others.items():  # the lost copy may have acknowledged the newest
                slots = await self._peers.slots(name, volume, other.promised)
                await asyncio.to_thread(segment.bundles.put_slots, slots)
            others = await self._peers.positions(volume, segment.state.promised)
            barrier = self._barriers[volume] = RejoinBarrier.of(SIX_WAY, others.values())
        if segment.rejoin(barrier):
            del self._barriers[volume]
            scl = format_lsn(segment.state.scl)
            _log.info("lost copy rebuilt", volume=volume, scl=scl)
            return
        # Any barrier taken after the loss is valid, and WAL that only one node had may be gone.
        others = await self._peers.positions(volume, segment.state.promised)
        fresh = RejoinBarrier.of(SIX_WAY, others.values())
        if fresh.position < barrier.position:
            self._barriers[volume] = fresh

    async def _discard(self, volume: VolumeId, segment: Segment) -> None:
        self._barriers.pop(volume, None)
        self._sources.pop(volume, None)
        rest = self._volumes.drop(volume, segment.state.promised)
        if rest is not None:
            await asyncio.to_thread(shutil.rmtree, rest)

    def _source(self, volume: VolumeId, others: Others) -> NodeName:
        source = self._sources.get(volume)
        if source is None or source not in others:
            able = others.keys() & self._peers.with_pages
            if not able:
                raise Unreachable("no storage node with pages responds")
            if self._asked.issuperset(able):
                self._asked.clear()
            source = self._sources[volume] = min(able - self._asked)
            self._asked.add(source)
        return source

    async def _copy_pages(self, volume: VolumeId, segment: Segment, others: Others) -> None:
        """Ask the page process to copy the pages. Idempotent."""
        sources = [self._peers.pages_address(n) for n in others.keys() & self._peers.with_pages]
        family = self._membership.volumes
        await copy_pages(self._config, self._volumes, volume, segment, sources, family)
        _log.info("pages copied", volume=volume)

    async def _copy_bundles(self, volume: VolumeId, segment: Segment, others: Others) -> None:
        """Copy the bundles of the peer that has the newest one."""
        newest = {}
        for name, other in others.items():
            with suppress(BorealError):  # it has none, or a damaged one
                newest[name] = await self._peers.bundle(name, volume, other.promised)
        if not newest:
            return
        source = max(newest, key=lambda name: newest[name].end_lsn)
        epoch = others[source].promised
        kept = [newest[source]]
        with suppress(NoBundle):
            while len(kept) < KEPT_BUNDLES:
                before = kept[-1].end_lsn - 1
                kept.append(await self._peers.bundle(source, volume, epoch, before))
        store = segment.bundles
        for manifest in reversed(kept):
            hashes = {file.sha256 for file in manifest.files if file.sha256}
            for sha256 in await asyncio.to_thread(store.missing, hashes):
                incoming = store.receive(sha256)
                async for data in self._peers.bundle_content(source, volume, epoch, sha256):
                    incoming.add(data)
                await asyncio.to_thread(incoming.finish)
            await asyncio.to_thread(store.put_manifest, manifest)
