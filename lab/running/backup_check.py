"""The expectation `backup-restores`, checked with the `boreal` command."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

from boreal.concurrency.waiting import wait_until
from boreal.errors import BorealError, ProcessFailed
from boreal.names import FIRST
from lab.checkers.expectation import Findings
from lab.deployments.command import boreal
from lab.faults import clone
from lab.results.result import Verdict
from lab.sessions import retrying
from lab.spec.experiment import BACKUP_RESTORES
from lab.workloads import Workload

_RESTORED = "lab-restored"
_TIMEOUT_S = 30.0

Window = tuple[datetime, datetime]


def archive_of(data_dir: Path) -> str:
    """The URL of a temporary fleet's archive. It is on the fleet's disk, and shares its faults."""
    return (data_dir / "archive").as_uri()


def restore_verdict(violations: Sequence[str], workloads: Sequence[Workload]) -> Verdict:
    """Make the verdict of `backup-restores` from the violations found for these workloads."""
    is_comparable = any(each.STATE_SHOWS_WRITES for each in workloads)
    return Findings(
        judged=1,
        minimum=1,
        summary=f"{len(violations)} errors in the archive, its windows and a restore from it",
        violations=violations,
        gaps=() if is_comparable else ["No workload would show a missing write; add a `ledger`."],
    ).verdict(BACKUP_RESTORES)


class BackupCheck:
    """Checks that a cluster's backup can be restored and has the workloads' writes.

    Create it before the first fault: it waits for the first restore window. Raises ProcessFailed.
    """

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._began = self._await_windows(datetime.now(UTC))[-1][1]

    def verdict(self, dsn: str, workloads: Sequence[Workload]) -> Verdict:
        """Verify the archive, restore from it, and return the verdict of `backup-restores`.

        The clients must have stopped.
        """
        try:
            violations = list(self._violations(dsn, workloads))
        except BorealError as error:
            violations = [error.message]
        return restore_verdict(violations, workloads)

    def _violations(self, dsn: str, workloads: Sequence[Workload]) -> Iterator[str]:
        now, data_dir = datetime.now(UTC), self._data_dir
        windows = self._await_windows(now)
        if not any(first <= self._began and now <= last for first, last in windows):
            shown = ", ".join(f"{first} to {last}" for first, last in windows)
            yield f"no window reaches from {self._began} to {now}; there are {shown}"
        boreal(data_dir, "backups verify")
        source = (f"--archive={archive_of(data_dir)}", f"--from={FIRST}", f"--to={now.isoformat()}")
        boreal(data_dir, "restore", _RESTORED, *source, "--retention=0")
        try:
            restored = boreal(data_dir, "dsn", f"--cluster={_RESTORED}").strip()
            for workload in workloads:
                ours, theirs = (retrying(each, workload.read_state) for each in (dsn, restored))
                if ours.steps != theirs.steps:
                    yield f"the restored cluster has other rows of {workload.name}"
        finally:
            clone.drop(data_dir, _RESTORED)

    def _await_windows(self, until: datetime) -> list[Window]:
        """Wait until a restore window reaches the time `until`, and return all windows."""

        def reaching() -> list[Window]:
            windows = [
                (datetime.fromisoformat(window["from"]), datetime.fromisoformat(window["to"]))
                for backup in json.loads(boreal(self._data_dir, "backups", "--json"))["backups"]
                for window in backup["windows"]
                if backup["name"] == FIRST
            ]
            return windows if any(last >= until for _, last in windows) else []

        return wait_until(
            reaching,
            timeout_s=_TIMEOUT_S,
            otherwise=lambda: ProcessFailed(
                f"the backup does not reach {until}:\n{boreal(self._data_dir, 'backups')}"
            ),
            poll_s=1.0,
        )
