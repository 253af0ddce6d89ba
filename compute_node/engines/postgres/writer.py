"""The writer role: ships WAL, acknowledges commits, renews the lease, advances GC horizons."""

from __future__ import annotations

import asyncio
import time
from typing import NoReturn

import psycopg

from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.waiting import until_beat_s
from boreal.engines.postgres.timelines import timelines_of
from boreal.engines.postgres.wal.boundaries import RecordEnds
from boreal.errors import DiskFull, Internal, NotNow, Unreachable
from boreal.model.disk_space import Space
from boreal.observability import logs
from boreal.quorum import RecoveryPlan
from boreal.types import Lsn, Timeline, format_lsn
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines.live_wal.publisher import Publisher
from compute_node.engines.postgres.bundles import bundle
from compute_node.engines.postgres.bundles.slot_persistence import SlotSaver
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.names import SHIPPER_NAME, SLOT
from compute_node.engines.postgres.server import imported
from compute_node.engines.postgres.server.replication_client import WalStream
from compute_node.engines.postgres.server.slots import Slots
from compute_node.incarnation import IncarnationState
from compute_node.lease import Lease
from compute_node.shipping.bundle_scheduler import BundleScheduler
from compute_node.shipping.commit_thread import UNLIMITED, SourceSocket
from compute_node.shipping.disk_full import DiskFullHandler, ServerSteps
from compute_node.shipping.durable_wal import DurableWal
from compute_node.shipping.gc_horizons import GcHorizons
from compute_node.shipping.read_point import keep_read_point
from compute_node.shipping.region_publisher import RegionPublisher
from compute_node.shipping.shipper import Shipper

_HORIZONS_S = 0.25
_LEASE_S = 0.25
"""The interval of lease renewals. The lease lasts much longer (`boreal.quorum.lease`)."""
_HOLD_POLL_S = 0.002
_HOLD_WITHIN_S = 5.0

_OLDEST_UNFROZEN = """
    select next - (next - datfrozenxid::text::bigint) % 4294967296 as oldest
    from pg_database, cast(pg_snapshot_xmax(pg_current_snapshot())::text as bigint) as next
    where datconnlimit <> -2 order by oldest limit 1"""
"""The query for the oldest unfrozen xid, as 64 bits.

No snapshot is older, so as an xmin it stops vacuum. A datconnlimit of -2 marks an interrupted DROP
DATABASE, which is never vacuumed again.
"""
_IS_HELD = "select from pg_replication_slots where slot_name = %s and xmin is not null"

_log = logs.Log()


async def connect_stream(config: ComputeConfig) -> WalStream:
    """Open a replication connection to PostgreSQL and create its slot. Works on a standby."""

    async def connect(user: str) -> WalStream:
        return await WalStream.connect(
            socket_dir=config.run_dir,
            port=config.postgres_port,
            user=user,
            application_name=SHIPPER_NAME,
        )

    stream = await imported.as_admin(config.pgdata, connect)
    await stream.ensure_slot(SLOT)
    return stream


def _readers_of(region: str) -> str:
    """Return the name under which a secondary region's readers report their xmin. No instance has
    it.
    """
    return f"region {region}"


