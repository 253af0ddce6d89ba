"""Auto-pause: stops the instances of an idle cluster, and starts them for the next connection.

Whether a cluster is idle is for its instances to say: the endpoints know neither the sessions at an
instance's own port, nor those from before their own start.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from subprocess import SubprocessError
from typing import Final, NoReturn

from boreal.errors import BorealError, NotNow
from boreal.load_aware_timeout import stretched_s
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from boreal_cli.pausing import is_paused, pause_lock, resume
from control_plane.endpoints.choice import Routing
from control_plane.endpoints.server import Endpoints

_SHORTEST_S: Final = 0.5
_LONGEST_S: Final = 300.0
"""Between two looks at a cluster that may pause."""
_CHANGED_S: Final = 5.0
"""How soon it is seen that a cluster is to pause from now on."""
_ASK_S: Final = 5.0
_PREPARED_S: Final = 120.0
"""An instance admits clients again after so long, should this process hang."""

_log = logs.Log()


class AutoPause:
    """Pauses and resumes one cluster.

    Invariant: instances are stopped only while all of them reject clients and have no session.
    """

    def __init__(self, config: ClusterConfig, endpoints: Endpoints) -> None:
        self._config = config
        self._endpoints = endpoints
        self._processes = LocalProcesses(config.data_dir)
        self._routing: Routing | None = None
        self._came = 0
        self._activity: Mapping[str, compute_pb2.Activity] = {}
        """Of the instances that ran at the last look."""
        self._failure = ""
        self._news = asyncio.Event()
        endpoints.on_waiting = self._news.set
        endpoints.resumes = is_paused(config)

    def routed(self, routing: Routing) -> None:
        """Take the routing. An instance that somebody started by hand pauses like any other."""
        self._routing = routing
        self._news.set()

    async def keep(self) -> NoReturn:
        """Work until cancelled."""
        clock = asyncio.get_running_loop().time
        used_at = clock()
        while True:
            with suppress(BorealError):  # its directory may be gone in a moment
                self._config = cluster.load(self._config.data_dir)
            pause_s = self._config.pause_after_s
            next_s = min(max(pause_s / 10, _SHORTEST_S), _LONGEST_S)
            if self._waits():
                with self._logged("the cluster does not resume"):
                    await self._resume()
                used_at, next_s = clock(), _SHORTEST_S
            elif not pause_s or not self._running():
                self._endpoints.resumes = is_paused(self._config)
                used_at, next_s = clock(), _LONGEST_S if pause_s else _CHANGED_S
            elif await self._was_used():
                used_at = clock()
            elif clock() - used_at >= pause_s:
                with self._logged("the cluster does not pause"):
                    await self._pause()
                used_at = clock()
            await self._next_look(next_s)

    def _waits(self) -> bool:
        return any(self._endpoints.waiting.values())

    def _running(self) -> list[str]:
        return [name for name in self._config.instance_names if self._processes.status(name).alive]

    async def _next_look(self, within_s: float) -> None:
        """Return when a connection begins to wait or the routing changes, or after so long."""
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._news.wait()
        self._news.clear()

    @contextmanager
    def _logged(self, what: str) -> Iterator[None]:
        """Log a failure, unless it is the last one again. The next look tries anew."""
        try:
            yield
        except (BorealError, OSError, SubprocessError) as error:
            if self._failure != str(error):
                _log.warning(what, cluster=self._config.name, why=str(error))
            self._failure = str(error)
        else:
            self._failure = ""

    async def _resume(self) -> None:
        if is_paused(self._config):
            await asyncio.to_thread(resume, self._config, wait=False)
            _log.info("resumed for a connection", cluster=self._config.name)

    async def _was_used(self) -> bool:
        """Whether a client was connected since the last look, or may have been."""
        self._endpoints.resumes = self._endpoints.resumes and not self._all_serve()
        came, self._came = self._came, self._endpoints.came
        before, self._activity = self._activity, {}
        if self._endpoints.sessions or came != self._came:
            return True
        try:
            addresses = self._config.agent_addresses
            self._activity = {name: await _ask(name, addresses[name]) for name in self._running()}
        except BorealError as error:
            _log.debug("an instance does not tell its activity", why=str(error))
            return True
        return self._activity != before or any(each.busy for each in self._activity.values())

    def _all_serve(self) -> bool:
        return self._routing is not None and len(self._routing.routes) >= len(self._config.compute)

    async def _pause(self) -> None:
        """Stop the instances. BorealError, and they go on, if somebody needs them after all."""
        config = self._config
        routes = self._routing.routes if self._routing else ()
        writers = [route.instance for route in routes if route.writer]
        async with AsyncExitStack() as stack:
            stack.enter_context(pause_lock(config, pausing=True))
            stack.enter_context(self._processes.one_command_at_a_time())
            self._endpoints.resumes = True
            stack.enter_context(self._endpoints.holding())
            for name, seen in self._activity.items():
                await stack.enter_async_context(_prepared(name, config.agent_addresses[name], seen))
            if self._waits():
                return
            # The writer last: a reader that outlived it would be promoted.
            readers = [name for name in self._activity if name not in writers]
            await asyncio.to_thread(self._processes.stop, *readers)
            await asyncio.to_thread(self._processes.stop, *writers)
        _log.info("paused", cluster=config.name, instances=list(self._activity))


async def _ask(name: str, address: str) -> compute_pb2.Activity:
    async with open_channel(address) as channel:
        stub: compute_pb2_grpc.ComputeAsyncStub = compute_pb2_grpc.ComputeStub(channel)
        with calling(name, "GetActivity"):
            request = compute_pb2.GetActivityRequest()
            return await stub.GetActivity(request, timeout=stretched_s(_ASK_S))


@asynccontextmanager
async def _prepared(name: str, address: str, seen: compute_pb2.Activity) -> AsyncIterator[None]:
    """Within it the instance is ready to be stopped; unless it is, it admits clients after."""
    over = asyncio.Event()

    async def sent() -> AsyncIterator[compute_pb2.Activity]:
        yield seen
        await over.wait()

    async with open_channel(address) as channel:
        stub: compute_pb2_grpc.ComputeAsyncStub = compute_pb2_grpc.ComputeStub(channel)
        responses = aiter(stub.PreparePause(sent(), timeout=stretched_s(_PREPARED_S)))
        try:
            with calling(name, "PreparePause"):
                if await anext(responses, None) is None:
                    raise NotNow(f"{name} did not prepare for a pause")
            yield
        finally:
            over.set()
            # The stream ends when clients are admitted again; it breaks if the instance stopped.
            with suppress(BorealError), calling(name, "PreparePause"):
                await anext(responses, None)
