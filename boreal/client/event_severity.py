"""How severe each kind of a cluster's events is, for all front ends that colour them. Pure."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from boreal.rpc.generated.control_pb2 import Event


class Severity(Enum):
    """What an event means for the cluster's users."""

    ROUTINE = auto()
    SUCCESS = auto()
    """An operation has completed, or an outage has ended."""
    WARNING = auto()
    """An operation that affects clients has begun, or redundancy or history has shrunk."""
    FAILURE = auto()


_BY_LAST_WORD: Final = {
    word: severity
    for severity, words in {
        Severity.SUCCESS: "AVAILABLE BACK COMPLETED FOLLOWING PROMOTED RESUMED",
        Severity.WARNING: "REPAIRED RESEEDING SHORTENED STARTED",
        Severity.FAILURE: "DAMAGED EVICTED FAILED FAILING FULL GAP INVALID LOST SAVED",
    }.items()
    for word in words.split()
}


def severity_of(event: Event) -> Severity:
    """An event's severity. It follows from the last word of the kind, such as LOST."""
    return _BY_LAST_WORD.get(Event.Kind.Name(event.kind).rpartition("_")[2], Severity.ROUTINE)
