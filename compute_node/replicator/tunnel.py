"""The tunnel of the global endpoint, from a secondary's region to the primary's writer.

    client -> endpoints -> `to_primary` -> replication port -> `to_writer` -> endpoints -> writer

The bytes are not interpreted, so the client's TLS ends at the database.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from typing import Final

from boreal.errors import MalformedRequest, NotWriter, Unreachable
from boreal.names import FIRST
from boreal.rpc.generated.region_port_pb2 import TunnelFrame
from boreal.rpc.generated.region_port_pb2_grpc import RegionPortStub
from boreal.rpc.tunnel import FRAME_BYTES, exchange
from boreal.rpc.via import host_for
from boreal.system.sockets import tune_relayed
from compute_node.replicator.links import Lane, Links

_CONNECT_S: Final = 5.0


async def to_primary(
    links: Links, frames: AsyncIterator[TunnelFrame]
) -> AsyncGenerator[TunnelFrame]:
    """Forward a client's connection to the primary region's replicator (Replicator.ConnectRegion).

    The endpoints end it when the primary moves.
    """
    uid = await _opening(frames)
    task = links.members.get((uid, links.region))
    if task is None or task.record.primary in {"", links.region}:
        raise NotWriter(f"{links.region} has no secondary of this global cluster")
    with links.call(task.record.primary, Lane.TUNNEL, "a client's connection") as channel:
        async with aclosing(exchange(RegionPortStub(channel).Connect, uid, frames)) as answers:
            async for frame in answers:
                yield frame


async def to_writer(
    links: Links, first_endpoint: str, caller: str, frames: AsyncIterator[TunnelFrame]
) -> AsyncGenerator[TunnelFrame]:
    """Connect a tunnel from the region `caller` to this region's writer (RegionPort.Connect).

    It ends when the primary moves, or `caller` is no longer a member.
    """
    uid = await _opening(frames)
    if not _admits(links, uid, caller):
        raise NotWriter(f"{links.region} has no primary with a secondary in {caller}")
    member = links.members[uid, links.region]
    fallback = first_endpoint if member.spec.name == FIRST else ""
    reader, writer = await _connect(member.writer_endpoint or fallback)

    async def send() -> None:
        with suppress(OSError, RuntimeError):  # the server has gone, which `reader` reports
            async for frame in frames:
                writer.write(frame.data)
                await writer.drain()
            writer.write_eof()

    async def watch() -> None:
        await links.until(lambda: not _admits(links, uid, caller))
        writer.transport.abort()

    tasks = [asyncio.create_task(send()), asyncio.create_task(watch())]
    try:
        with suppress(OSError):  # the client is disconnected, whatever the cause
            while data := await reader.read(FRAME_BYTES):
                yield TunnelFrame(data=data)
    finally:
        writer.transport.abort()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _opening(frames: AsyncIterator[TunnelFrame]) -> str:
    first = await anext(aiter(frames), None)
    if first is None or first.data:
        raise MalformedRequest("a tunnel's first frame has the global cluster's uid and no data")
    return first.global_uid


def _admits(links: Links, uid: str, caller: str) -> bool:
    task = links.members.get((uid, links.region))
    return (
        task is not None
        and task.record.primary == links.region
        and any(member.region == caller for member in task.record.members)
    )


async def _connect(endpoint: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    host, _, port = endpoint.rpartition(":")
    if not port.isdigit():
        raise Unreachable("the primary has no endpoints, or its replicator lacks --endpoint")
    try:
        async with asyncio.timeout(_CONNECT_S):
            reader, writer = await asyncio.open_connection(host_for(host), port, limit=FRAME_BYTES)
    except OSError as error:
        raise Unreachable(f"cannot reach the primary's writer endpoint: {error!r}") from error
    tune_relayed(writer.get_extra_info("socket"))
    return reader, writer
