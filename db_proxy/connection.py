"""Connections to clients and to the database.

A login awaits what it reads. Afterwards callbacks pass the bytes on, which is several times faster.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple, cast

from boreal.rpc.via import host_for

BUFFER_BYTES: Final = 64 * 1024
"""The amount of unprocessed input at which a connection stops reading."""
_CLOSE_S: Final = 10.0
_KEEPALIVE: Final = {socket.TCP_KEEPIDLE: 60, socket.TCP_KEEPINTVL: 10, socket.TCP_KEEPCNT: 6}

Read = Callable[[int], Awaitable[bytes]]
"""An async function that reads exactly the given number of bytes, or raises OSError."""


def _nothing() -> None:
    pass


class Connection(asyncio.Protocol):
    """A connection to a client or the database, with flow control.

    Its owner may replace the callbacks `on_data`, `on_drained` and `on_lost`.
    """

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self.on_data: Callable[[bytes], None] = self.buffer
        self.on_drained: Callable[[], None] = _nothing
        self.on_lost: Callable[[], None] = _nothing
        self.is_closed = False
        self.is_congested = False
        """Whether the peer is behind in reading what was written."""
        self.is_reading = True
        self._buffered = b""
        self._arrival: asyncio.Future[None] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport of the new connection."""
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:  # noqa: D102
        if not self.is_closed:
            self.on_data(data)

    def pause_writing(self) -> None:  # noqa: D102
        self.is_congested = True

    def resume_writing(self) -> None:  # noqa: D102
        self.is_congested = False
        self.on_drained()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002, D102
        self.close()

    def buffer(self, data: bytes) -> None:
        """Keep received bytes for `read`, and pause reading if too many are waiting."""
        self._buffered += data
        self.set_reading(wanted=len(self._buffered) < BUFFER_BYTES)
        self._wake()

    async def read(self, size: int) -> bytes:
        """Read exactly `size` bytes. Raises OSError if the connection is closed first."""
        while len(self._buffered) < size:
            if self.is_closed:
                raise ConnectionResetError("the connection was closed")
            self.set_reading(wanted=True)
            self._arrival = asyncio.get_running_loop().create_future()
            await self._arrival
        taken, self._buffered = self._buffered[:size], self._buffered[size:]
        return taken

    def alpn_protocol(self) -> str | None:
        """The ALPN protocol that the TLS handshake agreed on; None if there is none."""
        tls: ssl.SSLObject | None = self._transport.get_extra_info("ssl_object")
        return tls.selected_alpn_protocol() if tls else None

    def take_buffered(self) -> bytes:
        """Remove and return the bytes that have arrived beyond the last `read`."""
        taken, self._buffered = self._buffered, b""
        return taken

    def write(self, data: bytes) -> None:
        """Send `data`, unless the connection is closed."""
        if not self._transport.is_closing():
            self._transport.write(data)

    def set_reading(self, *, wanted: bool) -> None:
        """Pause or resume reading."""
        if wanted != self.is_reading and not self._transport.is_closing():
            self.is_reading = wanted
            (self._transport.resume_reading if wanted else self._transport.pause_reading)()

    def close(self) -> None:
        """Close the connection once its pending output is sent, and call `on_lost` now."""
        if self.is_closed:
            return
        self.is_closed = True
        if not self._transport.is_closing():
            if self._transport.get_write_buffer_size():
                asyncio.get_running_loop().call_later(_CLOSE_S, self._transport.abort)
            self._transport.close()
        self._wake()
        on_lost = self.on_lost
        self.on_data, self.on_drained, self.on_lost = self.buffer, _nothing, _nothing
        on_lost()

    def close_unread(self, _data: bytes) -> None:
        """Close the connection and discard `_data`: the `on_data` callback while no input is
        expected.
        """
        self.close()

    def _wake(self) -> None:
        if self._arrival and not self._arrival.done():
            self._arrival.set_result(None)


class Key(NamedTuple):
    """The login parameters that clients must have in common to share database connections."""

    user: bytes
    database: bytes
    tls: bool
    """Whether the client uses TLS. As on AWS, the database connection then uses it too."""
    options: tuple[tuple[bytes, bytes], ...] = ()
    """The PostgreSQL startup parameters besides the user, the database and the application name."""
    flags: int = 0
    """The MySQL client's capability flags that affect results."""
    collation: int = 0


