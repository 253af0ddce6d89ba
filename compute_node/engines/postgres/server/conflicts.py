"""Resolving recovery conflicts at once during a promotion.

A reader's queries may block WAL replay for `max_standby_streaming_delay`, which clients of a new
writer must not wait for. With the delay set to 0, PostgreSQL resolves future conflicts itself. But
its startup process reloads settings only between records, so the conflict of the current record is
resolved here, by the rules of ResolveRecoveryConflict... (storage/ipc/standby.c). Database
conflicts do not wait, and Boreal has no tablespaces.
"""

from __future__ import annotations

import os
import signal
import struct
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from typing import Protocol, cast

import psycopg

from boreal.engines.majors import ORIGINAL, Major
from boreal.engines.postgres.wal import HEAP_OPERATION_MASK, Heap2Info, Rmgr, WalDecoder, WalRecord
from boreal.observability import logs
from boreal.types import Lsn, format_lsn, parse_lsn
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection

_READ_BYTES = 64 * 1024
_XID = struct.Struct("<I")
_DATABASE_AND_RELATION = struct.Struct("<4xII")
"""The format of the database OID and the relation number in a RelFileLocator."""

_log = logs.Log()


class Log(Protocol):
    """The WAL being replayed: `live_wal.log_source.LogSource`."""

    @property
    def durable(self) -> Lsn:
        """The LSN up to which the WAL is durable and can be read."""

    async def read(self, start: Lsn, end: Lsn) -> bytes:
        """Read the WAL in the range [start, end)."""


class Conflict(Enum):
    """The kinds of recovery conflict, by wait event."""

    LOCK = "Lock"
    SNAPSHOT = "RecoveryConflictSnapshot"
    PIN = "BufferPin"


_CONFLICTS = {conflict.value: conflict for conflict in Conflict}


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """The relation and the snapshot horizon by which a WAL record can conflict with queries."""

    database: int
    """The OID of the relation's database; 0 for a shared relation."""
    relation: int
    """The relfilenumber of the relation that the record changes."""
    horizon: int | None
    """The record's snapshotConflictHorizon; None if it has none."""


_HORIZONS = {
    (Rmgr.HEAP2, Heap2Info.PRUNE): 0,
    (Rmgr.HEAP2, Heap2Info.FREEZE_PAGE): 0,
    (Rmgr.HEAP2, Heap2Info.VISIBLE): 0,
    (Rmgr.BTREE, 0x70): 0,  # DELETE
    (Rmgr.HASH, 0xC0): 0,  # VACUUM_ONE_PAGE
    (Rmgr.GIST, 0x10): 0,  # DELETE
    (Rmgr.SPGIST, 0x80): 4,  # VACUUM_REDIRECT
}
"""The offset of `snapshotConflictHorizon` in each record's main data (access/*xlog*.h)."""
_PRUNES = {(Rmgr.HEAP2, x) for x in (Heap2Info.PRUNE, Heap2Info.VACUUM, Heap2Info.FREEZE_PAGE)}
_HAS_HORIZON, _PRUNE_HORIZON_AT = 0x08, 2
"""The has-horizon flag and the horizon's offset in the unified prune record of newer versions.

The flag is in the second byte of the record's main data.
"""
_REUSES = {(Rmgr.BTREE, 0xD0), (Rmgr.GIST, 0x20)}
_REUSE_HORIZON_AT = 16
"""The offset of the conflict horizon in page reuse records.

They register no block, and start with a RelFileLocator.
"""


def claim_of(record: WalRecord, major: Major = ORIGINAL) -> Claim | None:
    """Return the relation and horizon by which a record may conflict, or None if it has no
    relation.
    """
    info = record.info & HEAP_OPERATION_MASK if record.rmgr is Rmgr.HEAP2 else record.info
    kind, data = (record.rmgr, info), record.main_data
    if kind in _REUSES:
        database, relation = _DATABASE_AND_RELATION.unpack_from(data)
        (horizon,) = _XID.unpack_from(data, _REUSE_HORIZON_AT)
        return Claim(database=database, relation=relation, horizon=horizon)
    if not record.blocks:
        return None
    fork = record.blocks[0].page.relation
    at = _HORIZONS.get(kind)
    if major.prunes_and_freezes and kind in _PRUNES:
        at = _PRUNE_HORIZON_AT if data[1] & _HAS_HORIZON else None
    return Claim(
        database=fork.database,
        relation=fork.relation,
        horizon=None if at is None else _XID.unpack_from(data, at)[0],
    )


_WAIT = """
    select pid, case wait_event_type when 'Lock' then 'Lock' else wait_event end,
        pg_last_wal_replay_lsn()::text
    from pg_stat_activity where backend_type = 'startup'"""

# As in PostgreSQL: a running statement is cancelled, and a session that is idle in a transaction is
# terminated.
_END = """
    select pid, case when state in ('active', 'fastpath function call')
        then pg_cancel_backend(pid) else pg_terminate_backend(pid) end
    from pg_stat_activity
    where backend_type in ('client backend', 'parallel worker', 'autoprewarm worker')
    and pid <> pg_backend_pid() and """

