"""What an instance does as the writer: its log goes to storage and to the readers, bundles are
taken, floors raised, the lease is kept.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection
from typing import NoReturn

from boreal.engines.postgres.timelines import timelines_of
from boreal.errors import Internal, Unreachable
from boreal.observability import logs
from boreal.quorum import SIX_WAY, DurabilityTracker, RecoveryPlan
from boreal.types import InstanceName, Lsn, Timeline, format_lsn
from boreal.waiting import until_beat_s
from compute_node.config import ADMIN, ComputeConfig
from compute_node.engines.postgres.bundles.slot_keeping import SlotKeeper
from compute_node.engines.postgres.bundles.taking import Bundling
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.names import SHIPPER_NAME, SLOT
from compute_node.engines.postgres.pages.read_point import keep_read_point
from compute_node.engines.postgres.server.replication_client import WalStream
from compute_node.engines.postgres.server.slots import Slots
from compute_node.incarnation import IncarnationState
from compute_node.lease import Lease
from compute_node.shipping.floors import GcHorizons
from compute_node.shipping.publisher import Publisher
from compute_node.shipping.shipper import Shipper, storage_addresses

_FLOORS_S = 0.25
_LEASE_S = 0.25
"""How often the lease is renewed; it lasts much longer (boreal.quorum.lease)."""
_HOLD_POLL_S = 0.002
_HOLD_WITHIN_S = 5.0

_OLDEST_UNFROZEN = """
    select next - (next - datfrozenxid::text::bigint) % 4294967296 as oldest
    from pg_database, cast(pg_snapshot_xmax(pg_current_snapshot())::text as bigint) as next
    where datconnlimit <> -2 order by oldest limit 1"""
"""As a 64-bit transaction id. No snapshot is older, and vacuum removes nothing while it is held.
(-2 marks a database whose DROP was interrupted: it is never vacuumed again.)"""
_IS_HELD = "select from pg_replication_slots where slot_name = %s and xmin is not null"

_log = logs.Log()


async def connect_stream(config: ComputeConfig) -> WalStream:
    """A walsender of our PostgreSQL and the slot to read from. Works on a standby too."""
    stream = await WalStream.connect(
        socket_dir=config.run_dir,
        port=config.postgres_port,
        user=ADMIN,
        application_name=SHIPPER_NAME,
    )
    await stream.ensure_slot(SLOT)
    return stream


class Writer:
    """The writer's duties, for a PostgreSQL that is about to be promoted at `plan.end`.

    They begin with `run`, before the promotion, so that no WAL is ever written that has no way out.
    Invariant: PostgreSQL is told that nothing is durable beyond `plan.end` until `serve`; so no
    commit is acknowledged to a client while the former writer might still be serving.
    """

    def __init__(
        self,
        parts: InstanceContext,
        plan: RecoveryPlan,
        stream: WalStream,
        stored: Slots | None = None,
    ) -> None:
        """`stored` are the replication slots that PostgreSQL got from the former writer."""
        self._parts = parts
        self._plan = plan
        self._stream = stream
        self._serving = asyncio.Event()
        self.shipper = Shipper(
            volume=parts.fleet.volume,
            lineage=plan.lineage,
            start=plan.end,
            tracker=DurabilityTracker(SIX_WAY, plan.end),
            members=storage_addresses(parts.fleet.nodes),
            on_vdl=self._on_vdl,
        )
        self.publisher = Publisher(
            parts.fleet.volume,
            plan.lineage.last.epoch,
            plan.end,
            self.shipper.window,
            on_report=self._heed_readers,
        )
        self._floors = GcHorizons(start=plan.end, restored_redo=parts.restored_redo)
        self.slots = SlotKeeper(
            parts,
            plan,
            stored or Slots(),
            durable=lambda: self.shipper.vdl,
            pgmrpl=lambda: self.pgmrpl,
        )
        parts.pages.decoding = self.slots
        parts.lease.durable(plan.end)
        self.bundling = Bundling(parts, self.shipper, self.timeline, self._floors.bundle_stored)
        stream.send_status(plan.end, plan.end)

    @property
    def timeline(self) -> Timeline:
        """The timeline it writes."""
        return timelines_of(self._plan.lineage)[-1].timeline

    @property
    def lease(self) -> Lease:
        """Under which its clients are served. To read."""
        return self._parts.lease

    @property
    def pgmrpl(self) -> Lsn:
        """Nobody will ask storage for anything below it; 0: not known yet."""
        return self._floors.pgmrpl

    async def run(self) -> NoReturn:
        """Do all of it until cancelled. Raises StaleEpoch when a newer writer owns the volume."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.shipper.run(), name="shipper")
                group.create_task(self._ship(), name="ship")
                await self._serving.wait()
                group.create_task(self._keep_lease(), name="lease")
                group.create_task(self._keep_floors(), name="floors")
                group.create_task(
                    keep_read_point(self._floors, self._parts.fleet, self._parts.pages.reads),
                    name="read point",
                )
                group.create_task(self.bundling.keep(), name="bundles")
                group.create_task(self.slots.keep(), name="slots")
        finally:
            self.publisher.close()
        raise Internal("the writer's duties ended for no reason")

    async def hold_vacuum_for(self, readers: Collection[InstanceName]) -> None:
        """Keep all dead rows until these readers have reported what their snapshots need.

        To be called while `run` runs and before the promotion: autovacuum starts with that, and
        sessions that were open already may prune pages at once.
        """
        if not readers:
            return
        session = await self._parts.postgres.session()
        ((oldest,),) = await (await session.execute(_OLDEST_UNFROZEN)).fetchall()
        self.publisher.await_readers(readers, int(str(oldest)))
        self._stream.send_feedback(self.publisher.oldest_xmin())
        deadline = time.monotonic() + _HOLD_WITHIN_S
        while not (await session.execute(_IS_HELD, (SLOT,))).rowcount:
            if time.monotonic() > deadline:  # a writer matters more than the readers' queries
                _log.warning("vacuum is not held back yet; queries on readers may be cancelled")
                return
            await asyncio.sleep(_HOLD_POLL_S)

    def serve(self) -> None:
        """The former writer serves nobody any more: acknowledge commits, under our own lease."""
        lease = self._parts.lease
        lease.hold_back()  # until three nodes have acknowledged something
        lease.renew(self.shipper.contacts)
        self._acknowledge(self.shipper.vdl)
        self._serving.set()

    def _on_vdl(self, vdl: Lsn) -> None:
        self._parts.lease.durable(vdl)
        if self._serving.is_set():
            self._acknowledge(vdl)
        self.publisher.durable(vdl)

    def _acknowledge(self, vdl: Lsn) -> None:
        self._stream.send_status(vdl, self.publisher.applied(vdl))

    def _heed_readers(self) -> None:
        """Let go what waited for readers: commits that they have applied, and rows to vacuum."""
        if self._serving.is_set():
            self._stream.send_applied(self.publisher.applied(self.shipper.vdl))
            self._stream.send_feedback(self.publisher.oldest_xmin())

    # --- the log -------------------------------------------------------------------------------

    async def _ship(self) -> None:
        plan, stream = self._plan, self._stream
        full = asyncio.Event()
        relief = asyncio.create_task(self._relieve(full))
        former, ours = timelines_of(plan.lineage)[-2:]

        def on_wal(start: Lsn, data: bytes) -> None:
            if self.shipper.fenced:
                return  # its `run` ends this life
            self.shipper.push(start, data)
            if self.shipper.full and not full.is_set():
                full.set()
                stream.pause_reading()

        try:
            # Nothing of the former timeline is ours to ship, but its end is how the walsender tells
            # that PostgreSQL was promoted, and where.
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
            if self._parts.life.state is not IncarnationState.STOPPING:
                raise
        finally:
            relief.cancel()
            await stream.close()

    async def _relieve(self, full: asyncio.Event) -> None:
        """Read on once the storage nodes have taken enough."""
        while True:
            await full.wait()
            await self.shipper.room()
            full.clear()
            self._stream.resume_reading()

    # --- lease and floors ------------------------------------------------------------------------

    async def _keep_lease(self) -> None:
        while True:
            self._parts.lease.renew(self.shipper.contacts)
            await asyncio.sleep(until_beat_s(_LEASE_S))

    async def _keep_floors(self) -> None:
        """Let storage forget what nobody will ask for again, and vacuum what nobody sees."""
        floors, publisher = self._floors, self.publisher
        while True:
            floors.advance(self.shipper.held_everywhere, publisher.floor(), self.slots.floor)
            self.shipper.set_pgmrpl(floors.pgmrpl)
            self._heed_readers()  # those that were lost say nothing
            await asyncio.sleep(until_beat_s(_FLOORS_S))
