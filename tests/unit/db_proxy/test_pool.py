"""Goal: the pool keeps its limit, and every user gets its turn.

Method: borrowers that take connections in a loop, from a database that counts its connections.
"""

from __future__ import annotations

import asyncio

import pytest

from db_proxy.connection import Key
from db_proxy.errors import NO_CONNECTION, DatabaseFull
from db_proxy.pool import Limits, Pool
from tests.support.waiting import TIMEOUT_S


class Database:
    """Its setting is 20 connections, and it admits `admitted`."""

    def __init__(self, admitted):
        self.admitted, self.open, self.most = admitted, 0, 0

    async def connect(self, key):
        if self.open >= self.admitted:
            raise DatabaseFull(NO_CONNECTION, "too many clients")
        self.open += 1
        self.most = max(self.most, self.open)
        return Connection(self, key)


class Connection:
    max_connections, is_reusable, is_closed = 20, True, False
    instance = defaults = b""

    def __init__(self, database, key):
        self.database, self.key = database, key

    def close(self, _data=b""):
        self.is_closed = True
        self.database.open -= 1
        self.on_lost()

    quit = close_unread = close


class Client:
    def __init__(self, pool, user):
        self.pool, self.key, self.served = pool, Key(user, b"", False), asyncio.Event()
        self.timer = None
        self.ask()

    def ask(self):
        if server := self.pool.borrow(self):
            self.granted(server)

    def granted(self, server):
        assert server.key == self.key
        self.served.set()
        self.timer = asyncio.get_running_loop().call_later(0.002, self.commit, server)

    def commit(self, server):
        self.pool.release(server)
        self.ask()

    def denied(self, rejection):
        self.timer = None


@pytest.mark.parametrize(("percent", "admitted"), [(50, 20), (100, 17)])
async def test_a_second_user_is_served_by_a_busy_pool(percent, admitted):
    database = Database(admitted)
    pool = Pool(database.connect)
    pool.set_limits(Limits(percent=percent))
    clients = [Client(pool, b"first") for _ in range(40)]
    async with asyncio.timeout(TIMEOUT_S):
        await asyncio.gather(*(each.served.wait() for each in clients))
        clients.append(Client(pool, b"second"))
        await clients[-1].served.wait()
    for each in clients:
        each.timer.cancel()
    await pool.close()
    assert (database.most, database.open) == (min(admitted, 20 * percent // 100), 0)
