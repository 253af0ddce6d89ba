"""`errors-end`: whether and how soon all clients recovered from the last fault, and why not. Pure.

`longest-stall` cannot decide this. In a pool of which one connection is broken, the others keep
acknowledging.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import median

from lab.history import Operation, Outcome
from lab.result import Cause, Fault, Recovery, Span, Verdict, VerdictStatus
from lab.roles import UNAVAILABLE, WRITER

NAME = "errors-end"
OBSERVED_S = 5.0
"""How long the load goes on after the time that is allowed."""
_QUIET_S = 3.0
_QUIET_OPERATIONS = 20
"""A recovery is clear after that time and that many operations without an error."""
_SLOW_S = 1.0
_SLOW_FACTOR = 5
"""An operation is slow if it takes that long, and that many times the usual time.

That is the median before the faults, or the one after the deadline if it is higher.
"""
_AWAY_S = 30.0
"""The writer endpoint of `boreal exec` leaves a former writer that is away for that long."""
_SHOWN = 3
_READ_ONLY = re.compile(r"in a read.only transaction|--(super-)?read-only option", re.IGNORECASE)

WRITES_REACH_A_READER = Cause(
    title="writes reach a reader",
    remedy="The application stays connected to the former writer, which is a reader now. Have "
    "the pool discard a connection after a read-only error, or verify the role when it connects.",
    manual="docs/connection-pools.md#writes-reach-a-reader",
)
SESSIONS_HANG = Cause(
    title="sessions hang",
    remedy="The former writer's sessions get no further packet, and the application keeps waiting "
    "for them. Give its connections a socket timeout.",
    manual="docs/connection-pools.md#sessions-hang",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Symptoms:
    """What the endpoints of `boreal exec` report about an application."""

    connections: int
    """All that it has opened."""
    stale_sessions: int
    """Open ones that the writer endpoint led to a reader."""
    silent_sessions: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """What the lab saw of an application, besides the operations."""

    settled_s: float | None
    """Since then all instances serve and the writer endpoint is current; None: not yet."""
    symptoms: Symptoms | None = None
    """None if the endpoints did not answer."""
    late_output: str = ""
    """What it printed after the time that is allowed."""
    exit: str = ""
    """How it has exited; empty if it still runs."""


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
    """When the last effect of the faults on the endpoints ends; None while an instance is away."""
    present = [spans[-1] for spans in roles.values()]
    titles = {span.title for span in present}
    if UNAVAILABLE in titles or WRITER not in titles:
        return None
    ends_s = (span.ended_s for span in (*faults, *stale_spans(roles, stale_dns_s)))
    return max([*(span.began_s for span in present), *ends_s])


def last_fault_s(faults: Sequence[Fault]) -> float:
    """The time from which the bound counts."""
    return max((fault.began_s for fault in faults), default=0.0)


def has_clearly_recovered(
    operations: Sequence[Operation], pending_s: Sequence[float], seen: Observation
) -> bool:
    """Whether to observe longer would show nothing new. `pending_s`: when open operations began."""
    if seen.settled_s is None or not seen.symptoms or seen.symptoms.stale_sessions:
        return False
    errors_s = (each.ended_s for each in operations if each.outcome is not Outcome.OK)
    since_s = max([seen.settled_s, *errors_s])
    # One that is still pending may be the first to have taken a broken connection.
    until_s = min(pending_s, default=float("inf"))
    quiet_s = [each.asked_s for each in operations if since_s <= each.asked_s < until_s]
    return len(quiet_s) >= _QUIET_OPERATIONS and max(quiet_s) - since_s >= _QUIET_S


def judge(
    operations: Sequence[Operation],
    faults: Sequence[Fault],
    bound_s: float,
    seen: Observation | None = None,
) -> tuple[Verdict, Recovery]:
    """Judge a whole history. `seen` is None if the experiment has no application."""
    asked = [each for each in operations if not each.marker]
    began_s = last_fault_s(faults)
    deadline_s = began_s + bound_s
    slow_s = _slow_s(asked, faults, deadline_s)
    late = [
        each
        for each in asked
        if each.ended_s > deadline_s
        and (each.outcome is not Outcome.OK or each.asked_s < deadline_s - slow_s)
    ]
    if seen and seen.exit:
        summary = f"the application ended with {seen.exit}"
        return _verdict(VerdictStatus.FAILED, summary), Recovery()
    if seen and (why := _undecidable(seen, deadline_s, is_late=bool(late))):
        return _verdict(VerdictStatus.VOID, why), Recovery()
    if late:
        total = sum(each.ended_s > deadline_s for each in asked)
        summary = (
            f"not recovered after {bound_s:g} s: {len(late)} of the next {total} operations failed "
            "or were overdue"
        )
        errors = Counter(each.error or "no answer in time" for each in late).most_common(_SHOWN)
        evidence = [f"{count} of them: {error}" for error, count in errors]
        cause = _cause(late, seen)
        return _verdict(VerdictStatus.FAILED, summary, evidence), Recovery(cause=cause)
    is_clear = seen is not None and has_clearly_recovered(asked, (), seen)
    if not is_clear and all(each.asked_s < deadline_s for each in asked):
        summary = f"no operation ran {bound_s:g} s after the last fault began"
        return _verdict(VerdictStatus.VOID, summary), Recovery()
    return _passed(asked, began_s, slow_s, seen)


def _slow_s(asked: Sequence[Operation], faults: Sequence[Fault], deadline_s: float) -> float:
    first_s = min((fault.began_s for fault in faults), default=0.0)
    before_s = [each.ended_s - each.asked_s for each in asked if each.ended_s <= first_s]
    after_s = [
        each.ended_s - each.asked_s
        for each in asked
        if each.asked_s >= deadline_s and each.outcome is Outcome.OK
    ]
    usual_s = max(median(before_s or [0.0]), median(after_s or [0.0]))
    return max(_SLOW_S, _SLOW_FACTOR * usual_s)


def _undecidable(seen: Observation, deadline_s: float, *, is_late: bool) -> str:
    """Why neither a success nor a failure would be the application's own."""
    if seen.symptoms and not seen.symptoms.connections:
        return (
            "the application never connected to the endpoints under test; have it use "
            "DATABASE_URL, or the variables of the engine's client"
        )
    if is_late and (seen.settled_s is None or seen.settled_s + _SLOW_S > deadline_s):
        return (
            "the time was over before all instances served again and the writer endpoint had "
            "moved; allow more time"
        )
    return ""


