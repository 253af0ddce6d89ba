"""The pages that the writer has in shared buffers, for those who will be asked for the same.

A reader fetches them when it begins to serve. It keeps the list recent, and fetches them again if
it becomes the writer: the old one may not be there to be asked then. PostgreSQL reads them itself
(`extension/hot_pages.c`), so a list that is out of date costs time and nothing else.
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
from compute_node.config import DATABASE, ComputeConfig
from compute_node.engines.postgres.server.own_session import Connection
from compute_node.engines.postgres.server.server import Postgres
from compute_node.incarnation import Incarnation, IncarnationState

_REFRESH_S: Final = 15.0
_CALL_S: Final = 5.0
_TURN_S: Final = 0.5
"""So long a session reads, and then there is none for as long. Clients come first, and nobody can
rename or copy a database while somebody is in it."""
_SERVING: Final = (IncarnationState.READER, IncarnationState.WRITER)
_APPLICATION: Final = "boreal_hot_pages"
"""By this the module finds the session, to end it when its database is dropped."""
_READ: Final = sql.SQL("set boreal.hot_pages = {}")
_NAME: Final = """
    select datname from pg_database
    where oid::text = %s and datallowconn and not datistemplate
        and coalesce(current_setting('pg_prewarm.autoprewarm', true)::bool, true)"""

_log = logs.Log()


class HotPages:
    """Of one life of an instance. Without Boreal's module it does nothing."""

    def __init__(
        self,
        config: ComputeConfig,
        postgres: Postgres,
        life: Incarnation,
        writer: Callable[[], str | None],
    ) -> None:
        """`writer` tells where the writer's agent listens."""
        self._possible = config.module is not None
        self._postgres = postgres
        self._life = life
        self._writer = writer
        self._lines = ""
        self._writes = False
        self._due = asyncio.Event()

    @property
    def listed(self) -> int:
        """How many pages the writer's last list has."""
        return sum(line.count(" ") - 2 for line in self._lines.splitlines())

    async def own(self) -> str:
        """The list of this instance. NotNow."""
        if not self._possible:
            return ""
        try:
            async with self._session() as connection:
                ((lines,),) = await (await connection.execute("show boreal.hot_pages")).fetchall()
        except psycopg.Error as error:
            raise NotNow(f"PostgreSQL does not tell its hot pages: {error}") from error
        return str(lines)

    def serves(self) -> None:
        """The instance begins to take clients as a reader, or at the end of its promotion."""
        self._writes = self._life.state is IncarnationState.PROMOTING
        self._due.set()

    async def run(self) -> None:
        """Do as said above. Returns once this is the writer and has the pages."""
        if not self._possible:
            return
        await self._due.wait()
        fetched = False
        while not self._writes:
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
                    told = await stub.ListHotPages(
                        compute_pb2.ListHotPagesRequest(), timeout=_CALL_S
                    )
        except BorealError as error:
            _log.debug("the writer does not tell its hot pages", why=str(error))
            return False
        if not self._writes:  # else it may be our own
            self._lines = told.lines
        return True

    async def _fetch(self) -> None:
        by_database: defaultdict[str, deque[str]] = defaultdict(deque)
        for line in self._lines.splitlines():
            by_database[line.partition(" ")[0]].append(line)
        for number, lines in by_database.items():
            try:
                await self._fetch_in(number, lines)
            except (psycopg.Error, UnicodeError) as error:  # names are in any encoding
                _log.info("hot pages are not fetched", database=number, why=str(error))

    async def _fetch_in(self, database: str, lines: deque[str]) -> None:
        role = self._life.state
        await asyncio.sleep(_TURN_S)
        async with self._session() as session:
            found = await (await session.execute(_NAME, (database,))).fetchone()

        def goes_on() -> bool:
            return bool(lines) and self._life.state is role and role in _SERVING

        while found and goes_on():
            async with self._session(str(found[0])) as session:
                until = time.monotonic() + _TURN_S
                while goes_on() and time.monotonic() < until:
                    with suppress(psycopg.errors.SerializationFailure):  # replay wants the relation
                        await session.execute(_READ.format(lines.popleft()))
            await asyncio.sleep(_TURN_S)

    @asynccontextmanager
    async def _session(self, database: str = DATABASE) -> AsyncIterator[Connection]:
        async with self._postgres.connect(database, application=_APPLICATION) as session:
            await session.execute("set pg_stat_statements.track = none")
            yield session
