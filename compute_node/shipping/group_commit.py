"""Group commit: decides when WAL is sent to the storage nodes."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic

from boreal.types import Lsn
from compute_node.shipping.commit_thread_state import MAX_IN_FLIGHT, NANOSECONDS, Groups, Span

WRITE_IO_BYTES = 4096
"""The unit in which Aurora bills WAL that is sent together. The six copies count once."""
_THROTTLED_GROUP_S = 0.05
"""A throttled group has at most this many seconds' worth of WAL at the throttled rate."""
_MIN_ROUND_TRIP_S = 0.001
"""A shorter round trip may be only the time that a busy machine takes to schedule a process."""
_TIMER_S = 0.001
"""The resolution of the event loop's timers."""


def group_interval_s(latency_s: float, round_trip_s: float) -> float:
    """How long after a group the next may be sent; 0 if only once that one is durable.

    `latency_s` is how long groups have lately taken to become durable, and `round_trip_s` how much
    of that the network takes. The rest is the nodes' work and their queues, and is the interval. So
    groups grow when the nodes fall behind, and shrink when those have time to spare.

    Unless the network takes most of the time, overlapping groups would only add syncs.
    """
    work_s = latency_s - round_trip_s
    if round_trip_s <= max(work_s, _MIN_ROUND_TRIP_S):
        return 0.0
    return max(work_s, 2 * latency_s / MAX_IN_FLIGHT)


@dataclass(slots=True)
class GroupCounts:
    """Cumulative statistics of the groups of WAL that a writer has sent."""

    write_ios: int = 0
    sent_bytes: int = 0
    durable: int = 0
    """The number of groups that have reached a write quorum."""
    took_s: float = 0.0
    """The total time from sending each durable group until it reached a write quorum."""
    by_thread: int = 0
    """The number of durable groups whose commits the commit thread has released."""


class GroupCommit:
    """Sends WAL in groups. What arrives while one is in flight waits until that one is durable, or
    until `interval_s` has passed.

    Without groups, the nodes would sync every commit separately, which saturates a small machine.
    Waiting for further commits is left to the engines, which know whether any are coming.

    Invariant: nothing past `end` is sent, and `end` never moves back.
    """

    def __init__(
        self, start: Lsn, send: Callable[[], None], timers: asyncio.AbstractEventLoop | None = None
    ) -> None:
        """The WAL below `start` is durable. `send` is called whenever `end` advances."""
        self.end = start
        """The end of the WAL that may be sent. Read only."""
        self.counts = GroupCounts()
        """The statistics of the groups so far. Read only."""
        self.max_bytes_per_s: float | None = None
        """The maximum rate at which WAL is sent; None for no limit. The owner sets it."""
        self.interval_s = 0.0
        """The result of `group_interval_s`. The owner sets it."""
        self._next_at = 0.0
        """While the WAL rate is throttled, the earliest time at which the next group may
        be sent.
        """
        self._send = send
        self._timers = timers
        self._clock = timers.time if timers else monotonic
        self._log_end = start
        self._in_flight: deque[Span] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def arrived(self, log_end: Lsn) -> None:
        """Record new WAL that ends at `log_end`."""
        self._log_end = log_end
        self._flush()

    def durable(self, vdl: Lsn) -> None:
        """Record that a write quorum has the WAL up to `vdl`."""
        while self._in_flight and self._in_flight[0].end <= vdl:
            self.counts.durable += 1
            self.counts.took_s += self._clock() - self._in_flight.popleft().at
        if vdl > self.end:  # a resumed copy, whose WAL a quorum had before it was sent
            self.end = vdl
            self._send()
        self._flush()

    @property
    def is_throttled(self) -> bool:
        """Whether the WAL rate is limited."""
        return self.max_bytes_per_s is not None

    def copy_to(self, groups: Groups) -> None:
        """Copy the groups in flight into the commit thread's `groups`. Call `stop` once it runs."""
        groups.end, groups.interval_ns = self.end, int(self.interval_s * NANOSECONDS)
        groups.in_flight.store(self._in_flight)

    def copy_from(self, groups: Groups, log_end: Lsn, vdl: Lsn) -> None:
        """Take over the state and the counters of the commit thread, which has stopped."""
        self.end, self._in_flight = Lsn(groups.end), groups.in_flight.load()
        self.counts.write_ios += groups.write_ios
        self.counts.sent_bytes += groups.sent_bytes
        self.counts.durable += groups.durable
        self.counts.by_thread += groups.durable
        self.counts.took_s += groups.took_ns / NANOSECONDS
        self._log_end = log_end
        self.durable(vdl)

    def stop(self) -> None:
        """Cancel the timer that would send the next group."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    @property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return self._timers or asyncio.get_running_loop()

    def _flush(self) -> None:
        """Send the pending WAL if a group is due, or else have a timer do so when one is."""
        size_bytes, rate = self._log_end - self.end, self.max_bytes_per_s
        if not size_bytes or len(self._in_flight) >= (MAX_IN_FLIGHT if self.interval_s else 1):
            return
        now = self._clock()
        due_at = self._in_flight[-1].at + self.interval_s - _TIMER_S if self._in_flight else now
        if (wait_s := max(due_at, self._next_at if rate else now) - now) > 0:
            self._timer = self._timer or self._loop.call_later(wait_s + _TIMER_S, self._on_timer)
            return
        if rate:
            size_bytes = min(size_bytes, int(rate * _THROTTLED_GROUP_S))
            self._next_at = now + size_bytes / rate
        self._in_flight.append(Span(self.end, Lsn(self.end + size_bytes), now))
        self.end = Lsn(self.end + size_bytes)
        self._send()
        self.counts.write_ios += -(-size_bytes // WRITE_IO_BYTES)
        self.counts.sent_bytes += size_bytes

    def _on_timer(self) -> None:
        self._timer = None
        self._flush()
