"""The pool of connections to one endpoint of the cluster, and its queue of waiting sessions."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Final, Protocol

from db_proxy.connection import Key, Server
from db_proxy.errors import NO_CONNECTION, DatabaseFull, Rejection, Unavailable

IDLE_S: Final = 60.0
"""How long a connection may be unused before it is closed."""
LOGIN_VALID_S: Final = 1.0
"""How long after a successful database login new clients with the same login parameters (`Key`) are
admitted without another one.
"""
_SURPLUS_IDLE_S: Final = 1.0
_MAX_OPENING: Final = 8
_OPEN_S: Final = 10.0
"""The minimum time that a request waits for a connection that is being opened for it."""
_RETRY_S: Final = 0.05
_FULL_S: Final = 2.0
"""How long the pool does not grow after the database had no connection left."""
_UNFAIR_S: Final = 0.2
"""How much younger than the oldest waiting request another may be, and still get a returned
connection that matches its login parameters. Strict order would replace a connection at every
change of user.
"""


class Borrower(Protocol):
    """A request that waits for a pooled connection.

    The pool calls either `granted` or `denied`, unless the request is withdrawn.
    """

    key: Key

    def granted(self, server: Server) -> None:
        """Take the connection that was waited for. The borrower must later release or close it."""

    def denied(self, rejection: Rejection) -> None:
        """Handle the failure to get a connection, for the reason `rejection`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The limits on a pool's size and waits, from the settings of the proxy's target group."""

    percent: int = 100
    idle_percent: int = 50
    instances: int = 1
    borrow_timeout_s: float = 120.0
    refusal: str = ""
    """The reason to refuse requests instead of letting them wait; empty if there is none."""


@dataclass(slots=True)
class _Partition:
    """The pool's connections and waiting requests for one set of login parameters (`Key`).

    A partition has idle connections or waiting requests, never both.
    """

    servers: set[Server] = field(default_factory=set)
    idle: dict[Server, None] = field(default_factory=dict)
    waiting: OrderedDict[Borrower, float] = field(default_factory=OrderedDict)
    """The waiting requests, oldest first, each with its time of arrival."""
    opening: int = 0
    retry_at: float = 0.0
    """The time of the next attempt to connect after a failure; 0 after a success. While it is set,
    only one attempt runs at a time.
    """
    newest: Server | None = None
    """The connection of the last login to the database, which may since have been closed."""
    newest_at: float = 0.0
    defaults: dict[bytes, bytes] = field(default_factory=dict)
    """The digest of the session defaults (`Server.defaults`) at the last login to each instance."""

    @property
    def since(self) -> float:
        """The time at which the oldest waiting request arrived."""
        return next(iter(self.waiting.values()))

    def needs_connection(self, now: float) -> bool:
        """Whether another connection should be opened now for the waiting requests."""
        if self.retry_at and (self.opening or now < self.retry_at):
            return False
        return self.opening < len(self.waiting)


class Pool:
    """A pool of database connections to one endpoint, with a queue of waiting requests.

    Invariant: it adds no connection while `size` and those being opened reach `allowed`.
    """

    def __init__(self, connect: Callable[[Key], Awaitable[Server]]) -> None:
        """Create an empty pool. `connect` opens a connection, or raises Rejection."""
        self.connect = connect
        self.max_connections = 0
        """The database's `max_connections`; 0 until a connection has reported it."""
        self.allowed = 1
        """The most connections that the pool may have."""
        self.size = self.borrows = 0
        self.waited_s = 0.0
        self._limits = Limits()
        self._partitions: dict[Key, _Partition] = {}
        self._idle: dict[Server, float] = {}
        self._waiting: OrderedDict[Borrower, float] = OrderedDict()
        self._opening: set[asyncio.Task[None]] = set()
        self._checks: dict[Key, asyncio.Task[Rejection | None]] = {}
        self._last_failure = ""
        self._full_until = 0.0
        self._is_granting = False
        self._loop = asyncio.get_running_loop()

    @property
    def borrowed(self) -> int:
        """The number of connections that are not idle."""
        return self.size - len(self._idle)

    def _share(self, percent: int) -> int:
        return self.max_connections * percent // 100 * self._limits.instances

    def set_limits(self, limits: Limits) -> None:
        """Apply new limits. Connections beyond a lower limit are closed as they are returned."""
        self._limits = limits
        self.set_max_connections(self.max_connections)
        self.expire()

    def set_max_connections(self, setting: int) -> None:
        """Record the database's `max_connections`, and compute the pool's limit from it."""
        self.max_connections = setting
        self.allowed = max(1, self._share(self._limits.percent))

    async def recent_login(self, key: Key) -> Server | None:
        """Check that the database still accepts the login parameters `key`, and return a connection
        that just logged in with them.

        That connection may be closed. Returns None if `borrow` would open one anyway. Raises the
        database's Rejection.
        """
        while self._any_server(key):
            partition = self._partitions[key]
            if self._loop.time() - partition.newest_at < LOGIN_VALID_S:
                return partition.newest
            if key not in self._checks:
                self._checks[key] = asyncio.create_task(self._check_login(key))
                self._checks[key].add_done_callback(lambda _: self._checks.pop(key))
            await asyncio.wait([check := self._checks[key]])
            if not check.cancelled() and (rejection := check.result()):
                raise Rejection(rejection.error, rejection.message)
        return None

    async def _check_login(self, key: Key) -> Rejection | None:
        """Test the login parameters `key` by logging in and out; return the database's refusal, if
        any.

        The connection does not count for the pool's limit, so that a busy pool delays no client's
        login.
        """
        try:
            server = await self.connect(key)
        except Unavailable:  # the pool may hold every connection that the database allows
            if spare := self._any_server(key):
                self._retire(spare)
            await asyncio.sleep(2 * _RETRY_S)
        except Rejection as rejection:
            return rejection
        else:
            self._note_login(server)
            server.quit()
        return None

    def _note_login(self, server: Server) -> None:
        """Record a new login, and retire the connections that still have older session defaults.

        Defaults are tracked per instance, since readers may differ from each other.
        """
        partition = self._partition(server.key)
        has_changed = partition.defaults.get(server.instance) != server.defaults
        partition.defaults[server.instance] = server.defaults
        partition.newest, partition.newest_at = server, self._loop.time()
        for other in [each for each in partition.servers if each.defaults != server.defaults]:
            if has_changed or other.instance == server.instance:
                self._retire(other)

    def _any_server(self, key: Key) -> Server | None:
        """A reusable connection with the login parameters `key`, an idle one if possible;
        or None.
        """
        partition = self._partition(key)
        return next((x for x in chain(partition.idle, partition.servers) if x.is_reusable), None)

    def would_open(self, key: Key) -> bool:
        """Whether a request with the login parameters `key` would get a newly opened connection."""
        return not self._partition(key).idle and self.borrowed + len(self._waiting) < self.allowed

    def borrow(self, borrower: Borrower, preferred: Server | None = None) -> Server | None:
        """Borrow an idle connection, `preferred` if possible; or queue `borrower` and return
        None.
        """
        partition = self._partition(borrower.key)
        if partition.idle:
            fits = preferred and preferred in partition.idle
            server = preferred if preferred and fits else next(reversed(partition.idle))
            del partition.idle[server], self._idle[server]
            self.borrows += 1
            return server
        partition.waiting[borrower] = self._waiting[borrower] = self._loop.time()
        self._grow()
        return None

    def withdraw(self, borrower: Borrower) -> None:
        """Remove a borrower from the queue, if it is waiting."""
        if self._waiting.pop(borrower, None) is not None:
            del self._partitions[borrower.key].waiting[borrower]

    def release(self, server: Server) -> None:
        """Take back a connection that is outside a transaction and owes no response."""
        if server.is_closed:
            return
        self.abandon(server)
        partition = self._partitions[server.key]
        if not server.is_reusable or self.size > self.allowed:
            server.quit()
        elif not partition.waiting:
            partition.idle[server] = None
            self._idle[server] = self._loop.time()
            if self._waiting:
                self._grow()
        elif self._is_granting:  # the stack must not grow with the queue
            self._loop.call_soon(self.release, server)
        elif self._starves_other_than(partition):
            server.quit()
        else:
            self._grant(partition, server)

    def abandon(self, server: Server) -> None:
        """Set a connection that no session uses to close when it next receives data.

        Until then it counts for the pool's limit, as its backend does for the database's. On an
        idle connection, data means that the database is about to end it.
        """
        server.on_data = server.close_unread
        server.on_lost = partial(self.forget, server)

    def _grant(self, partition: _Partition, server: Server) -> None:
        borrower, since = partition.waiting.popitem(last=False)
        del self._waiting[borrower]
        self.borrows += 1
        self.waited_s += self._loop.time() - since
        self._is_granting = True
        try:
            borrower.granted(server)
        finally:
            self._is_granting = False

    def _starves_other_than(self, partition: _Partition) -> bool:
        oldest, since = next(iter(self._waiting.items()))
        if partition.since - since <= _UNFAIR_S or self.size + len(self._opening) < self.allowed:
            return False
        other = self._partitions[oldest.key]
        return not other.opening and other.needs_connection(self._loop.time())

    def rekey(self, server: Server, key: Key) -> None:
        """File a borrowed connection under new login parameters, after it changed its database."""
        self._partitions[server.key].servers.discard(server)
        server.key = key
        self._partition(key).servers.add(server)

    def forget(self, server: Server) -> None:
        """Remove a closed connection from the pool."""
        partition = self._partitions[server.key]
        partition.servers.remove(server)
        partition.idle.pop(server, None)
        self._idle.pop(server, None)
        self.size -= 1
        if self._waiting:
            self._loop.call_soon(self._grow)

    def retire(self, *, in_use_too: bool, promoted: bytes | None = None) -> None:
        """Retire all present connections: idle ones are closed now, and the others when returned.

        Borrowed ones are closed now too if `in_use_too`, or if they lead to the instance
        `promoted`.
        """
        for task in (*self._opening, *self._checks.values()):
            task.cancel()
        for server in [x for each in self._partitions.values() for x in each.servers]:
            self._retire(server)
            if not server.is_closed and (in_use_too or server.instance == promoted):
                server.close()

    def _retire(self, server: Server) -> None:
        server.is_reusable = False
        if server in self._idle:
            server.quit()

    def expire(self) -> None:
        """End the waits and close the idle connections that have lasted too long. Call it often."""
        now, limits = self._loop.time(), self._limits
        if now > self._full_until:
            self.set_max_connections(self.max_connections)
        for server, since in list(self._idle.items()):
            is_surplus = len(self._idle) > self._share(limits.idle_percent)
            if now - since < (_SURPLUS_IDLE_S if is_surplus else IDLE_S):
                break
            server.quit()
        for borrower in self._overdue(now):
            self._deny(borrower, Rejection(NO_CONNECTION, limits.refusal or self._timeout_text()))
        for key, each in list(self._partitions.items()):
            if not (each.servers or each.waiting or each.opening):
                del self._partitions[key]
        self._grow()

    def _overdue(self, now: float) -> list[Borrower]:
        overdue = []
        for borrower, since in self._waiting.items():
            if now - since < self._limits.borrow_timeout_s and not self._limits.refusal:
                break
            is_served = self._partitions[borrower.key].opening and now - since < _OPEN_S
            if self._limits.refusal or not is_served:
                overdue.append(borrower)
        return overdue

    def _timeout_text(self) -> str:
        why = self._last_failure or (
            f"all {self.allowed} are in use. Raise MaxConnectionsPercent, or look for pinned "
            "sessions in the proxy's log"
        )
        return f"Timed-out waiting to acquire database connection: {why}."

    def _deny(self, borrower: Borrower, rejection: Rejection) -> None:
        if borrower in self._waiting:
            self.withdraw(borrower)
            borrower.denied(rejection)

    def _partition(self, key: Key) -> _Partition:
        return self._partitions.get(key) or self._partitions.setdefault(key, _Partition())

    def _has_room(self) -> bool:
        """Whether a connection can be opened, if need be in place of an idle one."""
        has_slot = self.borrowed + len(self._opening) < self.allowed
        return has_slot and len(self._opening) < _MAX_OPENING and not self._limits.refusal

    def _grow(self) -> None:
        """Open connections for the requests that have waited longest, as far as there is room."""
        if not self._has_room():
            return
        now = self._loop.time()
        needy = [each for each in self._partitions.values() if each.needs_connection(now)]
        for partition in sorted(needy, key=lambda each: each.since):
            while self._has_room() and partition.needs_connection(now):
                while self.size + len(self._opening) >= self.allowed:
                    next(iter(self._idle)).quit()
                partition.opening += 1
                task = asyncio.create_task(self._open(next(iter(partition.waiting)).key, partition))
                self._opening.add(task)
                task.add_done_callback(partial(self._opened, partition))

    async def _open(self, key: Key, partition: _Partition) -> None:
        try:
            server = await self.connect(key)
        except Unavailable as rejection:
            self._last_failure = rejection.message.rstrip(".")
            partition.retry_at = self._loop.time() + _RETRY_S
            self._loop.call_later(2 * _RETRY_S, self._grow)
            if isinstance(rejection, DatabaseFull):  # other users must take turns from here on
                self.allowed = max(1, min(self.allowed, self.size))
                self._full_until = self._loop.time() + _FULL_S
            return
        except Rejection as rejection:
            if partition.waiting:
                self._deny(next(iter(partition.waiting)), rejection)
            return
        partition.retry_at = 0.0
        self._last_failure = ""
        if not server.is_closed:
            self.set_max_connections(server.max_connections)
            self._note_login(server)
            self.size += 1
            partition.servers.add(server)
            self.release(server)

    def _opened(self, partition: _Partition, task: asyncio.Task[None]) -> None:
        self._opening.discard(task)
        partition.opening -= 1
        self._grow()

    async def close(self) -> None:
        """Close every connection."""
        self.set_limits(Limits(refusal="The proxy is shutting down."))
        self.retire(in_use_too=True)
        if tasks := [*self._opening, *self._checks.values()]:
            await asyncio.wait(tasks)
