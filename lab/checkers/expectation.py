"""What every expectation is."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from boreal.errors import BadUsage
from lab.history import WATCH, Operation, Outcome
from lab.result import Verdict, VerdictStatus

EVERY_KIND = frozenset({"append", "bank", "ledger", "register", "set", "script", "pgbench"})

_MIN_JUDGED = 10
_SHOWN = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """What an expectation found in a history."""

    judged: int
    """How much there was to judge."""
    minimum: float = _MIN_JUDGED
    """With less, that nothing contradicts it means nothing."""
    summary: str
    violations: Sequence[str] = ()
    """What contradicts the expectation."""


class Expectation(ABC):
    """Something that a history must obey."""

    NAME: ClassVar[str]
    """As users write it."""
    DESCRIPTION: ClassVar[str]
    WORKLOADS: ClassVar[frozenset[str]]
    """It judges what these kinds do: an experiment needs one of them."""
    BOUND: ClassVar[str] = ""
    """What its bound is a number of; empty: it takes none."""
    DEFAULT_BOUND: ClassVar[float | None] = None
    """The bound, if none is given; None: one has to be."""

    def judge(self, operations: Sequence[Operation], bound: object | None = None) -> Verdict:
        """Judge a whole history. BadUsage for a bound that can't be, whatever the history is."""
        found = self._find(operations, self._checked(bound))
        holds = VerdictStatus.PASSED if found.judged >= found.minimum else VerdictStatus.VOID
        return Verdict(
            expectation=self.NAME,
            holds=VerdictStatus.FAILED if found.violations else holds,
            summary=found.summary,
            evidence=tuple(found.violations[:_SHOWN]),
        )

    def _checked(self, bound: object | None) -> float:
        if not self.BOUND:
            if bound is not None:
                raise BadUsage(f"{self.NAME} takes no bound; it was given {bound!r}")
            return 0.0
        bound = self.DEFAULT_BOUND if bound is None else bound
        if isinstance(bound, bool) or not isinstance(bound, int | float) or not bound > 0:
            raise BadUsage(f"{self.NAME} needs a number of {self.BOUND}; it was given {bound!r}")
        return float(bound)

    @abstractmethod
    def _find(self, operations: Sequence[Operation], bound: float, /) -> Findings:
        """Look for what contradicts it."""


def acknowledged(operations: Iterable[Operation]) -> list[Operation]:
    """Those that certainly happened."""
    return [each for each in operations if each.outcome is Outcome.OK]


def by_workload(operations: Iterable[Operation]) -> Mapping[str, list[Operation]]:
    """Each has a table of its own."""
    found = defaultdict(list)
    for each in operations:
        found[each.workload].append(each)
    return found


def describe(operation: Operation) -> str:
    """An operation, for people."""
    who = f"{operation.workload}'s client {operation.client}"
    if operation.marker == WATCH:
        who = f"the watcher of {operation.instance}"
    return f"{who} at {operation.asked_s:.3f} to {operation.ended_s:.3f} s"
