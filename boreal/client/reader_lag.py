"""Makes a cluster's readers lag, for as long as the caller asks and lives.

Each agent delays its replay while a call of DelayReplay is open, so nothing is left to undo when
the caller is killed. The writer is called too, since it may become a reader.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Final, NoReturn

from grpc import aio

from boreal.client.catalog import CatalogClient
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BorealError, NotNow
from boreal.model.replay_lag import check_reader_lag
from boreal.rpc.edge import calling
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc

_RETRY_S: Final = 0.2
_BEGIN_S: Final = 30.0


@asynccontextmanager
async def lagging(
    catalog: CatalogClient, open_channel: Callable[[str], aio.Channel], cluster: str, lag_s: float
) -> AsyncIterator[None]:
    """Keep the readers of `cluster` `lag_s` behind inside the context, also those that start later.

    Those that serve lag when it is entered. Raises BadUsage, or NotNow if one does not answer.
    """
    check_reader_lag(lag_s)
    calls = _Calls(open_channel, lag_s)
    following = asyncio.create_task(calls.follow(catalog, cluster))
    try:
        await calls.await_effect()
        yield
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)


class _Calls:
    """Keeps a call of DelayReplay open to each of a cluster's agents."""

    def __init__(self, open_channel: Callable[[str], aio.Channel], lag_s: float) -> None:
        self._open_channel = open_channel
        self._request = compute_pb2.DelayReplayRequest(delay_us=round(lag_s * 1e6))
        self._serving: set[str] | None = None
        """The agents' addresses of the instances that take clients; None until they are known."""
        self._delayed: set[str] = set()
        self._changed = asyncio.Event()
        self._error = "no answer"

    async def await_effect(self) -> None:
        """Return once every instance that takes clients has confirmed the delay."""
        try:
            async with asyncio.timeout(stretched_s(_BEGIN_S)):
                while self._serving is None or self._serving - self._delayed:
                    await self._changed.wait()
                    self._changed.clear()
        except TimeoutError:
            raise NotNow(
                f"the readers cannot be made to lag: {self._error}. `boreal status` shows whether "
                "all instances run"
            ) from None

    async def follow(self, catalog: CatalogClient, cluster: str) -> NoReturn:
        """Call the agents that the catalog lists, until cancelled."""
        calls: dict[str, asyncio.Task[NoReturn]] = {}
        async with TaskGroup() as tasks:
            while True:
                with suppress(BorealError):  # the calls outlast a restart of the control plane
                    async with aclosing(catalog.watch(cluster)) as listings:
                        async for listing in listings:
                            instances = [x for its in listing.entries for x in its.state.instances]
                            addresses = {each.agent_address for each in instances} - {""}
                            for address in calls.keys() - addresses:
                                calls.pop(address).cancel()
                            for address in addresses - calls.keys():
                                calls[address] = tasks.create_task(self._keep_calling(address))
                            self._serving = {x.agent_address for x in instances if x.serving}
                            self._changed.set()
                await asyncio.sleep(_RETRY_S)

    async def _keep_calling(self, address: str) -> NoReturn:
        while True:
            try:
                async with self._open_channel(address) as channel:
                    stub: compute_pb2_grpc.ComputeAsyncStub = compute_pb2_grpc.ComputeStub(channel)
                    with calling(address, "DelayReplay"):
                        async for _ in stub.DelayReplay(self._request):
                            self._delayed.add(address)
                            self._changed.set()
            except BorealError as error:
                self._error = error.message
            finally:
                self._delayed.discard(address)
            await asyncio.sleep(_RETRY_S)
