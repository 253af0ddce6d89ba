"""The endpoints of the other clusters on the storage nodes of a local one, all in this process.

An instance of theirs is started when somebody connects, and stopped when nobody has been connected
for as long as its cluster says. So a cluster at rest costs no more than its disk and two ports.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Container, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NoReturn

from grpc import aio

from boreal.errors import BorealError
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.observability import logs
from boreal.rpc.identity import Identity
from control_plane.endpoints.addresses import by_address
from control_plane.endpoints.auto_pause import AutoPause
from control_plane.endpoints.choice import Endpoint, Routing
from control_plane.endpoints.server import Endpoints, Entrance, Limits, listen
from control_plane.endpoints.watch import watch

LOOK_S: Final = 0.5
"""How soon a cluster is met that has just been made."""

_SETTLED_S: Final = 20.0
"""So long after a directory was made it is looked at each time whether it has a configuration."""

_log = logs.Log()


async def serve_others(
    data_dir: Path, channel: aio.Channel, limits: Limits, identity: Identity | None
) -> NoReturn:
    """Serve them as they come and go, until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        served: dict[Path, tuple[Home, asyncio.Task[None]]] = {}
        looked_at = 0.0
        while True:
            if _settled(data_dir) and time.monotonic() - looked_at < _SETTLED_S:
                await asyncio.sleep(LOOK_S)
                continue
            looked_at = time.monotonic()
            there = set(cluster.others(data_dir))
            same = {each for each, (home, _) in served.items() if home.is_there()}
            for gone in served.keys() - (there & same):
                home, task = served.pop(gone)
                task.cancel()
                home.leave()
            for directory in there - served.keys():
                with suppress(FileNotFoundError):  # it has just gone
                    home = Home(directory)
                    work = _serve(directory, channel, limits, identity)
                    task = tasks.create_task(work, name=f"endpoints {directory.name}")
                    served[directory] = home, task
            await asyncio.sleep(LOOK_S)


class Home:
    """A cluster's directory, told from that of a later cluster with the same name.

    It is held open: until then no other one gets its inode.
    """

    def __init__(self, directory: Path) -> None:
        """FileNotFoundError if it is not there."""
        self._directory = directory
        self._held = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)

    def is_there(self) -> bool:
        """Whether the cluster is still the one it was."""
        try:
            now = self._directory.stat()
        except FileNotFoundError:
            return False
        return os.path.samestat(os.fstat(self._held), now)

    def leave(self) -> None:
        """Forget it."""
        os.close(self._held)


def _settled(data_dir: Path) -> bool:
    """Whether no cluster came or went lately: then none is looked for, which fifty would cost."""
    try:
        return time.time() - (data_dir / cluster.CLUSTERS).stat().st_mtime > _SETTLED_S
    except FileNotFoundError:
        return True  # there never was one


async def _serve(
    directory: Path, channel: aio.Channel, limits: Limits, identity: Identity | None
) -> NoReturn:
    """Serve one until cancelled. What ails it is no matter to the others."""
    told = ""
    while True:
        try:
            config = cluster.load(directory)
            endpoints = Endpoints(limits, identity.public_context() if identity else None)
            pause = AutoPause(config, endpoints)

            def take_over(
                routing: Routing, endpoints: Endpoints = endpoints, pause: AutoPause = pause
            ) -> None:
                endpoints.take_over(routing)
                pause.routed(routing)
                _observe(directory, {route.instance for route in routing.routes})

            with _entrances(config) as entrances, _observed(config):
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(watch(channel, config.name, take_over, endpoints.left_alone))
                    tasks.create_task(pause.keep())
                    await endpoints.run(entrances)
        except (BorealError, OSError) as error:
            if told != str(error):
                _log.error("a cluster has no endpoints", cluster=directory.name, why=str(error))
            told = str(error)
        await asyncio.sleep(LOOK_S)


def _observe(directory: Path, instances: Container[str]) -> None:
    try:
        cluster.observe_others(cluster.load(directory), instances)  # their ports may be others now
    except (BorealError, OSError) as error:
        _log.warning("Prometheus is not told", cluster=directory.name, why=str(error))


@contextmanager
def _observed(config: ClusterConfig) -> Iterator[None]:
    """Until its endpoints end: then it is down, or gone."""
    try:
        yield
    finally:
        cluster.observe_others(config, ())


@contextmanager
def _entrances(config: ClusterConfig) -> Iterator[list[Entrance]]:
    ports = {Endpoint.WRITER: config.postgres_port, Endpoint.READER: config.reader_port}
    with ExitStack() as opened:
        yield [
            *(
                Entrance(
                    listener=opened.enter_context(listen(config.hosts.writer, port)),
                    endpoint=endpoint,
                )
                for endpoint, port in ports.items()
            ),
            *by_address(
                config.hosts, config.postgres_port, [config.postgres_port], config.data_dir, opened
            ),
        ]
