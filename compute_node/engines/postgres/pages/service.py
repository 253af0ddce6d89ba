"""The agent's end of the page shim: pages for its PostgreSQL, over a unix socket.

What is said there is in `compute_node.engines.postgres.shim.protocol`.

Why a page may be fetched before it is missed, and by another process. PostgreSQL misses a block
when it is in no buffer and reads as zeros in the file. What changes a page, be it a backend or
redo, reads it first or makes it anew, in both cases in a buffer, which is written to the file
before it is given up. So a block that is missed was changed by nobody here since the file was laid
out, or since the block was last cut off or evicted. All versions from that moment up to now are
then one and the same.

- A reader: let a page be fetched at the replay LSN X and used when PostgreSQL misses it at Y. If no
  loss was counted in between, redo touched it nowhere between X and Y (or between Y and X: requests
  may overtake one another), or it would be in the file. So it is the page as of Y too.
- A writer: the read point R of the fetch and that of the miss may differ, for the same reason
  without effect.

InvalidationCounter are counted in `pages.invalidations`, and what was fetched before the count
changed is not used. A process reads the count before it reads where it stands, so a page as of
before a cut never passes for one fetched after it. For an eviction the read point moves first, then
the count, then the page goes: what is fetched under the new count has all that was evicted.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from socket import AF_UNIX, SO_SNDBUF, SOCK_STREAM, SOL_SOCKET, fromfd, send_fds
from typing import Protocol

from boreal.engines.postgres.binaries import Account
from boreal.errors import (
    BorealError,
    MalformedRequest,
    NotWriter,
    StaleEpoch,
)
from boreal.observability import logs
from boreal.observability.histogram import Durations
from boreal.types import BlockNumber, Lsn, NodeName, Timeline, format_lsn
from compute_node.engines.postgres.pages.direct import Board, DirectConnections, Tally
from compute_node.engines.postgres.pages.invalidations import InvalidationCounter
from compute_node.engines.postgres.pages.prefetch import MAX_FETCH, ReadAhead
from compute_node.engines.postgres.pages.read_coalescer import Boxcar
from compute_node.engines.postgres.pages.storage_reads import PageSource, StorageReads, up_to
from compute_node.engines.postgres.server.sockets import listen_for
from compute_node.engines.postgres.shim.protocol import (
    REQUEST_BYTES,
    Operation,
    Outcome,
    Run,
    ShimRequest,
    answer,
    answer_line,
    answer_pages,
)

AHEAD_PAGES = 3 * MAX_FETCH
"""How far the agent fetches ahead of a sequential reader at most, beyond what that has asked for.

