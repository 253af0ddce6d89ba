"""When log leaves for the storage nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

from boreal.types import Lsn

LEAST_GATHERING_S = 0.001
"""So long a wave gathers after one that was crowded, at least: the loop's timers go no finer."""
MOST_GATHERING_S = 0.010
FULL_MESSAGE_BYTES = 128 * 1024
"""A walsender's message is no longer (MAX_SEND_SIZE, walsender.c): one that is as long is followed
by more of the same."""
_SMOOTHING = 8
"""Waves that count for how long one takes."""


class Timer(Protocol):
    """What is yet to call back."""

    def cancel(self) -> None:
        """Do not."""


class Timers(Protocol):
    """An event loop, as far as waves need it."""

    def time(self) -> float:
        """Now, in seconds."""

    def call_later(self, delay: float, callback: Callable[[], None], /) -> Timer:
        """Call back after so many seconds."""


class Waves:
    """Log leaves in waves: what arrives while one is under way waits until a write quorum has that.

    After a wave that carried several arrivals the next one gathers for a moment more. (The pieces
    of a large transaction are one arrival: nobody else's commit comes with them.) A commit waits
    for the fourth node in any case. Without waves the quick nodes would be sent, and would sync,
    every commit by itself, and all six together keep a small machine busy with that.

    Invariant: nothing is sent past `end`, which never shrinks.
    """

    def __init__(self, start: Lsn, leave: Callable[[], None], timers: Timers | None = None) -> None:
        """All below `start` is durable. `leave` is called whenever `end` has grown."""
        self.end = start
        """Send up to here. Read only."""
        self._leave = leave
        self._timers = timers
        self._log_end = self._vdl = start
        self._arrivals = self._carried = 0
        self._began_at: float | None = None
        self._took_s = 0.0
        """Until its quorum, smoothed."""
        self._patience: Timer | None = None

    def arrived(self, log_end: Lsn, size_bytes: int) -> None:
        """There is log up to `log_end`, of which so much is new."""
        self._log_end = log_end
        if size_bytes < FULL_MESSAGE_BYTES:
            self._arrivals += 1
        self._begin()

    def durable(self, vdl: Lsn) -> None:
        """A write quorum has the log up to `vdl`."""
        self._vdl = vdl
        if self._began_at is not None and vdl >= self.end:
            took_s = self._loop.time() - self._began_at
            self._took_s += (took_s - self._took_s) / _SMOOTHING
            self._began_at = None
        self._begin()

    def stop(self) -> None:
        """Begin no further one by itself."""
        if self._patience is not None:
            self._patience.cancel()

    @property
    def _loop(self) -> Timers:
        return self._timers or asyncio.get_running_loop()

    def _begin(self, *, patient: bool = True) -> None:
        """Let go what has gathered, at once if there was no crowd; else only if not `patient`."""
        if self._vdl < self.end or self._log_end == self.end:
            return
        if patient and self._carried > 1:
            if self._patience is None:
                # As long as a wave takes: that is more the busier the machine is, and fewer and
                # larger waves are what relieves it.
                gathering_s = min(max(self._took_s, LEAST_GATHERING_S), MOST_GATHERING_S)
                self._patience = self._loop.call_later(gathering_s, self._lose_patience)
            return
        self.end = self._log_end
        self._carried, self._arrivals = self._arrivals, 0
        self._began_at = self._loop.time()
        self._leave()

    def _lose_patience(self) -> None:
        self._patience = None
        self._begin(patient=False)
