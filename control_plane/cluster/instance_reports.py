"""Stores the instances' latest heartbeats, in memory only."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from boreal.errors import MalformedRequest, Refused
from boreal.observability import logs
from boreal.types import Epoch, InstanceName, Lsn, VolumeId
from control_plane.cluster.durable_state import InstanceMember
from control_plane.cluster.liveness import (
    FIRST_HEARTBEAT_TIMEOUT_MS,
    Clock,
    FailureDetector,
    ProcessProbe,
)
from control_plane.cluster.routing import Place
from control_plane.cluster.view import MAX_TIER, InstanceState, InstanceView

_KEPT_INCARNATIONS = 16
_EXPECTED_MS = 500
"""How long after the first heartbeat since its own start the control plane expects all live
instances to have reported.
"""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceReport:
    """The content of an instance's last heartbeat."""

    incarnation: str
    state: InstanceState
    replay: Lsn
    tier: int = 0
    takes_clients: bool = False
    handover: str = ""
    pausing: bool = False
    crashing: bool = False
    """Whether a client has asked the instance to crash."""
    cut_off: bool = False
    pid: int = 0
    """The process id of the instance's agent."""
    volume: str = ""
    """The volume that the instance serves or restores; empty if there is none."""
    rest_s: float = 0.0
    """How much later than usual the instance will send its next heartbeat."""


class InstanceReports:
    """Each instance's last report and its time.

    Invariant: an instance's incarnations follow one another, and none comes back.
    """

    def __init__(
        self,
        clock: Clock,
        probe: ProcessProbe,
        first_heartbeat_ms: int = FIRST_HEARTBEAT_TIMEOUT_MS,
    ) -> None:
        self.detector = FailureDetector(clock, probe, first_heartbeat_ms=first_heartbeat_ms)
        self._reports: dict[InstanceName, InstanceReport] = {}
        self._former: dict[InstanceName, deque[str]] = {}
        self._retired: dict[InstanceName, int] = {}
        """The pids of agents that are about to be restarted."""
        self._readers: set[InstanceName] = set()

    def check(self, name: InstanceName, report: InstanceReport) -> None:
        """Validate a report. Raises Refused if a later incarnation has already reported."""
        if not 0 <= report.tier <= MAX_TIER:
            raise MalformedRequest(f"tier {report.tier} does not exist; tiers are 0 to {MAX_TIER}")
        if report.incarnation in self._former.get(name, ()):
            raise Refused(
                f"{name} reported another incarnation after {report.incarnation}: two agents use "
                "the same name, or this message was late"
            )

    def is_news(self, name: InstanceName, report: InstanceReport) -> bool:
        """Whether the report differs from the last one in a way that may change a decision.

        The replay LSN is ignored, because it matters only in a failover.
        """
        before = self._reports.get(name)
        return (
            before is None or replace(before, replay=report.replay, rest_s=report.rest_s) != report
        )

    def note(self, name: InstanceName, report: InstanceReport) -> tuple[int, bool]:
        """Store a validated heartbeat; return its sequence number and whether the instance
        restarted.

        An instance's first report does not count as a restart.
        """
        before = self._reports.get(name)
        self._reports[name] = report
        started_over = before is not None and before.incarnation != report.incarnation
        if report.state is InstanceState.READER:
            self._readers.add(name)
        elif report.state is not InstanceState.STOPPING or started_over:
            self._readers.discard(name)
        if before is None or started_over:
            _log.info("new incarnation", instance=name, incarnation=report.incarnation)
        elif before.state is not report.state:
            _log.info(
                "instance changed", instance=name, old=before.state.name, new=report.state.name
            )
        if before is not None and started_over:
            former = self._former.setdefault(name, deque(maxlen=_KEPT_INCARNATIONS))
            former.append(before.incarnation)
        return self.detector.heard(name, report.pid, report.rest_s), started_over

    def forget(self, name: InstanceName) -> None:
        """Discard all that is known of an instance."""
        self.detector.forget(name)
        self._reports.pop(name, None)
        self._former.pop(name, None)
        self._retired.pop(name, None)
        self._readers.discard(name)

    def retire(self, name: InstanceName) -> None:
        """Keep the instance from becoming the writer until a new agent process reports for it."""
        if report := self._reports.get(name):
            self._retired[name] = report.pid

    def stopping(self, name: InstanceName) -> bool:
        """Whether the instance reported that it was stopping, so that its silence is expected."""
        report = self._reports.get(name)
        return report is not None and report.state is InstanceState.STOPPING

    def is_reader(self, name: InstanceName) -> bool:
        """Whether the instance's last incarnation is a reader, or was one until it stopped."""
        return name in self._readers

    def view(
        self,
        name: InstanceName,
        assignments: Mapping[tuple[InstanceName, str], Epoch],
        volume: VolumeId | None,
    ) -> InstanceView:
        """Return the instance's present state for `decide`. `volume` is the cluster's volume."""
        report = self._reports.get(name)
        silence = self.detector.silence(name)
        if report is None:
            return InstanceView(
                name=name,
                incarnation=None,
                state=InstanceState.WAITING,
                lost=silence.lost,
                assigned=None,
                tier=MAX_TIER,
                replay=Lsn(0),
                takes_clients=False,
                expected=silence.ms < _EXPECTED_MS,
            )
        return InstanceView(
            name=name,
            incarnation=report.incarnation,
            state=report.state,
            lost=silence.lost,
            assigned=assignments.get((name, report.incarnation)),
            tier=report.tier,
            replay=report.replay,
            takes_clients=report.takes_clients,
            pausing=report.pausing,
            cut_off=report.cut_off,
            slowdown=silence.slowdown,
            elsewhere=report.volume not in {"", volume} or report.pid == self._retired.get(name),
        )

    def places(self, members: Iterable[InstanceMember]) -> dict[InstanceName, Place]:
        """The addresses of the instances that have reported."""
        return {
            member.name: Place(
                host=member.address.rpartition(":")[0],
                postgres_port=member.postgres_port,
                handover=self._reports[member.name].handover,
            )
            for member in members
            if member.name in self._reports
        }
