"""The server side of framed streams (boreal.rpc.frames), shared by Append and GetPages."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, cast

from google.protobuf.message import DecodeError

from boreal.errors import BadUsage, BorealError, MalformedRequest
from boreal.observability import logs
from boreal.rpc import framed_streams
from boreal.rpc.frames import MAX_FRAME_BYTES, FrameReader

MAX_CONNECTIONS = 256

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamSpec[Request]:
    """A framed stream's request type and buffer limits."""

    name: str
    """The name of the call that the stream carries, for error and log messages."""
    decode: Callable[[bytes], Request]
    """Parses one request message, and raises DecodeError if it is malformed."""
    limit_bytes: int = MAX_FRAME_BYTES
    """The maximum size of a request."""
    write_buffer_bytes: int = 64 * 1024
    """The limit of unsent response bytes, above which no further requests are read."""
    max_connections: int = MAX_CONNECTIONS


class FramedServer:
    """Accepts the connections of one framed stream, and tracks those that are open."""

    def __init__(
        self, connect: Callable[[FramedServer], FramedConnection[Any]], *, native_tls: bool = False
    ) -> None:
        """Prepare a server whose `connect` creates the protocol object of each new connection.

        `native_tls` is passed on to `framed_streams.listen`.
        """
        self._connect = connect
        self._native_tls = native_tls
        self._listener: framed_streams.Listener | None = None
        self.open: set[FramedConnection[Any]] = set()
        self.stopped = False

    async def start(
        self, host: str, port: int, ticket_clients: framed_streams.TicketClients | None = None
    ) -> int:
        """Listen and return the port; 0 picks a free one. Raises BadUsage if the port is in use."""
        try:
            self._listener = await framed_streams.listen(
                self.connection, host, port, ticket_clients, native_tls=self._native_tls
            )
        except OSError as error:
            raise BadUsage(f"cannot listen on {host}:{port}: {error.strerror or error}") from error
        return self._listener.port

    def connection(self) -> FramedConnection[Any]:
        """Create the protocol object for a new connection."""
        return self._connect(self)

    async def stop(self) -> None:
        """Stop listening and close every connection."""
        self.stopped = True
        if self._listener is not None:
            self._listener.close()
            for connection in list(self.open):
                connection.close()
            await self._listener.wait_closed()


class FramedConnection[Request](asyncio.Protocol, ABC):
    """The server side of one client's connection to a framed stream.

    Memory is bounded: a partial frame by the stream's limit, and responses by pausing reads while
    the client does not read. A malformed frame gets an error response and closes the connection,
    because the framing is lost.
    """

    transport: asyncio.Transport

    def __init__(self, spec: StreamSpec[Request], server: FramedServer) -> None:
        self._spec = spec
        self._server = server
        self._connections = server.open
        self._frames = FrameReader(spec.name, spec.limit_bytes)

    @abstractmethod
    def received(self, requests: Sequence[Request], refusal: BorealError | None) -> None:
        """Handle requests that arrived together, in order. Must not raise.

        `refusal` is the error for the malformed input that followed them. The connection then
        closes once the responses are sent.
        """

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Admit the connection, or abort it."""
        self.transport = cast("asyncio.Transport", transport)
        if self._server.stopped or not framed_streams.admit(
            transport
        ):  # a handshake may outlast the stop
            self.transport.abort()
            return
        if len(self._connections) >= self._spec.max_connections:
            _log.warning(
                "connection closed: too many connections",
                spec=self._spec.name,
                limit=self._spec.max_connections,
            )
            self.transport.abort()
            return
        self.transport.set_write_buffer_limits(high=self._spec.write_buffer_bytes)
        self._connections.add(self)

    def data_received(self, data: bytes) -> None:
        """Parse frames, and handle all complete ones as a batch."""
        if self.transport.is_closing():
            return
        requests = []
        refusal: BorealError | None = None
        try:
            for body in self._frames.feed(data):
                requests.append(self._spec.decode(body))  # noqa: PERF401 - what came before a bad frame counts
        except DecodeError:
            refusal = MalformedRequest(f"a frame on the {self._spec.name} stream is not a request")
        except BorealError as error:
            refusal = error
        self.received(requests, refusal)
        if refusal is not None:
            self.transport.close()

    def pause_writing(self) -> None:
        """Stop reading while the client does not read its responses."""
        self.transport.pause_reading()

    def resume_writing(self) -> None:
        """Resume reading requests, now that the client has read enough of its responses."""
        if not self.transport.is_closing():
            self.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - the peer left
        """Remove the connection from the server's set of open connections."""
        self._connections.discard(self)

    def close(self) -> None:
        """Close the connection once its responses are sent."""
        self.transport.close()
