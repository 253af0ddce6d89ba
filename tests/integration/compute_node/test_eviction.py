"""Eviction from files in use is invisible to PostgreSQL.

Goal: only pages that storage can restore are evicted, and concurrent reads and writes stay correct.
Method: selection and hole punching on plain files; open transactions on stock PostgreSQL; a
reader under the shim with concurrent scans. tests/e2e/postgres/test_cache_size.py covers a writer.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import struct
import tempfile
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest

from boreal.errors import NotNow
from boreal.system.accounts import Account
from boreal.types import PAGE_BYTES, Lsn
from compute_node.engines.postgres import shim
from compute_node.engines.postgres.pages import cache
from compute_node.engines.postgres.pages.cache import (
    BoundedCache,
    RelationFiles,
    sync_reader,
    sync_writer,
)
from compute_node.engines.postgres.pages.eviction_horizon import (
    EvictionHorizon,
    OpenTransactions,
    newest_lsns,
)
from compute_node.engines.postgres.pages.invalidations import InvalidationCounter
from compute_node.shipping import read_point
from compute_node.storage.client import IndexState
from compute_node.storage.volume_client import ANY_END
from tests.support.compute_node.shimmed import Original, ShimmedPostgres, shimmed_postgres
from tests.support.stock_postgres import StockPostgres, stock_postgres

MB = 1024 * 1024


# --- plain files ----------------------------------------------------------------------------------


@pytest.fixture
def pgdata() -> Iterator[Path]:
    # Not tmp_path, which may be of a file system without holes.
    with tempfile.TemporaryDirectory(prefix="boreal-cache-", dir="/var/tmp") as folder:
        for directory in ("base/5", "global"):
            (Path(folder) / directory).mkdir(parents=True)
        yield Path(folder)


def make(pgdata: Path, name: str, pages: int) -> Path:
    path = pgdata / name
    path.write_bytes(os.urandom(PAGE_BYTES * pages))
    return path


def blocks_here(path: Path) -> list[int]:
    content = path.read_bytes()
    pages = [content[at : at + PAGE_BYTES] for at in range(0, len(content), PAGE_BYTES)]
    return [block for block, page in enumerate(pages) if any(page)]


def evict(files: RelationFiles, wanted_bytes: int = 1 << 40) -> int:
    return files.punch(files.choose(wanted_bytes, EvictionHorizon()))


def test_only_what_storage_brings_back_is_evicted(pgdata: Path) -> None:
    kept = [
        make(pgdata, name, 3)
        for name in (
            *("global/20001", "base/5/1259", "base/5/20001_vm", "base/5/20001_fsm"),
            *("base/5/20002", "base/5/20002_init", "base/5/20002.1", "base/5/t3_20003"),
            *("base/5/20004_init", "base/5/pg_filenode.map"),
        )
    ]
    kept.append(make(pgdata, "base/5/20005", 1))  # may be a sequence
    gone = [make(pgdata, name, 3) for name in ("base/5/20001", "base/5/20006")]
    gone.append(make(pgdata, "base/5/20006.1", 1))
    before = {path: path.read_bytes() for path in kept}
    assert evict(RelationFiles(pgdata)) == 7 * PAGE_BYTES
    assert {path: path.read_bytes() for path in kept} == before
    assert [blocks_here(path) for path in gone] == [[], [], []]
    assert gone[0].stat().st_size == 3 * PAGE_BYTES
    assert gone[0].stat().st_blocks == 0


def test_what_changed_since_it_was_chosen_stays(pgdata: Path) -> None:
    path = make(pgdata, "base/5/20001", 64)
    other = make(pgdata, "base/5/20002", 16)
    unlogged = make(pgdata, "base/5/20003", 16)
    dropped = make(pgdata, "base/5/20004", 16)
    files = RelationFiles(pgdata)
    chosen = files.choose(1 << 40, EvictionHorizon())
    with path.open("r+b") as file:
        file.seek(20 * PAGE_BYTES + 77)
        file.write(b"x")
    fresh = other.with_name("fresh")
    fresh.write_bytes(other.read_bytes())
    fresh.replace(other)  # another file of the same content
    make(pgdata, "base/5/20003_init", 1)
    dropped.unlink()
    assert files.punch(chosen) == 48 * PAGE_BYTES
    assert blocks_here(path) == list(range(16, 32))
    assert len(blocks_here(unlogged)) == 16


def test_what_is_being_written_stays(pgdata: Path) -> None:
    path = make(pgdata, "base/5/20001", 64)
    files = RelationFiles(pgdata)
    chosen = files.choose(1 << 40, EvictionHorizon())
    with path.open("r+b") as file:
        writing = struct.pack("@hhqqi4x", fcntl.F_WRLCK, 0, 40 * PAGE_BYTES, PAGE_BYTES, 0)
        fcntl.fcntl(file, 37, writing)  # F_OFD_SETLK
        assert files.punch(chosen) == 48 * PAGE_BYTES
    assert blocks_here(path) == list(range(32, 48))


def test_the_hand_goes_round_all_files(pgdata: Path) -> None:
    paths = [make(pgdata, f"base/5/{20001 + n}", 64) for n in range(4)]
    files = RelationFiles(pgdata)
    assert files.local_bytes() >= 256 * PAGE_BYTES
    for _ in range(8):
        assert evict(files, 32 * PAGE_BYTES) == 32 * PAGE_BYTES
    assert [blocks_here(path) for path in paths] == [[]] * 4
    make(pgdata, "base/5/20001", 64)
    assert evict(files, 32 * PAGE_BYTES) == 32 * PAGE_BYTES
    assert files.choose(1 << 40, EvictionHorizon())


@dataclass
class Reader:
    connection: cache.Connection | None = None
    stays: bool = True

    async def horizon(self):
        return EvictionHorizon()

    async def sync_storage(self):
        if self.connection:
            await sync_reader(self.connection)
        return self.stays


async def test_a_round_shrinks_to_the_bound_and_not_further(pgdata: Path) -> None:
    make(pgdata, "base/5/20001", 2048)
    invalidations = InvalidationCounter(pgdata / "pages", Account.current())
    bounded = BoundedCache(RelationFiles(pgdata), invalidations, 8 * MB)
    await bounded.shrink(Reader(stays=False))  # e.g. it is being promoted
    assert bounded.evicted_bytes == 0
    await bounded.shrink(Reader())
    assert 7 * MB <= RelationFiles(pgdata).local_bytes() <= 8 * MB
    count = invalidations.count()
    assert count % 2 == 0
    await bounded.shrink(Reader())
    assert (invalidations.count(), bounded.is_over) == (count, False)
    invalidations.close()


@pytest.mark.parametrize(("name", "lags"), [("20001", True), ("1259", False)])
async def test_backpressure_lasts_only_while_eviction_can_catch_up(pgdata, name, lags):
    make(pgdata, f"base/5/{name}", 3000)
    with closing(InvalidationCounter(pgdata / "pages", Account.current())) as invalidations:
        bounded = BoundedCache(RelationFiles(pgdata), invalidations, 4 * MB)
        await bounded.shrink(Reader())
        assert invalidations.growth_limit == (1 if lags else None)
        await bounded.shrink(Reader())
        limit = invalidations.growth_limit
        assert 16 * MB <= limit <= 17 * MB if lags else limit is None


# --- waiting until all is in the WAL --------------------------------------------------------------


@pytest.fixture(scope="module")
def stock() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run(
            "CREATE TABLE items (id int UNIQUE) WITH (autovacuum_enabled = off)",
            "INSERT INTO items SELECT generate_series(1, 9000)",
        )
        yield server


@dataclass(slots=True)
class Indexed:
    """A fleet of which as many nodes have indexed everything."""

    nodes: int = 3
    with_pages = range(6)

    async def index_states(self) -> dict[str, IndexState]:
        everything = IndexState(indexed=Lsn(2**60), scl=Lsn(2**60), failure="")
        return {f"sn-{number}": everything for number in range(self.nodes)}


@dataclass(slots=True)
class ReadPoint:
    lsn: Lsn = ANY_END

    def advance_read_point(self, lsn: Lsn) -> None:
        self.lsn = lsn


@pytest.fixture
async def connection(stock):
    options = {"port": 5432, "user": "postgres", "dbname": "postgres", "autocommit": True}
    host = str(stock.socket_directory)
    async with await psycopg.AsyncConnection.connect(host=host, **options) as opened:
        yield opened


def held_pages(stock, horizon, relation):
    ((path,),) = stock.run("CHECKPOINT", f"SELECT pg_relation_filepath('{relation}')")
    content, database = (stock.data / path).read_bytes(), int(path.split("/")[1])
    pages = (content[at : at + PAGE_BYTES] for at in range(0, len(content), PAGE_BYTES))
    return sum(not horizon.allows(database, newest_lsns(page)) for page in pages)


@pytest.mark.parametrize(
    ("statement", "heap_pages", "index_pages"),
    [
        ("DELETE FROM items WHERE id = 1", 2, 1),
        ("SAVEPOINT one; SELECT FROM items WHERE id = 2 FOR UPDATE", 2, 1),
        ("LOCK TABLE items IN SHARE UPDATE EXCLUSIVE MODE", 0, 1),  # what a vacuum holds
        ("SELECT sum(id) FROM items", 0, 0),
    ],
)
async def test_an_open_transaction_holds_only_the_pages_that_changed_since_it_began(
    stock, connection, statement, heap_pages, index_pages
):
    transactions = OpenTransactions(Lsn(0))
    await transactions.sample(connection)
    with stock.connect() as session:
        session.execute(f"BEGIN; {statement}".encode())
        stock.run("INSERT INTO items VALUES (NULL)")
        await transactions.sample(connection)
        horizon = await transactions.sample(connection)
        assert held_pages(stock, horizon, "items") == heap_pages
        assert held_pages(stock, horizon, "items_id_key") == index_pages
        session.execute("PREPARE TRANSACTION 'one'")
    assert held_pages(stock, await transactions.sample(connection), "items") == 0
    stock.run("ROLLBACK PREPARED 'one'")


async def test_what_is_written_before_it_is_logged_stays(stock, connection):
    transactions, hole = OpenTransactions(Lsn(1 << 60)), newest_lsns(bytes(PAGE_BYTES))
    with stock.connect() as session:
        session.execute("BEGIN; LOCK TABLE items IN SHARE MODE")  # what an index build holds
        horizon = await transactions.sample(connection)
    for lsn in (0, 1):
        page = struct.pack("=II8xH", 0, lsn, PAGE_BYTES - 16).ljust(PAGE_BYTES, b"\0")
        assert not horizon.allows(5, newest_lsns(page))
    assert horizon.allows(5, hole)
    assert not horizon.allows(20001, hole)  # a database that is being copied


async def test_the_read_point_waits_for_storage_nodes(stock, connection, monkeypatch):
    ((before,),) = stock.run("SELECT pg_current_wal_flush_lsn() - '0/0'")
    await sync_writer(connection, Indexed(), pages := ReadPoint(Lsn(0)))
    assert pages.lsn >= before
    monkeypatch.setattr(read_point, "_INDEXING_S", 0.1)
    with pytest.raises(NotNow, match="indexed"):
        await sync_writer(connection, Indexed(nodes=2), pages)


# --- under PostgreSQL -----------------------------------------------------------------------------


@pytest.fixture(scope="module")
def original() -> Iterator[Original]:
    with stock_postgres() as server:
        server.run(
            "CREATE TABLE wide (id int PRIMARY KEY, filler text)",
            "INSERT INTO wide SELECT g, repeat(md5(g::text), 30) FROM generate_series(1, 12000) g",
            "CREATE INDEX wide_md5 ON wide (md5(filler))",
            "VACUUM (FREEZE) wide",
        )
        server.stop()
        yield Original(engine=server.engine, home=server.data.parent, data=server.data)


async def checksum(server: ShimmedPostgres, first: int) -> tuple[object, ...]:
    (row,) = await server.run(
        "SET enable_seqscan = off; SET enable_bitmapscan = off",
        f"SELECT count(*), sum(hashtext(w::text)) FROM wide w WHERE id >= {first}",
    )
    return row


async def test_readers_notice_nothing_while_all_is_evicted_again_and_again(
    original: Original,
) -> None:
    library = shim.install(original.home / "shim")
    async with shimmed_postgres(original, library, "evicted", cache_limited=True) as server:
        assert server.pages is not None
        bounded = BoundedCache(RelationFiles(server.data), server.pages.invalidations, 1)
        right = {first: await checksum(server, first) for first in (1, 4000, 8000)}
        assert right[1][0] == 12000
        reading = True

        async def evict_on() -> None:
            async with await server.connect() as connection:
                while reading:
                    await bounded.shrink(Reader(connection))

        async def scan(first: int) -> None:
            scans = 0
            while scans < 4 or bounded.evicted_bytes < 20 * MB:
                scans += 1
                assert await checksum(server, first) == right[first]
                rows = await server.run("SELECT count(*), sum(hashtext(w::text)) FROM wide w")
                assert rows == [right[1]]

        evicting = asyncio.create_task(evict_on())
        try:
            await asyncio.gather(scan(1), scan(4000), scan(8000), scan(1))
        finally:
            reading = False
            await evicting
        assert server.pages.counters.failures == 0
