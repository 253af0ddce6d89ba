"""Goal: rds.global_db_rpo blocks a PostgreSQL writer's commits, and nothing else.

Method: real agents on six storage nodes under a scripted control plane. The test is the replicator,
and says how far the secondary is.
"""

import asyncio
import signal
from contextlib import aclosing, asynccontextmanager

import psycopg
import pytest

from boreal.errors import BorealError
from boreal.model.regions import RPO_SETTING
from boreal.rpc.edge import open_channel
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from compute_node.replicator.writer_stream import WriterStream
from tests.support.compute_node.agent_kit import VOLUME, cluster, global_view
from tests.support.waiting import TIMEOUT_S, until_async

WAITING = "select count(*) from pg_stat_activity where usename = user and wait_event = 'Extension'"


@asynccontextmanager
async def secondary_follows(agent, xmin=0):
    progress = compute_pb2.SecondaryProgress(region="us-east-1", oldest_xmin=xmin)
    stream = WriterStream(VOLUME, lambda: [progress])

    async def follow():
        async with aclosing(stream.pieces(f"127.0.0.1:{agent.port}")) as pieces:
            async for piece in pieces:
                progress.durable_lsn = piece.durable
                stream.report_soon()

    following = asyncio.create_task(follow())
    try:
        yield
    finally:
        following.cancel()
        (outcome,) = await asyncio.gather(following, return_exceptions=True)
        assert isinstance(outcome, asyncio.CancelledError | BorealError)


@asynccontextmanager
async def two_sessions(agent):
    """They close without a rollback, which would wait behind a blocked commit."""
    sessions = [await agent.connect() for _ in range(2)]
    try:
        yield sessions
    finally:
        for session in sessions:
            await session.close()


async def value(connection, query):
    return (await (await connection.execute(query)).fetchone())[0]


async def becomes(connection, query, wanted):
    async def matches():
        return await value(connection, query) == wanted

    await until_async(matches, f"{wanted!r} from {query}")


async def blocked(made, name):
    await until_async(lambda: made.control.status(name).rpo_blocked, f"{name} to block commits")


async def test_commits_wait_for_a_secondary_and_nothing_else_does():
    async with cluster() as made:
        made.control.global_view = global_view(enforce_rpo=True)
        made.control.settings["max_prepared_transactions"] = "10"
        first = await made.begin("db-1")
        await commits_wait_and_can_be_cancelled(made, first)
        await a_new_writer_serves_reads_and_waits_too(made, first)


async def commits_wait_and_can_be_cancelled(made, writer):
    async with two_sessions(writer) as (watcher, client):
        assert await value(client, f"show {RPO_SETTING}") == "-1"
        await client.execute("create table t (i int)")
        made.control.settings[RPO_SETTING] = "1"
        xmin = int(await value(client, "select pg_current_xact_id()::text"))
        async with secondary_follows(writer, xmin):
            await becomes(client, f"show {RPO_SETTING}", "1")
            async with await writer.connect_as_admin() as admin:  # users do not see the slot
                await becomes(admin, "select xmin::text from pg_replication_slots", str(xmin))
            await client.execute("begin; insert into t values (1); prepare transaction 'p'")
        await client.execute("select pg_logical_emit_message(false, 'missing', 'there')")
        await blocked(made, "db-1")

        for statement in (
            "insert into t values (2)",
            "begin; set local synchronous_commit = off; insert into t values (2); commit",
            "begin; insert into t values (2); prepare transaction 'q'",
            "commit prepared 'p'",
        ):
            waiting = asyncio.create_task(client.execute(statement))
            await becomes(watcher, WAITING, 1)
            await client.cancel_safe()
            with pytest.raises(psycopg.errors.QueryCanceled):
                await waiting
        assert await value(client, "select count(*) from t") == 0

        notices = []
        client.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        waiting = asyncio.create_task(client.execute("commit prepared 'p'"))
        async with open_channel(f"127.0.0.1:{writer.port}") as channel:
            stub = compute_pb2_grpc.ComputeStub(channel)
            await stub.TakeBundle(compute_pb2.TakeBundleRequest(), timeout=TIMEOUT_S)
        await until_async(lambda: bool(notices), "the warning")
        assert notices == ["the commit waits for a secondary region"]
        assert not waiting.done()
        async with secondary_follows(writer):
            await asyncio.wait_for(waiting, TIMEOUT_S)
        assert await value(watcher, "select array_agg(i) from t") == [1]


async def a_new_writer_serves_reads_and_waits_too(made, former):
    async with two_sessions(former) as (watcher, client):
        await client.execute("select pg_logical_emit_message(false, 'missing', 'there')")
        await blocked(made, "db-1")
        writer = await made.join("db-2", 2)
        waiting = asyncio.create_task(client.execute("insert into t values (3)"))
        await becomes(watcher, WAITING, 1)
        made.tell("db-1", "YIELD", 2)
        with pytest.raises(psycopg.OperationalError):
            await waiting
    await made.incarnation_started("db-1", 3)
    made.tell("db-2", "WRITE", 3, former_gone=True)
    await made.state("db-2", "WRITER")
    assert made.control.status("db-2").rpo_blocked
    async with two_sessions(writer) as (watcher, client):
        waiting = asyncio.create_task(client.execute("insert into t values (4)"))
        await becomes(watcher, WAITING, 1)
        made.control.settings[RPO_SETTING] = "-1"
        await asyncio.wait_for(waiting, TIMEOUT_S)
        assert await value(watcher, "select array_agg(i order by i) from t") == [1, 4]
        made.control.settings[RPO_SETTING] = "1"
        await blocked(made, "db-2")
    await asyncio.to_thread(writer.stop, signal.SIGTERM)
    assert "stopping without a final bundle" not in writer.log
    assert "did not stop in time" not in writer.log
