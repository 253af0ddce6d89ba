"""A listening socket that refuses connections while its instance is down."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable

from boreal.errors import BadUsage
from control_plane.endpoints.listeners import BACKLOG, Listener
from control_plane.endpoints.load_balancing import Endpoint, Selection


class Gate:
    """A bound socket that can start and stop listening without giving up its address.

    SO_REUSEADDR is off while it does not listen, or another socket could bind the same address.
    """

    def __init__(self, host: str, port: int, members: Callable[[], Selection]) -> None:
        """Bind the address, without listening yet. Raises BadUsage if it is not available."""
        self.members = members
        self.accepted = 0
        """The number of connections that the socket has accepted."""
        self._listening = asyncio.Event()
        self._socket = socket.socket()
        self._socket.setblocking(False)
        try:
            self._allow_reuse(allowed=True)
            self._socket.bind((host, port))
            self._allow_reuse(allowed=False)
        except OSError as error:
            self.close()
            raise BadUsage(f"cannot listen on {host}:{port}: {error.strerror}") from error
        self.listener = Listener(self._socket, Endpoint.INSTANCE, self._accept, self._listening)

    def set_listening(self, *, listening: bool) -> None:
        """Start or stop accepting connections."""
        if listening and not self._listening.is_set():
            self._allow_reuse(allowed=True)  # earlier connections still have the address
            self._socket.listen(BACKLOG)
            self._listening.set()
        elif self._listening.is_set() and not listening:
            self._listening.clear()
            self._socket.shutdown(socket.SHUT_RD)  # Linux leaves it bound
            self._allow_reuse(allowed=False)

    def close(self) -> None:
        """Close the socket, which releases its address."""
        self._socket.close()

    def _accept(self) -> Selection:
        """The router asks for the members once for each connection."""
        self.accepted += 1
        return self.members()

    def _allow_reuse(self, *, allowed: bool) -> None:
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, allowed)
