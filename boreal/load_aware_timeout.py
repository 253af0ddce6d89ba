"""How late this machine is, and how long to wait for others on it.

A time limit is there for those who will never come. On a machine where everybody waits for a
processor it would end what is alive and well, so a bound here is one on the time in which they
could have come: time in which the machine held everybody up hardly counts.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

_PRESSURE = tuple(Path("/proc/pressure") / resource for resource in ("cpu", "io"))
_LEAST_COUNTED = 0.1
"""What counts of the time on a machine that is held up entirely: a bound is a bound, tenfold."""
_AT_WORK = 0.2
"""Who used so much of the counted time works; it takes less to say that one is alive."""


def counted_s(span_s: float, held_up_s: float) -> float:
    """How much of a span of waiting counts, if in so much of it somebody waited for the machine."""
    return max(span_s - held_up_s, span_s * _LEAST_COUNTED)


def held_up_s() -> float | None:
    """For how long, since boot, somebody waited for a processor or a disk; None: nobody knows.

    (The kernel's pressure stall information: Documentation/accounting/psi.rst.)
    """
    try:
        totals = [path.read_text().split("\n", 1)[0].rpartition("total=")[2] for path in _PRESSURE]
    except OSError:
        return None
    return sum(map(int, totals)) / 1e6


def _crowded_share() -> float:
    """The share of those who want to run and cannot, for a kernel that does not tell."""
    load = os.getloadavg()[0]
    return max(0.0, 1 - (os.cpu_count() or 1) / load) if load else 0.0


def stretched_s(bound_s: float) -> float:
    """A deadline for one answer, on the machine as it was in the last ten seconds."""
    try:
        words = [path.read_text().split() for path in _PRESSURE]
    except OSError:
        share = _crowded_share()
    else:
        share = sum(float(some[1].removeprefix("avg10=")) for some in words) / 100
    return bound_s / counted_s(1.0, share)


class LoadAwareTimeout:
    """The bound of one wait; ask `is_over` again and again meanwhile.

    With `worked_s`, the processor time that those who are waited for have used so far, the bound
    begins anew as long as they work: it then is one on doing nothing.
    """

    def __init__(
        self,
        bound_s: float,
        worked_s: Callable[[], float] | None = None,
        *,
        clock: Callable[[], float] = time.monotonic,
        held_up: Callable[[], float | None] = held_up_s,
    ) -> None:
        self._bound_s = bound_s
        self._worked_s = worked_s
        self._clock = clock
        self._held_up = held_up
        self._began = self._looked_at = clock()
        self._held_up_before = held_up()
        self._counted_s = 0.0
        self._worked_before = worked_s() if worked_s else 0.0

    @property
    def elapsed_s(self) -> float:
        """Since the wait began, by the clock."""
        return self._clock() - self._began

    def is_over(self) -> bool:
        """Whether they had their time and did nothing with it."""
        self._count()
        return self._counted_s >= self._bound_s and not self._work_goes_on()

    def _count(self) -> None:
        now, held_up = self._clock(), self._held_up()
        span = now - self._looked_at
        if held_up is None or self._held_up_before is None:
            late = span * _crowded_share()
        else:
            late = held_up - self._held_up_before
        self._counted_s += counted_s(span, late)
        self._looked_at, self._held_up_before = now, held_up

    def _work_goes_on(self) -> bool:
        if self._worked_s is None:
            return False
        worked = self._worked_s()
        # Less than before: another process has taken the place of one that ended.
        gained = worked - self._worked_before if worked >= self._worked_before else worked
        if gained < _AT_WORK * self._counted_s:
            return False
        self._worked_before, self._counted_s = worked, 0.0
        return True
