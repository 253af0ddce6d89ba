"""Resuming a paused cluster, for the verbs that need its instances."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from boreal.client.control import Place, connect, if_reachable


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
    """Resume the cluster if it is paused."""

    async def hold_briefly() -> None:
        async with resumed(place):
            return

    asyncio.run(hold_briefly())
