"""Unary calls over a Unix socket, for heartbeats between the processes of one machine.

gRPC's threads and timers cost several times as much CPU as a heartbeat's handler, which adds up in
an idle fleet. The messages, the handler and the errors are those of the gRPC method, and a caller
that finds no socket uses gRPC.

Each method has a socket of its own (boreal.rpc.framed_streams). A connection carries one call at a
time: a frame with the request, then one with a tag and the response or the error. Closing the
connection cancels the handler.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final, Protocol, cast

from google.protobuf.message import Message

from boreal.errors import OversizeRequest, UnknownOutcome
from boreal.rpc import edge, framed_streams
from boreal.rpc.frames import FrameReader, frame
from boreal.rpc.generated import common_pb2

_RESPONSE: Final = b"\0"
_ERROR: Final = b"\1"


class _Connection(asyncio.Protocol):
    """Either end of a Unix socket connection for local calls. A peer that breaks the protocol is
    disconnected.
    """

    def __init__(self, method: str, on_start: Callable[[_Connection], None] | None = None) -> None:
        self.transport: asyncio.Transport
        self.received: asyncio.Queue[bytes] = asyncio.Queue(1)
        self.on_end: Callable[[], object] = lambda: None
        self._frames = FrameReader(method, edge.MAX_MESSAGE_BYTES)
        self._on_start = on_start

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        if self._on_start is not None:
            self._on_start(self)

    def data_received(self, data: bytes) -> None:
        try:
            for body in self._frames.feed(data):
                self.received.put_nowait(body)
        except OversizeRequest, asyncio.QueueFull:
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        self.on_end()

    def interrupt(self) -> None:
        """Wake a task that waits on the `received` queue by queueing an empty frame, unless a frame
        is queued already.
        """
        if self.received.empty():
            self.received.put_nowait(b"")


@asynccontextmanager
async def serve_locally[Request: Message](
    host: str,
    port: int,
    method: str,
    request_type: type[Request],
    handler: Callable[[Request], Awaitable[Message]],
) -> AsyncIterator[None]:
    """Serve `method` beside the gRPC server at HOST:PORT, if that is on loopback.

    Leaving the context cancels the calls, and waits for their handlers.
    """
    serving: set[asyncio.Task[None]] = set()

    async def serve(connection: _Connection) -> None:
        while True:
            body = await connection.received.get()
            try:
                response = await handler(request_type.FromString(body))
                answer = _RESPONSE + response.SerializeToString()
            except Exception as error:  # noqa: BLE001 - the edge: everything becomes an answer
                answer = _ERROR + edge.error_to_wire(edge.expected(error)).SerializeToString()
            if not connection.transport.is_closing():
                connection.transport.write(frame(answer))

    def accept(connection: _Connection) -> None:
        if stopped or not framed_streams.admit(connection.transport):
            connection.transport.abort()
            return
        task = asyncio.create_task(serve(connection), name=method)
        serving.add(task)
        task.add_done_callback(serving.discard)
        task.add_done_callback(lambda _: connection.transport.abort())
        connection.on_end = task.cancel

    stopped = False
    listener = await framed_streams.listen_unix(
        lambda: _Connection(method, accept), host, port, f"/{method}"
    )
    try:
        yield
    finally:
        stopped = True
        if listener is not None:
            listener.close()
        for task in serving:
            task.cancel()
        if serving:
            await asyncio.wait(serving)


class _StubMethod[Request, Response](Protocol):
    def __call__(self, request: Request, *, timeout: float) -> Awaitable[Response]: ...


class UnaryMethod[Request: Message, Response: Message]:
    """Calls one method of the server at `address`: by its Unix socket if possible, else by gRPC."""

    def __init__(
        self,
        peer: str,
        address: str,
        method: str,
        response_type: type[Response],
        by_grpc: _StubMethod[Request, Response],
    ) -> None:
        """Set up calls of `method`, without connecting yet. `peer` names the server in errors. Call
        `close` when done.
        """
        self._peer = peer
        self._address = address
        self._method = method
        self._response_type = response_type
        self._by_grpc = by_grpc
        self._unused: list[_Connection] = []

    async def call(self, request: Request, timeout_s: float) -> Response:
        """Call the method and return its response. Calls may overlap.

        Raises the handler's BorealError, or those of `edge.calling`.
        """
        connection = await self._connection()
        if connection is None:
            with edge.calling(self._peer, self._method):
                return await self._by_grpc(request, timeout=timeout_s)
        answer = b""
        try:
            if not connection.transport.is_closing():
                connection.transport.write(frame(request.SerializeToString()))
            async with asyncio.timeout(timeout_s):
                answer = await connection.received.get()
        except TimeoutError:
            raise UnknownOutcome(
                f"{self._peer} did not answer {self._method} in time; it may have been done"
            ) from None
        finally:
            if not answer:
                connection.transport.abort()
        if not answer:
            raise UnknownOutcome(f"the connection to {self._peer} broke during {self._method}")
        self._unused.append(connection)
        if answer.startswith(_ERROR):
            raise edge.error_from_wire(common_pb2.Error.FromString(answer[1:]))
        return self._response_type.FromString(answer[1:])

    def close(self) -> None:
        """Close the connections that no call uses."""
        while self._unused:
            self._unused.pop().transport.abort()

    async def _connection(self) -> _Connection | None:
        while self._unused:
            if not (connection := self._unused.pop()).transport.is_closing():
                return connection
        host, _, port = self._address.rpartition(":")
        if not port.isdecimal():
            return None
        if (unix := framed_streams.connect_unix(host, int(port), f"/{self._method}")) is None:
            return None
        connection = _Connection(self._method)
        connection.on_end = connection.interrupt
        await asyncio.get_running_loop().create_unix_connection(lambda: connection, sock=unix)
        return connection
