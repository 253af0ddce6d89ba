"""Prewarms a reader with the pages in the writer's shared buffers.

A reader loads them when it starts serving. It refreshes the list regularly and loads them again
after a promotion, when the old writer may be gone. PostgreSQL reads the pages itself
(`extension/hot_pages.c`), so a stale list only costs time.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

import psycopg
from psycopg import sql

from boreal.errors import BorealError, NotNow
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server.admin_session import Connection
from compute_node.engines.postgres.server.server import Postgres
from compute_node.incarnation import Incarnation, IncarnationState

_REFRESH_S: Final = 15.0
_CALL_S: Final = 5.0
_SLICE_S: Final = 0.5
"""A session reads for this long, then disconnects for as long. Clients come first, and a database
with a session cannot be renamed or copied.
"""
_SERVING: Final = (IncarnationState.READER, IncarnationState.WRITER)
_APPLICATION: Final = "boreal_hot_pages"
"""The extension terminates sessions of this name when their database is dropped."""
_READ: Final = sql.SQL("set boreal.hot_pages = {}")
_READ_COLD: Final = sql.SQL("set boreal.cold_pages = {}")
_NAME: Final = """
    select datname from pg_database
    where oid::text = %s and datallowconn and not datistemplate
        and coalesce(current_setting('pg_prewarm.autoprewarm', true)::bool, true)"""

_log = logs.Log()


class HotPages:
    """The hot page list of one incarnation."""

    def __init__(
        self,
        postgres: Postgres,
        incarnation: Incarnation,
        writer: Callable[[], str | None],
        most_pages: Callable[[], int | None] = lambda: None,
    ) -> None:
        """`writer` returns the address of the writer's agent.

        Pages beyond `most_pages` reach the local files, but not shared buffers.
        """
        self._most_pages = most_pages
        self._loaded = 0
        self._postgres = postgres
        self._incarnation = incarnation
        self._writer = writer
        self._lines = ""
        self._is_writer = False
        self._due = asyncio.Event()

    @property
    def listed(self) -> int:
        """The number of pages in the writer's latest list."""
        return sum(map(_pages_in, self._lines.splitlines()))

    async def list_local(self) -> str:
        """List this instance's shared buffers. Raises NotNow."""
        try:
            async with self._session() as connection:
                ((lines,),) = await (await connection.execute("show boreal.hot_pages")).fetchall()
        except psycopg.Error as error:
            raise NotNow(f"cannot list the hot pages: {error}") from error
        return str(lines)

    def on_serving(self) -> None:
        """Call when the instance starts serving as a reader, and at the end of a promotion."""
        self._is_writer = self._incarnation.state is IncarnationState.PROMOTING
        self._due.set()

    async def run(self) -> None:
        """Refresh the list and prewarm. Returns once this is the writer and has prewarmed."""
        await self._due.wait()
        fetched = False
        while not self._is_writer:
            self._due.clear()
            if await self._refresh() and not fetched:
                fetched = True
                await self._fetch()
            with suppress(TimeoutError):
                async with asyncio.timeout(_REFRESH_S):
                    await self._due.wait()
        await self._fetch()

    async def _refresh(self) -> bool:
        if (address := self._writer()) is None:
            return False
        try:
            async with open_channel(address) as channel:
                stub = compute_pb2_grpc.ComputeStub(channel)
                with calling(address, "ListHotPages"):
                    response = await stub.ListHotPages(
                        compute_pb2.ListHotPagesRequest(), timeout=_CALL_S
                    )
        except BorealError as error:
            _log.debug("cannot get the writer's hot pages", why=str(error))
            return False
        if not self._is_writer:  # else it may be our own
            self._lines = response.lines
        return True

    async def _fetch(self) -> None:
        self._loaded = 0
        by_database: defaultdict[str, deque[str]] = defaultdict(deque)
        for line in self._lines.splitlines():
            by_database[line.partition(" ")[0]].append(line)
        for number, lines in by_database.items():
            try:
                await self._fetch_in(number, lines)
            except (psycopg.Error, UnicodeError) as error:  # names are in any encoding
                _log.info("hot pages are not fetched", database=number, why=str(error))

    async def _fetch_in(self, database: str, lines: deque[str]) -> None:
        role = self._incarnation.state
        await asyncio.sleep(_SLICE_S)
        async with self._session() as session:
            found = await (await session.execute(_NAME, (database,))).fetchone()

        def goes_on() -> bool:
            return bool(lines) and self._incarnation.state is role and role in _SERVING

        while found and goes_on():
            async with self._session(str(found[0])) as session:
                until = time.monotonic() + _SLICE_S
                while goes_on() and time.monotonic() < until:
                    with suppress(psycopg.errors.SerializationFailure):  # replay wants the relation
                        await session.execute(self._statement(lines.popleft()))
            await asyncio.sleep(_SLICE_S)

    def _statement(self, line: str) -> sql.Composed:
        most = self._most_pages()
        if most is not None and self._loaded + _pages_in(line) > most:
            return _READ_COLD.format(line)
        self._loaded += _pages_in(line)
        return _READ.format(line)

    @asynccontextmanager
    async def _session(self, database: str = DATABASE) -> AsyncIterator[Connection]:
        async with self._postgres.connect(database, application=_APPLICATION) as session:
            await session.execute("set pg_stat_statements.track = none")
            yield session


def _pages_in(line: str) -> int:
    return line.count(" ") - 2
