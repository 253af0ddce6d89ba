"""Scrubs the WAL: one file a step, against its checksums and against a peer's digest."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Collection, Mapping
from contextlib import suppress

from boreal.concurrency.threads import in_thread
from boreal.errors import BorealError, CorruptData, NotNow
from boreal.quorum import SegmentState
from boreal.types import (
    PAGE_BYTES,
    WAL_SEGMENT_BYTES,
    Lsn,
    NodeName,
    VolumeId,
    format_lsn,
    wal_segment_start,
)
from storage_node.disk import Pread, is_damage, matches_cache
from storage_node.log.compressed_file import has_magic
from storage_node.log.encrypted_file import EncryptedPages
from storage_node.log.membership import Membership
from storage_node.log.peers import Peers
from storage_node.log.segment import Segment
from storage_node.log.segment_file import sidecar_path
from storage_node.log.volume_log import find_segments
from storage_node.log.wal_digest import digest_wal, pread_for
from storage_node.scrub.step import Finding, Part, Step, cause_of
from storage_node.scrub.wal_copies import holders, majority
from storage_node.scrub.wal_repair import NoSource, WalFile, WalRepair


def cursor_of(first: int, last: int) -> str:
    """Build the cursor that covers the WAL files from the LSN `first` to the LSN `last`.

    A pass fixes `last` at its first step, or it would never catch up with a busy writer.
    """
    return f"{wal_segment_start(first):X}-{wal_segment_start(last):X}"


class WalChecker:
    """Checks a volume's WAL files against their checksums and the peers. Implements `Checker`."""

    def __init__(self, membership: Membership, peers: Peers, rng: random.Random) -> None:
        self._membership = membership
        self._peers = peers
        self._rng = rng

    async def step(self, volume: VolumeId, segment: Segment, cursor: str, *, again: bool) -> Step:
        """Check one WAL file, and replace it if it is damaged or a majority of the copies
        differs.
        """
        state = segment.state
        first, last = (
            int(each, 16) for each in (cursor or cursor_of(state.start, state.scl)).split("-")
        )
        start = Lsn(max(first, state.start))
        if start > last or start >= state.scl:
            return Step()
        file = WalFile.of(volume, segment, start)
        following = cursor_of(start + WAL_SEGMENT_BYTES, last) if start < last else None
        finding: Finding | None
        try:
            digest = await _verified_digest(file, again=again)
        except CorruptData as error:
            finding, needs_rebuild = await self._repair_damaged(file, error)
        else:
            segment.damaged_wal.difference_update(range(start, file.end, PAGE_BYTES))
            finding, needs_rebuild = await self._compare(file, digest), False
        return Step(
            checked_bytes=file.end - start,
            findings=(finding,) if finding else (),
            cursor=following,
            needs_rebuild=needs_rebuild,
        )

    async def _repair_damaged(self, file: WalFile, damage: CorruptData) -> tuple[Finding, bool]:
        """Try to repair a damaged WAL file; return the finding, and whether the copy needs a
        rebuild.
        """
        what = cause_of(damage)
        try:
            await WalRepair(file, self._peers).run()
        except NotNow:
            raise
        except (BorealError, OSError) as error:
            file.check_unchanged()
            lsn = min(damage.details.get("lsn", file.start), file.end - 1)
            file.segment.damaged_wal.add(Lsn(lsn - lsn % PAGE_BYTES))
            members = len(self._membership.peers_of(file.volume))
            lost = isinstance(error, NoSource) and 0 < members == error.details["deleted_by"]
            return Finding(kind=Part.WAL, what=what, why_not=str(error)), lost
        return Finding(kind=Part.WAL, what=what), False

    async def _compare(self, file: WalFile, own: bytes) -> Finding | None:
        """Compare a WAL file's digest with one peer's, and with all if that differs.

        If a majority disagrees with this node, the file is repaired. Returns the finding, if any.
        """
        positions = await self._peers.positions(file.volume)
        names = holders(file.segment.state, positions, file.start, file.end)
        for name in self._rng.sample(names, len(names)):
            if digests := await self._digests(file, positions, [name]):
                if digests[name] == own:
                    return None
                break
        else:
            return None
        digests = await self._digests(file, positions, names)
        file.check_unchanged()
        deleted_by = sum(peer.start > file.start for peer in positions.values())
        unknown = len(self._membership.peers_of(file.volume)) - deleted_by - len(digests)
        right = majority(own, digests, max(unknown, 0))
        if right == own or set(digests.values()) <= {own}:
            return None  # the peer repairs its own copy
        what = f"the WAL file of {format_lsn(file.start)} matches its checksums, but not its peers"
        if right is None:
            return Finding(kind=Part.WAL, what=what, why_not="no majority of the copies agrees")
        trusted = {name for name, digest in digests.items() if digest == right}
        try:
            await WalRepair(file, self._peers, only=trusted).run()
        except NotNow:
            raise
        except (BorealError, OSError) as error:
            file.check_unchanged()
            return Finding(kind=Part.WAL, what=what, why_not=str(error))
        return Finding(kind=Part.WAL, what=what)

    async def _digests(
        self, file: WalFile, positions: Mapping[NodeName, SegmentState], names: Collection[NodeName]
    ) -> dict[NodeName, bytes]:
        """Ask the named peers for their digest of a WAL file, leaving out those that fail."""
        digests = {}

        async def ask(name: NodeName) -> None:
            with suppress(BorealError):  # it is down, or damaged itself
                digests[name] = await self._peers.log_digest(
                    name, file.volume, positions[name].promised, file.start, file.end
                )

        await asyncio.gather(*map(ask, names))
        return digests


async def _verified_digest(file: WalFile, *, again: bool) -> bytes:
    """Verify a WAL file, and return its digest.

    Raises CorruptData if it is damaged, or NotNow if the WAL has changed.
    """
    pread = pread_for(file.segment, file.start)
    try:
        if again and pread is not os.pread:  # a read may have met damage that only the cache has
            await in_thread(_verify, file, os.pread)
        try:
            return await in_thread(_verify, file, pread)
        except CorruptData:  # appends may have overwritten both encrypted tails during the read
            return await in_thread(_verify, file, pread)
    finally:
        file.check_unchanged()


def _verify(file: WalFile, pread: Pread) -> bytes:
    """Verify a WAL file, including the parts that only a restart reads, and return its digest.

    It blocks on the disk.
    """
    segment, name = file.segment, f"the WAL file of {format_lsn(file.start)}"
    try:
        digest = digest_wal(segment, file.start, file.end, pread)
        if segment.cipher.encrypted:
            with find_segments(segment.layout.log)[file.start].open("rb", buffering=0) as opened:
                if has_magic(opened.fileno()):  # a compressed file has no tail
                    return digest
                tail, _ = EncryptedPages(
                    opened.fileno(), file.start, segment.cipher, pread
                ).newest()
            if file.start + tail.filled_bytes < file.end:
                raise CorruptData(f"the tail of {name} was altered")
        elif file.full and not matches_cache(sidecar_path(segment.layout.log, file.start)):
            raise CorruptData(f"the checksums of {name} have changed on the disk")
    except OSError as error:
        if not is_damage(error):
            raise
        raise CorruptData(f"{name} cannot be read: {error.strerror}") from error
    except KeyError:
        raise CorruptData(f"{name} is missing") from None
    return digest
