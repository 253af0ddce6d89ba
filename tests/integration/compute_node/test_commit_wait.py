"""Goal: no cancel, termination or setting lets a commit succeed or show before it is durable.

Method: PostgreSQL with Boreal's extension. The test is the agent, which acknowledges WAL only
within `quorum`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, closing
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg
import pytest

from boreal.types import Lsn, Timeline
from compute_node.engines.postgres import extension
from compute_node.engines.postgres.server.replication_client import WalStream
from tests.support.aws_api.data_client import data_client
from tests.support.compute_node.identify_system import identify_system
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S, until_async

_INSERT = "insert into t values (1)"
_LOGIN = {"dbname": "postgres", "autocommit": True}
_PREPARE = f"begin; {_INSERT}; prepare transaction 'p'"
_CANCEL_AT_COMMIT = """
    create temp table late (i int);
    create function pg_temp.cancel() returns trigger language plpgsql as
        'begin return case when not pg_cancel_backend(pg_backend_pid()) then new end; end';
    create constraint trigger cancel after insert on late initially deferred
        for each row execute function pg_temp.cancel();
    insert into late values (1)"""
"""A cancel request that arrives after the transaction's last check for interrupts."""
_COMMITS = {
    "autocommit": (None, _INSERT, 1),
    "commit": (f"begin; {_INSERT}", "commit", 1),
    "cancel-pending": (f"begin; {_INSERT}; {_CANCEL_AT_COMMIT}", "commit", 1),
    "local": ("set synchronous_commit = local", _INSERT, 1),
    "prepare": ("set synchronous_commit = off", _PREPARE, 0),
    "commit-prepared": (_PREPARE, "commit prepared 'p'", 1),
    "rollback-prepared": (_PREPARE, "rollback prepared 'p'", 0),
}
"""What a session has done before, the statement that waits, and the rows that it leaves."""


@pytest.fixture(scope="module")
def running() -> Iterator[StockPostgres]:
    with TemporaryDirectory(prefix="boreal-extension-") as directory:
        Path(directory).chmod(0o755)
        settings = {
            "shared_preload_libraries": str(extension.install(Path(directory))),
            "synchronous_standby_names": "boreal",
            "max_prepared_transactions": "1",
            "log_min_duration_statement": "0",  # logging checks for interrupts after a commit
        }
        # With that variable, the C library overwrites the memory that is freed.
        with stock_postgres(settings, environment={"MALLOC_PERTURB_": "85"}) as server:
            (server.data / "pg_ident.conf").write_text("anyone /. agent\n")
            rules = server.data / "pg_hba.conf"
            rules.write_text(f"local all agent peer map=anyone\n{rules.read_text()}")
            server.run("set synchronous_commit = off", "create role agent login superuser")
            server.run("select pg_reload_conf()")
            server.run("set synchronous_commit = off", "create table t (i int)")
            server.run("checkpoint")  # commits wait once the checkpointer has read the settings
            yield server


@pytest.fixture
async def server(running: StockPostgres) -> AsyncIterator[StockPostgres]:
    yield running
    with running.connect() as session:
        session.execute("set synchronous_commit = off; delete from t")
        if session.execute("select from pg_prepared_xacts").rowcount:
            async with quorum(running):
                await execute(session, "rollback prepared 'p'")


@asynccontextmanager
async def quorum(server: StockPostgres) -> AsyncIterator[None]:
    stream = await WalStream.connect(socket_dir=server.socket_directory, port=5432, user="postgres")
    await stream.ensure_slot("boreal")
    start = (await identify_system(stream)).flushed

    def acknowledge(at: Lsn, data: bytes = b"") -> None:
        stream.send_status(Lsn(at + len(data)), Lsn(at + len(data)))

    acknowledge(start)
    streaming = asyncio.create_task(
        stream.stream(slot="boreal", start=start, timeline=Timeline(1), on_wal=acknowledge)
    )
    try:
        await until_async(lambda: value(server, "select count(*) from pg_stat_replication") == 1)
        yield
    finally:
        streaming.cancel()
        await asyncio.gather(streaming, return_exceptions=True)
        await stream.close()
        await until_async(lambda: value(server, "select count(*) from pg_stat_replication") == 0)


def execute(session: psycopg.Connection, statement: str) -> asyncio.Task:
    running = asyncio.to_thread(session.execute, statement)
    return asyncio.create_task(asyncio.wait_for(running, TIMEOUT_S))


def value(server: StockPostgres, query: str):
    with server.connect() as session:
        return session.execute(query).fetchone()[0]


