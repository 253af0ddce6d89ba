"""Resuming a paused cluster, for the verbs that need its instances."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from boreal.client.control import Place, connect, if_reachable
from boreal.errors import BadUsage
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


@asynccontextmanager
async def resumed(place: Place) -> AsyncIterator[None]:
    """Resume the cluster if it is paused, and keep it from pausing within.

    Ports that were taken during the pause are replaced: load the configuration again within. The
    verb itself reports a control plane that is down.
    """
    async with AsyncExitStack() as stack:
        if place.name:
            control = await stack.enter_async_context(connect(place))
            await if_reachable(stack.enter_async_context(control.catalog.hold(place.name)))
        yield


def resume(place: Place) -> None:
    """Resume the cluster if it is paused. BadUsage if it is stopped."""

    async def hold_briefly() -> None:
        async with resumed(place), connect(place) as control:
            entry = await if_reachable(control.catalog.get(place.name))
        if entry and entry.spec.power == ClusterSpec.STOPPED:
            start = f"boreal up --cluster {place.name}" if place.name else "boreal up"
            raise BadUsage(f"the cluster {entry.spec.name} is stopped; `{start}` starts it")

    asyncio.run(hold_briefly())
