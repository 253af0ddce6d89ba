"""What clients asked and were told: the only thing that checkers judge by. Pure.

A history is a file of JSON lines, one operation each, in the order in which they ended.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any

END, CLONE, WATCH = ("end",), ("clone",), ("watch",)
"""The first step of the reads that the lab makes itself: of the final state, of a clone's state,
and by a stale-read watcher."""


class Outcome(StrEnum):
    """What a client knows of an operation."""

    OK = "ok"
    FAILED = "failed"
    """It certainly did not happen."""
    UNKNOWN = "unknown"
    """The answer never came: it may have happened, or may yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One transaction of one client. Times are seconds since the experiment began."""

    workload: str
    """As the experiment names it."""
    client: int
    """Of each, one at a time is under way. After an unknown outcome it goes on as another."""
    asked_s: float
    ended_s: float
    """When the answer came, or was given up."""
    outcome: Outcome
    steps: tuple[tuple[Any, ...], ...]
    """What was done in it and what came of it: the workload's own words, of numbers, strings, None
    and lists."""
    instance: str = ""
    """That answered."""
    error: str = ""
    sqlstate: str = ""

    @property
    def marker(self) -> tuple[Any, ...] | None:
        """END, CLONE or WATCH; None for a client's operation."""
        return self.steps[0] if self.steps and self.steps[0] in (END, CLONE, WATCH) else None


def to_lines(operations: Iterable[Operation]) -> Iterator[str]:
    """As a history file has them."""
    for each in operations:
        yield json.dumps(asdict(each), separators=(",", ":")) + "\n"


def from_lines(lines: Iterable[str]) -> Iterator[Operation]:
    """Read a history file. ValueError, TypeError or KeyError: it is none."""
    for line in lines:
        fields = json.loads(line)
        fields["outcome"] = Outcome(fields["outcome"])
        fields["steps"] = tuple(tuple(step) for step in fields["steps"])
        yield Operation(**fields)
