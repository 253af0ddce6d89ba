"""What came of an experiment: everything that the report shows. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from lab.history import Operation


class VerdictStatus(StrEnum):
    """How an expectation fared."""

    PASSED = "passed"
    FAILED = "failed"
    VOID = "void"
    """Too little happened for it to mean anything."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """Of one expectation."""

    expectation: str
    """As the experiment has it."""
    holds: VerdictStatus
    summary: str
    """One sentence for people, with the figures."""
    evidence: tuple[str, ...] = ()
    """What contradicts it, the first few."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Span:
    """Something that lasted. Times are seconds since the experiment began."""

    title: str
    began_s: float
    ended_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault(Span):
    """What was done to whom, until it was undone."""

    hit: tuple[str, ...]
    """The processes; none: there was nobody to be hit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """Of one run."""

    name: str
    description: str
    seed: int
    command: str
    """What repeats it."""
    began_at: str
    """ISO 8601, with its zone."""
    duration_s: float
    operations: tuple[Operation, ...]
    faults: tuple[Fault, ...]
    roles: dict[str, tuple[Span, ...]]
    """What each instance was over time: writer, reader, away."""
    verdicts: tuple[Verdict, ...]

    @property
    def holds(self) -> VerdictStatus:
        """All in all: the worst, where failed is worse than void."""
        found = {verdict.holds for verdict in self.verdicts}
        return next(
            (each for each in (VerdictStatus.FAILED, VerdictStatus.VOID) if each in found),
            VerdictStatus.PASSED,
        )
