"""The agent's page service.

Goal: a reader gets pages at its replay LSN, and a writer at the read point unless it truncated
them; failures are answered with FAILED and affect no other connection. Method: the protocol on the
real socket, over a recording source.
"""

from __future__ import annotations

import asyncio
import os
import stat
import struct
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BorealError, Internal, NotMaterializable, StaleEpoch
from boreal.system.accounts import Account
from boreal.types import PAGE_BYTES, BlockNumber, Epoch, Fork, Lsn, PageKey, RelationFork
from compute_node.engines.postgres.pages.prefetch import MAX_FETCH
from compute_node.engines.postgres.pages.service import AHEAD_PAGES, PageService
from compute_node.engines.postgres.pages.storage_reads import MAX_IN_FLIGHT, Truncations
from compute_node.engines.postgres.shim.protocol import MAX_WINDOW, Operation, Outcome, ShimRequest
from compute_node.storage.volume_client import Run
from tests.support.waiting import TIMEOUT_S, until_async

HEAP = RelationFork(1663, 5, 16384, Fork.MAIN)
OTHER = RelationFork(1664, 0, 1262, Fork.VM)
FIRST = Epoch(1)
MAGIC = 0x32534742
PAGE = b"p" * PAGE_BYTES


@dataclass(slots=True)
class Source:
    """Gives PAGE for every block below 100."""

    asked: list[tuple[PageKey, Lsn]] = field(default_factory=list)
    counts: list[int] = field(default_factory=list)
    vital: list[PageKey] = field(default_factory=list)
    failure: BaseException | None = None
    epoch: Epoch = FIRST
    promised: Epoch = FIRST
    hanging: asyncio.Event | None = None
    fail_below: int = 0
    bad_block: int = -1
    most_at_once: int = 0
    _at_once: int = 0

    async def get_runs(self, runs: Sequence[Run], lsn: Lsn) -> list[list[bytes | None]]:
        return [await self.get_pages(*run, lsn) for run in runs]

    async def get_pages(
        self,
        relation: RelationFork,
        first: BlockNumber,
        count: int,
        lsn: Lsn,
        *,
        vital: bool = False,
    ) -> list[bytes | None]:
        self.asked.append((PageKey(relation, first), lsn))
        self.counts.append(count)
        if vital:
            self.vital.append(PageKey(relation, first))
        if self.epoch < self.promised:
            raise StaleEpoch("stale", promised_epoch=self.promised)
        if self.failure is not None:
            raise self.failure
        if self.hanging is not None:
            self._at_once += 1
            self.most_at_once = max(self.most_at_once, self._at_once)
            try:
                await self.hanging.wait()
            finally:
                self._at_once -= 1
        if lsn < self.fail_below or self.bad_block in range(first, first + count):
            raise NotMaterializable("no such version")
        return [PAGE if block < 100 else None for block in range(first, first + count)]

    def raise_epoch(self, epoch: Epoch) -> None:
        self.epoch = max(self.epoch, epoch)


@pytest.fixture
def path() -> Iterator[Path]:
    # Not tmp_path: a unix socket's path must be short.
    with tempfile.TemporaryDirectory(prefix="boreal-pages-") as folder:
        yield Path(folder) / "pages"


@asynccontextmanager
async def serving(
    path: Path, source: Source, on_fenced: Callable[[StaleEpoch], None] | None = None
) -> AsyncIterator[PageService]:
    service = await PageService.start(
        source, socket=path, account=Account.current(), on_fenced=on_fenced
    )
    try:
        yield service
    finally:
        await service.close()


