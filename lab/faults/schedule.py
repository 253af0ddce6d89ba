"""Expands an experiment's triggers into a schedule, determined by the seed. Pure."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from lab.spec.faults_spec import FLEET_CHANGES, MIN_REMAINING_S, Action, FaultKind, Trigger


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledFault:
    """A fault with the time at which it is to begin."""

    at_s: float
    action: Action
    seed: int
    """The random seed for choices that the experiment file leaves open, such as which reader is
    hit.
    """


def plan(triggers: Sequence[Trigger], duration_s: float, seed: int) -> tuple[ScheduledFault, ...]:
    """All faults that start within the duration, in order of time."""
    found = (
        scheduled
        for number, trigger in enumerate(triggers)
        # One generator per trigger: appending a trigger leaves the others' choices unchanged.
        for scheduled in _of(trigger, duration_s, random.Random(f"{seed}/{number}"))  # noqa: S311
    )
    return tuple(sorted(found, key=lambda scheduled: scheduled.at_s))


def within(faults: Sequence[ScheduledFault], duration_s: float) -> Sequence[ScheduledFault]:
    """Return the faults, each shortened so that it ends within `duration_s`.

    Those up to the last clone or exclusive fault keep their length, as the schedule waits for
    these.
    """
    pauses = (
        each for each in faults if each.action.is_exclusive or each.action.kind is FaultKind.CLONE
    )
    last_pause_s = max((each.at_s for each in pauses), default=-1.0)

    def shortened(scheduled: ScheduledFault) -> ScheduledFault:
        for_s = min(scheduled.action.for_s, duration_s - scheduled.at_s)
        return replace(scheduled, action=replace(scheduled.action, for_s=for_s))

    return [shortened(each) if each.at_s > last_pause_s else each for each in faults]


def ends_by_itself(scheduled: ScheduledFault, duration_s: float) -> bool:
    """Whether the fault is over within the duration if it begins on time."""
    action = scheduled.action
    may_wait = bool(action.awaits) or action.kind in FLEET_CHANGES
    return not may_wait and action.for_s <= duration_s - scheduled.at_s


def _of(trigger: Trigger, duration_s: float, rng: random.Random) -> Iterator[ScheduledFault]:
    at_s = trigger.at_s
    while at_s <= duration_s - MIN_REMAINING_S:
        action = rng.choice(trigger.choices)
        yield ScheduledFault(at_s=at_s, action=action, seed=rng.getrandbits(32))
        if trigger.every_s is None:
            return
        at_s += trigger.every_s
