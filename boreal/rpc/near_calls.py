"""Calls that never cease, as heartbeats: by a Unix socket where the callee is on this machine.

By gRPC each wakes a handful of threads at both ends, which was a quarter of an idle cluster's cost.
The socket is a door beside the gRPC port (`boreal.rpc.framed_streams`), one for each method. A
caller who
finds none goes by gRPC. The handler is the same, and so are errors and cancellation.

Each frame (`boreal.frames`) begins with the caller's number for the call, and with what follows: a
request, nothing if the caller gives up, the response, or an Error. All calls of a caller share one
connection, so that none overtakes another: of two reports the later one counts.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from enum import IntEnum
from itertools import count
from typing import Final, Generic, Self, TypeVar, cast

from google.protobuf.message import DecodeError, Message

from boreal.errors import CorruptData, NotNow, OversizeRequest, UnknownOutcome
from boreal.frames import FrameReader, frame
from boreal.rpc import framed_streams
from boreal.rpc.edge import MAX_MESSAGE_BYTES, calling, error_from_wire, error_to_wire, expected
from boreal.rpc.generated import common_pb2

MAX_CONNECTIONS: Final = 1024
"""To one door."""
MAX_CALLS: Final = 16
"""Under way on one connection. An agent has five at most."""
_HEAD: Final = struct.Struct(">QB")

_Request = TypeVar("_Request", bound=Message)
_Response = TypeVar("_Response", bound=Message)
_Said = tuple[int, bytes]


class _What(IntEnum):
    REQUEST = 1
    GIVEN_UP = 2
    RESPONSE = 3
    ERROR = 4


def _door(method: str) -> str:
    return f"/{method}-1"


class _End(asyncio.Protocol):
    """Either end of a connection. Hangs up on a peer that says what is no frame of ours."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._frames = FrameReader("near calls", MAX_MESSAGE_BYTES)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        try:
            for body in self._frames.feed(data):
                call, what = _HEAD.unpack_from(body)
                self.heard(call, what, body[_HEAD.size :])
        except (OversizeRequest, struct.error):
            self.transport.abort()

    def heard(self, call: int, what: int, message: bytes) -> None:
        """A frame has come."""

    @property
    def is_stuck(self) -> bool:
        """Whether the peer leaves too much untaken: it is stopped, say."""
        return self.transport.get_write_buffer_size() > MAX_MESSAGE_BYTES

    def say(self, call: int, what: _What, message: bytes = b"") -> None:
        if not self.transport.is_closing():
            self.transport.write(frame(_HEAD.pack(call, what) + message))


# --- the caller ----------------------------------------------------------------------------------


class _Calling(_End):
    def __init__(self) -> None:
        super().__init__()
        self._numbers = count()
        self._waiting: dict[int, asyncio.Future[_Said | None]] = {}

    async def exchange(self, request: bytes) -> _Said | None:
        """None: the connection ended."""
        if self.transport.is_closing():
            return None
        call = next(self._numbers)
        self._waiting[call] = asyncio.get_running_loop().create_future()
        self.say(call, _What.REQUEST, request)
        try:
            return await self._waiting[call]
        finally:
            if self._waiting.pop(call).cancelled():
                self.say(call, _What.GIVEN_UP)

    def heard(self, call: int, what: int, message: bytes) -> None:
        if (answer := self._waiting.get(call)) is not None and not answer.done():
            answer.set_result((what, message))

    def connection_lost(self, _error: Exception | None) -> None:
        for answer in self._waiting.values():
            if not answer.done():
                answer.set_result(None)


