"""The framed stream for Append (boreal.rpc.frames), which every commit waits for."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from boreal.errors import BorealError
from boreal.names import MAX_INSTANCES, MAX_QUOTA
from boreal.rpc.channel import channel_of
from boreal.rpc.edge import error_to_wire
from boreal.rpc.frames import LENGTH, frame
from boreal.rpc.generated import storage_pb2
from storage_node.framed import MAX_CONNECTIONS, FramedConnection, FramedServer, StreamSpec
from storage_node.log.append import AppendHandler
from storage_node.log.append_fast_path import fast_append
from storage_node.log.append_thread import AppendThread
from storage_node.log.segment import Segment

_STREAM: Final = StreamSpec(
    name="Append",
    decode=storage_pb2.AppendRequest.FromString,
    # Every reader keeps a connection for its quorum probe, and must not take a writer's place.
    max_connections=MAX_CONNECTIONS + MAX_QUOTA * MAX_INSTANCES,
)
_ATTACH_AFTER: Final = 4
"""The number of fast-path appends after which a connection is handed to the C append thread."""
_BULK_BYTES: Final = 128 * 1024
"""The size of an append after which the C append thread takes over at once, because copying such a
frame costs more than starting a thread.
"""
_POLL_S: Final = 0.25
"""How often the append thread's progress is polled while it is busy."""


def append_server(handler: AppendHandler) -> FramedServer:
    """Create the server of the append stream."""
    return FramedServer(lambda server: _Connection(handler, server), native_tls=True)


class _Connection(FramedConnection[storage_pb2.AppendRequest]):
    """One writer's append connection. Requests that arrive together share one fsync (group commit).

    A C thread takes over the common case (storage_node.log.append_thread). While that thread is
    attached, it owns the connection, and nothing is read or written here.
    """

    def __init__(self, handler: AppendHandler, server: FramedServer) -> None:
        super().__init__(_STREAM, server)
        self._handler = handler
        self._delayed: list[bytes] = []
        """Responses delayed by backpressure, and those after them, in order. `_release` sends them.

        The list stays short, because a writer limits its appends in flight.
        """
        self._segment: Segment | None = None
        """The volume copy that got the last append, and almost always gets the next."""
        self._fast_appends = 0
        self._thread: AppendThread | None = None
        self._attached: Segment | None = None
        self._following = False
        self._parts = bytearray()
        """The bytes received so far of an incomplete frame, whose full size is
        `_expected_bytes`.
        """
        self._expected_bytes = 0

    def data_received(self, data: bytes) -> None:
        """Handle received bytes, first joining the parts of a large frame for the C fast path."""
        if not self._parts and self._frames.between and len(data) >= LENGTH.size:
            (length,) = LENGTH.unpack_from(data)
            self._expected_bytes = LENGTH.size + length if length <= _STREAM.limit_bytes else 0
        if len(self._parts) + len(data) < self._expected_bytes:
            self._parts += data
            return
        if self._parts:
            data, self._parts = b"".join((self._parts, data)), bytearray()
        self._expected_bytes = 0
        self._handle(data)

    def _handle(self, data: bytes) -> None:
        if self._segment is not None and self._frames.between and not self._delayed:
            answer = self._handler.append_frame(self._segment, data)
            if answer is not None:
                self.transport.write(answer)
                self._fast_appends += 1
                if self._fast_appends >= _ATTACH_AFTER or len(data) >= _BULK_BYTES:
                    self._attach_thread(self._segment)
                return
        super().data_received(data)

    def received(
        self, requests: Sequence[storage_pb2.AppendRequest], refusal: BorealError | None
    ) -> None:
        responses, delay_s, self._segment = self._handler.handle(requests)
        if refusal is not None:
            self._segment = None
            responses.append(storage_pb2.AppendResponse(error=error_to_wire(refusal)))
        answer = b"".join([frame(r.SerializeToString()) for r in responses])
        if self._delayed or (delay_s and refusal is None):
            if not self._delayed:
                asyncio.get_running_loop().call_later(delay_s, self._release)
            self._delayed.append(answer)
        else:
            self.transport.write(answer)
        if refusal is not None:
            self._release()

    def _release(self) -> None:
        answers, self._delayed = self._delayed, []
        if answers and not self.transport.is_closing():
            self.transport.write(b"".join(answers))

    # --- the append thread -----------------------------------------------------------------------

    def _attach_thread(self, segment: Segment) -> None:
        self._fast_appends = 0
        if (channel := channel_of(self.transport)) is None:
            return
        if self._thread is None:
            self._thread = AppendThread(fast_append().library, channel, self._on_detach)
            asyncio.get_running_loop().add_reader(
                self._thread.wakeup, self._on_wakeup, self._thread
            )
        self.transport.pause_reading()
        if self._handler.attach_thread(segment, self._thread):
            self._attached = segment
        else:
            self.transport.resume_reading()

    def _on_detach(self, data: bytes) -> None:
        """Take the connection back from the append thread, with the `data` that it left unhandled.

        Reading resumes only after the caller returns, because it may be about to fence the writer.
        """
        self._attached = None
        self._handler.grown()
        asyncio.get_running_loop().call_soon(self._resume, data)

    def _resume(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.resume_reading()
            if data:
                self.data_received(data)

    def _on_wakeup(self, thread: AppendThread) -> None:
        """Handle a wakeup by the append thread, which signals its first append after a pause, or a
        request that it cannot handle.
        """
        with suppress(BlockingIOError):
            os.eventfd_read(thread.wakeup)
        if self._attached is not None and thread.ended:
            self._attached.detach_thread()
        elif not self._following:
            self._follow(thread)

    def _follow(self, thread: AppendThread) -> None:
        """Poll the C append thread and report new WAL for as long as it keeps appending."""
        grows = self._attached is not None and (
            self._attached.poll_thread() or not thread.arm_wakeup()
        )
        self._following = grows
        if grows:
            self._handler.grown()
            asyncio.get_running_loop().call_later(_POLL_S, self._follow, thread)

    def close(self) -> None:
        if self._attached is not None:
            self._attached.detach_thread()
        super().close()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._attached is not None:
            self._attached.detach_thread()
        if self._thread is not None:
            asyncio.get_running_loop().remove_reader(self._thread.wakeup)
            self._thread.close()
            self._thread = None
        super().connection_lost(exc)
