"""Handles full storage on the writer: refuses writes, and discards the history on request.

Dropped data stays in the cluster's history, which moves on only as more WAL is written. So on a
full disk a DROP frees nothing until the user gives up that history, with `boreal history
--discard`. No SQL statement does that: an application may truncate a table at any time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, NoReturn, Protocol

from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BorealError, NotNow, StaleEpoch
from boreal.model.disk_space import remedy_for
from boreal.observability import logs
from boreal.types import KEPT_BUNDLES, Lsn, format_lsn
from compute_node.config import ComputeConfig
from compute_node.shipping.bundle_scheduler import BundleScheduler
from compute_node.shipping.shipper import Shipper

_STEP_S: Final = 1.0
_BUNDLES: Final = 4 * KEPT_BUNDLES
"""The number of bundles taken to free space, because only bundles move the GC horizon.

It is high enough for a node whose index is some seconds behind.
"""
_FAILURES: Final = 60

_log = logs.Log()


class WriteGate(Protocol):
    """The part of `compute_node.lease.Lease` through which the agent refuses clients' writes."""

    def set_disk_full(self, remedy: str) -> None:
        """Refuse the clients' writes and tell them `remedy`; with an empty one, allow them."""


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


class DiskFullHandler:
    """A writer's task that refuses writes while storage is full. It also discards history."""

    def __init__(
        self,
        config: ComputeConfig,
        shipper: Shipper,
        bundles: BundleScheduler,
        gate: WriteGate,
        server: ServerSteps,
    ) -> None:
        self._remedy = config.advice(remedy_for(config.cluster))
        self._shipper = shipper
        self._bundles = bundles
        self._gate = gate
        self._server = server
        self._full = asyncio.Event()
        self._discarding = asyncio.Lock()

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

    async def discard_history(self) -> None:
        """Have the storage nodes give up the states before the present one.

        They free the space soon afterwards. Raises NotNow if too many bundles fail.
        """
        async with self._discarding:
            await self._server.purge_logs()
            lsn = self._shipper.vdl
            _log.warning("the history is discarded on request", before=format_lsn(lsn))
            self._shipper.set_reclaim_lsn(lsn)
            try:
                await _repeat(self._take_later_bundle)
            finally:
                self._shipper.set_reclaim_lsn(Lsn(0))  # the nodes' fast path does not take it

    async def _take_later_bundle(self) -> None:
        await self._server.advance_wal()
        await self._bundles.take()

    def _publish(self) -> None:
        full = self._shipper.lacks_space
        if full == self._full.is_set():
            return
        self._gate.set_disk_full(self._remedy if full else "")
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
        """Move the GC horizon up to the history's start; return once writes are accepted."""
        with suppress(NotNow):  # each failure was logged
            await _repeat(self._bundles.take)
        while self._full.is_set():
            await asyncio.sleep(_STEP_S)


async def _repeat(take_bundle: Callable[[], Awaitable[object]]) -> None:
    """Take `_BUNDLES` bundles, `_STEP_S` apart. Raises NotNow after `_FAILURES` failures."""
    taken = failures = 0
    while taken < _BUNDLES:
        if not (why := await _attempt(take_bundle)):
            taken += 1
        elif (failures := failures + 1) == _FAILURES:
            raise NotNow(f"{why}. Make some room in another way, and try again")


async def _attempt(step: Callable[[], Awaitable[object]]) -> str:
    """Run `step` and then sleep for `_STEP_S`; return why it failed, or an empty string.

    A BorealError or OSError is only logged, because the caller retries. StaleEpoch is raised.
    """
    why = ""
    try:
        await step()
    except StaleEpoch:
        raise
    except (BorealError, OSError) as error:
        why = str(error)
        _log.info("cannot make room for now", reason=why)
    await asyncio.sleep(_STEP_S)
    return why
