"""Real-time order checkers: stale reads, and split brain.

An operation that ended before another began must be ordered first. Concurrent operations may take
effect in either order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from lab.checkers.expectation import Expectation, Findings, acknowledged, describe
from lab.results.history import END, Operation


class _Observation(NamedTuple):
    """An operation's observation of a database value that only grows."""

    operation: Operation
    saw: int
    """An upper bound on the value just before the operation."""
    left: int
    """A lower bound on the value just after the operation."""


class NoReadGoesBack(Expectation):
    """`no-read-goes-back`: no read is stale, and no write is based on a stale state."""

    NAME = "no-read-goes-back"
    WORKLOADS = frozenset({"ledger", "register"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        observations, has_read = defaultdict(list), False
        for each in acknowledged(operations):
            for step in each.steps:
                # The number of an insert is the client's own, so it cannot be stale.
                has_read |= step[0] in {"read", "newest", "write"} and each.marker != END
                match step:
                    case ("read" | "newest", place, state) | ("insert", place, state, _, _):
                        observations[each.workload, place].append(_Observation(each, state, state))
                    case ("write", place, state):
                        observations[each.workload, place].append(
                            _Observation(each, state - 1, state)
                        )
        violations = [
            f"{describe(later.operation)} saw {later.saw} of {place},"
            f" but {describe(former.operation)} had seen {former.left}"
            for (_, place), own in observations.items()
            for former, later in _out_of_order(own)
        ]
        judged = sum(map(len, observations.values()))
        summary = f"{len(violations)} of {judged} reads and writes were stale."
        gaps = () if has_read else ["No read of a client was answered."]
        return Findings(judged=judged, summary=summary, violations=violations, gaps=gaps)


class OneWriter(Expectation):
    """`one-writer`: two instances never acknowledge writes at the same time (split brain).

    Each writer has a higher timeline than its predecessor, and continues after the predecessor's
    last acknowledged write. So an old writer is exposed by its first write that was sent after the
    new writer acknowledged one.
    """

    NAME = "one-writer"
    WORKLOADS = frozenset({"ledger"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        timelines, places = list[_Observation](), list[_Observation]()
        writers = defaultdict[int, set[str]](set)
        for each in acknowledged(operations):
            for step in each.steps:
                match step:
                    case ("insert", _, _, timeline, lsn):
                        timelines.append(_Observation(each, timeline, timeline))
                        places.append(_Observation(each, lsn, lsn))
                        writers[timeline].add(each.instance)
        violations = [
            f"{' and '.join(sorted(names))} wrote on the same timeline, {timeline}"
            for timeline, names in writers.items()
            if len(names) > 1
        ]
        for what, observations in (("timeline", timelines), ("LSN", places)):
            violations += [
                f"{_wrote(later)} at {what} {later.saw}, after {_wrote(former)} at {former.saw}"
                for former, later in _out_of_order(observations)
            ]
        names = sorted(set().union(*writers.values()))
        summary = (
            f"{len(places)} writes were acknowledged, by {', '.join(names) or 'no instance'};"
            f" {len(violations)} show two writers at a time."
        )
        return Findings(judged=len(places), summary=summary, violations=violations)


def _wrote(insert: _Observation) -> str:
    return f"{insert.operation.instance} wrote for {describe(insert.operation)}"


def _out_of_order(
    observations: Iterable[_Observation],
) -> Iterator[tuple[_Observation, _Observation]]:
    """Yield the pairs in which a later operation saw an older state, one for each such
    operation.
    """
    by_asked = sorted(observations, key=lambda observation: observation.operation.asked_s)
    by_ended = iter(sorted(by_asked, key=lambda observation: observation.operation.ended_s))
    ended, newest = next(by_ended, None), None
    for observation in by_asked:
        while ended and ended.operation.ended_s < observation.operation.asked_s:
            if newest is None or ended.left > newest.left:
                newest = ended
            ended = next(by_ended, None)
        if newest and observation.saw < newest.left:
            yield newest, observation
