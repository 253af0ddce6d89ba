"""The framed stream for GetPages calls to one storage node (proto/storage.proto).

A call that times out or loses a hedged read is cancelled on the node too. Otherwise the node would
materialize pages or wait for its index in vain, and the two sides would disagree about the number
of calls in flight.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, cast

from google.protobuf.message import DecodeError

from boreal.errors import (
    BorealError,
    CorruptData,
    Internal,
    NotNow,
    OversizeRequest,
    UnknownOutcome,
    Unreachable,
)
from boreal.rpc import framed_streams
from boreal.rpc.edge import error_from_wire
from boreal.rpc.frames import FrameBuffer, frame
from boreal.rpc.generated import storage_pb2
from boreal.rpc.page_frames import unframed
from boreal.types import PAGE_BYTES, NodeName

CONNECT_S: Final = 10.0
"""The timeout of a connection attempt, which outlives the call that began it.

On a busy machine an attempt takes seconds, and would never complete if every call restarted it.
"""
MAX_CALLS: Final = 256
"""The most calls in flight on one connection, which is the node's limit."""

Pages = asyncio.Future[list[bytes | None]]


class PageStream:
    """Multiplexes GetPages calls to one node over one connection, on one event loop.

    The first call connects, and so does the first call after the connection broke.
    """

    def __init__(self, peer: NodeName, address: str, page_bytes: int = PAGE_BYTES) -> None:
        """Prepare a stream to the node `peer` at `address`, given as HOST:PORT. It does not connect
        yet.
        """
        self._peer = peer
        self._address = address
        self._page_bytes = page_bytes
        self._connection: _Connection | None = None
        self._connecting: asyncio.Task[str] | None = None
        self._closed = False

    def get_pages(self, request: storage_pb2.GetPagesRequest, within_s: float) -> Pages:
        """Read pages; a block that does not exist is None. Cancel the future to cancel the call.

        Raises the node's error; CorruptData if the response does not match the request; Unreachable
        if nothing was sent; UnknownOutcome after a timeout or a broken connection.
        """
        connection = self._connection
        if connection is None or connection.ended or self._closed:
            return asyncio.get_running_loop().create_task(self._first(request, within_s))
        return connection.call(request, within_s)

    async def _first(
        self, request: storage_pb2.GetPagesRequest, within_s: float
    ) -> list[bytes | None]:
        """Connect to the node, and then make the GetPages call, all within `within_s`."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + within_s
        connection = await self._connected(within_s)
        return await connection.call(request, deadline - loop.time())

    async def close(self, *, grace_s: float = 0.0) -> None:
        """Close the connection, after up to `grace_s` for calls in flight."""
        self._closed = True
        if self._connecting is not None:
            self._connecting.cancel()
            await asyncio.wait((self._connecting,))
        if self._connection is not None:
            await self._connection.close(grace_s)

    async def _connected(self, within_s: float) -> _Connection:
        """The connection; concurrent callers share one attempt. Raises Unreachable."""
        if self._closed:
            raise Unreachable(f"the connection to {self._peer} was given up")
        if self._connecting is None:
            self._connecting = asyncio.get_running_loop().create_task(self._connect())
        attempt = self._connecting
        await asyncio.wait((attempt,), timeout=within_s)
        why_not = attempt.result() if attempt.done() and not attempt.cancelled() else "no answer"
        if why_not or self._connection is None:
            raise Unreachable(f"{self._peer} cannot be reached for GetPages: {why_not}")
        return self._connection

    async def _connect(self) -> str:
        """Connect. Returns the error as text, or "" on success."""
        host, _, port = self._address.rpartition(":")
        try:
            async with asyncio.timeout(CONNECT_S):
                self._connection = await framed_streams.connect(
                    lambda: _Connection(self._peer, self._page_bytes), host, int(port)
                )
        except TimeoutError:
            return f"no connection to {self._address} within {CONNECT_S:g} s"
        except (OSError, ValueError, OverflowError) as error:  # no such host, no such port
            return str(error)
        finally:
            self._connecting = None
        return ""


class _Call:
    """One call in flight, which collects its pages."""

    __slots__ = ("_count", "_left", "_next_block", "_pages", "_peer", "_runs", "pages")

    def __init__(self, peer: NodeName, request: storage_pb2.GetPagesRequest) -> None:
        self._peer = peer
        self._count = request.count
        self._next_block = request.first_block
        self._left = request.count
        """The number of pages still to arrive for the current range of consecutive blocks."""
        self._runs = iter(request.more)
        for run in request.more:
            self._count += run.count
        self._pages: list[bytes | None] = []
        self.pages: Pages = asyncio.get_running_loop().create_future()
        """The future that resolves when all pages have arrived or the call fails."""

    def fail(self, error: BorealError) -> None:
        """Fail the call; the first error wins."""
        if not self.pages.done():
            self.pages.set_exception(error)

    def take(self, answer: storage_pb2.PageAnswer, pages: memoryview, size: int) -> None:
        """Add one response frame, whose pages have `size` bytes each."""
        if self.pages.done():
            return
        if answer.WhichOneof("outcome") == "error":
            self.fail(error_from_wire(answer.error))
            return
        images = answer.images
        exists = images.exists
        count = len(exists)
        come = len(self._pages) + count
        if images.first_block != self._next_block:
            self._corrupt("out of order")
        elif len(pages) != size * count or not count:
            self._corrupt("that are not whole")
        elif come > self._count or (answer.last and come < self._count):
            self._corrupt(f"that are {come}, not {self._count}")
        elif count > self._left:
            self._corrupt("of another run")
        else:
            self._next_block += count
            self._left -= count
            if not self._left and (run := next(self._runs, None)) is not None:
                self._next_block, self._left = run.first_block, run.count
            if count == 1:
                self._pages.append(pages.tobytes() if exists[0] else None)
            else:
                self._pages += [
                    pages[at * size : (at + 1) * size].tobytes() if there else None
                    for at, there in enumerate(exists)
                ]
            if answer.last:
                self.pages.set_result(self._pages)

    def _corrupt(self, how: str) -> None:
        self.fail(CorruptData(f"{self._peer} sent pages {how}"))


class _Connection(asyncio.BufferedProtocol):
    """One connection, with at most MAX_CALLS in flight and none sent while the peer is stalled.

    Invariant: a call is in `_calls` from before its request is sent until its last response frame
    arrives or its cancellation is sent.
    """

    _transport: asyncio.Transport

    def __init__(self, peer: NodeName, page_bytes: int) -> None:
        self._peer = peer
        self._page_bytes = page_bytes
        self._frames = FrameBuffer()
        self._calls: dict[int, _Call] = {}
        self._last_number = 0
        self._stuck = False
        self.ended = False
        """Whether the connection is closed."""

    def call(self, request: storage_pb2.GetPagesRequest, within_s: float) -> Pages:
        """Send a GetPages request, and return the future of its pages. See
        `PageStream.get_pages`.
        """
        loop = asyncio.get_running_loop()
        self._last_number = number = self._last_number + 1
        timer = loop.call_later(within_s, self._give_up, number)
        call = _Call(self._peer, request)
        if self.ended or self._transport.is_closing():
            call.fail(Unreachable(f"the connection to {self._peer} has ended"))
        elif self._stuck:
            call.fail(NotNow(f"{self._peer} does not take the requests it has been sent"))
        elif len(self._calls) >= MAX_CALLS:
            call.fail(NotNow(f"{MAX_CALLS} calls to {self._peer} are already in flight"))
        else:
            self._calls[number] = call
            within_ms = max(round(within_s * 1000), 1)
            self._send(storage_pb2.PageCall(call=number, get=request, within_ms=within_ms))
        call.pages.add_done_callback(lambda _pages: self._over(number, timer))
        return call.pages

    def _over(self, number: int, timer: asyncio.TimerHandle) -> None:
        """Clean up a finished call, and cancel it on the node if it is still running there."""
        timer.cancel()
        if self._calls.pop(number, None) is not None and not self.ended:
            self._send(storage_pb2.PageCall(call=number, cancel=storage_pb2.CancelPages()))

    def _send(self, call: storage_pb2.PageCall) -> None:
        self._transport.write(frame(call.SerializeToString()))

    def _give_up(self, number: int) -> None:
        if (call := self._calls.get(number)) is not None:
            call.fail(UnknownOutcome(f"{self._peer} did not answer GetPages in time"))

    async def close(self, grace_s: float) -> None:
        """Close the connection, after up to `grace_s` for calls in flight."""
        waiting = [call.pages for call in self._calls.values()]
        if waiting and grace_s:
            await asyncio.wait(waiting, timeout=grace_s)
        self._end(lambda: UnknownOutcome(f"the connection to {self._peer} was given up"))

    def _end(self, error: Callable[[], BorealError]) -> None:
        """Abort the connection and fail every call in flight."""
        self.ended = True
        self._transport.abort()
        for call in self._calls.values():
            call.fail(error())

    # --- asyncio.BufferedProtocol ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport."""
        self._transport = cast("asyncio.Transport", transport)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - all the room there is
        """The receive buffer."""
        return self._frames.room

    def buffer_updated(self, nbytes: int) -> None:
        """Dispatch the complete frames."""
        if self.ended:
            return
        try:
            for body in self._frames.received(nbytes):
                self._answered(*unframed(body))
        except DecodeError, OversizeRequest:
            self._end(lambda: CorruptData(f"{self._peer} sent what is no answer to GetPages"))

    def _answered(self, answer: storage_pb2.PageAnswer, pages: memoryview) -> None:
        number = answer.call
        if number == 0:
            refusal = error_from_wire(answer.error)
            why = f"{self._peer} does not follow: {refusal.code}: {refusal.message}"
            self._end(lambda: Internal(why))
            return
        call = self._calls.get(number)
        if call is None:
            return  # the call was cancelled while this was in transit
        if answer.last:
            del self._calls[number]
        call.take(answer, pages, self._page_bytes)

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the calls in flight."""
        why = f"the connection to {self._peer} broke during GetPages" + (f": {exc}" if exc else "")
        self._end(lambda: UnknownOutcome(why))

    def pause_writing(self) -> None:
        """Fail new calls from now on, because the node has stopped reading, perhaps being
        frozen.
        """
        self._stuck = True

    def resume_writing(self) -> None:
        """Accept new calls again, because the node has resumed reading."""
        self._stuck = False
