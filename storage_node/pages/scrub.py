"""The scrubber of the page process: checks all that is stored under pages/, in bounded steps.

The log process sets the pace and keeps the position (storage_node.scrub). A pass over a volume goes
through the phases in order: first what has checksums, then what only the peers can confirm. Each
step repairs what it finds (storage_node.pages.repair).
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Sequence
from contextlib import aclosing, suppress
from enum import IntEnum
from itertools import islice
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from boreal.concurrency.threads import in_thread
from boreal.errors import BelowLogStart, CorruptData, NotIndexedYet
from boreal.rpc.generated import fleet_pb2, storage_pb2
from boreal.types import Lsn, PageKey, VolumeId
from storage_node.index.image_store import ImageStore
from storage_node.index.imported_pages import LOST
from storage_node.index.layer_file import SealedLayer
from storage_node.index.page_images import is_loss
from storage_node.index.store_check import (
    Fault,
    NeedsRebuild,
    UsageCheck,
    damaged_row,
    inspect,
    raising_corrupt_data,
    record_bytes,
    row_page,
)
from storage_node.pages.peer_pages import PeerPages
from storage_node.pages.repair import PAGES_PER_REPAIR
from storage_node.pages.scrub_comparison import compare_sizes
from storage_node.pages.scrub_step import Step
from storage_node.pages.scrub_walk import PageWalk
from storage_node.pages.volume import PageVolume
from storage_node.pages.volumes import PageVolumes

_ROWS_PER_SLICE: Final = 64
_SLICES_PER_STEP: Final = 32
_LOCATIONS_PER_STEP: Final = 8192
_SILENT_S: Final = 60.0
"""How long a peer that did not answer is left out of the scrub's page comparisons."""
_LSN_BYTES: Final = 8
_MAX_KEY_BYTES: Final = 64


class Phase(IntEnum):
    """The phases of a scrub pass over a volume's pages. The values are stored in saved
    positions.
    """

    METADATA = 0
    LAYERS = 1  # before the pages, whose repair reads the layers
    IMPORTS = 2
    IMPORTS_USAGE = 3
    IMAGES = 4
    IMAGES_USAGE = 5
    SIZES = 6
    PAGES = 7
    BRANCH_POINTS = 8  # after the pages, which stand for all that has not changed since


class Position(NamedTuple):
    """Where a scrub pass continues: at the first row, layer, LSN or page of `phase` from `key`
    on.
    """

    phase: Phase
    key: bytes = b""

    @classmethod
    def parse(cls, stored: bytes) -> Position:
        """Parse a stored position; return the start of a pass if it is empty or not understood."""
        with suppress(IndexError, ValueError):
            phase, key = Phase(stored[0]), stored[1 : 1 + _MAX_KEY_BYTES]
            if phase < Phase.PAGES or not key or row_page(key) is not None:
                return cls(phase, key)
        return cls(Phase.METADATA)

    def stored(self) -> bytes:
        """Serialize the position, for ScrubPagesResponse.position."""
        return bytes([self.phase]) + self.key


class _Pass:
    """The in-memory state of a volume's scrub pass. After a restart the pass continues without
    it.
    """

    def __init__(self) -> None:
        self.expected = Position(Phase.METADATA)
        self.silent_until: dict[str, float] = {}
        self._usage: UsageCheck | None = None
        self._walk = PageWalk()

    async def step(self, step: Step, position: Position) -> Position | None:
        """Run one scrub step, and return the next position; None at the end. Raises
        NeedsRebuild.
        """
        if position != self.expected:
            self._usage, self._walk = None, PageWalk()
        following = await self._work(step, *position)
        if following is not None:
            self.expected = Position(position.phase, following)
        elif position.phase is max(Phase):
            return None
        else:
            self.expected = Position(Phase(position.phase + 1))
        return self.expected

    async def _work(self, step: Step, phase: Phase, key: bytes) -> bytes | None:
        """Run one scrub step of `phase` from `key`, and return the next key; None at the phase's
        end.
        """
        volume, following = step.volume, None
        match phase:
            case Phase.METADATA:
                _check_metadata(volume)
            case Phase.LAYERS:
                following = await _check_layer(step, key)
            case Phase.IMPORTS if volume.store.imported is not None:
                following = await _check_records(step, volume.store.images, key)
            case Phase.IMPORTS_USAGE if volume.store.imported is not None:
                following = self._check_usage(volume.store.images, key)
            case Phase.IMAGES:
                following = await _check_records(step, volume.materialization.index.images, key)
            case Phase.IMAGES_USAGE:
                following = self._check_usage(volume.materialization.index.images, key)
            case Phase.SIZES:
                following = await _compare_sizes(step, key)
            case Phase.PAGES:
                following = await self._walk.present_state(step, key, _common_lsn(volume))
            case Phase.BRANCH_POINTS:
                following = await self._walk.branch_points(step, key, _common_lsn(volume))
        return following

    def _check_usage(self, store: ImageStore, first: bytes) -> bytes | None:
        with store.database.begin() as transaction:
            if not first:
                self._usage = UsageCheck(store, store.usage(transaction))
            if self._usage is None:
                return b""  # the counts are lost, so the phase starts over
            rows, following = _rows(store, transaction, first, _LOCATIONS_PER_STEP)
            for _, location in rows:
                self._usage.add(location)
            if following is None and (wrong := self._usage.mismatches(store.usage(transaction))):
                raise NeedsRebuild(wrong[0])
        return following


