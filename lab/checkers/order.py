"""Whether what happened one after the other is in that order in the database.

Only this is certain of two operations: if one had ended when the other was asked for, it came
first. Whatever was under way at the same time may have come in either order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from lab.checkers.expectation import Expectation, Findings, acknowledged, told
from lab.history import Operation


class _Sight(NamedTuple):
    """A point in the history of something that only grows."""

    operation: Operation
    saw: int
    """The state before the operation, or later."""
    left: int
    """The state after it, or earlier."""


class NoReadGoesBack(Expectation):
    """Also no write: it would have written over an older state."""

    NAME = "no-read-goes-back"
    DESCRIPTION = "Nobody is shown an older state than one that was known when he asked."
    WORKLOADS = frozenset({"ledger", "register"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        sights = defaultdict(list)
        for each in acknowledged(operations):
            for step in each.steps:
                match step:
                    case ("read" | "newest", place, state) | ("insert", place, state, _, _):
                        sights[each.workload, place].append(_Sight(each, state, state))
                    case ("write", place, state):
                        sights[each.workload, place].append(_Sight(each, state - 1, state))
        against = [
            f"{told(later.operation)} saw {later.saw} of {place},"
            f" but {told(former.operation)} had seen {former.left}"
            for (_, place), own in sights.items()
            for former, later in _out_of_order(own)
        ]
        judged = sum(map(len, sights.values()))
        summary = f"{len(against)} of {judged} reads and writes went back."
        return Findings(judged=judged, summary=summary, against=against)


class OneWriter(Expectation):
    """Each writer has a timeline of its own, higher than the former one's, and writes on from where
    that one's last acknowledged write is.

    So two that acknowledge in turn are found out by the older one's first write that was asked for
    after one of the newer.
    """

    NAME = "one-writer"
    DESCRIPTION = "No two instances acknowledge writes at the same time."
    WORKLOADS = frozenset({"ledger"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        timelines, places = list[_Sight](), list[_Sight]()
        writers = defaultdict[int, set[str]](set)
        for each in acknowledged(operations):
            for step in each.steps:
                match step:
                    case ("insert", _, _, timeline, lsn):
                        timelines.append(_Sight(each, timeline, timeline))
                        places.append(_Sight(each, lsn, lsn))
                        writers[timeline].add(each.instance)
        against = [
            f"{' and '.join(sorted(names))} wrote on the same timeline, {timeline}"
            for timeline, names in writers.items()
            if len(names) > 1
        ]
        for what, sights in (("timeline", timelines), ("LSN", places)):
            against += [
                f"{_wrote(later)} at {what} {later.saw}, after {_wrote(former)} at {former.saw}"
                for former, later in _out_of_order(sights)
            ]
        names = sorted(set().union(*writers.values()))
        summary = (
            f"{len(places)} writes were acknowledged, by {', '.join(names) or 'nobody'};"
            f" {len(against)} show two writers at a time."
        )
        return Findings(judged=len(places), summary=summary, against=against)


def _wrote(insert: _Sight) -> str:
    return f"{insert.operation.instance} wrote for {told(insert.operation)}"


def _out_of_order(sights: Iterable[_Sight]) -> Iterator[tuple[_Sight, _Sight]]:
    """Pairs of which the later one saw an older state. Of each offender, one pair."""
    by_asked = sorted(sights, key=lambda sight: sight.operation.asked_s)
    by_ended = iter(sorted(by_asked, key=lambda sight: sight.operation.ended_s))
    ended, newest = next(by_ended, None), None
    for sight in by_asked:
        while ended and ended.operation.ended_s < sight.operation.asked_s:
            if newest is None or ended.left > newest.left:
                newest = ended
            ended = next(by_ended, None)
        if newest and sight.saw < newest.left:
            yield newest, sight
