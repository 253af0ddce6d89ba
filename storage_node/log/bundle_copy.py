"""Copies a volume's bundles and replication slots from its other members."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from boreal.errors import BorealError, CorruptData, DiskFull, NoBundle, Unreachable
from boreal.quorum import SegmentState
from boreal.rpc.generated.storage_pb2 import BundleManifest
from boreal.types import Lsn, NodeName, VolumeId, format_lsn, record_end_before
from storage_node.log.bundles import BundleStore
from storage_node.log.peers import Peers


@dataclass(frozen=True, slots=True)
class _Offer:
    """A bundle that can be copied, and the peers that have it."""

    manifest: BundleManifest
    holders: Sequence[NodeName]


class BundleCopy:
    """Copies bundles from the peers' stores in one pass. A later pass fetches only what is new."""

    def __init__(
        self,
        peers: Peers,
        volume: VolumeId,
        store: BundleStore,
        others: Mapping[NodeName, SegmentState],
    ) -> None:
        self._peers = peers
        self._volume = volume
        self._store = store
        self._others = dict(others)

    async def run(self, lowest: Lsn) -> dict[NodeName, SegmentState]:
        """Copy the replication slots, and every bundle that needs no page or WAL below `lowest`.

        Returns the peers whose stores were read; the local store now has the newest bundle of each.
        """
        await self.copy_slots()
        offers = await self._offers(lowest)
        for offer in reversed(offers):  # oldest first, so an interrupted pass leaves no gap
            try:
                await self._copy_contents(offer)
                await asyncio.to_thread(self._store.put_manifest, offer.manifest)
            except NoBundle, CorruptData:
                if offer is offers[0]:
                    raise  # an older one may just have left the restore window
        return self._others

    async def copy_missed(self, end: Lsn, branch: str = "") -> None:
        """Copy the bundle that ends at `end` into a store that is in use, and hold it for `branch`.

        Raises NoBundle if the peers lack it, or Unreachable if none of them responds.
        """
        answers = await asyncio.gather(
            *(
                self._peers.bundle(n, self._volume, s.promised, end)
                for n, s in self._others.items()
            ),
            return_exceptions=True,
        )
        offer = _newest(dict(zip(self._others, answers, strict=True)))
        if offer is None and not any(isinstance(x, NoBundle | CorruptData) for x in answers):
            raise Unreachable(f"no storage node sends the bundle of {format_lsn(end)}: {answers}")
        if offer is None or offer.manifest.end_lsn != end:
            raise NoBundle(f"no storage node that responds has the bundle of {format_lsn(end)}")
        await self._copy_contents(offer)
        await asyncio.to_thread(self._store.put_missed, offer.manifest, branch)

    async def copy_slots(self) -> None:
        """Copy the newest replication slots. A peer that does not answer is not asked again."""
        await asyncio.gather(*map(self._copy_slots, list(self._others)))

    async def _copy_slots(self, name: NodeName) -> None:
        try:
            slots = await self._peers.slots(name, self._volume, self._others[name].promised)
        except BorealError:
            del self._others[name]
        else:
            await asyncio.to_thread(self._store.put_slots, slots)

    async def _offers(self, lowest: Lsn) -> list[_Offer]:
        """List the peers' bundles that are newer than all local ones, newest first."""
        try:
            stored = _order(await asyncio.to_thread(self._store.manifest, Lsn(0)))
        except NoBundle:
            stored = (0, 0)
        offers: list[_Offer] = []
        while True:
            max_end = offers[-1].manifest.end_lsn - 1 if offers else 0
            names = list(self._others)
            answers = await asyncio.gather(*(self._manifest(name, max_end) for name in names))
            offer = _newest(dict(zip(names, answers, strict=True)))
            if not offer or _order(offer.manifest) <= stored:
                return offers
            if record_end_before(offer.manifest.redo_lsn) < lowest and offers:
                return offers
            offers.append(offer)

    async def _manifest(self, name: NodeName, max_end: int) -> BundleManifest | None:
        try:
            epoch = self._others[name].promised
            return await self._peers.bundle(name, self._volume, epoch, max_end)
        except NoBundle:
            return None
        except BorealError:
            if not max_end:
                del self._others[name]
            return None

    async def _copy_contents(self, offer: _Offer) -> None:
        hashes = {file.sha256 for file in offer.manifest.files if file.sha256}
        for sha256 in await asyncio.to_thread(self._store.missing, hashes):
            await self._copy_content(sha256, offer.holders)

    async def _copy_content(self, sha256: bytes, holders: Sequence[NodeName]) -> None:
        for name in holders:
            incoming, epoch = self._store.receive(sha256), self._others[name].promised
            try:
                async for data in self._peers.bundle_content(name, self._volume, epoch, sha256):
                    incoming.add(data)
                await asyncio.to_thread(incoming.finish)
            except BorealError as error:
                if name == holders[-1] or isinstance(error, DiskFull):
                    raise
            else:
                return


def _newest(answers: Mapping[NodeName, object]) -> _Offer | None:
    """The newest of the manifests among the peers' answers; None if there is none."""
    found = {name: each for name, each in answers.items() if isinstance(each, BundleManifest)}
    if not found:
        return None
    newest = max(found.values(), key=_order)
    return _Offer(newest, [name for name in found if found[name] == newest])


def _order(manifest: BundleManifest) -> tuple[int, int]:
    return manifest.end_lsn, manifest.epoch
