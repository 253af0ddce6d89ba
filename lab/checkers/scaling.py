"""Checkers of serverless instances: their sessions, and their capacity over time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from lab.checkers.expectation import Findings, describe
from lab.results.history import Operation, Outcome
from lab.results.result import Fault, Samples, Verdict
from lab.sessions.session import ROLLED_BACK

NO_SESSION_DROPPED, CAPACITY_SCALES = "no-session-dropped", "capacity-scales"
NO_OSCILLATION = "no-oscillation"
SESSION_WORKLOADS = frozenset(
    {"append", "bank", "ddl", "ledger", "register", "scan", "script", "set", "versions"}
)
"""The workloads that notice a dropped session. pgbench does not: it reconnects by itself."""
AFTER_FAULT_S = 20.0
"""The time after a fault in which instances may still restart because of it."""
PLATEAU_DELAYS = 3
"""The least length of a steady load that can show an oscillation, in scale-down delays."""
_REBOUNDS_ALLOWED = 1
"""How often capacity may fall and rise again under one steady load.

A checkpoint or a vacuum is load too, so one rise is not an oscillation.
"""
_ALL_EXCUSED = (
    f"Every operation ran during a fault or within {AFTER_FAULT_S:g} s after one, when any session "
    "may end."
)

Interval = tuple[float, float]


class _SessionEnd(NamedTuple):
    alive_s: float
    """The time at which the session was last known to work."""
    operation: Operation


def disturbed(faults: Sequence[Fault]) -> list[Interval]:
    """The time intervals in which faults have an effect, until `AFTER_FAULT_S` after each one's
    end.
    """
    return [(each.began_s, each.ended_s + AFTER_FAULT_S) for each in faults]


def sessions_verdict(operations: Sequence[Operation], faults: Sequence[Fault]) -> Verdict:
    """`no-session-dropped`: a session ends only during a fault, or soon after one."""
    asked = [each for each in operations if not each.marker]
    ends, excuses = list(_session_ends(asked)), disturbed(faults)

    def is_excused(began_s: float, ended_s: float) -> bool:
        return any(began_s <= to_s and from_s <= ended_s for from_s, to_s in excuses)

    dropped = [end.operation for end in ends if not is_excused(end.alive_s, end.operation.ended_s)]
    in_session = [each for each in asked if each.instance]
    is_vacuous = in_session and all(is_excused(each.asked_s, each.ended_s) for each in in_session)
    return Findings(
        judged=len(in_session),
        summary=f"{len(dropped)} sessions ended without a fault, and {len(ends) - len(dropped)} "
        "with one.",
        violations=[f"{describe(each)}: {each.error}" for each in dropped],
        gaps=[_ALL_EXCUSED] if is_vacuous else (),
    ).verdict(NO_SESSION_DROPPED)


def _session_ends(asked: Sequence[Operation]) -> Iterator[_SessionEnd]:
    """Yield the operations at which a client's session ended.

    An error without an instance is a failed connection attempt, or a failed rollback.
    """
    alive_s: dict[tuple[str, int], float | None] = defaultdict(lambda: None)
    for each in sorted(asked, key=lambda operation: operation.asked_s):
        client = each.workload, each.client
        if each.outcome is Outcome.OK or (each.instance and each.sqlstate.startswith(ROLLED_BACK)):
            alive_s[client] = each.asked_s if each.instance else None
            continue
        since_s = alive_s.pop(client, None)
        if each.instance or since_s is not None:
            yield _SessionEnd(each.asked_s if since_s is None else since_s, each)


def scales_verdict(capacities: Mapping[str, Samples]) -> Verdict:
    """`capacity-scales`: an instance grew, and then shrank without a restart."""
    scaled = [name for name, samples in capacities.items() if _turns(samples, rises_first=True)]
    ranges = [
        f"{name} had {min(acus):g} to {max(acus):g} ACUs"
        for name, samples in capacities.items()
        if (acus := [acu for _, acu in samples if acu is not None])
    ]
    return Findings(
        judged=len(ranges),
        minimum=1,
        summary=f"{', '.join(ranges) or 'No instance is serverless'}.",
        violations=["no instance grew and shrank again"] if ranges and not scaled else [],
    ).verdict(CAPACITY_SCALES)


def oscillation_verdict(capacities: Mapping[str, Samples], plateaus: Sequence[Interval]) -> Verdict:
    """`no-oscillation`: under a steady load, capacity does not fall and rise again repeatedly."""
    sampled = {
        (name, began_s, ended_s): _within(samples, began_s, ended_s)
        for name, samples in capacities.items()
        for began_s, ended_s in plateaus
    }
    rebounds = {
        plateau: _turns(samples, rises_first=False)
        for plateau, samples in sampled.items()
        if any(acu is not None for _, acu in samples)
    }
    return Findings(
        judged=len(rebounds),
        minimum=1,
        summary=f"On {len(plateaus)} plateaus of steady load, an instance's capacity fell and rose "
        f"again {sum(rebounds.values())} times.",
        violations=[
            f"{name}: {times} times from {began_s:.0f} to {ended_s:.0f} s"
            for (name, began_s, ended_s), times in rebounds.items()
            if times > _REBOUNDS_ALLOWED
        ],
        gaps=() if rebounds else ["No capacity was recorded on a plateau."],
    ).verdict(NO_OSCILLATION)


def _within(samples: Samples, began_s: float, ended_s: float) -> Samples:
    """Return the samples within an interval, and the last one before it."""
    before = [each for each in samples if each[0] <= began_s]
    return (*before[-1:], *(each for each in samples if began_s < each[0] < ended_s))


def _turns(samples: Samples, *, rises_first: bool) -> int:
    """Count how often capacity rises and then falls, or the reverse, while the instance serves."""
    rises = [
        None if before is None or after is None else after > before
        for (_, before), (_, after) in pairwise(samples)
        if before != after
    ]
    return sum(pair == (rises_first, not rises_first) for pair in pairwise(rises))
