"""Goal: no page is used that lacks a WAL record which redo skipped, wherever it was prefetched, and
the other prefetched pages stay in use.

Method: `shim_driver` and `direct_rig`, whose pages show the LSN that they were read at. The program
skips records between its reads.
"""

from __future__ import annotations

import struct
from collections.abc import AsyncIterator

import pytest

from boreal.system.accounts import Account
from boreal.types import PAGE_BYTES, BlockNumber, Fork, Lsn, PageKey, RelationFork
from compute_node.engines.postgres.pages.shared_prefetch_cache import SharedPrefetchCache
from tests.support.compute_node.direct_rig import (
    AGENT,
    NODE,
    REPLAYED,
    SCATTERED,
    Rig,
    page_by,
    running_rig,
)
from tests.support.compute_node.shim_driver import Driver, agent, page_of

SKIPPED = 1500
CATALOG = RelationFork(1663, 5, 100, Fork.MAIN)
"""Its pages always come through the agent."""


@pytest.fixture
async def rig(driver: Driver) -> AsyncIterator[Rig]:
    async with running_rig(driver, tcp=False) as made:
        driver.relation("base/5/100", 5000)
        yield made


def lsns(found: list[list[int]]) -> dict[int, int]:
    return {block: lsn for _, block, lsn in found}


@pytest.mark.parametrize("relation", [20000, 100], ids=["direct", "agent"])
async def test_a_scan_refetches_only_the_changed_pages(rig: Rig, relation: int) -> None:
    """The window ends with block 254. The next one is in flight, or in the agent's buffer."""
    changed = (210, 255, 300)
    found = await rig.run(f"""
fd = opened('base/5/{relation}', os.O_RDONLY); pages(range(200))
skip({relation}, {changed}, {SKIPPED})
result = pages(range(200, 319))""")
    assert lsns(found) == {n: SKIPPED if n in changed else REPLAYED for n in range(200, 319)}


async def test_hinted_pages_are_checked(rig: Rig) -> None:
    """The first hints go to the agent, the later ones into a batch of the direct connection."""
    hinted = [n * 311 % 5000 for n in range(1, 9)]
    by_agent, batched = await rig.run(f"""
hint([4000, 4500]); skip(20000, [4500], {SKIPPED})
result = [pages([4000, 4500])]; replay({SKIPPED})
pages({SCATTERED[:10]}); hint({hinted}); pages({hinted[:1]})
skip(20000, [{hinted[2]}], {SKIPPED + 8})
result.append(pages({hinted[1:4]}))""")
    assert lsns(by_agent) == {4000: REPLAYED, 4500: SKIPPED}
    assert batched == [
        [NODE, hinted[1], SKIPPED],
        [AGENT, hinted[2], SKIPPED + 8],
        [NODE, hinted[3], SKIPPED],
    ]


async def test_a_direct_read_asks_for_no_newer_lsn_than_it_needs(rig: Rig) -> None:
    """The first one noted the record being replayed, which ends 40 bytes past the replay LSN."""
    found = await rig.run(f"""
pages({SCATTERED[:10]})
replay(3000); result = pages([4000])
skip(20000, [3000], 3500); replay(4000); result += pages([3000])
libc.unlink(b'base/5/100'); replay(5000); result += pages([2000])""")
    assert found == [[NODE, 4000, REPLAYED + 40], [NODE, 3000, 3500], [NODE, 2000, 5000]]


async def test_the_shared_cache_is_checked_also_where_it_has_zeros(rig: Rig) -> None:
    cache = SharedPrefetchCache(
        rig.driver.socket_path, Account.current(), rig.service.invalidations
    )
    cached = {0: page_by(NODE, 0, 900), 1: page_by(NODE, 1, 900), 2: None}
    pages = {PageKey(CATALOG, BlockNumber(block)): page for block, page in cached.items()}
    cache.write(5, 0, Lsn(900), pages)
    cache.publish(5)
    found = await rig.run("""
fd = opened('base/5/100', os.O_RDONLY); skip(100, [0], 900); skip(100, [1, 2], 908)
result = pages(range(3))""")
    assert found == [[NODE, 0, 900], [AGENT, 1, REPLAYED], [AGENT, 2, REPLAYED]]


async def test_a_page_from_before_the_promotion_is_checked_after_it(rig: Rig) -> None:
    """The agent takes over while the node answers a reader's request."""
    reads = rig.service.reads
    rig.volume.on_read = lambda: reads.read_point or reads.become_writer(Lsn(1600))
    found = await rig.run(f"""
block = 0
while pages([block])[0][0] != {NODE}:
    block += 1
skip(20000, [block + 2], {SKIPPED}); become_writer()
result = pages([block + 1, block + 2])""")
    assert [lsn for *_, lsn in found] == [REPLAYED, 1600]


async def test_only_a_page_with_a_buffer_is_stored_and_cache_reuse_learns_of_it(
    driver: Driver,
) -> None:
    path = driver.relation("base/5/100", 2)
    writes = driver.socket_path.with_suffix(".writes")
    writes.write_bytes(bytes(40))
    async with agent(driver.socket_path):
        found = await driver.run(f"""
fd = opened('base/5/100'); skip(100, [1], {SKIPPED})
result = [pread(fd, 8192, 0, shared=False), pread(fd, 8192, 8192)]""")
    assert found == [page_of(0).hex(), page_of(1).hex()]
    assert path.read_bytes() == bytes(PAGE_BYTES) + page_of(1)
    assert struct.unpack_from("=QQ", writes.read_bytes()) == (0, SKIPPED)
