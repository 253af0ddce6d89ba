"""Decides whether and how soon all clients recovered from the last fault. Pure.

In a pool of which one connection is broken, the others keep succeeding, so every check counts. An
application's recovery also needs the `evidence` of the database.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from statistics import median

from boreal.recovery.evidence import Check, Observation, commits_of_application, refusals

OBSERVED_S = 5.0
"""How long the checks go on after the deadline for recovery."""
_QUIET_S = 3.0
_QUIET_OPERATIONS = 20
"""The number of operations without an error, over at least `_QUIET_S`, that show a recovery."""
_SLOW_S = 1.0
_SLOW_FACTOR = 5
"""How many times the usual latency an operation must take to be slow; at least `_SLOW_S`.

The usual latency is the median before the faults, or the one after the deadline if it is higher.
"""
_SHOWN = 3


class VerdictStatus(StrEnum):
    """Whether an expectation was met."""

    PASSED = "passed"
    FAILED = "failed"
    VOID = "void"
    """Too little happened to decide."""


class Defect(Enum):
    """What is wrong with an application, as far as the judge can tell."""

    LATE_ERRORS = auto()
    HANGING_SESSIONS = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """When the faults began, on the clock of the checks, and the time allowed to recover."""

    first_fault_s: float
    last_fault_s: float
    within_s: float

    @property
    def deadline_s(self) -> float:
        """The time after which no check may fail."""
        return self.last_fault_s + self.within_s


@dataclass(frozen=True, slots=True)
class Judgement:
    """The result of `judge`."""

    status: VerdictStatus
    summary: str
    evidence: Sequence[str] = ()
    warnings: Sequence[str] = ()
    """What is probably wrong with an application that has passed."""
    after_s: float | None = None
    """The time from the last fault's start to the last error or delay; None unless it passed."""
    defect: Defect | None = None
    late_errors: Sequence[str] = ()
    """The errors of the checks that failed after the deadline."""
    is_tested: bool = True
    """Whether the faults could affect the application."""


def has_clearly_recovered(
    operations: Sequence[Check], pending_s: Sequence[float], seen: Observation
) -> bool:
    """Whether the application has recovered so clearly that the run can end early.

    `pending_s` has the start times of the operations that are still open.
    """
    if seen.settled_s is None or not seen.symptoms or seen.sample_error:
        return False
    if seen.symptoms.stale_sessions or seen.symptoms.held_silent_sessions:
        return False
    since_s = max(seen.settled_s, seen.last_refusal_s, _last_error_s(operations))
    if not (seen.lost_readers or commits_of_application(seen.since(since_s))):
        return False
    # One that is still pending may be the first to have taken a broken connection.
    until_s = min(pending_s, default=float("inf"))
    quiet_s = [each.asked_s for each in operations if since_s <= each.asked_s < until_s]
    return len(quiet_s) >= _QUIET_OPERATIONS and max(quiet_s) - since_s >= _QUIET_S


def judge(asked: Sequence[Check], timing: Timing, seen: Observation | None = None) -> Judgement:
    """Judge the recovery from the checks that have ended.

    `seen` is None if the checks use the database themselves, without an application.
    """
    began_s, bound_s, deadline_s = timing.last_fault_s, timing.within_s, timing.deadline_s
    slow_s = _slow_s(asked, timing.first_fault_s, deadline_s)
    late = [
        each
        for each in asked
        if each.ended_s > deadline_s and (not each.succeeded or each.asked_s < deadline_s - slow_s)
    ]
    if seen and seen.exit:
        summary = f"the application ended with {seen.exit}"
        return Judgement(VerdictStatus.FAILED, summary)
    refused = refusals(seen.since(deadline_s)) if seen else 0
    if seen and (why := _undecidable(seen, deadline_s, is_late=bool(late or refused))):
        return Judgement(VerdictStatus.VOID, why)
    if late or refused:
        total = sum(each.ended_s > deadline_s for each in asked)
        what = (
            f"{len(late)} of the {total} operations after that failed or were overdue"
            if late
            else f"the checks succeed, but readers have refused {refused} writes since"
        )
        errors = Counter(each.error or "no answer in time" for each in late).most_common(_SHOWN)
        evidence = [f"{count} of them: {error}" for error, count in errors]
        summary = f"not recovered after {bound_s:g} s: {what}"
        return Judgement(
            VerdictStatus.FAILED,
            summary,
            evidence,
            defect=Defect.LATE_ERRORS,
            late_errors=[each.error for each in late],
        )
    is_clear = seen is not None and has_clearly_recovered(asked, (), seen)
    if not is_clear and all(each.asked_s < deadline_s for each in asked):
        summary = f"no operation ran {bound_s:g} s after the last fault began"
        return Judgement(VerdictStatus.VOID, summary)
    since_s = max(_last_error_s(asked), min((seen and seen.settled_s) or deadline_s, deadline_s))
    if seen and (unconfirmed := _unconfirmed(seen, since_s)):
        return unconfirmed
    summary, after_s = _recovery(asked, began_s, slow_s, seen)
    halfway_s = began_s + bound_s / 2
    warnings = tuple(_warnings(asked, seen, since_s, halfway_s)) if seen else ()
    return Judgement(VerdictStatus.PASSED, summary, warnings=warnings, after_s=after_s)


