"""The instance's part in auto-pause: detecting client activity, and preparing for a stop."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final, LiteralString, cast

import psutil
import psycopg

from boreal.errors import NotNow
from boreal.rpc.generated.compute_pb2 import Activity
from compute_node.config import ADMIN
from compute_node.engines import Instance
from compute_node.engines.postgres.server import prewarm, sequences
from compute_node.engines.postgres.server.scheduled_jobs import has_active_jobs
from compute_node.engines.postgres.server.server import Postgres

_AUTHENTICATION_S: Final = 60.0
"""PostgreSQL's default authentication_timeout, the longest that a login can be in progress.

An older child process that pg_stat_activity does not list is a background worker.
"""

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


async def current_activity(postgres: Postgres) -> Activity:
    """Return the clients' activity, for auto-pause.

    The server was idle between two results that are equal and not busy.
    """
    try:
        return await _query(postgres)
    except (psycopg.Error, psutil.Error) as error:
        return Activity(busy=f"PostgreSQL does not answer: {error}")


@asynccontextmanager
async def prepared(
    instance: Instance, postgres: Postgres, seen: Activity, *, writer: bool
) -> AsyncIterator[None]:
    """Prepare for an auto-pause: refuse new clients within the context, so that a stop loses
    nothing.

    Raises NotNow if there was activity since `seen`.
    """
    # First, so that no session can begin between the check and the stop.
    postgres.refuse_clients()
    try:
        now = await current_activity(postgres)
        if now.busy or now != seen or not instance.takes_clients:
            raise NotNow(now.busy or "a client was connected a moment ago")
        if writer:
            await sequences.log_positions(postgres)
        yield
    finally:
        if instance.takes_clients:
            postgres.admit_clients()


async def _query(postgres: Postgres) -> Activity:
    session = await postgres.session()
    # Before the query, so that a child which logs in meanwhile is seen by one of the two.
    recent = _recent_children(postgres.pid)
    row = await (await session.execute(_QUERY, (ADMIN,))).fetchone()
    busy, sessions, listed = cast("tuple[str, int, list[int]]", row)
    if not busy and await has_active_jobs(postgres):
        busy = "a job of pg_cron is active"
    if not busy and recent - set(listed):
        busy = "a client is logging in"
    return Activity(busy=busy, client_sessions=sessions - postgres.sessions_opened)


def _recent_children(postmaster: int) -> set[int]:
    """Return the pids of the postmaster's children that are new enough to be authenticating a
    client.
    """
    recent = set()
    for child in psutil.Process(postmaster).children():
        with suppress(psutil.NoSuchProcess):
            young = time.time() - child.create_time() < _AUTHENTICATION_S
            if young and not prewarm.is_leader(child.pid):
                recent.add(child.pid)
    return recent
