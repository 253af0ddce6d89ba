"""Eviction from files in use is invisible to PostgreSQL.

Goal: only pages that storage can restore are evicted, and concurrent reads and writes stay correct.
Method: selection and hole punching on plain files; waiting for transactions on stock PostgreSQL; a
reader under the shim with concurrent scans. tests/e2e/postgres/test_cache_size.py covers a writer.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import struct
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest

from boreal.accounts import Account
from boreal.errors import NotNow
from boreal.types import PAGE_BYTES, Lsn
from compute_node.engines.postgres import shim
from compute_node.engines.postgres.pages import cache
from compute_node.engines.postgres.pages.cache import (
    BoundedCache,
    RelationFiles,
    sync_reader,
    sync_writer,
)
from compute_node.engines.postgres.pages.invalidations import InvalidationCounter
from compute_node.storage.client import IndexState
from compute_node.storage.volume_client import ANY_END
from tests.support.compute_node.shimmed import Original, ShimmedPostgres, shimmed_postgres
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S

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
    return files.punch(files.choose(wanted_bytes))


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
    chosen = files.choose(1 << 40)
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
    chosen = files.choose(1 << 40)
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
    assert files.choose(1 << 40)


async def test_a_round_shrinks_to_the_bound_and_not_further(pgdata: Path) -> None:
    make(pgdata, "base/5/20001", 2048)
    invalidations = InvalidationCounter(pgdata / "pages", Account.current())
    bounded = BoundedCache(RelationFiles(pgdata), invalidations, 8 * MB)
    settled = 0

    async def sync_storage() -> None:
        nonlocal settled
        settled += 1

    assert not await bounded.shrink(sync_storage, lambda: False)  # e.g. it is being promoted
    assert bounded.evicted_bytes == 0
    while await bounded.shrink(sync_storage, lambda: True):
        pass
    assert 7 * MB <= RelationFiles(pgdata).local_bytes() <= 8 * MB
    count, rounds = invalidations.count(), settled
    assert count % 2 == 0
    assert not await bounded.shrink(sync_storage, lambda: True)
    assert (invalidations.count(), settled) == (count, rounds)
    invalidations.close()


# --- waiting until all is in the WAL --------------------------------------------------------------


@pytest.fixture(scope="module")
def stock() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run(
            "CREATE TABLE items (id int)", "INSERT INTO items SELECT generate_series(1, 9000)"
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


async def sync_storage(server: StockPostgres, storage: Indexed) -> Lsn:
    pages = ReadPoint()
    connection = await psycopg.AsyncConnection.connect(
        host=str(server.socket_directory),
        port=5432,
        user="postgres",
        dbname="postgres",
        autocommit=True,
    )
    async with connection:
        await sync_writer(connection, storage, pages)  # type: ignore[arg-type]
    return pages.lsn


@pytest.mark.parametrize(
    ("statement", "is_waited_for"),
    [
        ("INSERT INTO items VALUES (0)", True),
        ("LOCK TABLE items IN SHARE UPDATE EXCLUSIVE MODE", True),  # what a vacuum holds
        ("SELECT * FROM items FOR UPDATE", True),
        ("SELECT sum(id) FROM items", False),
        ("SELECT 1", False),
    ],
)
async def test_only_writing_transactions_are_waited_for(
    stock: StockPostgres, statement: str, is_waited_for: bool
) -> None:
    before = stock.run("SELECT pg_current_wal_insert_lsn() - '0/0'")[0][0]
    with stock.connect() as session:
        session.execute("BEGIN")
        session.execute(statement.encode())
        settling = asyncio.create_task(sync_storage(stock, Indexed()))
        done, _ = await asyncio.wait([settling], timeout=1.0 if is_waited_for else TIMEOUT_S)
        assert bool(done) is not is_waited_for
        session.execute("COMMIT")
    assert await asyncio.wait_for(settling, TIMEOUT_S) >= before


async def test_a_prepared_transaction_is_not_waited_for(stock: StockPostgres) -> None:
    stock.run("BEGIN", "INSERT INTO items VALUES (0)", "PREPARE TRANSACTION 'one'")
    await asyncio.wait_for(sync_storage(stock, Indexed()), TIMEOUT_S)
    stock.run("ROLLBACK PREPARED 'one'")


async def test_the_read_point_waits_for_storage_nodes(
    stock: StockPostgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_durable = cache.make_durable

    async def shorten_the_next_wait(connection: cache.Connection) -> Lsn:
        # Not earlier: the wait for transactions has the same timeout, and runs a query.
        monkeypatch.setattr(cache, "_SYNC_TIMEOUT_S", 0.3)
        return await make_durable(connection)

    monkeypatch.setattr(cache, "make_durable", shorten_the_next_wait)
    with pytest.raises(NotNow, match="indexed"):
        await sync_storage(stock, Indexed(nodes=2))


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
                    await bounded.shrink(lambda: sync_reader(connection), lambda: True)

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