Settings = tuple[tuple[frozenset[bytes], bytes], ...]
"""The session state that the proxy can restore on any connection: (variables set, statement) pairs,
in the order of their execution.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """The address and the settings with which to open connections to the database."""

    host: str
    port: int
    tls: ssl.SSLContext
    init_query: bytes = field(repr=False)
    reader_only: bool = False
    """Whether the connection must stay read-only if its instance is promoted."""


class Server(Connection, ABC):
    """A connection to the database. Its methods raise Rejection or OSError."""

    def __init__(self, key: Key, destination: Destination) -> None:
        super().__init__()
        self.key = key
        self.destination = destination
        self.settings: Settings = ()
        self.max_connections = 0
        self.instance = b""
        """The identifier of the DB instance that this connection leads to."""
        self.defaults = b""
        """A digest of the settings and privileges that this connection got at its login."""
        self.login_settings: Settings = ()
        """The settings that give another database connection the session defaults that this one got
        at its login. They are needed where the protocol cannot report changed defaults to a client.
        """
        self.login_state = {"the InitQuery": destination.init_query}
        """The session state from this connection's login, such as the InitQuery, that cannot be
        applied to another connection. Each key names a part of that state, for error messages.
        """
        self.is_read_only = False
        self.is_reusable = True
        self.last_session = 0
        """The id of the session that last borrowed this connection."""

    @abstractmethod
    async def apply(self, settings: Settings) -> None:
        """Give an idle connection these settings instead of its own."""

    @abstractmethod
    async def cancel(self, connect: Callable[[Key], Awaitable[Server]]) -> None:
        """Ask the database to cancel the running statement. `connect` bypasses the pool's limit."""

    @abstractmethod
    def quit(self) -> None:
        """Close an idle connection so that the database logs no error."""


class RawSocket:
    """A socket before the point at which TLS may begin. It reads no more bytes than are asked
    for.
    """

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in _KEEPALIVE.items():
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
        self._socket: socket.socket | None = sock
        self._loop = asyncio.get_running_loop()

    @classmethod
    async def connect(cls, destination: Destination) -> RawSocket:
        """Open a TCP connection to the database. Raises OSError."""
        loop = asyncio.get_running_loop()
        (family, *_, address), *_ = await loop.getaddrinfo(
            host_for(destination.host), destination.port, type=socket.SOCK_STREAM
        )
        raw = cls(socket.socket(family))
        try:
            await loop.sock_connect(raw._open(), address)
        except BaseException:
            raw.close()
            raise
        return raw

    async def read(self, size: int) -> bytes:
        """Read exactly `size` bytes. Raises OSError if the connection is closed first."""
        data = bytearray()
        while len(data) < size:
            if not (more := await self._loop.sock_recv(self._open(), size - len(data))):
                raise ConnectionResetError("the connection was closed")
            data += more
        return bytes(data)

    async def peek(self) -> bytes:
        """Wait for the next byte and return it unread; empty if the peer has closed. Raises
        OSError.
        """
        sock, readable = self._open(), asyncio.Event()
        self._loop.add_reader(sock, readable.set)
        try:
            await readable.wait()
        finally:
            self._loop.remove_reader(sock)
        return sock.recv(1, socket.MSG_PEEK)

    async def closed_by_peer(self) -> None:
        """Wait until the peer sends anything or closes. Raises OSError."""
        await self._loop.sock_recv(self._open(), 1)

    async def write(self, data: bytes) -> None:
        """Send all of `data`. Raises OSError."""
        await self._loop.sock_sendall(self._open(), data)

    async def into_client(self, tls: ssl.SSLContext | None) -> Connection:
        """Turn an accepted socket into a `Connection`, with a TLS handshake if `tls`. Raises
        OSError.
        """
        sock, self._socket = self._open(), None
        made, closing = Connection(), _CLOSE_S if tls else None
        await self._loop.connect_accepted_socket(
            lambda: made, sock, ssl=tls, ssl_shutdown_timeout=closing
        )
        return made

    async def into_server[C: "Connection"](self, made: C, tls: ssl.SSLContext | None) -> C:
        """Hand this socket, which leads to the database, over to the connection object `made`, and
        return that. With `tls` there is a TLS handshake first. Raises OSError.
        """
        sock, self._socket = self._open(), None
        name = "" if tls else None
        await self._loop.create_connection(lambda: made, sock=sock, ssl=tls, server_hostname=name)
        return made

    def close(self) -> None:
        """Close the socket, unless it was handed over."""
        if self._socket:
            self._socket.close()

    def _open(self) -> socket.socket:
        if self._socket is None:
            raise ConnectionResetError("the connection was closed")
        return self._socket
