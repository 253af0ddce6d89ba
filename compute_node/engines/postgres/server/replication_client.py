"""The streaming replication client through which the agent receives the writer's WAL.

It is on the commit path, so it uses an asyncio.Protocol and a callback instead of streams and
tasks. Sources: PostgreSQL documentation, "Streaming Replication Protocol"; walsender.c for the end
of a timeline.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from boreal.errors import BorealError, EngineError, Internal, MalformedRequest, Unreachable
from boreal.rpc.channel import channel_of
from boreal.system.socket_paths import ShortPaths
from boreal.types import Lsn, Timeline, format_lsn, parse_lsn
from compute_node.engines.postgres.server import protocol
from compute_node.engines.postgres.server.admin_session import OPTIONS

WalCallback = Callable[[Lsn, bytes], None]
"""A callback that receives contiguous WAL as (start LSN, bytes), and must not block.

A BorealError that it raises ends the stream and comes out of `stream()`.
"""

_STATUS_INTERVAL_S = 10.0
"""The longest interval between status updates."""
_CLOSE_TIMEOUT_S = 1.0
_MAX_PENDING_MESSAGES = 1024
"""The most queued messages other than WAL. A command is answered by only a handful."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineEnd:
    """The end of a streamed timeline, at the LSN `switch`, where `next_timeline` follows."""

    next_timeline: Timeline
    switch: Lsn


class WalStream:
    """One replication connection to PostgreSQL over its unix socket. One command at a time."""

    def __init__(self, connection: _Connection) -> None:
        self._connection = connection

    @classmethod
    async def connect(
        cls,
        *,
        socket_dir: Path,
        port: int,
        user: str,
        application_name: str = "boreal",
        deadline_s: float = 60.0,
    ) -> WalStream:
        """Connect and authenticate. Raises Unreachable, or EngineError if PostgreSQL refuses."""
        path = socket_dir / f".s.PGSQL.{port}"
        connection = _Connection(peer=f"PostgreSQL at {path}")
        try:
            async with asyncio.timeout(deadline_s):
                loop = asyncio.get_running_loop()
                with ShortPaths() as short:
                    await loop.create_unix_connection(lambda: connection, str(short.of(path)))
                await connection.start_up(user, application_name)
        except (OSError, TimeoutError) as error:
            raise Unreachable(f"PostgreSQL at {path} cannot be reached: {error!r}") from error
        return cls(connection)

    async def ensure_slot(self, slot: str) -> None:
        """Create the physical slot with RESERVE_WAL, replacing any slot of that name."""
        if await self._has(slot):
            await self._connection.execute(f'DROP_REPLICATION_SLOT "{slot}"')
        await self._connection.execute(f'CREATE_REPLICATION_SLOT "{slot}" PHYSICAL (RESERVE_WAL)')

    async def _has(self, slot: str) -> bool:
        try:
            (kind, *_), *_ = await self._connection.execute(f'READ_REPLICATION_SLOT "{slot}"')
        except EngineError:  # a logical slot; after any other error the next command fails too
            return True
        return kind is not None

    async def stream(
        self, *, slot: str, start: Lsn, timeline: Timeline, on_wal: WalCallback | None
    ) -> TimelineEnd:
        """Run START_REPLICATION, and pass WAL to `on_wal` (None: discard) until the timeline ends.

        A standby's promotion ends the old timeline; call this again for the next one. Discard the
        WAL of a timeline that is about to end: a standby forwards all it has received, including a
        partial record that its promotion truncates.

        Raises Unreachable if the connection ends, as when PostgreSQL stops, and EngineError if it
        refuses. Any exception, including cancellation, closes the connection.
        """
        connection = self._connection
        connection.expect_wal(start, on_wal)
        try:
            rows = await connection.execute(
                f'START_REPLICATION SLOT "{slot}" PHYSICAL {format_lsn(start)} TIMELINE {timeline}'
            )
        except BaseException:
            connection.abort()
            raise
        match rows:
            case [(str(next_timeline), str(switch), *_)]:
                return TimelineEnd(
                    next_timeline=Timeline(int(next_timeline)), switch=parse_lsn(switch)
                )
        raise Unreachable("PostgreSQL ended the stream: it is shutting down")

    def send_status(self, durable: Lsn, applied: Lsn) -> None:
        """Report `durable` (the VDL) as written and flushed. Callable before streaming.

        With a higher write LSN, a commit with synchronous_commit=remote_write would be acknowledged
        before the quorum has it. A commit with remote_apply waits for `applied`.
        """
        self._connection.send_status(durable, applied)

    def send_applied(self, applied: Lsn) -> None:
        """Report the applied LSN to PostgreSQL, if it has advanced."""
        self._connection.send_applied(applied)

    def send_feedback(self, oldest_xmin: int) -> None:
        """Send hot standby feedback: the readers' oldest xmin as a 64-bit id; 0: none.

        The slot holds back vacuum until the next value. Callable before streaming; repeated values
        are not sent.
        """
        self._connection.send_feedback(oldest_xmin)

    def pause_reading(self) -> None:
        """Stop reading from the socket (backpressure). The slot retains the WAL."""
        self._connection.pause_reading()

    def resume_reading(self) -> None:
        """Resume reading from the socket after `pause_reading`."""
        self._connection.resume_reading()

    @property
    def is_handed_over(self) -> bool:
        """Whether the commit thread reads the WAL and sends the status updates."""
        return self._connection.is_handed_over

    def hand_over(self) -> int | None:
        """Hand the stream over to the commit thread, and return its socket, or None if not possible
        now.
        """
        return self._connection.hand_over()

    def take_back(self, end: Lsn, unhandled: bytes) -> None:
        """Take the stream back from the commit thread, which has consumed the WAL up to `end`."""
        self._connection.take_back(end, unhandled)

    async def close(self) -> None:
        """End the connection. Idempotent."""
        await self._connection.close()


