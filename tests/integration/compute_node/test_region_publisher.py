"""Goal: the replicator gets whole durable records with a true time, and its reports reach the gate.

Method: the writer's side and the replicator's client, over real gRPC, on a WAL built in memory.
"""

import time
from contextlib import aclosing, asynccontextmanager

import pytest

from boreal.engines.postgres.wal.boundaries import RecordEnds
from boreal.errors import NotWriter, UnknownVolume
from boreal.quorum import Lineage
from boreal.quorum.terms import term_start
from boreal.rpc.generated.compute_pb2 import SecondaryProgress
from boreal.rpc.generated.regions_pb2 import GlobalClusterState
from compute_node.cluster_view import ClusterView
from compute_node.replicator.writer_stream import WriterStream
from compute_node.shipping.durable_wal import BACKLOG_BYTES, DurableWal
from compute_node.shipping.region_publisher import RegionPublisher
from tests.support.compute_node.agent_kit import global_view
from tests.support.compute_node.live_log import VOLUME, LiveWriter, WrittenLog
from tests.support.fake_storage import LOG_START
from tests.support.waiting import until_async

LINEAGE = Lineage.of([(1, LOG_START), (term_start(257) + 1, LOG_START)])


class Writer(LiveWriter):
    def __init__(self):
        super().__init__(WrittenLog())
        self.silent_s, self.xmins = 0.0, {}
        self.publisher = RegionPublisher(
            VOLUME,
            LINEAGE,
            DurableWal(self.window, RecordEnds(LOG_START)),
            contacts=lambda: [time.monotonic() - self.silent_s] * 6,
            on_xmin=self.xmins.__setitem__,
        )

    async def Replicate(self, request_iterator, context):  # noqa: N802
        async for piece in self.publisher.replicate(request_iterator):
            yield piece


@asynccontextmanager
async def streaming(writer, secondaries=(), volume=VOLUME):
    stream = WriterStream(volume, lambda: secondaries)
    async with writer.serving(), aclosing(stream.pieces(writer.address, LOG_START)) as pieces:
        yield pieces


async def until_durable(pieces, lsn):
    got = [await anext(pieces)]
    while got[-1].durable < lsn:
        got.append(await anext(pieces))
    return got


async def test_only_whole_durable_records_arrive_and_all_of_them_before_the_end():
    writer = Writer()
    first = writer.log.write(100)
    last = writer.log.write(1_500_000)
    writer.push()
    writer.publisher.durable(first + 9000)
    began_us = time.time() * 1e6
    async with streaming(writer) as pieces:
        got = await until_durable(pieces, first)
        assert (got[-1].durable, got[-1].lineage) == (first, LINEAGE)
        assert began_us <= got[-1].complete_us <= time.time() * 1e6
        writer.publisher.durable(last)
        writer.publisher.close()
        rest = await until_durable(pieces, last)
        assert [bool(piece.complete_us) for piece in rest if piece.data] == [False, True]
        assert b"".join(piece.data for piece in got + rest) == writer.log.data
        with pytest.raises(NotWriter):
            await until_durable(pieces, last + 1)


async def test_a_backlog_is_left_to_storage_and_a_writer_without_lease_promises_no_more():
    writer = Writer()
    end = writer.commit(BACKLOG_BYTES, 10)
    writer.silent_s = 100
    async with streaming(writer) as pieces:
        *_, piece = await until_durable(pieces, end)
    assert (piece.start, piece.data) == (end, b"")
    assert 0 < piece.complete_us < (time.time() - 98) * 1e6


async def test_another_volume_is_refused():
    async with streaming(Writer(), volume="other") as pieces:
        with pytest.raises(UnknownVolume):
            await anext(pieces)


async def test_a_secondary_with_every_whole_record_lacks_nothing():
    writer = Writer()
    writer.publisher.update(ClusterView(global_view=global_view(enforce_rpo=True), rpo_s=1))
    end = writer.log.write(100)
    writer.commit()
    writer.log.write(20_000)
    writer.push()
    writer.publisher.durable(end + 9000)
    gate = writer.publisher.gate
    assert gate.is_blocked
    progress = SecondaryProgress(region="us-east-1", durable_lsn=end, oldest_xmin=77)
    async with streaming(writer, [progress]) as pieces:
        await anext(pieces)
        await until_async(lambda: writer.xmins == {"us-east-1": 77}, "the report")
    assert gate.deadline == float("inf")


@pytest.mark.parametrize(
    ("change", "enforced", "blocked"),
    [("NONE", False, False), ("FAILOVER", True, True), ("SWITCHOVER", True, False)],
)
def test_a_switchovers_writer_need_not_hear_of_a_secondary(change, enforced, blocked):
    view = global_view(enforce_rpo=enforced)
    view.state.MergeFrom(
        GlobalClusterState(change=change, from_region="us-east-1", to_region=view.region)
    )
    publisher = Writer().publisher
    publisher.update(ClusterView(global_view=view, rpo_s=1))
    assert publisher.gate.is_blocked == blocked
