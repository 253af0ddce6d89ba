"""Reads sessions and statement digests for Performance Insights.

Waits derive from a thread's state, InnoDB's transactions and one wait instrument. Instrumenting
files and mutexes would cost throughput.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator, Collection, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Final

import pymysql
from pymysql.constants import ER

from boreal.engines.sql_text import Dialect
from boreal.errors import NotNow
from compute_node.config import ADMIN
from compute_node.engines.mysql.server.accounts import REPLICATION
from compute_node.engines.mysql.server.performance_schema import (
    PARAMETER,
    TABLE_IO,
    Instruments,
    is_on,
)
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.engines.mysql.server.session import Arguments, Row, Session
from compute_node.sampling import CPU, TIMEOUT_S, ActiveSession, Totals, Wait

_SETTINGS: Final = f"""
    SET SESSION sql_log_off = ON, sql_log_bin = OFF, long_query_time = 31536000,
        min_examined_row_limit = 4294967295, max_execution_time = {TIMEOUT_S * 1000},
        max_join_size = 18446744073709551615, lock_wait_timeout = 1"""

_IDLE: Final = ("Sleep", "Daemon", "Binlog Dump", "Binlog Dump GTID")
_NOT_CLIENTS: Final = (ADMIN, REPLICATION, "system user", "unauthenticated user")
_THREADS: Final = f"""
    SELECT processlist_id, processlist_state,
        EXISTS (SELECT 1 FROM performance_schema.events_waits_current AS wait
                WHERE wait.thread_id = thread.thread_id AND wait.end_event_id IS NULL
                    AND wait.event_name = '{TABLE_IO}'),
        CAST(IF(digest IS NULL, processlist_info, sql_text) AS BINARY), digest,
        CAST(digest_text AS BINARY), processlist_user, processlist_host, processlist_db,
        (SELECT CAST(attr_value AS BINARY) FROM performance_schema.session_connect_attrs AS attr
         WHERE attr.processlist_id = thread.processlist_id AND attr_name = 'program_name' LIMIT 1),
        name = 'thread/sql/event_worker'
    FROM performance_schema.threads AS thread
    LEFT JOIN performance_schema.events_statements_current AS statement
        ON statement.thread_id = thread.thread_id AND statement.end_event_id IS NULL
        AND nesting_event_level = 0 AND event_name <> 'statement/sql/execute_sql'
    WHERE name IN ('thread/sql/one_connection', 'thread/sql/event_worker')
        AND processlist_command NOT IN {_IDLE} AND processlist_user NOT IN {_NOT_CLIENTS}"""  # noqa: S608
"""The query for the active client sessions, from the Performance Schema.

A prepared statement has no digest, and its text is in the process list.
"""
_LOCK_WAITS: Final = """
    SELECT trx_mysql_thread_id FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'"""

_ROW_LOCK: Final = Wait("synch", "wait/synch/cond/innodb/row_lock_wait")
_METADATA_LOCK: Final = Wait("synch", "wait/synch/cond/sql/MDL_context::COND_wait_status")
_CLIENT: Final = Wait("io", "wait/io/socket/sql/client_connection")
_WAITS: Final = {
    # It covers the binlog's sync, in which the shim waits for the write quorum.
    "waiting for handler commit": Wait("io", "wait/io/redo_log_flush"),
    "User sleep": Wait("synch", "wait/synch/cond/sql/Item_func_sleep::cond"),
    "Waiting for table level lock": Wait("lock", "wait/lock/table/sql/handler"),
    "Waiting for table flush": _METADATA_LOCK,
    "User lock": _METADATA_LOCK,
    "Sending to client": _CLIENT,
    "Receiving from client": _CLIENT,
}
"""The wait event that is reported for each thread state."""

_TIMES: Final = ("sum_timer_wait", "sum_lock_time")
"""The digest table's columns that hold times, in picoseconds."""
_COUNTS: Final = (
    *("sum_errors", "sum_warnings", "sum_rows_affected", "sum_rows_sent", "sum_rows_examined"),
    *("sum_created_tmp_disk_tables", "sum_created_tmp_tables"),
    *("sum_select_full_join", "sum_select_full_range_join", "sum_select_range"),
    *("sum_select_range_check", "sum_select_scan"),
    *("sum_sort_merge_passes", "sum_sort_range", "sum_sort_rows", "sum_sort_scan"),
    *("sum_no_index_used", "sum_no_good_index_used"),
)
_DIGESTS: Final = "performance_schema.events_statements_summary_by_digest"
_VALUES: Final = ", ".join(("count_star", *(f"{each} / 1e9" for each in _TIMES), *_COUNTS))
_TOTALS: Final = f"""
    SELECT COALESCE(JSON_ARRAYAGG(JSON_ARRAY(CONCAT_WS(' ', digest, first_seen, schema_name),
                                             digest, CONCAT_WS(' ', {_VALUES}))), '[]')
    FROM {_DIGESTS} WHERE digest IS NOT NULL"""  # noqa: S608
"""The query for all digests' counters, as one JSON row because the driver parses rows slowly."""
_TEXTS: Final = f"SELECT digest, CAST(digest_text AS BINARY) FROM {_DIGESTS} WHERE digest IN ({{}})"  # noqa: S608
_NEARLY_FULL: Final = 0.8

_CLIENT_ERRORS: Final = range(2000, 3000)
"""The codes of client-side errors, which mean that the connection is lost."""
_NO_DIGESTS: Final = "Statement statistics are missing, because max_digest_length is 0."
_FULL: Final = f"New statements have no statistics, because {_DIGESTS} is full. Truncate it."


