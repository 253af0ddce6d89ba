"""Ends the clients' sessions that keep a reader from applying the binlog.

A transaction holds a metadata lock on each table that it has opened. Replicated DDL waits for it,
and every later query on that table waits for the DDL. Row changes wait only for locks such as that
of LOCK TABLES, because a reader's sessions take no row locks (`plugin/snapshot_reads.c`).
DDL on a table does not wait: Aurora's readers end such sessions at once.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from boreal.observability import logs
from compute_node.engines.mysql.server.clients import CLIENTS, kill_sessions
from compute_node.engines.mysql.server.session import Row, Session

# ruff: noqa: S608 - the queries are composed of constants

MAX_WAIT_S: Final = 10.0

_S, _IX, _X = "SHARED", "INTENTION_EXCLUSIVE", "EXCLUSIVE"
_SR, _SW, _SU = "SHARED_READ", "SHARED_WRITE", "SHARED_UPGRADABLE"
_SRO, _SNW, _SNRW = "SHARED_READ_ONLY", "SHARED_NO_WRITE", "SHARED_NO_READ_WRITE"
_WAITS_FOR: Final[Mapping[str, Mapping[str, Collection[str]]]] = {
    _IX: {"GRANTED": {_S, _X}, "PENDING": {_S, _X}},
    _S: {"GRANTED": {_IX, _X}, "PENDING": {_X}},
    _SR: {"GRANTED": {_SNRW, _X}, "PENDING": {_SNRW, _X}},
    _SW: {"GRANTED": {_SRO, _SNW, _SNRW, _X}, "PENDING": {_SNW, _SNRW, _X}},
    _SU: {"GRANTED": {_SU, _SNW, _SNRW, _X}, "PENDING": {_X}},
    _SRO: {"GRANTED": {_SW, _SNRW, _X}, "PENDING": {_SW, _SNRW, _X}},
    _SNW: {"GRANTED": {_SW, _SU, _SNW, _SNRW, _X}, "PENDING": {_X}},
    _SNRW: {"GRANTED": {_SR, _SW, _SU, _SRO, _SNW, _SNRW, _X}, "PENDING": {_X}},
}
"""The types of other sessions' locks that a request waits for, by its own type (sql/mdl.cc).

An exclusive request waits for every granted lock.
"""

_FLUSH: Final = "Waiting for table flush"
_WAITING_APPLIERS: Final = f"""
    SELECT id, state FROM information_schema.processlist
    WHERE user = 'system user' AND (
        state LIKE 'Waiting for %metadata lock' OR state LIKE 'Waiting for %read lock'
        OR state IN ('Waiting for commit lock', 'Waiting for backup lock', '{_FLUSH}'))"""
_LIVE_CLIENTS: Final = f"{CLIENTS} AND command <> 'Killed'"
_LOCKS: Final = """
    SELECT processlist_id, object_type, object_schema, object_name, lock_type, lock_status,
        lock_duration
    FROM performance_schema.metadata_locks
    JOIN performance_schema.threads ON thread_id = owner_thread_id"""
"""A query for all metadata locks. A reader records them whatever users set."""
_LONG_STATEMENTS: Final = f"""{_LIVE_CLIENTS} AND command <> 'Sleep' AND time >= %s
    AND IFNULL(state, '') NOT LIKE 'Waiting for table %%'"""

_log = logs.Log()


class Lock(NamedTuple):
    """A metadata lock that a session holds or waits for."""

    session: int
    namespace: str
    schema: str | None
    name: str | None
    type: str
    status: str
    duration: str

    @property
    def key(self) -> tuple[str, str | None, str | None]:
        """The locked object."""
        return self.namespace, self.schema, self.name

    @property
    def keeps_open(self) -> bool:
        """Whether the table stays open between statements, as after LOCK TABLES or HANDLER."""
        return self.type in (_SRO, _SNW) or self.duration == "EXPLICIT"

    @property
    def is_for_ddl(self) -> bool:
        """Whether this is a table lock that DDL takes and a row change does not."""
        return self.namespace == "TABLE" and self.type in (_SU, _SNW, _SNRW, _X)

    def waits_for(self, other: Lock) -> bool:
        """Whether this request cannot be granted because of `other`."""
        if self.key != other.key:
            return False
        if self.type == _X:
            return other.status == "GRANTED"
        return other.type in _WAITS_FOR.get(self.type, {}).get(other.status, ())


class Conflicts:
    """Ends the sessions that block a table's DDL at once, and other blockers after `MAX_WAIT_S`."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._waiting_since = math.inf

    def reset(self) -> None:
        """Restart the timing of the applier's wait, because it has made progress."""
        self._waiting_since = math.inf

    async def check(self) -> None:
        """End the sessions that have blocked the applier for too long.

        Call it regularly while the applier is behind. Raises pymysql.Error.
        """
        appliers = await self._session.execute(_WAITING_APPLIERS)
        now = time.monotonic()
        self._waiting_since = min(self._waiting_since, now) if appliers else math.inf
        if now - self._waiting_since >= MAX_WAIT_S:
            blockers = await self._blockers(appliers)
        elif appliers:
            blockers = await self._ddl_blockers(appliers)
        else:
            return
        for number in blockers:
            _log.warning("ending a session that blocks replication", session=number)
            await kill_sessions(self._session, [(number,)])

    async def _ddl_blockers(self, appliers: Sequence[Row]) -> set[int]:
        locks = [Lock(*row) for row in await self._session.execute(_LOCKS)]
        waiting = {applier for applier, _ in appliers}
        requests = (x for x in locks if x.session in waiting and x.status == "PENDING")
        blockers = {
            lock.session
            for request in requests
            if request.is_for_ddl
            for lock in locks
            if request.waits_for(lock)
        }
        return blockers & await self._sessions(_LIVE_CLIENTS)

    async def _blockers(self, appliers: Sequence[Row]) -> set[int]:
        min_age_s = int(MAX_WAIT_S) - 1  # what began during the wait is not its cause
        locks = [Lock(*row) for row in await self._session.execute(_LOCKS)]
        blockers = set[int]()
        for applier, state in appliers:
            own = [lock for lock in locks if lock.session == applier]
            if state == _FLUSH:  # a client has flushed a table that another one still has open
                running = await self._sessions(_LONG_STATEMENTS, min_age_s)
                tables = {lock.key for lock in own if lock.namespace == "TABLE"}
                held = (x for x in locks if x.key in tables and x.status == "GRANTED")
                blockers |= {x.session for x in held if x.session in running or x.keeps_open}
            for request in (lock for lock in own if lock.status == "PENDING"):
                blockers |= {lock.session for lock in locks if request.waits_for(lock)}
        return blockers & await self._sessions(_LIVE_CLIENTS)

    async def _sessions(self, query: str, *arguments: int) -> set[int]:
        return {number for (number,) in await self._session.execute(query, arguments or None)}
