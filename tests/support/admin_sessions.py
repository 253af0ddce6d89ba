"""An `AdminSessions` implementation for a stock PostgreSQL."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from compute_node.engines.postgres.server.admin_session import Connection, open_session
from tests.support.stock_postgres import StockPostgres


class AdminSessionFactory:
    """Made by `admin_sessions`."""

    def __init__(self, postgres: StockPostgres) -> None:
        self._postgres = postgres
        self._kept: Connection | None = None

    async def session(self) -> Connection:
        """One that is kept."""
        self._kept = self._kept or await self._open("postgres")
        return self._kept

    @asynccontextmanager
    async def connect(self, database: str) -> AsyncIterator[Connection]:
        """One of its own."""
        async with await self._open(database) as session:
            yield session

    async def close(self) -> None:
        if self._kept:
            await self._kept.close()

    async def _open(self, database: str) -> Connection:
        return await open_session(
            host=self._postgres.socket_directory, port=5432, application="test", database=database
        )


@asynccontextmanager
async def admin_sessions(postgres: StockPostgres) -> AsyncIterator[AdminSessionFactory]:
    """Sessions as the agent opens them; the kept one ends with the context."""
    sessions = AdminSessionFactory(postgres)
    try:
        yield sessions
    finally:
        await sessions.close()
