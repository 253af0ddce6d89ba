"""Detects whether a reader has clients, so that it sends hot standby feedback only then.

With `hot_standby_feedback`, a stock standby always holds back vacuum: it reports the oldest xmin
that any future query may need, once a second. A vacuum right after a load or a delete then removes
nothing. Here only readers with clients cause this:
- While a client is connected, even an idle one, the reader passes on PostgreSQL's feedback. As on
  stock PostgreSQL, no query is cancelled because of vacuum.
- Without clients, it reports no xmin.
- A new client is noticed within `_POLL_S`, as a child process that has yet to authenticate. The
  writer is told at once and holds back PostgreSQL's last reported xmin, which covers all later
  queries. Rows that it removed just before are already in the WAL. A query that still sees them
  blocks replay, and is cancelled after `max_standby_streaming_delay`, as on stock PostgreSQL
  without feedback. A retry is safe.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping
from typing import LiteralString

import psycopg

from boreal.observability import logs
from compute_node.config import ADMIN
from compute_node.engines.postgres.server import prewarm
from compute_node.engines.postgres.server.server import Postgres

_POLL_S = 0.02
_QUERY_S = 0.25
"""pg_stat_activity lists a session only after authentication."""
_LINGER_S = 2.0
"""Bridges the gaps for clients that connect for each query."""
_READ_BYTES = 4096

_KINDS: LiteralString = """
    select pid, usename is distinct from %s
        and backend_type in ('client backend', 'autoprewarm worker')
    from pg_stat_activity"""
"""An autoprewarm worker reads a whole relation under one snapshot."""

_log = logs.Log()


class Sessions:
    """Which of a postmaster's children are client backends. Pure.

    Invariant: a process that might be a client backend counts as one.
    """

    def __init__(self) -> None:
        self.children: frozenset[int] = frozenset()
        """As of the last poll."""
        self._serves: Mapping[int, bool] = {}
        """Whether each child that PostgreSQL has listed is a client backend."""

    def set_children(self, children: frozenset[int]) -> None:
        """Set the current children."""
        self.children = children
        self._serves = {pid: serves for pid, serves in self._serves.items() if pid in children}

    def classify(self, serves: Mapping[int, bool]) -> None:
        """Set which processes are client backends, according to pg_stat_activity."""
        self._serves = serves
        self.set_children(self.children)

    @property
    def has_unknown(self) -> bool:
        """Whether a child has not been classified yet."""
        return len(self._serves) < len(self.children)

    @property
    def has_clients(self) -> bool:
        """Whether a client is or may be connected."""
        return self.has_unknown or any(self._serves.values())


class ClientMonitor:
    """Tracks whether a PostgreSQL has clients. Until that is known, it counts as in use."""

    def __init__(self, postgres: Postgres, on_use: Callable[[], None]) -> None:
        """`on_use` is called when `in_use` becomes true."""
        self._postgres = postgres
        self._on_use = on_use
        self._sessions = Sessions()
        self._listing = b""
        self._asked_at = 0.0
        self._used_at = time.monotonic()
        self.in_use = True

    async def watch(self) -> None:
        """Update `in_use` until cancelled. Returns at once if the kernel does not list children."""
        pid = self._postgres.pid
        try:
            descriptor = os.open(f"/proc/{pid}/task/{pid}/children", os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            _log.warning(
                "this reader always counts as in use, so vacuum is a second late: the kernel does "
                "not list a process's children (CONFIG_PROC_CHILDREN)"
            )
            return
        try:
            while True:
                await self._poll(_read(descriptor))
                await asyncio.sleep(_POLL_S)
        finally:
            os.close(descriptor)

    async def _poll(self, listing: bytes) -> None:
        now = time.monotonic()
        if listing != self._listing:
            self._listing = listing
            self._sessions.set_children(frozenset(map(int, listing.split())))
        if self._sessions.has_clients:
            self._used_at = now
        was_in_use, self.in_use = self.in_use, now - self._used_at < _LINGER_S
        if self.in_use and not was_in_use:
            self._on_use()
        if self._sessions.has_unknown and now - self._asked_at >= _QUERY_S:
            self._asked_at = now
            await self._query()

    async def _query(self) -> None:
        try:
            rows = await (
                await (await self._postgres.session()).execute(_KINDS, (ADMIN,))
            ).fetchall()
        except psycopg.Error as error:
            _log.info("could not query pg_stat_activity", reason=str(error).strip())
            return
        listed = {int(str(pid)): bool(serves) for pid, serves in rows}
        unlisted = self._sessions.children - listed.keys()
        silent = dict.fromkeys(filter(prewarm.is_leader, unlisted), False)
        self._sessions.classify(silent | listed)


def _read(descriptor: int) -> bytes:
    """Read a /proc file from its start, which makes the kernel regenerate it."""
    content = b""
    while piece := os.pread(descriptor, _READ_BYTES, len(content)):
        content += piece
    return content
