"""What every expectation is."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from boreal.errors import BadUsage
from lab.history import Operation, Outcome
from lab.result import Holds, Verdict

EVERY_KIND = frozenset({"append", "bank", "ledger", "register", "set", "script", "pgbench"})

_FEWEST = 10
_SHOWN = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """What an expectation found in a history."""

    judged: int
    """How much there was to judge."""
    fewest: float = _FEWEST
    """With less, that nothing contradicts it means nothing."""
    summary: str
    against: Sequence[str] = ()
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
    USUAL: ClassVar[float | None] = None
    """The bound, if none is given; None: one has to be."""

    def judge(self, operations: Sequence[Operation], bound: object | None = None) -> Verdict:
        """Judge a whole history. BadUsage for a bound that can't be, whatever the history is."""
        found = self._find(operations, self._checked(bound))
        holds = Holds.PASSED if found.judged >= found.fewest else Holds.VOID
        return Verdict(
            expectation=self.NAME,
            holds=Holds.FAILED if found.against else holds,
            summary=found.summary,
            evidence=tuple(found.against[:_SHOWN]),
        )

    def _checked(self, bound: object | None) -> float:
        if not self.BOUND:
            if bound is not None:
                raise BadUsage(f"{self.NAME} takes no bound; it was given {bound!r}")
            return 0.0
        bound = self.USUAL if bound is None else bound
        if isinstance(bound, bool) or not isinstance(bound, int | float) or not bound > 0:
            raise BadUsage(f"{self.NAME} needs a number of {self.BOUND}; it was given {bound!r}")
        return float(bound)

    @abstractmethod
    def _find(self, operations: Sequence[Operation], bound: float, /) -> Findings:
        """Look for what contradicts it."""


def is_end(operation: Operation) -> bool:
    """Whether it is the look at the state that the run has left, not a client's."""
    return operation.steps[:1] == (("end",),)


def acknowledged(operations: Iterable[Operation]) -> list[Operation]:
    """Those that certainly happened."""
    return [each for each in operations if each.outcome is Outcome.OK]


def by_workload(operations: Iterable[Operation]) -> Mapping[str, list[Operation]]:
    """Each has a table of its own."""
    found = defaultdict(list)
    for each in operations:
        found[each.workload].append(each)
    return found


def told(operation: Operation) -> str:
    """An operation, for people."""
    who = f"{operation.workload}'s client {operation.client}"
    return f"{who} at {operation.asked_s:.3f} to {operation.ended_s:.3f} s"
