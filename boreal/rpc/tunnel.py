"""A client's connection as a gRPC stream of TunnelFrames (proto/region_port.proto).

The end of either stream is that side's EOF. No hop reads a frame before it has sent the last one,
so HTTP/2's flow control bounds what is buffered.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import suppress
from typing import Final

from grpc import aio

from boreal.rpc.generated.region_port_pb2 import TunnelFrame
from boreal.rpc.request_streams import keep_peer_status

FRAME_BYTES: Final = 128 * 1024


async def exchange(
    method: aio.StreamStreamMultiCallable[TunnelFrame, TunnelFrame],
    global_uid: str,
    outgoing: AsyncIterator[TunnelFrame],
) -> AsyncGenerator[TunnelFrame]:
    """Open a tunnel call, send the `outgoing` frames and yield those that come back. Use it with
    `calling` and `aclosing`.
    """
    # Given an iterator, gRPC would go on waiting for it after the server has ended the call.
    call = keep_peer_status(method())  # type: ignore[call-arg]

    async def send() -> None:
        # If the call has ended, its reader learns why.
        with suppress(aio.AioRpcError, asyncio.InvalidStateError):
            await call.write(TunnelFrame(global_uid=global_uid))
            async for frame in outgoing:
                await call.write(frame)
            await call.done_writing()

    sending = asyncio.create_task(send())
    try:
        async for frame in call:
            yield frame
    finally:
        call.cancel()
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