class Writer:
    """PostgreSQL's writer role, for a server that is about to be promoted at `plan.end`.

    `run` starts before the promotion, so that all new WAL can be shipped. Invariant: until `serve`,
    PostgreSQL is told that nothing past `plan.end` is durable, so no commit is acknowledged while
    the former writer may still be serving.
    """

    def __init__(
        self,
        context: InstanceContext,
        plan: RecoveryPlan,
        stream: WalStream,
        stored: Slots | None = None,
    ) -> None:
        """Set up the writer's tasks. `stored` are the replication slots restored from the former
        writer.
        """
        self._context = context
        self._plan = plan
        self._stream = stream
        self._serving = asyncio.Event()
        self.shipper = Shipper.of_writer(context.storage, plan, self._on_vdl)
        self.shipper.on_group_interval = context.lease.set_group_interval
        self.publisher = Publisher(
            context.storage.volume,
            plan.lineage.last.epoch,
            plan.end,
            self.shipper.buffer,
            on_report=self._forward_reader_feedback,
            commit_waits=context.lease.commit_awaits_readers,
            on_pause=self.shipper.thread.defer_wakeups,
        )
        self.regions = RegionPublisher(
            context.storage.volume,
            plan.lineage,
            DurableWal(self.shipper.buffer, RecordEnds(plan.end)),
            contacts=lambda: self.shipper.contacts,
            on_xmin=self._record_region_xmin,
        )
        self.regions.gate.enforce(context.lease.limit_commits)
        self._horizons = GcHorizons(start=plan.end, restored_redo=context.restored_redo)
        self.slots = SlotSaver(
            context,
            plan,
            stored or Slots(),
            durable=lambda: self.shipper.vdl,
            pgmrpl=lambda: self.pgmrpl,
        )
        context.pages.decoding = self.slots
        context.lease.durable(plan.end)
        self.bundles = BundleScheduler(
            context.storage,
            self.shipper,
            restored_end=context.restored_end,
            collect=self._collect_bundle,
            on_stored=self._horizons.bundle_stored,
        )
        self.disk_full = DiskFullHandler(
            context.config, self.shipper, self.bundles, context.lease, ServerSteps()
        )
        stream.send_status(plan.end, plan.end)

    @property
    def timeline(self) -> Timeline:
        """The timeline on which this writer writes its WAL."""
        return timelines_of(self._plan.lineage)[-1].timeline

    @property
    def lease(self) -> Lease:
        """The writer lease. Read only."""
        return self._context.lease

    @property
    def pgmrpl(self) -> Lsn:
        """The GC horizon: nothing is read from storage below it. 0: not known yet."""
        return self._horizons.pgmrpl

    def update(self, view: ClusterView) -> None:
        """Apply the latest heartbeat response."""
        self.regions.update(view)
        self.shipper.set_eviction_limit(view.eviction_limit_mib)

    async def run(self) -> NoReturn:
        """Run the writer's tasks until cancelled. Raises StaleEpoch once fenced."""
        try:
            async with TaskGroup() as group:
                group.create_task(self.shipper.run(), name="shipper")
                group.create_task(self._ship(), name="ship")
                await self._serving.wait()
                group.create_task(self.disk_full.run(), name="full disk")
                group.create_task(self._renew_lease(), name="lease")
                group.create_task(self._advance_horizons(), name="GC horizons")
                group.create_task(
                    keep_read_point(
                        self._horizons, self._context.storage, self._context.pages.reads
                    ),
                    name="read point",
                )
                group.create_task(self.bundles.run(), name="bundles")
                group.create_task(self.slots.run(), name="slots")
        finally:
            self.publisher.close()
            self.regions.close()
        raise Internal("the writer's tasks ended unexpectedly")

    async def hold_vacuum_for(self, view: ClusterView) -> None:
        """Hold back vacuum until the readers of all regions have reported their xmin.

        Call it while `run` runs and before the promotion, after which autovacuum starts and open
        sessions may prune pages at once.
        """
        readers = {
            *view.readers_other_than(self._context.config.name),
            *map(_readers_of, view.secondaries_with_readers),
        }
        if not readers:
            return
        session = await self._context.postgres.session()
        ((oldest,),) = await (await session.execute(_OLDEST_UNFROZEN)).fetchall()
        self.publisher.await_readers(readers, int(str(oldest)))
        self._stream.send_feedback(self.publisher.oldest_xmin())
        deadline = time.monotonic() + _HOLD_WITHIN_S
        while not (await session.execute(_IS_HELD, (SLOT,))).rowcount:
            if time.monotonic() > deadline:  # the promotion matters more
                _log.warning("vacuum is not held back yet; queries on readers may be cancelled")
                return
            await asyncio.sleep(_HOLD_POLL_S)

    def serve(self) -> None:
        """Start acknowledging commits under a new lease. The former writer's lease must
        have ended.
        """
        lease = self._context.lease
        lease.hold_back()  # until three nodes have acknowledged something
        lease.renew(self.shipper.contacts)
        self._acknowledge(self.shipper.vdl)
        self._serving.set()
        self._forward_reader_feedback()
        self.shipper.thread.serve(self)

    def hand_over(self) -> SourceSocket | None:
        """Hand the walsender's socket over to the commit thread, or return None if that is not
        possible.

        Commits that also wait for replicas stay with Python. See `WalSource.hand_over`.
        """
        lease = self._context.lease
        if lease.commit_awaits_readers() or self.regions.gate.has_limit:
            return None
        if (descriptor := self._stream.hand_over()) is None:
            return None
        return SourceSocket(
            descriptor=descriptor,
            is_walsender=True,
            durable=lease.durable_word,
            urgent=lease.remote_apply_word,
        )

    def take_back(self, end: Lsn, unhandled: bytes) -> None:
        """Take the WAL stream back from the commit thread, which has consumed it up to `end`."""
        self._context.lease.durable(self.shipper.vdl)
        self._stream.take_back(end, unhandled)

    async def _collect_bundle(self) -> bundle.Bundle:
        if not Space.of(self._context.config.pgdata).takes_wal:  # PostgreSQL would PANIC
            raise DiskFull("the instance's disk has no space for a checkpoint")
        try:
            async with self._context.postgres.connect() as connection:
                return await bundle.take(connection, self._context.config.pgdata, self.timeline)
        except psycopg.Error as error:
            raise NotNow(f"PostgreSQL could not take a bundle: {error}") from error

    def _on_vdl(self, vdl: Lsn) -> None:
        if not self._stream.is_handed_over:  # else the commit thread may have written a later one
            self._context.lease.durable(vdl)
        if self._serving.is_set():
            self._acknowledge(vdl)
        self.publisher.durable(vdl)
        self.regions.durable(vdl)

    def _acknowledge(self, vdl: Lsn) -> None:
        self._stream.send_status(vdl, self.publisher.applied(vdl))

    def _record_region_xmin(self, region: str, xmin: int) -> None:
        self.publisher.record_xmin(_readers_of(region), xmin)
        self._forward_reader_feedback()

    def _forward_reader_feedback(self) -> None:
        """Pass the readers' progress to PostgreSQL: remote_apply and hot standby feedback."""
        if self._serving.is_set():
            self.shipper.thread.set_applied(self.publisher.applied(UNLIMITED))
            if self._context.lease.commit_awaits_readers():
                self.shipper.thread.detach()
            self._stream.send_applied(self.publisher.applied(self.shipper.vdl))
            self._stream.send_feedback(self.publisher.oldest_xmin())

    # --- WAL shipping ---

    async def _ship(self) -> None:
        plan, stream = self._plan, self._stream
        full = asyncio.Event()
        resuming = asyncio.create_task(self._resume_when_drained(full))
        former, ours = timelines_of(plan.lineage)[-2:]

        def on_wal(start: Lsn, data: bytes) -> None:
            if self.shipper.fenced:
                return  # `shipper.run` ends the incarnation
            self.shipper.push(start, data)
            if self.shipper.full and not full.is_set():
                full.set()
                stream.pause_reading()

        try:
            # The former timeline is not shipped, but its end shows that PostgreSQL was promoted,
            # and at which LSN.
            ended = await stream.stream(
                slot=SLOT, start=plan.end, timeline=former.timeline, on_wal=None
            )
            if (ended.next_timeline, ended.switch) != ours:
                raise Internal(
                    f"PostgreSQL went to timeline {ended.next_timeline} at "
                    f"{format_lsn(ended.switch)}; the lineage says {ours}"
                )
            await stream.stream(slot=SLOT, start=plan.end, timeline=ours.timeline, on_wal=on_wal)
            raise Internal("the writer's timeline ended while it was the writer")
        except Unreachable:
            if self._context.incarnation.state is not IncarnationState.STOPPING:
                raise
        finally:
            resuming.cancel()
            await stream.close()

    async def _resume_when_drained(self, full: asyncio.Event) -> None:
        """Resume reading WAL when the shipper's buffer has room again."""
        while True:
            await full.wait()
            await self.shipper.room()
            full.clear()
            self._stream.resume_reading()

    # --- lease and GC horizons ---

    async def _renew_lease(self) -> None:
        while True:
            self._context.lease.renew(self.shipper.contacts)
            self.regions.gate.log_change()
            await asyncio.sleep(until_beat_s(_LEASE_S))

    async def _advance_horizons(self) -> None:
        """Advance the GC horizon of storage and the xmin horizon of vacuum."""
        horizons, publisher = self._horizons, self.publisher
        while True:
            horizons.advance(
                self.shipper.held_everywhere, publisher.gc_horizon(), self.slots.gc_horizon
            )
            self.shipper.set_pgmrpl(horizons.pgmrpl)
            self._forward_reader_feedback()  # also expires readers that stopped reporting
            await asyncio.sleep(until_beat_s(_HORIZONS_S))
