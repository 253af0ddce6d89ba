"""The result of a run: everything that the report shows. Pure."""

from __future__ import annotations

import textwrap
from dataclasses import dataclass, field

from boreal.recovery.judge import VerdictStatus as VerdictStatus  # noqa: PLC0414 - a re-export
from lab.results.history import Operation

Samples = tuple[tuple[float, float | None], ...]
"""A series of (time, value), in order. A value, or None for no value, holds until the next."""
WARNING = "warning: "
"""The prefix of a line of evidence that is only a warning, and does not change its verdict."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The verdict on one expectation."""

    expectation: str
    """The expectation's name in experiment files."""
    holds: VerdictStatus
    summary: str
    """The result in one sentence, with the figures."""
    evidence: tuple[str, ...] = ()
    """The details behind the verdict, such as the first few violations."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Span:
    """A labelled interval, in seconds since the experiment began."""

    title: str
    began_s: float
    ended_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault(Span):
    """An injected fault, from its start until it was undone."""

    hit: tuple[str, ...]
    """The affected processes; empty if there was no target, or the experiment ended first."""
    missed: tuple[str, ...] = ()
    """The processes that were chosen as targets, and not affected."""
    is_awaited: bool = False
    """Whether the time to recover runs from the fault's end, as its length is the user's choice."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleChange:
    """A switchover or failover of a global cluster's primary region, from the call to its
    answer.
    """

    is_failover: bool
    """Whether it was an unplanned failover rather than a switchover."""
    former: str
    new: str
    began_s: float
    ended_s: float
    complete_s: float | None = None
    """The time up to which the new primary has every acknowledged commit, if a failover
    stated one.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss(Span):
    """The interval of acknowledged commits that a failover lost. `title` is the former primary
    region.
    """

    failover_s: float
    """The time at which the failover began."""
    commits: int
    snapshot: str
    """The name of the snapshot that has the lost commits; empty if the region kept none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Regions:
    """The role changes, lags and lost commits of a global cluster during a run."""

    roles: dict[str, tuple[Span, ...]]
    """Each region's roles over time: primary, secondary, seeding, rejoining, reseeding, away."""
    lags_s: dict[str, Samples]
    """Each region's replication lag as (time, lag). The lag is None unless it is a secondary."""
    changes: tuple[RoleChange, ...]
    losses: tuple[Loss, ...]
    """The commits that failovers lost; empty unless `recovery-point` was checked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cause:
    """A known reason why an application does not recover."""

    title: str
    remedy: str
    settings: tuple[str, ...]
    """The settings that remove this cause, for each of the common database drivers."""
    manual: str
    """The `boreal docs` command that shows the manual's section about this cause."""

    def __str__(self) -> str:
        heading = f"{self.title[0].upper()}{self.title[1:]}: {self.remedy}"
        return "\n  ".join((textwrap.fill(heading, 100), *self.settings))


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovery:
    """How the clients recovered from the last fault, as the expectation `errors-end` found."""

    after_s: float | None = None
    """The time from the last fault's start to the last error or delay; None unless the check
    passed.
    """
    cause: Cause | None = None
    """The likely reason why the application did not recover, if one is known."""
    is_tested: bool = True
    """Whether the faults tested the application.

    They did not if they hit only readers it never used.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """One run of an experiment with one seed."""

    name: str
    description: str
    seed: int
    command: str
    """The command line that repeats the run."""
    began_at: str
    """The start time of the run in ISO 8601, with the time zone."""
    duration_s: float
    operations: tuple[Operation, ...]
    faults: tuple[Fault, ...]
    roles: dict[str, tuple[Span, ...]]
    """Each instance's roles over time: writer, reader, away."""
    verdicts: tuple[Verdict, ...]
    regions: Regions | None = None
    capacities_acu: dict[str, Samples] = field(default_factory=dict)
    """Each serverless instance's capacity over time, while it serves."""
    varying: tuple[str, ...] = ()
    """The workloads whose rate changes over time."""
    recovery: Recovery | None = None
    """How the clients recovered from the last fault; None unless `errors-end` was expected."""
    stale_endpoint: tuple[Span, ...] = ()
    """The intervals in which the application's writer endpoint led to a former writer."""
    application_output: str | None = None
    """The application's standard output and error; None if there was no application."""

    @property
    def holds(self) -> VerdictStatus:
        """The worst verdict; failed is worse than void."""
        found = {verdict.holds for verdict in self.verdicts}
        return next(
            (each for each in (VerdictStatus.FAILED, VerdictStatus.VOID) if each in found),
            VerdictStatus.PASSED,
        )
