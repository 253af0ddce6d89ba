"""PostgreSQL while storage is slow.

Goal: a wait for a page never times out, for a query or for replay, but it ends on a cancel, a
statement timeout, a termination, a shutdown or postmaster death. Method: `shimmed`, with a source
that withholds pages until released.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, LiteralString

import psycopg
import pytest

from tests.support.compute_node.shimmed import Original, ShimmedPostgres, shimmed_postgres
from tests.support.waiting import until_async

SCAN: LiteralString = "SELECT count(*) FROM untouched"


@asynccontextmanager
async def query_that_waits(
    original: Original, library: Path, *before: LiteralString
) -> AsyncIterator[tuple[ShimmedPostgres, psycopg.AsyncConnection[Any], asyncio.Task[Any]]]:
    """A server, a session on it, and its query, for which pages are late."""
    async with shimmed_postgres(original, library, "late") as server:
        session = await server.connect()
        for statement in (*before, "SELECT 'untouched'::regclass"):  # what it takes to get there
            await session.execute(statement)
        server.source.given.clear()
        query = asyncio.create_task(session.execute(SCAN))
        try:
            await until_async(lambda: bool(server.source.waiting))
            yield server, session, query
        finally:
            server.source.given.set()
            await asyncio.wait({query})
            await session.close()


async def test_a_query_waits_until_its_pages_come_or_it_is_cancelled(
    original: Original, library: Path
) -> None:
    async with query_that_waits(original, library) as (server, session, query):
        os.kill(session.info.backend_pid, signal.SIGINT)  # as pg_cancel_backend() does
        with pytest.raises(psycopg.errors.QueryCanceled, match="user request"):
            await query
        await until_async(lambda: not server.source.waiting)  # the read is cancelled too
        asked = asyncio.create_task(session.execute(SCAN))
        await until_async(lambda: bool(server.source.waiting))
        server.source.given.set()
        assert await (await asked).fetchall() == [(1000,)]


async def test_a_query_ends_at_its_own_time_limit(original: Original, library: Path) -> None:
    limit: LiteralString = "SET statement_timeout = '3s'"
    async with query_that_waits(original, library, limit) as (_server, _session, query):
        with pytest.raises(psycopg.errors.QueryCanceled, match="statement timeout"):
            await query


async def test_a_session_that_waits_can_be_ended(original: Original, library: Path) -> None:
    async with query_that_waits(original, library) as (_server, session, query):
        os.kill(session.info.backend_pid, signal.SIGTERM)  # as pg_terminate_backend() does
        with pytest.raises(psycopg.errors.AdminShutdown):
            await query


async def test_replay_waits_for_its_pages_and_can_be_stopped(
    original: Original, library: Path
) -> None:
    async with shimmed_postgres(original, library, "replay") as server:
        await server.promote()
        path = await server.file_of("untouched")
        await server.run("UPDATE untouched SET filler = 'new'")
        await server.crash()
        size = path.stat().st_size
        with (server.data / "postgresql.conf").open("a") as configuration:
            configuration.write("recovery_prefetch = off\n")  # replay itself is to ask
        for length in (0, size):  # nothing of it is here; the source has it as it was
            os.truncate(path, length)

        server.source.given.clear()
        server.source.vital.clear()
        starting = asyncio.create_task(server.start(library))
        await until_async(lambda: bool(server.source.vital))
        os.kill(server.postmaster, signal.SIGINT)  # a fast shutdown
        with pytest.raises(RuntimeError, match="did not start"):
            await starting

        server.source.vital.clear()
        starting = asyncio.create_task(server.start(library))
        await until_async(lambda: bool(server.source.vital))
        server.source.given.set()
        await starting
        assert await server.run("SELECT count(*), min(filler), max(filler) FROM untouched") == [
            (1000, "new", "new")
        ]


async def test_a_waiting_backend_ends_with_the_postmaster(
    original: Original, library: Path
) -> None:
    async with query_that_waits(original, library) as (server, _session, query):
        os.kill(server.postmaster, signal.SIGKILL)
        with pytest.raises(psycopg.OperationalError):
            await query
