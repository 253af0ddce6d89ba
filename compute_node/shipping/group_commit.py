"""Group commit: decides when WAL is sent to the storage nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from boreal.types import Lsn

MIN_DELAY_S = 0.001
"""The minimum wait after a group of several commits: the resolution of the loop's timers."""
MAX_DELAY_S = 0.010
FULL_MESSAGE_BYTES = 128 * 1024
"""A walsender message of this size (MAX_SEND_SIZE, walsender.c) is part of a larger write."""
WRITE_IO_BYTES = 4096
"""Aurora bills WAL that is sent together in these units, and its six copies once."""
_THROTTLED_GROUP_S = 0.05
"""A throttled group is at most the WAL of this time, which the next one waits for."""
_SMOOTHING = 8
"""The number of groups over which the latency is averaged."""


@dataclass(slots=True)
class GroupCounts:
    """Sums over the groups so far."""

    write_ios: int = 0
    sent_bytes: int = 0
    durable: int = 0
    """The groups that a write quorum has."""
    took_s: float = 0.0
    """The time from sending each of those to its quorum."""


class GroupCommit:
    """Sends WAL in groups: what arrives while one is in flight waits until that one is durable.

    After a group of several arrivals, the next waits a little longer to fill. The messages of one
    large transaction count as one arrival. A commit waits for the fourth node anyway; without
    groups, fast nodes would sync every commit separately, which saturates a small machine.

    Invariant: nothing past `end` is sent, and `end` never moves back.
    """

    def __init__(
        self, start: Lsn, send: Callable[[], None], timers: asyncio.AbstractEventLoop | None = None
    ) -> None:
        """The WAL below `start` is durable. `send` is called whenever `end` advances."""
        self.end = start
        """The end of the WAL that may be sent. Read only."""
        self.counts = GroupCounts()
        """Read only."""
        self.max_bytes_per_s: float | None = None
        """The throttle, which the owner sets."""
        self._next_at = 0.0
        """While throttled, the earliest time of the next group."""
        self._send = send
        self._timers = timers
        self._log_end = self._vdl = start
        self._arrivals = self._last_group = 0
        self._began_at: float | None = None
        self._took_s = 0.0
        """The smoothed time from sending a group to its quorum."""
        self._timer: asyncio.TimerHandle | None = None

    def arrived(self, log_end: Lsn, size_bytes: int) -> None:
        """Record `size_bytes` of new WAL that end at `log_end`."""
        self._log_end = log_end
        if size_bytes < FULL_MESSAGE_BYTES:
            self._arrivals += 1
        self._flush()

    def durable(self, vdl: Lsn) -> None:
        """Record that a write quorum has the WAL up to `vdl`."""
        self._vdl = vdl
        if self._began_at is not None and vdl >= self.end:
            took_s = self._loop.time() - self._began_at
            self._took_s += (took_s - self._took_s) / _SMOOTHING
            self._began_at = None
            self.counts.durable += 1
            self.counts.took_s += took_s
        self._flush()

    def stop(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()

    @property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return self._timers or asyncio.get_running_loop()

    def _flush(self, *, may_wait: bool = True) -> None:
        """Send the pending WAL, or with `may_wait` start the timer if the last group was large."""
        if self._vdl < self.end or self._log_end == self.end:
            return
        if may_wait and self._last_group > 1:
            if self._timer is None:
                # Wait as long as a group takes. That is longer on a busy machine, which gains most
                # from fewer, larger groups.
                delay_s = min(max(self._took_s, MIN_DELAY_S), MAX_DELAY_S)
                self._timer = self._loop.call_later(delay_s, self._on_timer)
            return
        rate = self.max_bytes_per_s
        size_bytes = self._log_end - self.end if rate is None else self._allowed_bytes(rate)
        if not size_bytes:
            return
        self.end = Lsn(self.end + size_bytes)
        self._last_group, self._arrivals = self._arrivals, 0
        self._began_at = self._loop.time()
        self._send()
        self.counts.write_ios += -(-size_bytes // WRITE_IO_BYTES)
        self.counts.sent_bytes += size_bytes

    def _allowed_bytes(self, bytes_per_s: float) -> int:
        """The size of a throttled group; 0 if it has to wait, for which the timer is started."""
        now = self._loop.time()
        if now < self._next_at:
            if self._timer is None:
                self._timer = self._loop.call_later(self._next_at - now, self._on_timer)
            return 0
        size_bytes = min(self._log_end - self.end, int(bytes_per_s * _THROTTLED_GROUP_S))
        self._next_at = now + size_bytes / bytes_per_s
        return size_bytes

    def _on_timer(self) -> None:
        self._timer = None
        self._flush(may_wait=False)
