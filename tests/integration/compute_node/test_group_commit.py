"""Goal: the walsender sends concurrent commits in groups, and leaves no WAL unsent.

Method: PostgreSQL with Boreal's extension. The test is the agent, and decides what is durable.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from boreal.concurrency.tasks import TaskGroup
from boreal.types import Lsn, Timeline
from compute_node.engines.postgres import extension
from compute_node.engines.postgres.server.replication_client import WalStream
from tests.support.compute_node.identify_system import identify_system
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S, until_async

SESSIONS = 16
MAX_IN_FLIGHT_S = 0.05
"""MAX_IN_FLIGHT_US, group_commit.c."""
LEVELS = ("on", "remote_write", "remote_apply")


class Rig:
    """The agent's end of the WAL stream, and sessions that commit without blocking the test."""

    def __init__(self, server: StockPostgres, stream: WalStream, stack: ExitStack) -> None:
        self.stream = stream
        self.observer = stack.enter_context(server.connect())
        self.sessions = [server.connect() for _ in range(SESSIONS)]
        for number, session in enumerate(self.sessions):
            stack.callback(session.close)
            session.execute(f"set synchronous_commit = {LEVELS[number % len(LEVELS)]}")
        self.ends: list[Lsn] = []
        self.acknowledges = False

    def on_wal(self, start: Lsn, data: bytes) -> None:
        self.ends.append(Lsn(start + len(data)))
        if self.acknowledges:
            asyncio.get_running_loop().call_later(0.002, lambda: self.acknowledge(self.ends[-1]))

    def acknowledge(self, end: Lsn) -> None:
        self.stream.send_status(end, end)

    def value(self, query: str):
        return self.observer.execute(query).fetchone()[0]

    def waiting(self) -> int:
        return self.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'")

    async def commit_in_turn(self) -> None:
        """Leave every session waiting for its commit, each with a WAL flush of its own."""
        async with asyncio.timeout(TIMEOUT_S):
            for number, session in enumerate(self.sessions, 1):
                session.pgconn.send_query(b"insert into t values (0)")
                while self.waiting() < number:
                    await asyncio.sleep(0)
                await asyncio.sleep(0)


@pytest.fixture
def server() -> Iterator[StockPostgres]:
    with TemporaryDirectory(prefix="boreal-extension-") as directory:
        Path(directory).chmod(0o755)
        settings = {
            "shared_preload_libraries": str(extension.install(Path(directory))),
            "synchronous_standby_names": "boreal",
            "synchronous_commit": "off",
        }
        with stock_postgres(settings) as running:
            running.run("create table t (i int)")
            running.run("checkpoint")  # commits wait once the checkpointer has read the settings
            yield running


@pytest.fixture
async def rig(server: StockPostgres) -> AsyncIterator[Rig]:
    stream = await WalStream.connect(socket_dir=server.socket_directory, port=5432, user="postgres")
    await stream.ensure_slot("boreal")
    start = (await identify_system(stream)).flushed
    with ExitStack() as stack:
        rig = Rig(server, stream, stack)
        rig.acknowledge(start)
        streaming = asyncio.create_task(
            stream.stream(slot="boreal", start=start, timeline=Timeline(1), on_wal=rig.on_wal)
        )
        await until_async(lambda: rig.value("select state = 'streaming' from pg_stat_replication"))
        yield rig
        streaming.cancel()
        await asyncio.gather(streaming, return_exceptions=True)
        await stream.close()


async def test_commits_behind_a_group_in_flight_share_a_message(rig: Rig) -> None:
    began = time.monotonic()
    await rig.commit_in_turn()
    flushed = rig.value("select pg_current_wal_flush_lsn() - '0/0'")
    await until_async(lambda: max(rig.ends, default=0) >= flushed, "all WAL, without any reply")
    # A commit may be sent before it is counted as waiting, so the first three can go alone.
    assert len(rig.ends) <= 4 + (time.monotonic() - began) / MAX_IN_FLIGHT_S
    assert rig.waiting() == SESSIONS
    rig.acknowledge(rig.ends[-1])
    await until_async(lambda: rig.waiting() == 0)


async def test_a_group_that_does_not_fill_is_sent(rig: Rig) -> None:
    rig.acknowledges = True
    unfinished, *others = rig.sessions
    unfinished.execute("begin; insert into t values (0)")
    chance, rows = random.Random(1), 0
    insert = "insert into t select generate_series(1, %s::int)"
    async with asyncio.timeout(TIMEOUT_S):
        for _ in range(40):
            sizes = chance.choices((1, 5000), weights=(20, 1), k=chance.randint(1, 6))
            rows += sum(sizes)
            async with TaskGroup() as group:
                for session, size in zip(others, sizes, strict=False):
                    group.create_task(asyncio.to_thread(session.execute, insert, (size,)))
    assert rig.value("select count(*) from t") == rows


async def test_a_shutdown_sends_the_wal_that_waits(server: StockPostgres, rig: Rig) -> None:
    await rig.commit_in_turn()
    flushed = rig.value("select pg_current_wal_flush_lsn() - '0/0'")
    rig.observer.close()
    rig.acknowledges = True
    await asyncio.to_thread(server.stop)
    assert rig.ends[-1] > flushed
