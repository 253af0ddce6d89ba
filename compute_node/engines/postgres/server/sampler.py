"""Reads pg_stat_activity and pg_stat_statements for Performance Insights."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any, Final

import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import Loader

from boreal.engines.sql_text import Dialect
from boreal.observability import logs
from compute_node.config import ADMIN
from compute_node.engines.postgres.server.admin_session import Connection
from compute_node.engines.postgres.server.statement_statistics import ENTRIES, INFO
from compute_node.sampling import (
    CPU,
    MAX_TEXT_BYTES,
    TIMEOUT_S,
    ActiveSession,
    Sampler,
    Totals,
    Wait,
)

_SETTINGS: Final = f"""
    set log_statement = none; set log_duration = off; set log_min_duration_statement = -1;
    set log_min_duration_sample = -1; set log_transaction_sample_rate = 0; set log_temp_files = -1;
    set log_statement_stats = off; set log_parser_stats = off; set log_planner_stats = off;
    set log_executor_stats = off; set pg_stat_statements.track = none; set jit = off;
    set debug_print_parse = off; set debug_print_rewritten = off; set debug_print_plan = off;
    set work_mem = '16MB'; set statement_timeout = '{TIMEOUT_S}s'"""

_SESSIONS: Final = f"""
    select wait_event_type, wait_event, query, coalesce(nullif(query_id, 0)::text, ''),
        coalesce(usename::text, ''),
        coalesce(host(client_addr), case when client_port = -1 then '[local]' else '' end),
        coalesce(datname::text, ''), application_name, backend_type
    from pg_stat_activity
    where state in ('active', 'fastpath function call') and usename is distinct from '{ADMIN}'
        and wait_event_type is distinct from 'Activity'
        and lower(wait_event) is distinct from 'walsenderwaitforwal'"""  # noqa: S608
"""The query for the active sessions, without the agent's and idle walsenders.

A walsender counts as active while it waits for more WAL. PostgreSQL 17 changed the case of that
wait event.
"""

_AURORA_WAITS: Final = {("IPC", "SyncRep"): ("IO", "XactSync")}
"""The wait events that are reported under Aurora's names.

The agent is the synchronous standby, so SyncRep is the wait for the write quorum.
"""

_COLUMNS: Final = {
    "calls": "calls",
    "total_time": "total_exec_time",
    **{
        name: name
        for name in (
            "rows",
            *(f"shared_blks_{each}" for each in ("hit", "read", "dirtied", "written")),
            *(f"local_blks_{each}" for each in ("hit", "read", "dirtied", "written")),
            *("temp_blks_read", "temp_blks_written", "blk_read_time", "blk_write_time"),
        )
    },
}
"""The columns of pg_stat_statements, by Aurora's names."""
_TOTALS: Final = f"""
    select concat_ws(' ', userid, dbid, queryid, (select stats_reset from {INFO}())),
        queryid::text, concat_ws(' ', {", ".join(_COLUMNS.values())})
    from {ENTRIES}(false) where toplevel and userid <> '{ADMIN}'::regrole"""  # noqa: S608
_TEXTS: Final = f"""
    select distinct on (queryid) queryid::text, left(query, {MAX_TEXT_BYTES})
    from {ENTRIES}(true) where queryid = any(%s::int8[]) and query is not null"""  # noqa: S608

_OBSTACLES: Final = f"""
    select current_setting('track_activities') = 'off',
        current_setting('compute_query_id') = 'off',
        (select reset_val from pg_settings where name = 'pg_stat_statements.track'),
        to_regproc('{ENTRIES}') is null"""  # noqa: S608
_NO_STATISTICS: Final = "Statement statistics are missing, because"

_log = logs.Log()


@asynccontextmanager
async def sampling(
    session: AbstractAsyncContextManager[Connection], is_unused: Callable[[], bool] = lambda: False
) -> AsyncIterator[Sampler]:
    """Open a sampler in an admin session of its own.

    While `is_unused` returns true, no session can be active, and none is looked for.
    """
    async with session as connection:
        connection.adapters.register_loader("text", _LenientText)
        sampler = PostgresSampler(connection, is_unused)
        await sampler.run(_SETTINGS)
        yield sampler


