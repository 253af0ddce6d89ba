"""A volume as the source of a copy: its final WAL, its bundles and its pages.

WAL is final below a durable record end: no recovery truncates it. The source has no epoch of its
own. It follows whichever the nodes have promised, so a failover costs it a retry.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from boreal.engines.interface import LogFormat
from boreal.engines.wal_tail import tail_starts
from boreal.errors import BelowLogStart, BorealError, NoBundle, NotNow, StaleEpoch
from boreal.quorum import SIX_WAY, SegmentState
from boreal.rpc.generated import storage_pb2
from boreal.system.wall_clock import newest_reading_us
from boreal.types import PAGE_BYTES, Epoch, InstanceName, Lsn, NodeName, format_lsn
from compute_node.storage.client import VolumeEpoch, manifest_to_wire
from compute_node.storage.kept_point import KeptPoint
from compute_node.storage.log_view import LogView, view_log
from compute_node.storage.recovery import find_log_end
from compute_node.storage.volume_client import ANY_END, MAX_READ_LOG_BYTES, VolumeClient

_EXPORT_IDLE_S: Final = 45.0
"""The timeout for an export's next message, which is longer than a node waits for its index."""
_CONTENT_S: Final = 20.0
_SIZE_S: Final = 5.0
_PIN_AFTER_S: Final = 30.0
"""How long an export runs before its pages are pinned.

A pin costs garbage collection a pass. Until then WAL retention keeps the pages.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """The result of one poll of the storage nodes: how far the volume's WAL is durable."""

    view: LogView
    states: Mapping[NodeName, SegmentState]
    complete_us: int
    """A Unix time such that every commit acknowledged before it is below `view.durable`; 0 if
    unknown.
    """
    is_complete: bool
    """Whether `complete_us` is the start of this poll, and not of an earlier one."""
    encrypted: bool


def acknowledged_bound(view: LogView, states: Mapping[NodeName, SegmentState]) -> Lsn | None:
    """An LSN above every commit that was acknowledged before the poll; None if unknown. Pure.

    Commits of earlier epochs are below the last epoch's start. One of the last epoch is on a write
    quorum of nodes that have its lineage. Silent nodes may be among them, and so may nodes that
    have adopted a newer lineage since.
    """
    known = sum(state.lineage.last.epoch <= view.epoch for state in states.values())
    rank = SIX_WAY.write - (SIX_WAY.copies - known)
    if rank < 1:
        return None
    scls = sorted((held.scl for held in view.holders.values()), reverse=True)
    return max([view.lineage.last.start, *scls[rank - 1 : rank]])


def cut_at_record_end(log: LogFormat, start: Lsn, data: bytes) -> bytes:
    """Shorten the WAL at `start` to its last record end, if there is one in it. Pure."""
    for begin in tail_starts(Lsn(start + -start % PAGE_BYTES), Lsn(start + len(data))):
        end = log.last_record_end(data[begin - start :], begin)
        if end is not None and end > start:
            return data[: end - start]
    return data


