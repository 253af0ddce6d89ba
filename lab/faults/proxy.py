"""`python -m lab.faults.proxy DATA_DIR`: the network between the processes of a local cluster.

Each process has a host of its own here, at which the ports of all the others are (boreal.rpc.via).
So the proxy knows both ends of a connection, and applies lab.faults.network_rules to it.
It ends with the file that has the weather.

Bounded: _MOST_UNDER_WAY pieces of _PIECE_BYTES each way of a connection.
"""

from __future__ import annotations

import asyncio
import random
import resource
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import uvloop

from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.names import CONTROL, ENDPOINTS, HOST
from lab.faults.network_rules import NetworkRules, is_cut, lag_s

_CHUNK_BYTES: Final = 64 * 1024
_MAX_IN_FLIGHT: Final = 64
_POLL_S: Final = 0.02


def hosts(config: ClusterConfig) -> dict[str, str]:
    """Where each process finds the others."""
    names = (CONTROL, ENDPOINTS, *(n.name for n in config.storage), *config.instance_names)
    return {name: f"127.0.77.{number}" for number, name in enumerate(names, 1)}


def ports(config: ClusterConfig) -> dict[int, str]:
    """Whose port is whose, of those that others of the cluster connect to."""
    found = {config.control_port: CONTROL}
    for node in config.storage:
        theirs = (node.log_port, node.frames_port, node.pages_port, node.page_frames_port)
        found |= dict.fromkeys(theirs, node.name)
    for entry in config.compute:
        found |= dict.fromkeys((entry.agent_port, entry.postgres_port), entry.name)
    return found


class RuleCache:
    """The weather, looked at often."""

    def __init__(self, network_rules: NetworkRules) -> None:
        self._network_rules = network_rules
        self._rules = network_rules.rules
        self._changed = asyncio.Event()
        self._rng = random.Random()  # noqa: S311 - how long a packet takes is nobody's secret

    async def watch(self) -> None:
        """Look until there is none."""
        while True:
            try:
                rules = self._network_rules.rules
            except FileNotFoundError:
                return
            if rules != self._rules:
                self._rules = rules
                self._changed.set()
                self._changed = asyncio.Event()
            await asyncio.sleep(_POLL_S)

    def lag_s(self, sender: str, receiver: str, size: int) -> float:
        """How much longer so many bytes take."""
        return lag_s(self._rules, sender, receiver, time.monotonic(), size, self._rng)

    async def await_path(self, sender: str, receiver: str) -> None:
        """Return once there is a way from the one to the other."""
        while is_cut(self._rules, sender, receiver, time.monotonic()):
            await self._changed.wait()


async def forward(
    cache: RuleCache,
    way: tuple[str, str],
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
) -> None:
    """Take bytes from the first process of `way` to the second, until it has no more; then say so.

    Also that it has no more takes its time: who is cut off does not learn that the other died.
    """
    pieces: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_MAX_IN_FLIGHT)
    loop = asyncio.get_running_loop()

    async def take() -> None:
        due = 0.0
        while True:
            try:
                piece = await reader.read(_CHUNK_BYTES)
            except ConnectionError:
                piece = b""
            due = max(due, loop.time() + cache.lag_s(*way, len(piece)))
            await pieces.put((due, piece))
            if not piece:
                return

    async def give() -> None:
        while True:
            due, piece = await pieces.get()
            if (rest_s := due - loop.time()) > 0:
                await asyncio.sleep(rest_s)
            await cache.await_path(*way)
            if not piece:
                break
            writer.write(piece)
            await writer.drain()
        writer.write_eof()

    taking = loop.create_task(take())
    try:
        with suppress(OSError, RuntimeError):  # whoever it was for has gone
            await give()
    finally:
        taking.cancel()


async def relay(
    cache: RuleCache,
    caller: str,
    callee: str,
    port: int,
    own: tuple[asyncio.StreamReader, asyncio.StreamWriter],
) -> None:
    """Serve one connection that `caller` made to a port of `callee`."""
    writers = [own[1]]
    try:
        await cache.await_path(caller, callee)
        there = await asyncio.open_connection(HOST, port, limit=_CHUNK_BYTES)
        writers.append(there[1])
        async with asyncio.TaskGroup() as ways:
            ways.create_task(forward(cache, (caller, callee), own[0], there[1]))
            ways.create_task(forward(cache, (callee, caller), there[0], own[1]))
    except OSError:
        own[1].transport.abort()  # nobody listens there
    finally:
        for writer in writers:
            writer.close()


async def serve(
    names: Mapping[str, str], whose: Mapping[int, str], network_rules: NetworkRules
) -> None:
    """Stand between the processes whose hosts and ports these are, for as long as there is any
    weather."""
    cache = RuleCache(network_rules)
    servers = []
    try:
        for caller, host in names.items():
            for port, callee in whose.items():

                async def come(
                    reader: asyncio.StreamReader,
                    writer: asyncio.StreamWriter,
                    caller: str = caller,
                    callee: str = callee,
                    port: int = port,
                ) -> None:
                    await relay(cache, caller, callee, port, (reader, writer))

                server = await asyncio.start_server(come, host, port, limit=_CHUNK_BYTES)
                servers.append(server)
        await cache.watch()
    finally:
        for server in servers:
            server.close()


def main() -> None:
    """Serve the cluster in the directory that the command line names."""
    (data_dir,) = map(Path, sys.argv[1:])
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    config = cluster.load(data_dir)
    uvloop.run(serve(hosts(config), ports(config), NetworkRules(data_dir)))


if __name__ == "__main__":
    main()
