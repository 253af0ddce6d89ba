"""Catch-up of bundles and replication slots, which a writer sends only once to each node.

`CatchUp` passes on the peers' inventories from its polls. Copying is a task of its own, because a
bundle may be large, and a recovery may be waiting for WAL.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NoReturn

from boreal.errors import BorealError, CorruptData, NoBundle
from boreal.observability import logs
from boreal.quorum import SegmentState
from boreal.rpc.generated.storage_pb2 import BundleInventory
from boreal.types import Lsn, NodeName, VolumeId
from storage_node.log.bundle_copy import BundleCopy
from storage_node.log.membership import Membership
from storage_node.log.peers import Peers, Positions, states_of
from storage_node.log.segment import Segment

BundleId = tuple[int, int]
"""A bundle's end LSN and its writer's epoch."""
_RETRY_S: Final = 2.0

_log = logs.Log()


def missed_bundles(own: BundleInventory, peers: Collection[BundleInventory]) -> set[BundleId]:
    """The peers' bundles that a copy lacks and can use. Pure.

    One that is older than all of its own may need pages that are gone. A peer that lacks the copy's
    newest bundle is behind itself, and may list those that the copy has expired.
    """
    kept = _ids(own)
    oldest, newest = min(kept, default=(0, 0)), max(kept, default=(0, 0))
    current = [ids for ids in map(_ids, peers) if ids and max(ids) >= newest]
    return {bundle for ids in current for bundle in ids - kept if bundle > oldest}


def _ids(inventory: BundleInventory) -> set[BundleId]:
    return {(bundle.end_lsn, bundle.epoch) for bundle in inventory.bundles}


def _slots_version(inventory: BundleInventory) -> tuple[int, int]:
    return inventory.slots_epoch, inventory.slots_revision


@dataclass(frozen=True, slots=True, kw_only=True)
class _Missed:
    """What one volume copy lacks, and the peers to ask for it."""

    segment: Segment
    peers: Mapping[NodeName, SegmentState]
    bundles: set[BundleId]


class BundleCatchUp:
    """Copies the bundles and replication slots that this node has missed, a volume at a time."""

    def __init__(self, membership: Membership) -> None:
        self._peers = Peers(membership)
        self._pending: dict[VolumeId, _Missed] = {}
        self._awake = asyncio.Event()
        self._copied: dict[VolumeId, set[BundleId]] = {}
        """The bundles not to copy again. This node may expire one that a peer keeps."""

    def compare(self, volume: VolumeId, segment: Segment, positions: Positions) -> None:
        """Schedule the copy of whatever the peers with the same lineage have and `segment` lacks.

        A segment that is being rebuilt is left to `storage_node.log.joining`.
        """
        self._pending.pop(volume, None)
        if segment.closed or segment.joining:
            segment.note_missed_bundles(missed=False)
            return
        lineage = segment.state.lineage
        peers = {
            name: peer for name, peer in states_of(positions).items() if peer.lineage == lineage
        }
        own, theirs = segment.bundles.inventory, [positions[name].bundles for name in peers]
        bundles = missed_bundles(own, theirs)
        if copied := self._copied.pop(volume, set()) & bundles:
            self._copied[volume] = copied
        if bundles - copied or any(_slots_version(x) > _slots_version(own) for x in theirs):
            self._pending[volume] = _Missed(segment=segment, peers=peers, bundles=bundles - copied)
            segment.note_missed_bundles(missed=True)
            self._awake.set()
        else:
            segment.note_missed_bundles(missed=False)

    def forget(self, volume: VolumeId) -> None:
        """Forget a volume that this node no longer holds."""
        self._copied.pop(volume, None)

    async def run(self) -> NoReturn:
        """Copy what `compare` has found, until cancelled."""
        try:
            while True:
                await self._awake.wait()
                self._awake.clear()
                await self._peers.close_unused()
                while self._pending:
                    volume = next(iter(self._pending))
                    await self._attempt(volume, self._pending.pop(volume))
        finally:
            await self._peers.close()

    async def _attempt(self, volume: VolumeId, missed: _Missed) -> None:
        try:
            await self._copy(volume, missed)
        except (BorealError, OSError) as error:
            _log.warning("copying missed bundles failed", volume=volume, why=str(error))
            await asyncio.sleep(_RETRY_S)
            # `CatchUp` does not poll while a writer appends.
            positions = await self._peers.all_positions((volume,))
            self.compare(volume, missed.segment, positions[volume])

    async def _copy(self, volume: VolumeId, missed: _Missed) -> None:
        segment = missed.segment
        if segment.closed:
            return
        copy = BundleCopy(self._peers, volume, segment.bundles, missed.peers)
        await copy.copy_slots()
        for bundle in sorted(missed.bundles - _ids(segment.bundles.inventory)):
            # The peers have expired it since the poll, or their scrubbers have yet to repair it.
            with suppress(NoBundle, CorruptData):
                await copy.copy_missed(Lsn(bundle[0]))
                if segment.closed:
                    return
                self._copied.setdefault(volume, set()).add(bundle)
        segment.note_missed_bundles(missed=False)
