"""The replication source of a reader on a secondary, whose region has no writer.

The binlog is a file of the volume, so the reader's agent serves it to its own server, on loopback.
What the binlogs held at a durable LSN comes from storage as pages, and what follows from the WAL.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import Iterable
from contextlib import closing
from tempfile import SpooledTemporaryFile
from typing import Final, NoReturn, Protocol

from boreal.concurrency.tasks import raise_if_cancelled, task_group
from boreal.engines.mysql.items import PAGE_BYTES, fork_of
from boreal.engines.mysql.native.summary import Summarizer
from boreal.engines.mysql.volume_state import VolumeFile
from boreal.errors import CorruptData, MalformedRequest
from boreal.observability import logs
from boreal.types import BlockNumber, Lsn, format_lsn
from compute_node.engines.live_wal.follower import Follower, Progress
from compute_node.engines.live_wal.log_source import LogSource
from compute_node.engines.mysql.bundles import DurableState
from compute_node.engines.mysql.context import InstanceContext
from compute_node.engines.mysql.pages import PageService
from compute_node.engines.mysql.replication.binlog_dump import (
    CHUNK_BYTES,
    BinlogDump,
    binlogs_of,
    previous_gtids,
)
from compute_node.engines.mysql.replication.follower import Receiver, Source
from compute_node.engines.mysql.replication.progress import Mark
from compute_node.engines.mysql.replication.publisher import MARK_S, PASSWORD_BYTES
from compute_node.engines.mysql.replication.source_protocol import ReplicaConnection
from compute_node.storage.volume_client import Run

_HOST: Final = "127.0.0.1"
_LOGIN_S: Final = 5.0
_SPOOL_MEMORY_BYTES: Final = 4 * CHUNK_BYTES
"""The most memory for an incomplete transaction. A longer one is buffered in a file."""
_CLIENT_ERRORS: Final = (ConnectionError, asyncio.IncompleteReadError, TimeoutError)

_log = logs.Log()


class WalReceiver(Receiver, Protocol):
    """The callbacks and the progress of a reader that replicates from its own agent."""

    @property
    def replayed(self) -> Lsn:
        """The LSN up to which clients see every commit."""

    @property
    def lag_us(self) -> int:
        """How long ago the reader learned of the oldest durable LSN that it has not replayed."""

    @property
    def oldest_snapshot(self) -> Lsn:
        """The LSN up to which every session's snapshot has all commits."""

    def learned(self, durable: Lsn) -> None:
        """Take note of a durable LSN. Its GTID set follows in a call of `marked`."""


class LocalSource:
    """Serves the volume's binlog to the reader's own server, as a replication source on loopback.

    It takes one connection at a time, from whoever knows its random password.
    """

    def __init__(self, context: InstanceContext, receiver: WalReceiver) -> None:
        self._context = context
        self._receiver = receiver
        self._feed: _Feed | None = None

    @property
    def is_live(self) -> bool:
        """Whether WAL arrives from the replicator. Otherwise storage is polled."""
        return self._feed is not None and self._feed.wal.is_followed

    def view_changed(self) -> None:
        """Follow the replicator at its current address."""
        if self._feed is not None:
            self._feed.follower.writer_at(self._context.view.wal_source)

    async def run(self, start: DurableState | None) -> NoReturn:
        """Serve the binlog until cancelled. Any error makes the reader start over.

        `start` is the state that the server has just started from. Unlike the latest one, it still
        has the binlogs that the primary purged during the start.
        """
        loop, password = asyncio.get_running_loop(), secrets.token_urlsafe(PASSWORD_BYTES)
        with socket.create_server((_HOST, 0)) as listener:
            listener.setblocking(False)
            port = listener.getsockname()[1]
            self._receiver.following(Source(host=_HOST, port=port, password=password, local=True))
            try:
                while True:
                    client, _ = await loop.sock_accept(listener)
                    if await self._serve(client, password, start):
                        start = None
                    raise_if_cancelled()
            finally:
                self._receiver.following(None)

    async def _serve(
        self, client: socket.socket, password: str, start: DurableState | None
    ) -> bool:
        """Serve a client until it leaves. False if it got no binlog."""
        reader, writer = await asyncio.open_connection(sock=client)
        connection = ReplicaConnection(reader, writer)
        with closing(writer):
            try:
                async with asyncio.timeout(_LOGIN_S):
                    await connection.authenticate(password)
                    gtids = await connection.dump_request()
            except (*_CLIENT_ERRORS, MalformedRequest, CorruptData) as error:
                _log.warning("a client of the binlog was turned away", reason=repr(error))
                return False
            start = start or await self._context.restore.latest()
            _log.info("serving the binlog from the WAL", lsn=format_lsn(start.read_point))
            directory = str(self._context.config.data_dir)
            with SpooledTemporaryFile(_SPOOL_MEMORY_BYTES, dir=directory) as spool:
                dump = BinlogDump(gtids, spool)
                self._feed = _Feed(self._context, self._receiver, start, dump, connection)
                self.view_changed()
                try:
                    await self._feed.run()
                except ConnectionError as error:
                    _log.info("the server left its source", reason=repr(error))
                finally:
                    self._feed = None
                    writer.transport.abort()  # a server that has stopped reading would hold it open
        return True


