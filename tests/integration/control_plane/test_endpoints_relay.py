"""A relayed connection is as good as one handed over, and costs bounded memory.

Method: the real endpoints' process in front of stock PostgreSQL whose routes have no handover path;
for what PostgreSQL never does (half a connection, a flood), a plain TCP server takes its place.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import signal
import socket
import struct
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest

from boreal.errors import NotNow
from boreal.names import HOST
from boreal.rpc.generated import control_pb2
from boreal.rpc.health import check
from boreal.types import InstanceName
from control_plane.endpoints.listeners import Listener, listen
from control_plane.endpoints.load_balancing import Endpoint, Route, Routing
from control_plane.endpoints.protocols.mysql import MysqlProtocol
from control_plane.endpoints.protocols.postgres import PostgresProtocol
from control_plane.endpoints.relay import Relay
from control_plane.endpoints.router import Limits, Router
from control_plane.endpoints.routing_watch import routing_from_wire
from tests.support.endpoints_process import EndpointsProcess, endpoints
from tests.support.handed_over import HandedOver, handed_over
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until_async

_PARAMETERS = b"user\0postgres\0database\0postgres\0\0"
_STARTUP = struct.pack("!II", 8 + len(_PARAMETERS), 3 << 16) + _PARAMETERS
_FLOOD_BYTES = 64 * 1024 * 1024
_CHUNK = b"x" * 65536


def route(instance: HandedOver, *, writer: bool = False) -> control_pb2.Route:
    """As of an instance elsewhere."""
    far = instance.route(writer=writer)
    far.handover = ""
    return far


@pytest.fixture(scope="module")
def instances() -> Iterator[tuple[HandedOver, HandedOver]]:
    with handed_over("db-1") as one, handed_over("db-2") as two:
        yield one, two


@pytest.fixture
async def process(
    instances: tuple[HandedOver, HandedOver], tmp_path: Path
) -> AsyncIterator[EndpointsProcess]:
    """The endpoints, with db-1 as writer and db-2 as reader."""
    one, two = instances
    async with endpoints(tmp_path, route(one, writer=True), route(two)) as (running, _routings):
        yield running


@contextmanager
def fake_instance(serve: Callable[[socket.socket], None]) -> Iterator[control_pb2.Route]:
    """An instance that is not PostgreSQL: every connection to it is `serve`d in a thread."""
    with socket.create_server((HOST, 0)) as listener:

        def accept() -> None:
            while True:
                try:
                    connection, _ = listener.accept()
                except OSError:
                    return
                threading.Thread(target=serve, args=(connection,), daemon=True).start()

        thread = threading.Thread(target=accept, daemon=True)
        thread.start()
        port = listener.getsockname()[1]
        yield control_pb2.Route(instance="db-1", writer=True, host=HOST, postgres_port=port)
        listener.shutdown(socket.SHUT_RDWR)
        thread.join(10)


@asynccontextmanager
async def in_front_of(
    folder: Path, serve: Callable[[socket.socket], None]
) -> AsyncIterator[EndpointsProcess]:
    with fake_instance(serve) as far:
        async with endpoints(folder, far) as (running, _routings):
            yield running


def connect_raw(process: EndpointsProcess) -> socket.socket:
    client = socket.create_connection((HOST, process.writer_port), timeout=TIMEOUT_S)
    client.sendall(_STARTUP)
    return client


def read_all(client: socket.socket) -> bytes:
    received = bytearray()
    while data := client.recv(1 << 20):
        received += data
    return bytes(received)


async def test_much_data_goes_both_ways(process: EndpointsProcess) -> None:
    assert [await process.instance(), await process.instance(reader=True)] == ["db-1", "db-2"]
    rows = [(number, hashlib.sha256(str(number).encode()).hexdigest()) for number in range(10_000)]
    session = await process.connect()
    async with session, session.cursor() as cursor:
        await cursor.execute("CREATE TEMP TABLE t (id int, word text)")
        async with cursor.copy("COPY t FROM STDIN") as copy:
            for row in rows:
                await copy.write_row(row)
        await cursor.execute("SELECT id, word FROM t ORDER BY id")
        assert await cursor.fetchall() == rows
        await cursor.execute("SELECT repeat('x', 50000000)")
        assert await cursor.fetchone() == ("x" * 50_000_000,)


async def test_a_query_is_cancelled(process: EndpointsProcess) -> None:
    session = await process.connect()
    async with session:
        asked = asyncio.create_task(session.execute("SELECT pg_sleep(100)"))
        while not asked.done():
            await session.cancel_safe(timeout=TIMEOUT_S)
            await asyncio.wait([asked], timeout=0.2)
        with pytest.raises(psycopg.errors.QueryCanceled):
            await asked


async def test_a_final_error_message_arrives(process: EndpointsProcess) -> None:
    session, other = await process.connect(), await process.connect()
    async with session, other:
        await other.execute("SELECT pg_terminate_backend(%s)", (session.info.backend_pid,))
        with pytest.raises(psycopg.errors.AdminShutdown):
            await session.execute("SELECT 1")


async def test_the_sessions_of_a_deposed_frozen_writer_end(
    instances: tuple[HandedOver, HandedOver], tmp_path: Path
) -> None:
    one, two = instances
    async with endpoints(tmp_path, route(one, writer=True), route(two)) as (process, routings):
        stuck, reading = await process.connect(), await process.connect(reader=True)
        backend = stuck.info.backend_pid
        os.kill(backend, signal.SIGSTOP)
        try:
            asked = asyncio.create_task(stuck.execute("SELECT 1"))
            routings.become(route(two, writer=True))
            with pytest.raises(psycopg.OperationalError):
                await asked
        finally:
            os.kill(backend, signal.SIGCONT)
        assert await (await reading.execute("SELECT 1")).fetchone() == (1,)
        assert await process.instance() == "db-2"
        await reading.close()


async def test_a_dead_instance_is_passed_over(
    instances: tuple[HandedOver, HandedOver], tmp_path: Path
) -> None:
    gone = control_pb2.Route(instance="db-7", host=HOST, postgres_port=free_ports(1)[0])
    routes = (route(instances[0], writer=True), route(instances[1]), gone)
    async with endpoints(tmp_path, *routes) as (process, _routings):
        assert {await process.instance(reader=True) for _ in range(10)} == {"db-2"}
        await process.logged("an instance took no connection")


async def test_a_half_closed_connection_continues(tmp_path: Path) -> None:
    """A client that has said all it had to say still gets the whole answer."""

    def echo_once_all_is_said(connection: socket.socket) -> None:
        with connection:
            connection.sendall(read_all(connection))

    async with in_front_of(tmp_path, echo_once_all_is_said) as process:

        def talk() -> bytes:
            with connect_raw(process) as client:
                client.sendall(_CHUNK * 100)
                client.shutdown(socket.SHUT_WR)
                return read_all(client)

        assert await asyncio.to_thread(talk) == _STARTUP + _CHUNK * 100


async def test_backpressure_bounds_the_buffers(tmp_path: Path) -> None:
    """A client that does not read holds up PostgreSQL, not our memory; then it gets all."""
    sent = [0]

    def flood(connection: socket.socket) -> None:
        with connection:
            connection.recv(len(_STARTUP))
            while sent[0] < _FLOOD_BYTES:
                connection.sendall(_CHUNK)
                sent[0] += len(_CHUNK)

    async with in_front_of(tmp_path, flood) as process:
        before = process.observed.memory_info().rss
        with connect_raw(process) as client:
            stalled, last = 0, -1
            async with asyncio.timeout(TIMEOUT_S):
                while stalled < 10:  # looks in a row at which nothing had moved
                    await asyncio.sleep(0.02)
                    stalled = stalled + 1 if sent[0] == last else 0
                    last = sent[0]
            assert sent[0] < _FLOOD_BYTES
            assert process.observed.memory_info().rss - before < 8 * 1024 * 1024
            assert len(await asyncio.to_thread(read_all, client)) == _FLOOD_BYTES


async def test_a_client_that_vanishes_is_gone_for_postgresql_too(tmp_path: Path) -> None:
    begun, ended = threading.Event(), threading.Event()

    def until_the_end(connection: socket.socket) -> None:
        with connection:
            connection.recv(1)
            begun.set()
            read_all(connection)
        ended.set()

    async with in_front_of(tmp_path, until_the_end) as process:
        client = connect_raw(process)
        assert await asyncio.to_thread(begun.wait, 20)  # one that is gone sooner is led nowhere
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()  # with a reset
        assert await asyncio.to_thread(ended.wait, 20)


async def test_no_descriptor_is_left_behind(process: EndpointsProcess) -> None:
    def open_files() -> int:
        return len(list(Path(f"/proc/{process.observed.pid}/fd").iterdir()))

    await process.instance()
    before = open_files()
    for number in range(40):
        if number % 2:
            await process.instance(reader=bool(number % 4 == 1))
        else:
            connect_raw(process).close()
    async with asyncio.timeout(TIMEOUT_S):
        while open_files() > before:
            await asyncio.sleep(0.05)


async def test_relayed_sessions_are_limited(instances: tuple[HandedOver, HandedOver]) -> None:
    one = instances[0]
    far = Route(instance=InstanceName("db-1"), writer=True, host=HOST, port=one.port, handover="")
    (port,) = free_ports(1)
    where: dict[str, Any] = {"host": HOST, "port": port, "user": "postgres", "dbname": "postgres"}
    serving = Router(Limits(sessions=2), PostgresProtocol(None))
    serving.set_routing(Routing(routes=(far,)))
    with listen(HOST, port) as sock:
        running = asyncio.create_task(serving.run([Listener(sock, Endpoint.WRITER)]))
        first = [await psycopg.AsyncConnection.connect(**where) for _ in range(2)]
        with pytest.raises(psycopg.OperationalError, match="too many"):
            await psycopg.AsyncConnection.connect(**where)
        await first[0].close()
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                try:
                    again = await psycopg.AsyncConnection.connect(**where)
                    break
                except psycopg.OperationalError:
                    await asyncio.sleep(0.05)
        serving.stop()
        await running
        with pytest.raises(psycopg.OperationalError):
            await again.execute("SELECT 1")
        await first[1].close()


async def test_a_server_that_speaks_first_is_relayed(monkeypatch: pytest.MonkeyPatch) -> None:
    def greet_and_echo(connection: socket.socket) -> None:
        with connection:
            connection.sendall(b"hello ")
            connection.sendall(connection.recv(100))

    async def begin_after_the_first_bytes(relay: Relay, client: socket.socket) -> None:
        await until_async(lambda: bool(relay._server.early))
        await begin(relay, client)

    begin = Relay.begin
    monkeypatch.setattr(Relay, "begin", begin_after_the_first_bytes)
    router = Router(Limits(), MysqlProtocol())
    with fake_instance(greet_and_echo) as far, listen(HOST, 0) as sock:
        router.set_routing(routing_from_wire(control_pb2.Routing(routes=[far])))
        running = asyncio.create_task(router.run([Listener(sock, Endpoint.WRITER)]))
        with socket.create_connection(sock.getsockname(), TIMEOUT_S) as client:
            assert await asyncio.to_thread(client.recv, 100) == b"hello "
            client.sendall(b"again")
            assert await asyncio.to_thread(read_all, client) == b"again"
        router.stop()
        await running


@pytest.mark.parametrize("fails_over", [True, False])
async def test_a_client_that_was_not_greeted_waits_for_the_next_writer(fails_over: bool) -> None:
    def greet(connection: socket.socket) -> None:
        with connection:
            connection.sendall(b"hello")

    def writer_at(name: str, port: int) -> Routing:
        route = control_pb2.Route(instance=name, writer=True, host=HOST, postgres_port=port)
        return routing_from_wire(control_pb2.Routing(routes=[route]))

    router = Router(Limits(wait_s=TIMEOUT_S if fails_over else 0.1), MysqlProtocol())
    with fake_instance(greet) as healthy, listen(HOST, 0) as frozen, listen(HOST, 0) as sock:
        router.set_routing(writer_at("db-1", frozen.getsockname()[1]))
        running = asyncio.create_task(router.run([Listener(sock, Endpoint.WRITER)]))
        with socket.create_connection(sock.getsockname(), TIMEOUT_S) as client:
            if fails_over:
                accept = asyncio.get_running_loop().sock_accept
                (await accept(frozen))[0].close()  # as if it were killed
                with (await accept(frozen))[0]:
                    router.set_routing(writer_at("db-2", healthy.postgres_port))
                    assert await asyncio.to_thread(read_all, client) == b"hello"
            else:
                assert b"has had no writer" in await asyncio.to_thread(read_all, client)
        router.stop()
        await running


async def test_probes_are_answered(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    address = f"{HOST}:{port}"
    async with endpoints(tmp_path, arguments=(f"--health-port={port}",)) as (process, _routings):
        await check(address, ready=False, within_s=TIMEOUT_S)
        async with asyncio.timeout(TIMEOUT_S):  # it has no instance, but it has been told so
            while True:
                try:
                    await check(address, ready=True, within_s=TIMEOUT_S)
                    break
                except NotNow:
                    await asyncio.sleep(0.05)
        assert await process.end() == 0