def _check_metadata(volume: PageVolume) -> None:
    try:
        volume.materialization.index.verify()
        volume.store.verify()
    except CorruptData as error:
        raise NeedsRebuild(error.message) from error


def _rows(
    store: ImageStore, transaction: Any, first: bytes, count: int
) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
    """Read up to `count` rows from the key `first` on; return them and the next key, if any.

    Raises NeedsRebuild if the keys are out of order.
    """
    cursor = store.cursor(transaction)
    rows = list(islice(cursor.iternext(), count)) if cursor.set_range(first) else []
    for key, _ in rows:
        if key < first:
            raise NeedsRebuild(damaged_row(store, key))
        first = key + b"\0"
    return rows, first if len(rows) == count else None


async def _check_records(step: Step, store: ImageStore, first: bytes) -> bytes | None:
    """Verify a batch of an image store's records from the key `first` on, and repair the damaged
    pages. Returns the next key, or None at the end.
    """
    if not first:
        store.files.close()  # an open file would hide that it is gone
    suspects: dict[PageKey, None] = {}
    following: bytes | None = first
    for _ in range(_SLICES_PER_STEP):
        if following is None or len(suspects) >= PAGES_PER_REPAIR:
            break
        with store.database.begin() as transaction:
            rows, following = _rows(store, transaction, following, _ROWS_PER_SLICE)
            suspects |= dict.fromkeys(filter(None, (_suspect(store, *row) for row in rows)))
        step.checked_bytes += sum(record_bytes(location) for _, location in rows)
        await asyncio.sleep(0)
    await step.repair_pages(list(suspects))
    return following


def _suspect(store: ImageStore, key: bytes, location: bytes) -> PageKey | None:
    """Check one row of an image store, and return its page if the record is damaged or notes an
    earlier loss.

    Raises NeedsRebuild if LMDB itself is damaged.
    """
    content, fault = inspect(store, key, location)
    if fault is None and content is not None and content != LOST and not is_loss(content):
        return None
    if fault is Fault.ROW or (page := row_page(key)) is None:
        raise NeedsRebuild(damaged_row(store, key))
    return page


async def _check_layer(step: Step, key: bytes) -> bytes | None:
    """Verify and if necessary repair the first index layer that ends after the LSN `key`. Returns
    the layer's end as the next key, or None if there is no such layer.
    """
    layers = step.volume.materialization.index.layers
    layer = next((layer for layer in layers if layer.end > int.from_bytes(key)), None)
    if layer is None:
        return None
    try:
        step.checked_bytes += await in_thread(_read_layer, layer)
    except CorruptData, FileNotFoundError:
        await step.repair_layer(layer)
    return layer.end.to_bytes(_LSN_BYTES)


def _read_layer(layer: SealedLayer) -> int:
    SealedLayer(layer.path).close()
    return layer.path.stat().st_size


