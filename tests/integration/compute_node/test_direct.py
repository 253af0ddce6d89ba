"""Goal: a direct read returns the same pages as the agent, or falls back to the agent.

Method: `direct_rig`, by Unix socket and by TCP.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from typing import Any

import pytest

from boreal.errors import BelowLogStart, CorruptData, StaleEpoch
from boreal.rpc import framed_streams
from boreal.rpc.direct import DECLINED, MAX_LISTED, REQUEST, SERVED, SOCKET_SUFFIX
from boreal.types import PAGE_BYTES, Lsn
from storage_node.pages.direct import MAX_CONNECTIONS
from tests.support.compute_node.direct_rig import (
    AGENT,
    HOST,
    NOBODY,
    NODE,
    REPLAYED,
    SCATTERED,
    Rig,
    page_by,
    running_rig,
)
from tests.support.compute_node.shim_driver import Driver

unix_only = pytest.mark.parametrize("rig", ["unix"], indirect=True)


@pytest.fixture(params=["unix", "tcp"])
async def rig(driver: Driver, request: pytest.FixtureRequest) -> AsyncIterator[Rig]:
    async with running_rig(driver, tcp=request.param == "tcp") as made:
        yield made


async def test_a_reader_reads_at_its_replay_lsn_and_is_counted(rig: Rig) -> None:
    sources = await rig.sources(SCATTERED, REPLAYED)
    assert sources[:2] == [AGENT, AGENT]
    assert sum(rig.service.direct.took) == rig.service.direct.pages == sources.count(NODE) > 0


async def test_a_writer_reads_at_the_read_point_as_it_moves(rig: Rig) -> None:
    rig.service.reads.become_writer(Lsn(500))
    assert NODE in await rig.sources(SCATTERED, 500)  # not yet promoted
    rig.service.reads.advance_read_point(Lsn(700))
    assert NODE in await rig.sources(SCATTERED, 700, "become_writer()")


async def test_a_truncated_relation_is_read_by_the_agent_until_the_read_point_shows_it(
    rig: Rig,
) -> None:
    rig.service.reads.become_writer(Lsn(500))
    found = await rig.run(f"""
become_writer(); pages({SCATTERED})
libc.ftruncate(opened('base/5/20000'), 0); os.truncate('base/5/20000', 5000 * 8192)
result = pages({SCATTERED})""")
    assert {page[0] for page in found} == {NOBODY}
    rig.service.reads.advance_read_point(Lsn(1999))
    assert await rig.run(f"become_writer(); result = pages({SCATTERED})") == found
    rig.service.reads.advance_read_point(Lsn(2000))
    assert NODE in await rig.sources(SCATTERED, 2000, "become_writer()")


async def test_no_page_is_used_that_was_requested_before_an_eviction(rig: Rig) -> None:
    def evict() -> None:
        with rig.service.invalidations.evicting():
            pass

    rig.volume.on_read = evict
    assert NODE not in await rig.sources(SCATTERED, REPLAYED)
    assert rig.volume.asked


async def test_a_window_that_was_prefetched_is_taken_for_no_other(rig: Rig) -> None:
    blocks = [*range(1000), *SCATTERED[:5], *range(3000, 3500), *range(4700, 5000)]
    assert NODE in await rig.sources(blocks, REPLAYED)
    assert 64 in map(len, rig.volume.asked)


_HINTED = [n * 311 % 5000 for n in range(1, 81)]
_WITH_A_LINE = f"pages({SCATTERED}); hint({_HINTED})"


async def test_hinted_pages_come_together(rig: Rig) -> None:
    assert set(await rig.sources(_HINTED, REPLAYED, _WITH_A_LINE)) == {NODE}
    batches = [list(blocks) for blocks in rig.volume.asked[-3:]]
    assert batches == [_HINTED[at : at + MAX_LISTED] for at in range(0, 80, MAX_LISTED)]


async def test_hints_that_were_passed_over_are_not_fetched(rig: Rig) -> None:
    await rig.sources(_HINTED[70:], REPLAYED, _WITH_A_LINE)
    assert list(rig.volume.asked[-1]) == _HINTED[70:]


async def test_a_page_that_came_with_another_is_invalid_after_a_truncation(rig: Rig) -> None:
    rig.service.reads.become_writer(Lsn(500))
    found = await rig.run(f"""
