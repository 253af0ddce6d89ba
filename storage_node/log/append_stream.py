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
from storage_node.framed import FramedConnection, FramedServer, Lane
from storage_node.log.append import AppendHandler
from storage_node.log.append_fast_path import quick_append
from storage_node.log.append_thread import Lending
from storage_node.log.segment import Segment

_LANE: Final = Lane(name="Append", decode=storage_pb2.AppendRequest.FromString)
_LEND_AFTER: Final = 4
"""So many ordinary appends in a row: then it is worth a thread."""
_LOOK_S: Final = 0.25
"""Between two looks at what the thread has appended, while it does."""


def append_lane(handler: AppendHandler) -> FramedServer:
    """The lane's server, to be started."""
    return FramedServer(lambda server: _Connection(handler, server))


class _Connection(FramedConnection[storage_pb2.AppendRequest]):
    """One peer. All requests that arrive together are handled together, with one disk sync.

    By a Unix socket the ordinary ones are taken by a thread in C (storage_node.log.append_thread):
    it has
    the socket then, and nothing is read or written here.
    """

    def __init__(self, handler: AppendHandler, server: FramedServer) -> None:
        super().__init__(_LANE, server)
        self._handler = handler
        self._held_back: list[bytes] = []
        """Answers in order, all of which `_release` sends: those to be delayed, and what followed.

        As many as a peer can send in the little while; the writer has one append under way."""
        self._segment: Segment | None = None
        """What the peer appended to last: nearly always what it appends to next."""
        self._in_a_row = 0
        self._lending: Lending | None = None
        self._lent: Segment | None = None
        self._following = False

    def data_received(self, data: bytes) -> None:
        if self._segment is not None and self._frames.between and not self._held_back:
            answer = self._handler.take(self._segment, data)
            if answer is not None:
                self.transport.write(answer)
                self._in_a_row += 1
                if self._in_a_row >= _LEND_AFTER:
                    self._lend(self._segment)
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
        if self._held_back or (delay_s and refusal is None):
            if not self._held_back:
                asyncio.get_running_loop().call_later(delay_s, self._release)
            self._held_back.append(answer)
        else:
            self.transport.write(answer)
        if refusal is not None:
            self._release()

    def _release(self) -> None:
        answers, self._held_back = self._held_back, []
        if answers and not self.transport.is_closing():
            self.transport.write(b"".join(answers))

    # --- lent to a thread ------------------------------------------------------------------------

    def _lend(self, segment: Segment) -> None:
        self._in_a_row = 0
        if self._lending is None:
            own = cast("socket.socket", self.transport.get_extra_info("socket"))
            if own.family != socket.AF_UNIX:
                return
            self._lending = Lending(quick_append().library, own.fileno(), self._back)
            asyncio.get_running_loop().add_reader(self._lending.told, self._told, self._lending)
        if self.transport.is_closing() or self.transport.get_write_buffer_size():
            return
        self.transport.pause_reading()
        if self._handler.lend(segment, self._lending):
            self._lent = segment
        else:
            self.transport.resume_reading()

    def _back(self, data: bytes) -> None:
        """Whoever wanted it back goes first: it may be about to refuse what comes next."""
        self._lent = None
        self._handler.grown()
        asyncio.get_running_loop().call_soon(self._go_on, data)

    def _go_on(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.resume_reading()
            if data:
                self.data_received(data)

    def _told(self, lending: Lending) -> None:
        """The thread has appended, for the first time in a while, or met what it cannot answer."""
        with suppress(BlockingIOError):
            os.eventfd_read(lending.told)
        if self._lent is not None and lending.ended:
            self._lent.recall()
        elif not self._following:
            self._follow(lending)

    def _follow(self, lending: Lending) -> None:
        """Tell of the log's growth for as long as it grows."""
        grows = self._lent is not None and (self._lent.look() or not lending.listen())
        self._following = grows
        if grows:
            self._handler.grown()
            asyncio.get_running_loop().call_later(_LOOK_S, self._follow, lending)

    def close(self) -> None:
        if self._lent is not None:
            self._lent.recall()
        super().close()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._lent is not None:
            self._lent.recall()
        if self._lending is not None:
            asyncio.get_running_loop().remove_reader(self._lending.told)
            self._lending.close()
            self._lending = None
        super().connection_lost(exc)