def _passed(
    asked: Sequence[Operation], began_s: float, slow_s: float, seen: Observation | None
) -> tuple[Verdict, Recovery]:
    failed = [each for each in asked if each.outcome is not Outcome.OK and each.ended_s > began_s]
    errors_end_s = max((each.ended_s for each in failed), default=began_s)
    # A slow operation long after the fault is the machine's doing, or the application's.
    affected_s = max(errors_end_s, began_s + slow_s, (seen and seen.settled_s) or 0.0)
    waits_s = [
        each.ended_s
        for each in asked
        if each.ended_s - each.asked_s > slow_s and each.asked_s <= affected_s
    ]
    after_s = max([errors_end_s, *waits_s]) - began_s
    summary = (
        f"recovered after {after_s:.1f} s; {len(failed)} of {len(asked)} operations failed"
        if after_s
        else f"none of {len(asked)} operations failed or was delayed by the last fault"
    )
    evidence = []
    if seen and seen.symptoms and seen.symptoms.stale_sessions:
        evidence.append(
            f"warning: sessions to the writer endpoint that are still open on a reader: "
            f"{seen.symptoms.stale_sessions}. A write through one fails; make sure that the "
            "command writes"
        )
    return _verdict(VerdictStatus.PASSED, summary, evidence), Recovery(after_s=after_s)


def _cause(late: Sequence[Operation], seen: Observation | None) -> Cause | None:
    """A read-only error is proof; the endpoints' counts are only a strong indication."""
    texts = [*(each.error for each in late), seen.late_output if seen else ""]
    if any(map(_READ_ONLY.search, texts)):
        return WRITES_REACH_A_READER
    if seen and seen.symptoms and seen.symptoms.stale_sessions:
        return WRITES_REACH_A_READER
    if seen and seen.symptoms and seen.symptoms.silent_sessions:
        return SESSIONS_HANG
    return None


def _verdict(holds: VerdictStatus, summary: str, evidence: Sequence[str] = ()) -> Verdict:
    return Verdict(expectation=NAME, holds=holds, summary=summary, evidence=tuple(evidence))
