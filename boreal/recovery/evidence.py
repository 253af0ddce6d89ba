"""What the database and its endpoints show of an application, besides its checks' exit codes. Pure.

A check can succeed although nothing was written: the application may answer before it writes, or
use another database. So a recovery counts only if the cluster's own counters confirm it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from boreal.engines.session_state import Holding
from boreal.system.credential_faults import CredentialEvent


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """One attempt to use the application or the database."""

    name: str
    """Which of several kinds of check it was."""
    asked_s: float
    ended_s: float
    succeeded: bool
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Symptoms:
    """An application's session counts, as the endpoints of `boreal exec` report them."""

    connections: int
    """The number of connections that the application has opened in all."""
    reader_connections: int = 0
    """How often it has looked up the reader endpoint's name, or connected to its address."""
    stale_sessions: int
    """The number of open sessions that the writer endpoint led to a reader."""
    silent_sessions: int
    held_silent_sessions: int = 0
    """The number of sessions that have gone silent and that the application has not closed."""
    writer_sessions: int = 0
    """The number of open sessions on the writer."""
    opened: Mapping[str, int] = field(default_factory=dict)
    """The number of sessions that the application has opened on each instance."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """The cluster's counters at one time, summed over its instances. They only grow."""

    at_s: float
    took_s: float = 0.0
    """How long it took to read the instances, from `at_s` on."""
    commits: int
    """The number of clients' transactions that wrote and committed."""
    refusals: int
    """The number of statements that a read-only server has refused."""
    aws_statements: int
    """The number of statements that came through an RDS Proxy or the Data API."""
    symptoms: Symptoms
    rows: int = 0
    """The approximate number of rows that writers have inserted or updated."""
    unreachable: frozenset[str] = frozenset()
    """The instances that did not answer, or had ended the sampler's session."""
    sessions: frozenset[str] = frozenset()
    """The writer's present sessions, of all clients."""
    holdings: frozenset[Holding] = frozenset()
    """The channels and locks that those sessions have."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """What was seen of an application, besides its checks."""

    settled_s: float | None
    """The time since which all instances serve and the writer endpoint is current; None if not
    yet.
    """
    samples: Sequence[Sample] = ()
    """The counter samples, in order of time. None is taken while the endpoints do not answer."""
    sample_error: str = ""
    """Why a serving instance's counters could not be read, in the last attempt."""
    lost_readers: frozenset[str] = frozenset()
    """The instances that the faults hit, if all were readers and the writer served throughout."""
    counts_writes: bool = False
    """Whether the run also compares the ids of acknowledged writes with those in the database."""
    late_output: str = ""
    """What the application printed after the deadline for its recovery."""
    uses_python_wrapper: bool = False
    """Whether the application connects through AWS's driver for Python."""
    credential_events: Mapping[CredentialEvent, float] = field(default_factory=dict)
    """The last Unix time of each credential event of the cluster since the application's start."""
    exit: str = ""
    """A description of how the application has exited; empty if it still runs."""

    @property
    def symptoms(self) -> Symptoms | None:
        """The application's session counts in the last sample; None if its endpoints never
        answered.
        """
        return self.samples[-1].symptoms if self.samples else None

    @property
    def is_connected(self) -> bool:
        """Whether the application has ever used `boreal exec`'s endpoints, an RDS Proxy or the Data
        API.
        """
        return bool(self.symptoms and (self.symptoms.connections or _used_aws(self.samples)))

    def symptoms_at(self, at_s: float) -> Symptoms:
        """Return the session counts of the last sample until `at_s`, or else of the first one."""
        return [self.samples[0], *(x for x in self.samples if x.at_s <= at_s)][-1].symptoms

    def had_used_lost_reader(self, fault_s: float) -> bool:
        """Whether the application had opened a session on one of `lost_readers` by `fault_s`."""
        return bool(self.symptoms_at(fault_s).opened.keys() & self.lost_readers)

    def lacks_reconnection(self, fault_s: float) -> bool:
        """Whether one of `lost_readers` has ended its sessions, and the application has connected
        neither to it nor to the reader endpoint since `fault_s`.
        """
        then, now = self.symptoms_at(fault_s), self.samples[-1].symptoms
        return (
            any(sample.unreachable & self.lost_readers for sample in self.samples)
            and now.reader_connections == then.reader_connections
            and all(now.opened.get(name) == then.opened.get(name) for name in self.lost_readers)
        )

    @property
    def last_refusal_s(self) -> float:
        """The time of the last sample in which the count of refused writes rose; 0 if it
        never did.
        """
        pairs = pairwise(self.samples)
        return max((now.at_s for then, now in pairs if now.refusals > then.refusals), default=0.0)

    def since(self, since_s: float) -> Sequence[Sample]:
        """Return the samples of the cluster's counters from the time `since_s` on."""
        return [sample for sample in self.samples if sample.at_s >= since_s]


def commits_of_application(samples: Sequence[Sample]) -> int:
    """The commits between the first and the last sample; 0 unless the application had a session.

    The servers do not tell whose commits they were, and the cluster may have other clients.
    """
    if not samples:
        return 0
    first, last = samples[0], samples[-1]
    had_session = (
        any(sample.symptoms.writer_sessions for sample in samples)
        or last.symptoms.opened != first.symptoms.opened
    )
    return last.commits - first.commits if had_session or _used_aws(samples) else 0


def refusals(samples: Sequence[Sample]) -> int:
    """The writes that read-only servers refused between the first and the last sample."""
    return samples[-1].refusals - samples[0].refusals if samples else 0


def _used_aws(samples: Sequence[Sample]) -> bool:
    counts = (sample.aws_statements for sample in samples if sample.aws_statements)  # 0: no answer
    return any(now > then for then, now in pairwise(counts))
