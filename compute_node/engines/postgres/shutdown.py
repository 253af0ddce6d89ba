"""The two orderly ends of an instance: a requested stop, and a writer's step-down."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import psycopg

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.concurrency.tasks import task_group
from boreal.errors import (
    BorealError,
)
from boreal.observability import logs
from boreal.types import Lsn
from compute_node.config import ComputeConfig
from compute_node.engines import InstanceSpec
from compute_node.engines.postgres.blue_green.deployment import PostgresDeployment
from compute_node.engines.postgres.draining import drain, drain_subscribers
from compute_node.engines.postgres.major_upgrade.upgrade import MajorUpgrade
from compute_node.engines.postgres.roles import Roles
from compute_node.engines.postgres.server import control_file
from compute_node.engines.postgres.server.server import Postgres
from compute_node.incarnation import IncarnationState
from compute_node.lease import Lease
from compute_node.orders import Order, OrderKind

_log = logs.Log()

_FINAL_BUNDLE_S = 20.0
_QUORUM_S = 3.0
"""How long a shutdown waits for a write quorum to return."""
_POLL_S = 0.2


def clean_end(pgdata: Path, durable: Lsn) -> Lsn | None:
    """The end of the WAL after a clean shutdown; None if it was not clean or is not durable.

    The shutdown checkpoint is the last record, and the walsender exits only when all WAL is
    acknowledged. So a durable LSN past the start of that record is the end.
    """
    checkpoint = control_file.shut_down_at((pgdata / control_file.PATH).read_bytes())
    return durable if checkpoint is not None and durable > checkpoint else None


class Shutdown:
    """Shuts down one incarnation's PostgreSQL, on request or when the writer steps down."""

    def __init__(
        self,
        config: ComputeConfig,
        spec: InstanceSpec,
        postgres: Postgres,
        roles: Roles,
        *,
        upgrade: MajorUpgrade,
        deployment: PostgresDeployment,
    ) -> None:
        self._config, self._postgres, self._roles = config, postgres, roles
        self._incarnation, self._orders = spec.incarnation, spec.orders
        self._upgrade, self._deployment = upgrade, deployment
        self.clean_end: Lsn | None = None
        """The end of the WAL after a writer's clean shutdown, when its files are complete."""

    async def step_down(self, lease: Lease, order: Order) -> None:
        """Step down, letting running transactions finish."""
        self._incarnation.become(IncarnationState.YIELDING, "ordered to step down")
        try:
            await drain(self._config, self._postgres, lease)
            if order.kind is OrderKind.UPGRADE:
                await self._upgrade.check_drained()
            if order.kind is OrderKind.DRAIN:
                self._deployment.drained.set()
                await self._orders.other_than(order)
            else:
                await self._drain_subscribers()
        except (BorealError, OSError, psycopg.Error, TimeoutError) as error:
            # Acknowledged commits are durable, and the next writer's recovery finds them.
            _log.warning("stepping down without draining", reason=str(error))
        self._incarnation.become(IncarnationState.STOPPING, "stepped down for another writer")
        if order.kind is OrderKind.UPGRADE:
            await self._unless_cut_off(self._shut_down())
        else:
            await self._postgres.stop(signal.SIGQUIT)

    async def stop(self) -> None:
        """Stop on request. A writer takes a final bundle first, if it has a write quorum."""
        await self._unless_cut_off(self._stop_cleanly())

    async def _unless_cut_off(self, shutdown: Coroutine[Any, Any, None]) -> None:
        """Run `shutdown`, but switch to an immediate shutdown if the write quorum stays
        unreachable.

        A final bundle and a fast shutdown wait for their WAL to be durable. Acknowledged commits
        need neither, and a session whose commit waits ends without an answer.
        """
        async with task_group() as tasks:
            stopping = tasks.spawn(shutdown, "shutdown")
            lost = tasks.spawn(self._await_quorum_loss(), "quorum loss")
            await asyncio.wait({stopping, lost}, return_when=asyncio.FIRST_COMPLETED)
            has_stopped = stopping.done()
            await tasks.end()
        if not has_stopped:
            _log.warning("shutting down immediately: fewer storage nodes answer than commits need")
            if self._incarnation.state is not IncarnationState.STOPPING:
                self._incarnation.become(IncarnationState.STOPPING, "asked to stop")
            await self._postgres.stop(signal.SIGQUIT)

    async def _await_quorum_loss(self) -> None:
        timeout = LoadAwareTimeout(_QUORUM_S)
        while not timeout.is_over():
            await asyncio.sleep(_POLL_S)
            if not self._roles.cut_off:
                timeout = LoadAwareTimeout(_QUORUM_S)

    async def _stop_cleanly(self) -> None:
        if self._roles.writer and self._incarnation.state is IncarnationState.WRITER:
            try:
                async with asyncio.timeout(_FINAL_BUNDLE_S):
                    await self._roles.writer.bundles.take()
            except (TimeoutError, BorealError, OSError, psycopg.Error) as error:
                _log.warning("stopping without a final bundle", reason=str(error))
            await self._drain_subscribers()
        self._incarnation.become(IncarnationState.STOPPING, "asked to stop")
        await self._shut_down()

    async def _drain_subscribers(self) -> None:
        """Bring logical subscribers to the position from which the next writer continues."""
        if self._roles.writer:
            try:
                await drain_subscribers(self._postgres)
            except psycopg.Error as error:
                _log.warning("subscribers may get some changes again", reason=str(error))
            await self._roles.writer.slots.save_confirmed()

    async def _shut_down(self) -> None:
        """Stop PostgreSQL by a fast shutdown, which writes all buffers, and record a writer's
        `clean_end`.
        """
        if self._roles.context:
            self._roles.context.prewarm.close()
        await self._postgres.stop(signal.SIGINT)
        if self._roles.writer:
            vdl = self._roles.writer.shipper.vdl
            self.clean_end = await asyncio.to_thread(clean_end, self._config.pgdata, vdl)
