"""The fault proxy inside a container. network.c redirects the service's outgoing connections to
it.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import threading
from collections.abc import Mapping
from functools import partial
from ipaddress import IPv6Address
from pathlib import Path
from typing import Final

import uvloop

from boreal.names import CONTROL, HOST
from lab.faults.network_rules import NetworkRules
from lab.faults.proxy import RuleCache, relay

_DESTINATION: Final = struct.Struct("!16sH")
_CONTROL_PORT: Final = 7000
"""The control plane's port.

It identifies one behind a Kubernetes Service, whose address is no container's.
"""


class EgressProxy:
    """A proxy that applies network faults to a container's outgoing connections.

    It serves in a thread of its own, until the rules file in `directory` is deleted.
    """

    def __init__(self, name: str, directory: Path) -> None:
        """Start the proxy for the service that the rules call `name`."""
        self.peers: Mapping[str, str] = {}
        """The process behind each IP address."""
        (directory / "run").mkdir()
        self.rules = NetworkRules(directory)
        self.rules.begin()
        self._name = name
        listener = socket.create_server((HOST, 0))
        self.port: int = listener.getsockname()[1]
        serving = self._serve(listener, NetworkRules(directory))
        threading.Thread(target=uvloop.run, args=(serving,), daemon=True).start()

    async def _serve(self, listener: socket.socket, rules: NetworkRules) -> None:
        cache = RuleCache(rules)
        async with await asyncio.start_server(partial(self._accept, cache), sock=listener):
            await cache.watch()

    async def _accept(
        self, cache: RuleCache, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            packed, port = _DESTINATION.unpack(await reader.readexactly(_DESTINATION.size))
        except asyncio.IncompleteReadError, OSError:  # the service was killed
            writer.close()
            return
        address = IPv6Address(packed)
        host = str(address.ipv4_mapped or address)
        callee = self.peers.get(host, CONTROL if port == _CONTROL_PORT else host)
        await relay(cache, (self._name, callee), (host, port), reader, writer)
