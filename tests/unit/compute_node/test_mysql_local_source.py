"""Goal: a MySQL reader on a secondary can start at any record, and follows a change of role.

Method: a model writer's volume is served as pages up to a record's end, and as WAL from there on.
No server runs: the tests look at the events that it would get, and at the source that it would use.
"""

import asyncio
import random
import socket
from contextlib import suppress
from types import SimpleNamespace

import pytest

from boreal.concurrency.tasks import task_group
from boreal.engines.mysql import items
from boreal.engines.mysql.items import NO_SPACE, PAGE_BYTES, Kind, fork_of
from boreal.engines.mysql.native.summary import Summarizer
from boreal.engines.mysql.volume_state import VolumeFile
from boreal.quorum import Lineage
from compute_node.engines.mysql.bundles import DurableState
from compute_node.engines.mysql.reader import Reader
from compute_node.engines.mysql.replication.local_source import LocalSource, _Feed
from compute_node.replay_delay import ReplayDelay
from compute_node.storage.volume_client import VolumeClient
from tests.support.waiting import until_async
from tests.unit.compute_node.test_mysql_binlog_dump import (
    START,
    ModelWriter,
    new_dump,
    transactions_of,
)


class EndOfWalError(Exception):
    """The feed has sent all there is."""


class Writer(ModelWriter):
    def __init__(self, rng):
        self.records = []
        """The start and the end of each."""
        super().__init__(rng)

    def log(self, item):
        super().log(item)
        self.records.append((self.framer.previous, self.framer.at))


class Volume:
    """The files as of `read_point`, and all the WAL."""

    volume = "vol-1"

    def __init__(self, wal, read_point):
        self._wal, self.durable = wal, START + len(wal)
        self.files, self._contents = {}, {}
        for kind, body in Summarizer(START, 0, file_contents=True).items(wal[: read_point - START]):
            number = int.from_bytes(body[:4], "little")
            content = self._contents.setdefault(fork_of(number, NO_SPACE), bytearray())
            name = body[4:].decode() if kind == Kind.NAME else self.files[number].name
            if kind == Kind.BYTES:
                offset, data = items.BYTES.unpack_from(body)[1], body[items.BYTES.size :]
                content[offset : offset + len(data)] = data
            elif kind == Kind.SIZE:
                del content[items.SIZE.unpack(body)[2] :]
            self.files[number] = VolumeFile(
                number=number, name=name, size_bytes=len(content), space=NO_SPACE
            )

    async def get_pages(self, fork, first, count, _lsn, **_):
        offsets = range(first * PAGE_BYTES, (first + count) * PAGE_BYTES, PAGE_BYTES)
        return [self._contents[fork][at : at + PAGE_BYTES].ljust(PAGE_BYTES) for at in offsets]

    async def read(self, start, end):
        return self._wal[start - START : end - START]

    async def wait_beyond(self, _lsn):
        raise EndOfWalError


async def transactions_sent(wal, last_record, read_point, applied):
    """What a server with the first `applied` transactions gets from a feed that starts there."""
    volume, sent = Volume(wal, read_point), bytearray()

    async def send_events(events):
        sent.extend(events)

    start = DurableState(
        state=SimpleNamespace(files=volume.files, end=read_point, last_record=last_record),
        read_point=read_point,
        view=SimpleNamespace(lineage=Lineage.of([(1, START)])),
    )
    context = SimpleNamespace(storage=volume, config=SimpleNamespace(name="db-1"))
    feed = _Feed(context, None, start, new_dump(applied), SimpleNamespace(send_events=send_events))
    feed.wal = volume
    with pytest.raises(EndOfWalError):
        await feed._send_binlog()
    return transactions_of(sent)


async def test_a_start_at_any_record_sends_each_missing_transaction_whole():
    writer = Writer(random.Random(1))
    for step in (writer.commit, writer.rotate, writer.crash):
        step()
        writer.commit()
    transactions = [events for _, events in writer.commits]
    for start, end in writer.records:
        committed = sum(lsn <= end for lsn, _ in writer.commits)
        for applied in range(committed + 1):
            sent = await transactions_sent(bytes(writer.wal), start, end, applied)
            assert sent == b"".join(transactions[applied:]), (end, applied)


async def test_a_running_reader_has_a_local_source_only_while_its_cluster_is_a_secondary():
    view = SimpleNamespace(is_secondary=True, writer_address=None, instances=())
    reader = Reader(SimpleNamespace(storage=VolumeClient("vol-1", 0), view=view), ReplayDelay())
    async with task_group() as tasks:
        tasks.spawn(reader._follow_source(None), "source")
        for view.is_secondary in (True, False, True):
            reader.view_changed()
            await until_async(
                lambda: bool(reader._source and reader._source.local) == view.is_secondary,
                "the source of that role",
            )
        await tasks.end()


async def test_the_source_ends_if_it_is_cancelled_while_its_server_disconnects():
    """A reader that starts over kills its server and cancels the source at almost the same time."""

    class Leaving(LocalSource):
        async def _serve(self, client, _password, _start):
            with client, suppress(ConnectionError):
                async with task_group() as tasks:
                    tasks.spawn(asyncio.Event().wait(), "feed")
                    serving.cancel()
                    raise ConnectionResetError

    sources = asyncio.Queue()
    source = Leaving(None, SimpleNamespace(following=sources.put_nowait))
    serving = asyncio.create_task(source.run(None))
    address = await sources.get()
    with socket.create_connection((address.host, address.port)):
        await until_async(serving.cancelled, "the source to end")
