"""The reader role: a hot standby that follows the writer and admits clients once caught up."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.waiting import until_beat_s
from boreal.errors import CorruptData, Internal, ProcessFailed
from boreal.model.replay_lag import ReplayLag
from boreal.observability import logs
from boreal.types import Epoch, Lsn, format_lsn
from compute_node.cluster_view import ClusterView
from compute_node.engines.live_wal.follower import Follower, Progress
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.draining import warm_catalogs
from compute_node.engines.postgres.names import SLOT
from compute_node.engines.postgres.server import catalog, control_file, conversion
from compute_node.engines.postgres.server.client_sessions import ClientMonitor
from compute_node.engines.postgres.server.server import Postgres
from compute_node.engines.postgres.walsender.session import StandbyProgress
from compute_node.incarnation import IncarnationState
from compute_node.replay_delay import ReplayDelay
from compute_node.storage.quorum_probe import QuorumProbe

_POLL_S = 0.02
_WAL_LEVEL_POLL_S = 1.0

_log = logs.Log()


class Reader:
    """The reader's tasks, from the start of PostgreSQL until a promotion.

    It admits clients after replaying all WAL that was durable when it started, so that no client
    sees arbitrarily stale data.
    """

    def __init__(
        self, context: InstanceContext, on_admitted: Callable[[], None], delay: ReplayDelay
    ) -> None:
        """`on_admitted` is called when clients are admitted."""
        self._context = context
        self._on_admitted = on_admitted
        self._delay = delay
        self._lag = ReplayLag()
        self._consistent = asyncio.Event()
        self._follower = Follower(
            context.config.name, context.storage.volume, context.source, self._progress
        )
        self.clients = ClientMonitor(context.postgres, self._follower.report_now)
        self._quorum_probe = QuorumProbe(context.storage)
        self._epoch = context.storage.epoch
        self._oldest_xmin = 0
        """The xmin of the last hot standby feedback. It is kept across a timeline change."""
        self.takes_clients = False
        self._on_received(context.source.durable)
        context.source.on_durable = self._on_received
        context.delayed_wal.delay_s = self._delay_s
        context.walsender.on_progress = self._on_standby_progress

    @property
    def replayed(self) -> Lsn:
        """PostgreSQL's last reported replay LSN."""
        return self._lag.replayed

    @property
    def lag_us(self) -> int:
        """The age of the oldest WAL that is known to be durable but not replayed."""
        return self._lag.lag_us(time.monotonic())

    @property
    def durable(self) -> Lsn:
        """The highest LSN known to be durable. The reader may not have received that WAL yet."""
        return self._lag.durable

    @property
    def follows(self) -> bool:
        """Whether the reader receives live WAL from the writer."""
        return self._context.source.is_followed

    @property
    def cut_off(self) -> bool:
        """Whether the reader reaches fewer storage nodes than a writer needs."""
        return self._quorum_probe.cut_off

    def update(self, view: ClusterView) -> None:
        """Follow the writer that `view` names, and count its durable WAL towards the lag."""
        self._follower.writer_at(view.wal_source)
        self._on_durable(view.replayable_lsn(self._context.storage.volume))

    def consistent(self) -> None:
        """Record that PostgreSQL has reached consistency and accepts queries."""
        self._consistent.set()

    async def follow(self, epoch: Epoch) -> None:
        """Switch to the WAL of the writer of `epoch`."""
        if epoch > self._epoch:
            self._epoch = epoch
            self._context.storage.raise_epoch(epoch)
            await self._context.source.new_lineage()

    async def run(self) -> NoReturn:
        """Run the reader's tasks until cancelled."""
        async with TaskGroup() as group:
            group.create_task(self._follower.run(), name="follower")
            group.create_task(self._context.source.poll(), name="poll")
            group.create_task(self._quorum_probe.run(), name="quorum probe")
            group.create_task(self._watch_clients(), name="usage")
            group.create_task(self._admit(), name="admit")
            group.create_task(self._follow_wal_level(), name="wal_level")
        raise Internal("the reader's tasks ended unexpectedly")

    def _delay_s(self) -> float:
        """The requested replay delay, which must slow down neither a start nor a promotion."""
        is_reader = self._context.incarnation.state is IncarnationState.READER
        return self._delay.seconds if is_reader and self.takes_clients else 0.0

    def _on_received(self, durable: Lsn) -> None:
        self._context.delayed_wal.advanced()
        self._on_durable(durable)

    def _on_durable(self, durable: Lsn) -> None:
        self._lag.given(durable, time.monotonic())

    def _on_standby_progress(self, standby: StandbyProgress) -> None:
        if standby.oldest_xmin is not None:
            if standby.oldest_xmin and not self._oldest_xmin:
                self._follower.report_now()  # until then, vacuum ignores this reader's queries
            self._oldest_xmin = standby.oldest_xmin
        self._lag.replay(standby.applied)
        self._follower.replayed(standby.applied)

    async def _watch_clients(self) -> None:
        await self._consistent.wait()
        await self.clients.watch(self._context.config.pgdata, self._context.binaries.account)

    async def _follow_wal_level(self) -> NoReturn:
        """Raise ProcessFailed, for a restart, once the writer has restarted with a new wal_level.

        Otherwise a failover would undo the change, and lose the logical replication slots.
        """
        postgres, control = self._context.postgres, self._context.config.pgdata / control_file.PATH
        while True:
            await asyncio.sleep(until_beat_s(_WAL_LEVEL_POLL_S))
            if (level := postgres.next_wal_level) == postgres.wal_level:
                continue
            with suppress(CorruptData):  # PostgreSQL is writing the file
                if control_file.wal_level_of(control.read_bytes()) == level:
                    raise ProcessFailed(
                        f"the writer has wal_level = {level} now. The instance restarts with it"
                    )

    async def _admit(self) -> None:
        source = self._context.source
        await self._consistent.wait()
        joined = await source.first_durable()
        while self._lag.replayed < joined:
            await asyncio.sleep(_POLL_S)
        postgres = self._context.postgres
        await warm_catalogs(postgres)
        await conversion.await_converted(postgres, self._context.config.pgdata)
        await catalog.stored_version(postgres)  # loads the pages that a promotion reads
        await _reserve_slot(postgres)
        self._context.admit_clients()
        self.takes_clients = True
        _log.info("reader admits clients", caught_up_with=format_lsn(joined))
        self._on_admitted()

    def _progress(self) -> Progress:
        replayed = self._lag.replayed
        asked = self._context.pages.reads.oldest_read
        # Before its first report, PostgreSQL is at or past the redo point.
        gc_horizon = max(replayed, self._context.restored_redo)
        return Progress(
            replay=replayed,
            gc_horizon=gc_horizon if asked is None else min(gc_horizon, asked),
            oldest_xmin=self._oldest_xmin if self.clients.in_use else 0,
            lag_us=self.lag_us,
        )


async def _reserve_slot(postgres: Postgres) -> None:
    """Reserve the writer's replication slot, before users take its name or all free slots."""
    session = await postgres.session()
    await session.execute("select pg_create_physical_replication_slot(%s)", (SLOT,))
