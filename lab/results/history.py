"""The history: clients' operations and their outcomes, the checkers' only input. Pure.

Its file has one operation per line, as JSON, ordered by end time.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any

END, CLONE, WATCH, SNAPSHOT = ("end",), ("clone",), ("watch",), ("snapshot",)
"""The marker steps that begin the lab's own reads: of the final state, of a clone's state, by a
stale-read watcher, and of the snapshot that a region kept after a failover.
"""
_MARKERS = (END, CLONE, WATCH, SNAPSHOT)
COMMAND_STEP = "command"
"""The name of the only step of a command's operation. The id that the command got follows it."""


class Outcome(StrEnum):
    """What the client knows about an operation's effect."""

    OK = "ok"
    FAILED = "failed"
    """The operation certainly did not take effect."""
    UNKNOWN = "unknown"
    """No reply came, so the operation may have taken effect, or may still."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One transaction of one client. Times are seconds since the experiment began."""

    workload: str
    """The workload's name in the experiment."""
    client: int
    """The client's number.

    A client runs one operation at a time, and takes a new number after an unknown outcome.
    """
    asked_s: float
    ended_s: float
    """The time of the reply or timeout."""
    outcome: Outcome
    steps: tuple[tuple[Any, ...], ...]
    """Statements and their results in the workload's notation: numbers, strings, None and lists."""
    instance: str = ""
    """The instance that answered."""
    error: str = ""
    sqlstate: str = ""

    @property
    def marker(self) -> tuple[Any, ...] | None:
        """The marker of one of the lab's own reads (END, CLONE, WATCH, SNAPSHOT); None for a
        client's.
        """
        return self.steps[0] if self.steps and self.steps[0] in _MARKERS else None


def is_command(operation: Operation) -> bool:
    """Whether the operation ran a user's command."""
    return bool(operation.steps) and operation.steps[0][:1] == (COMMAND_STEP,)


def to_lines(operations: Iterable[Operation]) -> Iterator[str]:
    """Serialize operations as the lines of a history file."""
    for each in operations:
        yield json.dumps(asdict(each), separators=(",", ":")) + "\n"


def from_lines(lines: Iterable[str]) -> Iterator[Operation]:
    """Parse a history file. Raises ValueError, TypeError or KeyError if it is malformed."""
    for line in lines:
        fields = json.loads(line)
        fields["outcome"] = Outcome(fields["outcome"])
        fields["steps"] = tuple(tuple(step) for step in fields["steps"])
        yield Operation(**fields)