def _last_error_s(operations: Sequence[Check]) -> float:
    return max((x.ended_s for x in operations if not x.succeeded), default=0.0)


def _slow_s(asked: Sequence[Check], first_s: float, deadline_s: float) -> float:
    before_s = [each.ended_s - each.asked_s for each in asked if each.ended_s <= first_s]
    after_s = [
        each.ended_s - each.asked_s
        for each in asked
        if each.asked_s >= deadline_s and each.succeeded
    ]
    usual_s = max(median(before_s or [0.0]), median(after_s or [0.0]))
    return max(_SLOW_S, _SLOW_FACTOR * usual_s)


def _undecidable(seen: Observation, deadline_s: float, *, is_late: bool) -> str:
    """Return why the run says nothing about the application's recovery; empty if it does."""
    if not seen.symptoms:
        return "the endpoints under test did not report on the application"
    if not seen.is_connected and not is_late:
        return (
            "the application never connected to the endpoints under test; have it use "
            "DATABASE_URL, the variables of the engine's client, an RDS Proxy or the Data API"
        )
    if is_late and (seen.settled_s is None or seen.settled_s + _SLOW_S > deadline_s):
        return (
            "the time was over before all instances served again and the writer endpoint had "
            "moved; allow more time"
        )
    return ""


def _unconfirmed(seen: Observation, since_s: float) -> Judgement | None:
    """Return a failed or void verdict if the cluster's commit counts do not confirm a recovery.

    Returns None if they confirm the checks' successes since `since_s`.
    """
    if seen.missed_the_faults:
        readers = ", ".join(sorted(seen.lost_readers))
        summary = f"nothing was tested: the application had no session on the reader {readers}"
        return Judgement(VerdictStatus.VOID, summary, is_tested=False)
    if seen.sample_error:
        summary = f"the commits could not be counted on {seen.sample_error}"
        return Judgement(VerdictStatus.VOID, summary)
    if seen.lost_readers or commits_of_application(seen.since(since_s)):
        return None
    summary = "the checks succeed, but the cluster has committed nothing for the application"
    if seen.symptoms and seen.symptoms.held_silent_sessions:
        return Judgement(VerdictStatus.FAILED, summary, defect=Defect.HANGING_SESSIONS)
    advice = "make sure that the check writes, and that the application uses this cluster"
    return Judgement(VerdictStatus.VOID, f"{summary} since the fault; {advice}")


def _warnings(
    asked: Sequence[Check], seen: Observation, since_s: float, halfway_s: float
) -> Iterator[str]:
    if seen.symptoms and seen.symptoms.stale_sessions:
        yield (
            f"sessions to the writer endpoint that are still open on a reader: "
            f"{seen.symptoms.stale_sessions}. A write through one fails; make sure that the "
            "command writes"
        )
    held = max((each.symptoms.held_silent_sessions for each in seen.since(halfway_s)), default=0)
    if held:
        yield (
            "sessions of the lost writer that the application still had open after half of the "
            f"allowed time: {held}. A request on one hangs; give the connections a socket timeout"
        )
    if seen.counts_writes or seen.lost_readers or not (samples := seen.since(since_s)):
        return
    began_s, ended_s = samples[0].at_s, samples[-1].at_s
    checks = Counter(x.name for x in asked if began_s <= x.asked_s and x.ended_s <= ended_s)
    # Of several commands, only one needs to write.
    if 2 * (commits := commits_of_application(samples)) < min(checks.values(), default=0):
        yield (
            f"the cluster committed only {commits} transactions during the last "
            f"{checks.total()} checks. Count the stored ids, to see whether writes are lost"
        )


def _recovery(
    asked: Sequence[Check], began_s: float, slow_s: float, seen: Observation | None
) -> tuple[str, float]:
    """The summary of a run that has passed, and the time that its recovery took."""
    failed = sum(not each.succeeded for each in asked)
    errors_end_s = max(_last_error_s(asked), began_s)
    # A slow operation long after the fault is the machine's doing, or the application's.
    affected_s = max(errors_end_s, began_s + slow_s, (seen and seen.settled_s) or 0.0)
    waits_s = [
        each.ended_s
        for each in asked
        if each.ended_s - each.asked_s > slow_s and each.asked_s <= affected_s
    ]
    after_s = max([errors_end_s, *waits_s]) - began_s
    summary = (
        f"recovered after {after_s:.1f} s; {failed} of {len(asked)} operations failed"
        if after_s
        else f"none of {len(asked)} operations failed or was delayed by the last fault"
    )
    return summary, after_s
