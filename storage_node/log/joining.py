"""The steps that rebuild one copy of a volume from its peers, until it counts for the quorum.

1. `begin` creates the empty segment. `CatchUp` fetches its WAL from then on.
2. `fill` copies the pages as of the peers' oldest readable LSN, and the bundles.
3. Once this node is a member, it takes the rejoin barrier (boreal.quorum.rejoin) and clears it.
   Until then the copy refuses all requests.

Each step can be repeated, also after a crash. `storage_node.log.rebuild` runs them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final

from boreal import engines
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BelowLogStart, CorruptData, NotNow, UnknownOutcome, Unreachable
from boreal.observability import logs
from boreal.quorum import SIX_WAY, RejoinBarrier, SegmentState
from boreal.types import Lsn, NodeName, VolumeId, format_lsn, wal_segment_start
from storage_node.config import StorageConfig
from storage_node.log.bundle_copy import BundleCopy
from storage_node.log.membership import Group, Membership
from storage_node.log.page_copy import copy_pages, oldest_lsn
from storage_node.log.peers import Peers, states_of
from storage_node.log.segment import Segment
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes

QUARANTINE_S: Final = 3.0
"""How long a rebuilt copy refuses requests before it takes a rejoin barrier. By then no message
from the lost copy is in flight, and every writer that counted on it has seen the refusal.
"""
_STALLED_S: Final = 60.0
"""How long a page copy may make no progress before it is started again."""
_POLL_S: Final = 0.05
_NEW_BARRIER_S: Final = 2.0
_REFRESH_BYTES: Final = 128 * 1024 * 1024
"""The amount of new WAL after which a waiting learner fetches bundles and collects garbage."""

_log = logs.Log()

Others = Mapping[NodeName, SegmentState]


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeParts:
    """The parts of the log process that the rebuild of a volume copy uses."""

    config: StorageConfig
    volumes: Volumes
    membership: Membership
    peers: Peers
    on_change: Callable[[], None]
    """A callback that wakes catch-up and the page process; it must not block."""


class JoiningCopy:
    """Rebuilds this node's copy of one volume, until it counts for the quorum again.

    Create it only after the former copy was lost.
    """

    def __init__(self, volume: VolumeId, node: NodeParts) -> None:
        self.useless = ""
        """The reason why the copy cannot be completed and must be discarded; empty if it can."""
        self._volume = volume
        self._node = node
        self._refused_since = self._begun_at = time.monotonic()
        self._lowest = Lsn(0)
        """The lowest LSN at which the copy has pages and WAL."""

    async def begin(self) -> Segment:
        """Return the segment being rebuilt, creating an empty one if necessary.

        A new segment's WAL starts at the LSN as of which its pages will be copied.
        """
        volume, node = self._volume, self._node
        if (segment := node.volumes.get(volume)) is not None:
            return segment
        positions = (await node.peers.all_positions((volume,)))[volume]
        others = states_of(positions)
        RejoinBarrier.of(SIX_WAY, others.values())  # raises if too few peers respond
        epoch = max(other.promised for other in others.values())
        start = wal_segment_start(await oldest_lsn(volume, epoch, self._sources(others)))
        name = max(others, key=lambda name: others[name].position)
        newest, origin = others[name], positions[name]
        metadata = VolumeMetadata(
            system_identifier=origin.system_identifier,
            must_encrypt=origin.encrypted,
            engine=engines.lookup(origin.engine).name,
            start=newest.lineage.entries[0].start,
        )
        if not node.volumes.lost((volume,)):
            raise NotNow(f"volume {volume} was created here meanwhile")
        own = replace(newest, promised=newest.lineage.last.epoch, start=start, scl=start, vdl=start)
        segment = node.volumes.begin_rebuild(volume, metadata, own)
        self._begun_at = time.monotonic()
        segment.note_end(newest.scl)
        node.on_change()
        _log.info("copying a volume from its peers", volume=volume, log_from=format_lsn(start))
        return segment

    async def _others(self) -> Others:
        """Fetch the peers' states of the volume. Raises QuorumUnavailable if too few respond."""
        others = await self._node.peers.positions(self._volume)
        RejoinBarrier.of(SIX_WAY, others.values())
        return others

    async def fill(self, segment: Segment, relatives: Collection[VolumeId] = ()) -> None:
        """Copy the volume's bundles from the peers, and the pages that no local `relatives`
        share.
        """
        self._lowest = segment.state.start
        if segment.metadata.pages:
            self._lowest = await self._copy_pages(segment, await self._others(), relatives)
        others = await self._others()
        segment.note_end(max(other.vdl for other in others.values()))
        await self._copy_bundles(segment, others)
        segment.copied = True

    def _sources(self, others: Others) -> list[str]:
        """The page service addresses of the responding peers to copy from.

        Peers that are too far behind to catch up are used only if there are no others.
        """
        peers = self._node.peers
        names = sorted(others.keys() & peers.with_pages(self._volume))
        kept_from = max((other.start for other in others.values()), default=0)
        names = [name for name in names if others[name].scl >= kept_from] or names
        if not names:
            raise Unreachable("no storage node with pages responds")
        return [peers.pages_address(name) for name in names]

    async def _copy_pages(
        self, segment: Segment, others: Others, relatives: Collection[VolumeId] = ()
    ) -> Lsn:
        """Have the page process copy the pages; return the lowest readable LSN."""
        volume, node = self._volume, self._node
        copying = asyncio.create_task(
            copy_pages(node.config, node.volumes, volume, segment, self._sources(others), relatives)
        )
        try:
            while True:
                before = segment.shared.copied_bytes
                await asyncio.wait({copying}, timeout=stretched_s(_STALLED_S))
                if copying.done():
                    return copying.result()
                if segment.shared.copied_bytes == before:
                    raise UnknownOutcome(f"no page has arrived for {_STALLED_S:.0f} seconds")
        except (BelowLogStart, CorruptData) as error:
            self.useless = error.message
            raise
        finally:
            copying.cancel()
            await asyncio.gather(copying, return_exceptions=True)

    async def _copy_bundles(self, segment: Segment, others: Others) -> Others:
        copy = BundleCopy(self._node.peers, self._volume, segment.bundles, others)
        return await copy.run(self._lowest)

    # --- joining ---------------------------------------------------------------------------------

    async def until_member(self, segment: Segment) -> None:
        """Wait until this node is known to be a member of the group, and may take a rejoin barrier.

        That needs a group which was learned after the loss. An older one could list nodes that have
        left, whose answers say nothing about what the lost copy acknowledged since. The
        heartbeat that brought it has also reported this copy, so a former directory is refused.
        """
        membership = self._node.membership
        await asyncio.sleep(self._refused_since + QUARANTINE_S - time.monotonic())
        refresh_at = segment.state.scl + _REFRESH_BYTES
        while membership.as_of <= self._begun_at or self._own_group() is None:
            if segment.state.scl >= refresh_at:
                await self._refresh(segment)
                refresh_at = segment.state.scl + _REFRESH_BYTES
            else:
                await membership.next_answer()

    async def _refresh(self, segment: Segment) -> None:
        """Fetch the peers' bundles, pins and GC horizon, which no writer sends to a learner."""
        positions = (await self._node.peers.all_positions((self._volume,)))[self._volume]
        await self.fill(segment)  # after the positions, so it has all pins below their horizons
        horizon = max((position.floor_lsn for position in positions.values()), default=0)
        segment.follow_gc_horizon(horizon)

    def _own_group(self) -> Group | None:
        """The volume's group, if this node is a member and its epoch is being enforced."""
        group = self._node.membership.group_of(self._volume)
        if group is None or group.learning or group.enforced_epoch < group.since_epoch:
            return None
        return group

    async def take_barrier(self, segment: Segment) -> RejoinBarrier:
        """Copy the peers' new pins, bundles and replication slots, then return the rejoin barrier
        that this volume copy must reach to count for the quorum.

        Call it after `until_member`.
        """
        others = await self._node.peers.positions(self._volume)
        since_epoch = self._barrier(others).since_epoch
        if segment.metadata.pages and others.keys() & self._node.peers.with_pages(self._volume):
            await self._copy_pages(segment, others)  # takes over the points that readers pinned
        # The former copy may have acknowledged a bundle or slots, so the barrier's rules apply.
        enforcing = {name: s for name, s in others.items() if s.membership_epoch >= since_epoch}
        self._barrier(await self._copy_bundles(segment, enforcing))
        # Ask again: the WAL must reach the end of the newest bundle.
        barrier = self._barrier(await self._node.peers.positions(self._volume))
        if barrier.since_epoch != since_epoch:
            raise NotNow("the protection group has changed")
        return barrier

    def _barrier(self, others: Others) -> RejoinBarrier:
        group = self._own_group()
        if group is None:
            raise NotNow("this node is no longer a member of the protection group")
        return RejoinBarrier.of(
            SIX_WAY,
            [state for name, state in others.items() if name in group.members],
            since_epoch=group.since_epoch,
            replacing=group.replacing,
        )

    async def clear(self, segment: Segment, barrier: RejoinBarrier) -> None:
        """Wait until the copy has the WAL up to the rejoin barrier, then let it count for the
        quorum.

        Returns early if a change of the group makes the barrier void.
        """
        renew_at = time.monotonic() + _NEW_BARRIER_S
        if segment.state.position < barrier.position:
            segment.note_end(barrier.position[1])
            self._node.on_change()
        while (group := self._own_group()) and group.since_epoch == barrier.since_epoch:
            self._node.volumes.held.add(self._node.membership.family(self._volume))
            segment.enforce(group.enforced_epoch)
            if segment.rejoin(barrier):
                self._node.volumes.note_change()
                _log.info("copy rebuilt", volume=self._volume, scl=format_lsn(segment.state.scl))
                return
            await asyncio.sleep(_POLL_S)
            if time.monotonic() >= renew_at:
                # Any barrier taken after the loss is valid, and WAL that only one node had may be
                # gone. A higher one is ignored, or a busy volume would never be caught.
                fresh = self._barrier(await self._node.peers.positions(self._volume))
                if fresh.since_epoch == barrier.since_epoch and fresh.position < barrier.position:
                    barrier = fresh
                renew_at = time.monotonic() + _NEW_BARRIER_S
