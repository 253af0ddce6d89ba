"""Learning from the control plane who serves. While it is away, what it said last stands."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Never

from grpc import aio

from boreal.errors import BorealError, MalformedRequest
from boreal.observability import logs
from boreal.rpc.edge import Keepalive, calling, open_channel
from boreal.rpc.generated import control_pb2, control_pb2_grpc
from boreal.types import InstanceName
from control_plane.endpoints.choice import Route, Routing

_RETRY_S = 0.1
_PATIENCE = Keepalive(ask_after_ms=1000, give_up_after_ms=4000)
"""The control plane has nothing to say for days, and may be back elsewhere when its machine is
lost. To ask it anew costs one call, also if it was only late."""

_log = logs.Log()


def routing_from_wire(routing: control_pb2.Routing) -> Routing:
    """Read a routing; MalformedRequest if it is none."""
    routes = tuple(
        Route(
            instance=InstanceName(route.instance),
            writer=route.writer,
            host=route.host,
            port=route.postgres_port,
            handover=route.handover,
        )
        for route in routing.routes
    )
    if len({route.instance for route in routes}) < len(routes):
        raise MalformedRequest("a routing names no instance twice")
    if sum(route.writer for route in routes) > 1:
        raise MalformedRequest("a routing has one writer at most")
    return Routing(routes=routes, lost=frozenset(map(InstanceName, routing.lost)))


def to_control_plane(control: str) -> aio.Channel:
    """One for all clusters: each connection asks every second whether the other side lives."""
    return open_channel(control, keepalive=_PATIENCE)


async def watch(
    channel: aio.Channel,
    cluster: str,
    take_over: Callable[[Routing], None],
    left_alone: Callable[[], None],
) -> Never:
    """Pass on every routing of a cluster that the control plane tells of, for ever.

    `left_alone` is called when it is away.
    """
    away = False
    stub = control_pb2_grpc.ControlStub(channel)
    while True:
        why = "it ended the stream"
        try:
            with calling("the control plane", "WatchRouting"):
                request = control_pb2.WatchRoutingRequest(cluster=cluster)
                async for routing in stub.WatchRouting(request):
                    take_over(routing_from_wire(routing))
                    if away:
                        _log.info("the control plane is back")
                        away = False
        except BorealError as error:
            why = error.message
        if not away:
            _log.warning("the control plane is away; its last routing stands", why=why)
            away = True
            left_alone()
        await asyncio.sleep(_RETRY_S)
