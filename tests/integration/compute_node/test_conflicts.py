"""Recovery conflicts are resolved at once, and other sessions are left alone.

Uses a stock primary and a hot standby whose queries may block replay forever, so finished replay
proves the cancellation. tests/e2e/availability/test_failover.py has whole promotions.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import LiteralString

import psycopg
import pytest

from boreal.types import Lsn, parse_lsn
from compute_node.engines.postgres.server.conflicts import Conflicts
from compute_node.engines.postgres.server.server import Connection
from tests.support.compute_node.stock_standby import StockStandby, stock_standby
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S, until_async

_FOR_EVER = "max_standby_streaming_delay = -1\nhot_standby_feedback = off\n"


@dataclass
class Pair:
    """A primary and its standby: the server and the log that `Conflicts` wants."""

    primary: StockPostgres
    standby: StockStandby
    kept: list[Connection] = field(default_factory=list)

    async def open(self, database: str = "postgres") -> Connection:
        return await psycopg.AsyncConnection.connect(
            host=str(self.standby.socket_directory),
            port=5432,
            user="postgres",
            dbname=database,
            autocommit=True,
        )

    async def session(self) -> Connection:
        if not self.kept:
            self.kept.append(await self.open())
        return self.kept[0]

    @asynccontextmanager
    async def connect(self, database: str) -> AsyncIterator[Connection]:
        async with await self.open(database) as connection:
            yield connection

    @property
    def durable(self) -> Lsn:
        return parse_lsn(self.primary.run("select pg_current_wal_flush_lsn()::text")[0][0])

    async def read(self, start: Lsn, end: Lsn) -> bytes:
        first, data = self.primary.wal()
        return data[start - first : end - first]

    async def replayed(self) -> Lsn:
        asked = await (await self.session()).execute("select pg_last_wal_replay_lsn()::text")
        row = await asked.fetchone()
        assert row is not None
        return parse_lsn(str(row[0]))

    async def replay_stands_still(self) -> None:
        """Return once replay waits for somebody."""
        waits = (
            "select count(*) from pg_stat_activity where backend_type = 'startup' and "
            "(wait_event_type in ('Lock', 'BufferPin') or wait_event = 'RecoveryConflictSnapshot')"
        )
        async with asyncio.timeout(TIMEOUT_S):
            while (await (await (await self.session()).execute(waits)).fetchone()) != (1,):
                await asyncio.sleep(0.01)


@pytest.fixture(scope="module")
def servers() -> Iterator[tuple[StockPostgres, StockStandby]]:
    with stock_postgres({"wal_level": "replica"}) as primary:
        primary.run(
            "create table t as select g as i from generate_series(1, 1000) g",
            "create table free as select 1 as i",
            "create database other",
            "vacuum",
        )
        primary.run("create table c as select 1 as i", "vacuum c", database="other")
        primary.stop()
        with stock_standby(primary) as standby:
            with (standby.data / "postgresql.conf").open("a") as configuration:
                configuration.write(_FOR_EVER)
            primary.start()
            conninfo = f"host={primary.socket_directory} port=5432 user=postgres"
            standby.start({"primary_conninfo": conninfo})
            yield primary, standby


@dataclass(frozen=True)
class Case:
    """What a session of the standby does, and what the primary does that it is in the way of."""

    database: str
    idle: tuple[LiteralString, ...]
    active: LiteralString
    change: tuple[LiteralString, ...]


_SLEEP: LiteralString = "select pg_sleep(1000)"
_CASES = {
    "a lock": Case(
        database="postgres",
        idle=("begin", "select from t"),
        active="select pg_sleep(1000) from t",
        change=("alter table t add column j int",),
    ),
    "a snapshot": Case(
        database="postgres",
        idle=("begin isolation level repeatable read", "select from free"),
        active=_SLEEP,
        change=("delete from t where i % 2 = 0", "vacuum t"),
    ),
    # Rows of a transaction that was rolled back are in no snapshot.
    "a page in use": Case(
        database="other",
        idle=("begin", "declare d cursor for select i from c", "fetch d"),
        active="select i, pg_sleep(1000) from c",
        change=("begin", "insert into c values (2)", "rollback", "vacuum c"),
    ),
}


@pytest.mark.parametrize("case", _CASES.values(), ids=_CASES)
async def test_conflicting_sessions_are_cancelled(
    servers: tuple[StockPostgres, StockStandby], case: Case
) -> None:
    pair = Pair(*servers)
    bystanders = "postgres" if case.database == "other" else "other"
    async with AsyncExitStack() as stack:

        async def session(database: str) -> Connection:
            opened = await pair.open(database)
            stack.push_async_callback(opened.close)
            return opened

        idle, active = await session(case.database), await session(case.database)
        resting, elsewhere = await session(case.database), await session(bystanders)
        sleeping = asyncio.create_task(elsewhere.execute(_SLEEP))
        working = asyncio.create_task(active.execute(case.active))
        asleep = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
        await until_async(lambda: pair.standby.run(asleep) == [(2,)], "both queries to run")
        for statement in case.idle:
            await idle.execute(statement)
        await asyncio.to_thread(pair.primary.run, *case.change, database=case.database)
        await pair.replay_stands_still()

        end, conflicts = pair.durable, Conflicts(pair, pair)
        async with asyncio.timeout(TIMEOUT_S):
            while await pair.replayed() < end:
                await conflicts.end()
                await asyncio.sleep(0.005)

        with pytest.raises(psycopg.errors.QueryCanceled):
            await working
        with pytest.raises(psycopg.OperationalError):
            await idle.execute("commit")
        await active.execute("select 1")
        await resting.execute("select 1")
        assert not sleeping.done()
        await elsewhere.cancel_safe()
        with pytest.raises(psycopg.errors.QueryCanceled):
            await sleeping
    settings = await pair.session()
    await settings.execute("alter system reset all")
    await settings.execute("select pg_reload_conf()")
    await settings.close()


@pytest.mark.parametrize(
    ("database", "change"),
    [
        ("latin", r"datname = convert_from('\x636166e9', 'LATIN1')"),
        ("closed", "datallowconn = false"),
    ],
)
async def test_a_pin_in_a_database_that_the_agent_cannot_connect_to(
    servers: tuple[StockPostgres, StockStandby], database: str, change: str
) -> None:
    pair, case = Pair(*servers), _CASES["a page in use"]
    run = pair.primary.run
    run(f"create database {database} template template0 encoding 'LATIN1' locale 'C'")
    run("create table c as select 1 as i", "vacuum c", database=database)
    async with asyncio.timeout(TIMEOUT_S):
        while await pair.replayed() < pair.durable:
            await asyncio.sleep(0.005)
    async with pair.connect(database) as idle, pair.connect(database) as resting:
        for statement in case.idle:
            await idle.execute(statement)
        rename = f"update pg_database set {change} where datname = '{database}'"
        run(rename, *case.change, database=database)
        await pair.replay_stands_still()
        end, conflicts = pair.durable, Conflicts(pair, pair)
        async with asyncio.timeout(TIMEOUT_S):
            while await pair.replayed() < end:
                await conflicts.end()
                await asyncio.sleep(0.005)
        with pytest.raises(psycopg.OperationalError):
            await idle.execute("commit")
        await resting.execute("select 1")
    settings = await pair.session()
    await settings.execute("alter system reset all")
    await settings.execute("select pg_reload_conf()")
    await settings.close()
