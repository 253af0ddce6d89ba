"""The writer lease, shared with the database server as seven 64-bit words in a mapped file.

The shim checks the first two in each backend after it receives a client's message.
1. The lease's expiry. After it, messages are held back, so a frozen or partitioned writer cannot
  serve data that its successor may have changed (see `boreal.quorum.lease`).
2. The draining flag. It holds back messages of sessions outside a transaction, so a writer can step
  down without aborting transactions.
3. The VDL. Logical decoding reads no further, or a failover could undo changes that a subscriber
  has applied.
4. The time from which commits wait for a secondary region (`shipping.commit_gate`).
5. The number of remote_apply commits in progress. The server writes this one.
6. The flag by which clients' writes are refused for lack of space (`shipping.disk_full`).
7. How long after a group of commits the server may send the next (`shipping.group_commit`).
"""

from __future__ import annotations

import asyncio
import ctypes
import math
import mmap
import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol

from boreal.quorum import SIX_WAY
from boreal.quorum.lease import held_until
from boreal.system.shared_memory import words_of
from boreal.types import Lsn
from compute_node.orders import Orders

_SUFFIX = ".lease"
_UNTIL, _DRAINING, _DURABLE, _COMMITS_UNTIL, _REMOTE_APPLY, _DISK_FULL, _GROUP_INTERVAL = range(7)
_REMEDY_AT, _REMEDY_BYTES = 56, 400
_BYTES = _REMEDY_AT + _REMEDY_BYTES
_NANOSECONDS = 1_000_000_000
NOT_NEEDED = 0
"""The expiry value for no lease, as on a reader, which serves only durable, possibly stale data."""
HELD_BACK = 1
"""An expiry in the past, which makes the shim hold back all client messages."""


class FileOwner(Protocol):
    """The OS account of the database server."""

    def own(self, path: Path, /) -> None:
        """Make the account the owner of `path`."""


def last_durable(socket: Path) -> Lsn | None:
    """The VDL last recorded in the lease file of `socket`; None if there was no writer."""
    words = memoryview(socket.with_name(socket.name + _SUFFIX).read_bytes()).cast("Q")
    return Lsn(words[_DURABLE]) or None


class Lease:
    """The agent's side of the lease file beside `socket`. `close` unmaps it; the file stays."""

    def __init__(self, socket: Path, account: FileOwner) -> None:
        path = socket.with_name(socket.name + _SUFFIX)
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            account.own(path)
            os.ftruncate(descriptor, _BYTES)
            self._memory = memoryview(mmap.mmap(descriptor, _BYTES))
        finally:
            os.close(descriptor)
        self._words = words_of(self._memory)
        self._words[_UNTIL], self._words[_DRAINING] = NOT_NEEDED, 0
        self._words[_DURABLE], self._words[_COMMITS_UNTIL] = 0, NOT_NEEDED
        self._words[_REMOTE_APPLY] = self._words[_DISK_FULL] = self._words[_GROUP_INTERVAL] = 0

    def hold_back(self) -> None:
        """Hold back all client messages until the next successful `renew`."""
        self._words[_UNTIL] = HELD_BACK

    def renew(self, contacts: Iterable[float]) -> None:
        """Extend the lease, given the time of each node's last acknowledged append."""
        until = held_until(SIX_WAY, contacts)
        # A lease is never shortened.
        told = HELD_BACK if until is None else max(HELD_BACK, int(until * _NANOSECONDS))
        self._words[_UNTIL] = max(self._words[_UNTIL], told)

    def drain(self) -> None:
        """Block new transactions; running ones continue."""
        self._words[_DRAINING] = 1

    def end_draining(self) -> None:
        """Allow new transactions again after `drain`."""
        self._words[_DRAINING] = 0

    def durable(self, vdl: Lsn) -> None:
        """Publish the VDL to the database server. This is on the commit path."""
        self._words[_DURABLE] = vdl

    @property
    def durable_word(self) -> ctypes.c_uint64:
        """The shared word that holds the VDL, for the commit thread. It keeps the file mapped."""
        return ctypes.c_uint64.from_buffer(self._memory, 8 * _DURABLE)

    def set_group_interval(self, interval_s: float) -> None:
        """Let the server send a group of commits so long after the last; with 0, only once that one
        is durable.
        """
        self._words[_GROUP_INTERVAL] = math.ceil(interval_s * 1e6)

    def limit_commits(self, until: float) -> None:
        """Make commits wait from this monotonic time on, which may be infinite."""
        told = NOT_NEEDED if until == math.inf else max(HELD_BACK, until * _NANOSECONDS)
        self._words[_COMMITS_UNTIL] = int(told)

    def commit_awaits_readers(self) -> bool:
        """Whether a remote_apply commit is in progress. It counts from before its WAL record."""
        return self._words[_REMOTE_APPLY] != 0

    @property
    def remote_apply_word(self) -> ctypes.c_uint64:
        """The shared word that shows whether a remote_apply commit is in progress.

        It is for the commit thread.
        """
        return ctypes.c_uint64.from_buffer(self._memory, 8 * _REMOTE_APPLY)

    def set_disk_full(self, remedy: str) -> None:
        """Refuse the clients' writes, except those that make room, and tell them `remedy`. With an
        empty one, allow them again.
        """
        if remedy:
            text = remedy.encode()[: _REMEDY_BYTES - 1]
            self._memory[_REMEDY_AT:] = text.ljust(_REMEDY_BYTES, b"\0")
        self._words[_DISK_FULL] = bool(remedy)

    def held(self, clock: Callable[[], float]) -> bool:
        """Whether the lease is valid now, so that client messages pass. `clock` returns monotonic
        seconds.
        """
        return self._words[_UNTIL] == NOT_NEEDED or clock() * _NANOSECONDS < self._words[_UNTIL]

    def close(self) -> None:
        """Unmap the lease file. The lease then counts as not held, and changes no longer reach the
        file.

        Scrapes and heartbeats still use it until the instance has ended.
        """
        self._memory = memoryview(bytearray(_BYTES))
        self._words = words_of(self._memory)
        self.hold_back()


class FormerLease:
    """The former writer's lease, during which it may still serve reads."""

    def __init__(self, orders: Orders, clock: Callable[[], float] = time.monotonic) -> None:
        self._orders = orders
        self._clock = clock
        self._until: float | None = None

    def fenced(self, until: float) -> None:
        """Record that the former writer is fenced, and that its lease ends by `until` on the local
        clock.
        """
        self._until = until

    async def ended(self) -> None:
        """Return once the lease has expired, or the former writer is known to be gone."""
        while self._until is not None and self._clock() < self._until:
            order = self._orders.current
            if order is not None and order.former_gone:
                return
            try:
                async with asyncio.timeout(self._until - self._clock()):
                    await self._orders.other_than(order)
            except TimeoutError:
                return
