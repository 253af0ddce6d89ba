"""Polls pg_stat_database for the metrics."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import LiteralString, NoReturn

import psycopg

from boreal.observability import logs
from compute_node.engines.postgres.server.server import Connection, Postgres

EVERY_S = 5.0
"""Scrapes come every 15 seconds or so."""
_QUERY: LiteralString = """
    select sum(xact_commit)::int8, sum(xact_rollback)::int8, sum(blks_hit)::int8,
           sum(blks_read)::int8, sum(numbackends)::int8
    from pg_stat_database"""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseStatistics:
    """Sums over all databases in pg_stat_database."""

    commits: int
    rollbacks: int
    blocks_hit: int
    blocks_read: int
    sessions: int
    """The current number of backends."""


class Statistics:
    """Polls the statistics of one running PostgreSQL.

    It is separate from `Postgres.check_health`, which can end the incarnation: this query reads
    catalog pages that may have to come from storage, and may be slow.
    """

    def __init__(self, postgres: Postgres) -> None:
        self._postgres = postgres
        self.latest: DatabaseStatistics | None = None
        """None until the first result."""

    async def run(self) -> NoReturn:
        """Poll until cancelled."""
        while True:
            try:
                async with self._postgres.connect() as connection:
                    while True:
                        self.latest = await _ask(connection)
                        await asyncio.sleep(EVERY_S)
            except psycopg.Error as error:  # it is shutting down, or terminated this session
                _log.info("could not query pg_stat_database", reason=str(error).strip())
            await asyncio.sleep(EVERY_S)


async def _ask(connection: Connection) -> DatabaseStatistics:
    row = await (await connection.execute(_QUERY)).fetchone()
    if row is None:
        raise psycopg.DataError("an aggregate without a row")
    commits, rollbacks, hit, read, sessions = (int(str(value or 0)) for value in row)
    return DatabaseStatistics(
        commits=commits, rollbacks=rollbacks, blocks_hit=hit, blocks_read=read, sessions=sessions
    )
