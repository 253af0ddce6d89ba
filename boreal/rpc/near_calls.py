"""Calls that never cease, as heartbeats: by a Unix socket where the callee is on this machine.

By gRPC each wakes a handful of threads at both ends, which was a quarter of an idle cluster's cost.
The socket is a door beside the gRPC port (`boreal.rpc.lanes`), one for each method. A caller who
finds none goes by gRPC. The handler is the same, and so are errors and cancellation.

    call     a frame (`boreal.frames`) with the request
    answer   a frame with ANSWERED and the response, or with FAILED and an Error

One call is under way on a connection at a time. A caller who gives up hangs up.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, Final, Generic, Self, TypeVar, cast

from google.protobuf.message import DecodeError, Message

from boreal.errors import CorruptData, OversizeRequest, UnknownOutcome
from boreal.frames import FrameReader, frame
from boreal.rpc import common_pb2, lanes
from boreal.rpc.edge import MAX_MESSAGE_BYTES, calling, error_from_wire, error_to_wire, expected

MAX_CONNECTIONS: Final = 1024
"""To one door. An agent has four at most, a storage node one."""
_ANSWERED, _FAILED = b"\1", b"\0"
_READ_BYTES: Final = 64 * 1024

_Request = TypeVar("_Request", bound=Message)
_Response = TypeVar("_Response", bound=Message)


def _door(method: str) -> str:
    return f"/{method}-1"


class Caller(Generic[_Response]):
    """Calls one method of one peer, any number of times at once."""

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
        self._unused: list[socket.socket] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        """After the last call has ended."""
        while self._unused:
            self._unused.pop().close()

    async def call(self, request: Message, within_s: float) -> _Response:
        """The response. Raises as `boreal.rpc.edge.calling` does."""
        near = self._connection()
        if near is None:
            with calling(self._peer, self._method):
                return await self._by_grpc(request, timeout=within_s)
        try:
            answer = await self._exchange(near, request, within_s)
        except BaseException:
            near.close()
            raise
        self._unused.append(near)
        try:
            if answer.startswith(_ANSWERED):
                return self._response.FromString(answer[1:])
            raise error_from_wire(common_pb2.Error.FromString(answer[1:]))
        except DecodeError as error:
            raise CorruptData(f"{self._peer} sent what is no answer to {self._method}") from error

    def _connection(self) -> socket.socket | None:
        while self._unused:
            near = self._unused.pop()
            if _is_silent(near):
                return near
            near.close()  # the peer has ended since
        if not self._port.isdecimal():
            return None
        return lanes.reach(self._host, int(self._port), _door(self._method))

    async def _exchange(self, near: socket.socket, request: Message, within_s: float) -> bytes:
        loop, frames = asyncio.get_running_loop(), FrameReader(self._method, MAX_MESSAGE_BYTES)
        why = "it hung up"
        try:
            async with asyncio.timeout(within_s):
                await loop.sock_sendall(near, frame(request.SerializeToString()))
                while data := await loop.sock_recv(near, _READ_BYTES):
                    for answer in frames.feed(data):
                        return answer
        except TimeoutError:
            why = "no answer came in time"
        except OSError as error:
            why = str(error)
        raise UnknownOutcome(f"{self._peer} may or may not have heard {self._method}: {why}")


def _is_silent(near: socket.socket) -> bool:
    try:
        near.recv(1, socket.MSG_PEEK)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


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
    callers: set[_Connection] = set()

    async def answer(body: bytes) -> bytes:
        try:
            return _ANSWERED + (await handler(request.FromString(body))).SerializeToString()
        except Exception as error:  # noqa: BLE001 - the edge: everything becomes an answer
            return _FAILED + error_to_wire(expected(error)).SerializeToString()

    async with asyncio.TaskGroup() as tasks:
        server = await lanes.listen_near(
            lambda: _Connection(method, answer, tasks, callers), host, port, _door(method)
        )
        try:
            yield
        finally:
            if server is not None:
                server.close()
            for caller in list(callers):
                caller.hang_up()


class _Connection(asyncio.Protocol):
    """One caller. Bounded: one request; who sends another before its answer is taken is cut off."""

    _transport: asyncio.Transport

    def __init__(
        self,
        method: str,
        answer: Callable[[bytes], Awaitable[bytes]],
        tasks: asyncio.TaskGroup,
        callers: set[_Connection],
    ) -> None:
        self._frames = FrameReader(method, MAX_MESSAGE_BYTES)
        self._answer = answer
        self._tasks = tasks
        self._callers = callers
        self._call: asyncio.Task[Any] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if len(self._callers) < MAX_CONNECTIONS and lanes.admit(transport):
            self._callers.add(self)
        else:
            self.hang_up()

    def data_received(self, data: bytes) -> None:
        try:
            bodies = list(self._frames.feed(data))
        except OversizeRequest:
            self.hang_up()
            return
        if len(bodies) > 1 or self._call is not None or self._transport.get_write_buffer_size():
            self.hang_up()
        elif bodies:
            self._call = self._tasks.create_task(self._respond(bodies[0]))

    async def _respond(self, body: bytes) -> None:
        answer = await self._answer(body)
        self._call = None
        if not self._transport.is_closing():
            self._transport.write(frame(answer))

    def connection_lost(self, _error: Exception | None) -> None:
        self.hang_up()

    def hang_up(self) -> None:
        self._callers.discard(self)
        self._transport.abort()
        if self._call is not None:
            self._call.cancel()
