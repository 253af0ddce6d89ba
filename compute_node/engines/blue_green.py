"""A writer's part in a blue/green deployment, as far as it is the same for every engine.

Blue's databases record the deployment, and green inherits that as a clone. A writer that finds
another deployment there than its cluster's removes all of it. So nothing is left in a clone or a
restore, after a switchover, or of a deployment that was deleted while the writer was down.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import ClassVar, Final, NoReturn

from boreal.errors import BadUsage, BorealError, Failed, MalformedRequest, NotNow
from boreal.observability import logs
from boreal.rpc.generated.compute_pb2 import BlueContents, BlueGreenRequest, BlueGreenResponse
from compute_node.orders import Orders

NAME: Final = "boreal_blue_green"
"""Of the account with which green logs in at blue, and of all other objects of a deployment."""
CHECKSUM_BYTES: Final = 8 * 2**20
"""How much of the tables is compared while writes stall."""
_RETRY_S: Final = 2.0
_SHOWN: Final = 5

_log = logs.Log()


def listed(names: Iterable[object]) -> str:
    """A few of them, for a message."""
    texts = [str(each) for each in names]
    more = f" and {len(texts) - _SHOWN} more" if len(texts) > _SHOWN else ""
    return ", ".join(texts[:_SHOWN]) + more


class Deployment(ABC):
    """Serves Compute.ControlBlueGreen, whose actions describe the abstract methods."""

    error: ClassVar[type[Exception]]
    """The base exception of the engine's client library."""

    def __init__(self, orders: Orders) -> None:
        self._orders = orders
        self._changing = asyncio.Lock()
        self.drained = asyncio.Event()
        """To be set once no client can commit any more."""

    async def run(self) -> NoReturn:
        """Remove what other deployments have left, for as long as this is the writer."""
        while True:
            own = self._orders.cluster.blue_green
            try:
                await self._remove_others()
            except (BorealError, OSError, self.error) as error:
                _log.info("cannot remove a blue/green deployment yet", reason=str(error))
                await asyncio.sleep(_RETRY_S)
            else:
                await self._orders.await_deployment(own.__ne__)

    async def control(self, request: BlueGreenRequest) -> BlueGreenResponse:
        """Take one step. BadUsage, Failed, NotNow."""
        try:
            if request.action == request.CHECK:
                await self.check()
                return BlueGreenResponse()
            await self._orders.await_deployment(request.id.__eq__)  # the call has a deadline
            return await self._act(request)
        except (OSError, self.error) as error:
            raise NotNow(str(error).strip()) from error

    async def _act(self, request: BlueGreenRequest) -> BlueGreenResponse:
        match request.action:
            case BlueGreenRequest.PUBLISH:
                await self._remove_others()
                async with self._changing:
                    return BlueGreenResponse(password=await self.publish(request.id))
            case BlueGreenRequest.WATCH:
                return await self.watch()
            case BlueGreenRequest.READ:
                if request.drained:
                    await self.drained.wait()
                return await self.read(final=request.drained)
            case BlueGreenRequest.SUBSCRIBE:
                async with self._changing:
                    await self.subscribe(request)
                return BlueGreenResponse()
            case BlueGreenRequest.STATUS:
                return BlueGreenResponse(problem=await self.problem())
            case BlueGreenRequest.CATCH_UP | BlueGreenRequest.TAKE_OVER:
                return await self._reach(request)
        raise MalformedRequest(f"there is no action {request.action} for a blue/green deployment")

    async def _reach(self, request: BlueGreenRequest) -> BlueGreenResponse:
        """CATCH_UP reads the tables too, so that they are cached when writes stall."""
        contents = request.contents
        await self.catch_up(contents.position)
        try:
            checksums = await self.checksums(contents.tables)
        except self.error as error:
            raise Failed(f"green cannot read one of blue's tables: {error}") from error
        if request.action == request.CATCH_UP:
            return BlueGreenResponse()
        pairs = zip(contents.tables, checksums, strict=True)
        if differing := [table.name for table, own in pairs if own != table.checksum]:
            raise BadUsage(f"green's rows differ from blue's in {listed(differing)}")
        return BlueGreenResponse(durable_lsn=await self.take_over(contents))

    async def _remove_others(self) -> None:
        async with self._changing:
            if (found := await self.recorded()) not in {"", self._orders.cluster.blue_green}:
                await self.remove()
                _log.info("blue/green deployment removed", id=found)

    @abstractmethod
    async def recorded(self) -> str:
        """The id that the databases record; empty if none."""

    @abstractmethod
    async def remove(self) -> None:
        """Remove all objects of the deployment, its record last."""

    @abstractmethod
    async def check(self) -> None:
        """CHECK."""

    @abstractmethod
    async def publish(self, deployment: str) -> str:
        """PUBLISH; return the password."""

    @abstractmethod
    async def watch(self) -> BlueGreenResponse:
        """WATCH."""

    @abstractmethod
    async def read(self, *, final: bool) -> BlueGreenResponse:
        """READ. The `final` one takes the tables that the one before it has chosen."""

    @abstractmethod
    async def subscribe(self, request: BlueGreenRequest) -> None:
        """SUBSCRIBE."""

    @abstractmethod
    async def problem(self) -> str:
        """STATUS."""

    @abstractmethod
    async def catch_up(self, position: str) -> None:
        """Return once all of blue's changes before that position are applied."""

    @abstractmethod
    async def checksums(self, tables: Sequence[BlueContents.Table]) -> list[str]:
        """The result of each table's query."""

    @abstractmethod
    async def take_over(self, contents: BlueContents) -> int:
        """Set what replication does not carry; return `durable_lsn`."""
