"""Decides whether and how soon all clients recovered from the last fault. Pure.

In a pool of which one connection is broken, the others keep succeeding, so every check counts. An
application's recovery also needs the `evidence` of the database.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum, StrEnum, auto
from statistics import median

from boreal.names import FORMER_BLUE
from boreal.recovery import commit_counts, session_state
from boreal.recovery.evidence import Check, Observation, Sample, commits_of_application, refusals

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
_COUNT_IDS = "count the stored ids (--stored-ids, or stored_ids in Python)"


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
    LOST_SESSION_STATE = auto()
    SESSIONS_ON_FORMER_BLUE = auto()
    SESSIONS_ON_READER = auto()
    FEW_COMMITS = auto()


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


def can_end_early(
    checks: Sequence[Check], pending_s: Sequence[float], timing: Timing, seen: Observation
) -> bool:
    """Whether the application has recovered so clearly that more time cannot change the verdict.

    `pending_s` has the start times of the checks that are still open. What is missing may still
    come, such as a queue's commits or a `LISTEN`, so any doubt keeps the run going.
    """
    if not _is_quiet(checks, pending_s, seen):
        return False
    if seen.lost_readers and not seen.had_used_lost_reader(timing.first_fault_s):
        return True
    since_s = _steady_s(checks, timing, seen)
    return not (
        _unconfirmed(checks, timing, seen)
        or _few_commits(checks, seen, since_s)
        or session_state.find_lost(seen.samples, timing.first_fault_s)
    )


def _is_quiet(operations: Sequence[Check], pending_s: Sequence[float], seen: Observation) -> bool:
    """Whether enough checks have succeeded, with commits and without a session in doubt."""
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
    is_clear = seen is not None and _is_quiet(asked, (), seen)
    if not is_clear and all(each.asked_s < deadline_s for each in asked):
        summary = f"no operation ran {bound_s:g} s after the last fault began"
        return Judgement(VerdictStatus.VOID, summary)
    summary, after_s = _recovery(asked, began_s, slow_s, seen)
    passed = Judgement(VerdictStatus.PASSED, summary, after_s=after_s)
    if seen:
        passed = _unconfirmed(asked, timing, seen) or _with_warnings(passed, asked, timing, seen)
    return passed


def _with_warnings(
    passed: Judgement, asked: Sequence[Check], timing: Timing, seen: Observation
) -> Judgement:
    warnings = dict(_warnings(asked, timing, seen))
    return replace(passed, warnings=tuple(warnings.values()), defect=next(iter(warnings), None))


def _on_former_blue(seen: Observation) -> int:
    """The number of sessions that are still open on the former blue cluster of a switchover."""
    symptoms = seen.symptoms
    return symptoms.stale_sessions if symptoms and FORMER_BLUE in symptoms.opened else 0


def _steady_s(checks: Sequence[Check], timing: Timing, seen: Observation) -> float:
    """The time from which the cluster was settled and no check failed."""
    deadline_s = timing.deadline_s
    return max(_last_error_s(checks), min(seen.settled_s or deadline_s, deadline_s))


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


def _unconfirmed(checks: Sequence[Check], timing: Timing, seen: Observation) -> Judgement | None:
    """Return a failed or void verdict unless the cluster confirms the checks' successes."""
    if seen.lost_readers:
        return _unconfirmed_reads(seen, timing.first_fault_s)
    if seen.sample_error:
        summary = f"the commits could not be counted on {seen.sample_error}"
        return Judgement(VerdictStatus.VOID, summary)
    since_s = _steady_s(checks, timing, seen)
    if commits_of_application(seen.since(since_s)):
        why = _why_counts_cannot_tell(checks, seen, since_s)
        return Judgement(VerdictStatus.VOID, f"{why}; {_COUNT_IDS}") if why else None
    summary = "the checks succeed, but the cluster has committed nothing for the application"
    if seen.symptoms and seen.symptoms.held_silent_sessions:
        return Judgement(VerdictStatus.FAILED, summary, defect=Defect.HANGING_SESSIONS)
    advice = "make sure that the check writes, and that the application uses this cluster"
    return Judgement(VerdictStatus.VOID, f"{summary} since the fault; {advice}")


