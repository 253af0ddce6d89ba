"""Unix sockets on which the agent serves only its own database server."""

from __future__ import annotations

import socket
from pathlib import Path

from boreal.system.socket_paths import bind
from compute_node.lease import FileOwner


def listen_for(account: FileOwner, path: Path) -> socket.socket:
    """Bind a socket at `path`, replacing any old one, that only `account` can connect to.

    The caller must call `listen`.
    """
    listener = bind(path)
    path.chmod(0o600)
    account.own(path)
    return listener
