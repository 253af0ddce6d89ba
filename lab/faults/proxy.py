"""`python -m lab.faults.proxy DATA_DIR`: the network between the processes of a local cluster.

Each process has a host of its own here, at which the ports of all the others are (boreal.rpc.via).
So the proxy knows who speaks to whom, and treats the bytes as the weather is (lab.faults.weather).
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
from lab.faults.weather import Weather, is_cut, lag_s

_PIECE_BYTES: Final = 64 * 1024
_MOST_UNDER_WAY: Final = 64
_LOOK_S: Final = 0.02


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


class Sky:
    """The weather, looked at often."""

    def __init__(self, weather: Weather) -> None:
        self._weather = weather
        self._rules = weather.rules
        self._changed = asyncio.Event()
        self._luck = random.Random()  # noqa: S311 - how long a packet takes is nobody's secret

    async def watch(self) -> None:
        """Look until there is none."""
        while True:
            try:
                rules = self._weather.rules
            except FileNotFoundError:
                return
            if rules != self._rules:
                self._rules = rules
                self._changed.set()
                self._changed = asyncio.Event()
            await asyncio.sleep(_LOOK_S)

    def lag_s(self, sender: str, receiver: str, size: int) -> float:
        """How much longer so many bytes take."""
        return lag_s(self._rules, sender, receiver, time.monotonic(), size, self._luck)

    async def passes(self, sender: str, receiver: str) -> None:
        """Return once there is a way from the one to the other."""
        while is_cut(self._rules, sender, receiver, time.monotonic()):
            await self._changed.wait()


async def carry(
    sky: Sky, way: tuple[str, str], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Take bytes from the first process of `way` to the second, until it has no more; then say so.

    Also that it has no more takes its time: who is cut off does not learn that the other died.
    """
    pieces: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_MOST_UNDER_WAY)
    loop = asyncio.get_running_loop()

    async def take() -> None:
        due = 0.0
        while True:
            try:
                piece = await reader.read(_PIECE_BYTES)
            except ConnectionError:
                piece = b""
            due = max(due, loop.time() + sky.lag_s(*way, len(piece)))
            await pieces.put((due, piece))
            if not piece:
                return

    async def give() -> None:
        while True:
            due, piece = await pieces.get()
            if (rest_s := due - loop.time()) > 0:
                await asyncio.sleep(rest_s)
            await sky.passes(*way)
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
    sky: Sky,
    caller: str,
    callee: str,
    port: int,
    own: tuple[asyncio.StreamReader, asyncio.StreamWriter],
) -> None:
    """Serve one connection that `caller` made to a port of `callee`."""
    writers = [own[1]]
    try:
        await sky.passes(caller, callee)
        there = await asyncio.open_connection(HOST, port, limit=_PIECE_BYTES)
        writers.append(there[1])
        async with asyncio.TaskGroup() as ways:
            ways.create_task(carry(sky, (caller, callee), own[0], there[1]))
            ways.create_task(carry(sky, (callee, caller), there[0], own[1]))
    except OSError:
        own[1].transport.abort()  # nobody listens there
    finally:
        for writer in writers:
            writer.close()


async def serve(names: Mapping[str, str], whose: Mapping[int, str], weather: Weather) -> None:
    """Stand between the processes whose hosts and ports these are, for as long as there is any
    weather."""
    sky = Sky(weather)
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
                    await relay(sky, caller, callee, port, (reader, writer))

                server = await asyncio.start_server(come, host, port, limit=_PIECE_BYTES)
                servers.append(server)
        await sky.watch()
    finally:
        for server in servers:
            server.close()


def main() -> None:
    """Serve the cluster in the directory that the command line names."""
    (data_dir,) = map(Path, sys.argv[1:])
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    config = cluster.load(data_dir)
    uvloop.run(serve(hosts(config), ports(config), Weather(data_dir)))


if __name__ == "__main__":
    main()
