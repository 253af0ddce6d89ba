"""Aggregates a history into time buckets, totals and stalls. Pure."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from statistics import median
from typing import Final

from lab.results.history import CLONE, SNAPSHOT, WATCH, Operation, Outcome
from lab.results.result import Result, Span

OTHERS: Final = "others"
_WIDTHS_S: Final = (0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600)
_MAX_BUCKETS: Final = 240
_MAX_WORKLOADS: Final = 4
_MAX_ERRORS: Final = 8
_NOT_LOAD: Final = (CLONE, SNAPSHOT, WATCH)
_MIN_STALL_S: Final = 1.0
_STALL_FACTOR: Final = 10
"""How many times the workload's median gap between acknowledgements a gap must last to be a
stall.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bucket:
    """Statistics of the operations that ended in one interval."""

    began_s: float
    ended_s: float
    acknowledged: dict[str, int]
    """The number of acknowledged operations, by workload."""
    failed: int
    unknown: int
    p50_s: float | None
    """The median latency of acknowledged operations; None if there were none."""
    p99_s: float | None

    def rate(self, workload: str) -> float:
        """Return a workload's acknowledged operations per second in this bucket."""
        return self.acknowledged.get(workload, 0) / (self.ended_s - self.began_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class Figures:
    """The data behind the report's charts and totals."""

    extent_s: float
    """The time at which the charts' time axis ends."""
    width_s: float
    """The width of a bucket; the last one is 0.5 to 1.5 times as wide."""
    workloads: tuple[str, ...]
    """The names of the busiest workloads, the busiest first. The rest are merged as OTHERS."""
    buckets: tuple[Bucket, ...]
    """The statistics of each time interval, in order; empty if there were no operations."""
    total: Bucket
    stalls: tuple[Span, ...]
    """Intervals without an acknowledgement, titled by workload."""
    errors: tuple[tuple[str, int], ...]
    """The most frequent error messages, with their counts."""


def figures(result: Result) -> Figures:
    """Aggregate a run's operations into time buckets, totals, stalls and frequent errors."""
    operations = [each for each in result.operations if each.marker not in _NOT_LOAD]
    extent_s = max([result.duration_s, 0.001, *(each.ended_s for each in operations)])
    width_s = next((w for w in _WIDTHS_S if extent_s <= w * _MAX_BUCKETS), extent_s / 240)
    count = max(1, round(extent_s / width_s)) if operations else 0
    groups: list[list[Operation]] = [[] for _ in range(count)]
    for each in operations:
        groups[min(max(int(each.ended_s / width_s), 0), count - 1)].append(each)
    busiest = Counter(each.workload for each in operations).most_common()
    names = {name: name for name, _ in busiest[:_MAX_WORKLOADS]}
    edges = [*(index * width_s for index in range(count)), extent_s]
    errors = Counter(each.error for each in operations if each.outcome is not Outcome.OK)
    return Figures(
        extent_s=extent_s,
        width_s=width_s,
        workloads=(*names, *([OTHERS] if len(busiest) > len(names) else [])),
        buckets=tuple(
            _bucket(group, names, *between)
            for group, between in zip(groups, pairwise(edges), strict=True)
        ),
        total=_bucket(operations, names, 0, extent_s),
        stalls=_stalls(operations, result.varying),
        errors=tuple(errors.most_common(_MAX_ERRORS)),
    )


def _bucket(
    operations: Sequence[Operation], names: dict[str, str], began_s: float, ended_s: float
) -> Bucket:
    outcomes = Counter(each.outcome for each in operations)
    acknowledged = [each for each in operations if each.outcome is Outcome.OK]
    took_s = sorted(each.ended_s - each.asked_s for each in acknowledged)
    return Bucket(
        began_s=began_s,
        ended_s=ended_s,
        acknowledged=dict(Counter(names.get(each.workload, OTHERS) for each in acknowledged)),
        failed=outcomes[Outcome.FAILED],
        unknown=outcomes[Outcome.UNKNOWN],
        p50_s=nearest_rank(took_s, 50),
        p99_s=nearest_rank(took_s, 99),
    )


def nearest_rank(ascending: Sequence[float], percent: int) -> float | None:
    """The nearest-rank percentile."""
    return ascending[-(-len(ascending) * percent // 100) - 1] if ascending else None


def highest_values(
    samples: Iterable[tuple[float, float | None]], buckets: Sequence[Bucket]
) -> list[float | None]:
    """Return the highest sampled value in each time bucket. A sample holds until the next."""
    starts = [each.began_s for each in buckets]
    found: list[float | None] = [None] * len(buckets)
    for (at_s, value), (until_s, _) in pairwise(samples):
        if value is not None:
            for index in range(
                max(bisect_right(starts, at_s) - 1, 0), bisect_left(starts, until_s)
            ):
                found[index] = max(found[index] or 0.0, value)
    return found


def stall_during(operations: Iterable[Operation], began_s: float, ended_s: float) -> float | None:
    """The longest gap between two acknowledgements that overlaps an interval; None if none does."""
    answered_s = sorted(
        op.ended_s for op in operations if op.outcome is Outcome.OK and not op.marker
    )
    gaps = pairwise(answered_s)
    return max((b - a for a, b in gaps if a <= ended_s and b >= began_s), default=None)


def _stalls(operations: Iterable[Operation], varying: Collection[str]) -> tuple[Span, ...]:
    """Find each workload's stalls separately, since one may continue while another stalls."""
    by_workload = defaultdict(list)
    for each in operations:
        if not each.marker:  # the final reads come one after the other
            by_workload[each.workload].append(each)
    found: list[Span] = []
    for name, own in by_workload.items():
        gaps = _stalls_of(name, own)
        found += _with_waiting_clients(gaps, own) if name in varying else gaps
    return tuple(sorted(found, key=lambda span: span.began_s))


def _stalls_of(workload: str, operations: Sequence[Operation]) -> Iterable[Span]:
    """Yield a workload's stalls between its first request and the end of its last one."""
    answered_s = sorted(each.ended_s for each in operations if each.outcome is Outcome.OK)
    waits_s = [after - before for before, after in pairwise(answered_s)]
    least_s = max(_MIN_STALL_S, _STALL_FACTOR * median(waits_s or [0.0]))
    first_s = min(each.asked_s for each in operations)
    last_s = max(each.ended_s for each in operations)
    for before, after in pairwise([first_s, *answered_s, last_s]):
        if after - before >= least_s:
            yield Span(title=workload, began_s=before, ended_s=after)


def _with_waiting_clients(gaps: Iterable[Span], operations: Sequence[Operation]) -> Iterable[Span]:
    """Yield the gaps between acknowledgements in which a client was waiting for a reply.

    Gaps in which a low request rate left all clients idle are left out.
    """
    by_end = sorted(operations, key=lambda each: each.ended_s)
    ends_s = [each.ended_s for each in by_end]
    waiting_since_s = [*accumulate((each.asked_s for each in reversed(by_end)), min)][::-1]
    for gap in gaps:
        if gap.ended_s - waiting_since_s[bisect_right(ends_s, gap.began_s)] >= _MIN_STALL_S:
            yield gap
