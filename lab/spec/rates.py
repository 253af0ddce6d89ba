"""A workload's rate over time: constant, a ramp, or waves. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count, pairwise

from lab.spec.document import Value

_MAX_RATE = 100_000
_MAX_POINTS = 100
_MIN_PERIOD_S = 1.0
_REPEAT = "repeat"


@dataclass(frozen=True, slots=True, kw_only=True)
class RateCurve:
    """A rate in operations per second over time, linear between points whose times rise from 0."""

    points: tuple[tuple[float, float], ...]
    """The points of the curve, as (time in seconds, rate)."""
    repeats: bool = False
    """Whether the curve starts again after its last point. Otherwise that point's rate stays."""

    def at(self, moment_s: float) -> float:
        """The rate at a time since the load began."""
        if self.repeats:
            moment_s %= self.points[-1][0]
        for (began_s, first), (ended_s, last) in pairwise(self.points):
            if moment_s < ended_s:
                return first + (last - first) * (moment_s - began_s) / (ended_s - began_s)
        return self.points[-1][1]

    def changes(self, until_s: float) -> Iterator[tuple[float, float]]:
        """Yield the intervals in which the rate changes, for all periods that begin before
        `until_s`.
        """
        period_s, final = self.points[-1]
        jump = [(period_s, period_s)] if self.repeats and final != self.points[0][1] else []
        slopes = [(a[0], b[0]) for a, b in pairwise(self.points) if a[1] != b[1]]
        for start_s in count(0.0, period_s) if self.repeats else (0.0,):
            if start_s >= until_s:
                return
            yield from ((start_s + began, start_s + ended) for began, ended in slopes + jump)


def parse_rate(value: Value, longest_s: float) -> float | RateCurve:
    """Parse a workload's `rate`: a number, or `TIME: RATE` lines."""
    if not value.has_fields:
        return value.number(0.1, _MAX_RATE)
    fields = value.fields()
    repeat = fields.pop(_REPEAT, None)
    if repeat and not isinstance(repeat.plain(), bool):
        repeat.refuse(f"`{_REPEAT}` is true or false")
    if not 2 <= len(fields) <= _MAX_POINTS:
        value.refuse(f"give 2 to {_MAX_POINTS} times with their rates, such as {{0s: 5, 30s: 200}}")
    times = [key for key in value.names() if key.text() != _REPEAT]
    points: list[tuple[float, float]] = []
    for key, rate in zip(times, fields.values(), strict=True):
        at_s = key.duration_s(0, longest_s)
        if at_s <= points[-1][0] if points else at_s:
            key.refuse("the times of a rate begin with 0s, and each is later than the one before")
        points.append((at_s, rate.number(0, _MAX_RATE)))
    if repeat and points[-1][0] < _MIN_PERIOD_S:
        repeat.refuse(f"a rate that repeats must last at least {_MIN_PERIOD_S:g}s")
    return RateCurve(points=tuple(points), repeats=bool(repeat and repeat.plain()))


def between(changes: Sequence[tuple[float, float]], until_s: float) -> list[tuple[float, float]]:
    """The intervals from 0 to `until_s` that none of `changes` touches."""
    found, since_s = [], 0.0
    for began_s, ended_s in (*sorted(changes), (until_s, until_s)):
        if since_s < min(began_s, until_s):
            found.append((since_s, min(began_s, until_s)))
        since_s = max(since_s, ended_s)
    return found