class Caller(Generic[_Response]):
    """Calls one method of one peer, MAX_CALLS times at once at most."""

    def __init__(
        self,
        peer: str,
        address: str,
        method: str,
        response: type[_Response],
        by_grpc: Callable[..., Awaitable[_Response]],
    ) -> None:
        """`by_grpc` is the method of a stub for the same `address`."""
        self._peer = peer
        self._host, _, self._port = address.rpartition(":")
        self._method = method
        self._response = response
        self._by_grpc = by_grpc
        self._near: _Calling | None = None
        self._in_turn = asyncio.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        if self._near is not None:
            self._near.transport.abort()

    async def call(self, request: Message, within_s: float) -> _Response:
        """The response. Raises as `boreal.rpc.edge.calling` does."""
        near = await self._connection()
        if near is None:
            with calling(self._peer, self._method):
                return await self._by_grpc(request, timeout=within_s)
        if near.is_stuck:
            raise NotNow(f"{self._peer} does not take the requests it has been sent")
        try:
            async with asyncio.timeout(within_s):
                said = await near.exchange(request.SerializeToString())
        except TimeoutError:
            raise UnknownOutcome(f"{self._peer} did not answer {self._method} in time") from None
        if said is None:
            raise UnknownOutcome(f"{self._peer} hung up during {self._method}")
        try:
            if said[0] == _What.RESPONSE:
                return self._response.FromString(said[1])
            raise error_from_wire(common_pb2.Error.FromString(said[1]))
        except DecodeError as error:
            raise CorruptData(f"{self._peer} sent what is no answer to {self._method}") from error

    async def _connection(self) -> _Calling | None:
        async with self._in_turn:
            if self._near is None or self._near.transport.is_closing():
                self._near, port, door = None, self._port, _door(self._method)
                if port.isdecimal() and (near := framed_streams.reach(self._host, int(port), door)):
                    loop = asyncio.get_running_loop()
                    _, self._near = await loop.create_unix_connection(_Calling, sock=near)
            return self._near


# --- the callee ----------------------------------------------------------------------------------


@asynccontextmanager
async def answering(
    host: str,
    port: int,
    method: str,
    request: type[_Request],
    handler: Callable[[_Request], Awaitable[Message]],
) -> AsyncIterator[None]:
    """Answer near callers of the gRPC server at HOST:PORT, if that is on loopback. Calls that are
    under way at the end are cancelled."""
    callers: set[_Called] = set()

    async def respond(caller: _Called, call: int, body: bytes) -> None:
        try:
            what, message = _What.RESPONSE, await handler(request.FromString(body))
        except Exception as error:  # noqa: BLE001 - the edge: everything becomes an answer
            what, message = _What.ERROR, error_to_wire(expected(error))
        caller.say(call, what, message.SerializeToString())

    async with asyncio.TaskGroup() as tasks:
        server = await framed_streams.listen_near(
            lambda: _Called(lambda *call: tasks.create_task(respond(*call)), callers),
            host,
            port,
            _door(method),
        )
        try:
            yield
        finally:
            if server is not None:
                server.close()
            for caller in list(callers):
                caller.transport.abort()
                caller.connection_lost(None)


class _Called(_End):
    """One caller. Who has too many calls under way, or takes no answers, is cut off."""

    def __init__(
        self, begin: Callable[[_Called, int, bytes], asyncio.Task[None]], callers: set[_Called]
    ) -> None:
        super().__init__()
        self._begin = begin
        self._callers = callers
        self._calls: dict[int, asyncio.Task[None]] = {}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if len(self._callers) < MAX_CONNECTIONS and framed_streams.admit(transport):
            self._callers.add(self)
        else:
            self.transport.abort()

    def heard(self, call: int, what: int, message: bytes) -> None:
        if what == _What.GIVEN_UP:
            if (task := self._calls.pop(call, None)) is not None:
                task.cancel()
        elif call in self._calls or len(self._calls) >= MAX_CALLS or self.is_stuck:
            self.transport.abort()
        elif not self.transport.is_closing():
            task = self._calls[call] = self._begin(self, call, message)
            task.add_done_callback(lambda _task: self._calls.pop(call, None))

    def connection_lost(self, _error: Exception | None) -> None:
        self._callers.discard(self)
        for task in self._calls.values():
            task.cancel()
