"""The writer's logical replication slots, kept in the volume so that the next writer has them.

Why the next writer may go on from there. PostgreSQL's own rule is that a slot's state is on disk
before what an older state would need is let go: rows of the catalogs (`effective_catalog_xmin`),
and log (LogicalConfirmReceivedLocation, replication/logical.c; slot.c). Our disk is the volume: the
page shim lets PostgreSQL's write of a state return only after `slots_changed` did, which is once a
write quorum has it. So whatever a lost writer had vacuumed or dropped, the state that a read quorum
finds does not need it. (It may have found one that was on few nodes: so the next writer first
stores again what it has found, `bundles.slot_loading`.) And nobody stores another once
that quorum refuses the former writer's epoch.

What a client has confirmed is never told too high: it is taken from that state, or from what
PostgreSQL itself says now. After a writer was killed it may be up to `_LOOK_S` old (in stock
PostgreSQL as old as the last checkpoint), and a `pg_recvlogical` gets again what it had since. A
subscriber says by itself where it is, and gets nothing twice.

A slot whose client stays away is given up once it would keep more than `KEPT_FOR_SLOTS_MIB` of log.
That goes for physical and temporary slots as well. They are not stored, so they hold no log on the
storage nodes, but they do in the writer's pg_wal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NoReturn

import psycopg

from boreal.engines.postgres.timelines import timelines_of
from boreal.errors import BorealError, NotNow
from boreal.observability import logs
from boreal.quorum import RecoveryPlan
from boreal.types import WAL_SEGMENT_BYTES, Lsn, Timeline, format_lsn, parse_lsn, wal_file_name
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.names import SLOT
from compute_node.engines.postgres.server import slots
from compute_node.engines.postgres.server.server import Connection
from compute_node.engines.postgres.server.slots import KEPT_FOR_SLOTS_MIB, Slot, Slots
from compute_node.storage.volume_client import MAX_READ_LOG_BYTES

LOADED_REVISION = 1
"""Of what a writer found and stored again. What it stores later has higher ones."""
_SAVE_WITHIN_S = 10.0
"""PostgreSQL's checkpoint may wait for it, and a bundle for that; so it fails rather than waits
on."""
_LOOK_S = 5.0
_INVALIDATED_WITHIN_S = 30.0
_CONFIRMED = """
    select slot_name::text, confirmed_flush_lsn::text from pg_replication_slots
    where slot_type = 'logical' and not temporary and confirmed_flush_lsn is not null"""
_BEHIND = """
    select slot_name::text from pg_replication_slots
    where restart_lsn < %s::pg_lsn and slot_name <> %s order by 1"""

_log = logs.Log()


async def slots_behind(session: Connection, segment: int) -> list[str]:
    """The users' slots, of any kind, that hold WAL from before this segment."""
    start = format_lsn(Lsn(segment * WAL_SEGMENT_BYTES))
    rows = await (await session.execute(_BEHIND, (start, SLOT))).fetchall()
    return [str(name) for (name,) in rows]


