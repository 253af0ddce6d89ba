"""The writer's end of the framed append stream to one storage node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import lru_cache
from typing import cast

from google.protobuf.message import DecodeError

from boreal.errors import BorealError, MalformedRequest, Unreachable
from boreal.rpc import edge
from boreal.rpc.channel import Channel, channel_of
from boreal.rpc.frames import FrameReader
from boreal.rpc.generated import storage_pb2
from boreal.types import NodeName


@lru_cache(maxsize=8)
def parse_ack(body: bytes) -> tuple[int, bool]:
    """Parse an AppendResponse into its SCL and `disk_full`, or raise the error that it carries.

    The result is cached, because all nodes send the same response to a batch.
    """
    response = storage_pb2.AppendResponse.FromString(body)
    if not response.HasField("ack"):
        raise edge.error_from_wire(response.error)
    return response.ack.scl, response.ack.disk_full


class AppendStream(asyncio.Protocol):
    """A connection that sends appends to one storage node and receives its responses.

    The future `ended` resolves to the error that ended the connection.
    """

    def __init__(
        self, peer: NodeName, on_response: Callable[[bytes], None], detach: Callable[[], None]
    ) -> None:
        """`on_response` gets the body of each response from the storage node `peer`.

        `detach` must take the connection back from the commit thread, if the thread has it.
        """
        self._peer = peer
        self._on_response = on_response
        self._detach = detach
        self._frames = FrameReader("Append")
        self._transport: asyncio.Transport | None = None
        self.ended: asyncio.Future[BorealError] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport of the new connection."""
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        """Call `on_response` for each complete response. A BorealError ends the connection."""
        try:
            for body in self._frames.feed(data):
                self._on_response(body)
        except DecodeError:
            self.end(MalformedRequest(f"{self._peer} sent what is not an AppendResponse"))
        except BorealError as error:
            self.end(error)

    def connection_lost(self, exc: Exception | None) -> None:
        """Resolve `ended` with Unreachable, unless an earlier error has ended the connection."""
        self.end(Unreachable(f"{self._peer} closed the connection" + (f": {exc}" if exc else "")))

    def write(self, data: bytes) -> None:
        """Send a frame. The link limits the WAL in flight, and so the write buffer."""
        self._detach()
        if self._transport is not None and not self.ended.done():
            self._transport.write(data)

    def end(self, error: BorealError) -> None:
        """Abort the connection, and resolve `ended` with `error` unless it is resolved already."""
        self._detach()
        if not self.ended.done():
            self.ended.set_result(error)
        if self._transport is not None:
            self._transport.abort()

    @property
    def channel(self) -> Channel | None:
        """The connection for the commit thread; None if a frame is partly sent or received."""
        if self._transport is None or not self._frames.between:
            return None
        channel = channel_of(self._transport)
        return None if channel is None or channel.has_pending else channel

    def pause_reading(self) -> None:
        """Stop reading responses, so that the commit thread can read them."""
        if self._transport is not None:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Read responses in Python again, unless the connection is closing."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()