class _Feed:
    """Sends the binlog on one connection, and tells the reader the GTID set of each LSN sent.

    It sends nothing that is not durable in this region.
    """

    def __init__(
        self,
        context: InstanceContext,
        receiver: WalReceiver,
        start: DurableState,
        dump: BinlogDump,
        connection: ReplicaConnection,
    ) -> None:
        storage = context.storage
        self._receiver = receiver
        self._state = start.state
        self._dump = dump
        self._connection = connection
        self._pages = PageService(storage, start.read_point, writer=False)
        self.wal = LogSource(storage, start.view, durable=start.read_point)
        self._sent = Mark(start.read_point, "")
        """The LSN and GTIDs sent so far. The feed reads neither WAL nor pages below this LSN."""
        self._mark_due = asyncio.Event()
        self.follower = Follower(context.config.name, storage.volume, self.wal, self._progress)

    def _progress(self) -> Progress:
        # The server's own read point is pinned, so it need not hold back the GC horizon.
        return Progress(
            replay=self._receiver.replayed,
            gc_horizon=self._sent.lsn,
            oldest_xmin=self._receiver.oldest_snapshot,
            lag_us=self._receiver.lag_us,
        )

    async def run(self) -> None:
        """Send the binlog until the server closes the connection."""
        async with task_group() as tasks:
            tasks.spawn(self.wal.poll(), "durable WAL")
            tasks.spawn(self.follower.run(), "live WAL")
            tasks.spawn(self._send_binlog(), "binlog")
            tasks.spawn(self._announce_durable(), "durable LSN")
            tasks.spawn(self._announce_marks(), "marks")
            await self._connection.closed()
            await tasks.end()

    async def _announce_durable(self) -> NoReturn:
        durable = await self.wal.first_durable()
        while True:
            self._receiver.learned(durable)
            await asyncio.sleep(MARK_S)
            await self.wal.wait_beyond(durable)
            durable = self.wal.durable

    async def _announce_marks(self) -> NoReturn:
        # The first mark would otherwise be taken for the point from which to admit clients.
        self._receiver.learned(await self.wal.first_durable())
        while True:
            await self._mark_due.wait()
            self._mark_due.clear()
            self._receiver.marked(*self._sent)
            await asyncio.sleep(MARK_S)

    async def _send_binlog(self) -> NoReturn:
        for file in await self._needed_binlogs():
            self._dump.begin(file.number, file.name)
            for offset in range(0, file.size_bytes, CHUNK_BYTES):
                data = await self._read(file, offset, CHUNK_BYTES)
                await self._send(self._dump.write(offset, data))
        at = self._state.end
        summarizer = Summarizer(at, self._state.last_record, file_contents=True)
        while True:
            self._sent = Mark(summarizer.end, str(self._dump.gtids))
            self._mark_due.set()
            while self.wal.durable <= at:
                await self.wal.wait_beyond(at)
            start, at = at, min(self.wal.durable, Lsn(at + CHUNK_BYTES))
            await self._send(self._dump.follow(summarizer.items(await self.wal.read(start, at))))
            await asyncio.sleep(0)  # WAL from memory and a fast server never make it wait

    async def _needed_binlogs(self) -> list[VolumeFile]:
        """The binlogs to send: all but the oldest ones that the server has completely applied."""
        binlogs = binlogs_of(self._state)
        for first in reversed(range(1, len(binlogs))):
            previous = previous_gtids(await self._read(binlogs[first], 0, PAGE_BYTES))
            if previous is not None and self._dump.gtids.covers(previous):
                return binlogs[first:]
        return binlogs

    async def _read(self, file: VolumeFile, offset: int, limit_bytes: int) -> bytes:
        """Read up to `limit_bytes` of a binlog from storage, as of the LSN at which this feed
        began.

        `offset` must be block-aligned.
        """
        size_bytes = min(limit_bytes, file.size_bytes - offset)
        if not size_bytes:
            return b""
        first, blocks = BlockNumber(offset // PAGE_BYTES), -(-size_bytes // PAGE_BYTES)
        pages = await self._pages.read(Run(fork_of(file.number, file.space), first, blocks))
        return b"".join(page or bytes(PAGE_BYTES) for page in pages)[:size_bytes]

    async def _send(self, pieces: Iterable[bytes]) -> None:
        batch = bytearray()
        for piece in pieces:
            batch += piece
            if len(batch) >= CHUNK_BYTES:
                await self._connection.send_events(bytes(batch))
                batch.clear()
        if batch:
            await self._connection.send_events(bytes(batch))