Enough for two nodes to be at work while PostgreSQL consumes a third run."""
STEADY_PAGES = 32
"""Who asks for so many at once is taken for one who goes on: a worker of a parallel scan reads as
many before it jumps, in a table of 300 MB."""

_BACKLOG = 1024
_SEND_BYTES = 1024 * 1024
_LSN_UNKNOWN = Lsn(2**64 - 1)

_log = logs.Log()


class RequestWatcher(Protocol):
    """Whoever wants to know what PostgreSQL asks for: `pages.prefetch_planner.Foresight`."""

    def requested(self, request: ShimRequest) -> None:
        """To be told before it is answered. Must not wait."""


class DecodingKeeper(Protocol):
    """Whoever keeps what logical decoding needs: `bundles.slot_keeping.SlotKeeper`."""

    async def slots_changed(self) -> None:
        """Return once the state of all replication slots is as durable as the log."""

    async def log_wanted(self, timeline: Timeline, segment: int) -> None:
        """Bring this segment of the log into pg_wal."""


class PagePath(Enum):
    """Where the pages of an answer came from."""

    AHEAD = "ahead"
    """They had been fetched ahead, or were being."""
    STORAGE = "storage"
    """A storage node was asked."""
    CUT = "cut"
    """They had been cut off: zeros, without asking anybody."""


@dataclass(slots=True, kw_only=True)
class PageCounters:
    """What the service did since it started."""

    requests: int = 0
    """For pages; each is answered with one or more."""
    pages: int = 0
    zeros: int = 0
    ahead: int = 0
    """Requests answered with what had been fetched ahead."""
    cuts: int = 0
    failures: int = 0
    busy_us: int = 0
    """Time spent on requests for pages, waiting included, summed."""
    slowest_us: int = 0
    took: Mapping[PagePath, Durations] = field(
        default_factory=lambda: {path: Durations() for path in PagePath}
    )
    """Time spent on each request for pages, by where they came from."""


class PageService:
    """Answers the shim of one PostgreSQL.

    A page that PostgreSQL misses was fetched ahead (`ahead`), or is read from storage (`reads`).
    """

    @classmethod
    async def start(
        cls,
        source: PageSource,
        *,
        socket: Path,
        account: Account,
        on_fenced: Callable[[StaleEpoch], None] | None = None,
        lines: DirectConnections | None = None,
    ) -> PageService:
        """Listen on `socket` for processes of `account`; replace what a predecessor left there."""
        listener = listen_for(account, socket)  # who connects can read the whole database
        board = None if lines is None else Board(socket, account)
        service = cls(source, InvalidationCounter(socket, account), on_fenced, board)
        service.lines = lines
        service._server = await asyncio.get_running_loop().create_unix_server(
            lambda: _Connection(service), sock=listener, backlog=_BACKLOG
        )
        return service

    def __init__(
        self,
        source: PageSource,
        losses: InvalidationCounter,
        on_fenced: Callable[[StaleEpoch], None] | None = None,
        board: Board | None = None,
    ) -> None:
        self.reads = StorageReads(source, on_fenced, board)
        self.lines: DirectConnections | None = None
        self.direct = Tally() if board is None else board.tally
        """What processes read by their own lines; it is not in `counters`."""
        self._boxcar = Boxcar(self.reads)
        self._connections: set[_Connection] = set()
        self._server: asyncio.Server | None = None
        self.losses = losses
        self.ahead = ReadAhead(self.reads.pages, losses.count, together=self.reads.several)
        """What is fetched before it is missed."""
        self.watcher: RequestWatcher | None = None
        self.decoding: DecodingKeeper | None = None
        """Only a writer has one: slots of readers are not kept."""
        self.counters = PageCounters()

    async def close(self) -> None:
        """Stop listening, drop the connections; what was asked meets EIO."""
        if self._server is not None:
            self._server.close()
        tasks = [task for connection in self._connections if (task := connection.drop())]
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._boxcar.close()
        await self.ahead.close()
        self.losses.close()

    # --- requests --------------------------------------------------------------------------------

    def hint(self, request: ShimRequest) -> None:
        """PostgreSQL will miss this page soon. Raises nothing."""
        if self.watcher is not None:
            self.watcher.requested(request)
        if self.reads.cuts.left(Run(request.key.relation, request.key.block, 1)):
            self.ahead.hint(request.key, request.lsn, request.losses)

    async def answer(self, request: ShimRequest) -> bytes:
        """The answer as it travels. Raises nothing: FAILED says it, the log says why.

        It comes once the source has the pages or gives them up. Who needs them no longer hangs up.
        """
        try:
            return await self._carry_out(request)
        except Exception as error:  # noqa: BLE001 - the edge: PostgreSQL waits for an answer
            expected = isinstance(error, BorealError)
            self.counters.failures += 1
            _log.error(
                "a request of PostgreSQL failed",
                operation=request.operation.name,
                page=str(request.key),
                lsn=format_lsn(request.lsn),
                in_recovery=request.in_recovery,
                error=type(error).__name__,
                why=str(error),
                exc_info=None if expected else error,
            )
            return answer(Outcome.FAILED)

    async def _carry_out(self, request: ShimRequest) -> bytes:
        if request.operation is Operation.SLOTS_CHANGED:
            if self.decoding is not None:
                await self.decoding.slots_changed()
            return answer(Outcome.DONE)
        if request.operation is Operation.LOG_WANTED:
            if self.decoding is None:
                return answer(Outcome.FAILED)
            await self.decoding.log_wanted(
                Timeline(request.key.relation.relation), request.key.block
            )
            return answer(Outcome.DONE)
        if self.reads.read_point is None and not request.in_recovery:
            raise NotWriter("PostgreSQL is past recovery, but was not made the writer here")
        if self.watcher is not None:
            self.watcher.requested(request)
        if request.operation is Operation.CUT:
            self._record_cut(request)
            return answer(Outcome.DONE)
        started_ns = time.perf_counter_ns()
        pages, path = await self._pages(request)
        took_us = (time.perf_counter_ns() - started_ns) // 1000
        counters = self.counters
        zeros = pages.count(None)
        counters.requests += 1
        counters.busy_us += took_us
        counters.slowest_us = max(counters.slowest_us, took_us)
        counters.took[path].observe(took_us / 1e6)
        counters.zeros += zeros
        counters.pages += len(pages) - zeros
        return answer_pages(pages)

    def _record_cut(self, request: ShimRequest) -> None:
        if self.reads.read_point is None:
            return  # redo of a cut: storage shows it at the LSN that readers ask at
        # Local recovery of a writer replays cuts too, before it counts their records as replayed.
        lsn = _LSN_UNKNOWN if request.in_recovery else request.lsn
        self.reads.cut(request.key, lsn)
        self.counters.cuts += 1

    async def _pages(self, request: ShimRequest) -> tuple[list[bytes | None], PagePath]:
        """Pages from `request.key` on: as many as were asked for, or fewer, but one at least."""
        run = Run(*request.key, request.window)
        if not self.reads.cuts.left(run):
            return [None] * run.blocks, PagePath.CUT
        steady = run.blocks >= STEADY_PAGES or request.takes_turns
        if run.blocks > 1 or steady:  # sequential: the next window while it consumes this one
            self.ahead.want(_ahead_of(run, steady=steady), request.lsn, request.losses)
        if pages := await self.ahead.take(run):
            self.counters.ahead += 1
            path = PagePath.AHEAD
        elif run.blocks == 1 and not request.replays:
            pages, path = await self._boxcar.missed(run, request.lsn), PagePath.STORAGE
        else:
            pages = await self.reads.missed(run, request.lsn, replays=request.replays)
            path = PagePath.STORAGE
        # Now: it may have been cut while we waited.
        return up_to(self.reads.cuts.left(run), pages), path

    # --- connections report themselves -----------------------------------------------------------

    def connected(self, connection: _Connection) -> None:
        """A PostgreSQL process has come."""
        self._connections.add(connection)

    def disconnected(self, connection: _Connection) -> None:
        """It has gone."""
        self._connections.discard(connection)


def _ahead_of(run: Run, *, steady: bool) -> Run:
    """What to fetch while PostgreSQL consumes the run."""
    first = run.first + run.blocks
    if not steady:
        return Run(run.fork, BlockNumber(first), 2 * run.blocks)
    end = first + AHEAD_PAGES
    return Run(run.fork, BlockNumber(first), end - end % MAX_FETCH - first)


class _Connection(asyncio.Protocol):
    """One PostgreSQL process. Holds one request; a peer that sends a second one is cut off."""

    _transport: asyncio.Transport

    def __init__(self, service: PageService) -> None:
        self._service = service
        self._buffer = b""
        self._task: asyncio.Task[None] | None = None
        self._misses = 0
        self._line_to: NodeName | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # a stream's is a Transport
        # A whole answer fits: else both ends are woken three times for it.
        transport.get_extra_info("socket").setsockopt(SOL_SOCKET, SO_SNDBUF, _SEND_BYTES)
        self._service.connected(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._service.disconnected(self)
        if self._task is not None:
            self._task.cancel()

    def data_received(self, data: bytes) -> None:
        buffer = self._buffer + data
        whole = len(buffer) - len(buffer) % REQUEST_BYTES
        self._buffer = buffer[whole:]
        try:
            for at in range(0, whole, REQUEST_BYTES):
                self._received(ShimRequest.unpack(buffer, at))
        except MalformedRequest as error:
            _log.warning("a page connection is dropped", why=error.message)
            self.drop()

    def _received(self, request: ShimRequest) -> None:
        if request.operation is Operation.PREFETCH:
            self._service.hint(request)
            return
        if self._task is not None:
            raise MalformedRequest("a second request came while one was under way")
        self._misses += request.operation is Operation.GET_PAGES
        self._task = asyncio.get_running_loop().create_task(self._respond(request))

    async def _respond(self, request: ShimRequest) -> None:
        if request.operation is Operation.LINE_WANTED:
            lent = await self._lend_line(elsewhere=request.window > 0)
            said = b"" if lent else answer(Outcome.FAILED)
        else:
            said = await self._service.answer(request)
        self._task = None  # before the loop goes on: the next request may follow at once
        self._transport.write(said)

    async def _lend_line(self, *, elsewhere: bool) -> bool:
        """Past the transport, which cannot send descriptors. It has nothing else to send now."""
        lines = self._service.lines
        given_up, self._line_to = self._line_to if elsewhere else None, None
        try:
            if lines is None or (line := await lines.make(given_up, self._misses)) is None:
                return False
            with line.socket:
                if self._transport.is_closing():
                    return False
                own = self._transport.get_extra_info("socket").fileno()
                with fromfd(own, AF_UNIX, SOCK_STREAM) as peer:
                    send_fds(peer, [answer_line(line.ticket)], [line.socket.fileno()])
        except Exception as error:  # noqa: BLE001 - the edge: PostgreSQL waits for an answer
            unexpected = None if isinstance(error, OSError) else error
            _log.info("no direct line", why=str(error), exc_info=unexpected)
            return False
        self._line_to = line.node
        return True

    def drop(self) -> asyncio.Task[None] | None:
        """Close the connection and return what was under way for it, now cancelled."""
        self._transport.abort()
        if self._task is not None:
            self._task.cancel()
        return self._task
