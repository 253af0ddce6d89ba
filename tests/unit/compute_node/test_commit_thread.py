"""The commit thread releases exactly the commits that Python would, whenever it is detached.

Method: a fake database server sends WAL in either engine's protocol, through the writer's own
connection, to a shipper with six fake storage nodes. It checks each VDL that it receives against
what the nodes hold at that moment. Also under AddressSanitizer and ThreadSanitizer.
"""

from __future__ import annotations

import asyncio
import ctypes
import random
import socket
import struct
from contextlib import ExitStack, asynccontextmanager, nullcontext
from time import monotonic
from types import SimpleNamespace

import pytest
import uvloop

from boreal.errors import BorealError, StaleEpoch
from boreal.rpc.generated import storage_pb2
from boreal.system import libraries
from boreal.types import Lsn
from compute_node.engines.live_wal.publisher import Publisher
from compute_node.engines.mysql.writer import _WalConnection
from compute_node.engines.postgres.server import protocol
from compute_node.engines.postgres.server.replication_client import WalStream, _Connection
from compute_node.shipping.commit_thread import UNLIMITED, SourceSocket
from compute_node.shipping.disk_fault import DiskFault
from compute_node.shipping.link import LinkState
from tests.support.compute_node.live_log import VOLUME, WrittenLog, report
from tests.support.compute_node.shipping import MIB, START, shipping_to_six
from tests.support.sanitized import run_sanitized
from tests.support.tls import framed_streams_with_tls
from tests.support.waiting import TIMEOUT_S, until_async

ENGINES = ("postgres", "mysql")


class Server(asyncio.Protocol):
    """The database server's end of the WAL connection."""

    def __init__(self, shipping, engine):
        self.f, self.engine = shipping, engine
        self.vdl = self.applied = START
        self.statuses = 0
        self.violations = []
        self.durable, self.urgent = ctypes.c_uint64(START), ctypes.c_uint64(0)
        self.checks_shipper = True  # that polls the thread
        self._messages, self._words = protocol.MessageReader(), b""
        self._told = asyncio.Event()

    def connection_made(self, transport):
        self.transport = transport

    @property
    def end(self):
        return Lsn(START + len(self.f.sent))

    def write(self, data):
        for at in range(0, len(data), 128 * 1024):
            part = data[at : at + 128 * 1024]
            is_bare = self.engine == "mysql"
            self.transport.write(part if is_bare else protocol.xlog_data(self.end, 0, 0, part))
            self.f.sent += part

    async def commit(self, data=b"x" * 100):
        self.write(data)
        await self.durable_to_the_end()

    async def durable_to_the_end(self):
        async with asyncio.timeout(TIMEOUT_S):
            while self.vdl < self.end:
                self._told.clear()
                await self._told.wait()

    async def until_attached(self):
        async with asyncio.timeout(TIMEOUT_S):
            while not self.f.shipper.thread.is_attached:
                await self.commit()

    def data_received(self, data):
        if self.engine == "mysql":
            self._words += data
            while len(self._words) >= 8:
                self._hear(*struct.unpack_from("<Q", self._words))
                self._words = self._words[8:]
            return
        for _, body in self._messages.feed(data):
            status = protocol.read_standby_status(body)
            self.applied = status.applied
            if status.written != status.flushed or self.durable.value < status.flushed:
                self.violations.append(status)
            self._hear(status.flushed)

    def _hear(self, vdl):
        holders = sum(node.state.scl >= vdl for node in self.f.nodes)
        if holders < 4 or vdl < self.vdl or (self.checks_shipper and self.f.shipper.vdl < vdl):
            self.violations.append((vdl, self.vdl, holders))
        self.vdl = vdl
        self.statuses += 1
        self._told.set()


class PostgresSource:
    """What PostgreSQL's `Writer` does for the thread."""

    def __init__(self, shipper, server):
        self.shipper, self.server = shipper, server
        self.protocol = _Connection("PostgreSQL")
        self.stream = WalStream(self.protocol)
        self.protocol.expect_wal(START, shipper.push)
        self.protocol._copying = True
        self.protocol._durable = self.protocol._applied = START

    def acknowledge(self, vdl):
        if not self.stream.is_handed_over:
            self.server.durable.value = vdl
        self.stream.send_status(vdl, START)

    def hand_over(self):
        descriptor = self.stream.hand_over()
        return descriptor and SourceSocket(
            descriptor=descriptor,
            is_walsender=True,
            durable=self.server.durable,
            urgent=self.server.urgent,
        )

    def take_back(self, end, unhandled):
        self.server.durable.value = self.shipper.vdl
        self.stream.take_back(end, unhandled)


