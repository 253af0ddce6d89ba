"""Withholds recent WAL from the standby, so that a reader lags on request."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from boreal.engines.postgres.timelines import TimelineStart
from boreal.types import Lsn
from compute_node.engines.postgres.walsender.session import WalSource

_POLL_S: Final = 0.02
"""How soon withheld WAL is sent once the delay has ended, as it does for a promotion."""


class DelayedWal:
    """A WalSource that serves another one's WAL some time after it became durable.

    Invariant: `durable` is a value that the other source's has had, and never moves back.
    """

    def __init__(self, source: WalSource, clock: Callable[[], float] = time.monotonic) -> None:
        self._source = source
        self._clock = clock
        self._end = source.durable
        self._withheld: deque[tuple[Lsn, float]] = deque()
        """The start LSN and the arrival time of each piece of withheld WAL, oldest first."""
        self.delay_s: Callable[[], float] = float
        """Returns the delay in force."""

    def advanced(self) -> None:
        """Record that the other source's durable LSN has just advanced."""
        start, self._end = self._end, self._source.durable
        self._release()
        if self.delay_s():
            self._withheld.append((start, self._clock()))

    @property
    def system_identifier(self) -> int:
        """The database's system identifier, as in pg_control."""
        return self._source.system_identifier

    @property
    def durable(self) -> Lsn:
        """The end of the WAL that is no longer withheld."""
        self._release()
        return self._withheld[0][0] if self._withheld else self._source.durable

    def timelines(self) -> Sequence[TimelineStart]:
        """The volume's timelines, oldest first."""
        return self._source.timelines()

    async def read(self, start: Lsn, end: Lsn) -> bytes:
        """Exactly the WAL [start, end)."""
        return await self._source.read(start, end)

    async def wait_beyond(self, lsn: Lsn) -> None:
        """Return once `durable` > `lsn` or `timelines()` changed; may do so early."""
        if self._withheld:
            due_s = self._withheld[0][1] + self.delay_s()
            await asyncio.sleep(min(due_s - self._clock(), _POLL_S))
        else:
            await self._source.wait_beyond(lsn)

    def _release(self) -> None:
        while self._withheld and self._withheld[0][1] + self.delay_s() <= self._clock():
            self._withheld.popleft()
