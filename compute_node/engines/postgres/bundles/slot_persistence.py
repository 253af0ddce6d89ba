"""Saving the writer's logical replication slots in the volume, so that they survive a failover.

PostgreSQL writes a slot's state to disk before it releases the catalog rows
(`effective_catalog_xmin`) and WAL that the older state needs (LogicalConfirmReceivedLocation,
replication/logical.c; slot.c). Here the disk is the volume: the shim blocks that write until
`slots_changed` has stored the state on a write quorum. So the state that a read quorum returns
needs nothing that a failed writer removed. That state may be on only a few nodes, so the next
writer stores it again first (`slot_restore`). Once the former writer is fenced, it cannot store
another.

The stored confirmed LSN is never too high, since it comes from the state file or from
pg_replication_slots. After a kill it is up to `_POLL_S` old (in stock PostgreSQL, as old as the
last checkpoint), so `pg_recvlogical` may get changes twice. A subscriber tracks its own position
and does not.

A slot is invalidated only when it retains more WAL than max_slot_wal_keep_size, if that is set.
This includes physical and temporary slots: they are not stored, but they retain WAL in pg_wal.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from typing import NoReturn, cast

import psycopg

from boreal.engines.postgres.timelines import timelines_of
from boreal.errors import BorealError, NotNow
from boreal.names import INTEGRATION_SLOT_PREFIX
from boreal.observability import logs
from boreal.quorum import RecoveryPlan
from boreal.types import WAL_SEGMENT_BYTES, Lsn, Timeline, format_lsn, parse_lsn, wal_file_name
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.names import SLOT
from compute_node.engines.postgres.server import slots
from compute_node.engines.postgres.server.server import Connection
from compute_node.engines.postgres.server.slots import Slot, Slots

LOADED_REVISION = 1
"""The revision number under which a new writer stores the replication slots that it has restored.

Later saves have higher numbers.
"""
_SAVE_WITHIN_S = 10.0
"""The timeout for saving the slots. A checkpoint may wait for the save, and a bundle for that."""
_POLL_S = 5.0
_INVALIDATED_WITHIN_S = 30.0
_KEPT_FOR_INTEGRATIONS_BYTES = 2 * 1024**3
"""The lag above which the unused slot of a zero-ETL integration is dropped, so that an absent
warehouse does not fill the disks. The integration then copies its data again.
"""
_OF_INTEGRATION = re.compile(INTEGRATION_SLOT_PREFIX + "[0-9a-f]{0,8}_[0-9a-f]{16}")
"""The names that the warehouse gives to slots. A user's may have the same prefix."""
_DROP_UNUSED = """
    select pg_drop_replication_slot(slot_name) from pg_replication_slots
    where slot_name = %s and not active"""
_CONFIRMED = """
    select slot_name::text, confirmed_flush_lsn::text from pg_replication_slots
    where slot_type = 'logical' and not temporary and confirmed_flush_lsn is not null"""
_BEHIND = """
    select slot_name::text from pg_replication_slots
    where restart_lsn < %s::pg_lsn and slot_name <> %s order by 1"""

_log = logs.Log()


async def slots_behind(session: Connection, segment: int) -> list[str]:
    """Return the names of the users' replication slots that retain WAL from before this segment."""
    start = format_lsn(Lsn(segment * WAL_SEGMENT_BYTES))
    rows = await (await session.execute(_BEHIND, (start, SLOT))).fetchall()
    return [str(name) for (name,) in rows]


