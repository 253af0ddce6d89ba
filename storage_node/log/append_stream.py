"""The framed lane of Append (boreal.frames): what a commit waits for, so nothing is in its way."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, cast

from boreal.errors import BorealError
from boreal.frames import frame
from boreal.rpc.edge import error_to_wire
from boreal.rpc.generated import storage_pb2
from storage_node.framed import FramedConnection, FramedServer, StreamSpec
from storage_node.log.append import AppendHandler
from storage_node.log.append_fast_path import fast_append
from storage_node.log.append_thread import AppendThread
from storage_node.log.segment import Segment

_STREAM: Final = StreamSpec(name="Append", decode=storage_pb2.AppendRequest.FromString)
_ATTACH_AFTER: Final = 4
"""So many ordinary appends in a row: then it is worth a thread."""
_POLL_S: Final = 0.25
"""Between two looks at what the thread has appended, while it does."""


def append_server(handler: AppendHandler) -> FramedServer:
    """The lane's server, to be started."""
    return FramedServer(lambda server: _Connection(handler, server))


class _Connection(FramedConnection[storage_pb2.AppendRequest]):
    """One peer. All requests that arrive together are handled together, with one disk sync.

    By a Unix socket the ordinary ones are taken by a thread in C (storage_node.log.append_thread):
    it has
    the socket then, and nothing is read or written here.
    """

    def __init__(self, handler: AppendHandler, server: FramedServer) -> None:
        super().__init__(_STREAM, server)
        self._handler = handler
        self._delayed: list[bytes] = []
        """Answers in order, all of which `_release` sends: those to be delayed, and what followed.

        As many as a peer can send in the little while; the writer has one append under way."""
        self._segment: Segment | None = None
        """What the peer appended to last: nearly always what it appends to next."""
        self._fast_appends = 0
        self._thread: AppendThread | None = None
        self._attached: Segment | None = None
        self._following = False

    def data_received(self, data: bytes) -> None:
        if self._segment is not None and self._frames.between and not self._delayed:
            answer = self._handler.append_frame(self._segment, data)
            if answer is not None:
                self.transport.write(answer)
                self._fast_appends += 1
                if self._fast_appends >= _ATTACH_AFTER:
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

    # --- lent to a thread ------------------------------------------------------------------------

    def _attach_thread(self, segment: Segment) -> None:
        self._fast_appends = 0
        if self._thread is None:
            own = cast("socket.socket", self.transport.get_extra_info("socket"))
            if own.family != socket.AF_UNIX:
                return
            self._thread = AppendThread(fast_append().library, own.fileno(), self._on_detach)
            asyncio.get_running_loop().add_reader(
                self._thread.wakeup, self._on_wakeup, self._thread
            )
        if self.transport.is_closing() or self.transport.get_write_buffer_size():
            return
        self.transport.pause_reading()
        if self._handler.attach_thread(segment, self._thread):
            self._attached = segment
        else:
            self.transport.resume_reading()

    def _on_detach(self, data: bytes) -> None:
        """Whoever wanted it back goes first: it may be about to refuse what comes next."""
        self._attached = None
        self._handler.grown()
        asyncio.get_running_loop().call_soon(self._resume, data)

    def _resume(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.resume_reading()
            if data:
                self.data_received(data)

    def _on_wakeup(self, thread: AppendThread) -> None:
        """The thread has appended, for the first time in a while, or met what it cannot answer."""
        with suppress(BlockingIOError):
            os.eventfd_read(thread.wakeup)
        if self._attached is not None and thread.ended:
            self._attached.detach_thread()
        elif not self._following:
            self._follow(thread)

    def _follow(self, thread: AppendThread) -> None:
        """Tell of the log's growth for as long as it grows."""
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
