"""Goal: Follow over the Unix socket delivers WAL, reports and errors, and survives bad followers.

Method: a publisher over constructed WAL. Its gRPC handler fails, so only the socket can serve.
"""

import asyncio
from contextlib import aclosing
from dataclasses import replace

import pytest

from boreal.errors import StaleEpoch
from boreal.rpc.frames import frame
from compute_node.engines.live_wal import local_call
from tests.support.compute_node.live_log import LiveWriter, Storage, WrittenLog, reading, report
from tests.support.waiting import TIMEOUT_S, until_async

_MIB = 1024 * 1024


class LocalWriter(LiveWriter):
    def Follow(self, request_iterator, context):  # noqa: N802
        raise AssertionError("the reader used gRPC")


async def only(first):
    yield first


async def test_a_reader_gets_wal_and_reports_until_it_leaves():
    log = WrittenLog()
    writer = LocalWriter(log)
    async with writer.serving(local=True), reading(Storage(log)) as reader:
        reader.follower.writer_at(writer.address)
        for lengths in ((100,), (2 * _MIB, 1)):
            writer.commit(*lengths)
            await until_async(lambda: reader.source.durable == log.end)
        assert await reader.log() == log.data
        reader.progress = replace(reader.progress, oldest_xmin=7)
        reader.follower.report_now()
        await until_async(lambda: writer.publisher.oldest_xmin() == 7)
        reader.follower.writer_at(None)
        await until_async(lambda: writer.publisher.followers == ())


async def test_an_error_arrives_with_its_details():
    writer = LocalWriter(WrittenLog(), epoch=5)
    async with writer.serving(local=True):
        call = local_call.call(local_call.connect(writer.address), only(report(epoch=4)))
        with pytest.raises(StaleEpoch) as raised:
            await asyncio.wait_for(anext(call), TIMEOUT_S)
    assert raised.value.details == {"promised_epoch": 5}
    assert local_call.connect(writer.address) is None


async def test_a_follower_that_does_not_read_is_dropped(monkeypatch):
    monkeypatch.setattr(local_call, "UNREAD_S", 0.05)
    writer = LocalWriter(WrittenLog())
    writer.commit(6 * _MIB)
    async with writer.serving(local=True):
        with local_call.connect(writer.address) as frozen:
            frozen.send(frame(report().SerializeToString()))
            await until_async(lambda: writer.reports == 1 and writer.publisher.followers == ())


@pytest.mark.parametrize("garbage", [b"GET / HTTP/1.1\r\n\r\n", frame(b"\xff\xff\xff")])
async def test_garbage_ends_only_its_own_call(garbage):
    writer = LocalWriter(WrittenLog())
    end = writer.commit(10)
    async with writer.serving(local=True), asyncio.timeout(TIMEOUT_S):
        reader, sender = await asyncio.open_unix_connection(sock=local_call.connect(writer.address))
        sender.write(garbage)
        assert b"MalformedRequest" in await reader.read()
        sender.close()
        call = local_call.call(local_call.connect(writer.address), only(report()))
        async with aclosing(call):
            assert (await anext(call)).durable_lsn == end
