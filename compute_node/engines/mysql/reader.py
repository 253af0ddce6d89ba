"""MySQL's reader role: a server that starts from the volume and applies the writer's binlog.

Its server starts from the pages as of a durable LSN, which it pins, and keeps its own writes in its
local files. Whatever goes wrong, it starts over from a later LSN, which takes seconds. It also does
so instead of running a statement that could give another result here (`replay_gate`).
On a secondary there is no writer, and the agent serves the binlog itself (`local_source`).
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn

from prometheus_client import Metric

from boreal.concurrency.tasks import Stopwatch, task_group
from boreal.errors import BorealError, Internal, Moved, ProcessFailed
from boreal.observability import logs
from boreal.rpc.edge import volume_ref
from boreal.rpc.generated import compute_pb2
from boreal.rpc.identity import AUTHORITY_FILE
from boreal.types import Lsn, format_lsn
from compute_node.engines.mysql import plugin, shim
from compute_node.engines.mysql.bundles import DurableState
from compute_node.engines.mysql.context import InstanceContext
from compute_node.engines.mysql.data_directory import NewRedo
from compute_node.engines.mysql.replication import cache_limit, prewarm, replay_gate, topology_gate
from compute_node.engines.mysql.replication.conflicts import Conflicts
from compute_node.engines.mysql.replication.delaying_relay import DelayingRelay
from compute_node.engines.mysql.replication.follower import Follower, Source
from compute_node.engines.mysql.replication.local_source import LocalSource
from compute_node.engines.mysql.replication.progress import Mark, Progress
from compute_node.engines.mysql.replication.purge_hold import OldestSnapshot
from compute_node.engines.mysql.replication.replica import Replica
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.engines.mysql.server.session import Session
from compute_node.engines.mysql.shim.start_reads import BlockRange
from compute_node.metrics import reader_metrics
from compute_node.replay_delay import ReplayDelay
from compute_node.sockets import listen_for
from compute_node.storage.kept_point import KeptPoint
from compute_node.storage.quorum_probe import QuorumProbe

MAX_LAG_S: Final = 60.0
"""The lag behind a serving writer above which a reader restarts from the volume, as on Aurora."""
_ASSIGNMENT_S: Final = 2.0
"""How long a reader delays its server's start without a writer, in case it is promoted itself."""
_PROMOTION_S: Final = 20.0
"""How long a reader delays its start during a promotion in any region, so as to leave it the
CPU.
"""
_PREWARM_S: Final = 150.0
"""The longest that clients wait for a prewarm, and for the lag that builds up meanwhile."""
_PREWARMED_LAG_S: Final = 0.2
_CHOOSE_EXTENTS_S: Final = 5.0
_CHECK_S: Final = 0.5
"""The interval of health checks while the server is behind."""
_BEHIND_CHECK_S: Final = 0.1
"""The interval of health checks while the applier is behind, and so how long DDL can be blocked."""

_log = logs.Log()