class SlotKeeper:
    """Keeps the slots of one writer.

    Invariant: `stored` is what the volume holds, or held a moment ago: `floor` is at or below where
    anybody who takes over would begin to decode.
    """

    def __init__(
        self,
        parts: InstanceContext,
        plan: RecoveryPlan,
        stored: Slots,
        *,
        durable: Callable[[], Lsn],
        pgmrpl: Callable[[], Lsn],
    ) -> None:
        """`stored` is what was brought back for the writer that begins with `plan`.

        The log is durable up to `durable`; below `pgmrpl` it may be gone.
        """
        self._parts = parts
        self._plan = plan
        self._durable = durable
        self._pgmrpl = pgmrpl
        self._stored = stored
        self._storing = asyncio.Lock()
        self._revision = LOADED_REVISION

    @property
    def floor(self) -> Lsn | None:
        """The log is needed from here on; None: not for slots."""
        return self._stored.floor

    # --- for the page shim -----------------------------------------------------------------------

    async def slots_changed(self) -> None:
        """Return once the volume has the slots as they are now."""
        async with asyncio.timeout(_SAVE_WITHIN_S), self._storing:
            await self._store(await asyncio.to_thread(slots.read, self._parts.config.pgdata))

    async def log_wanted(self, timeline: Timeline, segment: int) -> None:
        """Bring a segment of the log into pg_wal, where it was not replayed or is dropped."""
        start = Lsn(segment * WAL_SEGMENT_BYTES)
        end = Lsn(start + WAL_SEGMENT_BYTES)
        if timeline != self._timeline_at(end) or end > self._plan.end:
            raise NotNow(f"no segment of timeline {timeline} begins at {format_lsn(start)} here")
        path = self._parts.config.pgdata / "pg_wal" / wal_file_name(timeline, start)
        fresh = path.with_suffix(".fetched")
        with fresh.open("wb") as file:
            for at in range(start, end, MAX_READ_LOG_BYTES):
                upto = Lsn(min(at + MAX_READ_LOG_BYTES, end))
                file.write(await self._parts.fleet.read_log(Lsn(at), upto))
        fresh.chmod(0o600)
        self._parts.engine.account.own(fresh)
        fresh.rename(path)
        _log.info("log brought back to be decoded", start=format_lsn(start))

    def _timeline_at(self, end: Lsn) -> Timeline:
        """That of a segment's last byte, which PostgreSQL names the file by."""
        timelines = timelines_of(self._plan.lineage)
        return [each.timeline for each in timelines if each.start < end][-1]

    # --- as time passes --------------------------------------------------------------------------

    async def keep(self) -> NoReturn:
        """Store how far clients are, and give up those too far behind, until cancelled."""
        while True:
            await asyncio.sleep(_LOOK_S)
            await self.save_confirmed()
            await self._give_up_late_ones()

    async def _give_up_late_ones(self) -> None:
        oldest = max(0, self._durable() - KEPT_FOR_SLOTS_MIB * 1024 * 1024) // WAL_SEGMENT_BYTES
        if not oldest:
            return
        try:
            async with asyncio.timeout(_INVALIDATED_WITHIN_S):
                late = await slots_behind(await self._parts.postgres.session(), oldest)
                if not late:
                    return
                _log.warning(
                    "replication slots are lost: their clients are too far behind",
                    slots=late,
                    durable=format_lsn(self._durable()),
                    kept_mib=KEPT_FOR_SLOTS_MIB,
                )
                await self._parts.postgres.load_shim(f"boreal.oldest_segment = '{oldest}'")
        except (TimeoutError, psycopg.Error) as error:
            _log.warning("slots that are too far behind are given up later", why=str(error))

    async def save_confirmed(self) -> None:
        """Store how far clients are by now. Raises nothing: what is stored is right, if older."""
        if not self._stored.states:
            return
        try:
            async with asyncio.timeout(_SAVE_WITHIN_S), self._storing:
                found = await asyncio.to_thread(slots.read, self._parts.config.pgdata)
                await self._store(found.confirmed(await self._positions()))
        except (BorealError, OSError, TimeoutError, psycopg.Error) as error:
            _log.warning("how far subscribers are is not stored", why=str(error))

    async def _positions(self) -> dict[str, Lsn]:
        session: Connection = await self._parts.postgres.session()
        rows = await (await session.execute(_CONFIRMED.encode())).fetchall()
        return {str(name): parse_lsn(str(lsn)) for name, lsn in rows}

    async def _store(self, found: Slots) -> None:
        # Not what clients confirmed since the state was saved: it only ever grows.
        known = {name: Slot.parse(state).confirmed for name, state in self._stored.states.items()}
        found = found.confirmed(known)
        if found == self._stored:
            return
        for name, state in found.states.items():
            if name not in known and 0 < Slot.parse(state).restart < self._pgmrpl():
                raise NotNow(
                    f"the replication slot {name!r} was so long in the making that the log it "
                    "begins with may be gone. Make it again"
                )
        self._revision += 1
        await self._parts.fleet.put_slots(self._revision, found.pack())
        self._stored = found