_HOLDS_THE_LOCK = """pid in (
    with locks as (
        select pid, granted, (locktype, database, relation, page, tuple, virtualxid, transactionid,
            classid, objid, objsubid) as what
        from pg_locks)
    select held.pid from locks held join locks wanted on held.what is not distinct from wanted.what
    where held.granted and not wanted.granted and wanted.pid = %s::int)"""
_HAS_AN_OLD_SNAPSHOT = "%s::oid in (0, datid) and age(backend_xmin) >= age(%s::text::xid)"
_USES_THE_DATABASE = "pid in (select pid from pg_locks where database = %s::oid)"
_USES_THE_RELATION = (
    "pid in (select pid from pg_locks where database = %s::oid and relation = %s::oid)"
)


class Conflicts:
    """Cancels the queries that block WAL replay in one PostgreSQL."""

    def __init__(self, server: AdminSessions, log: Log, major: Major = ORIGINAL) -> None:
        self._major = major
        self._server = server
        self._log = log
        self._delay_disabled = False

    async def end(self) -> None:
        """Resolve the current recovery conflict, if there is one. Call it until replay is done."""
        session = await self._server.session()
        startup, event, replayed = await _waits(session)
        conflict = _CONFLICTS.get(event)
        if conflict is None:
            return
        if not self._delay_disabled:
            await session.execute("alter system set max_standby_streaming_delay = 0")
            self._delay_disabled = True
        try:
            ended = await self._end(session, startup, conflict, replayed)
        except psycopg.Error as error:  # best effort: PostgreSQL has its own timeout
            _log.warning("could not find the sessions that block replay", reason=str(error).strip())
            return
        if ended:
            _log.info(
                "cancelled queries that blocked replay",
                at=format_lsn(replayed),
                wait=event,
                pids=ended,
            )
        # Wake it: it sleeps up to 1 s between snapshot checks, and must reload the setting.
        with suppress(ProcessLookupError):
            os.kill(startup, signal.SIGHUP)

    async def _end(
        self, session: Connection, startup: int, conflict: Conflict, replayed: Lsn
    ) -> list[int]:
        if conflict is Conflict.LOCK:
            return await _end_those(session, _HOLDS_THE_LOCK, startup)
        claim = await self._claim(replayed)
        if claim is None:
            return []
        if conflict is Conflict.PIN:
            # PostgreSQL does not show who pins a page, so cancel all users of the relation.
            relation = await self._relation(session, claim)
            if relation is None:
                return await _end_those(session, _USES_THE_DATABASE, claim.database)
            return await _end_those(session, _USES_THE_RELATION, claim.database, relation)
        if claim.horizon is None:
            return []
        return await _end_those(session, _HAS_AN_OLD_SNAPSHOT, claim.database, str(claim.horizon))

    async def _claim(self, replayed: Lsn) -> Claim | None:
        """Return the relation and snapshot horizon of the WAL record at `replayed`, which is being
        replayed. None if it has no relation, or is not durable yet.
        """
        decoder, at, durable = WalDecoder(replayed), replayed, self._log.durable
        while at < durable:
            end = Lsn(min(at + _READ_BYTES, durable))
            for record in decoder.feed(await self._log.read(at, end)):
                return claim_of(record, self._major)
            at = end
        return None

    async def _relation(self, session: Connection, claim: Claim) -> int | None:
        """Return the OID of the relation in `claim`, which only a session in its database can look
        up.

        None if the database refuses connections or its name is not UTF-8.
        """
        if claim.database == 0:
            return await _number(
                session, "select pg_filenode_relation(1664, %s::oid)::oid", claim.relation
            )
        asked = await session.execute(
            "select namesend(datname) from pg_database where oid = %s::oid and datallowconn",
            [claim.database],
        )
        row = await asked.fetchone()
        if row is None:
            return None
        try:
            name = cast("bytes", row[0]).decode()
        except UnicodeDecodeError:  # psycopg sends every connection parameter as UTF-8
            return None
        async with self._server.connect(name) as connection:
            return await _number(
                connection, "select pg_filenode_relation(0, %s::oid)::oid", claim.relation
            )


async def warm_catalogs(session: Connection) -> None:
    """Run the conflict queries without effect, to load the catalog pages that they need."""
    startup, *_ = await _waits(session)
    await _end_those(session, _HOLDS_THE_LOCK, startup)


async def _waits(session: Connection) -> tuple[int, str, Lsn]:
    """The startup process's pid and wait event, and the replay LSN."""
    row = await (await session.execute(_WAIT)).fetchone()
    return (int(str(row[0])), str(row[1]), parse_lsn(str(row[2]))) if row else (0, "", Lsn(0))


async def _end_those(session: Connection, who: str, *parameters: int | str) -> list[int]:
    rows = await (await session.execute((_END + who).encode(), parameters)).fetchall()
    return [int(str(row[0])) for row in rows]


async def _number(session: Connection, query: str, parameter: int) -> int:
    row = await (await session.execute(query.encode(), [parameter])).fetchone()
    return int(str(row[0])) if row and row[0] is not None else 0
