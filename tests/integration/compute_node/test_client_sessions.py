"""A reader counts as in use exactly while a client is or may be connected."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import psycopg
import pytest

from boreal.system.accounts import Account
from compute_node.config import ADMIN
from compute_node.engines.postgres.server import client_sessions
from compute_node.engines.postgres.server.client_sessions import ClientMonitor, Sessions
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import until_async


def test_a_process_counts_until_it_is_known_to_serve_nobody() -> None:
    known = Sessions()
    assert not known.has_clients
    known.set_children(frozenset({1, 2}))
    assert known.has_unknown
    assert known.has_clients
    known.classify({1: False, 2: False, 7: True})  # 7 ended meanwhile
    assert not known.has_unknown
    assert not known.has_clients
    known.set_children(frozenset({1, 2, 3}))
    assert known.has_clients, "it may be a client's"
    known.classify({1: False, 2: False})  # not listed before it has let the client in
    assert known.has_unknown
    known.classify({1: False, 2: False, 3: True})
    assert (known.has_unknown, known.has_clients) == (False, True)
    known.set_children(frozenset({1, 2}))
    assert not known.has_clients
    known.set_children(frozenset({1, 2, 3}))
    assert known.has_unknown, "another process with the number of one that ended"


class Server:
    """What `ClientMonitor` needs of a Postgres."""

    def __init__(self, stock: StockPostgres, session: psycopg.AsyncConnection[Any]) -> None:
        self.pid = stock.pid
        self._session = session

    async def session(self) -> psycopg.AsyncConnection[Any]:
        return self._session


async def connect(stock: StockPostgres, user: str) -> psycopg.AsyncConnection[Any]:
    return await psycopg.AsyncConnection.connect(
        host=str(stock.socket_directory), port=5432, user=user, dbname="postgres", autocommit=True
    )


@asynccontextmanager
async def watched(stock: StockPostgres) -> AsyncIterator[tuple[ClientMonitor, list[None]]]:
    """Its usage, and an entry for each time that it came into use."""
    uses: list[None] = []
    async with await connect(stock, ADMIN) as session:
        usage = ClientMonitor(Server(stock, session), lambda: uses.append(None))  # type: ignore[arg-type]
        watching = asyncio.create_task(usage.watch(stock.data, Account.current()))
        try:
            yield usage, uses
        finally:
            watching.cancel()
            await asyncio.gather(watching, return_exceptions=True)


async def test_clients_count_and_the_agent_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_sessions, "_LINGER_S", 0.3)
    monkeypatch.setattr(client_sessions, "_POLL_S", 0.05)
    with stock_postgres() as stock:
        stock.run(f"CREATE ROLE {ADMIN} SUPERUSER LOGIN", "CREATE ROLE visitor LOGIN")
        async with watched(stock) as (usage, uses):
            assert usage.in_use, "nobody knows yet"
            await until_async(lambda: not usage.in_use)  # though the agent is connected
            assert uses == []
            async with await connect(stock, "visitor"):
                await until_async(lambda: usage.in_use)
                assert uses == [None]
            await until_async(lambda: not usage.in_use)
            uses.clear()
            (stock.data / client_sessions.LOGINS_PIPE).write_bytes(b"\0")  # as the extension does
            await until_async(lambda: uses == [None], "a login that no poll saw to count")
