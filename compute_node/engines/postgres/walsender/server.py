"""The agent's walsender: serves the volume's WAL to the instance's own standby.

PostgreSQL's walreceiver sees it as a primary. It sends only durable WAL, so no reader ever holds
WAL that the quorum lacks. Sources: PostgreSQL documentation, "Streaming Replication Protocol";
libpqwalreceiver.c.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from boreal.observability import logs
from boreal.system.socket_paths import bind
from compute_node.engines.postgres.walsender.session import (
    StandbyProgress,
    WalSenderSession,
    WalSource,
)

MAX_CONNECTIONS = 16
"""The limit on connections. There is one standby, but its old ones may still be closing."""

_log = logs.Log()


class WalSender:
    """The walsender for `primary_conninfo = 'host=<socket_dir> port=<port>'`.

    The permissions of the socket's directory are its only authentication.
    """

    def __init__(self, source: WalSource, path: Path) -> None:
        self._source = source
        self._path = path
        self._server: asyncio.Server | None = None
        self._sessions: dict[WalSenderSession, asyncio.Task[None]] = {}
        self.on_progress: Callable[[StandbyProgress], None] = lambda _progress: None
        """Called when a standby reports a new replay LSN, or its xmin."""

    @classmethod
    async def start(cls, source: WalSource, *, socket_dir: Path, port: int) -> WalSender:
        """Listen on `<socket_dir>/.s.PGSQL.<port>` (an old socket file is replaced; mode 0777)."""
        walsender = cls(source, socket_dir / f".s.PGSQL.{port}")
        listener = bind(walsender._path)
        walsender._server = await asyncio.start_unix_server(walsender._accept, sock=listener)
        walsender._path.chmod(0o777)  # PostgreSQL runs under another account than the agent
        return walsender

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

    def _pass_progress(self, progress: StandbyProgress) -> None:
        self.on_progress(progress)  # it may be set after the standby has connected

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._sessions) >= MAX_CONNECTIONS:
            _log.warning("walsender has too many connections", connections=len(self._sessions))
            writer.close()
            return
        session = WalSenderSession(self._source, reader, writer, self._pass_progress)
        task = asyncio.get_running_loop().create_task(session.run(), name="walsender session")
        self._sessions[session] = task
        task.add_done_callback(lambda _: self._sessions.pop(session, None))
