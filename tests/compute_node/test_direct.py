"""Goal: a direct line gives the pages that the agent would give, or leaves them to the agent.

Method: the real shim in a small program, the real page service, and the real ends of storage
nodes over volumes that the test scripts. Each page tells who made it, and as of which LSN.
"""

from __future__ import annotations

import asyncio
import random
import struct
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any, cast

import pytest

from boreal.engine import Account
from boreal.errors import BelowLogStart, CorruptData, StaleEpoch
from boreal.rpc import control_pb2, lanes
from boreal.rpc.direct import DECLINED, DOOR, NOTICE_S, OPENING, REQUEST, SERVED
from boreal.types import PAGE_BYTES, BlockNumber, Epoch, Lsn, RelationFork, VolumeId
from compute_node.pages import direct
from compute_node.pages.direct import Lines
from compute_node.pages.service import PageService
from compute_node.shim.protocol import Run
from compute_node.storage.fleet import Fleet
from storage_node.index.stored_run import StoredRun
from storage_node.pages.direct import MAX_LINES, direct_lines
from storage_node.pages.volume import PageVolumes
from tests.compute_node.shim_driver import Driver
from tests.support.patience import PATIENCE_S
from tests.support.ports import free_ports

HOST, VOLUME, EPOCH = "127.0.0.1", VolumeId("vol-1"), Epoch(3)
NOBODY, AGENT, NODE = 0, 1, 2
REPLAYED = 1000
SCATTERED = [n * 1237 % 5000 for n in range(1, 101)]
_PRELUDE = """
import struct
fd = opened('base/5/20000', os.O_RDONLY)
def pages(blocks):
    found = [bytes.fromhex(pread(fd, 8192, block * 8192)) for block in blocks]
    assert all(page == page[:16] * 512 for page in found)
    return [struct.unpack_from('=IIQ', page) for page in found]
"""


