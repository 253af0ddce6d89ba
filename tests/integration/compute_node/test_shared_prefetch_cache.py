"""The shared prefetch cache.

Goal: a cached page is read without a request, by any process and repeatedly; an absent or
invalidated one is requested. Method: `shim_driver`, and cache files written by the agent's code.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from boreal.system.accounts import Account
from boreal.types import PAGE_BYTES, BlockNumber, Fork, Lsn, PageKey, RelationFork
from compute_node.engines.postgres.pages.invalidations import CACHE_SLOTS, InvalidationCounter
from compute_node.engines.postgres.pages.shared_prefetch_cache import SharedPrefetchCache
from tests.support.compute_node.shim_driver import Driver, agent, page_of

_READ = """
fd = opened('base/{database}/100', os.O_RDWR)
result = [pread(fd, 8192, block * 8192)[:16] for block in {blocks}]
"""


@pytest.fixture
def invalidations(driver: Driver) -> Iterator[InvalidationCounter]:
    invalidations = InvalidationCounter(driver.socket_path, Account.current())
    yield invalidations
    invalidations.close()


def begin(page: bytes) -> str:
    """As the small program tells it."""
    return page[:8].hex()


def cached(block: int) -> bytes:
    return b"shelf%03d" % block * (PAGE_BYTES // 8)


def publish(
    driver: Driver, invalidations: InvalidationCounter, database: int, *blocks: int
) -> None:
    """Some of relation 100, between pages of others; block 7 is one of zeros."""
    cache = SharedPrefetchCache(driver.socket_path, Account.current(), invalidations)
    pages: dict[PageKey, bytes | None] = {}
    for relation in (101, 100, 99, 70_000):
        for fork in (Fork.MAIN, Fork.VM):
            for block in blocks:
                key = PageKey(RelationFork(1663, database, relation, fork), BlockNumber(block))
                wanted = relation == 100 and fork is Fork.MAIN
                pages[key] = (None if block == 7 else cached(block)) if wanted else b"x" * 8192
    cache.write(database, invalidations.count(), Lsn(1000), pages)
    cache.publish(database)


def read(database: int, blocks: list[int]) -> str:
    return _READ.format(database=database, blocks=blocks)


async def test_a_cached_page_is_not_requested(
    driver: Driver, invalidations: InvalidationCounter
) -> None:
    path = driver.relation("base/5/100", 20)
    publish(driver, invalidations, 5, 0, 3, 7, 12)
    async with agent(driver.socket_path) as requests:
        found = await driver.run(read(5, [3, 0, 7, 12]))
        assert found == [begin(cached(3)), begin(cached(0)), begin(bytes(8)), begin(cached(12))]
        assert requests == []
        stored = path.read_bytes()
        assert stored[3 * PAGE_BYTES : 4 * PAGE_BYTES] == cached(3)
        assert await driver.run(read(5, [5])) == [begin(page_of(5))]
        assert [request.key.block for request in requests] == [5]


async def test_after_an_invalidation_the_cache_is_not_used(
    driver: Driver, invalidations: InvalidationCounter
) -> None:
    driver.relation("base/5/100", 20)
    publish(driver, invalidations, 5, 0, 1, 2)
    async with agent(driver.socket_path) as requests:
        assert await driver.run(read(5, [0])) == [begin(cached(0))]
        with invalidations.evicting():
            pass
        assert await driver.run(read(5, [1])) == [begin(page_of(1))]
        publish(driver, invalidations, 5, 2)
        assert await driver.run(read(5, [2])) == [begin(cached(2))]
    assert [request.key.block for request in requests] == [1]


async def test_a_newer_file_replaces_the_old(
    driver: Driver, invalidations: InvalidationCounter
) -> None:
    other = 5 + CACHE_SLOTS
    for database in (5, 6, other):
        (driver.data / "base" / str(database)).mkdir(exist_ok=True)
        driver.relation(f"base/{database}/100", 4)
    publish(driver, invalidations, 5, 0, 1)
    async with agent(driver.socket_path) as requests:
        assert await driver.run(read(6, [0])) == [begin(page_of(0))]
        assert len(requests) == 1
        publish(driver, invalidations, other, 0)
        assert await driver.run(read(other, [0])) == [begin(cached(0))]
        assert await driver.run(read(5, [1])) == [begin(page_of(1))]
    assert len(requests) == 2


def test_what_a_predecessor_left_is_gone_and_invalid(
    driver: Driver, invalidations: InvalidationCounter
) -> None:
    publish(driver, invalidations, 5, 0)
    before = invalidations.count()
    again = InvalidationCounter(driver.socket_path, Account.current())
    SharedPrefetchCache(driver.socket_path, Account.current(), again)
    assert again.count() > before
    assert not list(driver.socket_path.parent.glob("*.shelf-*"))
    again.close()
