"""Role changes lose no commit, and an old incarnation neither serves nor writes.

Covers promotion, demotion after a newer epoch, and stepping down. Agents are real processes on six
real storage nodes, under a scripted control plane (`agent_kit`).
"""

from __future__ import annotations

import asyncio
import signal
import time
from contextlib import suppress

import psutil
import psycopg
import pytest

from boreal.local.process_tree import exists
from tests.support.compute_node.agent_kit import AgentProcess, Cluster, Connection, cluster
from tests.support.waiting import until_async


async def rows(connection: Connection) -> list[int]:
    cursor = await connection.execute("select i from t order by i")
    return [row[0] for row in await cursor.fetchall()]


async def ended(connection: Connection) -> None:
    """Use a session until it is ended by the other side."""
    with suppress(psycopg.OperationalError):
        while True:
            await connection.execute("select 1")


async def two_instances(made: Cluster) -> tuple[AgentProcess, AgentProcess]:
    """db-1 writes, db-2 reads, and has the one row of `t`."""
    writer = await made.begin("db-1")
    async with await writer.connect() as connection:
        await connection.execute("create table t (i int)")
        await connection.execute("insert into t values (1)")
    reader = await made.join("db-2", 2)
    async with await reader.connect() as connection:
        assert await rows(connection) == [1]
    return writer, reader


@pytest.mark.long  # in short: tests/e2e/availability/test_failover.py
async def test_the_roles_change_without_help_and_without_loss() -> None:
    async with cluster() as made:
        first, second = await two_instances(made)
        await a_superseded_writer_comes_back_by_itself(made, first, second)
        await a_writer_steps_down(made, second, first)
        await one_that_was_superseded_before_it_wrote_starts_over(made, second)


async def a_superseded_writer_comes_back_by_itself(
    made: Cluster, former: AgentProcess, reader: AgentProcess
) -> None:
    async with await reader.connect() as session, await former.connect() as lost:
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            await session.execute("insert into t values (2)")
        made.tell(reader.name, "WRITE", 3)
        made.tell(former.name, "READ", 3)
        await made.state(reader.name, "WRITER")
        await session.execute("insert into t values (2)")  # the session lived through it
        with pytest.raises(psycopg.OperationalError):
            await lost.execute("select 1")
    await made.incarnation_started(former.name, 3)
    made.tell(former.name, "READ", 3)
    await made.serves(former.name)
    async with await former.connect() as session:
        assert await rows(session) == [1, 2]
    status = made.control.status(former.name)
    assert status.replay_lsn >= status.vdl > 0
    assert not status.links


async def a_writer_steps_down(made: Cluster, writer: AgentProcess, target: AgentProcess) -> None:
    incarnations = made.incarnations(writer.name)
    async with await writer.connect() as busy, await writer.connect() as idle:
        await busy.set_autocommit(False)
        await busy.execute("insert into t values (3)")
        made.tell(writer.name, "YIELD", 3)
        await made.state(writer.name, "YIELDING")
        await busy.execute("insert into t values (4)")
        await busy.commit()
        await ended(busy)
        await ended(idle)
    await made.incarnation_started(writer.name, incarnations + 1)
    made.tell(target.name, "WRITE", 4, former_gone=True)
    await made.state(target.name, "WRITER")
    async with await target.connect() as session:
        assert await rows(session) == [1, 2, 3, 4]


async def one_that_was_superseded_before_it_wrote_starts_over(
    made: Cluster, reader: AgentProcess
) -> None:
    made.tell(reader.name, "READ", 4)
    await made.serves(reader.name)
    incarnations = made.incarnations(reader.name)
    made.tell(reader.name, "READ", 4, start_over=True)
    await made.incarnation_started(reader.name, incarnations + 1)
    made.tell(reader.name, "READ", 4, start_over=True)
    await made.incarnation_started(reader.name, incarnations + 2)  # it had not begun to restore


async def test_a_deposed_or_frozen_instance_serves_no_client() -> None:
    async with cluster() as made:
        first, second = await two_instances(made)
        await a_frozen_writer_serves_nobody_once_another_acknowledges(made, first, second)
        await a_new_incarnation_proves_that_nothing_of_the_former_runs(made, second)
        await a_frozen_postgres_is_no_secret(made, second)


async def a_frozen_writer_serves_nobody_once_another_acknowledges(
    made: Cluster, former: AgentProcess, reader: AgentProcess
) -> None:
    async with await former.connect() as session:
        assert await rows(session) == [1]
        former.send(signal.SIGSTOP)  # its agent; its PostgreSQL goes on
        lease_ns = former.lease
        assert lease_ns > time.monotonic_ns()
        made.tell(reader.name, "WRITE", 3)
        await made.state(reader.name, "WRITER")
        async with await reader.connect() as connection:
            await connection.execute("insert into t values (2)")
        assert time.monotonic_ns() > lease_ns
        stale = asyncio.create_task(rows(session))
        done, _ = await asyncio.wait({stale}, timeout=1.0)
        assert not done, "a deposed writer answered"
        former.send(signal.SIGCONT)
        with pytest.raises(psycopg.OperationalError):
            await stale
    await made.incarnation_started(former.name, 3)


async def a_new_incarnation_proves_that_nothing_of_the_former_runs(
    made: Cluster, writer: AgentProcess
) -> None:
    incarnations = made.incarnations(writer.name)
    async with await writer.connect() as session:
        backend = psutil.Process(session.info.backend_pid)
        # It does not mind that its postmaster is gone before it next waits for something.
        working = asyncio.create_task(
            session.execute("select count(*) from generate_series(1, 1000000000)")
        )
        await until_async(lambda: backend.cpu_times().user > 0.05, "the query to be at work")
        writer.postmaster.kill()
        await made.incarnation_started(writer.name, incarnations + 1)
        # Killed it is; the kernel may be about to take it down.
        await until_async(lambda: not exists(backend), "the backend to be gone")
        with pytest.raises(psycopg.OperationalError):
            await working
    made.tell(writer.name, "WRITE", 4, former_gone=True)
    await made.state(writer.name, "WRITER")
    postmaster = writer.postmaster
    writer.stop()
    writer.start()
    await made.incarnation_started(writer.name, incarnations + 2)
    await until_async(lambda: not exists(postmaster), "the postmaster to be gone")
    made.tell(writer.name, "WRITE", 5, former_gone=True)
    await made.state(writer.name, "WRITER")


async def a_frozen_postgres_is_no_secret(made: Cluster, writer: AgentProcess) -> None:
    incarnations = made.incarnations(writer.name)
    writer.postmaster.suspend()  # first, or it may reap a child that was just listed
    for process in writer.postmaster.children():
        process.suspend()
    await made.incarnation_started(writer.name, incarnations + 1)
