"""Ending what holds up replay, for an instance that is to write once it has replayed all.

A reader's queries may hold up replay for as long as `max_standby_streaming_delay` says; clients
that wait for a new writer must not wait for that. Conflicts that are yet to come PostgreSQL settles
itself, and exactly, once that delay is 0. But its startup process reads settings between two
records only, not while it waits: who is in the way of the record at hand is found here, by the
rules of ResolveRecoveryConflict... (storage/ipc/standby.c). To drop a database PostgreSQL waits for
nobody, and tablespaces there are none here.
"""

from __future__ import annotations

import os
import signal
import struct
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from enum import Enum
from typing import Protocol, cast

import psycopg

from boreal.engines.postgres.wal import HEAP_OPERATION_MASK, Heap2Info, Rmgr, WalDecoder, WalRecord
from boreal.observability import logs
from boreal.types import Lsn, format_lsn, parse_lsn
from compute_node.engines.postgres.server.server import Connection

_READ_BYTES = 64 * 1024
_XID = struct.Struct("<I")
_DATABASE_AND_RELATION = struct.Struct("<4xII")
"""Of a RelFileLocator."""

_log = logs.Log()


class Server(Protocol):
    """The PostgreSQL: `compute_node.engines.postgres.server.server.Postgres`."""

    async def session(self) -> Connection:
        """A connection that is kept."""

    def connect(self, database: str) -> AbstractAsyncContextManager[Connection]:
        """One of its own."""


class Log(Protocol):
    """What it replays: `compute_node.engines.postgres.walsender.log_source.LogSource`."""

    @property
    def durable(self) -> Lsn:
        """Where it ends for now."""

    async def read(self, start: Lsn, end: Lsn) -> bytes:
        """Its bytes [start, end)."""


class Conflict(Enum):
    """What replay may wait for, by the wait events that show it."""

    LOCK = "Lock"
    SNAPSHOT = "RecoveryConflictSnapshot"
    PIN = "BufferPin"


_CONFLICTS = {conflict.value: conflict for conflict in Conflict}


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """What a record needs to be replayed: no older snapshot, or nobody at its page."""

    database: int
    """0: it is about a relation of all databases."""
    relation: int
    """The number in its files' names."""
    horizon: int | None
    """No snapshot may be left that sees this transaction as running; None: it tells of none."""


_HORIZONS = {
    (Rmgr.HEAP2, Heap2Info.PRUNE): 0,
    (Rmgr.HEAP2, Heap2Info.FREEZE_PAGE): 0,
    (Rmgr.HEAP2, Heap2Info.VISIBLE): 0,
    (Rmgr.BTREE, 0x70): 0,  # DELETE
    (Rmgr.HASH, 0xC0): 0,  # VACUUM_ONE_PAGE
    (Rmgr.GIST, 0x10): 0,  # DELETE
    (Rmgr.SPGIST, 0x80): 4,  # VACUUM_REDIRECT
}
"""Where `snapshotConflictHorizon` is in the main data (access/*xlog*.h) ..."""
_REUSES = {(Rmgr.BTREE, 0xD0), (Rmgr.GIST, 0x20)}
_REUSE_HORIZON_AT = 16
"""... and in that of the records which register no page, but name its relation first."""


def claim_of(record: WalRecord) -> Claim | None:
    """What replay of the record may have to wait for; None if it touches no relation."""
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
    return Claim(
        database=fork.database,
        relation=fork.relation,
        horizon=None if at is None else _XID.unpack_from(data, at)[0],
    )


_WAIT = """
    select pid, case wait_event_type when 'Lock' then 'Lock' else wait_event end,
        pg_last_wal_replay_lsn()::text
    from pg_stat_activity where backend_type = 'startup'"""

# As PostgreSQL does it: a statement is cancelled, and who is between two statements of a
# transaction loses the connection, for there is nothing to cancel.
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
    """What holds up the replay of one PostgreSQL, which is to end as soon as it can."""

    def __init__(self, server: Server, log: Log) -> None:
        self._server = server
        self._log = log
        self._impatient = False

    async def end(self) -> None:
        """End what replay waits for at this moment, if it does. To be called until all is done."""
        session = await self._server.session()
        startup, event, replayed = await _waits(session)
        conflict = _CONFLICTS.get(event)
        if conflict is None:
            return
        if not self._impatient:
            await session.execute("alter system set max_standby_streaming_delay = 0")
            self._impatient = True
        try:
            ended = await self._end(session, startup, conflict, replayed)
        except psycopg.Error as error:  # they are only asked for help: PostgreSQL has its own limit
            _log.warning("who holds up replay is not to be had", reason=str(error).strip())
            return
        if ended:
            _log.info("ended what held up replay", at=format_lsn(replayed), wait=event, pids=ended)
        # It naps for up to a second between two looks at a snapshot; and there is a new setting.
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
            # Who has a page pinned, PostgreSQL does not tell; it is one of those at that relation.
            relation = await self._relation(session, claim)
            if relation is None:
                return await _end_those(session, _USES_THE_DATABASE, claim.database)
            return await _end_those(session, _USES_THE_RELATION, claim.database, relation)
        if claim.horizon is None:
            return []
        return await _end_those(session, _HAS_AN_OLD_SNAPSHOT, claim.database, str(claim.horizon))

    async def _claim(self, replayed: Lsn) -> Claim | None:
        """Of the record that is being replayed: the one after `replayed`."""
        decoder, at, durable = WalDecoder(replayed), replayed, self._log.durable
        while at < durable:
            end = Lsn(min(at + _READ_BYTES, durable))
            for record in decoder.feed(await self._log.read(at, end)):
                return claim_of(record)
            at = end
        return None

    async def _relation(self, session: Connection, claim: Claim) -> int | None:
        """The OID of a relation, which only a session in its database can look up.

        None: there can be none, for the database refuses connections, or its name is not UTF-8.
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


async def rehearse(session: Connection) -> None:
    """Read the catalogs that it takes to find what holds up replay, and end nothing."""
    startup, *_ = await _waits(session)
    await _end_those(session, _HOLDS_THE_LOCK, startup)


async def _waits(session: Connection) -> tuple[int, str, Lsn]:
    """The startup process, what it waits for, and the end of what it has replayed."""
    row = await (await session.execute(_WAIT)).fetchone()
    return (int(str(row[0])), str(row[1]), parse_lsn(str(row[2]))) if row else (0, "", Lsn(0))


async def _end_those(session: Connection, who: str, *parameters: int | str) -> list[int]:
    rows = await (await session.execute((_END + who).encode(), parameters)).fetchall()
    return [int(str(row[0])) for row in rows]


async def _number(session: Connection, query: str, parameter: int) -> int:
    row = await (await session.execute(query.encode(), [parameter])).fetchone()
    return int(str(row[0])) if row and row[0] is not None else 0
