"""Liveness checkers: stalls, and the amount of work done."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise

from lab.checkers.expectation import EVERY_KIND, Expectation, Findings, acknowledged, by_workload
from lab.results.history import Operation

_IDLE_S = 1.0
"""The gap between requests beyond which time is idle, not a stall.

Rejected clients retry sooner.
"""


class LongestStall(Expectation):
    """`longest-stall`: bounds how long requests are pending while no client gets an
    acknowledgement.
    """

    NAME = "longest-stall"
    WORKLOADS = EVERY_KIND
    BOUND = "seconds"

    def _find(self, operations: Sequence[Operation], bound: float) -> Findings:
        asked = [each for each in operations if not each.marker]
        stalls = sorted(_stalls(asked), key=_length_s, reverse=True)
        longest_s = _length_s(stalls[0]) if stalls else 0.0
        return Findings(
            judged=len(asked),
            summary=f"The longest stall was {longest_s:.3f} s of the {bound:g} s that are allowed.",
            violations=[
                f"no acknowledgement from {stall[0]:.3f} to {stall[1]:.3f} s"
                for stall in stalls
                if _length_s(stall) > bound
            ],
            gaps=() if acknowledged(asked) else ["No operation was acknowledged."],
        )


class EnoughHappened(Expectation):
    """`enough-happened`: enough operations were acknowledged.

    If not, the verdict is void, not failed.
    """

    NAME = "enough-happened"
    WORKLOADS = EVERY_KIND
    BOUND = "operations"
    DEFAULT_BOUND = 100

    def _find(self, operations: Sequence[Operation], bound: float) -> Findings:
        asked = [each for each in operations if not each.marker]
        happened = len(acknowledged(asked))
        return Findings(
            judged=happened,
            minimum=bound,
            summary=f"{happened} operations were acknowledged of the {bound:g} that are needed.",
            gaps=[
                f"No operation of {name} was acknowledged."
                for name, own in by_workload(asked).items()
                if not acknowledged(own)
            ],
        )


def _length_s(stall: tuple[float, float]) -> float:
    return stall[1] - stall[0]


def _stalls(asked: Sequence[Operation]) -> Iterator[tuple[float, float]]:
    """The intervals in which a request was pending and none was acknowledged."""
    answers = sorted(each.ended_s for each in acknowledged(asked))
    for began_s, ended_s in _busy(asked):
        within = answers[bisect_left(answers, began_s) : bisect_right(answers, ended_s)]
        yield from pairwise([began_s, *within, ended_s])


def _busy(asked: Sequence[Operation]) -> Iterator[tuple[float, float]]:
    """The intervals in which clients sent requests."""
    times = sorted((each.asked_s, each.ended_s) for each in asked)
    if not times:
        return
    began_s, until_s = times[0]
    for asked_s, ended_s in times:
        if asked_s > until_s + _IDLE_S:
            yield began_s, until_s
            began_s = asked_s
        until_s = max(until_s, ended_s)
    yield began_s, until_s