async def interrupted(
    server: StockPostgres, session: psycopg.Connection, statement: str, function: str
) -> BaseException | None:
    """Interrupt a statement's wait with a function, let the quorum return, and return its error."""
    pid, notices = session.info.backend_pid, []
    # An earlier test's backend may wait too, for the drop of its temporary table.
    waits = f"select count(*) from pg_stat_activity where wait_event = 'SyncRep' and pid = {pid}"
    session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    commit = execute(session, statement)
    try:
        await until_async(lambda: commit.done() or value(server, waits) == 1)
        assert value(server, f"select {function}({pid})")
        assert value(server, "select count(*) from t") == 0
        assert value(server, waits) == 1
    finally:
        async with quorum(server):
            await asyncio.wait({commit})
    assert not [each for each in notices if "synchronous replication" in each]
    return commit.exception()


@pytest.mark.parametrize("function", ["pg_cancel_backend", "pg_terminate_backend"])
@pytest.mark.parametrize("kind", _COMMITS)
async def test_an_interrupted_commit_waits_for_the_quorum(server, kind, function):
    before, statement, rows = _COMMITS[kind]
    with closing(server.connect()) as session:
        if before:
            async with quorum(server):
                await execute(session, before)
        level = session.execute("show synchronous_commit").fetchone()
        error = await interrupted(server, session, statement, function)
        assert value(server, "select count(*) from t") == rows
        if function == "pg_cancel_backend":
            assert error is None
            assert session.execute("show synchronous_commit").fetchone() == level
        else:
            with pytest.raises(psycopg.OperationalError):
                session.execute("select")


def fill_memory(session: psycopg.Connection, first: int, rest: int) -> None:
    """Overwrite what the login has freed with 14, which is PostgreSQL's number for "peer"."""
    for number, size in enumerate([first, *[rest] * 6]):
        session.execute(f"prepare p{number} as select '{{{','.join(['14'] * size)}}}'::int[]")


async def test_no_data_of_a_session_makes_it_the_agents(server):
    waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep' and pid = any(%s)"
    with ExitStack() as stack:
        sessions = []
        for sizes in product((1, 6000, 12000, 24000), (150, 300, 700)):
            sessions.append(stack.enter_context(closing(server.connect())))
            fill_memory(sessions[-1], *sizes)
        pids = [each.info.backend_pid for each in sessions]
        watcher = stack.enter_context(server.connect())
        for session in sessions:
            session.pgconn.send_query(_INSERT.encode())
        await until_async(lambda: watcher.execute(waiting, (pids,)).fetchone() == (len(pids),))
        watcher.execute("select pg_cancel_backend(pid) from unnest(%s::int[]) pid", (pids,))
        async with quorum(server):
            await until_async(lambda: value(server, "select count(*) from t") == len(pids))
        notices = []
        for session in sessions:
            session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
            assert session.pgconn.get_result().command_status == b"INSERT 0 1"
        assert notices == []


async def test_the_agent_can_give_up_a_commit_whatever_its_session_has_done(server):
    with closing(psycopg.connect(host=str(server.socket_directory), user="agent", **_LOGIN)) as own:
        fill_memory(own, 32000, 700)
        waits = f"select wait_event from pg_stat_activity where pid = {own.info.backend_pid}"
        commit = execute(own, _INSERT)
        try:
            await until_async(lambda: value(server, waits) == "SyncRep")
            own.cancel_safe()
            assert (await commit).rowcount == 1
        finally:
            async with quorum(server):  # it would end a commit that still waits
                await execute(own, "select")


async def test_a_commit_that_the_data_api_cancels_at_its_timeout_waits_too(server):
    async with data_client(server, statement_s=1) as client:
        code, _ = await client.refusal(_INSERT)
    assert code == "StatementTimeoutException"
    assert value(server, "select count(*) from t") == 0
    assert value(server, "select count(*) from pg_stat_activity where wait_event = 'SyncRep'") == 1
    async with quorum(server):
        await until_async(lambda: value(server, "select count(*) from t") == 1)


async def test_a_cancel_ends_a_procedure_after_its_commit(server):
    with closing(server.connect()) as session:
        procedure = f"do $$ begin loop {_INSERT}; commit; end loop; end $$"
        error = await interrupted(server, session, procedure, "pg_cancel_backend")
    assert isinstance(error, psycopg.errors.QueryCanceled)
    assert value(server, "select count(*) from t") == 1


async def test_a_session_can_be_cancelled_after_a_commit_and_after_a_failed_one(server):
    with closing(server.connect()) as session:
        async with quorum(server):
            await execute(session, _INSERT)
        session.execute("set statement_timeout = '100ms'")
        with pytest.raises(psycopg.errors.QueryCanceled):
            await execute(session, "select pg_sleep(600)")
        session.execute("reset statement_timeout")
        with pytest.raises(psycopg.errors.UndefinedObject):
            session.execute("commit prepared 'unknown'")
        with pytest.raises(psycopg.errors.QueryCanceled):
            await execute(session, "select pg_cancel_backend(pg_backend_pid()), pg_sleep(600)")