class SlotSaver:
    """Saves one writer's slots in the volume.

    Invariant: `_stored` is the volume's current or previous state, so `gc_horizon` is at or below
    the LSN from which a successor would decode.
    """

    def __init__(
        self,
        context: InstanceContext,
        plan: RecoveryPlan,
        stored: Slots,
        *,
        durable: Callable[[], Lsn],
        pgmrpl: Callable[[], Lsn],
    ) -> None:
        """Begin with `stored`, the slots that were restored for the writer that starts with `plan`.

        `durable` returns the VDL. WAL below `pgmrpl` may have been garbage collected.
        """
        self._context = context
        self._plan = plan
        self._durable = durable
        self._pgmrpl = pgmrpl
        self._stored = stored
        self._storing = asyncio.Lock()
        self._revision = LOADED_REVISION

    @property
    def gc_horizon(self) -> Lsn | None:
        """The oldest LSN that a slot needs; None without slots."""
        return self._stored.gc_horizon

    @property
    def names(self) -> list[str]:
        """The names of the stored slots, without those of zero-ETL integrations."""
        return sorted(x for x in self._stored.states if not _OF_INTEGRATION.fullmatch(x))

    # --- requests from the shim ---

    async def slots_changed(self) -> None:
        """Store the slots' current state on a write quorum."""
        async with asyncio.timeout(_SAVE_WITHIN_S), self._storing:
            await self._store(await asyncio.to_thread(slots.read, self._context.config.pgdata))

    async def log_wanted(self, timeline: Timeline, segment: int) -> None:
        """Fetch a WAL segment into pg_wal that was never replayed here or has been removed."""
        start = Lsn(segment * WAL_SEGMENT_BYTES)
        end = Lsn(start + WAL_SEGMENT_BYTES)
        if timeline != self._timeline_at(end) or end > self._plan.end:
            raise NotNow(f"no segment of timeline {timeline} begins at {format_lsn(start)} here")
        path = self._context.config.pgdata / "pg_wal" / wal_file_name(timeline, start)
        fresh = path.with_suffix(".fetched")
        fresh.write_bytes(await self._context.storage.read_log(start, end))
        fresh.chmod(0o600)
        self._context.binaries.account.own(fresh)
        fresh.rename(path)
        _log.info("WAL segment fetched for logical decoding", start=format_lsn(start))

    def _timeline_at(self, end: Lsn) -> Timeline:
        """The timeline of a segment's last byte, after which PostgreSQL names the file."""
        timelines = timelines_of(self._plan.lineage)
        return [each.timeline for each in timelines if each.start < end][-1]

    # --- periodic work ---

    async def run(self) -> NoReturn:
        """Save confirmed LSNs and limit the WAL that slots retain, until cancelled."""
        while True:
            await asyncio.sleep(_POLL_S)
            await self.save_confirmed()
            await self.limit_retained_wal()

    async def limit_retained_wal(self) -> None:
        """Give up the slots that lag by more than their limit. Never raises."""
        try:
            async with asyncio.timeout(_INVALIDATED_WITHIN_S):
                await self._drop_absent_integrations()
                await self._invalidate_lagging()
        except (TimeoutError, psycopg.Error) as error:
            _log.warning("could not invalidate lagging slots; will retry", why=str(error))

    async def _drop_absent_integrations(self) -> None:
        oldest = self._durable() - _KEPT_FOR_INTEGRATIONS_BYTES
        for name, state in self._stored.states.items():
            if _OF_INTEGRATION.fullmatch(name) and 0 < Slot.parse(state).restart < oldest:
                async with self._context.postgres.connect() as session:
                    if await (await session.execute(_DROP_UNUSED, (name,))).fetchall():
                        _log.warning("an integration is too far behind, and starts over", slot=name)

    async def _invalidate_lagging(self) -> None:
        limit = self._context.postgres.slot_wal_limit.strip()
        if limit.startswith("-"):
            return
        session = await self._context.postgres.session()
        size = limit if limit.endswith("B") else f"{limit}MB"  # the setting's default unit
        ((kept,),) = await (await session.execute("select pg_size_bytes(%s)", (size,))).fetchall()
        oldest = max(0, self._durable() - cast("int", kept)) // WAL_SEGMENT_BYTES
        if late := await slots_behind(session, oldest):
            _log.warning(
                "replication slots are lost: their clients are too far behind",
                slots=late,
                durable=format_lsn(self._durable()),
                max_slot_wal_keep_size=limit,
            )
            await self._context.postgres.load_shim(f"boreal.oldest_segment = '{oldest}'")

    async def save_confirmed(self) -> None:
        """Save the replication slots in the volume, with their current confirmed_flush_lsn.

        Never raises: an older state is still correct.
        """
        if not self._stored.states:
            return
        try:
            async with asyncio.timeout(_SAVE_WITHIN_S), self._storing:
                found = await asyncio.to_thread(slots.read, self._context.config.pgdata)
                await self._store(found.confirmed(await self._positions()))
        except (BorealError, OSError, TimeoutError, psycopg.Error) as error:
            _log.warning("could not save the slots' confirmed LSNs", why=str(error))

    async def _positions(self) -> dict[str, Lsn]:
        session: Connection = await self._context.postgres.session()
        rows = await (await session.execute(_CONFIRMED.encode())).fetchall()
        return {str(name): parse_lsn(str(lsn)) for name, lsn in rows}

    async def _store(self, found: Slots) -> None:
        # A state file may lag the confirmed LSN already stored, which must not move back.
        known = {name: Slot.parse(state).confirmed for name, state in self._stored.states.items()}
        found = found.confirmed(known)
        if found == self._stored:
            return
        for name, state in found.states.items():
            if name not in known and 0 < Slot.parse(state).restart < self._pgmrpl():
                raise NotNow(
                    f"the replication slot {name!r} took so long to create that the WAL it "
                    "needs may be gone. Create it again"
                )
        self._revision += 1
        await self._context.storage.put_slots(self._revision, found.pack())
        self._stored = found