async def _compare_sizes(step: Step, key: bytes) -> bytes | None:
    """Compare fork sizes with the peers at the first pin after the LSN `key`, and return that LSN.

    After the last pin, it compares them at the GC horizon and at a recent LSN, and returns None.
    """
    volume = step.volume
    index, now = volume.materialization.index, _common_lsn(volume)
    for lsn in index.pinned_lsns:
        if int.from_bytes(key) < lsn <= now:
            await compare_sizes(step, lsn)
            return lsn.to_bytes(_LSN_BYTES)
    for lsn in sorted({min(max(index.lowest, volume.shared.gc_horizon), now), now}):
        await compare_sizes(step, lsn)
    return None


def _common_lsn(volume: PageVolume) -> Lsn:
    """A recent LSN that the peers are likely to have indexed.

    Raises NotIndexedYet while the WAL is indexed again after a restart.
    """
    index = volume.materialization.index
    if index.indexed < index.lowest:
        raise NotIndexedYet("the WAL is still being indexed", indexed_lsn=index.indexed)
    return max(min(index.indexed, volume.shared.vdl), index.lowest)


class Scrubber:
    """Serves the ScrubPages call, which checks and repairs a volume's pages one step at a time."""

    def __init__(self, volumes: PageVolumes) -> None:
        self._volumes = volumes
        self._passes: WeakKeyDictionary[PageVolume, _Pass] = WeakKeyDictionary()

    async def step(self, request: storage_pb2.ScrubPagesRequest) -> storage_pb2.ScrubPagesResponse:
        """Run one scrub step from the request's position, and report the findings and the next one.

        After an error the same request can be tried again. proto/storage.proto has the contract.
        """
        name = VolumeId(request.volume.volume_id)
        try:
            volume = await self._volumes.current(name)
        except CorruptData as error:
            return _needs_rebuild(name, error.message)
        if volume.damage:
            return _needs_rebuild(name, volume.damage)
        if not volume.started or volume.shared.joining:
            return storage_pb2.ScrubPagesResponse()
        began = time.monotonic()
        async with aclosing(PeerPages(volume, request.peers)) as peers:
            step = Step(volume, peers)
            try:
                with volume.raising_if_dropped(), raising_corrupt_data(volume.store.directory):
                    position = await self._work(step, request)
            except NeedsRebuild as error:
                return _needs_rebuild(name, error.message, step.damages)
            busy_s = time.monotonic() - began - peers.lost_s
        for branch in self._volumes:
            for page in (page for of, page in step.left_to_branches if of == branch.volume):
                with suppress(NotIndexedYet):
                    branch.materialization.index.suspects.add_page(page)
        return storage_pb2.ScrubPagesResponse(
            position=position,
            checked_bytes=step.checked_bytes,
            damages=step.damages,
            busy_us=max(round(busy_s * 1e6), 0),
        )

    async def _work(self, step: Step, request: storage_pb2.ScrubPagesRequest) -> bytes:
        volume, peers = step.volume, step.peers
        if request.suspects_only:
            suspects = volume.materialization.index.suspects
            for layer in suspects.layers:
                await step.repair_layer(layer)
            await step.repair_pages(suspects.next_pages(PAGES_PER_REPAIR))
            return request.position
        current, now = self._passes.setdefault(volume, _Pass()), time.monotonic()
        position = Position.parse(request.position)
        if position.phase >= Phase.SIZES:
            # Shuffled, so that two wrong nodes do not keep confirming each other.
            peers.addresses = [x for x in request.peers if current.silent_until.get(x, 0) < now]
            random.shuffle(peers.addresses)
        index = volume.materialization.index
        readable = index.lowest, index.pinned_lsns
        try:
            following = await current.step(step, position)
        except BelowLogStart:
            if (index.lowest, index.pinned_lsns) == readable:
                raise
            following = position  # garbage collection has passed the step's LSN, or its pin ended
        current.silent_until |= dict.fromkeys(peers.silent, now + _SILENT_S)
        if following is None:
            self._passes.pop(volume, None)
        return b"" if following is None else following.stored()


def _needs_rebuild(
    volume: VolumeId, what: str, earlier: Sequence[fleet_pb2.Damage] = ()
) -> storage_pb2.ScrubPagesResponse:
    damage = fleet_pb2.Damage(
        volume_id=volume,
        kind="index",
        what=what,
        why_not="it cannot be repaired in place",
    )
    return storage_pb2.ScrubPagesResponse(damages=[*earlier, damage], needs_rebuild=True)
