"""The verdicts on a lagging reader and on a resume, during which no check may fail. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from boreal.client.capacity import RESUME_S
from lab.checkers.causes import GIVES_UP_ON_A_RESUME, POOL_PREVENTS_THE_PAUSE, READS_ARE_STALE
from lab.results.history import Operation, Outcome
from lab.results.result import Recovery, Verdict, VerdictStatus

LAG_IS_TOLERATED: Final = "lag-is-tolerated"
FIRST_REQUEST_IS_SERVED: Final = "first-request-is-served"
ENOUGH_CHECKS: Final = 5
"""How often each check must run while readers lag."""
_SHOWN: Final = 3
_SLOW_RESUME_S: Final = RESUME_S + 5
"""An application that has waited this long is not to blame for a cluster that is still starting."""

_Finding = tuple[Verdict, Recovery | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Lag:
    """What the fault `lag` has seen."""

    began_s: float
    ended_s: float
    reads: int
    """How often clients read a table on a reader meanwhile."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """What the fault `pause` has seen."""

    in_use_s: float = 0.0
    """How long sessions kept the cluster from pausing, until the lab gave up; 0 if it paused."""
    first_requests: Sequence[Operation] = ()
    """The one run of each check that met the paused cluster."""
    has_resumed: bool = False
    """Whether the writer had started when they had all ended."""


def judge(
    checks: Sequence[Operation], lags: Sequence[Lag], pauses: Sequence[Pause]
) -> tuple[dict[str, Verdict], Recovery | None]:
    """Return the verdicts on these events, if there are checks, and the cause of a bad one."""
    found = list(_findings(checks, lags, pauses)) if checks else []
    causes = (recovery for _, recovery in found if recovery)
    return {verdict.expectation: verdict for verdict, _ in found}, next(causes, None)


def _findings(
    checks: Sequence[Operation], lags: Sequence[Lag], pauses: Sequence[Pause]
) -> Iterator[_Finding]:
    if lags:
        yield _judge_lags(checks, lags)
    if pauses:
        yield _judge_pauses(pauses)


def _judge_lags(checks: Sequence[Operation], lags: Sequence[Lag]) -> _Finding:
    def verdict(holds: VerdictStatus, summary: str, evidence: tuple[str, ...] = ()) -> Verdict:
        return Verdict(
            expectation=LAG_IS_TOLERATED, holds=holds, summary=summary, evidence=evidence
        )

    during = [x for x in checks if any(lag.began_s <= x.asked_s < lag.ended_s for lag in lags)]
    if failed := _failed(during):
        summary = f"{len(failed)} of {len(during)} checks failed while the readers lagged"
        recovery = Recovery(cause=READS_ARE_STALE)
        return verdict(VerdictStatus.FAILED, summary, _errors(failed)), recovery
    if missing := {x.workload for x in checks} - {x.workload for x in during}:
        return verdict(
            VerdictStatus.VOID, f"{min(missing)} never ran while the readers lagged"
        ), None
    if not any(lag.reads for lag in lags):
        summary = (
            "no query read a table on a reader while the readers lagged; add a check that has the "
            "application read there, and that fails when it misses its own write"
        )
        return verdict(VerdictStatus.VOID, summary), None
    summary = f"none of {len(during)} checks failed while the readers lagged"
    return verdict(VerdictStatus.PASSED, summary), None


def _judge_pauses(pauses: Sequence[Pause]) -> _Finding:
    def verdict(holds: VerdictStatus, summary: str, evidence: tuple[str, ...] = ()) -> Verdict:
        return Verdict(
            expectation=FIRST_REQUEST_IS_SERVED, holds=holds, summary=summary, evidence=evidence
        )

    for pause in pauses:
        if not (failed := _failed(pause.first_requests)):
            continue
        after_s = min(each.ended_s - each.asked_s for each in failed)
        if after_s > _SLOW_RESUME_S and not pause.has_resumed:
            summary = f"the cluster itself took over {after_s:.0f} s to resume"
            return verdict(VerdictStatus.VOID, summary, _errors(failed)), None
        summary = f"the first request after the pause failed after {after_s:.1f} s"
        recovery = Recovery(cause=GIVES_UP_ON_A_RESUME)
        return verdict(VerdictStatus.FAILED, summary, _errors(failed)), recovery
    if in_use_s := max(pause.in_use_s for pause in pauses):
        summary = (
            f"nothing was tested: the cluster did not pause, since it stayed in use for "
            f"{in_use_s:.0f} s without a check"
        )
        recovery = Recovery(cause=POOL_PREVENTS_THE_PAUSE, is_tested=False)
        return verdict(VerdictStatus.VOID, summary), recovery
    took_s = max(x.ended_s - x.asked_s for pause in pauses for x in pause.first_requests)
    summary = f"the first request after the pause was served after {took_s:.1f} s"
    return verdict(VerdictStatus.PASSED, summary), None


def _failed(checks: Sequence[Operation]) -> list[Operation]:
    return [each for each in checks if each.outcome is not Outcome.OK]


def _errors(failed: Sequence[Operation]) -> tuple[str, ...]:
    errors = Counter(each.error for each in failed).most_common(_SHOWN)
    return tuple(f"{count} of them: {error}" for error, count in errors)
