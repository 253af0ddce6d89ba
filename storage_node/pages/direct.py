"""A storage node's end of direct lines (`boreal.rpc.direct`): pages at once, or not at all."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import lru_cache
from typing import Final, cast

from boreal import logs
from boreal.errors import BorealError, MalformedRequest, StaleEpoch
from boreal.rpc import lanes
from boreal.rpc.direct import DECLINED, DOOR, MAX_PAGES, NOTICE, NOTICE_S, OPENING, REQUEST, SERVED
from boreal.types import PAGE_BYTES, Epoch, Fork, Lsn, RelationFork
from storage_node.pages.reads import MAX_BLOCKS, PAGES_A_TURN
from storage_node.pages.volume import PageVolumes

MAX_LINES: Final = 128
"""One more displaces the one longest unused: sessions keep theirs when they miss nothing more."""
_ZEROS: Final = bytes(PAGE_BYTES)

_log = logs.Log()


@asynccontextmanager
async def direct_lines(volumes: PageVolumes, host: str, port: int) -> AsyncIterator[None]:
    """Serve them beside the lane at HOST:PORT, if that is on loopback."""
    lines: dict[_Line, None] = {}
    server = await lanes.listen_near(lambda: _Line(volumes, lines), host, port, DOOR)
    try:
        yield
    finally:
        if server is not None:
            server.close()
        for line in list(lines):
            line.hang_up()


class _Line(asyncio.Protocol):
    """One PostgreSQL process. Bounded: one request and one answer; who sends more is cut off."""

    _transport: asyncio.Transport

    def __init__(self, volumes: PageVolumes, lines: dict[_Line, None]) -> None:
        self._volumes = volumes
        self._lines = lines
        self._opened: tuple[str, Epoch] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if not lanes.admit(transport):
            self.hang_up()
            return
        if len(self._lines) >= MAX_LINES:
            next(iter(self._lines)).hang_up()
        self._lines[self] = None

    def connection_lost(self, _error: Exception | None) -> None:
        self._lines.pop(self, None)

    def hang_up(self) -> None:
        self._lines.pop(self, None)
        self._transport.abort()

    def data_received(self, data: bytes) -> None:
        """Messages this small come whole by a Unix socket."""
        if self._opened is None and len(data) >= OPENING.size:
            epoch, volume = OPENING.unpack_from(data)
            self._opened = volume.rstrip(b"\0").decode(errors="replace"), epoch
            if not (data := data[OPENING.size :]):
                return
        if data == NOTICE:
            for each in self._volumes:
                each.hold_back(NOTICE_S)
            self.hang_up()
            return
        self._lines[self] = self._lines.pop(self, None)  # the last to be displaced
        try:
            pages = self._pages(data)
        except (MalformedRequest, StaleEpoch) as error:
            _log.debug("a direct line ends", why=error.message)
            self.hang_up()
            return
        except (BorealError, OSError) as error:
            _log.debug("pages are left to the lane", why=str(error))
            pages = None
        self._transport.writelines((DECLINED,) if pages is None else (SERVED, pages))

    def _pages(self, request: bytes) -> bytes | bytearray | None:
        """None: they would take a wait, or more than a turn."""
        if (
            not self._opened
            or len(request) != REQUEST.size
            or self._transport.get_write_buffer_size()
        ):
            raise MalformedRequest("not one request after the last answer")
        tablespace, database, relation, number, first, count, lsn = REQUEST.unpack(request)
        if not 1 <= count <= MAX_PAGES or first + count - 1 > MAX_BLOCKS:
            raise MalformedRequest(f"{count} blocks from {first} on are no range")
        fork = _fork(tablespace, database, relation, number)
        volume = self._volumes.ready(*self._opened, lsn)
        if volume is None:
            return None
        if count == 1:
            return volume.page(fork, first, lsn) or _ZEROS
        run = volume.stored(fork, range(first, first + count), Lsn(lsn), PAGES_A_TURN)
        return None if run is None else run.pages


@lru_cache(maxsize=1024)
def _fork(tablespace: int, database: int, relation: int, number: int) -> RelationFork:
    try:
        return RelationFork(tablespace, database, relation, Fork(number))
    except ValueError:
        raise MalformedRequest(f"there is no fork {number}") from None
