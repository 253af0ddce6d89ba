"""Whether anybody is connected to a reader, whose queries the writer's vacuum then has to spare.

A stock standby holds vacuum back all the time (`hot_standby_feedback`): what it reports is the
oldest transaction that any query may see that begins from then on, and that is a second old before
it says the next. A vacuum right after a load or a delete then finds nothing to do. That price is
paid here only for readers that are in use:

- While a client is connected, the reader reports what its PostgreSQL does. That covers every query
  there is and, until the next report, every query to come: as on stock, none is cancelled for what
  vacuum removed. An idle client counts too, for its next query comes without notice.
- While none is, it reports nothing, and no query suffers: there is none.
- A client that comes is noticed within `_LOOK_S`, as a process that has yet to ask for a password.
  The writer is told at once, and holds back from then on what PostgreSQL reported last, which is at
  most as new as what any later query sees. What was removed in the moment before is in the log. A
  query that is quick enough to see the rows all the same makes replay wait once that log arrives,
  and is cancelled if it takes longer than `max_standby_streaming_delay`: as on stock without
  feedback. Begun again, it is safe.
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

_LOOK_S = 0.02
_ASK_S = 0.25
"""PostgreSQL does not list a session before it has let the client in."""
_LINGER_S = 2.0
"""Clients that connect for each query are in between, too."""
_READ_BYTES = 4096

_KINDS: LiteralString = """
    select pid, usename is distinct from %s
        and backend_type in ('client backend', 'autoprewarm worker')
    from pg_stat_activity"""
"""pg_prewarm's reads a whole relation under one snapshot."""

_log = logs.Log()


class Sessions:
    """Which of a postmaster's children serve clients. Pure.

    Invariant: a process that may serve a client counts as one that does.
    """

    def __init__(self) -> None:
        self.children: frozenset[int] = frozenset()
        """As of the last look."""
        self._serves: Mapping[int, bool] = {}
        """Whether a child serves a client, of those that PostgreSQL told of."""

    def look(self, children: frozenset[int]) -> None:
        """These are the children now."""
        self.children = children
        self._serves = {pid: serves for pid, serves in self._serves.items() if pid in children}

    def told(self, serves: Mapping[int, bool]) -> None:
        """PostgreSQL said which processes serve clients."""
        self._serves = serves
        self.look(self.children)

    @property
    def has_unknown(self) -> bool:
        """Whether PostgreSQL has yet to tell what one of them is."""
        return len(self._serves) < len(self.children)

    @property
    def has_clients(self) -> bool:
        """Whether a client is connected, or may be."""
        return self.has_unknown or any(self._serves.values())


class Usage:
    """Whether a PostgreSQL is in use, as said above. It counts as used until that is known."""

    def __init__(self, postgres: Postgres, on_use: Callable[[], None]) -> None:
        """`on_use` is called when a client comes after there was none."""
        self._postgres = postgres
        self._on_use = on_use
        self._sessions = Sessions()
        self._listing = b""
        self._asked_at = 0.0
        self._used_at = time.monotonic()
        self.in_use = True

    async def watch(self) -> None:
        """Keep `in_use` true to the facts, until cancelled. It returns where nobody knows them."""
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
                await self._look(_read(descriptor))
                await asyncio.sleep(_LOOK_S)
        finally:
            os.close(descriptor)

    async def _look(self, listing: bytes) -> None:
        now = time.monotonic()
        if listing != self._listing:
            self._listing = listing
            self._sessions.look(frozenset(map(int, listing.split())))
        if self._sessions.has_clients:
            self._used_at = now
        was_in_use, self.in_use = self.in_use, now - self._used_at < _LINGER_S
        if self.in_use and not was_in_use:
            self._on_use()
        if self._sessions.has_unknown and now - self._asked_at >= _ASK_S:
            self._asked_at = now
            await self._ask()

    async def _ask(self) -> None:
        try:
            rows = await (
                await (await self._postgres.session()).execute(_KINDS, (ADMIN,))
            ).fetchall()
        except psycopg.Error as error:
            _log.info("PostgreSQL does not say who is connected", reason=str(error).strip())
            return
        listed = {int(str(pid)): bool(serves) for pid, serves in rows}
        unlisted = self._sessions.children - listed.keys()
        silent = dict.fromkeys(filter(prewarm.is_leader, unlisted), False)
        self._sessions.told(silent | listed)


def _read(descriptor: int) -> bytes:
    """All of a file that the kernel makes anew for each read from its beginning."""
    content = b""
    while piece := os.pread(descriptor, _READ_BYTES, len(content)):
        content += piece
    return content
