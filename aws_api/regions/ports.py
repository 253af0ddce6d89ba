"""The listening sockets of a service: its own port's, and those of its peers' ports.

Linked services hold the same sockets, which they hand to each other over a Unix socket. The kernel
then has one queue for each port, so a service that is killed or suspended loses no new connection.
With SO_REUSEPORT a suspended one would keep its share of them.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NoReturn

from aiohttp import web

from aws_api.regions.peers import Peers
from boreal.errors import BadUsage
from boreal.local import aws
from boreal.observability import logs
from boreal.system.socket_paths import bind

_REFRESH_S: Final = 1.0
_ANSWER_S: Final = 2.0
_MAX_SOCKETS: Final = 253
"""The most sockets that can be handed over, which is Linux's limit for one message."""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Address:
    """Where a service listens for clients."""

    host: str
    port: int
    certificate: ssl.SSLContext | None = None
    """The TLS context for serving HTTPS; None for plain HTTP."""


class Listeners:
    """Keeps a service listening at its own port and at those of the currently linked fleets."""

    def __init__(
        self, fleet: Path, own: Address, peers: Peers, public: web.BaseRunner, inner: web.BaseRunner
    ) -> None:
        """Prepare to listen. `public` serves clients, and `inner` the requests that peers
        forward.
        """
        self._fleet, self._own, self._peers = fleet, own, peers
        self._public, self._inner = public, inner
        self._sites: dict[int, tuple[socket.socket, web.BaseSite]] = {}
        self._handover: socket.socket | None = None

    async def start(self) -> None:
        """Begin to listen. Raises BadUsage if the port is taken and there are no linked fleets."""
        if self._peers.by_region:
            await self._follow_peers()
            return
        own = self._own
        try:
            family = socket.AF_INET6 if ":" in own.host else socket.AF_INET
            await self._serve(socket.create_server((own.host, own.port), family=family))
        except OSError as error:
            raise BadUsage(f"cannot listen on {own.host}:{own.port}: {error.strerror}") from error

    async def run(self) -> NoReturn:
        """Periodically reread the links and adjust the listening ports, until cancelled."""
        while True:
            await asyncio.sleep(_REFRESH_S)
            self._peers.refresh()
            await self._follow_peers()

    def close(self) -> None:
        """Stop handing sockets to linked fleets. aiohttp's runners close all the other sockets."""
        if self._handover:
            asyncio.get_running_loop().remove_reader(self._handover)
            self._handover.close()
            for name in (aws.PORTS_SOCKET, aws.API_SOCKET):
                (self._fleet / aws.NAME / name).unlink(missing_ok=True)

    async def _follow_peers(self) -> None:
        peers = self._peers.by_region.values()
        wanted = {self._own.port, *(each.port for each in peers if each.port)}
        for port in self._sites.keys() - wanted:
            await self._release(port)
        for port in wanted - self._sites.keys():
            with suppress(OSError):  # a peer has it, or another program does
                await self._serve(socket.create_server((self._own.host, port)))
        for peer in peers:
            if wanted - self._sites.keys():
                for each in await asyncio.to_thread(_sockets_of, peer.fleet):
                    if each.getsockname()[1] in wanted - self._sites.keys():
                        await self._serve(each)
                    else:
                        each.close()
        if peers and not self._handover:
            await self._open_to_peers()

    async def _serve(self, listener: socket.socket) -> None:
        port = listener.getsockname()[1]
        site = web.SockSite(self._public, listener, ssl_context=self._own.certificate)
        await site.start()
        self._sites[port] = (listener, site)
        _log.info("serving AWS's API", host=self._own.host, port=port)

    async def _release(self, port: int) -> None:
        """Stop listening at a former peer's port, and end the keep-alive connections to it.

        Their clients' keys are no longer known here.
        """
        await self._sites.pop(port)[1].stop()
        accepted = [
            each
            for each in (self._public.server.connections if self._public.server else ())
            if each.transport and each.transport.get_extra_info("sockname")[1] == port
        ]
        for each in accepted:
            each.close()
        await asyncio.gather(*(each.shutdown() for each in accepted))

    async def _open_to_peers(self) -> None:
        """Open the Unix sockets for linked fleets: one passes them this service's listening
        sockets, and the other takes their forwarded requests.

        `boreal aws-env` waits for the second, so that one comes last.
        """
        self._handover = handover = _listen(self._fleet, aws.PORTS_SOCKET)
        asyncio.get_running_loop().add_reader(handover, self._hand_over, handover)
        await web.SockSite(self._inner, _listen(self._fleet, aws.API_SOCKET)).start()

    def _hand_over(self, handover: socket.socket) -> None:
        with suppress(OSError):  # the peer has given up, and will ask again
            connection, _ = handover.accept()
            with connection:
                descriptors = [listener.fileno() for listener, _ in self._sites.values()]
                socket.send_fds(connection, [b"\0"], descriptors)


def _listen(fleet: Path, name: str) -> socket.socket:
    listener = bind(fleet / aws.NAME / name)
    listener.listen()
    listener.setblocking(False)
    return listener


def _sockets_of(fleet: Path) -> list[socket.socket]:
    """The listening sockets of a peer's service; none if it does not answer. Blocks."""
    with suppress(OSError), ExitStack() as stack:
        connection = stack.enter_context(socket.socket(socket.AF_UNIX))
        connection.settimeout(_ANSWER_S)
        connection.connect(stack.enter_context(aws.socket_path(fleet, aws.PORTS_SOCKET)))
        _, descriptors, _, _ = socket.recv_fds(connection, 1, _MAX_SOCKETS)
        found = [socket.socket(fileno=each) for each in descriptors]
        for each in found:
            each.set_inheritable(False)
        return found
    return []