def mysql_source(shipper):
    def receive(data):
        if not shipper.fenced:
            shipper.push(shipper.end, data)
        return not (shipper.fenced or shipper.full)

    regions = SimpleNamespace(gate=SimpleNamespace(has_limit=False))
    source = _WalConnection(SimpleNamespace(shipper=shipper, receive=receive, regions=regions))
    source.protocol = source
    return source


@asynccontextmanager
async def committing(engine="postgres", *, tls=False, attached=True, **options):
    loop = asyncio.get_running_loop()
    with framed_streams_with_tls() if tls else nullcontext(), ExitStack() as stack:
        async with shipping_to_six(tls=tls, **options) as f:
            server = Server(f, engine)
            is_mysql = engine == "mysql"
            source = mysql_source(f.shipper) if is_mysql else PostgresSource(f.shipper, server)
            server.source = source
            for made, end in zip((server, source.protocol), socket.socketpair(), strict=True):
                transport, _ = await loop.create_unix_connection(lambda m=made: m, sock=end)
                stack.callback(transport.abort)
            f.shipper._on_vdl = lambda vdl: (f.vdls.append(vdl), source.acknowledge(vdl))
            f.shipper.thread.serve(source)
            if attached:
                await server.until_attached()
            yield f, server
            assert not server.violations


def resume_all(f):
    for node in f.nodes:
        node.resume()


async def random_step(f, server, chance):
    server.write(chance.randbytes(chance.choice((1, 90, 90, 5000, 70_000, 300_000))))
    if (dice := chance.random()) < 0.05:
        await asyncio.sleep(0)
        f.shipper.thread.detach()
    elif dice < 0.1 and sum(node.paused for node in f.nodes) < 2:
        chance.choice(f.nodes).pause()
    elif dice < 0.2:
        resume_all(f)
    elif dice < 0.21:
        f.shipper.trim_buffer(0)
    elif dice < 0.35:
        f.shipper.thread.defer_wakeups(dice < 0.28)
    if dice > 0.4 or server.end - server.vdl > MIB // 2:
        await server.durable_to_the_end()
    if server.end - min(node.state.scl for node in f.nodes) > MIB:  # it stays in the buffer
        resume_all(f)
        await until_async(lambda: all(node.state.scl == server.end for node in f.nodes))


async def random_history(engine, *, tls, seed, interval_s):
    chance, attached = random.Random(seed), []
    rig = committing(
        engine, tls=tls, interval_s=interval_s, buffer_bytes=2 * MIB, ack_timeout_s=TIMEOUT_S
    )
    async with rig as (f, server):
        while len(f.sent) < f.shipper.buffer.capacity_bytes + MIB:
            await random_step(f, server, chance)
            attached.append(f.shipper.thread.is_attached)
        resume_all(f)
        await server.durable_to_the_end()
        await f.everywhere()
        assert sum(attached) > 3
        start = f.shipper.buffer.start
        assert f.shipper.buffer.read(start, server.end) == f.sent[start - START :]
        await until_async(lambda: all(link.scl == server.end for link in f.shipper.links))
        assert f.shipper.shipped_bytes == 6 * len(f.sent) == 6 * f.shipper.groups.sent_bytes
        assert 0 < f.shipper.groups.by_thread < f.shipper.groups.durable
        assert f.shipper.batch_bytes.reading().total == 6 * len(f.sent)
        for link, node in zip(f.shipper.links, f.nodes, strict=True):
            appends = sum(size > 0 for _, size, _ in node.appends)
            assert link.batches == link.acks.reading().observations == appends
            assert 0 < link.ack_p50_us <= link.ack_p99_us


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("interval_s", [0, 0.0002])
async def test_every_node_gets_every_byte_once(engine, tls, interval_s):
    await random_history(engine, tls=tls, seed=f"{engine}{tls}", interval_s=interval_s)


def random_histories_with(library):
    load = libraries.load
    libraries.load = lambda name: library if name == "boreal_commit" else load(name)
    for engine, tls in zip(ENGINES, (True, False), strict=True):
        uvloop.run(random_history(engine, tls=tls, seed=1, interval_s=0.0002 * tls))


@pytest.mark.parametrize("sanitizers", ["address,undefined", "thread"])
def test_the_sanitizers_find_nothing(sanitizers):
    call = f"from {__name__} import random_histories_with as run; run(library)"
    run_sanitized("boreal_commit", call, sanitizers)


