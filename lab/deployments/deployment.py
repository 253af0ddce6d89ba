"""The interface through which experiments query a cluster and inject faults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from boreal.rpc.generated import compute_pb2
from lab.deployments.roles import Status
from lab.deployments.server_crashes import Crashes
from lab.faults.journal import UndoAction
from lab.faults.schedule import ScheduledFault
from lab.faults.targets import Topology

VerifyResult = tuple[list[str], compute_pb2.VerifySummary | None]
"""The result of comparing pages: a description of each page that differs, and the totals."""


def damage_by_node(outputs: Mapping[str, str]) -> dict[str, list[str]]:
    """Extract the damage from each storage node's offline check, omitting nodes without volumes."""
    return {name: _damage(its) for name, its in outputs.items() if ": 0 volumes: " not in its}


def _damage(output: str) -> list[str]:
    lines = output.splitlines()
    return [] if lines[-1:] == ["0 damages"] else lines or ["the check failed"]


class Deployment(Protocol):
    """A running cluster. Methods are thread-safe, and raise BorealError."""

    @property
    def state_dir(self) -> Path:
        """The directory for the experiment's lock and the undo journal of its faults."""

    def connected(self) -> AbstractContextManager[object]:
        """Return the context manager that connects to the cluster.

        All methods but `undo` need it.
        """

    def dsn(self) -> str:
        """The writer endpoint's connection string."""

    def instance_dsns(self) -> Mapping[str, str]:
        """Connection strings by instance name; empty where instances cannot be reached directly."""

    def status(self) -> Status:
        """The cluster's status, as `boreal status --json` prints it."""

    def topology(self) -> Topology:
        """The processes and roles that a fault can target."""

    def fail_over(self, target: str) -> str:
        """Make the reader `target` the writer, and return the new writer's name.

        If `target` is empty, the control plane chooses.
        """

    def verify(self) -> VerifyResult:
        """Compare storage's pages with the writer's."""

    def check_offline(self) -> dict[str, list[str]]:
        """Check each storage node's files while it is stopped.

        Returns the report of each node that has a volume, which is empty if there is no damage.
        """

    def crashes(self) -> Crashes:
        """The crashes that PostgreSQL has logged."""

    def prepare(self, scheduled: ScheduledFault, names: Sequence[str]) -> list[str]:
        """Prepare the processes for a fault, and return any that are not running or not found."""

    def inject(self, scheduled: ScheduledFault, names: Sequence[str]) -> tuple[str, ...]:
        """Start a fault, and return the processes that were hit: one may have exited meanwhile."""

    def has_recovered(self, name: str) -> bool:
        """Whether a killed or frozen process is known to be running again."""

    def undo(self, undo_actions: Mapping[str, UndoAction]) -> None:
        """Undo the faults of the given processes. It can be repeated."""