def page_by(maker: int, block: int, lsn: int) -> bytes:
    return struct.pack("=IIQ", maker, block, lsn) * (PAGE_BYTES // 16)


class Lane:
    """What the agent reads from."""

    async def get_pages(
        self,
        relation: RelationFork,
        first: BlockNumber,
        count: int,
        lsn: Lsn,
        *,
        vital: bool = False,
    ) -> list[bytes | None]:
        return [page_by(AGENT, block, lsn) for block in range(first, first + count)]

    async def get_runs(self, runs: Sequence[Run], lsn: Lsn) -> list[list[bytes | None]]:
        return [await self.get_pages(*run, lsn) for run in runs]

    def raise_epoch(self, epoch: Epoch) -> None:
        raise AssertionError("no epoch is refused here")


@dataclass
class Volume:
    """What the nodes read from."""

    asked: list[range] = field(default_factory=list)
    on_read: Callable[[], object] = lambda: None
    held_back: asyncio.Queue[float] = field(default_factory=asyncio.Queue)

    def __iter__(self) -> Iterator[Volume]:
        yield self

    def hold_back(self, for_s: float) -> None:
        self.held_back.put_nowait(for_s)

    def ready(self, volume: str, epoch: Epoch, lsn: Lsn) -> Volume | None:
        return self if (volume, epoch) == (VOLUME, EPOCH) else None

    def page(self, fork: RelationFork, block: int, lsn: Lsn) -> bytes | None:
        return self.stored(fork, range(block, block + 1), lsn, 0).page(0)

    def stored(self, fork: RelationFork, blocks: range, lsn: Lsn, but_for: int) -> StoredRun:
        self.asked.append(blocks)
        self.on_read()
        run = StoredRun(len(blocks))
        for at, block in enumerate(blocks):
            run.put(at, page_by(NODE, block, lsn))
        return run


@dataclass
class Rig:
    driver: Driver
    service: PageService
    volume: Volume
    ports: list[int]
    """Nobody listens at the first."""

    async def run(self, code: str) -> Any:
        return await self.driver.run(_PRELUDE + code)

    async def makers(self, blocks: Sequence[int], lsn: int, before: str = "") -> list[int]:
        """Read them, and see that they are the right ones."""
        found = await self.run(f"{before}\nresult = pages({blocks})")
        assert [page[1:] for page in found] == [[block, lsn] for block in blocks]
        return [page[0] for page in found]

    async def line(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        ends = await asyncio.open_unix_connection(sock=lanes.reach(HOST, self.ports[1], DOOR))
        ends[1].write(OPENING.pack(EPOCH, VOLUME.encode()))
        return ends


@pytest.fixture
async def rig(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Rig]:
    monkeypatch.setattr(direct, "PATIENCE_MS", 1500)  # the machine may be busy
    driver.relation("base/5/20000", 5000)
    ports, volume, fleet = list(free_ports(6)), Volume(), Fleet(VOLUME, EPOCH)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(fleet.close)
        await fleet.set_members(
            control_pb2.StorageNode(
                name=f"sn-{n}",
                addresses=control_pb2.StorageAddresses(log=at, pages=at, page_frames=at),
            )
            for n, at in enumerate(f"{HOST}:{port}" for port in ports)
        )
        for port in ports[1:]:
            await stack.enter_async_context(direct_lines(cast("PageVolumes", volume), HOST, port))
        service = await PageService.start(
            Lane(),
            socket=driver.socket_path,
            account=Account.current(),
            lines=Lines(fleet, spread=1),
        )
        stack.push_async_callback(service.close)
        yield Rig(driver, service, volume, ports)


async def test_a_reader_reads_at_its_replay_lsn_and_is_counted(rig: Rig) -> None:
    makers = await rig.makers(SCATTERED, REPLAYED)
    assert makers[:2] == [AGENT, AGENT]
    assert sum(rig.service.direct.took) == rig.service.direct.pages == makers.count(NODE) > 0


async def test_a_writer_reads_at_the_read_point_as_it_moves(rig: Rig) -> None:
    rig.service.reads.become_writer(Lsn(500))
    assert NODE in await rig.makers(SCATTERED, 500)  # not yet promoted
    rig.service.reads.advance_read_point(Lsn(700))
    assert NODE in await rig.makers(SCATTERED, 700, "become_writer()")


async def test_what_was_cut_is_the_agents_until_the_read_point_shows_it(rig: Rig) -> None:
    rig.service.reads.become_writer(Lsn(500))
    found = await rig.run(f"""
become_writer(); pages({SCATTERED})
libc.ftruncate(opened('base/5/20000'), 0); os.truncate('base/5/20000', 5000 * 8192)
result = pages({SCATTERED})""")
    assert {page[0] for page in found} == {NOBODY}
    rig.service.reads.advance_read_point(Lsn(1999))
    assert await rig.run(f"become_writer(); result = pages({SCATTERED})") == found
    rig.service.reads.advance_read_point(Lsn(2000))
    assert NODE in await rig.makers(SCATTERED, 2000, "become_writer()")


async def test_no_page_is_used_that_was_asked_for_before_an_eviction(rig: Rig) -> None:
    def evict() -> None:
        with rig.service.losses.evicting():
            pass

    rig.volume.on_read = evict
    assert NODE not in await rig.makers(SCATTERED, REPLAYED)
    assert rig.volume.asked


async def test_a_window_that_was_asked_for_ahead_passes_for_no_other(rig: Rig) -> None:
    blocks = [*range(1000), *SCATTERED[:5], *range(3000, 3500), *range(4700, 5000)]
    assert NODE in await rig.makers(blocks, REPLAYED)
    assert 64 in map(len, rig.volume.asked)


@pytest.mark.parametrize(
    "error",
    [StaleEpoch("", promised_epoch=4), BelowLogStart("", start_lsn=9), CorruptData(""), OSError()],
)
async def test_a_node_that_refuses_is_asked_ever_less(rig: Rig, error: Exception) -> None:
    def refuse() -> None:
        raise error

    rig.volume.on_read = refuse
    assert NODE not in await rig.makers(SCATTERED, REPLAYED)
    assert 0 < len(rig.volume.asked) < 8


@pytest.mark.parametrize("said", [b"", SERVED, SERVED + b"x" * 5000])
@pytest.mark.parametrize("dies", [False, True])
async def test_a_node_that_stops_in_an_answer_is_left(rig: Rig, said: bytes, dies: bool) -> None:
    lines: list[Any] = []

    class Stopping(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            lines.append(transport)
            transport.write(said)
            if dies:
                transport.write_eof()
                assert server is not None
                server.close()

    server = await lanes.listen_near(Stopping, HOST, rig.ports[0], DOOR)
    assert server is not None
    async with server:
        assert NODE in await rig.makers(SCATTERED, REPLAYED)
        assert lines
        for line in lines:
            line.abort()


async def test_a_node_answers_any_bytes_or_hangs_up(
    rig: Rig, caplog: pytest.LogCaptureFixture
) -> None:
    chance, verdicts = random.Random(1), set()
    for _ in range(300):
        reader, writer = await rig.line()
        words = chance.choices((0, 1, 2, 64, 65, 2**32 - 1), k=7)
        writer.write(chance.choice((REQUEST.pack(*words), chance.randbytes(chance.randint(1, 99)))))
        verdicts.add(await reader.read(1))
        writer.close()
    assert verdicts - {DECLINED} == {SERVED, b""}
    assert not [each for each in caplog.records if each.exc_info]


async def test_a_line_too_many_takes_the_place_of_the_oldest(rig: Rig) -> None:
    lines = []
    for _ in range(MAX_LINES + 1):
        reader, writer = await rig.line()
        lines.append((reader, writer))
        writer.write(REQUEST.pack(1663, 5, 20000, 0, 7, 1, 9))
        assert await reader.readexactly(1 + PAGE_BYTES) == SERVED + page_by(NODE, 7, 9)
    assert await lines[0][0].read() == b""
    for _, writer in lines:
        writer.close()


async def test_all_near_nodes_hear_that_pages_are_read(rig: Rig) -> None:
    assert rig.service.lines is not None
    async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as tasks:
        telling = tasks.create_task(rig.service.lines.give_notice(rig.service.direct))
        await rig.makers(range(500), REPLAYED)
        assert [await rig.volume.held_back.get() for _ in rig.ports[1:]] == [NOTICE_S] * 5
        telling.cancel()
