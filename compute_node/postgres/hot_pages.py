"""The pages that the writer has in shared buffers, for those who will be asked for the same.

A reader fetches them when it begins to serve. It keeps the list recent, and fetches them again if
it becomes the writer: the old one may not be there to be asked then. PostgreSQL reads them itself
(`compute_node/module/hot_pages.c`), so a list that is out of date costs time and nothing else.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import psycopg
from psycopg import sql

from boreal import logs
from boreal.errors import BorealError, NotNow
from boreal.rpc import compute_pb2, compute_pb2_grpc
from boreal.rpc.edge import calling, open_channel
from compute_node.config import ComputeConfig
from compute_node.postgres.server import Postgres

_REFRESH_S: Final = 15.0
_CALL_S: Final = 5.0
_TURN_S: Final = 0.5
"""So long a session reads, and then there is none for as long. Clients come first, and nobody can
drop or copy a database while somebody is in it."""
_DATABASES = """
    select oid::text, datname from pg_database
    where datallowconn and not datistemplate
        and coalesce(current_setting('pg_prewarm.autoprewarm', true)::bool, true)"""

_log = logs.Log()


class HotPages:
    """Of one life of an instance. Without Boreal's module it does nothing."""

    def __init__(
        self, config: ComputeConfig, postgres: Postgres, writer: Callable[[], str | None]
    ) -> None:
        """`writer` tells where the writer's agent listens."""
        self._possible = config.module is not None
        self._postgres = postgres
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
            async with self._postgres.connect() as connection:
                ((lines,),) = await (await connection.execute("show boreal.hot_pages")).fetchall()
        except psycopg.Error as error:
            raise NotNow(f"PostgreSQL does not tell its hot pages: {error}") from error
        return str(lines)

    def serves(self, *, writes: bool) -> None:
        """The instance begins to take clients in that role."""
        self._writes = writes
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
        if not by_database:
            return
        began = time.monotonic()
        try:
            async with self._postgres.connect() as connection:
                databases = await (await connection.execute(_DATABASES.encode())).fetchall()
        except psycopg.Error as error:
            _log.info("hot pages are not fetched", why=str(error))
            return
        for number, name in databases:
            try:
                await self._fetch_in(str(name), by_database[str(number)])
            except psycopg.Error as error:
                _log.info("hot pages are not fetched", database=name, why=str(error))
        _log.info("done with the writer's hot pages", took_s=round(time.monotonic() - began, 1))

    async def _fetch_in(self, database: str, lines: deque[str]) -> None:
        while lines:
            await asyncio.sleep(_TURN_S)
            async with self._postgres.connect(database) as connection:
                await connection.execute("set pg_stat_statements.track = none")
                until = time.monotonic() + _TURN_S
                while lines and time.monotonic() < until:
                    read = sql.SQL("set boreal.hot_pages = {}").format(lines.popleft())
                    await connection.execute(read)
