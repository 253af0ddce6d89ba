"""Whether clients use a PostgreSQL: what decides about an auto-pause."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, LiteralString, cast

import psutil

from compute_node.config import ADMIN
from compute_node.engines.postgres.server import prewarm
from compute_node.engines.postgres.server.server import Postgres

_AUTHENTICATION_S: Final = 60.0
"""PostgreSQL's default authentication_timeout. An older child that pg_stat_activity does not list
is a background worker."""

_QUERY: LiteralString = """
    select
        coalesce(
            (select 'a ' || min(backend_type) || ' is connected' from pg_stat_activity
             where usesysid is not null and usename is distinct from %s),
            (select 'a subscription is enabled' from pg_subscription where subenabled limit 1),
            (select 'a replication slot on this reader would be lost' from pg_replication_slots
             where slot_type = 'logical' and pg_is_in_recovery() limit 1),
            ''),
        (select sum(sessions)::int8 from pg_stat_database),
        (select array_agg(pid) from pg_stat_activity)"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Activity:
    """The use of one PostgreSQL. It was idle between two looks that are equal and not busy."""

    busy: str
    """What uses it now; empty: nothing does."""
    client_sessions: int
    """Changes with every client session, however short. Its value has no meaning."""


async def look(postgres: Postgres) -> Activity:
    """Ask PostgreSQL. psycopg.Error if it does not answer."""
    session = await postgres.session()
    # Before the query, so that a child which logs in meanwhile is seen by one of the two.
    recent = _recent_children(postgres.pid)
    row = await (await session.execute(_QUERY, (ADMIN,))).fetchone()
    busy, sessions, listed = cast("tuple[str, int, list[int]]", row)
    if not busy and recent - set(listed):
        busy = "a client is logging in"
    return Activity(busy=busy, client_sessions=sessions - postgres.sessions_opened)


def _recent_children(postmaster: int) -> set[int]:
    """The processes that are young enough to be authenticating a client."""
    recent = set()
    for child in psutil.Process(postmaster).children():
        with suppress(psutil.NoSuchProcess):
            young = time.time() - child.create_time() < _AUTHENTICATION_S
            if young and not prewarm.is_leader(child.pid):
                recent.add(child.pid)
    return recent
