"""The fault proxy in a container, to which network.c leads its service's outgoing connections."""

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
"""Identifies a control plane behind a Kubernetes Service, whose address is no container's."""


class EgressProxy:
    """Serves in a thread of its own, until the rules file in `directory` is deleted."""

    def __init__(self, name: str, directory: Path) -> None:
        """`name` is the service's name in the rules."""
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
        except (asyncio.IncompleteReadError, OSError):  # the service was killed
            writer.close()
            return
        address = IPv6Address(packed)
        host = str(address.ipv4_mapped or address)
        callee = self.peers.get(host, CONTROL if port == _CONTROL_PORT else host)
        await relay(cache, (self._name, callee), (host, port), reader, writer)
