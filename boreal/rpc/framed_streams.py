"""Listening and connecting for framed streams (boreal.rpc.frames): appends and page reads.

Between machines they use TCP with mutual TLS. Within one machine a Unix socket leads to the same
listener, which saves time on every commit and page read. There, only peers of the same user are
accepted (SO_PEERCRED, unix(7)).

A stream that C threads take over asks for `native_tls`. It then uses the system's libssl
(boreal.rpc.tls_transport). The other streams use Python's `ssl` module.
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
import struct
from collections.abc import Callable, Collection
from contextlib import ExitStack, suppress
from functools import partial
from ipaddress import ip_address
from typing import Any, Final, NamedTuple, cast

from boreal import __version__
from boreal.rpc.edge import own_identity
from boreal.rpc.identity import PEER_NAME, Identity
from boreal.rpc.tls_transport import HANDSHAKE_S, TlsTransport
from boreal.rpc.via import host_for
from boreal.system.sockets import notice_silence

_SHUTDOWN_S: Final = 1.0
"""The timeout of the TLS shutdown: a dead peer never answers."""
_BUFFER_BYTES: Final = 1024 * 1024
"""The send buffer size of the Unix sockets, which is the most that an append or an answer carries.
The kernel may allow less (net.core.wmem_max).
"""
_CREDENTIALS = struct.Struct("3i")
"""A Unix socket peer's credentials (struct ucred): pid, uid, gid."""


class Listener:
    """The TCP and Unix listening sockets of one framed stream."""

    def __init__(self, servers: list[asyncio.Server], handshakes: Collection[TlsTransport]) -> None:
        """Wrap listening servers, of which the first is on TCP. Its acceptors keep `handshakes`
        current.
        """
        self._servers = servers
        self._handshakes = handshakes
        self.port = int(servers[0].sockets[0].getsockname()[1])

    def close(self) -> None:
        """Stop accepting connections, and abort the TLS handshakes under way."""
        for server in self._servers:
            server.close()
        for transport in self._handshakes:
            if not transport.handshake.done():
                transport.abort()

    async def wait_closed(self) -> None:
        """Wait until all accepted connections have closed."""
        for server in self._servers:
            await server.wait_closed()


class TicketClients(NamedTuple):
    """TLS clients without a certificate, which authenticate with a ticket instead."""

    speak: str
    """The ALPN protocol name that these clients must negotiate."""
    protocol: Callable[[], asyncio.Protocol]


class _TlsDispatcher(asyncio.Protocol):
    """Chooses a connection's protocol after the TLS handshake: the framed stream only for a peer
    with a certificate.
    """

    def __init__(self, peer: Callable[[], asyncio.Protocol], tickets: TicketClients) -> None:
        self._peer = peer
        self._tickets = tickets

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if transport.get_extra_info("peercert"):
            protocol = self._peer()
        elif transport.get_extra_info("ssl_object").selected_alpn_protocol() == self._tickets.speak:
            protocol = self._tickets.protocol()
        else:
            cast("asyncio.Transport", transport).abort()
            return
        transport.set_protocol(protocol)
        protocol.connection_made(transport)


class _NativeTlsAcceptor(asyncio.Protocol):
    """Moves an accepted TCP connection to a `TlsTransport` before anything is read from it."""

    def __init__(
        self,
        protocol: Callable[[], asyncio.Protocol],
        identity: Identity,
        handshakes: set[TlsTransport],
        hosted_protocol: str,
    ) -> None:
        self._hosted_protocol = hosted_protocol
        self._protocol = protocol
        self._identity = identity
        self._handshakes = handshakes

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        accepted = _take_socket(cast("asyncio.Transport", transport))
        tls = TlsTransport(
            accepted,
            self._identity,
            self._protocol,
            is_server=True,
            hosted_protocol=self._hosted_protocol,
        )
        self._handshakes.add(tls)
        tls.handshake.add_done_callback(lambda _: self._handshakes.discard(tls))


async def listen(
    protocol: Callable[[], asyncio.Protocol],
    host: str,
    port: int,
    tickets: TicketClients | None = None,
    *,
    native_tls: bool = False,
) -> Listener:
    """Listen for a framed stream on TCP, and on loopback also on its Unix socket. Port 0 means any.
    Raises OSError.

    `connection_made` is called after the TLS handshake, and must call `admit` first. Without TLS
    there are no ticket clients.
    """
    loop = asyncio.get_running_loop()
    identity = own_identity()
    handshakes: set[TlsTransport] = set()
    hosted = "" if tickets is None else tickets.speak
    secured = protocol if tickets is None else partial(_TlsDispatcher, protocol, tickets)
    if identity is None:
        tcp = await loop.create_server(protocol, host, port)
    elif native_tls:
        acceptor = partial(_NativeTlsAcceptor, secured, identity, handshakes, hosted)
        tcp = await loop.create_server(acceptor, host, port)
    else:
        context = identity.hosting_context(hosted) if hosted else identity.server_context()
        tcp = await loop.create_server(secured, host, port, **_tls(context))
    unix = await listen_unix(protocol, host, tcp.sockets[0].getsockname()[1])
    return Listener([tcp] if unix is None else [tcp, unix], handshakes)


