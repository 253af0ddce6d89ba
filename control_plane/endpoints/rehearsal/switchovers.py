"""Takes requests to imitate a blue/green switchover, from this user's processes on this machine.

A request is a line with the name of the cluster that stands for the former blue one. The response
is an empty line, once the endpoints' names lead to their own cluster again.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import closing

from grpc import aio

from boreal.concurrency.tasks import TaskGroup
from boreal.names import switchover_socket
from boreal.rpc.framed_streams import is_own_user
from control_plane.endpoints.load_balancing import Route, Routing
from control_plane.endpoints.routing_watch import watch_routing


async def serve(
    channel: aio.Channel, switch_over: Callable[[Route], Awaitable[None]]
) -> asyncio.Server:
    """Start to take requests. `switch_over` gets the route to the former blue's writer."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            if is_own_user(writer.get_extra_info("socket")):
                cluster = (await reader.readline()).decode().strip()
                await switch_over(await _writer_route(channel, cluster))
                writer.write(b"\n")

    return await asyncio.start_unix_server(handle, switchover_socket(os.getpid()))


async def _writer_route(channel: aio.Channel, cluster: str) -> Route:
    writers: asyncio.Queue[Route] = asyncio.Queue()

    def on_routing(routing: Routing) -> None:
        for route in routing.routes:
            if route.writer:
                writers.put_nowait(route)

    async with TaskGroup() as tasks:
        watching = tasks.create_task(watch_routing(channel, cluster, on_routing, lambda: None))
        route = await writers.get()
        watching.cancel()
    return route
