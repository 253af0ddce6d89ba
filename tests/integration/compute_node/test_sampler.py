"""Samples of a real PostgreSQL show the waits, statements and statistics that clients cause.

No database has the extension pg_stat_statements. The server logs every statement.
"""

from __future__ import annotations

import asyncio
import os
import signal
import struct
from contextlib import ExitStack, asynccontextmanager, closing
from functools import partial

import psycopg
import pytest

from compute_node.config import MASTER
from compute_node.engines.postgres.server import sampler
from compute_node.engines.postgres.server.statement_statistics import create_functions_sql
from tests.support.admin_sessions import AdminSessionFactory
from tests.support.compute_node.samples import Samples, in_background
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import until

_END_CLIENTS = f"select pg_terminate_backend(pid) from pg_stat_activity where usename = '{MASTER}'"
_THROTTLED = """
import hashlib, threading, time
if child := os.fork():  # only forked processes are throttled
    os._exit(os.waitpid(child, 0)[1] != 0)
event, seen = ctypes.c_uint32.in_dll(libc, "wait_event"), threading.Event()
event.value = 5
def watch():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGVTALRM])
    while event.value:
        time.sleep(0.001)
    seen.set()
threading.Thread(target=watch, daemon=True).start()
while not seen.is_set() and time.process_time() < 2:
    hashlib.pbkdf2_hmac("sha256", b"", b"", 20_000)  # it releases the GIL
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGVTALRM])
result = [seen.is_set(), event.value]
"""


@pytest.fixture(scope="module")
def postgres():
    settings = {"shared_preload_libraries": "pg_stat_statements", "log_statement": "all"}
    with prepared_postgres(settings) as server:
        with server.connect(user=MASTER) as master:
            master.execute("create table t as select 1 as id, 0 as v; create table u ()")
            master.execute("create function public.concat_ws(text, oid) returns text return ''")
            for setting in ("search_path = public, pg_catalog", "statement_timeout = '1h'"):
                master.execute(f"alter database postgres set {setting}")
        yield server


@pytest.fixture
def admin(postgres):
    with postgres.connect() as session:
        yield session


@pytest.fixture
def client(postgres):
    """Opens sessions of the master user."""
    with ExitStack() as stack:

        def connect(database="postgres"):
            session = postgres.connect(database, MASTER, application_name="shop")
            stack.callback(session.close)
            return session

        yield connect


@asynccontextmanager
async def sampled(postgres):
    async with sampler.sampling(AdminSessionFactory(postgres).connect("postgres")) as opened:
        samples = Samples(opened)
        assert not (await samples.take()).HasField("statistics")
        yield samples


async def test_waits_and_statements(postgres, admin, client):
    holder, *others = (client() for _ in range(5))
    holder.execute("begin; update t set v = 1; lock u")
    statements = ("select pg_sleep(600)",) * 2 + ("update t set v = 7", "select 'x' from u")
    calls = [lambda s=s, q=q: s.execute(q) for s, q in zip(others, statements, strict=True)]
    async with sampled(postgres) as samples:
        with in_background(lambda: admin.execute(_END_CLIENTS), *calls):
            waits = {"Timeout:PgSleep": 2, "Lock:transactionid": 1, "Lock:relation": 1}
            found = await samples.showing(waits)
        assert await samples.showing({}) == {}
    row_lock, table_lock = found["Lock:transactionid"], found["Lock:relation"]
    assert (row_lock.wait_type, row_lock.session_type) == ("Lock", "client backend")
    assert (row_lock.user, row_lock.database, row_lock.application) == (MASTER, "postgres", "shop")
    assert samples.texts[row_lock.sql_id] == "update t set v = 7"
    assert samples.texts[row_lock.tokenized_id] == "update t set v = ?"
    assert int(row_lock.tokenized_db_id) != 0
    assert samples.texts[table_lock.tokenized_id] == "select ? from u"


async def test_statistics_are_differences_under_the_ids_of_samples(postgres, admin, client):
    session, holder = client(), client()
    session.execute("select v from t where id = 5")
    async with sampled(postgres) as samples:
        for number in (1, 1, 2):
            session.execute(f"select v from t where id = {number}")
        (found,) = (await samples.statistics()).values()
        assert (found.counters["calls"], found.counters["rows"]) == (3, 2)
        assert found.counters["total_time"] > 0
        assert await samples.statistics() == {}

        holder.execute("begin; lock t")  # so the statement waits before it has a query id
        with in_background(
            holder.rollback, lambda: session.execute("select v from t where id = 9")
        ):
            waiting = (await samples.showing({"Lock:relation": 1}))["Lock:relation"]
        assert waiting.tokenized_id == found.tokenized_id

        admin.execute("create extension pg_stat_statements; select pg_stat_statements_reset()")
        admin.execute("drop extension pg_stat_statements")
        for _ in range(6):
            session.execute("select v from t where id = 1")
        assert (await samples.statistics())["select v from t where id = ?"].counters["calls"] == 6


