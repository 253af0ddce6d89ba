"""The unit of a scrub: one bounded step that checks a piece of a copy and repairs it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple, Protocol

from boreal.errors import BorealError
from boreal.types import VolumeId
from storage_node.log.segment import Segment

SUSPECTS: Final = "suspects"
"""The cursor of a step that covers whatever reads have found damaged."""


class Part(StrEnum):
    """The parts of a copy, in the order of a pass. The values are kinds of `Damage`."""

    STATE = "state"
    WAL = "wal"
    BUNDLES = "bundle"
    PAGES = "page"


class Target(NamedTuple):
    """What one step covers. It stays valid across restarts."""

    volume: VolumeId
    part: Part
    cursor: str = ""
    """Only the part's `Checker` understands it. Empty: the first step."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """Some damage, and the outcome of its repair."""

    kind: str
    what: str
    why_not: str = ""
    """Why it is not repaired; empty if it is."""
    count: int = 1
    """How many damaged items it stands for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """The result of a step."""

    checked_bytes: int = 0
    findings: tuple[Finding, ...] = ()
    cursor: str | None = None
    """Of the next step; None after the part's last."""
    needs_rebuild: bool = False
    """Whether only a new copy of the volume can repair the findings."""


class Checker(Protocol):
    """Checks and repairs one part of a copy."""

    async def step(self, volume: VolumeId, segment: Segment, cursor: str, *, again: bool) -> Step:
        """Take one step; `again` if damage is suspected there.

        BorealError or OSError if it could not check. A failed repair is a finding.
        """


def cause_of(error: BorealError | OSError) -> str:
    """An error's message without the remedy after the semicolon, which is meant for a reader."""
    return (error.message if isinstance(error, BorealError) else str(error)).partition(";")[0]
