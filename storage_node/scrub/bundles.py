"""Scrubs the bundle store: replication slots, manifests and contents."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from boreal.concurrency.threads import in_thread
from boreal.errors import BorealError, CorruptData, NoBundle, QuorumUnavailable
from boreal.rpc.generated.storage_pb2 import BundleFile, BundleManifest
from boreal.types import Epoch, NodeName, VolumeId
from storage_node.check.bundles import content_damage
from storage_node.disk import read_direct
from storage_node.log.bundles import BundleStore, end_and_epoch
from storage_node.log.membership import Membership
from storage_node.log.peers import Peers
from storage_node.log.segment import Segment
from storage_node.scrub.step import SUSPECTS, Finding, Part, Step, cause_of

_STEP_BYTES: Final = 16 * 1024 * 1024
_STEP_FILES: Final = 512


@dataclass(slots=True)
class _Content:
    """One stored file content, and the manifests that list it."""

    file: BundleFile
    manifests: list[Path] = field(default_factory=list)


class BundleChecker:
    """Checks and repairs a volume's bundle store. Implements `Checker`.

    The cursor is the hash of the last content that was checked.
    """

    def __init__(self, membership: Membership, peers: Peers) -> None:
        self._membership = membership
        self._peers = peers

    async def step(self, volume: VolumeId, segment: Segment, cursor: str, *, again: bool) -> Step:  # noqa: ARG002
        """Check and repair the slots, the manifests and the next contents; all if `cursor` is
        SUSPECTS.
        """
        whole = cursor == SUSPECTS
        # A read has met the damage in the cache, and the disk may not have it.
        read_file = Path.read_bytes if whole else read_direct
        store = BundleStore(segment.layout.bundles, segment.cipher, read_file)
        repair = _Repair(volume, segment.bundles, self._membership, self._peers)
        findings = []
        try:
            await asyncio.to_thread(store.slots)
        except CorruptData as error:
            findings.append(await _finding(cause_of(error), repair.slots()))
        contents, damaged = await asyncio.to_thread(_list_contents, store)
        for path, what in damaged.items():
            findings.append(await _finding(what, repair.manifest(path)))
        if damaged:
            contents, _ = await asyncio.to_thread(_list_contents, store)
        rest = [each for each in contents if whole or each.file.sha256.hex() > cursor]
        batch = rest if whole else _batch(rest)
        for content, what in await asyncio.to_thread(_damaged_contents, store, batch):
            findings.append(await _finding(what, repair.content(content)))
        return Step(
            checked_bytes=sum(each.file.size_bytes for each in batch),
            findings=tuple(findings),
            cursor=batch[-1].file.sha256.hex() if len(batch) < len(rest) else None,
        )


def _list_contents(store: BundleStore) -> tuple[list[_Content], dict[Path, str]]:
    """List the contents of the intact manifests in hash order, and the other manifests' damage.

    It blocks on the disk.
    """
    contents: dict[bytes, _Content] = {}
    damaged = {}
    for path in store.manifest_files():
        try:
            manifest = store.read_manifest(path)
        except FileNotFoundError:
            continue  # garbage-collected meanwhile
        except CorruptData as error:
            damaged[path] = cause_of(error)
            continue
        for file in manifest.files:
            if file.sha256:
                contents.setdefault(file.sha256, _Content(file)).manifests.append(path)
    return [contents[digest] for digest in sorted(contents)], damaged


def _batch(contents: Sequence[_Content]) -> Sequence[_Content]:
    size_bytes = 0
    for count, content in enumerate(contents[:_STEP_FILES], 1):
        size_bytes += content.file.size_bytes
        if size_bytes >= _STEP_BYTES:
            return contents[:count]
    return contents[:_STEP_FILES]


def _damaged_contents(store: BundleStore, batch: Sequence[_Content]) -> list[tuple[_Content, str]]:
    """Verify a batch of contents, and return the damaged ones, each with a description.

    One whose manifests are gone was garbage-collected, and is not damage. It blocks on the disk.
    """
    found = [(each, content_damage(store, each.file)) for each in batch]
    return [(each, what) for each, what in found if what and any(map(Path.exists, each.manifests))]


async def _finding(what: str, repair: Awaitable[None]) -> Finding:
    try:
        await repair
    except (BorealError, OSError) as error:
        return Finding(kind=Part.BUNDLES, what=what, why_not=cause_of(error))
    return Finding(kind=Part.BUNDLES, what=what)


@dataclass(frozen=True, slots=True)
class _Repair:
    """Replaces damaged files of a bundle store with the peers' copies.

    Nodes keep different old bundles. One that is damaged here and that every peer has deleted is
    deleted here too: it is of no use, and a damaged manifest blocks garbage collection.
    """

    volume: VolumeId
    store: BundleStore
    membership: Membership
    peers: Peers

    async def slots(self) -> None:
        """Replace the damaged replication slots with the newest that a majority of the peers has.

        A majority is enough, because a write quorum stored the lost ones.
        """
        answers = []
        for name, peer in (await self.peers.positions(self.volume)).items():
            try:
                answers.append(await self.peers.slots(name, self.volume, peer.promised))
            except BorealError:
                continue
        members = len(self.membership.peers_of(self.volume))
        if 2 * len(answers) <= members:
            raise QuorumUnavailable(f"only {len(answers)} of {members} peers gave their slots")
        newest = max(answers, key=lambda slots: (slots.epoch, slots.revision))
        await in_thread(self.store.restore_slots, newest)

    async def manifest(self, path: Path) -> None:
        """Replace a damaged bundle manifest with a peer's, or delete it if every peer has deleted
        it.
        """
        manifest = await self._from_any(partial(self._manifest, path))
        if manifest is None:
            await in_thread(self.store.delete, [path])
        else:
            await in_thread(self.store.restore_manifest, path, manifest)

    async def content(self, content: _Content) -> None:
        """Replace the damaged content of a bundle file with a peer's. If every peer has deleted
        that content, delete the bundles that list it instead.
        """
        chunks = await self._from_any(partial(self._chunks, content.file.sha256))
        if chunks is None:
            await in_thread(self.store.delete, content.manifests)
        else:
            await in_thread(self.store.restore_content, content.file.sha256, chunks)

    async def _manifest(self, path: Path, name: NodeName, epoch: Epoch) -> BundleManifest:
        wanted = end_and_epoch(path)
        manifest = await self.peers.bundle(name, self.volume, epoch, wanted[0])
        if (manifest.end_lsn, manifest.epoch) != wanted:
            raise NoBundle(f"{name} does not keep that bundle")
        return manifest

    async def _chunks(self, sha256: bytes, name: NodeName, epoch: Epoch) -> list[bytes]:
        return [data async for data in self.peers.bundle_content(name, self.volume, epoch, sha256)]

    async def _from_any[T](self, fetch: Callable[[NodeName, Epoch], Awaitable[T]]) -> T | None:
        """Call `fetch` on each peer until one succeeds, and return its result. Returns None if
        every peer has bundles but lacks the wanted file; other failures raise NoBundle.
        """
        why, lacking = "no peer that responds has it", 0
        for name, peer in (await self.peers.positions(self.volume)).items():
            try:
                try:
                    return await fetch(name, peer.promised)
                except NoBundle:
                    await self.peers.bundle(name, self.volume, peer.promised)
                    lacking += 1
            except BorealError as error:
                why = f"{name}: {cause_of(error)}"
        if 0 < lacking == len(self.membership.peers_of(self.volume)):
            return None
        raise NoBundle(f"there is no intact copy: {why}")
