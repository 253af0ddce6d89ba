"""Which pods wait for a machine that does not come back. Pure.

Such a pod cannot start elsewhere by itself: its volume is on that machine, or may be.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from types import MappingProxyType
from typing import Final

from kubernetes_operator.workloads import COMPONENT, NAME, Object

_ENOUGH: Final = {"storage": 4, "control": 2, "etcd": 2}
"""So many others of its kind must be whole before what one had is given up."""
_VOLUME_ELSEWHERE = re.compile(r"volume node affinity|PersistentVolume's node affinity")
"""In the scheduler's words: the machines there are do not have its volume."""
_MACHINE_PRESENT = re.compile(
    r"unschedulable|Insufficient |Too many pods|free ports|max volume count"
    r"|taint \{(?!node\.kubernetes\.io/(unreachable|not-ready|out-of-service)|node-role\.)"
)
"""A machine is cordoned, full, or tainted on purpose. The scheduler names one reason for each
machine and no machine by name, so this may be the one that has the volume."""
_DRAINED: Final = "EvictionByEvictionAPI"


@dataclass(frozen=True, slots=True, kw_only=True)
class Lost:
    """A pod to be made again from nothing."""

    pod: str
    component: str
    claims: tuple[str, ...]
    """Of its volumes, which go with it."""


def lost(
    pods: Sequence[Object],
    now: datetime,
    after_s: float,
    excused_at: Mapping[str, datetime] = MappingProxyType({}),
) -> list[Lost]:
    """Those that have waited for their machine for longer than `after_s`, and can be spared.

    `excused_at` has, by pod, when it was last seen `is_excused`: its wait counts from then on.
    """
    ours = [pod for pod in pods if pod["metadata"].get("labels", {}).get(NAME) == "boreal"]
    whole = Counter(_component(pod) for pod in ours if _is_whole(pod))
    return [
        Lost(pod=pod["metadata"]["name"], component=component, claims=_claims(pod))
        for pod in ours
        if (component := _component(pod)) in _ENOUGH
        and whole[component] >= _ENOUGH[component]
        and not is_excused(pod)
        and (since := _alone_since(pod)) is not None
        and (now - max(since, excused_at.get(pod["metadata"]["name"], since))).total_seconds()
        > after_s
    ]


def is_excused(pod: Object) -> bool:
    """Whether it was drained, or may be waiting for a machine that is there and has its data."""
    scheduled = _condition(pod, "PodScheduled")
    if scheduled.get("status") == "False":
        return bool(_MACHINE_PRESENT.search(scheduled.get("message") or ""))
    return _condition(pod, "DisruptionTarget").get("reason") == _DRAINED


def _is_whole(pod: Object) -> bool:
    ending = pod["metadata"].get("deletionTimestamp")
    return not ending and _condition(pod, "Ready").get("status") == "True"


def _alone_since(pod: Object) -> datetime | None:
    """Since when its machine does not answer, or is none any more."""
    ends = pod["metadata"].get("deletionTimestamp")
    if ends:  # by then the machine should have said that it has ended
        return datetime.fromisoformat(ends)
    scheduled = _condition(pod, "PodScheduled")
    if scheduled.get("status") == "False" and _VOLUME_ELSEWHERE.search(
        scheduled.get("message") or ""
    ):
        return datetime.fromisoformat(scheduled["lastTransitionTime"])
    return None


def _component(pod: Object) -> str:
    return str(pod["metadata"]["labels"].get(COMPONENT))


def _condition(pod: Object, kind: str) -> Object:
    conditions = pod["status"].get("conditions") or ()
    return next((each for each in conditions if each["type"] == kind), {})


def _claims(pod: Object) -> tuple[str, ...]:
    volumes = pod["spec"].get("volumes") or ()
    claims = (each.get("persistentVolumeClaim") for each in volumes)
    return tuple(claim["claimName"] for claim in claims if claim)
