"""Both ends of a gRPC call give up on a silent peer well before gRPC's default of a minute.

Method: an idle call to a server process that is frozen, or through a proxy that stops forwarding.
The same for a silent client, and for the endpoints' routing watch.
"""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

import pytest

from boreal.concurrency.tasks import TaskGroup
from boreal.errors import UnknownOutcome
from boreal.rpc.edge import Keepalive, calling, make_server, open_channel
from boreal.rpc.generated import control_pb2, control_pb2_grpc
from control_plane.endpoints.load_balancing import Routing
from control_plane.endpoints.routing_watch import open_control_channel, watch_routing
from tests.support.endpoints_process import Routings, control_plane

_SHORT = Keepalive(ask_after_ms=200, give_up_after_ms=2000)
_GIVEN_UP_WITHIN_S = 40.0
"""Far more than it takes, and less than it would take gRPC."""


class _Quiet(control_pb2_grpc.ControlServicer):
    """Tells one routing, and notes when its caller is gone."""

    def __init__(self) -> None:
        self.left = asyncio.Event()

    async def WatchRouting(  # noqa: N802 - gRPC names the method
        self, _request: control_pb2.WatchRoutingRequest, _context: Any
    ) -> AsyncIterator[control_pb2.Routing]:
        try:
            yield control_pb2.Routing()
            await asyncio.Event().wait()
        finally:
            self.left.set()


async def _serve() -> None:
    server = make_server()
    control_pb2_grpc.add_ControlServicer_to_server(_Quiet(), server)  # type: ignore[abstract]
    print(server.add_insecure_port("127.0.0.1:0"), flush=True)
    await server.start()
    await server.wait_for_termination()


@contextmanager
def server_process() -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """A server on its own; its address."""
    command = [sys.executable, "-m", "tests.integration.rpc.test_silence"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield f"127.0.0.1:{int(process.stdout.readline())}", process
        finally:
            process.kill()


class Proxy:
    """Leads to `address`. Connections made before `fall_silent` stay open, and carry nothing."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.accepted = []
        self._carrying = asyncio.Event()

    def fall_silent(self) -> None:
        self._carrying.set()
        self._carrying = asyncio.Event()

    async def connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        silent = self._carrying
        ends = [writer]
        self.accepted.append(writer.get_extra_info("socket"))

        async def pump(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            while data := await source.read(65536):
                if not silent.is_set():
                    sink.write(data)

        try:
            host, _, port = self.address.partition(":")
            onward, backward = await asyncio.open_connection(host, int(port))
            ends.append(backward)
            async with TaskGroup() as both:
                both.create_task(pump(reader, backward))
                both.create_task(pump(onward, writer))
        except* ConnectionError:
            pass  # an end gave it up
        finally:
            for end in ends:  # at once, and before anything that could be cancelled
                end.transport.abort()


@asynccontextmanager
async def proxy_to(address: str) -> AsyncIterator[tuple[str, Proxy]]:
    proxy = Proxy(address)
    async with TaskGroup() as connections:
        under_way: set[asyncio.Task[None]] = set()

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connection = connections.create_task(proxy.connected(reader, writer))
            # Here as well as there: it may be cancelled before it begins.
            connection.add_done_callback(lambda _: writer.transport.abort())
            under_way.add(connection)

        server = await asyncio.start_server(accept, "127.0.0.1", 0)
        try:
            yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", proxy
        finally:
            server.close()
            for connection in under_way:
                connection.cancel()


async def given_up(address: str, silence: Callable[[], None]) -> None:
    """Call, have the peer fall silent, and wait until the call has ended."""
    async with open_channel(address, keepalive=_SHORT) as channel:
        stub = control_pb2_grpc.ControlStub(channel)
        answers = aiter(stub.WatchRouting(control_pb2.WatchRoutingRequest()))
        await anext(answers)
        silence()
        with pytest.raises(UnknownOutcome), calling("it", "WatchRouting"):
            await asyncio.wait_for(anext(answers), _GIVEN_UP_WITHIN_S)


async def test_a_frozen_peer() -> None:
    with server_process() as (address, process):
        await given_up(address, lambda: process.send_signal(signal.SIGSTOP))


async def test_both_ends_notice_a_silent_network() -> None:
    server, quiet = make_server(_SHORT), _Quiet()  # type: ignore[abstract]
    control_pb2_grpc.add_ControlServicer_to_server(quiet, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with proxy_to(f"127.0.0.1:{port}") as (address, proxy):
        await given_up(address, proxy.fall_silent)
        async with asyncio.timeout(_GIVEN_UP_WITHIN_S):
            await quiet.left.wait()
    await server.stop(None)


async def test_the_routing_is_asked_for_anew_where_the_control_plane_is_now() -> None:
    first, second = Routings(), Routings()  # type: ignore[abstract]
    first.become(control_pb2.Route(instance="db-1", writer=True))
    second.become(control_pb2.Route(instance="db-2", writer=True))
    told: asyncio.Queue[Routing] = asyncio.Queue()
    stale = asyncio.Event()
    async with (
        control_plane(first) as (before, _),
        control_plane(second) as (after, _),
        proxy_to(before) as (address, proxy),
        open_control_channel(address) as channel,
    ):
        watching = asyncio.create_task(watch_routing(channel, "", told.put_nowait, stale.set))
        async with asyncio.timeout(_GIVEN_UP_WITHIN_S):
            assert (await told.get()).routes[0].instance == "db-1"
            proxy.address = after
            proxy.fall_silent()
            assert (await told.get()).routes[0].instance == "db-2"
        assert stale.is_set()
        watching.cancel()
        with pytest.raises(asyncio.CancelledError):
            await watching


if __name__ == "__main__":
    asyncio.run(_serve())
