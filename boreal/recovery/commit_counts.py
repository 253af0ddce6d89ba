"""Compares an application's successful checks with the cluster's count of commits. Pure.

One check may cause several commits, several checks may share one, and a commit may come late. So
the counts can raise a doubt, but only the stored ids can prove that a write is lost.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from boreal.recovery.evidence import Check, Sample

_TOLERATED_CHECKS: Final = 2
"""How many checks may be under way at the ends of an interval, and so count on the wrong side."""
_TOLERATED_SHARE: Final = 0.25
"""The share of a backlog that may seem unwritten, since the commits per check are an estimate."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Backlog:
    """Checks that succeeded while the cluster committed nothing."""

    checks: int
    unwritten: int
    """The estimated number of them for which no commit has followed."""


def successes(checks: Sequence[Check], since_s: float, until_s: float) -> int:
    """Count the checks that began and succeeded in an interval.

    Of several kinds only one needs to write, so the count is that of the rarest kind.
    """
    counts = Counter(
        each.name
        for each in checks
        if each.succeeded and since_s <= each.asked_s and each.ended_s <= until_s
    )
    return min((counts[name] for name in {each.name for each in checks}), default=0)


def unwritten_backlog(checks: Sequence[Check], samples: Sequence[Sample]) -> Backlog | None:
    """Return the largest backlog of a run, unless it is tiny or later commits make up for it."""
    # A run's first sample is left out, because its counters were read after its `at_s`.
    runs = (list(run)[1:] for _, run in groupby(samples, lambda sample: sample.commits))
    counted = [(successes(checks, run[0].at_s, run[-1].at_s), run) for run in runs if run]
    size, run = max(counted, key=lambda each: each[0], default=(0, []))
    if size <= _TOLERATED_CHECKS:
        return None
    first, last = run[0], samples[-1]
    later = [sample for sample in samples if sample.at_s >= run[-1].at_s]
    written = (last.commits - first.commits) / _commits_per_check(checks, later[len(later) // 2 :])
    unwritten = min(round(successes(checks, first.at_s, last.at_s) - written), size)
    is_small = unwritten <= max(_TOLERATED_CHECKS, _TOLERATED_SHARE * size)
    return None if is_small else Backlog(checks=size, unwritten=unwritten)


def _commits_per_check(checks: Sequence[Check], steady: Sequence[Sample]) -> float:
    first, last = steady[0], steady[-1]
    ended = [each for each in checks if each.ended_s > first.at_s]
    count = successes(ended, float("-inf"), last.at_s)
    return max((last.commits - first.commits) / count, 1.0) if count else 1.0
