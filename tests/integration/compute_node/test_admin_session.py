"""Boreal's admin sessions work whatever a user sets, closes or exhausts.

The master user changes every setting that it can for the database that Boreal works in; then a
session is opened as the agent does.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager

import psycopg
import pytest

from compute_node.config import ADMIN, MASTER
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server.admin_session import (
    PINNED,
    RESERVED,
    Connection,
    open_session,
)
from compute_node.engines.postgres.server.replication_client import WalStream
from compute_node.engines.postgres.server.server import make_durable
from tests.integration.compute_node.backends import await_backends
from tests.support.compute_node.identify_system import identify_system
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres
from tests.support.waiting import TIMEOUT_S

CONNECTIONS = RESERVED + 4


@pytest.fixture(scope="module")
def made() -> Iterator[PreparedPostgres]:
    settings = {
        "max_connections": str(CONNECTIONS),
        "superuser_reserved_connections": str(RESERVED),
    }
    with prepared_postgres(settings) as server:
        yield server


@pytest.fixture
def postgres(made: PreparedPostgres) -> Iterator[PreparedPostgres]:
    yield made
    with made.connect("template1") as session:
        session.execute(f"alter database {DATABASE} allow_connections true".encode())
        session.execute(f"alter database {DATABASE} reset all".encode())
        session.execute(f"alter database {DATABASE} connection limit -1".encode())


@asynccontextmanager
async def own(postgres: PreparedPostgres) -> AsyncIterator[Connection]:
    async with await open_session(
        host=postgres.socket_directory, port=5432, application="test"
    ) as session:
        yield session


async def one(session: Connection, query: str) -> object:
    row = await (await session.execute(query.encode())).fetchone()
    assert row is not None
    return row[0]


VALUES = ("on", "off", "1", "1000", "SQL, DMY", "Asia/Kathmandu", "LATIN1", MASTER)


def spoil(postgres: PreparedPostgres) -> set[str]:
    """Have the master user change every setting it can for the database; return their names."""
    done = set()
    with postgres.connect(user=MASTER) as session:
        known = session.execute(
            "select name, setting, min_val, enumvals from pg_settings"
            " where context in ('user', 'superuser', 'backend', 'superuser-backend')"
            " and name not like 'transaction\\_%'"  # of one transaction: they cannot be reset
        ).fetchall()
        for name, now, least, choices in (*known, ("role", "none", None, None)):
            for value in (*(choices or ()), *VALUES, least):
                if value in {now, None}:
                    continue
                try:
                    session.execute(f"alter database {DATABASE} set {name} = '{value}'".encode())
                except psycopg.Error:  # not such a value, or not this user
                    continue
                done.add(name)
                break
    return done


async def test_no_setting_of_a_database_reaches_them(postgres: PreparedPostgres) -> None:
    spoilt = spoil(postgres)
    assert {"role", "search_path", "local_preload_libraries", "exit_on_error"} <= spoilt
    with pytest.raises(psycopg.OperationalError):  # a client
        postgres.connect(user=MASTER)
    async with own(postgres) as session:
        for name, value in PINNED.items():
            assert await one(session, f"select current_setting('{name}')") == value, name
        assert await one(session, "select current_user") == ADMIN
        with pytest.raises(psycopg.errors.UndefinedTable):
            await session.execute("select * from nothing")  # and it goes on
        await session.execute("checkpoint")
        assert await make_durable(session) > 0


async def test_no_setting_of_the_cluster_ends_what_ships_the_log() -> None:
    with prepared_postgres({"idle_session_timeout": "50"}) as postgres:
        stream = await WalStream.connect(
            socket_dir=postgres.socket_directory, port=5432, user=ADMIN
        )
        async with own(postgres) as session, asyncio.timeout(TIMEOUT_S):
            with postgres.connect(user=MASTER) as idle:
                there = f"select count(*) from pg_stat_activity where pid = {idle.info.backend_pid}"
                while await one(session, there):
                    await asyncio.sleep(0.01)
            assert (await identify_system(stream)).timeline == 1
        await stream.close()


async def test_a_closed_database_is_opened_again(postgres: PreparedPostgres) -> None:
    with postgres.connect("template1") as session:  # no user can, while the extension is loaded
        session.execute(f"alter database {DATABASE} allow_connections false".encode())
    async with own(postgres) as admin_session:
        assert await one(admin_session, "select current_database()") == DATABASE
    with postgres.connect(user=MASTER) as session:
        assert session.execute("select 1").fetchone() == (1,)


async def test_a_reader_does_without_a_closed_database(postgres: PreparedPostgres) -> None:
    with postgres.connect("template1") as session:  # no user can, while the extension is loaded
        session.execute(f"alter database {DATABASE} allow_connections false".encode())
        session.execute(
            f"alter database {DATABASE} set default_transaction_isolation = serializable".encode()
        )
    standby = postgres.data / "standby.signal"
    postgres.stop(signal.SIGINT)
    standby.touch()
    postgres.engine.account.own(standby)
    postgres.start()
    try:
        async with own(postgres) as session:
            assert await one(session, "select pg_is_in_recovery()") is True
            assert await one(session, "select current_database()") == "template1"
    finally:
        postgres.stop()
        standby.unlink()
        postgres.start()


async def test_their_database_can_be_neither_dropped_nor_renamed(
    postgres: PreparedPostgres,
) -> None:
    async with own(postgres):
        with postgres.connect("template1", user=MASTER) as session:
            for statement in (
                f"drop database {DATABASE}",
                f"drop database {DATABASE} with (force)",
                f"alter database {DATABASE} rename to otherwise",
            ):
                with pytest.raises(
                    (psycopg.errors.ObjectInUse, psycopg.errors.InsufficientPrivilege)
                ):
                    session.execute(statement.encode())


async def test_there_is_room_for_them_however_many_clients_there_are(
    postgres: PreparedPostgres,
) -> None:
    await_backends(postgres, 0)
    with ExitStack() as clients:
        for _ in range(CONNECTIONS - RESERVED):
            clients.enter_context(postgres.connect(user=MASTER))
        with pytest.raises(psycopg.OperationalError, match="reserved"):
            postgres.connect(user=MASTER)
        clients.enter_context(postgres.connect()).execute(
            f"alter database {DATABASE} connection limit 0".encode()
        )
        async with own(postgres) as session:
            assert await one(session, "select 1") == 1