class Reader:
    """An instance that is not the writer. It can be promoted at any moment of `run`.

    It takes clients once it shows every commit that was durable when its server came up, and its
    prewarm has ended. While no writer can commit, it takes them at once, except on a secondary.
    """

    def __init__(self, context: InstanceContext, delay: ReplayDelay) -> None:
        self._context = context
        self._delay = delay
        self._relay = DelayingRelay(delay)
        self._probe = QuorumProbe(context.storage)
        self._progress = Progress()
        self._snapshot = OldestSnapshot()
        self._follower = Follower(self, self._report)
        self._local = LocalSource(context, self)
        self._secondary = context.view.is_secondary
        self._role_changed = asyncio.Event()
        """The event that is set when the cluster becomes a secondary, or stops being one."""
        self._read_point = Lsn(0)
        self._source: Source | None = None
        """The binlog source, while the writer's agent is connected or this agent serves the
        binlog.
        """
        self._writer: tuple[int, float] | None = None
        """The epoch of the writer that can commit, and the time at which this reader
        learned of it.
        """
        self._admit_at: Lsn | None = None
        self._prewarm_until: float | None = None
        """The deadline of the running prewarm, or None without one."""
        self._prewarm_began = self._prewarm_ended = -math.inf
        self._changed = asyncio.Event()
        delay.on_change = self._changed.set
        self._warned = ""
        self.takes_clients = False

    # --- state -----------------------------------------------------------------------------------

    @property
    def replayed(self) -> Lsn:
        """The LSN up to which clients see every commit; 0 before the server starts."""
        return self._progress.replayed

    @property
    def durable(self) -> Lsn:
        """The highest LSN that the reader knows to be durable."""
        return self._progress.durable

    @property
    def lag_us(self) -> int:
        """The lag in microseconds: the time since the reader learned of the oldest unreplayed
        LSN.
        """
        return self._progress.lag_us(time.monotonic())

    @property
    def oldest_snapshot(self) -> Lsn:
        """The LSN up to which every session's snapshot has all commits; 0 before the server
        starts.
        """
        return self._snapshot.lsn or self._read_point

    @property
    def cut_off(self) -> bool:
        """Whether fewer storage nodes answer than a writer needs."""
        return self._probe.cut_off

    @property
    def is_preparing_delay(self) -> bool:
        """Whether a replay delay is requested, and clients may still see commits without it."""
        receives = self.takes_clients and self._source is not None and not self._source.suspended
        return receives and bool(self._delay.seconds) and not self._relay.is_delaying

    def metrics(self) -> Iterator[Metric]:
        """Yield the reader's replication metrics: its position, its lag and whether it has a
        source.
        """
        follows = self._local.is_live if self._secondary else self._source is not None
        yield from reader_metrics(self.replayed, self.durable, self.lag_us, follows=follows)

    def _report(self) -> compute_pb2.FollowerReport:
        storage = self._context.storage
        return compute_pb2.FollowerReport(
            instance=self._context.config.name,
            volume=volume_ref(storage.volume, storage.epoch),
            replay_lsn=self.replayed,
            floor_lsn=self._read_point,
            oldest_xmin=self.oldest_snapshot,
            lag_us=self.lag_us,
        )

    # --- news ------------------------------------------------------------------------------------

    def view_changed(self) -> None:
        """Adapt to the context's new cluster view: the writer, and whether this is a secondary."""
        view = self._context.view
        if view.is_secondary != self._secondary:
            _log.info("the cluster has another role", secondary=view.is_secondary)
            self._secondary = view.is_secondary
            self._role_changed.set()
        self._follower.writer_at(view.writer_address)
        self._local.view_changed()
        now, status = time.monotonic(), self._other_in(compute_pb2.WRITER)
        if status is None or status.cut_off or self._secondary:
            self._writer = None
        else:
            if self._writer is None or self._writer[0] != status.volume.epoch:
                self._writer = status.volume.epoch, now
            if self._read_point:  # the writer's marks may be delayed, or not arrive at all
                self._progress.learn(Lsn(status.vdl), now)
        self._changed.set()

    def following(self, source: Source | None) -> None:
        """Record the binlog source to replicate from, or None if there is none."""
        self._source = source
        self._changed.set()

    def marked(self, lsn: Lsn, gtids: str) -> None:
        """Record that the reader has replayed up to `lsn` once it has applied the set `gtids`."""
        self._progress.add(Mark(lsn, gtids), time.monotonic())
        self.learned(lsn)

    def learned(self, durable: Lsn) -> None:
        """Record that the WAL is durable up to `durable`."""
        self._progress.learn(durable, time.monotonic())
        self._admit_at = self._admit_at or durable
        self._changed.set()

    def _other_in(self, state: int) -> compute_pb2.ComputeStatus | None:
        """Return the status of the other live instance of this volume that is in `state`, if any.

        Among several, the one with the newest epoch is chosen.
        """
        context = self._context
        found = (
            each.status
            for each in context.view.instances
            if each.alive
            and each.status.state == state
            and each.status.instance != context.config.name
            and each.status.volume.volume_id == context.storage.volume
        )
        return max(found, key=lambda status: status.volume.epoch, default=None)

    async def _next_change(self, timeout_s: float | None = None) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._changed.wait()
        self._changed.clear()

    # --- lifecycle -------------------------------------------------------------------------------

    async def run(self) -> NoReturn:
        """Start the server and apply the binlog until cancelled. An error restarts the instance."""
        context = self._context
        try:
            async with task_group() as tasks:
                tasks.spawn(self._probe.run(), "quorum probe")
                self.view_changed()
                await self._await_turn()
                watch = Stopwatch()
                durable = await context.restore.latest()
                watch.lap("restore")
                self._read_point = durable.read_point
                self._progress.reach(durable.read_point)
                point = KeptPoint(context.storage, context.config.name, durable.read_point)
                tasks.spawn(point.run(), "kept point")
                redo, hot = NewRedo.after(durable.state), await self._begin_prewarm(durable)
                async with context.running(durable, redo, prefetch=hot) as server:
                    if server.misses_tables:
                        raise ProcessFailed(
                            "this reader started in the middle of DDL, which left MySQL unable to "
                            "open the statement's tables, so it starts over"
                        )
                    watch.lap("start")
                    _log.info("reader started", lsn=format_lsn(self._read_point), **watch.took_ms)
                    tasks.spawn(self._follow_source(durable), "source")
                    if context.config.cache_bytes:
                        tasks.spawn(cache_limit.watch(context), "cache limit")
                    await self._apply_binlog(server.mysqld)
        finally:
            self.takes_clients = False
        raise Internal("the reader's tasks ended unexpectedly")

    async def _begin_prewarm(self, durable: DurableState) -> list[BlockRange]:
        """Choose and return the hot extents that the shim is to prefetch, and start the prewarm's
        timer.
        """
        read = partial(self._context.restore.wal, durable.view)
        wal_start = min(held.start for held in durable.view.holders.values())
        try:
            async with asyncio.timeout(_CHOOSE_EXTENTS_S):
                now_us = time.time_ns() // 1000
                hot = await prewarm.hot_extents(read, wal_start, durable.state, now_us)
        except (BorealError, TimeoutError) as error:
            _log.info("reader starts without a prewarm", reason=str(error) or "storage is slow")
            return []
        if hot:
            _log.info("reader prewarms", extents=len(hot))
            self._prewarm_began = time.monotonic()
            self._prewarm_until = self._prewarm_began + _PREWARM_S
        return hot

    def _check_prewarm(self) -> None:
        if self._prewarm_until is None:
            return
        context, now = self._context, time.monotonic()
        if not shim.Counters(context.config.run_dir).read().ranges_to_prefetch:
            # The backlog grew while it fetched, so catching up gets as long again.
            keeps_up = self.lag_us / 1e6 <= _PREWARMED_LAG_S
            catch_up_s = 0 if keeps_up else now - self._prewarm_began
            self._prewarm_until = min(self._prewarm_until, now + catch_up_s)
        others_serve = any(
            each.alive and each.status.takes_clients and each.status.instance != context.config.name
            for each in context.view.instances
        )
        if now >= self._prewarm_until or not others_serve:
            self._prewarm_until, self._prewarm_ended = None, now

    async def _follow_source(self, start: DurableState | None) -> NoReturn:
        """Follow the writer's agent, or on a secondary the local binlog source, as the role
        changes.

        The server stays up through a change of role, and resumes from its GTIDs.
        """
        while True:
            self._role_changed.clear()
            async with task_group() as tasks:
                following = self._local.run(start) if self._secondary else self._follower.run()
                tasks.spawn(following, "follower")
                await self._role_changed.wait()
                await tasks.end()
            start = None

    async def _await_turn(self) -> None:
        began = time.monotonic()
        while (left_s := began + self._start_delay_s() - time.monotonic()) > 0:
            await self._next_change(left_s)

    def _start_delay_s(self) -> float:
        if self._other_in(compute_pb2.WRITER):
            return 0
        regions = self._context.view.global_view
        if self._other_in(compute_pb2.PROMOTING) or (regions is not None and regions.state.change):
            return _PROMOTION_S
        return 0 if self._secondary else _ASSIGNMENT_S

    async def _apply_binlog(self, mysqld: Mysqld) -> None:
        context = self._context
        with (
            listen_for(context.binaries.account, plugin.replay_socket(context.config)) as listener,
            listen_for(context.binaries.account, plugin.topology_socket(context.config)) as drivers,
            mysqld.own_session() as probing,
            mysqld.own_session() as session,
        ):
            listener.listen()
            drivers.listen()
            async with task_group() as tasks:
                tasks.spawn(replay_gate.serve(listener, probing, _start_over), "replay gate")
                gate = topology_gate.serve(
                    drivers, lambda: context.view, context.write_replica_status
                )
                tasks.spawn(gate, "topology gate")
                tasks.spawn(self._relay.run(), "delaying relay")
                snapshots = self._snapshot.watch(
                    session, lambda: self.replayed, self._follower.report_soon
                )
                tasks.spawn(snapshots, "oldest snapshot")
                await self._replicate(session)

    async def _replicate(self, session: Session) -> NoReturn:
        config = self._context.config
        replica = Replica(session, config.run_dir / AUTHORITY_FILE if config.tls_dir else None)
        await session.execute("DO 0")  # it connects before clients can take every connection
        conflicts = Conflicts(session)
        while True:
            self._check_prewarm()
            self._admit_if_caught_up()
            self._check_lag()
            source, mark = self._source, self._progress.awaited
            await replica.follow(self._relay.route(source) if self.takes_clients else source)
            if mark is None:
                await self._next_change(_CHECK_S if self._prewarm_until else None)
                continue
            if await replica.has_applied(mark.gtids, within_s=_BEHIND_CHECK_S):
                conflicts.reset()
                self._progress.reach(mark.lsn)
                self._follower.report_soon()
                continue
            await self._check_health(replica, source)
            await conflicts.check()

    def _admit_if_caught_up(self) -> None:
        caught_up = self._admit_at is not None and self.replayed >= self._admit_at
        no_commits = self._writer is None and not self._secondary
        if not self.takes_clients and ((caught_up and not self._prewarm_until) or no_commits):
            self.takes_clients = True
            _log.info("reader admits clients", caught_up_with=format_lsn(self.replayed))
            self._context.report_now()

    def _check_lag(self) -> None:
        lag_s = min(self.lag_us / 1e6, time.monotonic() - self._prewarm_ended)
        if not self._secondary:
            lag_s = min(lag_s, time.monotonic() - self._writer[1]) if self._writer else 0
        # Starting over during a prewarm would only repeat it.
        if lag_s > MAX_LAG_S and (self.takes_clients or not self._prewarm_until):
            raise ProcessFailed(f"this reader is over {MAX_LAG_S:.0f} s behind, and starts over")

    async def _check_health(self, replica: Replica, source: Source | None) -> None:
        self._follower.report_soon()
        health = await replica.health()
        # A receiver that stopped with its writer is started again for the next one.
        current = source is not None and source == self._source
        if why := health.applier_stopped or (health.receiver_stopped if current else ""):
            raise ProcessFailed(f"replication stopped, so this reader starts over: {why}")
        if current and health.connecting and not self._warned:
            _log.warning("the server cannot connect to its source", reason=health.connecting)
        self._warned = health.connecting if current else ""


def _start_over(reason: str) -> NoReturn:
    raise Moved(f"a statement {reason}, so this reader starts over from the volume")