@asynccontextmanager
async def sampling(mysqld: Mysqld) -> AsyncIterator[MysqlSampler]:
    """Open a sampler, and have the Performance Schema collect what it needs until the context
    ends.
    """
    with mysqld.own_session() as session:
        sampler = MysqlSampler(mysqld, session)
        try:
            await sampler.start()
            yield sampler
        finally:
            with suppress(NotNow, pymysql.Error, TimeoutError):  # the server has ended or will
                await sampler.instruments.restore()


class MysqlSampler:
    """MySQL's `Sampler`, which reads active sessions and statement digests for Performance
    Insights.
    """

    dialect = Dialect.MYSQL
    counters: Sequence[str] = ("count_star", *_TIMES, *_COUNTS)

    def __init__(self, mysqld: Mysqld, session: Session) -> None:
        self._mysqld = mysqld
        self._session = session
        self._is_managed = not is_on(dict(mysqld.started_with))
        self._max_digests = 0
        self._truncate = False
        self.instruments = Instruments(self._execute)
        self.limitation = ""

    async def start(self) -> None:
        """Set up the sampler's SQL session, and enable the Performance Schema instruments
        it needs.
        """
        await self._execute(_SETTINGS)
        ((self._max_digests,),) = await self._execute(
            f"SELECT IF(@@max_digest_length, @@{PARAMETER}_digests_size, 0)"
        )
        if not self._max_digests:
            self.limitation = _NO_DIGESTS
        await self._enable_instruments()

    async def _enable_instruments(self) -> None:
        with _unless_locked():
            await self.instruments.enable()

    async def sessions(self) -> list[ActiveSession]:
        """Return the active sessions of clients and scheduled events, without the replication
        applier.
        """
        rows = await self._execute(_THREADS)
        may_wait = any(_state_wait(state) is None for _, state, *_ in rows)
        locked = await self._lock_waits() if may_wait else set()
        return [_session(row, locked) for row in rows]

    async def _lock_waits(self) -> set[int]:
        self._mysqld.transactions_read_at = time.monotonic()
        rows = await self._execute(_LOCK_WAITS)
        self._mysqld.transactions_read_at = time.monotonic()
        return {number for (number,) in rows}

    async def totals(self) -> list[Totals] | None:
        """Return the cumulative statement counters by schema and digest, or None if unavailable."""
        if not self._max_digests:
            return None
        await self._enable_instruments()
        rows = await self._read_digests(_TOTALS)
        if not rows:
            return None
        totals = list(map(Totals._make, json.loads(rows[0][0])))
        if self._is_managed:
            self._truncate = len(totals) >= _NEARLY_FULL * self._max_digests
            self.limitation = ""
        else:  # one row is for all that do not fit
            self.limitation = _FULL if len(totals) + 1 >= self._max_digests else ""
        return totals

    async def texts(self, engine_ids: Collection[str]) -> Mapping[str, str]:
        """Return the statement text of each digest in `engine_ids`.

        Afterwards it truncates the digest table if that is nearly full, because MySQL evicts no
        rows.
        """
        query = _TEXTS.format(", ".join(["%s"] * len(engine_ids)))
        rows = await self._read_digests(query, list(engine_ids)) if engine_ids else []
        if self._truncate:
            with _unless_locked():
                await self._execute(f"TRUNCATE {_DIGESTS}")
        return {digest: _decoded(text) for digest, text in rows}

    async def _read_digests(self, query: str, arguments: Arguments = None) -> list[Row]:
        """Run a query on the digest table, and return no rows if the server refuses it.

        An overloaded server may do so, and its sessions are still sampled.
        """
        try:
            return await self._execute(query, arguments)
        except pymysql.DatabaseError as error:
            if not isinstance(error.args[0], int) or error.args[0] in _CLIENT_ERRORS:
                raise
            self.limitation = f"Statement statistics are missing: {error.args[-1]}."
            return []

    async def _execute(self, statement: str, arguments: Arguments = None) -> list[Row]:
        if self._mysqld.is_killed:  # the session would connect to the next server
            raise NotNow("MySQL has stopped")
        async with asyncio.timeout(2 * TIMEOUT_S):
            return await self._session.execute(statement, arguments)


@contextmanager
def _unless_locked() -> Iterator[None]:
    """Ignore a lock wait timeout while changing the Performance Schema.

    A client's global read lock blocks such changes, but not sampling. The change is tried again in
    a minute.
    """
    try:
        yield
    except pymysql.OperationalError as error:
        if error.args[0] != ER.LOCK_WAIT_TIMEOUT:
            raise


def _session(row: Row, locked: Collection[int]) -> ActiveSession:
    number, state, in_table, text, digest, digest_text, user, host, database, program, event = row
    wait = _state_wait(state)
    if wait is None and number in locked:
        wait = _ROW_LOCK
    return ActiveSession(
        wait=wait or (Wait("io", TABLE_IO) if in_table else CPU),
        text=_decoded(text),
        engine_id=digest or "",
        engine_text=_decoded(digest_text) if digest else "",
        user=user or "",
        host=host or "",
        database=database or "",
        application=_decoded(program),
        session_type="background" if event else "foreground",
    )


def _state_wait(state: str | None) -> Wait | None:
    if state in _WAITS:
        return _WAITS[state]
    if state and state.startswith("Waiting for ") and state.endswith(" lock"):
        return _METADATA_LOCK
    return None


def _decoded(text: bytes | None) -> str:
    """Decode UTF-8 leniently: clients may send any bytes, and the server truncates within a
    character.
    """
    return text.decode(errors="replace") if text else ""