class Backend:
    """A PostgreSQL process as the service sees it."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def connect(cls, path: Path) -> Backend:
        return cls(*await asyncio.open_unix_connection(path))

    async def ask(
        self,
        block: int = 0,
        *,
        lsn: int = 1000,
        in_recovery: bool = True,
        cut: bool = False,
        relation: RelationFork = HEAP,
        window: int = 1,
    ) -> str:
        """What came: a letter for each page, P or 0 for zeros; or the outcome's name."""
        operation = Operation.TRUNCATE if cut else Operation.GET_PAGES
        self.send(
            operation, block, lsn=lsn, in_recovery=in_recovery, relation=relation, window=window
        )
        return await self.answer()

    def send(
        self,
        operation: Operation,
        block: int,
        *,
        lsn: int = 1000,
        in_recovery: bool = True,
        relation: RelationFork = HEAP,
        window: int = 1,
        invalidations: int = 0,
    ) -> None:
        key = PageKey(relation, BlockNumber(block))
        request = ShimRequest(operation, key, in_recovery, Lsn(lsn), window, invalidations)
        self.writer.write(request.pack())

    async def answer(self) -> str:
        magic, outcome, count, present = struct.unpack("=IHHQ8x", await self.reader.readexactly(24))
        assert magic == MAGIC
        if outcome != Outcome.PAGES:
            assert (count, present) == (0, 0)
            return Outcome(outcome).name
        assert present < 1 << count
        there = [bool(present >> position & 1) for position in range(count)]
        size = sum(there) * PAGE_BYTES
        assert await self.reader.readexactly(size) == b"p" * size
        return "".join("P" if one else "0" for one in there)

    async def is_dropped(self) -> bool:
        try:
            return await self.reader.read(1) == b""
        except ConnectionError:
            return True
        finally:
            self.writer.close()

    def close(self) -> None:
        self.writer.close()


# --- readers and writers --------------------------------------------------------------------------


async def test_a_reader_is_served_at_its_replay_lsn(path: Path) -> None:
    source = Source()
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        assert await backend.ask(7, lsn=1000) == "P"
        assert await backend.ask(100, lsn=2000, relation=OTHER) == "0"
        assert source.asked == [
            (PageKey(HEAP, BlockNumber(7)), 1000),
            (PageKey(OTHER, BlockNumber(100)), 2000),
        ]
        assert (service.counters.pages, service.counters.zeros) == (1, 1)
        backend.close()


async def test_a_writer_is_served_at_the_read_point(path: Path) -> None:
    source = Source()
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        assert await backend.ask(in_recovery=False) == "FAILED"  # it is not the writer
        service.reads.become_writer(Lsn(500))
        assert await backend.ask(lsn=900, in_recovery=False) == "P"
        assert await backend.ask(lsn=480, in_recovery=True) == "P"  # being promoted
        service.reads.advance_read_point(Lsn(700))
        assert await backend.ask(lsn=900, in_recovery=False) == "P"
        assert [lsn for _key, lsn in source.asked] == [500, 500, 700]
        with pytest.raises(Internal):
            service.reads.become_writer(Lsn(800))
        service.reads.advance_read_point(Lsn(600))  # several move it; it only ever grows
        assert service.reads.read_point == service.reads.oldest_read == 700
        backend.close()


async def test_blocks_that_a_writer_truncated_are_zeros(path: Path) -> None:
    source = Source()
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        # Replayed before the promotion: the read point shows it.
        assert await backend.ask(2, cut=True) == "DONE"
        service.reads.become_writer(Lsn(500))
        assert await backend.ask(50, lsn=600, in_recovery=False, cut=True) == "DONE"
        assert await backend.ask(49, in_recovery=False) == "P"
        assert await backend.ask(50, in_recovery=False) == "0"
        assert await backend.ask(50, in_recovery=False, relation=OTHER) == "P"
        # Storage, read at an LSN past the truncation, reflects it.
        service.reads.advance_read_point(Lsn(600))
        assert await backend.ask(50, in_recovery=False) == "P"
        # Local recovery replays a truncation: the end of its record is unknown.
        assert await backend.ask(0, lsn=650, cut=True) == "DONE"
        service.reads.advance_read_point(Lsn(10**9))
        assert await backend.ask(50, in_recovery=False) == "0"
        assert service.counters.cuts == 2
        backend.close()


async def test_truncated_blocks_are_zeros_even_if_prefetched(path: Path) -> None:
    """Even if the page is used after the read point has passed the truncation."""
    async with serving(path, Source()) as service:
        service.reads.become_writer(Lsn(500))
        backend = await Backend.connect(path)
        assert await backend.ask(50, lsn=600, in_recovery=False, cut=True) == "DONE"
        assert await backend.ask(44, in_recovery=False, window=4) == "PPPP"  # and what follows
        service.reads.advance_read_point(Lsn(600))
        assert await backend.ask(48, in_recovery=False, window=4) == "PP00"
        assert service.counters.ahead == 1
        backend.close()


