"""Wall time for decisions that a wrong clock must not make final."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import Final

SETTLE_S: Final = 3600.0
SET_BACK_US: Final = 2_000_000
"""A reading that is this much before an earlier one shows that the clock was set back."""


class SettledClock:
    """The time by which things expire: the lowest wall time of the last `settle_s` of running.

    A clock that is ahead for less than that, also across a restart, makes nothing expire.
    """

    def __init__(
        self,
        wall: Callable[[], float] = time.time,
        monotonic: Callable[[], float] = time.monotonic,
        settle_s: float = SETTLE_S,
    ) -> None:
        self._wall = wall
        self._monotonic = monotonic
        self._settle_s = settle_s
        self._readings = deque([(monotonic(), wall())])

    def __call__(self) -> float:
        """Unix seconds; 0 during the first `settle_s`. It knows only the times of its calls."""
        now, readings = self._monotonic(), self._readings
        readings.append((now, self._wall()))
        while len(readings) > 1 and readings[1][0] <= now - self._settle_s:
            readings.popleft()
        is_settled = readings[0][0] <= now - self._settle_s
        return min(unix_s for _, unix_s in readings) if is_settled else 0.0


def newest_reading_us(known_us: int, read_us: int) -> int:
    """The later of two times, unless the clock was set back since `known_us`. 0 means unknown."""
    return read_us if 0 < read_us < known_us - SET_BACK_US else max(known_us, read_us)
