"""The writer's lease as its PostgreSQL sees it: three words in a file beside the page socket.

The page shim looks at them in each PostgreSQL process, once a client's message is in. While the
lease that the first tells of has run out, the message is held back; so an agent that was frozen, or
cut off from the storage nodes, serves nobody with data that a successor may have changed since
(boreal.quorum.lease has the argument). With the second set, messages of sessions that are not in a
transaction are held back too: a writer makes way, and none of its transactions is cut in two.

The third is up to where the log is durable. Who decodes it for a subscriber reads no further, else
a failover could take back what that one has applied (shim/decoding.c).
"""

from __future__ import annotations

import asyncio
import mmap
import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol

from boreal.quorum import SIX_WAY
from boreal.quorum.lease import held_until
from boreal.types import Lsn
from compute_node.orders import Orders

_SUFFIX = ".lease"
_BYTES = 24
_UNTIL, _DRAINING, _DURABLE = 0, 1, 2
_NANOSECONDS = 1_000_000_000
NOT_NEEDED = 0
"""What a reader serves is durable, and told to be a moment old: it needs no lease."""
HELD_BACK = 1
"""A time long past: no message of a client gets through."""


class FileOwner(Protocol):
    """The OS account of the database server."""

    def own(self, path: Path, /) -> None:
        """Make the account the owner of `path`."""


def last_durable(socket: Path) -> Lsn | None:
    """How far the agent that listened at `socket` knew its log durable; None: it wrote none."""
    words = memoryview(socket.with_name(socket.name + _SUFFIX).read_bytes()).cast("Q")
    return Lsn(words[_DURABLE]) or None


class Lease:
    """The agent's side of the file beside `socket`. `close` unmaps it; the file stays."""

    def __init__(self, socket: Path, account: FileOwner) -> None:
        path = socket.with_name(socket.name + _SUFFIX)
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            account.own(path)
            os.ftruncate(descriptor, _BYTES)
            self._map = mmap.mmap(descriptor, _BYTES)
        finally:
            os.close(descriptor)
        # Whole words at once, which no struct format of a fixed byte order promises.
        self._words = memoryview(self._map).cast("Q")
        self._words[_UNTIL], self._words[_DRAINING] = NOT_NEEDED, 0
        self._words[_DURABLE] = 0

    def hold_back(self) -> None:
        """Let no client's message through until `renew` says otherwise."""
        self._words[_UNTIL] = HELD_BACK

    def renew(self, contacts: Iterable[float]) -> None:
        """Tell how long the lease reaches, given when the nodes were last in contact."""
        until = held_until(SIX_WAY, contacts)
        # A word that was greater stands: what was held until then is held.
        told = HELD_BACK if until is None else max(HELD_BACK, int(until * _NANOSECONDS))
        self._words[_UNTIL] = max(self._words[_UNTIL], told)

    def drain(self) -> None:
        """Let no transaction begin any more; those under way go on."""
        self._words[_DRAINING] = 1

    def durable(self, vdl: Lsn) -> None:
        """The log is durable up to here. On the commit path."""
        self._words[_DURABLE] = vdl

    def held(self, clock: Callable[[], float]) -> bool:
        """Whether messages get through now. `clock` is monotonic seconds."""
        return self._words[_UNTIL] == NOT_NEEDED or clock() * _NANOSECONDS < self._words[_UNTIL]

    def close(self) -> None:
        """Unmap it."""
        self._words.release()
        self._map.close()


class FormerLease:
    """Until when the writer before us may still serve reads to its clients."""

    def __init__(self, orders: Orders, clock: Callable[[], float] = time.monotonic) -> None:
        self._orders = orders
        self._clock = clock
        self._until: float | None = None

    def fenced(self, until: float) -> None:
        """A write quorum refuses it; it may hold its lease until then, on our clock."""
        self._until = until

    async def ended(self) -> None:
        """Return once it has run out, or nothing of that writer runs any more."""
        while self._until is not None and self._clock() < self._until:
            order = self._orders.current
            if order is not None and order.former_gone:
                return
            try:
                async with asyncio.timeout(self._until - self._clock()):
                    await self._orders.other_than(order)
            except TimeoutError:
                return