@pytest.mark.parametrize("engine", ENGINES)
async def test_three_nodes_release_no_commit(engine):
    async with committing(engine, ack_timeout_s=TIMEOUT_S) as (f, server):
        for node in f.nodes[:2]:
            node.pause()
        await server.until_attached()
        f.nodes[2].pause()
        before = server.vdl
        server.write(b"y" * 100)
        scls = f.shipper._tracker.scls.values()  # `links` would detach the thread, `end` polls it
        await until_async(lambda: f.shipper.end == server.end and [*scls].count(server.end) == 3)
        assert server.vdl == f.shipper.vdl == before
        f.nodes[0].resume()
        await server.durable_to_the_end()


@pytest.mark.parametrize("surplus", [-1, 1000], ids=["less", "more"])
async def test_an_acknowledgement_of_other_wal_than_was_sent_is_not_counted(surplus):
    async with committing(down=2) as (f, server):
        node, wrong = f.nodes[0], []

        def acknowledge_wrongly(request):
            end = request.start_lsn + len(request.data)
            if request.data:
                wrong.append(end := end + surplus)
            return storage_pb2.AppendResponse(ack=storage_pb2.AppendAck(scl=end))

        node.append, before = acknowledge_wrongly, server.vdl
        server.write(b"a" * 100)
        await until_async(lambda: len(wrong) > 1, "the link to connect again")
        assert server.vdl == f.shipper.vdl == before
        del node.append
        await server.durable_to_the_end()


@pytest.mark.parametrize("tls", [False, True])
async def test_a_fenced_writer_releases_no_commit(tls):
    async with committing(tls=tls) as (f, server):
        for node in f.nodes[:3]:
            node.fence(3)
        before = server.vdl
        server.write(b"m" * 100)
        with pytest.raises(StaleEpoch):
            await asyncio.wait_for(asyncio.shield(f.task), TIMEOUT_S)
        assert server.vdl == f.shipper.vdl == before
        assert not f.shipper.thread.is_attached


@pytest.mark.parametrize("tls", [False, True])
async def test_it_goes_on_without_a_dead_node_and_with_it_once_it_is_back(tls):
    async with committing(tls=tls) as (f, server):
        await f.nodes[0].kill()
        await until_async(lambda: f.state_of(f.nodes[0]) is not LinkState.STREAMING)
        await server.until_attached()
        await server.commit()
        await f.nodes[0].start(tls=tls)
        async with asyncio.timeout(TIMEOUT_S):
            while f.nodes[0].state.scl < server.end:
                await server.commit()
        await f.everywhere()


async def test_a_node_that_falls_out_of_the_buffer_is_sent_no_overwritten_wal():
    async with committing(buffer_bytes=2 * MIB, ack_timeout_s=TIMEOUT_S) as (f, server):
        slow, chance = f.nodes[0], random.Random(0)
        slow.pause()
        for _ in range(80):
            await server.commit(chance.randbytes(50_000))
        await server.until_attached()
        slow.resume()
        await server.commit()
        await until_async(lambda: f.state_of(slow) is LinkState.CATCHING_UP)
        slow.pull_from(f.nodes[1])
        await f.everywhere()


async def test_without_a_quorum_the_buffer_fills_no_further_than_in_python():
    async with committing("mysql", buffer_bytes=2 * MIB, ack_timeout_s=TIMEOUT_S) as (f, server):
        for node in f.nodes[:3]:
            node.pause()
        server.write(random.Random(0).randbytes(6 * MIB))
        await until_async(lambda: f.shipper.full)
        assert f.shipper.end - f.shipper.vdl <= 3 * MIB
        f.nodes[0].resume()
        await server.durable_to_the_end()
        assert f.nodes[0].log == f.sent[: len(f.nodes[0].log)]
        assert sum(node.log == f.sent for node in f.nodes) >= 4


async def test_a_full_disk_and_an_injected_fault_are_left_to_python():
    async with committing() as (f, server):
        f.nodes[0].has_space = False
        await server.commit()
        await until_async(lambda: f.shipper.links[0].disk_full)
        f.nodes[0].has_space = True
        await server.until_attached()
        f.shipper.inject(DiskFault(index=1, share=1.0, seconds=60, delays_s=(0.001, 0.001)))
        for _ in range(10):
            await server.commit()
            assert not f.shipper.thread.is_attached


async def test_the_lease_is_renewed_from_the_time_of_sending():
    async with committing() as (f, server):
        f.nodes[0].pause()
        paused = monotonic()
        await server.commit()
        await until_async(lambda: sorted(f.shipper.contacts)[1] > paused)
        assert min(f.shipper.contacts) <= paused


