"""A switchover waits for no query. It keeps unlogged tables, as a stop and a crash do.

Two real compute nodes on six real storage nodes (`agent_kit`). The reader's queries may block
replay forever, so its promotion proves that they were cancelled.
"""

from __future__ import annotations

import asyncio
import signal
from contextlib import AsyncExitStack

import psycopg
import pytest

from tests.support.compute_node.agent_kit import AgentProcess, Cluster, Connection, cluster

_PATIENT = ("--setting", "max_standby_streaming_delay=-1")
_ENDED = (psycopg.errors.QueryCanceled, psycopg.errors.SerializationFailure)
"""By us; by PostgreSQL, once it is told to wait for nobody."""
_SCHEMA = (
    "create table first as select 1 as i",
    "create table second as select 1 as i",
    "create unlogged table u (id serial primary key, at point, filler text)",
    "create index on u using gist (at)",
    "create unlogged table never_used (id int primary key)",
)
_FILL = (
    (
        "insert into u (at, filler) select point(g, g), repeat(md5(g::text), 10) "
        "from generate_series(1, 3000) g"
    ),
    (
        "insert into u (at, filler) select point(0, 0), string_agg(md5(g::text), '') "
        "from generate_series(1, 2000) g"
    ),  # too long for a page: TOAST
)
_CONTENT = (
    "select count(*), max(length(filler)), sum(hashtext(filler)) from u",
    "set enable_seqscan = off",
    "select filler from u where id = 77",
    "select count(*) from u where at <@ box '((100, 100), (199, 199))'",
)


async def content(agent: AgentProcess) -> list[tuple[object, ...]]:
    """What its unlogged table answers, by the heap, TOAST and both indexes."""
    found: list[tuple[object, ...]] = []
    async with await agent.connect() as connection:
        for question in _CONTENT:
            answer = await connection.execute(question)
            found += await answer.fetchall() if answer.description else []
    return found


async def run(agent: AgentProcess, *statements: str) -> None:
    async with await agent.connect() as connection:
        for statement in statements:
            await connection.execute(statement.encode())


@pytest.mark.long
async def test_what_a_change_of_writers_waits_for_and_keeps() -> None:
    async with cluster() as made:
        former = await made.begin("db-1")
        await run(former, *_SCHEMA, *_FILL)
        reader = await made.join("db-2", 2, *_PATIENT)
        before = await content(former)
        assert before[0][0] == 3001
        await no_query_holds_up_a_planned_failover(made, former, reader)
        assert await content(reader) == before
        await run(reader, "insert into u (at) values (point(150, 150))")
        changed = await content(reader)
        assert changed != before
        await a_clean_stop_and_start(made, reader)
        assert await content(reader) == changed
        await an_unplanned_end(made, reader)
        assert await content(reader) == changed
        await run(reader, *_FILL)


async def no_query_holds_up_a_planned_failover(
    made: Cluster, writer: AgentProcess, target: AgentProcess
) -> None:
    async with AsyncExitStack() as stack:

        async def report(source: str) -> tuple[Connection, asyncio.Task[object]]:
            session: Connection = await target.connect()
            stack.push_async_callback(session.close)
            query = f"select pg_sleep(1000) {source}".encode()
            return session, asyncio.create_task(session.execute(query))

        reports = [await report("from first"), await report("from second"), await report("")]
        async with await target.connect() as session:
            at_work = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
            while await (await session.execute(at_work)).fetchone() != (3,):
                await asyncio.sleep(0.01)
        for table in ("first", "second"):
            await run(writer, f"alter table {table} add column j int")
        incarnations = made.incarnations(writer.name)
        made.tell(writer.name, "YIELD", 2)
        await made.incarnation_started(writer.name, incarnations + 1)
        made.tell(target.name, "WRITE", 3, former_gone=True)
        await made.state(target.name, "WRITER")
        for session, asked in reports[:2]:
            with pytest.raises(_ENDED):
                await asked
            await session.execute("insert into first values (2, 2)")
        session, asked = reports[2]
        assert not asked.done()
        await session.cancel_safe()
        with pytest.raises(psycopg.errors.QueryCanceled):
            await asked


async def a_clean_stop_and_start(made: Cluster, writer: AgentProcess) -> None:
    await asyncio.to_thread(writer.stop, signal.SIGTERM)
    incarnations = made.incarnations(writer.name)  # it may have told of another before it went
    writer.start()
    await made.incarnation_started(writer.name, incarnations + 1)
    made.tell(writer.name, "WRITE", 4, former_gone=True)
    await made.state(writer.name, "WRITER")


async def an_unplanned_end(made: Cluster, writer: AgentProcess) -> None:
    incarnations = made.incarnations(writer.name)
    writer.postmaster.kill()
    await made.incarnation_started(writer.name, incarnations + 1)
    made.tell(writer.name, "WRITE", 5, former_gone=True)
    await made.state(writer.name, "WRITER")
