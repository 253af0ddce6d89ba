"""What an experiment needs of the place where its cluster runs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from boreal.rpc.generated import compute_pb2
from lab.faults.journal import UndoAction
from lab.faults.schedule import ScheduledFault
from lab.roles import Status

VerifyResult = tuple[list[str], compute_pb2.VerifySummary | None]
"""The pages that differ, for people, and the totals."""


class Deployment(Protocol):
    """Any thread may call. All raise BorealError."""

    @property
    def state_dir(self) -> Path:
        """The directory for the journal and the lock."""

    def connected(self) -> AbstractContextManager[object]:
        """Within it the cluster can be asked and hit. It can be mended at any time."""

    def dsn(self) -> str:
        """Where clients find the writer."""

    def instance_dsns(self) -> Mapping[str, str]:
        """Connection strings by instance name; empty where instances cannot be reached directly."""

    def status(self) -> Status:
        """Everybody's standing."""

    def fail_over(self, target: str) -> str:
        """Have an instance, or without one whoever is next, made the writer; who it is then."""

    def verify(self) -> VerifyResult:
        """Compare storage's pages with the writer's."""

    def prepare(self, scheduled: ScheduledFault, names: Sequence[str]) -> None:
        """Do what has to be done to these processes before the fault begins."""

    def inject(self, scheduled: ScheduledFault, names: Sequence[str]) -> tuple[str, ...]:
        """Begin it; those it was done to, for one may have ended meanwhile."""

    def has_recovered(self, name: str) -> bool:
        """Whether it is known that a process which was ended or frozen runs again."""

    def undo(self, undo_actions: Mapping[str, UndoAction]) -> None:
        """Undo faults. What is well already stays as it is."""