class VolumeSource:
    """Reads one volume from its storage nodes. No call changes the volume."""

    def __init__(
        self,
        storage: VolumeClient,
        *,
        positions_s: float = 1.0,
        written_until_us: Callable[[], int] = lambda: time.time_ns() // 1000,
    ) -> None:
        """Read the volume of `storage`. A poll waits `positions_s` for more nodes than a read
        quorum.

        `written_until_us` returns a Unix time before which every acknowledged commit is on a write
        quorum of this volume: now, except on a secondary.
        """
        self._written_until_us = written_until_us
        self._storage = storage
        self._positions = partial(storage.positions, within_s=positions_s)
        self._complete_us = 0
        self._pending: tuple[Epoch, Lsn, int] | None = None
        """The epoch, `acknowledged_bound` and time of an earlier poll whose bound is not yet
        durable.
        """
        self._final = (Epoch(0), Lsn(0)), Lsn(0)
        """The cached result of `final_end`, as ((epoch, durable LSN), record end)."""
        self._failed_exports: set[NodeName] = set()

    async def poll(self) -> Reading:
        """Ask the nodes how far the WAL is durable. Raises QuorumUnavailable."""
        now_us = newest_reading_us(self._complete_us, self._written_until_us())
        positions = await self._following(self._positions)
        view = view_log(positions)
        states = {name: position.state for name, position in positions.items()}
        if self._pending is not None:
            epoch, lsn, unix_us = self._pending
            if epoch != view.epoch:
                self._pending = None
            elif lsn <= view.durable:
                self._complete_us, self._pending = unix_us, None
        bound = acknowledged_bound(view, states)
        is_complete = bound is not None and bound <= view.durable
        if is_complete:
            self._complete_us, self._pending = now_us, None
        elif bound is not None and self._pending is None:
            self._pending = view.epoch, bound, now_us
        return Reading(
            view=view,
            states=states,
            complete_us=self._complete_us,
            is_complete=is_complete,
            encrypted=any(position.encrypted for position in positions.values()),
        )

    async def final_end(self, reading: Reading) -> Lsn:
        """The last record end at or below the durable LSN."""
        view = reading.view

        async def find(node: NodeName) -> Lsn:
            state = replace(reading.states[node], scl=view.durable, vdl=view.durable)
            end = await find_log_end(self._storage, node, state)
            # A recovery replaces the durable part of an incomplete record by other records.
            after = (await self._following(self._positions)).get(node)
            if after is None or after.state.lineage != view.lineage:
                raise NotNow(f"a writer recovered the volume while {node} was read")
            return end

        if self._final[0] != (asked := (view.epoch, view.durable)):
            holders = [name for name, held in view.holders.items() if held.scl >= view.durable]
            self._final = asked, await self._from_any(holders, find, view.durable)
        return self._final[1]

    async def read_wal(self, view: LogView, start: Lsn, final_end: Lsn) -> bytes:
        """Read a bounded amount of WAL from `start`, up to a record end unless one record is
        longer.

        Raises BelowLogStart if the nodes no longer keep it.
        """
        end = Lsn(min(final_end, start + MAX_READ_LOG_BYTES))
        gone = [held.start for held in view.holders.values() if held.start > start]
        holders = [
            name for name, held in view.holders.items() if held.start <= start and end <= held.scl
        ]
        if not holders and len(gone) >= SIX_WAY.write:
            raise BelowLogStart(
                f"the WAL from {format_lsn(start)} on is no longer kept", start_lsn=min(gone)
            )
        data = await self._from_any(
            holders, lambda node: self._storage.read_log(start, end, node=node), start
        )
        return (
            data if end == final_end else cut_at_record_end(self._storage.engine.log, start, data)
        )

    async def bundle(self, max_end: Lsn = ANY_END) -> storage_pb2.BundleManifest:
        """Return the newest bundle that ends at or below `max_end`. Raises NoBundle or
        QuorumUnavailable.
        """
        return manifest_to_wire(await self._following(lambda: self._storage.latest_bundle(max_end)))

    async def content(self, sha256: bytes) -> bytes:
        """Read a bundle's content by its hash. Raises NoBundle if the nodes have deleted the
        bundle.
        """
        try:
            async with asyncio.timeout(_CONTENT_S):
                return await self._following(lambda: self._storage.get_content(sha256))
        except TimeoutError:
            raise NoBundle(f"no storage node serves the bundle's file {sha256.hex()}") from None

    async def page_bytes(self, lsn: Lsn) -> int:
        """The size of all pages as of `lsn`, to show progress; 0 if no node tells it soon."""
        try:
            async with asyncio.timeout(_SIZE_S):
                blocks = await self._following(lambda: self._storage.list_relations(lsn))
        except TimeoutError, BorealError:
            return 0
        return sum(blocks.values()) * self._storage.engine.pages.page_bytes

    async def pages(self, lsn: Lsn) -> AsyncGenerator[storage_pb2.ImportPagesRequest]:
        """All pages as of `lsn`, from one node. After a failure the next call asks another one."""
        storage = self._storage
        indexes = await self._following(storage.index_states)
        able = {name for name, index in indexes.items() if not index.failure} or set(indexes)
        if not able:
            raise NotNow("no storage node with pages responds")
        if self._failed_exports >= able:
            self._failed_exports.clear()
        others = list(able - self._failed_exports)
        random.shuffle(others)
        node = max(others, key=lambda name: min(indexes[name].indexed, lsn))
        on = VolumeEpoch(storage.volume, storage.epoch)
        export = storage.with_pages[node].export_pages(on, lsn, within_s=_EXPORT_IDLE_S)
        try:
            async with aclosing(export):
                async for message in export:
                    yield message
        except BorealError:
            self._failed_exports.add(node)
            raise

    async def keep_pages(self, lsn: Lsn, name: str = "base image") -> None:
        """Pin the pages as of `lsn` until cancelled, for an export that outlasts WAL retention."""
        await asyncio.sleep(_PIN_AFTER_S)
        await KeptPoint(self._storage, InstanceName(name), lsn).run()

    async def _following[T](self, call: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                return await call()
            except StaleEpoch as error:
                self._storage.raise_epoch(Epoch(error.details["promised_epoch"]))

    async def _from_any[T](
        self, nodes: list[NodeName], read: Callable[[NodeName], Awaitable[T]], lsn: Lsn
    ) -> T:
        reasons = []
        for node in random.sample(nodes, len(nodes)):
            try:
                return await self._following(partial(read, node))
            except BorealError as error:
                reasons.append(f"{node}: {error.message}")
        why = "; ".join(reasons) or "start those that are down"
        raise NotNow(f"no storage node serves the WAL at {format_lsn(lsn)}: {why}")
