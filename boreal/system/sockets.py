"""TCP options for connections that are not gRPC's."""

from __future__ import annotations

import socket
from asyncio import BaseTransport

_IDLE_S = 5
_PROBE_S = 5
_PROBES = 2
GIVE_UP_MS = 10_000


def notice_silence(transport: BaseTransport) -> None:
    """Make the kernel close a connection whose peer has not answered for GIVE_UP_MS.

    By default it retransmits for 15 minutes with growing pauses, so the connection stays useless
    long after the network is repaired (tcp(7), TCP_USER_TIMEOUT).
    """
    own: socket.socket = transport.get_extra_info("socket")
    own.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    own.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _IDLE_S)
    own.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _PROBE_S)
    own.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, GIVE_UP_MS)


def tune_relayed(own: socket.socket) -> None:
    """Set up one side of a relayed database connection, which may stay unread for any time."""
    own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # The peers' own keepalives end here, so only the relay can detect a dead machine.
    own.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    own.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _IDLE_S)
    own.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _PROBE_S)
    own.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, _PROBES)
