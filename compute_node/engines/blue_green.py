"""The engine-independent part of a writer's work in a blue/green deployment.

Blue's databases record the deployment, and green inherits that as a clone. A writer that finds
another deployment there than its cluster's removes all of it. So nothing is left in a clone or a
restore, after a switchover, or of a deployment that was deleted while the writer was down.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from contextlib import aclosing
from typing import ClassVar, Final, NoReturn

from boreal.comparison.server import Pair, Server
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BorealError, Failed, MalformedRequest, NotNow
from boreal.observability import logs
from boreal.rpc.generated.compute_pb2 import BlueContents, BlueGreenRequest, BlueGreenResponse
from compute_node.config import BLUE_GREEN
from compute_node.engines.blue_green_comparison import ComparedEngine, Comparison, read_changed
from compute_node.orders import Orders

NAME: Final = BLUE_GREEN
"""The name of green's account on blue, and of all other objects of a deployment."""
_RETRY_S: Final = 2.0
_POLL_S: Final = 0.005
_BEHIND_S: Final = 2.0
"""How long to wait for green to catch up before its replication is checked for errors."""

_log = logs.Log()


class Deployment(ComparedEngine):
    """A writer's part in a blue/green deployment, as blue or as green.

    It serves the ControlBlueGreen call. Each engine has a subclass.
    """

    error: ClassVar[type[Exception]]
    """The base exception of the engine's client library."""

    def __init__(self, orders: Orders) -> None:
        self._orders = orders
        self._changing = asyncio.Lock()
        self._comparison: Comparison | None = None
        self._behind: LoadAwareTimeout | None = None
        self.drained = asyncio.Event()
        """An event that the writer sets once no client can commit any more."""

    async def run(self) -> NoReturn:
        """Remove the objects that other blue/green deployments have left, until cancelled."""
        try:
            while True:
                own = self._orders.cluster.blue_green
                try:
                    await self._remove_others()
                except (BorealError, OSError, self.error) as error:
                    _log.info("cannot remove a blue/green deployment yet", reason=str(error))
                    await asyncio.sleep(_RETRY_S)
                else:
                    await self._orders.await_deployment(own.__ne__)
        finally:
            if self._comparison:
                await self._comparison.cancel()

    async def control(self, request: BlueGreenRequest) -> BlueGreenResponse:
        """Carry out the request's action, and return its result.

        Raises BadUsage if blue cannot be replicated, Failed if the action fails, and NotNow if it
        may be repeated, as after an error from the server.
        """
        try:
            if request.action == request.CHECK:
                await self.check()
                return BlueGreenResponse()
            await self._orders.await_deployment(request.id.__eq__)  # the call has a deadline
            return await self._act(request)
        except (OSError, self.error) as error:
            raise NotNow(str(error).strip()) from error

    async def _act(self, request: BlueGreenRequest) -> BlueGreenResponse:
        response = BlueGreenResponse()
        match request.action:
            case BlueGreenRequest.PUBLISH:
                await self._remove_others()
                async with self._changing:
                    response.password = await self.publish(request.id)
            case BlueGreenRequest.WATCH:
                return await self.watch()
            case BlueGreenRequest.READ:
                return await self._read(request)
            case BlueGreenRequest.SUBSCRIBE:
                async with self._changing:
                    await self.subscribe(request)
            case BlueGreenRequest.STATUS:
                async with self._changing:
                    await self._end_comparison()
                response.problem = await self.problem()
            case BlueGreenRequest.COMPARE:
                return await self._compare(request)
            case BlueGreenRequest.CATCH_UP:
                await self._catch_up(request.contents)
            case BlueGreenRequest.TAKE_OVER:
                response.durable_lsn = await self._take_over(request.contents)
            case _:
                raise MalformedRequest(f"a blue/green deployment has no action {request.action}")
        return response

    async def _read(self, request: BlueGreenRequest) -> BlueGreenResponse:
        if request.drained:
            await self.drained.wait()
        response = await self.read(request.contents, final=request.drained)
        response.contents.switchover = request.contents.switchover
        async with aclosing(self.own_server()) as blue:
            response.contents.tables.extend(await read_changed(blue, request.contents.tables))
        return response

    async def _compare(self, request: BlueGreenRequest) -> BlueGreenResponse:
        async with self._changing:
            if not self._comparison or self._comparison.switchover != request.switchover:
                await self._end_comparison()
                pair = Pair(
                    source=await self.blue_server(request.endpoint),
                    replica=self.own_server(),
                    has_applied=self._has_applied,
                    same_columns=False,
                )
                self._comparison = Comparison(self, pair, request.switchover)
            comparison = self._comparison
        return await comparison.poll()

    async def _end_comparison(self) -> None:
        comparison, self._comparison, self._behind = self._comparison, None, None
        try:
            if comparison:
                await comparison.cancel()
        finally:
            self.allow_writes()

    async def _has_applied(self, position: str) -> bool:
        """Whether green has applied blue's changes up to `position`.

        Raises Failed if the replication is broken.
        """
        if await self.has_applied(position):
            self._behind = None
            return True
        self._behind = self._behind or LoadAwareTimeout(_BEHIND_S)
        if self._behind.is_over():
            self._behind = None
            if problem := await self.problem():
                raise Failed(problem)
        return False

    async def _catch_up(self, contents: BlueContents) -> None:
        while not await self._has_applied(contents.position):  # the call has a deadline
            await asyncio.sleep(_POLL_S)
        await self.set_counters(contents)

    async def _take_over(self, contents: BlueContents) -> int:
        async with self._changing:
            if not self._comparison or self._comparison.switchover != contents.switchover:
                raise Failed(
                    "the tables were not compared: green's writer has restarted. Repeat the "
                    "switchover"
                )
            await self._catch_up(contents)
            await self._comparison.check_changed(contents.tables)
            return await self.take_over(contents)

    async def _remove_others(self) -> None:
        async with self._changing:
            if (found := await self.recorded()) not in {"", self._orders.cluster.blue_green}:
                await self._end_comparison()
                await self.remove()
                _log.info("blue/green deployment removed", id=found)

    @abstractmethod
    async def recorded(self) -> str:
        """The id of the deployment that the databases record; empty if there is none."""

    @abstractmethod
    async def remove(self) -> None:
        """Remove the blue/green deployment's database objects, and last the record of its id."""

    @abstractmethod
    async def check(self) -> None:
        """Check that all of blue's changes can be replicated. BadUsage if not."""

    @abstractmethod
    async def publish(self, deployment: str) -> str:
        """Make blue keep its changes for green, and return a new password for green's account."""

    @abstractmethod
    async def watch(self) -> BlueGreenResponse:
        """Report green's lag, if blue knows it, and what blocks a switchover at present.

        Raises BadUsage if blue has made a change that cannot be replicated.
        """

    @abstractmethod
    async def read(self, compared: BlueContents, *, final: bool) -> BlueGreenResponse:
        """Return blue's log position and sequences, together with the checks and report of `watch`.

        `compared` is the result of the table comparison. `final` says that blue is drained. The
        caller adds the tables' checksums.
        """

    @abstractmethod
    async def subscribe(self, request: BlueGreenRequest) -> None:
        """Make green replicate from blue, starting at the point at which it was cloned."""

    @abstractmethod
    async def problem(self) -> str:
        """Why green's replication fails; empty if it works."""

    @abstractmethod
    async def blue_server(self, endpoint: str) -> Server:
        """Green's connection to blue for comparing tables, with the replication's login."""

    @abstractmethod
    async def has_applied(self, position: str) -> bool:
        """Whether green has applied all blue's changes before `position`. It may wait briefly."""

    @abstractmethod
    async def set_counters(self, contents: BlueContents) -> None:
        """Make green hand out no value of a sequence or AUTO_INCREMENT that blue has used."""

    @abstractmethod
    async def take_over(self, contents: BlueContents) -> int:
        """Take green's last step before it replaces blue.

        Returns a durable LSN after all of green's changes, or 0 if that is unknown.
        """
