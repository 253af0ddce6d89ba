"""Finds the `LISTEN` channels and locks that ended with a session, and did not come back. Pure.

No check fails for those: a cache goes stale, or no worker is the leader.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from typing import Final

from boreal.engines.session_state import Holding
from boreal.recovery.evidence import Sample

LASTING_S: Final = 1.0
"""How long a session must have had a channel or lock before the faults to be expected to keep it.

A shorter one belongs to a request or a job.
"""


def baseline(samples: Sequence[Sample], fault_s: float = math.inf) -> list[Sample]:
    """Return the samples that show the writer's sessions as they were before `fault_s`.

    On a busy machine a sample can miss the writer, or end after the fault. It has no holdings then,
    which does not mean that a session gave them up.
    """
    return [
        sample
        for sample in samples
        if sample.at_s + sample.took_s <= fault_s and (sample.sessions or not sample.unreachable)
    ]


def is_complete(before: Sequence[Sample]) -> bool:
    """Whether a `baseline` is long enough to tell which channels and locks last."""
    return bool(before) and (
        not before[0].holdings & before[-1].holdings
        or before[-1].at_s - before[0].at_s >= LASTING_S
    )


def find_lost(samples: Sequence[Sample], fault_s: float) -> list[str]:
    """Name each lasting channel or lock from before `fault_s` that no session has taken again.

    Any session may take it, and need not keep it. A new name of the same kind also counts, since a
    name can be made for each connection, and only a session's last `LISTEN` shows.
    """
    before = baseline(samples, fault_s)
    if not before or before[-1].at_s - before[0].at_s < LASTING_S:
        return []
    lasting = frozenset.intersection(*(sample.holdings for sample in before))
    earlier, last = _all_of(before), baseline(samples)[-1]
    lost = Counter(_what(each) for each in lasting if each.session not in last.sessions)
    lost -= Counter(map(_what, _all_of(samples) - earlier))
    known = set(map(_what, earlier))
    renamed = Counter(each.kind for each in last.holdings if _what(each) not in known)
    names = []
    for kind, name in sorted(lost.elements()):
        renamed[kind] -= 1
        if renamed[kind] < 0:
            names.append(f"{kind} {name}")
    return list(dict.fromkeys(names))


def _all_of(samples: Sequence[Sample]) -> set[Holding]:
    return {each for sample in samples for each in sample.holdings}


def _what(holding: Holding) -> tuple[str, str]:
    return holding.kind, holding.name