async def listen_unix(
    protocol: Callable[[], asyncio.Protocol], host: str, port: int, suffix: str = ""
) -> asyncio.Server | None:
    """Listen on the Unix socket of HOST:PORT only; None if that is not possible.

    A `suffix` names a further socket, for another protocol.
    """
    if (name := _unix_name(host, port)) is not None:
        # If the name is taken, peers can still use TCP.
        with suppress(OSError):
            loop = asyncio.get_running_loop()
            return await loop.create_unix_server(protocol, sock=_bound(name + suffix))
    return None


async def connect[Protocol: asyncio.BaseProtocol](
    protocol: Callable[[], Protocol], host: str, port: int, *, native_tls: bool = False
) -> Protocol:
    """Connect by the Unix socket if possible, else by TCP. Raises OSError if both fail.

    The kernel closes the connection if the peer stops answering (boreal.system.sockets).
    """
    loop = asyncio.get_running_loop()
    if (unix := connect_unix(host, port)) is not None:
        return (await loop.create_unix_connection(protocol, sock=unix))[1]
    identity = own_identity()
    if identity is not None and native_tls:
        return await _connect_native_tls(protocol, host, port, identity)
    tls = {} if identity is None else _tls(identity.client_context(), server_hostname=PEER_NAME)
    transport, connected = await loop.create_connection(protocol, host_for(host), port, **tls)
    notice_silence(transport)
    return connected


async def _connect_native_tls[Protocol: asyncio.BaseProtocol](
    protocol: Callable[[], Protocol], host: str, port: int, identity: Identity
) -> Protocol:
    factory = cast("Callable[[], asyncio.Protocol]", protocol)
    transport = TlsTransport(await connect_tcp(host, port), identity, factory, is_server=False)
    try:
        if error := await transport.handshake:
            raise error
    except BaseException:
        transport.abort()
        raise
    return cast("Protocol", transport.get_protocol())


async def connect_tcp(host: str, port: int) -> socket.socket:
    """A plain TCP socket, for a client that does its own TLS. Raises OSError if connecting
    fails.
    """
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_connection(asyncio.Protocol, host_for(host), port)
    return _take_socket(transport)


def _take_socket(transport: asyncio.Transport) -> socket.socket:
    """Close a TCP transport, and return its connection."""
    try:
        notice_silence(transport)
        return socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno()))
    finally:
        transport.abort()  # of this descriptor only


def _tls(context: ssl.SSLContext, **further: str) -> dict[str, Any]:
    """The event loop's arguments for a TLS connection."""
    return {
        "ssl": context,
        "ssl_handshake_timeout": HANDSHAKE_S,
        "ssl_shutdown_timeout": _SHUTDOWN_S,
        **further,
    }


def admit(transport: asyncio.BaseTransport) -> bool:
    """Set up an accepted connection; False if it comes from another user."""
    own = cast("socket.socket", transport.get_extra_info("socket"))
    if own.family != socket.AF_UNIX:
        notice_silence(transport)
        return True
    own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
    return is_own_user(own)


def is_own_user(connection: socket.socket) -> bool:
    """Whether the peer of a Unix socket has this process's user."""
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return bool(_CREDENTIALS.unpack(credentials)[1] == os.geteuid())


def _unix_name(host: str, port: int) -> str | None:
    """The abstract name of the Unix socket for HOST:PORT; None unless that is on loopback.

    It includes the certificate authority, so that a reused port never leads to another cluster,
    and the release, so that a heartbeat of another one goes by gRPC and is refused there.
    Like loopback, abstract names are private to a network namespace.
    """
    try:
        if not ip_address(host).is_loopback:
            return None
    except ValueError:
        return None
    identity = own_identity()
    cluster = "-" if identity is None else identity.cluster
    return f"\0boreal/{__version__}/{cluster}/{host}:{port}"


def _bound(name: str) -> socket.socket:
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        listening.bind(name)
    except OSError:
        listening.close()
        raise
    return listening


def connect_unix(host: str, port: int, suffix: str = "") -> socket.socket | None:
    """Connect by the Unix socket; None unless a process of this user listens there."""
    name = _unix_name(host, port)
    if name is None or host_for(host) != host:
        return None
    with suppress(OSError), ExitStack() as unless_ours:  # also when out of descriptors
        unix = unless_ours.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        unix.setblocking(False)
        unix.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        unix.connect(name + suffix)  # done at once, or not at all
        if is_own_user(unix):
            unless_ours.pop_all()
            return unix
    return None
