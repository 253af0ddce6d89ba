"""The agent's walsender: serves the volume's WAL to the instance's own standby.

PostgreSQL's walreceiver sees it as a primary. It sends only durable WAL, so no reader ever holds
WAL that the quorum lacks. Sources: PostgreSQL documentation, "Streaming Replication Protocol";
libpqwalreceiver.c.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from boreal.engines.postgres.timelines import TimelineStart
from boreal.observability import logs
from boreal.types import Lsn
from compute_node.engines.postgres.walsender.session import FeedSession, FeedSource, StandbyProgress

__all__ = ["Feed", "FeedSource", "FeedWatcher", "StandbyProgress"]

MAX_CONNECTIONS = 16
"""There is one standby, but its old connections may still be closing."""

_log = logs.Log()


class FeedWatcher(Protocol):
    """Sees the WAL before the standby can replay it, for prefetching. Must not block."""

    def fed(self, start: Lsn, data: bytes) -> None:
        """This WAL is about to be sent, possibly not for the first time."""

    def caught_up(self, end: Lsn) -> None:
        """All durable WAL, up to `end`, has been sent."""


class _Watched:
    """A WalSource that reports its reads to an observer."""

    def __init__(self, source: FeedSource, watcher: FeedWatcher) -> None:
        self._source = source
        self._watcher = watcher

    @property
    def system_identifier(self) -> int:
        return self._source.system_identifier

    @property
    def durable(self) -> Lsn:
        return self._source.durable

    def timelines(self) -> Sequence[TimelineStart]:
        return self._source.timelines()

    async def read(self, start: Lsn, end: Lsn) -> bytes:
        data = await self._source.read(start, end)
        self._watcher.fed(start, data)
        return data

    async def wait_beyond(self, lsn: Lsn) -> None:
        self._watcher.caught_up(lsn)
        await self._source.wait_beyond(lsn)


class Feed:
    """The walsender for `primary_conninfo = 'host=<socket_dir> port=<port>'`.

    The permissions of the socket's directory are its only authentication.
    """

    def __init__(self, source: FeedSource, path: Path) -> None:
        self._source = source
        self._path = path
        self._server: asyncio.Server | None = None
        self._sessions: dict[FeedSession, asyncio.Task[None]] = {}
        self.awaited = asyncio.Event()
        """Set when the standby has replayed a remote_apply commit. The consumer clears it."""

    @classmethod
    async def start(cls, source: FeedSource, *, socket_dir: Path, port: int) -> Feed:
        """Listen on `<socket_dir>/.s.PGSQL.<port>` (an old socket file is replaced; mode 0777)."""
        feed = cls(source, socket_dir / f".s.PGSQL.{port}")
        feed._path.unlink(missing_ok=True)
        feed._server = await asyncio.start_unix_server(feed._accept, feed._path)
        feed._path.chmod(0o777)  # PostgreSQL runs under another account than the agent
        return feed

    def tell(self, watcher: FeedWatcher) -> None:
        """Show `observer` the WAL of all later connections."""
        self._source = _Watched(self._source, watcher)

    @property
    def standbys(self) -> tuple[StandbyProgress, ...]:
        """The standbys that are streaming."""
        return tuple(s.progress for s in self._sessions if s.progress is not None)

    async def close(self) -> None:
        """Stop listening and end every connection. Idempotent."""
        if self._server is not None:
            self._server.close()
        tasks = list(self._sessions.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self._server is not None:
            await self._server.wait_closed()
        self._path.unlink(missing_ok=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._sessions) >= MAX_CONNECTIONS:
            _log.warning("feed is full", connections=len(self._sessions))
            writer.close()
            return
        session = FeedSession(self._source, reader, writer, self.awaited.set)
        task = asyncio.get_running_loop().create_task(session.run(), name="feed session")
        self._sessions[session] = task
        task.add_done_callback(lambda _: self._sessions.pop(session, None))