async def test_a_read_in_flight_is_retried_at_the_advanced_read_point(path: Path) -> None:
    source = Source(hanging=asyncio.Event())
    async with serving(path, source) as service:
        service.reads.become_writer(Lsn(500))
        backend = await Backend.connect(path)
        asking = asyncio.create_task(backend.ask(in_recovery=False))
        await until_async(lambda: bool(source.asked))
        service.reads.advance_read_point(Lsn(700))
        # What is under way may still ask for the older version; if that is gone, for the newer.
        assert (service.reads.read_point, service.reads.oldest_read) == (700, 500)
        assert source.hanging is not None
        source.fail_below = 600
        source.hanging.set()
        assert await asking == "P"
        assert [lsn for _key, lsn in source.asked] == [500, 700]
        assert service.reads.oldest_read == 700
        backend.close()


# --- runs, and what is fetched ahead --------------------------------------------------------------


async def test_missing_and_truncated_blocks_of_a_run_are_returned_as_zeros(path: Path) -> None:
    async with serving(path, Source()) as service:
        service.reads.become_writer(Lsn(500))
        backend = await Backend.connect(path)
        assert await backend.ask(97, window=5, in_recovery=False) == "PPP00"
        assert await backend.ask(20, cut=True, lsn=600, in_recovery=False) == "DONE"
        assert await backend.ask(18, window=4, in_recovery=False) == "PP00"
        assert await backend.ask(20, window=3, in_recovery=False) == "000"
        assert (service.counters.pages, service.counters.zeros) == (5, 7)
        backend.close()


async def test_a_sequential_scan_prefetches_the_following_window(path: Path) -> None:
    source = Source()
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        assert await backend.ask(0) == "P"
        assert source.counts == [1]  # who reads one page may read any other next
        assert await backend.ask(1, window=2) == "PP"
        assert await backend.ask(3, window=4) == "PPPP"
        asked = [
            (key.block, count)
            for (key, _lsn), count in zip(source.asked, source.counts, strict=True)
        ]
        assert set(asked) == {(0, 1), (1, 2), (3, 4), (7, 8)}
        assert service.counters.ahead == 1
        backend.close()


async def test_read_ahead_distance_and_request_size_are_bounded(path: Path) -> None:
    source = Source()
    async with serving(path, source):
        backend = await Backend.connect(path)
        for block in range(0, 640, MAX_WINDOW):
            await backend.ask(block, window=MAX_WINDOW)
        assert sum(source.counts) <= 640 + AHEAD_PAGES
        assert max(source.counts) == MAX_FETCH
        # Steady reading asks in whole fetches only: the first window, what is left of its fetch.
        assert [count for count in source.counts if count != MAX_FETCH] == [MAX_WINDOW, MAX_WINDOW]
        backend.close()


async def test_a_short_scan_gets_little_read_ahead(path: Path) -> None:
    source = Source()
    async with serving(path, source):
        backend = await Backend.connect(path)
        await backend.ask(10, window=16)
        assert sorted(source.counts) == [16, 32]
        backend.close()


async def test_pages_prefetched_before_an_invalidation_are_not_served(path: Path) -> None:
    source = Source()
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        assert await backend.ask(1, window=2) == "PP"  # fetches 3 to 6 as well
        with service.invalidations.evicting():
            pass
        source.asked.clear()
        assert await backend.ask(3, window=4) == "PPPP"
        assert 3 in {key.block for key, _lsn in source.asked}
        assert service.counters.ahead == 0
        backend.close()


async def test_prefetch_hints_are_merged_and_fetched_once(path: Path) -> None:
    source = Source()
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        for block in (7, 5, 6, 40, 7, 99, 103):
            backend.send(Operation.PREFETCH, block)
        await until_async(lambda: len(source.asked) >= 3)
        fetched = [
            (key.block, count)
            for (key, _lsn), count in zip(source.asked, source.counts, strict=True)
        ]
        assert fetched == [(5, 3), (40, 1), (99, 5)]
        assert await backend.ask(6) == "P"
        assert await backend.ask(103) == "0"
        assert len(source.asked) == 3
        assert service.counters.ahead == 2
        backend.close()


async def test_a_prefetch_hint_from_before_an_invalidation_is_not_used(path: Path) -> None:
    source = Source()
    async with serving(path, source) as service:
        with service.invalidations.evicting():
            pass
        backend = await Backend.connect(path)
        backend.send(Operation.PREFETCH, 5, invalidations=0)  # counted before
        assert await backend.ask(5) == "P"
        assert service.counters.ahead == 0
        backend.close()


