"""Followers get each durable byte once, up to a record end, and cost nothing while absent.

Uses a publisher over constructed WAL behind real gRPC; the followers are bare stubs.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from boreal.errors import BorealError, MalformedRequest, NotWriter, StaleEpoch, UnknownVolume
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from boreal.types import Lsn, VolumeId
from compute_node.engines.live_wal.pacing import Pacing
from compute_node.engines.live_wal.publisher import REPORT_TTL_S, Publisher
from compute_node.engines.live_wal.remote_apply import SILENT_S
from compute_node.shipping.durable_wal import BACKLOG_BYTES, MAX_PIECE_BYTES
from tests.support.compute_node.live_log import VOLUME, LiveWriter, WrittenLog, report
from tests.support.fake_storage import LOG_START
from tests.support.waiting import TIMEOUT_S, until_async

_MIB = 1024 * 1024


class Stub:
    """A bare follower: what it was sent, put together."""

    def __init__(self, call: Any, start: Lsn) -> None:
        self.call = call
        self.start = self.end = start
        self.data = b""
        self.durable = Lsn(0)
        self.pieces: list[tuple[int, int, int]] = []

    async def take(self) -> Any:
        """The next piece, checked."""
        with calling("the writer", "Follow"):
            piece: Any = await self.call.read()
        if not piece:  # what grpc.aio gives once a stream has ended well
            raise EOFError("the writer ended the stream")
        assert len(piece.data) <= MAX_PIECE_BYTES
        self.pieces.append((piece.start_lsn, len(piece.data), piece.durable_lsn))
        if piece.data:
            if piece.start_lsn != self.end:  # it fell behind
                self.start, self.data = Lsn(piece.start_lsn), b""
            self.data += piece.data
            self.end = Lsn(piece.start_lsn + len(piece.data))
        self.durable = max(self.durable, Lsn(piece.durable_lsn))
        return piece

    async def told(self, durable: Lsn) -> None:
        """Read on until told that `durable` is."""
        while self.durable < durable:
            await self.take()


@asynccontextmanager
async def following(
    writer: LiveWriter, first: compute_pb2.FollowerReport | None = None
) -> AsyncIterator[Stub]:
    first = report() if first is None else first
    async with asyncio.timeout(TIMEOUT_S), open_channel(writer.address) as channel:
        stub: Any = compute_pb2_grpc.ComputeStub(channel)
        call = stub.Follow()
        await call.write(first)

        async def report_on() -> None:
            """As every follower does, however long it takes to read."""
            while True:
                await asyncio.sleep(REPORT_TTL_S / 4)
                await call.write(first)

        reporting = asyncio.create_task(report_on())
        try:
            yield Stub(call, Lsn(first.from_lsn))
        finally:
            reporting.cancel()
            call.cancel()


async def refusal(writer: LiveWriter, first: compute_pb2.FollowerReport) -> BorealError:
    """Why it may not follow."""
    async with following(writer, first) as follower:
        with pytest.raises(BorealError) as raised:
            await follower.take()
    return raised.value


# --- pieces --------------------------------------------------------------------------------------


async def test_what_gets_durable_is_sent_up_to_a_records_end() -> None:
    writer = LiveWriter(WrittenLog())
    async with writer.serving(), following(writer) as follower:
        for lengths in ((10,), (300, 20), (9000,), (40, 40, 20_000, 40)):
            end = writer.commit(*lengths)
            await follower.told(end)
            assert follower.end == follower.durable == end
        writer.log.write(100)
        inside = Lsn(writer.push() - 16)
        writer.publisher.durable(inside)
        writer.publisher.durable(writer.commit(50))
        await follower.told(writer.log.end)
        assert follower.data == writer.log.bytes_at(LOG_START, writer.log.end)
        assert {durable for _, _, durable in follower.pieces} <= set(writer.log.ends)


async def test_a_record_that_is_durable_in_part_is_not_told() -> None:
    writer = LiveWriter(WrittenLog())
    async with writer.serving(), following(writer) as follower:
        before = writer.commit(10)
        await follower.told(before)
        writer.log.write(50_000)
        end = writer.push()
        for inside in range(before + 8, end, 4096):
            writer.publisher.durable(Lsn(inside))
            await asyncio.sleep(0)
        writer.publisher.durable(end)
        await follower.told(end)
        assert {durable for _, _, durable in follower.pieces} - {LOG_START} == {before, end}


@settings(
    max_examples=25,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(
    lengths=st.lists(st.one_of(st.integers(1, 300), st.integers(7000, 30_000)), min_size=1),
    data=st.data(),
)
async def test_any_log_and_any_vdls(lengths: list[int], data: st.DataObject) -> None:
    writer = LiveWriter(WrittenLog())
    writer.log.write(*lengths)
    end = writer.push()
    vdls = sorted(data.draw(st.lists(st.integers(LOG_START, end), max_size=30)))
    join_at = data.draw(st.integers(0, len(vdls)))
    for vdl in vdls[:join_at]:
        writer.publisher.durable(Lsn(vdl))
    async with writer.serving(), following(writer) as follower:
        for vdl in vdls[join_at:]:
            writer.publisher.durable(Lsn(vdl))
            if data.draw(st.booleans()):
                await follower.told(max(e for e in writer.log.ends if e <= vdl))
        writer.publisher.durable(end)
        await follower.told(end)
        assert follower.data == writer.log.data
        assert {durable for _, _, durable in follower.pieces} <= set(writer.log.ends)


async def test_a_reader_that_joins_late_is_told_at_once() -> None:
    writer = LiveWriter(WrittenLog())
    end = writer.commit(*[60] * 1000)
    async with writer.serving(), following(writer, report(start=end)) as follower:
        assert (await follower.take()).durable_lsn == end
        assert follower.data == b""
        last = writer.commit(10)
        await follower.told(last)
        assert follower.data == writer.log.bytes_at(end, last)


async def test_a_long_stretch_comes_in_pieces_and_is_told_with_the_last() -> None:
    writer = LiveWriter(WrittenLog())
    end = writer.commit(*[10_000] * 400)
    async with writer.serving(), following(writer) as follower:
        await follower.told(end)
        assert follower.data == writer.log.data
        assert len(follower.pieces) == -(-(end - LOG_START) // MAX_PIECE_BYTES)
        assert [durable for _, _, durable in follower.pieces[:-1]] == [0] * 3
        second = writer.commit(3 * _MIB)
        await follower.told(second)
        assert {durable for _, _, durable in follower.pieces} == {0, end, second}


async def test_what_was_dropped_from_memory_is_left_to_storage() -> None:
    writer = LiveWriter(WrittenLog(), start=LOG_START)
    for _ in range(40):
        writer.commit(_MIB)
    assert writer.window.start > LOG_START
    async with writer.serving(), following(writer) as follower:
        piece = await follower.take()
        assert (piece.start_lsn, piece.data) == (writer.log.end, b"")
        assert piece.durable_lsn == writer.log.end
        end = writer.commit(100)
        await follower.told(end)
        assert follower.data == writer.log.bytes_at(piece.start_lsn, end)


async def test_a_slow_follower_holds_up_nobody_and_skips_what_is_too_much() -> None:
    async def reports() -> AsyncIterator[compute_pb2.FollowerReport]:
        yield report()
        await asyncio.Event().wait()

    writer = LiveWriter(WrittenLog())
    # Without gRPC, whose buffers would take an unknown part of it.
    slow: Any = writer.publisher.follow(reports())
    async with writer.serving(), following(writer, report(instance="db-3")) as quick:
        first = writer.commit(10)
        assert (await anext(slow)).durable_lsn == first
        for _ in range(2 * BACKLOG_BYTES // _MIB):
            await quick.told(writer.commit(_MIB))
        assert quick.data == writer.log.data
        end = writer.log.end
        assert await anext(slow) == compute_pb2.LogPiece(start_lsn=end, durable_lsn=end)
        last = writer.commit(10)
        while not (piece := await anext(slow)).data:
            assert piece.durable_lsn == end
        assert piece.data == writer.log.bytes_at(end, last)
    await slow.aclose()


async def test_nothing_is_done_while_nobody_follows() -> None:
    class Untouchable:
        start = end = LOG_START

        def read(self, start: Lsn, end: Lsn) -> bytes:
            raise AssertionError("nobody wants it")

    writer = LiveWriter(WrittenLog())
    publisher = Publisher(VOLUME, writer.epoch, LOG_START, Untouchable())
    for _ in range(100):
        publisher.durable(writer.commit(10))
    assert publisher.followers == ()


async def test_an_idle_writer_gives_keepalives() -> None:
    writer = LiveWriter(WrittenLog())
    async with writer.serving(), following(writer) as follower:
        end = writer.commit(10)
        await follower.told(end)
        piece = await follower.take()
        assert (piece.start_lsn, piece.data, piece.durable_lsn) == (end, b"", end)


async def test_wal_waits_for_the_pause_unless_a_commit_waits_or_the_writer_ends(monkeypatch):
    monkeypatch.setattr(Pacing, "pause_after", lambda *_, **__: 3600.0)
    waits = False
    writer = LiveWriter(WrittenLog(), commit_waits=lambda: waits, clock=Clock())

    async def batch(follower):
        while not (piece := await follower.take()).data:
            assert piece.durable_lsn == LOG_START
        return piece.durable_lsn, piece.unawaited

    async def held_back(count):
        for _ in range(count):
            end = writer.commit(10)
            await asyncio.sleep(0)
        return end

    async with writer.serving(), following(writer, report(replay_lsn=LOG_START)) as follower:
        await follower.told(LOG_START)
        first = writer.commit(10)
        assert await batch(follower) == (first, True), "at once, since it was quiet"
        await held_back(20)
        waits = True
        awaited = writer.commit(10)
        assert await batch(follower) == (awaited, False)
        waits = False
        last = await held_back(20)
        writer.publisher.close()
        assert await batch(follower) == (last, True)
        assert follower.data == writer.log.data


async def test_a_vdl_that_is_told_only_at_the_end_of_a_pause_is_sent_then():
    told = []

    def on_pause(pauses):
        told.append(pauses)
        if told == [True]:
            writer.log.write(10)
            writer.push()
        elif told == [True, False]:
            writer.publisher.durable(writer.log.end)

    writer = LiveWriter(WrittenLog(), on_pause=on_pause)
    async with writer.serving(), following(writer) as follower:
        await follower.told(LOG_START)
        writer.commit(10)
        await follower.told(writer.log.ends[2])
        await until_async(lambda: told == [True, False, True, False], "the second pause to end")


async def test_a_writer_without_readers_pauses_too():
    told = []
    writer = LiveWriter(WrittenLog(), on_pause=told.append)
    writer.commit(10)
    assert writer.commit(10) == writer.publisher.replayable
    await until_async(lambda: told == [True, False], "the pause to end")


async def test_a_reader_is_awaited_until_it_counts_for_remote_apply():
    writer = LiveWriter(WrittenLog(), clock=Clock())
    joined = writer.commit(10)
    async with writer.serving(), following(writer) as follower:
        assert not (await follower.take()).unawaited
        await follower.call.write(report(replay_lsn=joined))
        await until_async(lambda: writer.reports >= 2)
        last = writer.commit(10)
        while (piece := await follower.take()).durable_lsn < last:
            assert not piece.data
        assert piece.unawaited


# --- who may follow ------------------------------------------------------------------------------


async def test_a_reader_that_knows_an_older_writer_is_told_of_the_newer() -> None:
    writer = LiveWriter(WrittenLog(), epoch=5)
    async with writer.serving():
        error = await refusal(writer, report(epoch=4))
    assert isinstance(error, StaleEpoch)
    assert error.details == {"promised_epoch": 5}


async def test_a_reader_that_knows_a_newer_writer_is_not_served() -> None:
    writer = LiveWriter(WrittenLog(), epoch=5)
    async with writer.serving():
        assert isinstance(await refusal(writer, report(epoch=6)), NotWriter)


@pytest.mark.parametrize(
    ("wrong", "kind"),
    [
        ({"volume": volume_ref(VolumeId("another"), 1)}, UnknownVolume),
        ({"instance": ""}, MalformedRequest),
        ({"from_lsn": LOG_START + 1}, MalformedRequest),
    ],
)
async def test_other_mistakes(wrong: dict[str, Any], kind: type[BorealError]) -> None:
    writer = LiveWriter(WrittenLog())
    async with writer.serving():
        assert isinstance(await refusal(writer, report(**wrong)), kind)


async def test_a_closed_writer_ends_every_stream() -> None:
    writer = LiveWriter(WrittenLog())
    async with writer.serving(), following(writer) as follower:
        await follower.told(writer.commit(10))
        writer.publisher.close()
        with pytest.raises(NotWriter):
            await follower.told(Lsn(writer.log.end + 1))
        await until_async(lambda: writer.publisher.followers == ())
        assert isinstance(await refusal(writer, report()), NotWriter)


async def test_a_readers_second_stream_ends_the_first() -> None:
    writer = LiveWriter(WrittenLog())
    async with writer.serving(), following(writer) as first:
        await first.told(writer.commit(10))
        async with following(writer) as second:
            await second.told(writer.log.end)
            with pytest.raises(EOFError):
                await first.told(Lsn(writer.log.end + 1))
            assert len(writer.publisher.followers) == 1
            await second.told(writer.commit(10))


async def test_a_follower_that_leaves_is_forgotten_as_one() -> None:
    writer = LiveWriter(WrittenLog())
    async with writer.serving():
        async with following(writer) as follower:
            await follower.told(writer.commit(10))
            assert [each.instance for each in writer.publisher.followers] == ["db-2"]
        await until_async(lambda: writer.publisher.followers == ())
        writer.commit(10)


# --- what followers say --------------------------------------------------------------------------


class Clock:
    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


async def test_gc_horizons_and_transactions_of_readers_count_until_they_are_silent_for_long() -> (
    None
):
    clock = Clock()
    writer = LiveWriter(WrittenLog(), clock=clock)
    publisher = writer.publisher
    async with writer.serving():
        assert publisher.gc_horizon() == 0, "who its readers are it cannot know yet"
        clock.now += REPORT_TTL_S
        assert (publisher.gc_horizon(), publisher.oldest_xmin()) == (None, 0)
        first = report(floor_lsn=700, oldest_xmin=(1 << 32) + 5)
        async with (
            following(writer, first),
            following(writer, report(instance="db-3", floor_lsn=900)) as other,
        ):
            await until_async(lambda: len(publisher.followers) == 2)
            assert (publisher.gc_horizon(), publisher.oldest_xmin()) == (700, (1 << 32) + 5)
            clock.now += REPORT_TTL_S - 1
            await other.call.write(report(instance="db-3", floor_lsn=950, oldest_xmin=7))
            await until_async(lambda: publisher.oldest_xmin() == 7)
            assert publisher.gc_horizon() == 700
            clock.now += 2
            assert (publisher.gc_horizon(), publisher.oldest_xmin()) == (950, 7)
        await until_async(lambda: publisher.followers == ())
        assert publisher.gc_horizon() == 950, "its PostgreSQL may still be there"
        clock.now += REPORT_TTL_S
        assert (publisher.gc_horizon(), publisher.oldest_xmin()) == (None, 0)


async def test_readers_of_the_former_writer_hold_back_vacuum_until_all_have_reported() -> None:
    writer = LiveWriter(WrittenLog())
    writer.publisher.await_readers(["db-2", "db-3"], 3)
    async with writer.serving(), following(writer, report(oldest_xmin=900)):
        await until_async(lambda: writer.reports == 1)
        assert writer.publisher.oldest_xmin() == 3
        async with following(writer, report(instance="db-3")):
            await until_async(lambda: writer.reports == 2)
            assert writer.publisher.oldest_xmin() == 900


def test_a_reader_that_never_returns_holds_back_vacuum_for_a_bounded_time() -> None:
    clock = Clock()
    publisher = LiveWriter(WrittenLog(), clock=clock).publisher
    publisher.await_readers(["db-2"], 3)
    clock.now += REPORT_TTL_S - 1
    assert publisher.oldest_xmin() == 3
    clock.now += 1
    assert publisher.oldest_xmin() == 0


async def test_what_readers_have_applied() -> None:
    """What a commit with remote_apply waits for; waiters are woken by each report."""
    clock = Clock()
    writer = LiveWriter(WrittenLog(), clock=clock)
    publisher = writer.publisher
    async with writer.serving():
        joined = writer.commit(10)
        assert publisher.applied(joined) == joined
        async with following(writer, report(replay_lsn=LOG_START)) as follower:
            await until_async(lambda: writer.reports == 1)
            last = writer.commit(10)
            assert publisher.applied(last) == last, "it does not serve yet"
            await follower.call.write(report(replay_lsn=joined))
            await until_async(lambda: writer.reports == 2)
            assert publisher.applied(last) == joined
            await follower.call.write(report(replay_lsn=last))
            await until_async(lambda: writer.reports == 3)
            assert publisher.applied(last) == last
            later = writer.commit(10)
            assert publisher.applied(later) == last
        clock.now += SILENT_S + 1
        assert publisher.applied(later) == later


async def test_status_of_followers() -> None:
    writer = LiveWriter(WrittenLog())
    first = report(replay_lsn=1, floor_lsn=2, oldest_xmin=3, lag_us=4)
    async with writer.serving(), following(writer, first) as follower:
        await follower.told(writer.commit(10))
        (status,) = writer.publisher.followers
        assert (status.sent_lsn, status.replay_lsn, status.floor_lsn) == (writer.log.end, 1, 2)
        assert (status.oldest_xmin, status.lag_us) == (3, 4)
        await follower.call.write(report(replay_lsn=11, floor_lsn=12, lag_us=14))
        await until_async(lambda: writer.publisher.followers[0].replay_lsn == 11)