async def test_it_reports_as_applied_only_what_the_readers_have():
    async with committing() as (f, server):
        for applied in (server.end, UNLIMITED):
            f.shipper.thread.set_applied(applied)
            async with asyncio.timeout(TIMEOUT_S):
                while server.applied != min(applied, server.vdl):  # Python reports START here
                    await server.commit()


def leave_polling_to_wakeups(f, server):
    f.shipper._vdl_timer.cancel()
    server.checks_shipper = False


async def wakes_python(f, server, data=b"x" * 100):
    """Whether Python learns of a commit. A wakeup would precede the release of the next one."""
    await server.until_attached()
    await server.commit(data)
    end = server.end
    await server.commit()
    return f.vdls[-1] >= end


async def test_deferred_wakeups_delay_no_commit_and_are_made_up_for():
    async with committing() as (f, server), asyncio.timeout(TIMEOUT_S):
        leave_polling_to_wakeups(f, server)
        f.shipper.thread.defer_wakeups(True)
        while await wakes_python(f, server):  # the links' timers detach the thread now and then
            continue
        f.shipper.thread.defer_wakeups(False)
        assert f.vdls[-1] == server.end
        assert await wakes_python(f, server)


@pytest.mark.parametrize(("urgent", "size_bytes"), [(1, 100), (0, MIB + 1)], ids=["urgent", "bulk"])
async def test_some_wakeups_are_not_deferred(urgent, size_bytes):
    async with committing() as (f, server):
        leave_polling_to_wakeups(f, server)
        f.shipper.thread.detach()  # so that it reserves anew, and reads no word that is changing
        server.urgent.value = urgent
        f.shipper.thread.defer_wakeups(True)
        await server.until_attached()
        before = f.vdls[-1]
        await server.commit(bytes(size_bytes))
        await server.commit()
        assert f.vdls[-1] > before


async def test_a_reader_gets_exactly_the_whole_records_that_four_nodes_have():
    log, chance, received = WrittenLog(), random.Random(0), bytearray()

    async def reports():
        yield report(start=START)
        await asyncio.Event().wait()

    async def follow():
        async for piece in publisher.follow(reports()):
            received.extend(piece.data)
            end = START + len(received)
            if end not in log.ends or sum(node.state.scl >= end for node in f.nodes) < 4:
                server.violations.append(end)

    async def has_what_is_durable():
        whole = max(end for end in log.ends if end <= server.vdl)
        await until_async(lambda: START + len(received) >= whole)
        assert received == log.bytes_at(START, whole)

    def write_part():
        log.write(*(chance.choice((10, 300, 9000)) for _ in range(3)))
        server.write(log.bytes_at(server.end, log.end - chance.choice((0, 8, 24))))

    async with committing(ack_timeout_s=TIMEOUT_S, attached=False) as (f, server):
        shipper, on_vdl = f.shipper, f.shipper._on_vdl
        publisher = Publisher(
            VOLUME, 1, START, shipper.buffer, on_pause=shipper.thread.defer_wakeups
        )
        shipper._on_vdl = lambda vdl: (on_vdl(vdl), publisher.durable(vdl))
        server.checks_shipper = False
        following = asyncio.create_task(follow())
        for _ in range(10):
            for _ in range(6):
                write_part()
                await server.durable_to_the_end()
            for node in f.nodes[:3]:
                node.pause()
            write_part()
            await has_what_is_durable()
            resume_all(f)
            await server.durable_to_the_end()
        await has_what_is_durable()
        assert shipper.groups.by_thread
        following.cancel()
        await asyncio.wait([following])
        publisher.close()


async def test_it_answers_a_keepalive_that_asks_for_a_reply():
    async with committing() as (f, server):
        f.shipper._vdl_timer.cancel()  # it would detach the thread, which is answered too
        before = server.statuses
        server.transport.write(protocol.keepalive(server.end, 0, reply_requested=True))
        await until_async(lambda: server.statuses > before)


@pytest.mark.parametrize(
    "message",
    [protocol.xlog_data(START, 0, 0, b"again"), b"d\0\0\0\0", b"d\xff\xff\xff\xff"],
    ids=["not the next WAL", "too short", "too long"],
)
async def test_what_is_no_walsenders_next_message_ends_the_stream(message):
    async with committing() as (f, server):
        server.transport.write(message)
        await until_async(lambda: isinstance(server.source.protocol._ended, BorealError))
        assert f.shipper.end == server.end