async def test_an_unreadable_page_does_not_fail_its_neighbours(path: Path) -> None:
    source = Source(bad_block=3)
    async with serving(path, source):
        backend = await Backend.connect(path)
        assert await backend.ask(1, window=4) == "P"  # one at least
        assert await backend.ask(2) == "P"
        assert await backend.ask(3) == "FAILED"
        backend.close()


# --- epochs ---------------------------------------------------------------------------------------


async def test_a_reader_adopts_a_newer_epoch_and_retries(path: Path) -> None:
    source = Source(promised=Epoch(7))
    async with serving(path, source):
        backend = await Backend.connect(path)
        assert await backend.ask() == "P"
        assert source.epoch == 7
        backend.close()


async def test_a_superseded_writer_fails_the_read_and_calls_on_fenced(path: Path) -> None:
    source, fenced = Source(promised=Epoch(7)), list[StaleEpoch]()
    async with serving(path, source, fenced.append) as service:
        service.reads.become_writer(Lsn(500))
        backend = await Backend.connect(path)
        assert await backend.ask(in_recovery=False) == "FAILED"
        assert [error.details["promised_epoch"] for error in fenced] == [7]
        assert source.epoch == 1
        backend.close()


# --- failures -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "failure",
    [NotMaterializable("no redo"), BorealError("other"), TimeoutError(), ZeroDivisionError("bug")],
    ids=lambda failure: type(failure).__name__,
)
async def test_a_failed_read_is_answered_and_the_connection_stays_usable(
    path: Path, failure: Exception
) -> None:
    source = Source(failure=failure)
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        assert await backend.ask() == "FAILED"
        source.failure = None
        assert await backend.ask() == "P"
        assert service.counters.failures == 1
        backend.close()


async def test_a_readers_request_without_an_lsn_fails(path: Path) -> None:
    async with serving(path, Source()):
        backend = await Backend.connect(path)
        assert await backend.ask(lsn=0) == "FAILED"
        backend.close()


GOOD = ShimRequest(Operation.GET_PAGES, PageKey(HEAP, BlockNumber(0)), True, Lsn(1000)).pack()


@pytest.mark.parametrize(
    "garbage",
    [
        b"G" * 40,
        GOOD[:4] + b"\x09" + GOOD[5:],
        GOOD[:5] + b"\x09" + GOOD[6:],
        GOOD[:7] + b"\x00" + GOOD[8:],
        GOOD[:7] + b"\x41" + GOOD[8:],
        GOOD + GOOD,
        b"GET / HTTP/1.1\r\n" * 10,
    ],
    ids=["magic", "operation", "fork", "no page", "too many", "two at once", "http"],
)
async def test_a_malformed_request_closes_only_its_own_connection(
    path: Path, garbage: bytes
) -> None:
    async with serving(path, Source()):
        good, bad = await Backend.connect(path), await Backend.connect(path)
        bad.writer.write(garbage)
        assert await bad.is_dropped()
        assert await good.ask() == "P"
        good.close()


async def test_a_request_may_come_in_pieces(path: Path) -> None:
    async with serving(path, Source()):
        backend = await Backend.connect(path)
        for piece in (GOOD[:3], GOOD[3:39]):
            backend.writer.write(piece)
            await backend.writer.drain()
            await asyncio.sleep(0)
        backend.writer.write(GOOD[39:])
        assert await backend.answer() == "P"
        backend.close()


# --- many at once ---------------------------------------------------------------------------------


async def test_storage_reads_in_flight_are_bounded(path: Path) -> None:
    source = Source(hanging=asyncio.Event())
    async with serving(path, source):
        backends = [await Backend.connect(path) for _ in range(MAX_IN_FLIGHT + 20)]
        asking = [asyncio.create_task(backend.ask()) for backend in backends]
        await until_async(lambda: source.most_at_once >= MAX_IN_FLIGHT)
        assert source.hanging is not None
        source.hanging.set()
        assert set(await asyncio.gather(*asking)) == {"P"}
        assert source.most_at_once == MAX_IN_FLIGHT
        for backend in backends:
            backend.close()


