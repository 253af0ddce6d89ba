"""The verify worker finishes even if databases are dropped meanwhile.

Runs the real process on a stock PostgreSQL and six fake storage nodes that hold its pages.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from boreal.errors import ProcessFailed, Unreachable
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.types import PAGE_BYTES, Epoch, Fork, NodeName, RelationFork, VolumeId
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server.admin_session import open_raw_session
from compute_node.engines.postgres.server.pgdata import relation_files
from compute_node.engines.postgres.server.server import Connection
from compute_node.engines.postgres.verify.job import PostgresVerifyJob
from compute_node.engines.postgres.verify.targets import catalog_targets
from compute_node.verify.run import run_worker
from tests.support.fake_storage import FakeStorageNode, running
from tests.support.stock_postgres import StockPostgres, stock_postgres


@pytest.fixture(scope="module")
def postgres() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run(
            "create role boreal_admin superuser login",
            "create table t as select i from generate_series(1, 1000) i",
            "vacuum t",
            "checkpoint",
        )
        yield server


def pages_of(data: Path) -> dict[RelationFork, list[bytes]]:
    pages = {}
    for file in relation_files(data):
        if file.fork.fork is not Fork.FSM:
            content = (data / file.path).read_bytes()
            blocks = range(0, len(content), PAGE_BYTES)
            pages[file.fork] = [content[at : at + PAGE_BYTES] for at in blocks]
    return pages


def wanted(
    postgres: StockPostgres, members: list[control_pb2.StorageNode], *names: str
) -> PostgresVerifyJob:
    return PostgresVerifyJob(
        pgdata=postgres.data,
        socket_dir=postgres.socket_directory,
        identity=None,
        volume=VolumeId("vol-1"),
        epoch=Epoch(1),
        names=tuple(map(NodeName, names)),
        members=tuple(members),
    )


async def test_everything_is_compared_in_another_process(postgres: StockPostgres) -> None:
    nodes = [FakeStorageNode(f"sn-{number}") for number in range(1, 7)]
    pages = pages_of(postgres.data)
    (path,) = postgres.run("select pg_relation_filepath('t')")[0]
    fork = RelationFork(1663, int(path.split("/")[1]), int(path.split("/")[2]), Fork.MAIN)
    for node in nodes:
        node.pages = dict(pages)
    nodes[1].pages[fork] = [*pages[fork][:-1], pages[fork][0]]
    async with running(*nodes) as members:
        events = [event async for event in run_worker(wanted(postgres, members))]
    differing = [event.difference for event in events if event.HasField("difference")]
    assert [(each.node, each.relation) for each in differing] == [("sn-2", "public.t")]
    summary = events[-1].summary
    assert (summary.differences, summary.not_compared) == (1, 0)
    assert summary.pages == sum(map(len, pages.values()))


async def first_event(request: PostgresVerifyJob) -> compute_pb2.VerifyEvent:
    async with aclosing(run_worker(request)) as events:
        return await anext(events)


async def test_what_ends_it_is_raised_here(postgres: StockPostgres, tmp_path: Path) -> None:
    with pytest.raises(Unreachable, match="sn-9 is not a node with pages"):
        await first_event(wanted(postgres, [], "sn-9"))
    with pytest.raises(ProcessFailed, match="PostgreSQL does not run"):
        await first_event(replace(wanted(postgres, []), pgdata=tmp_path))


# --- databases that come and go -------------------------------------------------------------------


class Sessions:
    """Sessions as the process has them; `before` is run before the one to the database it names."""

    def __init__(self, postgres: StockPostgres, before: dict[str, str]) -> None:
        self._postgres = postgres
        self._before = before

    @asynccontextmanager
    async def connect(self, database: bytes) -> AsyncIterator[Connection]:
        if statement := self._before.pop(database.decode(), None):
            with self._postgres.connect() as other:
                other.execute(statement.encode())
        async with await open_raw_session(
            host=self._postgres.socket_directory, port=5432, application="test", database=database
        ) as connection:
            yield connection


async def test_a_database_dropped_meanwhile_is_passed_over(postgres: StockPostgres) -> None:
    postgres.run("create database short_lived", "create database kept")
    sessions = Sessions(postgres, {"short_lived": "drop database short_lived"})
    targets, silent = await catalog_targets(sessions.connect, postgres.data)
    assert {target.database for target in targets} == {DATABASE, "kept", "template1"}
    assert silent == {}


async def test_a_database_that_cannot_be_asked_is_told(postgres: StockPostgres) -> None:
    postgres.run("create database renamed")
    sessions = Sessions(postgres, {"renamed": "alter database renamed rename to otherwise"})
    targets, silent = await catalog_targets(sessions.connect, postgres.data)
    assert "renamed" not in {target.database for target in targets}
    assert list(silent) == ["renamed"]
