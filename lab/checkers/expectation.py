"""The base class of checkers, and their helpers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

from lab.results.history import WATCH, Operation, Outcome
from lab.results.result import Verdict, VerdictStatus

EVERY_KIND = frozenset(
    {"append", "bank", "ddl", "ledger", "register", "set", "scan", "versions", "script", "pgbench"}
    | {"command"}
)

_MIN_JUDGED = 10
_SHOWN = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """A checker's findings in one history."""

    judged: int
    """The number of operations or values that were checked."""
    minimum: float = _MIN_JUDGED
    """The least number that must be checked. With fewer, the verdict is void."""
    summary: str
    violations: Sequence[str] = ()
    gaps: Sequence[str] = ()
    """A sentence for each piece of evidence that is missing. With any, the verdict is void."""

    def verdict(self, expectation: str) -> Verdict:
        """Make the verdict: failed for a violation, else void for a gap or too little checked, else
        passed.
        """
        verdict = Verdict(
            expectation=expectation,
            holds=VerdictStatus.FAILED if self.violations else VerdictStatus.PASSED,
            summary=self.summary,
            evidence=tuple(self.violations[:_SHOWN]),
        )
        too_little = f"Too little was checked: {self.judged} instead of {self.minimum:g}."
        return with_gaps(verdict, self.gaps or [too_little] * (self.judged < self.minimum))


def with_gaps(verdict: Verdict, gaps: Sequence[str]) -> Verdict:
    """Return the verdict as void if evidence is missing, unless it has failed already."""
    new = [gap for gap in gaps if gap not in verdict.summary]
    if not new or verdict.holds is VerdictStatus.FAILED:
        return verdict
    summary = " ".join((f"{verdict.summary.removesuffix('.')}.", *new))
    return replace(verdict, holds=VerdictStatus.VOID, summary=summary)


def unread_gap(workload: str) -> str:
    """Return the message that a workload's final state could not be read."""
    return f"The final state of {workload} could not be read."


class Expectation(ABC):
    """A property that a history must have."""

    NAME: ClassVar[str]
    """The expectation's name in experiment files."""
    WORKLOADS: ClassVar[frozenset[str]]
    """The kinds of workload that this expectation checks. An experiment needs at least one."""
    BOUND: ClassVar[str] = ""
    """The unit of the threshold that an experiment file gives this expectation; empty if it takes
    none.
    """
    DEFAULT_BOUND: ClassVar[float | None] = None
    """The threshold that applies if the experiment file gives none. If None, the file must give
    one.
    """

    def judge(self, operations: Sequence[Operation], bound: float | None = None) -> Verdict:
        """Check a whole history, and return the verdict. The experiment parser has validated
        `bound`.
        """
        return self._find(operations, bound or self.DEFAULT_BOUND or 0.0).verdict(self.NAME)

    @abstractmethod
    def _find(self, operations: Sequence[Operation], bound: float, /) -> Findings:
        """Search the history for violations."""


def acknowledged(operations: Iterable[Operation]) -> list[Operation]:
    """The operations that certainly took effect."""
    return [each for each in operations if each.outcome is Outcome.OK]


def by_workload(operations: Iterable[Operation]) -> Mapping[str, list[Operation]]:
    """Group operations by workload; each workload has its own table."""
    found = defaultdict(list)
    for each in operations:
        found[each.workload].append(each)
    return found


def describe(operation: Operation) -> str:
    """Identify an operation in a message."""
    who = f"{operation.workload}'s client {operation.client}"
    if operation.marker == WATCH:
        who = f"the watcher of {operation.instance}"
    return f"{who} at {operation.asked_s:.3f} to {operation.ended_s:.3f} s"