class PostgresSampler:
    """PostgreSQL's `Sampler` for Performance Insights. It only reads, so it works on a standby."""

    dialect = Dialect.POSTGRES
    counters: Sequence[str] = tuple(_COLUMNS)

    def __init__(self, connection: Connection, is_unused: Callable[[], bool]) -> None:
        self._connection = connection
        self._is_unused = is_unused
        self.limitation = ""

    async def sessions(self) -> list[ActiveSession]:
        """Return the active sessions, including autovacuum, parallel and replication workers."""
        rows = [] if self._is_unused() else await self.run(_SESSIONS)
        return [
            ActiveSession(
                wait=_wait(kind, event),
                text=text,
                engine_id=query_id,
                user=user,
                host=host,
                database=database,
                application=application,
                session_type=backend,
            )
            for kind, event, text, query_id, user, host, database, application, backend in rows
        ]

    async def totals(self) -> list[Totals] | None:
        """Return the cumulative counters of pg_stat_statements, or None if they are unavailable.

        Only top-level statements count, because those are what a sample shows.
        """
        (obstacles,) = await self.run(_OBSTACLES)
        self.limitation = _limitation(*obstacles)
        if self.limitation:
            return None
        try:
            return list(map(Totals._make, await self.run(_TOTALS)))
        except psycopg.DatabaseError as error:
            self.limitation = f"{_NO_STATISTICS} reading them fails: {self._survived(error)}."
            return None

    async def texts(self, engine_ids: Collection[str]) -> Mapping[str, str]:
        """Return the statement text of each query id. PostgreSQL reads its whole file of texts for
        this.
        """
        try:
            return dict(await self.run(_TEXTS, [list(engine_ids)])) if engine_ids else {}
        except psycopg.DatabaseError as error:  # one text that is not UTF-8 fails them all
            _log.info("pg_stat_statements' texts are unreadable", why=self._survived(error))
            return {}

    def _survived(self, error: psycopg.DatabaseError) -> str:
        """Return the message of an error, or raise the error again if it has closed the
        connection.
        """
        if self._connection.closed:
            raise error
        return str(error.diag.message_primary)

    async def run(self, query: str, arguments: Sequence[object] | None = None) -> list[Any]:
        """Run a statement and return its rows. Raises psycopg.Error, also if the backend is
        frozen.
        """
        # psycopg would answer a cancellation by waiting for the backend.
        watchdog = asyncio.get_running_loop().call_later(2 * TIMEOUT_S, self._disconnect)
        try:
            cursor = await self._connection.execute(query.encode(), arguments)
            return await cursor.fetchall() if cursor.rownumber is not None else []
        finally:
            watchdog.cancel()

    def _disconnect(self) -> None:
        with (
            suppress(psycopg.Error, OSError),  # it is closed already
            socket.socket(fileno=os.dup(self._connection.fileno())) as duplicate,
        ):
            duplicate.shutdown(socket.SHUT_RDWR)


class _LenientText(Loader):
    """A text loader that tolerates invalid UTF-8, since pg_stat_activity mixes databases'
    encodings.
    """

    def load(self, data: Buffer) -> str:
        return str(data, "utf-8", "replace")


def _wait(kind: str | None, event: str | None) -> Wait:
    if kind is None or event is None:
        return CPU
    kind, event = _AURORA_WAITS.get((kind, event), (kind, event))
    return Wait(kind, f"{kind}:{event}")


def _limitation(no_activities: bool, no_ids: bool, track: str | None, no_function: bool) -> str:
    if no_activities:
        return "No session is seen, because the parameter track_activities is off."
    if track is None:
        return f"{_NO_STATISTICS} this PostgreSQL has no pg_stat_statements."
    if no_ids:
        return f"{_NO_STATISTICS} the parameter compute_query_id is off."
    if track == "none":
        return f"{_NO_STATISTICS} the parameter pg_stat_statements.track is none."
    if no_function:
        return f"{_NO_STATISTICS} the cluster's catalogs lack the function {ENTRIES}."
    return ""