async def test_passwords_stay_in_the_server(postgres, admin, client):
    session, holder = client(), client()
    async with sampled(postgres) as samples:
        session.execute("create role app password 'hunter2'")
        holder.execute("begin; alter role app password $x$hunter2$x$")
        change = "alter role app password 'hunter2'"
        with in_background(holder.rollback, lambda: session.execute(change)):
            (found,) = (await samples.showing({"Lock:transactionid": 1})).values()
        assert "create role app password ?" in await samples.statistics()
    assert samples.texts[found.sql_id] == "alter role app password ?"
    assert "hunter2" not in repr(samples.texts)


async def test_a_text_in_another_encoding_is_sampled(postgres, admin, client):
    admin.execute("create database raw encoding 'SQL_ASCII' locale 'C' template template0")
    session = client("raw")
    async with sampled(postgres) as samples:
        session.execute(b'select 1 as "\xe9"')
        sleep = b"select pg_sleep(600), '\xe9'"
        with in_background(lambda: admin.execute(_END_CLIENTS), lambda: session.execute(sleep)):
            (found,) = (await samples.showing({"Timeout:PgSleep": 1})).values()
        assert samples.texts[found.sql_id] == "select pg_sleep(600), '\ufffd'"
        assert await samples.statistics()
        admin.execute("drop database raw")
    # While the text is there, no other test could read any.
    admin.execute("create extension pg_stat_statements; select pg_stat_statements_reset()")
    admin.execute("drop extension pg_stat_statements")


async def test_sampling_is_not_logged(postgres):
    async with sampled(postgres) as samples:
        log = postgres.socket_directory / "postgres.log"
        before = log.read_bytes()
        await samples.next_minute()
        assert b"pg_stat_activity" not in log.read_bytes()[len(before) :]
        assert b"log_statement = none" in before


@pytest.mark.parametrize(
    "setting",
    ["compute_query_id = off", "pg_stat_statements.track = none", "track_activities = off"],
)
async def test_a_limitation_names_the_parameter(postgres, admin, setting):
    name, _, value = setting.split()

    def configure(statement, expected):
        admin.execute(statement)
        admin.execute("select pg_reload_conf()")
        until(lambda: (admin.execute(f"show {name}").fetchone() == (value,)) == expected)

    configure(f"alter system set {setting}", expected=True)
    try:
        async with sampled(postgres) as samples:
            message = await samples.next_minute()
    finally:
        configure(f"alter system reset {name}", expected=False)
    assert name in message.limitation
    assert not message.HasField("statistics")


@pytest.mark.long
async def test_sessions_are_sampled_without_pg_stat_statements():
    with prepared_postgres() as postgres, postgres.connect() as admin:
        admin.execute(create_functions_sql().replace("'pg_stat_statements'", "'not_installed'"))
        session = postgres.connect(user=MASTER)
        async with sampled(postgres) as samples:
            sleep = partial(session.execute, "select pg_sleep(600)")
            with closing(session), in_background(partial(admin.execute, _END_CLIENTS), sleep):
                (found,) = (await samples.showing({"Timeout:PgSleep": 1})).values()
            assert "has no pg_stat_statements" in (await samples.next_minute()).limitation
    assert samples.texts[found.tokenized_id] == "select pg_sleep(?)"


async def test_a_throttled_backend_has_no_wait_event_and_counts_its_sleep(driver):
    budget = driver.data / "pages.budget"
    budget.write_bytes(struct.pack("=qqq", 100, 0, 0))  # 0.1 CPUs
    assert await driver.run(_THROTTLED) == [True, 5]
    assert struct.unpack("=qqq", budget.read_bytes())[2] > 0


async def test_a_frozen_backend_is_given_up(postgres, admin, monkeypatch):
    async with sampled(postgres) as samples:
        query = "select pid from pg_stat_activity where application_name = 'test'"
        pid = admin.execute(f"{query} order by backend_start desc").fetchone()[0]
        monkeypatch.setattr(sampler, "TIMEOUT_S", 0.02)
        os.kill(pid, signal.SIGSTOP)
        try:
            with pytest.raises(psycopg.OperationalError):
                await asyncio.wait_for(samples.take(), 60)
        finally:
            os.kill(pid, signal.SIGCONT)
