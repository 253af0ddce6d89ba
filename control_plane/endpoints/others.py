"""The endpoints of the other clusters on the storage nodes of a local one, all in this process.

An instance of theirs is started when somebody connects, and stopped when nobody has been connected
for as long as its cluster says. So a cluster at rest costs no more than its disk and two ports.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Container, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from subprocess import SubprocessError
from typing import Final, NoReturn

from grpc import aio

from boreal import logs
from boreal.command.process_commands import command_line
from boreal.errors import BorealError
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.rpc.identity import Identity
from control_plane.endpoints.addresses import by_address
from control_plane.endpoints.choice import Endpoint, Routing
from control_plane.endpoints.server import Endpoints, Entrance, Limits, listen
from control_plane.endpoints.watch import watch

LOOK_S: Final = 0.5
"""How soon a cluster is met that has just been made."""

_SETTLED_S: Final = 20.0
"""So long after a directory was made it is looked at each time whether it has a configuration."""

_CHANGED_S: Final = 5.0
"""How soon it is seen that a cluster is to rest from now on."""
_RARELY_S: Final = 300.0
"""So often an instance that was started and serves nobody is looked for."""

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
            rests = Rests(config, endpoints)

            def take_over(
                routing: Routing, endpoints: Endpoints = endpoints, rests: Rests = rests
            ) -> None:
                endpoints.take_over(routing)
                rests.told(serves=bool(routing.routes))
                _observe(directory, {route.instance for route in routing.routes})

            with _entrances(config) as entrances, _observed(config):
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(watch(channel, config.name, take_over, endpoints.left_alone))
                    tasks.create_task(rests.keep())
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


class Rests:
    """Starts and stops the instances of one cluster."""

    def __init__(self, config: ClusterConfig, endpoints: Endpoints) -> None:
        self._config = config
        self._endpoints = endpoints
        self._processes = LocalProcesses(config.data_dir)
        self._serves = False
        self._used_at = 0.0
        self._wanted = asyncio.Event()
        endpoints.on_waiting = self._wanted.set

    def told(self, *, serves: bool) -> None:
        """Whether an instance serves. One that somebody started by hand rests like any other."""
        if serves and not self._serves:
            self._used_at = asyncio.get_running_loop().time()
            self._wanted.set()
        self._serves = serves

    async def keep(self) -> NoReturn:
        """Work until cancelled."""
        clock = asyncio.get_running_loop().time
        self._used_at, came = clock(), 0
        while True:
            pause_s = self._pause_s()
            waits = any(self._endpoints.waiting.values())
            if waits:
                await self._do(self._wake)
            # Also those that have gone again: some clients connect for each statement.
            before, came = came, self._endpoints.came
            if waits or self._endpoints.sessions or came != before:
                self._used_at = clock()
                next_s = LOOK_S if waits else min(max(pause_s / 10, LOOK_S), _RARELY_S)
            else:
                next_s = min(self._used_at + pause_s - clock(), _RARELY_S)
                if pause_s and next_s <= 0:
                    await self._do(self._rest)
                    self._used_at = clock()
                    next_s = pause_s if self._serves else max(pause_s, _RARELY_S)
            await self._next_look(next_s if pause_s or waits else _CHANGED_S)

    def _pause_s(self) -> int:
        """After how long it is to rest by now: AWS's API changes that. 0: it is not to."""
        with suppress(BorealError):  # its directory may be gone in a moment
            self._config = cluster.load(self._config.data_dir)
        return self._config.pause_after_s

    async def _next_look(self, within_s: float) -> None:
        """Return when a connection begins to wait, or after so long."""
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._wanted.wait()
        self._wanted.clear()

    async def _do(self, work: Callable[[], None]) -> None:
        try:
            await asyncio.to_thread(work)
        except (BorealError, OSError, SubprocessError) as error:
            _log.warning("an instance is left as it is", cluster=self._config.name, why=str(error))

    def _wake(self) -> None:
        config = cluster.load(self._config.data_dir)
        if config.stopped or not config.compute:
            return  # that is for somebody else to change
        if any(self._processes.status(name).alive for name in config.instance_names):
            return  # the control plane finds the writer, and its launcher what died
        # A command that stops or drops the cluster has its way: this is refused, and tried again.
        with self._processes.one_command_at_a_time():
            config, moved = cluster.with_free_ports(cluster.load(self._config.data_dir))
            if moved:
                config.save()
            for name in config.instance_names:
                self._processes.start(name, command_line(config, name))
        _log.info("somebody connects: started what was at rest", cluster=config.name)

    def _rest(self) -> None:
        names = cluster.load(self._config.data_dir).instance_names
        alive = [name for name in names if self._processes.status(name).alive]
        if not alive:
            return
        with self._processes.one_command_at_a_time():
            self._processes.stop(*alive)
        _log.info("nobody is connected: stopped", cluster=self._config.name, instances=alive)
