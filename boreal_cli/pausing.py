"""Resuming a paused cluster, for the verbs that need its instances."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from boreal.client.control import ControlClient, Place, connect, if_reachable
from boreal.errors import BadUsage, UnknownCall
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


@asynccontextmanager
async def resumed(place: Place) -> AsyncIterator[None]:
    """Resume the cluster if it is paused, and keep it from pausing within.

    Ports that were taken during the pause are replaced: load the configuration again within. The
    verb itself reports a control plane that is down.
    """
    async with AsyncExitStack() as stack:
        control = await stack.enter_async_context(connect(place))
        if place.name or await _first_may_pause(control):
            await if_reachable(stack.enter_async_context(control.catalog.hold(place.name)))
        yield


async def _first_may_pause(control: ControlClient) -> bool:
    try:
        entry = await if_reachable(control.catalog.find(""))
    except UnknownCall:  # a control plane from before the catalog
        return False
    return bool(entry and (entry.spec.pause_after_s or entry.spec.power == ClusterSpec.PAUSED))


def resume(place: Place) -> None:
    """Resume the cluster if it is paused. BadUsage if it is stopped."""

    async def hold_briefly() -> None:
        async with resumed(place), connect(place) as control:
            entry = await if_reachable(control.catalog.get(place.name))
        if entry and entry.spec.power == ClusterSpec.STOPPED:
            start = f"boreal up --cluster {place.name}" if place.name else "boreal up"
            raise BadUsage(f"the cluster {entry.spec.name} is stopped; `{start}` starts it")

    asyncio.run(hold_briefly())
