"""Goal: a near call is a gRPC call to both ends: its answer, its errors, its cancellation.

Method: real sockets. What goes by gRPC is answered "far".
"""

from __future__ import annotations

import asyncio
import random
import resource
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, suppress

import pytest

from boreal.errors import BadUsage, Internal, UnknownOutcome
from boreal.frames import frame
from boreal.rpc import framed_streams, via
from boreal.rpc.generated.common_pb2 import Error as Words
from boreal.rpc.near_calls import Caller, answering
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S

HOST = "127.0.0.1"


class Peer:
    def __init__(self) -> None:
        (self.port,) = free_ports(1)
        self.events: asyncio.Queue[str] = asyncio.Queue()
        self.heard: list[str] = []
        self.caller = Caller("peer", f"{HOST}:{self.port}", "Say", Words, self._by_grpc)

    def serving(self) -> AbstractAsyncContextManager[None]:
        return answering(HOST, self.port, "Say", Words, self._handle)

    async def say(self, message: str, within_s: float = TIMEOUT_S) -> str:
        return (await self.caller.call(Words(message=message), within_s)).message

    async def _by_grpc(self, request: Words, timeout: float) -> Words:  # noqa: ASYNC109
        return Words(message="far")

    async def _handle(self, request: Words) -> Words:
        self.heard.append(request.message[:9])
        if request.message == "refuse":
            raise BadUsage("no")
        if request.message == "break":
            raise KeyError
        if request.message == "wait":
            self.events.put_nowait("waits")
            try:
                await asyncio.Event().wait()
            finally:
                self.events.put_nowait("cancelled")
        return request


@pytest.fixture
async def peer() -> AsyncIterator[Peer]:
    made = Peer()
    with made.caller:
        yield made


@pytest.fixture
async def served(peer: Peer) -> AsyncIterator[Peer]:
    async with asyncio.TaskGroup() as tasks:
        ready, over = asyncio.Event(), asyncio.Event()

        async def serve() -> None:
            async with peer.serving():
                ready.set()
                await over.wait()

        tasks.create_task(serve())
        await ready.wait()
        yield peer
        over.set()


async def test_calls_at_once_get_their_own_answers(served: Peer) -> None:
    words = ["", "a", "b" * 3_000_000, "c"]
    for _ in range(2):
        assert await asyncio.gather(*map(served.say, words)) == words
    assert served.heard == 2 * [word[:9] for word in words], "one overtook another"


async def test_without_a_descriptor_it_goes_by_grpc(served: Peer) -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        assert await served.say("a") == "far"
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_errors_come_back_as_they_are(served: Peer) -> None:
    with pytest.raises(BadUsage, match="no"):
        await served.say("refuse")
    with pytest.raises(Internal, match="KeyError"):
        await served.say("break")
    assert await served.say("on") == "on"


async def test_who_gives_up_ends_the_handler(served: Peer) -> None:
    call = asyncio.ensure_future(served.say("wait"))
    assert await served.events.get() == "waits"
    call.cancel()
    assert await served.events.get() == "cancelled"
    with pytest.raises(UnknownOutcome, match="in time"):
        await served.say("wait", within_s=0.01)
    assert await served.say("on") == "on"


async def test_a_peer_is_followed_as_it_comes_and_goes(peer: Peer) -> None:
    assert await peer.say("a") == "far"
    async with peer.serving():
        waiting = asyncio.ensure_future(peer.say("wait"))
        assert await peer.events.get() == "waits"
        assert await peer.say("b") == "b"
    with pytest.raises(UnknownOutcome, match="hung up"):
        await waiting
    async with peer.serving():
        assert await peer.say("c") == "c"


async def test_an_experiments_proxy_is_not_passed_by(
    served: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(via.VARIABLE, "127.0.0.2")
    assert await served.say("a") == "far"


async def test_any_bytes_do_no_harm(served: Peer) -> None:
    chance = random.Random(1)
    for _ in range(100):
        garbage = chance.randbytes(chance.randrange(1, 30))
        near = framed_streams.reach(HOST, served.port, "/Say-1")
        reader, writer = await asyncio.open_unix_connection(sock=near)
        writer.write(chance.choice((garbage, frame(garbage), frame(garbage) * 2)))
        writer.write_eof()
        with suppress(ConnectionError):
            await reader.read()
        writer.close()
    assert await served.say("on") == "on"
