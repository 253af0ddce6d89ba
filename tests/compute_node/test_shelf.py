"""Pages laid out for every PostgreSQL process.

Goal: a page on the shelf of its database is read without asking, whoever reads it and however
often; one that is not there, or was fetched before a loss, is asked for. Method: a small program
that looks like PostgreSQL to the shim, and a shelf written by the agent's own code.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from boreal.engines.postgres.binaries import Account
from boreal.types import PAGE_BYTES, BlockNumber, Fork, PageKey, RelationFork
from compute_node.engines.postgres.pages.invalidations import SHELVES, InvalidationCounter
from compute_node.engines.postgres.pages.shared_prefetch_cache import Shelves
from tests.compute_node.shim_driver import Driver, agent, page_of

_READ = """
fd = opened('base/{database}/100', os.O_RDWR)
result = [pread(fd, 8192, block * 8192)[:16] for block in {blocks}]
"""


@pytest.fixture
def losses(driver: Driver) -> Iterator[InvalidationCounter]:
    losses = InvalidationCounter(driver.socket_path, Account.current())
    yield losses
    losses.close()


def begin(page: bytes) -> str:
    """As the small program tells it."""
    return page[:8].hex()


def shelved(block: int) -> bytes:
    return b"shelf%03d" % block * (PAGE_BYTES // 8)


def lay_out(driver: Driver, losses: InvalidationCounter, database: int, *blocks: int) -> None:
    """Some of relation 100, between pages of others; block 7 is one of zeros."""
    shelves = Shelves(driver.socket_path, Account.current(), losses)
    pages: dict[PageKey, bytes | None] = {}
    for relation in (101, 100, 99, 70_000):
        for fork in (Fork.MAIN, Fork.VM):
            for block in blocks:
                key = PageKey(RelationFork(1663, database, relation, fork), BlockNumber(block))
                wanted = relation == 100 and fork is Fork.MAIN
                pages[key] = (None if block == 7 else shelved(block)) if wanted else b"x" * 8192
    shelves.write(database, losses.count(), pages)
    shelves.show(database)


def read(database: int, blocks: list[int]) -> str:
    return _READ.format(database=database, blocks=blocks)


async def test_what_is_on_the_shelf_is_not_asked_for(
    driver: Driver, losses: InvalidationCounter
) -> None:
    path = driver.relation("base/5/100", 20)
    lay_out(driver, losses, 5, 0, 3, 7, 12)
    async with agent(driver.socket_path) as requests:
        found = await driver.run(read(5, [3, 0, 7, 12]))
        assert found == [begin(shelved(3)), begin(shelved(0)), begin(bytes(8)), begin(shelved(12))]
        assert requests == []
        stored = path.read_bytes()
        assert stored[3 * PAGE_BYTES : 4 * PAGE_BYTES] == shelved(3)
        assert await driver.run(read(5, [5])) == [begin(page_of(5))]
        assert [request.key.block for request in requests] == [5]


async def test_after_a_loss_the_shelf_is_not_used(
    driver: Driver, losses: InvalidationCounter
) -> None:
    driver.relation("base/5/100", 20)
    lay_out(driver, losses, 5, 0, 1, 2)
    async with agent(driver.socket_path) as requests:
        assert await driver.run(read(5, [0])) == [begin(shelved(0))]
        with losses.evicting():
            pass
        assert await driver.run(read(5, [1])) == [begin(page_of(1))]
        lay_out(driver, losses, 5, 2)
        assert await driver.run(read(5, [2])) == [begin(shelved(2))]
    assert [request.key.block for request in requests] == [1]


async def test_a_newer_shelf_takes_its_place(driver: Driver, losses: InvalidationCounter) -> None:
    other = 5 + SHELVES
    for database in (5, 6, other):
        (driver.data / "base" / str(database)).mkdir(exist_ok=True)
        driver.relation(f"base/{database}/100", 4)
    lay_out(driver, losses, 5, 0, 1)
    async with agent(driver.socket_path) as requests:
        assert await driver.run(read(6, [0])) == [begin(page_of(0))]
        assert len(requests) == 1
        lay_out(driver, losses, other, 0)
        assert await driver.run(read(other, [0])) == [begin(shelved(0))]
        assert await driver.run(read(5, [1])) == [begin(page_of(1))]
    assert len(requests) == 2


def test_what_a_predecessor_left_is_gone_and_void(
    driver: Driver, losses: InvalidationCounter
) -> None:
    lay_out(driver, losses, 5, 0)
    before = losses.count()
    again = InvalidationCounter(driver.socket_path, Account.current())
    Shelves(driver.socket_path, Account.current(), again)
    assert again.count() > before
    assert not list(driver.socket_path.parent.glob("*.shelf-*"))
    again.close()
