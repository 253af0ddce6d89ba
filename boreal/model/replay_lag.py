"""A reader's replay lag. Pure."""

from __future__ import annotations

from collections import deque

from boreal.errors import BadUsage
from boreal.types import Lsn

MAX_READER_LAG_S = 5.0
"""The most lag that can be requested. With more, a MySQL reader would take its source for lost."""
_MARKS = 256
_MARK_EVERY_S = 0.005


def check_reader_lag(lag_s: float) -> None:
    """Raise BadUsage unless readers can be made to lag by `lag_s`."""
    if not 0 <= lag_s <= MAX_READER_LAG_S:
        raise BadUsage(
            f"readers cannot lag by {lag_s:g}s; give up to {MAX_READER_LAG_S:g}s, such as 100ms"
        )


class ReplayLag:
    """The age of the oldest WAL that is known to be durable but not yet replayed.

    Times are monotonic seconds. `replayed` never moves back. To bound memory, WAL that arrives
    within a few milliseconds shares one timestamp.
    """

    def __init__(self) -> None:
        self.replayed = Lsn(0)
        self.durable = Lsn(0)
        """The highest LSN that is known to be durable. Read only."""
        self._marks: deque[tuple[Lsn, float]] = deque()
        """The end LSN and the arrival time of each piece of WAL past `replayed`, oldest first."""

    def given(self, end: Lsn, at: float) -> None:
        """Record that the WAL up to `end` is durable."""
        if end <= self.durable:
            return
        self.durable = end
        crowded = len(self._marks) >= _MARKS
        if self._marks and (crowded or at - self._marks[-1][1] < _MARK_EVERY_S):
            self._marks[-1] = (end, self._marks[-1][1])
        elif end > self.replayed:
            self._marks.append((end, at))

    def replay(self, upto: Lsn) -> None:
        """Record the server's replay LSN."""
        self.replayed = max(self.replayed, upto)
        while self._marks and self._marks[0][0] <= self.replayed:
            self._marks.popleft()

    def lag_us(self, now: float) -> int:
        """The lag at `now`; 0 if all is replayed."""
        return round((now - self._marks[0][1]) * 1e6) if self._marks else 0