_Row = tuple[str | None, ...]


class _Connection(asyncio.Protocol):
    """The replication connection, which passes WAL straight to a callback and queues other
    messages.

    Invariant: during a copy, `_position` is the LSN after the last byte given to the callback.
    """

    _transport: asyncio.Transport

    def __init__(self, peer: str) -> None:
        self._peer = peer
        self._reader = protocol.MessageReader()
        self._messages: asyncio.Queue[tuple[int, memoryview] | BorealError] = asyncio.Queue(
            _MAX_PENDING_MESSAGES
        )
        self._closed = asyncio.Event()
        self._ended: BorealError | None = None
        self._on_wal: WalCallback | None = None
        self._copying = False
        self.is_handed_over = False
        self._position = Lsn(0)
        self._durable = self._applied = Lsn(0)
        self._oldest_xmin = self._told_xmin = 0
        self._timer: asyncio.TimerHandle | None = None

    # --- asyncio.Protocol ----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        try:
            self._receive(data)
        except BorealError as error:
            self._end(error)

    def connection_lost(self, exc: Exception | None) -> None:
        self._end(Unreachable(f"{self._peer} closed the connection" + (f": {exc}" if exc else "")))
        self._closed.set()

    def _receive(self, data: bytes) -> None:
        # All WAL messages of one socket read become one callback, and so one batch.
        start, pieces = self._position, list[memoryview]()
        for kind, body in self._reader.feed(data):
            if kind != protocol.COPY_DATA:
                self._control(kind, body)
            elif body[0] == protocol.XLOG_DATA:
                pieces.append(self._accept(protocol.read_xlog_data(body)))
            elif body[0] == protocol.KEEPALIVE and protocol.read_keepalive(body).reply_requested:
                self.send_status(self._durable, self._applied)
        if pieces and self._on_wal is not None:
            self._on_wal(start, bytes(pieces[0]) if len(pieces) == 1 else b"".join(pieces))

    def _control(self, kind: int, body: memoryview) -> None:
        if self._messages.full():
            raise MalformedRequest(f"{self._peer} sends unsolicited messages")
        self._messages.put_nowait((kind, body))
        # Handled here, because the task that reads the queue may run much later.
        if kind == protocol.COPY_BOTH:
            self._copying = True
            self._tick()
        elif kind in {protocol.COPY_DONE, protocol.ERROR_RESPONSE}:
            self._stop_copying()

    def _accept(self, wal: protocol.XLogData) -> memoryview:
        if wal.start != self._position:
            raise Internal(
                f"{self._peer} sent WAL at {format_lsn(wal.start)}; "
                f"{format_lsn(self._position)} comes next"
            )
        self._position = Lsn(wal.start + len(wal.data))
        return wal.data

    def _end(self, error: BorealError) -> None:
        """Abort the connection; the first error wins."""
        if self._ended is None:
            self._ended = error
            self._stop_copying()
            if not self._messages.full():  # else the reader sees `_ended` after what is queued
                self._messages.put_nowait(error)
            self._transport.abort()

    # --- commands ------------------------------------------------------------------------------

    async def _next(self) -> tuple[int, memoryview]:
        """The next message that is not WAL; raises what ended the connection."""
        while True:
            if self._ended is not None and self._messages.empty():
                raise self._ended
            item = await self._messages.get()
            if isinstance(item, BorealError):
                raise item
            if item[0] not in {protocol.NOTICE_RESPONSE, protocol.PARAMETER_STATUS}:
                return item

    async def start_up(self, user: str, application_name: str) -> None:
        """Perform the startup handshake for physical replication."""
        try:
            await self._start_up(user, application_name)
        except BaseException:
            self.abort()
            raise

    async def _start_up(self, user: str, application_name: str) -> None:
        parameters = {
            "user": user,
            "replication": "true",
            "application_name": application_name,
            "options": OPTIONS,
        }
        self._transport.write(protocol.startup(parameters))
        while True:
            kind, body = await self._next()
            if kind == protocol.ERROR_RESPONSE:
                raise protocol.read_error(body)
            if kind == protocol.AUTHENTICATION and not protocol.authentication_done(body):
                raise EngineError(
                    f"{self._peer} wants a password of {user}; pg_hba.conf must let the agent's "
                    "account in by peer",
                    sqlstate="28000",
                )
            if kind == protocol.READY_FOR_QUERY:
                return

    async def execute(self, command: str) -> list[_Row]:
        """Run a command, including its copy phase if it has one, and return its rows."""
        self._transport.write(protocol.query(command))
        rows: list[_Row] = []
        refusal: EngineError | None = None
        while True:
            try:
                kind, body = await self._next()
            except BorealError as ended:
                raise refusal or ended from None
            match kind:
                case protocol.DATA_ROW:
                    rows.append(protocol.read_data_row(body))
                case protocol.COPY_DONE:
                    self._transport.write(protocol.message(protocol.COPY_DONE))
                case protocol.ERROR_RESPONSE:
                    refusal = protocol.read_error(body)
                case protocol.READY_FOR_QUERY:
                    if refusal is not None:
                        raise refusal
                    return rows

    # --- streaming -----------------------------------------------------------------------------

    def expect_wal(self, start: Lsn, on_wal: WalCallback | None) -> None:
        """Expect WAL from `start` on, and pass it to `on_wal`, or discard it if that is None."""
        self._on_wal, self._position = on_wal, start

    def send_status(self, durable: Lsn, applied: Lsn) -> None:
        """Remember the durable and the applied LSN, and report them to PostgreSQL while
        streaming.
        """
        self._durable, self._applied = durable, applied
        if self._copying and not self.is_handed_over:
            now_us = protocol.postgres_time_us(time.time())
            self._transport.write(protocol.standby_status(durable, applied, now_us))

    def send_applied(self, applied: Lsn) -> None:
        """Report the applied LSN to PostgreSQL, if it has advanced."""
        if applied > self._applied:
            self.send_status(self._durable, applied)

    def send_feedback(self, oldest_xmin: int) -> None:
        """Remember `oldest_xmin`, and while streaming send it as hot standby feedback if it has
        changed.
        """
        self._oldest_xmin = oldest_xmin
        if self._copying and oldest_xmin != self._told_xmin:
            now_us = protocol.postgres_time_us(time.time())
            # To lower a slot's xmin, it must be cleared first (PhysicalReplicationSlotNewXmin).
            if 0 < oldest_xmin < self._told_xmin:
                self._transport.write(protocol.hot_standby_feedback(0, now_us))
            self._told_xmin = oldest_xmin
            self._transport.write(protocol.hot_standby_feedback(oldest_xmin, now_us))

    def _tick(self) -> None:
        self.send_status(self._durable, self._applied)
        self.send_feedback(self._oldest_xmin)
        self._timer = asyncio.get_running_loop().call_later(_STATUS_INTERVAL_S, self._tick)

    def _stop_copying(self) -> None:
        self._copying = False
        if self._timer is not None:
            self._timer.cancel()

    def pause_reading(self) -> None:
        """Stop reading from the socket."""
        if not self._transport.is_closing():
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Resume reading from the socket."""
        if not self._transport.is_closing():
            self._transport.resume_reading()

    def hand_over(self) -> int | None:
        """Hand the socket over to the commit thread and return it, or None if that is not possible
        now.

        Feedback is still sent from here, because a small message is written whole.
        """
        is_steady = self._copying and self._on_wal is not None and self._reader.between
        if not is_steady or not self._transport.is_reading():
            return None
        if (channel := channel_of(self._transport)) is None:
            return None
        self._transport.pause_reading()
        self.is_handed_over = True
        return int(channel.socket)

    def take_back(self, end: Lsn, unhandled: bytes) -> None:
        """Resume reading after the commit thread has consumed the WAL up to `end`, and read
        `unhandled`.
        """
        self.is_handed_over, self._position = False, end
        if not self._transport.is_closing():
            self.send_status(self._durable, self._applied)
            self.resume_reading()
            self.data_received(unhandled)

    # --- closing ---

    def abort(self) -> None:
        """Drop the connection now."""
        self._end(Unreachable(f"the connection to {self._peer} was dropped"))

    async def close(self) -> None:
        """Send Terminate, and wait briefly for the connection to close."""
        if self._ended is None:
            self._stop_copying()
            self._transport.write(protocol.message(protocol.TERMINATE))
            self._transport.close()
        try:
            async with asyncio.timeout(_CLOSE_TIMEOUT_S):
                await self._closed.wait()
        except TimeoutError:
            self._transport.abort()
