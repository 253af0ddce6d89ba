"""The steps of the replicator's clock, as a volume's record has them. Pure.

A step forward looks like a sleep or a stop, and means nothing by itself. Together with a step back
it shows during which time the clock was wrong.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise, zip_longest
from typing import Final

from boreal.engines.interface import TimePoint
from boreal.rpc.generated.archive_pb2 import ClockStep, VolumeRecord
from boreal.wall_clock import SET_BACK_US

_FORWARD_US: Final = 600_000_000
"""Longer than the usual pause between two readings."""
_MAX_STEPS: Final = 32


def note_reading(volume: VolumeRecord, end: int, unix_us: int) -> None:
    """Follow a step of the clock, before `unix_us` is noted for the WAL up to `end`."""
    last = next((each for each in reversed(volume.ranges) if each.until_unix_us), None)
    if last is None or not unix_us or end < last.end_lsn:
        return
    if -SET_BACK_US <= unix_us - last.until_unix_us <= _FORWARD_US:
        return
    steps = volume.clock_steps
    step = ClockStep(lsn=end, before_unix_us=last.until_unix_us, after_unix_us=unix_us)
    if _is_back(step):
        volume.times_set_back += 1
        if last.end_lsn == volume.ranges[-1].end_lsn:
            last.until_unix_us = 0
    elif steps and not any(map(_is_back, steps[-2:])):
        del steps[-1]
    steps.append(step)
    del steps[:-_MAX_STEPS]


def set_back_to(steps: Sequence[ClockStep], start: int, end: int) -> list[int]:
    """The times to which the clock was set back for good, within the WAL [start, end]."""
    return [
        step.after_unix_us
        for step, following in zip_longest(steps, steps[1:])
        if _is_back(step)
        and start <= step.lsn <= end
        and not (following and _undoes(following, step))
    ]


def resolved(point: TimePoint, steps: Sequence[ClockStep], unix_us: int) -> TimePoint:
    """Decide an ambiguous time, if it is before or after the time in which the clock was wrong."""
    if (later := point.alternative) is None:
        return point
    choices = set()
    for wrong, corrected in pairwise(steps):
        if (
            _undoes(corrected, wrong)
            and wrong.lsn <= later.same_until
            and corrected.lsn > point.same_until
        ):
            shown = range(wrong.after_unix_us - _FORWARD_US, corrected.before_unix_us + _FORWARD_US)
            if unix_us in shown or wrong.before_unix_us < unix_us < corrected.after_unix_us:
                return point
            is_before = unix_us <= wrong.before_unix_us
            choices.add(point._replace(alternative=None) if is_before else later)
    return choices.pop() if len(choices) == 1 else point


def _is_back(step: ClockStep) -> bool:
    return step.after_unix_us < step.before_unix_us


def _undoes(second: ClockStep, first: ClockStep) -> bool:
    """Whether the two are opposite, and of a similar size."""
    there, back = (step.after_unix_us - step.before_unix_us for step in (first, second))
    return abs(there + back) <= abs(there) // 2
