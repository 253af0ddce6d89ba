"""`errors-end`: puts a run's history, faults and roles before `boreal.recovery.judge`. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise

from boreal.recovery import judge as recovery
from boreal.recovery.evidence import Check, Observation
from lab.checkers.causes import (
    SESSION_STATE_IS_LOST,
    SESSIONS_HANG,
    SESSIONS_STAY_ON_BLUE,
    WRITES_ARE_MISCOUNTED,
    WRITES_REACH_A_READER,
    likely_cause,
)
from lab.deployments.roles import UNAVAILABLE, WRITER
from lab.results.history import Operation, Outcome
from lab.results.result import WARNING, Fault, Recovery, Span, Verdict

NAME = "errors-end"
_AWAY_S = 30.0
"""How long the writer endpoint of `boreal exec` keeps pointing at a former writer that is down."""
_CAUSES = {
    recovery.Defect.SESSIONS_ON_FORMER_BLUE: SESSIONS_STAY_ON_BLUE,
    recovery.Defect.HANGING_SESSIONS: SESSIONS_HANG,
    recovery.Defect.LOST_SESSION_STATE: SESSION_STATE_IS_LOST,
    recovery.Defect.SESSIONS_ON_READER: WRITES_REACH_A_READER,
    recovery.Defect.FEW_COMMITS: WRITES_ARE_MISCOUNTED,
}


def stale_spans(roles: Mapping[str, Sequence[Span]], stale_dns_s: float) -> list[Span]:
    """The intervals in which the writer endpoint of `boreal exec` led to a former writer."""
    writers = sorted(
        (span.began_s, span.ended_s, name)
        for name, spans in roles.items()
        for span in spans
        if span.title == WRITER
    )
    found = []
    for (_, left_s, former), (began_s, _, new) in pairwise(writers):
        if new == former or not stale_dns_s:
            continue
        returns = (
            span.began_s
            for span in roles[former]
            if span.title != UNAVAILABLE and left_s <= span.began_s <= began_s + _AWAY_S
        )
        back_s = next(returns, None)
        ended_s = began_s + _AWAY_S if back_s is None else max(back_s, began_s) + stale_dns_s
        found.append(Span(title=former, began_s=began_s, ended_s=ended_s))
    return found


def settled_s(
    roles: Mapping[str, Sequence[Span]], faults: Sequence[Fault], stale_dns_s: float
) -> float | None:
    """Return when the faults' last effect on the endpoints ends; None while an instance is down."""
    present = [spans[-1] for spans in roles.values()]
    titles = {span.title for span in present}
    if UNAVAILABLE in titles or WRITER not in titles:
        return None
    ends_s = (span.ended_s for span in (*faults, *stale_spans(roles, stale_dns_s)))
    return max([*(span.began_s for span in present), *ends_s])


def last_fault_s(faults: Sequence[Fault]) -> float:
    """Return the time from which recovery is measured: the last fault's start, or its end if it is
    a command.
    """
    return max((x.ended_s if x.is_awaited else x.began_s for x in faults), default=0.0)


def lost_readers(roles: Mapping[str, Sequence[Span]], faults: Sequence[Fault]) -> frozenset[str]:
    """Return the instances that the faults hit, if all were readers and the writer served
    throughout.
    """
    readers = {name for name, spans in roles.items() if all(x.title != WRITER for x in spans)}
    hit = frozenset(name for fault in faults for name in fault.hit)
    is_undisturbed = [len(spans) for name, spans in roles.items() if name not in readers] == [1]
    return hit if is_undisturbed and hit <= readers else frozenset()


def can_end_early(
    operations: Sequence[Operation],
    pending_s: Sequence[float],
    faults: Sequence[Fault],
    bound_s: float,
    seen: Observation,
) -> bool:
    """Whether more time cannot change the verdict. `pending_s` has the open operations' starts."""
    return recovery.can_end_early(_checks(operations), pending_s, _timing(faults, bound_s), seen)


def judge(
    operations: Sequence[Operation],
    faults: Sequence[Fault],
    bound_s: float,
    seen: Observation | None = None,
) -> tuple[Verdict, Recovery]:
    """Return the verdict of `errors-end` on a history, and the details of the recovery.

    `seen` is None if the experiment has no application.
    """
    timing = _timing(faults, bound_s)
    found = recovery.judge(_checks(operations), timing, seen)
    if found.defect is recovery.Defect.LATE_ERRORS:
        cause = likely_cause(found.late_errors, seen, timing.deadline_s)
    else:
        cause = _CAUSES[found.defect] if found.defect else None
    evidence = (*found.evidence, *(WARNING + each for each in found.warnings))
    return (
        Verdict(expectation=NAME, holds=found.status, summary=found.summary, evidence=evidence),
        Recovery(after_s=found.after_s, cause=cause, is_tested=found.is_tested),
    )


def _timing(faults: Sequence[Fault], bound_s: float) -> recovery.Timing:
    first_s = min((fault.began_s for fault in faults), default=0.0)
    return recovery.Timing(
        first_fault_s=first_s, last_fault_s=last_fault_s(faults), within_s=bound_s
    )


def _checks(operations: Sequence[Operation]) -> list[Check]:
    return [
        Check(
            name=each.workload,
            asked_s=each.asked_s,
            ended_s=each.ended_s,
            succeeded=each.outcome is Outcome.OK,
            error=each.error,
        )
        for each in operations
        if not each.marker
    ]