async def test_replay_does_not_wait_for_queries(path: Path) -> None:
    source = Source(hanging=asyncio.Event())
    async with serving(path, source):
        backends = [await Backend.connect(path) for _ in range(MAX_IN_FLIGHT + 1)]
        asking = [asyncio.create_task(backend.ask()) for backend in backends]
        async with asyncio.timeout(TIMEOUT_S):
            while source.most_at_once < MAX_IN_FLIGHT:
                await asyncio.sleep(0.005)
            replay = await Backend.connect(path)
            page = PageKey(HEAP, BlockNumber(7))
            request = ShimRequest(Operation.GET_PAGES, page, True, Lsn(1000), replays=True)
            replay.writer.write(request.pack())
            while not source.vital:
                await asyncio.sleep(0.005)
        assert source.vital == [page]
        assert source.hanging is not None
        source.hanging.set()
        assert await replay.answer() == "P"
        assert set(await asyncio.gather(*asking)) == {"P"}
        for backend in (*backends, replay):
            backend.close()


async def test_no_other_page_is_read_at_the_end_of_a_record_in_progress(path: Path) -> None:
    source = Source(hanging=asyncio.Event())
    pages = [PageKey(HEAP, BlockNumber(block)) for block in range(3)]
    wanted = dict(zip(pages, (1000, 1000, 1080), strict=True))
    async with serving(path, source) as service, TaskGroup() as tasks:
        for page, lsn in wanted.items():
            request = ShimRequest(Operation.GET_PAGES, page, True, lsn, not_prefetched=lsn > 1000)
            tasks.create_task(service.answer(request))
        asyncio.get_running_loop().call_soon(source.hanging.set)
    assert dict(source.asked) == wanted


async def test_a_backend_that_dies_leaves_no_request_behind(path: Path) -> None:
    source = Source(hanging=asyncio.Event())
    async with serving(path, source):
        backend = await Backend.connect(path)
        backend.writer.write(GOOD)
        tasks = len(asyncio.all_tasks())
        async with asyncio.timeout(TIMEOUT_S):
            while not source.asked:
                await asyncio.sleep(0.005)
            backend.writer.transport.abort()
            while len(asyncio.all_tasks()) > tasks:
                await asyncio.sleep(0.005)


async def test_closing_ends_what_is_in_flight(path: Path) -> None:
    source = Source(hanging=asyncio.Event())
    async with serving(path, source) as service:
        backend = await Backend.connect(path)
        backend.writer.write(GOOD)
        async with asyncio.timeout(TIMEOUT_S):
            while not source.asked:
                await asyncio.sleep(0.005)
            await service.close()
            assert await backend.is_dropped()
        # From Python 3.13 on, closing a server also removes its socket.
        with pytest.raises((ConnectionError, FileNotFoundError)):
            await Backend.connect(path)


# --- the socket -----------------------------------------------------------------------------------


async def test_the_socket_is_private_and_replaces_a_stale_file(path: Path) -> None:
    os.mkfifo(path, 0o666)  # stands for what a killed agent left
    async with serving(path, Source()):
        assert os.stat(path).st_mode == stat.S_IFSOCK | 0o600  # noqa: PTH116
        backend = await Backend.connect(path)
        assert await backend.ask() == "P"
        backend.close()


# --- values ---------------------------------------------------------------------------------------

relations = st.builds(RelationFork, *[st.integers(0, 2**32 - 1)] * 3, st.sampled_from(list(Fork)))
pages = st.builds(PageKey, relations, st.integers(0, 2**32 - 1))
requests = st.builds(
    ShimRequest,
    st.sampled_from(list(Operation)),
    pages,
    st.booleans(),
    st.integers(0, 2**64 - 1),
    st.integers(1, MAX_WINDOW),
    st.integers(0, 2**64 - 1),
    st.booleans(),
)


@given(requests)
def test_a_request_round_trips(request: ShimRequest) -> None:
    assert ShimRequest.unpack(request.pack()) == request


@given(st.lists(st.tuples(st.integers(0, 9), st.integers(1, 20))), st.integers(0, 20))
def test_a_truncation_hides_pages_until_the_read_point_has_passed_it(
    made: list[tuple[int, int]], read_point: int
) -> None:
    truncations = Truncations()
    for block, lsn in made:
        truncations.record(PageKey(HEAP, BlockNumber(block)), Lsn(lsn))
    truncations.forget(Lsn(read_point))
    left = truncations.left(Run(HEAP, BlockNumber(0), 10))
    # Truncations past the read point must hide their blocks, and no other block may be hidden.
    assert left <= min((first for first, lsn in made if lsn > read_point), default=10)
    assert left >= min((first for first, _lsn in made), default=10)
    for first in range(10):
        assert truncations.left(Run(HEAP, BlockNumber(first), 10 - first)) == max(left - first, 0)
    if all(lsn <= read_point for _first, lsn in made):
        assert len(truncations) == 0