become_writer(); {_WITH_A_LINE}; pages({_HINTED[:1]})
libc.ftruncate(opened('base/5/20000'), 0); os.truncate('base/5/20000', 5000 * 8192)
result = pages({_HINTED})""")
    assert list(rig.volume.asked[-1]) == _HINTED[:MAX_LISTED]
    assert {page[0] for page in found} == {NOBODY}


async def test_hints_go_to_the_agent_if_the_node_declines(rig: Rig) -> None:
    def decline_lists() -> None:
        if isinstance(rig.volume.asked[-1], tuple):
            raise CorruptData("")

    rig.volume.on_read = decline_lists
    assert (await rig.sources(_HINTED[:3], REPLAYED, _WITH_A_LINE)) == [AGENT] * 3
    assert rig.service.counters.ahead >= 2


@pytest.mark.parametrize(
    "error",
    [StaleEpoch("", promised_epoch=4), BelowLogStart("", start_lsn=9), CorruptData(""), OSError()],
)
async def test_a_node_that_refuses_is_backed_off(rig: Rig, error: Exception) -> None:
    def refuse() -> None:
        raise error

    rig.volume.on_read = refuse
    assert NODE not in await rig.sources(SCATTERED, REPLAYED)
    assert 0 < len(rig.volume.asked) < 8


@unix_only
@pytest.mark.parametrize("said", [b"", SERVED, SERVED + b"x" * 5000])
@pytest.mark.parametrize("dies", [False, True])
async def test_a_node_that_stops_in_an_answer_is_left(rig: Rig, said: bytes, dies: bool) -> None:
    connections: list[Any] = []

    class Stopping(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            connections.append(transport)
            transport.write(said)
            if dies:
                transport.write_eof()
                assert server is not None
                server.close()

    server = await framed_streams.listen_unix(Stopping, HOST, rig.ports[0], SOCKET_SUFFIX)
    assert server is not None
    async with server:
        assert NODE in await rig.sources(SCATTERED, REPLAYED)
        assert connections
        for connection in connections:
            connection.abort()


@unix_only
async def test_a_node_hangs_up_once_its_copy_is_deleted(rig: Rig) -> None:
    reader, writer = await rig.connection()
    request = REQUEST.pack(1663, 5, 20000, 0, 0, 1, REPLAYED)
    writer.write(request)
    assert (await reader.readexactly(1 + PAGE_BYTES)).startswith(SERVED)
    rig.volume.deleted = True
    writer.write(request)
    assert await reader.read(1) == b""
    writer.close()


@unix_only
async def test_a_node_answers_any_bytes_or_hangs_up(
    rig: Rig, caplog: pytest.LogCaptureFixture
) -> None:
    chance, verdicts = random.Random(1), set()
    for _ in range(300):
        reader, writer = await rig.connection()
        words = chance.choices((0, 1, 2, 64, 65, 2**32 - 1), k=7)
        request = REQUEST.pack(*words) + chance.randbytes(chance.choice((0, 0, 3, 4, 252)))
        writer.write(chance.choice((request, chance.randbytes(chance.randint(1, 99)))))
        verdicts.add(await reader.read(1))
        writer.close()
    assert verdicts - {DECLINED} == {SERVED, b""}
    assert not [each for each in caplog.records if each.exc_info]


@unix_only
async def test_a_connection_over_the_limit_replaces_the_oldest(rig: Rig) -> None:
    connections = []
    for _ in range(MAX_CONNECTIONS + 1):
        reader, writer = await rig.connection()
        connections.append((reader, writer))
        writer.write(REQUEST.pack(1663, 5, 20000, 0, 7, 1, 9))
        assert await reader.readexactly(1 + PAGE_BYTES) == SERVED + page_by(NODE, 7, 9)
    assert await connections[0][0].read() == b""
    for _, writer in connections:
        writer.close()
