"""The state of a proxy endpoint, which the logins and sessions of its clients share."""

from __future__ import annotations

import asyncio
import secrets
import ssl
import time
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Final, Protocol

from boreal.engines import POSTGRES
from boreal.engines.sql_text import Dialect, tokenized
from boreal.rpc.generated.proxy_pb2 import ProxyConfig, ProxyEvent
from db_proxy.connection import Connection, Key, Server
from db_proxy.credentials import Credentials
from db_proxy.errors import Rejection
from db_proxy.pool import Pool

LOGIN_S: Final = 30.0
"""How long a client may take to authenticate."""
SESSION_IDS: Final = range(1 << 30, 1 << 31)
"""The range of session ids, which clients take for process or thread ids. The database's own ids
are lower.
"""
_PINNING_STATEMENTS: Final = 50
_STATEMENT_CHARACTERS: Final = 200
_EVENTS: Final = 200
"""The most log events that are kept for one report to the AWS API. Older ones are dropped."""


class ClientSession(Protocol):
    """The interface of a client's session for the proxy, and for clients that cancel or kill it."""

    endpoint: Endpoint
    key: Key
    is_pinned: bool

    def check_idle(self) -> None:
        """End the session if it has been idle for too long."""

    def fail(self, rejection: Rejection) -> None:
        """End the session with an error."""

    async def cancel(self) -> None:
        """Cancel the session's running statement."""


@dataclass(slots=True, kw_only=True)
class Shared:
    """The state that all endpoints of the proxy share: configuration, credentials, sessions and
    log.
    """

    config: ProxyConfig
    credentials: Credentials
    tls: ssl.SSLContext | None = None
    server_version: bytes = b""
    """The version of the MySQL server to which the last connection was opened."""
    now: float = 0.0
    """The current monotonic time, updated every quarter of a second."""
    sessions: dict[int, ClientSession] = field(default_factory=dict)
    events: deque[ProxyEvent] = field(default_factory=lambda: deque(maxlen=_EVENTS))
    logins: int = 0
    """The number of sessions since the proxy's start."""
    pins: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The number of sessions that were pinned, by the reason and the statement."""
    logged_refusals: set[str] = field(default_factory=set)
    """The refusals of AWS that have been logged instead of enforced."""
    _last_id: int = field(default_factory=lambda: secrets.randbelow(len(SESSION_IDS)))

    def new_session_id(self) -> int:
        """Allocate an id that no current session has."""
        self._last_id += 1
        while SESSION_IDS[self._last_id % len(SESSION_IDS)] in self.sessions:
            self._last_id += 1
        return SESSION_IDS[self._last_id % len(SESSION_IDS)]

    def count_pin(self, reason: str, statement: str) -> None:
        """Count a pinned session. The statement's literals may be secret, and are left out."""
        dialect = Dialect.POSTGRES if self.config.engine == POSTGRES else Dialect.MYSQL
        key = reason, tokenized(statement, dialect)[:_STATEMENT_CHARACTERS].strip()
        if key not in self.pins and len(self.pins) >= _PINNING_STATEMENTS:
            key = "Other statements", ""
        self.pins[key] += 1

    def log(self, level: str, text: str, listener: str = "") -> None:
        """Add a line to the proxy's log group, escaped so that a user's text cannot start another
        line.
        """
        line = f"[{level}] {text if text.isprintable() else repr(text)}"
        self.events.append(
            ProxyEvent(unix_ms=int(time.time() * 1000), listener=listener, text=line)
        )


@dataclass(slots=True, kw_only=True, eq=False)
class Endpoint:
    """One endpoint of the proxy: its connection pool and its counters."""

    id: str
    shared: Shared
    pool: Pool
    accepted: int = 0
    failed_logins: int = 0
    queries: int = 0

    def log(self, level: str, session_id: int, text: str) -> None:
        """Log an event of one client."""
        self.shared.log(level, f"[clientConnection={session_id}] {text}", self.id)

    def note_failed_login(self, session_id: int, rejection: Rejection) -> None:
        """Count and log a client's failed login."""
        self.failed_logins += 1
        self.log("WARN", session_id, f"Proxy authentication failed. Reason: {rejection.message}")

    async def example_server(self, key: Key, client: Connection) -> Server:
        """Check that the database accepts the login parameters `key`, and return a connection that
        recently logged in with them.

        The connection shows what the database tells new clients. It is not borrowed, and may be
        closed. Raises Rejection, or OSError if the client leaves.
        """
        server = await self.pool.recent_login(key)
        # MariaDB's JDBC driver gives its first statement 0.5 s, too little to open a connection.
        if server and not self.pool.would_open(key):
            return server
        waiter = _Waiter(key, self.pool, asyncio.get_running_loop().create_future())
        client.on_lost = waiter.abandoned
        self.pool.borrow(waiter)
        try:
            if client.is_closed:
                waiter.abandoned()
            return await waiter.result
        finally:
            self.pool.withdraw(waiter)


@dataclass(slots=True, eq=False)
class _Waiter:
    """A `Borrower` that only waits for a connection, and gives it back to the pool at once."""

    key: Key
    pool: Pool
    result: asyncio.Future[Server]

    def granted(self, server: Server) -> None:
        if not self.result.done():
            self.result.set_result(server)
        self.pool.release(server)

    def denied(self, rejection: Exception) -> None:
        if not self.result.done():
            self.result.set_exception(rejection)

    def abandoned(self) -> None:
        self.denied(ConnectionResetError("the client has left"))