def _unconfirmed_reads(seen: Observation, fault_s: float) -> Judgement | None:
    readers = ", ".join(sorted(seen.lost_readers))
    if not seen.had_used_lost_reader(fault_s):
        summary = f"nothing was tested: the application had no session on the reader {readers}"
        return Judgement(VerdictStatus.VOID, summary, is_tested=False)
    if not seen.lacks_reconnection(fault_s):
        return None
    return Judgement(
        VerdictStatus.VOID,
        f"the application has used the reader {readers}, and has not connected again to read since "
        "its loss; add a check that reads, and that fails when the read does",
    )


def _why_counts_cannot_tell(checks: Sequence[Check], seen: Observation, since_s: float) -> str:
    if seen.counts_writes:
        return ""
    if few := _few_commits(checks, seen, since_s):
        samples = seen.since(since_s)
        rows = samples[-1].rows - samples[0].rows
        is_batched = 2 * rows >= _successes(checks, samples)
        return f"{few}, which may be batches, since they wrote {rows} rows" if is_batched else ""
    if backlog := commit_counts.unwritten_backlog(checks, seen.samples):
        return (
            f"{backlog.checks} checks succeeded while the cluster committed nothing, and about "
            f"{backlog.unwritten} of them got no commit: they are lost, batched or still queued"
        )
    return ""


def _few_commits(checks: Sequence[Check], seen: Observation, since_s: float) -> str:
    """Describe the counts since `since_s` if there are under half as many commits as checks."""
    if seen.counts_writes or seen.lost_readers or not (samples := seen.since(since_s)):
        return ""
    commits, count = commits_of_application(samples), _successes(checks, samples)
    if 2 * commits >= count:
        return ""
    return f"the cluster committed only {commits} transactions during the last {count} checks"


def _successes(checks: Sequence[Check], samples: Sequence[Sample]) -> int:
    return commit_counts.successes(checks, samples[0].at_s, samples[-1].at_s)


def _warnings(
    checks: Sequence[Check], timing: Timing, seen: Observation
) -> Iterator[tuple[Defect, str]]:
    """Yield each defect that no check has run into, with its warning."""
    if lost := session_state.find_lost(seen.samples, timing.first_fault_s):
        names = ", ".join(lost[:_SHOWN]) + ", ..." * (len(lost) > _SHOWN)
        text = f"a session had this before the fault, and none has taken it again: {names}"
        yield Defect.LOST_SESSION_STATE, text
    if on_blue := _on_former_blue(seen):
        text = (
            f"sessions that are still open on the former blue cluster: {on_blue}. A write through "
            "one fails, and a read misses every later change"
        )
        yield Defect.SESSIONS_ON_FORMER_BLUE, text
    elif seen.symptoms and seen.symptoms.stale_sessions:
        text = (
            f"sessions to the writer endpoint that are still open on a reader: "
            f"{seen.symptoms.stale_sessions}. A write through one fails; have the application "
            "refuse a reader when it connects, or limit the lifetime of connections"
        )
        yield Defect.SESSIONS_ON_READER, text
    late = seen.since(timing.last_fault_s + timing.within_s / 2)
    if held := max((each.symptoms.held_silent_sessions for each in late), default=0):
        text = (
            "sessions of the lost writer that the application still had open after half of the "
            f"allowed time: {held}. A request on one hangs; give the connections a socket "
            "timeout. That does not close an idle one, so also add a check that uses it, or limit "
            "its idle time"
        )
        yield Defect.HANGING_SESSIONS, text
    if few := _few_commits(checks, seen, _steady_s(checks, timing, seen)):
        text = f"{few}. If not every check needs a commit of its own, {_COUNT_IDS}"
        yield Defect.FEW_COMMITS, text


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
