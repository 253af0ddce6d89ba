"""How the connections of framed lanes (boreal.frames) are made, at both ends.

Between machines they are TCP with mutual TLS. Between two processes of one machine that is a detour
on the path of every commit and every page: there a Unix socket leads to the same listener. The
kernel says who is at its other end (SO_PEERCRED, unix(7)); only the same user is spoken with.
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
import struct
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from ipaddress import ip_address
from typing import Any, Final, NamedTuple, TypeVar, cast

from boreal.rpc.edge import own_identity
from boreal.rpc.identity import PEER_NAME
from boreal.rpc.via import host_for
from boreal.sockets import notice_silence

_HANDSHAKE_S: Final = 5.0
_GOODBYE_S: Final = 1.0
"""Of a lane that is closed in order: a peer that is gone does not answer."""
_BUFFER_BYTES: Final = 1024 * 1024
"""The most an append or an answer carries. The kernel may allow less (net.core.wmem_max)."""
_CREDENTIALS = struct.Struct("3i")
"""struct ucred: pid, uid, gid."""

_Protocol = TypeVar("_Protocol", bound=asyncio.BaseProtocol)


class Listener:
    """Where a lane's peers arrive."""

    def __init__(self, servers: list[asyncio.Server]) -> None:
        """The first of `servers` is the one on TCP."""
        self._servers = servers
        self.port = int(servers[0].sockets[0].getsockname()[1])

    def close(self) -> None:
        """Take no more of them."""
        for server in self._servers:
            server.close()

    async def wait_closed(self) -> None:
        """Return once those that came have gone."""
        for server in self._servers:
            await server.wait_closed()


class Guests(NamedTuple):
    """Who may come to a lane's port by TLS without a certificate, and proves himself otherwise."""

    speak: str
    """What they must name in the handshake (ALPN)."""
    protocol: Callable[[], asyncio.Protocol]


class _Porter(asyncio.Protocol):
    """Hands a connection on after its handshake: to the lane only if it showed a certificate."""

    def __init__(self, member: Callable[[], asyncio.Protocol], guests: Guests) -> None:
        self._member = member
        self._guests = guests

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if transport.get_extra_info("peercert"):
            protocol = self._member()
        elif transport.get_extra_info("ssl_object").selected_alpn_protocol() == self._guests.speak:
            protocol = self._guests.protocol()
        else:
            cast("asyncio.Transport", transport).abort()
            return
        transport.set_protocol(protocol)
        protocol.connection_made(transport)


async def listen(
    protocol: Callable[[], asyncio.Protocol], host: str, port: int, guests: Guests | None = None
) -> Listener:
    """Listen, on any port if it is 0. OSError if that cannot be.

    A connection is made, as far as its protocol can tell, once the peer has shown its certificate.
    It first asks `admit` about it. Without certificates there are no guests.
    """
    loop = asyncio.get_running_loop()
    identity = own_identity()
    if identity is not None and guests is not None:
        tls = _tls(identity.hosting_context(guests.speak))
        far = await loop.create_server(partial(_Porter, protocol, guests), host, port, **tls)
    else:
        tls = {} if identity is None else _tls(identity.server_context())
        far = await loop.create_server(protocol, host, port, **tls)
    near = await listen_near(protocol, host, far.sockets[0].getsockname()[1])
    return Listener([far] if near is None else [far, near])


async def listen_near(
    protocol: Callable[[], asyncio.Protocol], host: str, port: int, door: str = ""
) -> asyncio.Server | None:
    """Listen for processes of this machine only; None if that cannot be. As `listen` else.

    A lane may have further doors, at which something else is spoken.
    """
    if (name := _shortcut(host, port)) is not None:
        # Taken: by whom it is not ours to judge, and everyone can come by TCP.
        with suppress(OSError):
            loop = asyncio.get_running_loop()
            return await loop.create_unix_server(protocol, sock=_bound(name + door))
    return None


async def connect(protocol: Callable[[], _Protocol], host: str, port: int) -> _Protocol:
    """Connect to a listener, by the shortest way there is. OSError if there is none.

    A peer that falls silent is given up by the kernel (boreal.sockets).
    """
    loop = asyncio.get_running_loop()
    if (near := reach(host, port)) is not None:
        return (await loop.create_unix_connection(protocol, sock=near))[1]
    identity = own_identity()
    tls = {} if identity is None else _tls(identity.client_context(), server_hostname=PEER_NAME)
    transport, connected = await loop.create_connection(protocol, host_for(host), port, **tls)
    notice_silence(transport)
    return connected


async def dial(host: str, port: int) -> socket.socket:
    """A bare connection by TCP, for a guest to go on with. OSError if there is none."""
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_connection(asyncio.Protocol, host_for(host), port)
    try:
        notice_silence(transport)
        return socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno()))
    finally:
        transport.abort()  # of this descriptor only


def _tls(context: ssl.SSLContext, **further: str) -> dict[str, Any]:
    """What the event loop is told of a connection with TLS."""
    return {
        "ssl": context,
        "ssl_handshake_timeout": _HANDSHAKE_S,
        "ssl_shutdown_timeout": _GOODBYE_S,
        **further,
    }


def admit(transport: asyncio.BaseTransport) -> bool:
    """Make a connection that `listen` accepted ready; False if it is not to be spoken on."""
    own = cast("socket.socket", transport.get_extra_info("socket"))
    if own.family != socket.AF_UNIX:
        notice_silence(transport)
        return True
    own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
    return _is_own_user(own)


def _is_own_user(connection: socket.socket) -> bool:
    told = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return bool(_CREDENTIALS.unpack(told)[1] == os.geteuid())


def _shortcut(host: str, port: int) -> str | None:
    """The abstract name of the Unix socket that leads where HOST:PORT does; None: there is none.

    A cluster's authority is part of it, so nobody ends up at another cluster's node that got the
    port since. Abstract names are seen in one network namespace only, as loopback is.
    """
    try:
        if not ip_address(host).is_loopback:
            return None
    except ValueError:
        return None
    identity = own_identity()
    cluster = "-" if identity is None else identity.cluster
    return f"\0boreal/{cluster}/{host}:{port}"


def _bound(name: str) -> socket.socket:
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        listening.bind(name)
    except OSError:
        listening.close()
        raise
    return listening


def reach(host: str, port: int, door: str = "") -> socket.socket | None:
    """A connection by the Unix socket; None if nobody of ours listens there."""
    name = _shortcut(host, port)
    if name is None or host_for(host) != host:
        return None
    with suppress(OSError), ExitStack() as unless_ours:  # also for want of descriptors
        near = unless_ours.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        near.setblocking(False)
        near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        near.connect(name + door)  # done at once, or not at all
        if _is_own_user(near):
            unless_ours.pop_all()
            return near
    return None
