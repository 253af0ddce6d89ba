"""Handles full storage on the writer: refuses writes, and reclaims the space of dropped data.

Dropped data normally stays for the restore window, which moves only as more WAL is written. So a
user who drops data while writes are refused gives up the window before that drop. A full disk alone
never shortens it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, NoReturn, Protocol

from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BorealError, StaleEpoch
from boreal.observability import logs
from boreal.types import KEPT_BUNDLES, Lsn, RelationFork, format_lsn
from compute_node.shipping.bundle_scheduler import BundleScheduler
from compute_node.shipping.shipper import Shipper
from compute_node.storage.volume_client import VolumeClient

_STEP_S: Final = 1.0
_BUNDLES: Final = 4 * KEPT_BUNDLES
"""The number of bundles taken to free space, because only bundles move the GC horizon.

It is high enough for a node whose index is some seconds behind.
"""
_MIN_DROPPED_BYTES: Final = 4 * 1024 * 1024
"""The least dropped data for which the restore window is given up.

An application may drop small tables all the time.
"""

_log = logs.Log()


class WriteGate(Protocol):
    """The part of `compute_node.lease.Lease` through which the agent refuses clients' writes."""

    def set_disk_full(self, *, full: bool) -> None:
        """Refuse the clients' writes, or allow them again."""

    @property
    def drops(self) -> int:
        """How many DROP and TRUNCATE statements have begun while writes were refused."""


class ServerSteps:
    """An engine's own actions on full storage. By default they do nothing.

    Each may raise BorealError.
    """

    async def interrupt_writes(self) -> None:
        """End the clients' statements that are still writing."""

    async def purge_logs(self) -> None:
        """Delete the server's own logs in the volume, which may have the dropped data too."""

    async def advance_wal(self) -> None:
        """Make the server write some WAL, for an engine in which taking a bundle writes none."""


class DroppedData:
    """Measures what clients have dropped, from successive lists of a database's forks.

    A fork counts with the largest size that it was seen to have. Autovacuum truncates a table that
    a failed statement has filled, but the history keeps those pages until the table is dropped.
    """

    def __init__(self) -> None:
        self._peaks: dict[RelationFork, int] = {}

    def blocks(self, sizes: Mapping[RelationFork, int], *, has_dropped: bool) -> int:
        """Take the present sizes in blocks, and return those of the forks that are gone.

        Unless a client `has_dropped` something, such forks are forgotten: a rollback or a purge
        removed them, which is not the user's request.
        """
        gone = {fork: n for fork, n in self._peaks.items() if has_dropped and fork not in sizes}
        self._peaks = gone | {fork: max(n, self._peaks.get(fork, 0)) for fork, n in sizes.items()}
        return sum(gone.values())


class DiskFullHandler:
    """A writer's task that refuses writes while storage is full, and reclaims dropped data."""

    def __init__(
        self,
        storage: VolumeClient,
        shipper: Shipper,
        bundles: BundleScheduler,
        gate: WriteGate,
        server: ServerSteps,
    ) -> None:
        self._storage = storage
        self._shipper = shipper
        self._bundles = bundles
        self._gate = gate
        self._server = server
        self._full = asyncio.Event()
        self._measured_at = Lsn(0)
        self._sizes: Mapping[RelationFork, int] = {}
        self._dropped = DroppedData()
        self._settled_drops = 0
        self._bundles_due = 0
        self._reclaims = False

    async def run(self) -> NoReturn:
        """Handle full storage until cancelled. Raises StaleEpoch once the writer is fenced."""
        self._shipper.watch_disks(self._publish)
        try:
            self._publish()
            async with TaskGroup() as tasks:
                tasks.create_task(self._keep_interrupting())
                while True:
                    await self._full.wait()
                    await self._make_room()
        finally:
            self._shipper.watch_disks(lambda: None)

    def _publish(self) -> None:
        full = self._shipper.lacks_space
        if full == self._full.is_set():
            return
        self._gate.set_disk_full(full=full)
        if full:
            self._full.set()
            _log.warning("writes are refused: the storage nodes' disks are full")
        else:
            self._full.clear()
            _log.info("writes are accepted again")

    async def _keep_interrupting(self) -> NoReturn:
        while True:
            await self._full.wait()
            await _attempt(self._server.interrupt_writes)

    async def _make_room(self) -> None:
        """Return once writes are accepted, and what was dropped meanwhile has been reclaimed."""
        self._measured_at, self._dropped, self._bundles_due = Lsn(0), DroppedData(), _BUNDLES
        # The drop itself can end the shortage, by way of the instance's cache.
        last_steps = _BUNDLES
        while last_steps or self._bundles_due:
            await _attempt(self._step)
            last_steps = _BUNDLES if self._full.is_set() else max(last_steps - 1, 0)
        self._settled_drops = self._gate.drops

    async def _step(self) -> None:
        if await self._has_dropped_enough():
            await self._server.purge_logs()
            self._settled_drops, self._dropped = self._gate.drops, DroppedData()
            self._bundles_due, self._reclaims = _BUNDLES, True
            self._shipper.set_reclaim_lsn(self._shipper.vdl)
            _log.warning(
                "data was dropped on a full disk: earlier states are given up",
                before=format_lsn(self._shipper.vdl),
            )
        if self._bundles_due:
            if self._reclaims:
                await self._server.advance_wal()
            await self._bundles.take()
            self._bundles_due -= 1
        if not self._bundles_due:
            self._reclaims = False
            self._shipper.set_reclaim_lsn(Lsn(0))  # the nodes' fast path does not take it

    async def _has_dropped_enough(self) -> bool:
        """Whether clients have dropped `_MIN_DROPPED_BYTES` that are not reclaimed yet."""
        if (vdl := self._shipper.vdl) != self._measured_at:
            self._sizes, self._measured_at = await self._storage.list_relations(vdl), vdl
        has_dropped = self._gate.drops != self._settled_drops
        blocks = self._dropped.blocks(self._sizes, has_dropped=has_dropped)
        return blocks * self._storage.engine.pages.page_bytes >= _MIN_DROPPED_BYTES


async def _attempt(step: Callable[[], Awaitable[None]]) -> None:
    """Run `step` and then sleep for `_STEP_S`.

    A BorealError or OSError is only logged, because the caller retries. StaleEpoch is raised.
    """
    try:
        await step()
    except StaleEpoch:
        raise
    except (BorealError, OSError) as error:
        _log.info("cannot make room for now", reason=str(error))
    await asyncio.sleep(_STEP_S)
