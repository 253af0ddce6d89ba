"""Finds an application's processes that ended during an experiment and were not replaced. Pure.

A worker can die while the web server goes on answering. A process counts as replaced if another of
its kind runs, so a recycled worker and one that its supervisor restarts are not lost. Neither is a
job that has ended with 0, or a worker that its pool has ended with SIGTERM.
"""

from __future__ import annotations

import re
import signal
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from lab.application.process_group import describe_exit
from lab.report.application_errors import last_lines
from lab.results.result import WARNING, Verdict, VerdictStatus

LASTING_S = 1.0
"""How long a process must have run before the faults to be expected to survive them."""
_ABSENT_S = 3.0
"""How long a process must be absent, with no replacement of its kind, to count as lost."""
_INTENDED_EXITS = frozenset({0, -signal.SIGTERM})
_SHOWN = 5
_SHOWN_CHARACTERS = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessInfo:
    """One process of an application."""

    pid: int
    command: str
    is_connected: bool
    """Whether the process was ever seen with a connection to the database's endpoints."""
    exit_code: int | None = None
    """The code with which the process has ended since, if that is known."""

    @property
    def kind(self) -> str:
        """The command line without its numbers, which is the same for all workers of one pool."""
        return re.sub(r"\d+", "", self.command)


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The application's processes at one time."""

    at_s: float
    processes: Sequence[ProcessInfo]
    output: str = ""
    """The end of the application's output, if a process has ended since the last snapshot."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LostProcess:
    """A process that has ended without a replacement."""

    process: ProcessInfo
    was_the_last: bool
    """Whether no other process of its kind is left. If one is, a pool may just have shrunk."""
    output: str = ""
    """The end of the application's output when the process had ended."""


def find_lost(snapshots: Sequence[Snapshot], fault_s: float) -> list[LostProcess]:
    """Return the long-running processes from before `fault_s` that have ended and were not
    replaced.
    """
    expected = _expected([each for each in snapshots if each.at_s <= fault_s])
    recent = [each for each in snapshots if each.at_s >= snapshots[-1].at_s - _ABSENT_S]
    # A process keeps its kind when it changes its title.
    kinds = {process.pid: process.kind for process in expected}
    present = Counter[str]()
    for snapshot in recent:
        present |= Counter(kinds.get(each.pid, each.kind) for each in snapshot.processes)
    lacking = Counter(kinds.values()) - present
    running = {process.pid for snapshot in snapshots[-1:] for process in snapshot.processes}
    connected = {process.kind for process in expected if process.is_connected}
    # The latest comes first, since it says why none like it is left.
    ended: dict[int, tuple[ProcessInfo, str]] = {}
    for after, snapshot in pairwise(reversed(snapshots)):
        for process in snapshot.processes:
            if process.pid not in running:
                ended.setdefault(process.pid, (process, after.output))
    lost = []
    for process, output in ended.values():
        if lacking[kind := kinds.get(process.pid, process.kind)]:
            lacking[kind] -= 1
            if process.exit_code not in _INTENDED_EXITS:
                named = replace(process, is_connected=process.is_connected or kind in connected)
                lost.append(
                    LostProcess(process=named, was_the_last=not present[kind], output=output)
                )
    return lost


def is_complete(snapshots: Sequence[Snapshot], fault_s: float) -> bool:
    """Whether the last snapshot has each long-running process from before `fault_s`, or a
    replacement.
    """
    last = [replace(each, at_s=float("inf")) for each in snapshots[-1:]]
    return not find_lost([*snapshots, *last], fault_s)


def with_lost(verdict: Verdict, lost: Sequence[LostProcess]) -> Verdict:
    """Add lost processes to the verdict of `application-runs`.

    It fails if the last database client of a kind is lost. Other losses become warnings.
    """
    if verdict.holds is not VerdictStatus.PASSED:
        return verdict
    for each in lost:
        if each.was_the_last and each.process.is_connected:
            summary = f"a process that used the database has ended for good: {_name(each)}"
            lines = last_lines(each.output, "the output at that time ends with:")
            return replace(verdict, holds=VerdictStatus.FAILED, summary=summary, evidence=lines)
    warnings = (f"{WARNING}a process has ended for good: {_name(each)}" for each in lost[:_SHOWN])
    return replace(verdict, evidence=tuple(warnings))


def _expected(before: Sequence[Snapshot]) -> list[ProcessInfo]:
    """Return the processes that should survive: for each kind, the largest long-running set at one
    time.
    """
    first_s: dict[int, float] = {}
    latest: dict[int, ProcessInfo] = {}
    largest: dict[str, list[int]] = {}
    for snapshot in before:
        lasting: dict[str, list[int]] = {}
        for process in snapshot.processes:
            latest[process.pid] = process
            if snapshot.at_s - first_s.setdefault(process.pid, snapshot.at_s) >= LASTING_S:
                lasting.setdefault(process.kind, []).append(process.pid)
        largest |= {x: pids for x, pids in lasting.items() if len(pids) >= len(largest.get(x, ()))}
    return [latest[pid] for pid in sorted({pid for pids in largest.values() for pid in pids})]


def _name(lost: LostProcess) -> str:
    process = lost.process
    how = "" if process.exit_code is None else f", {describe_exit(process.exit_code)}"
    return f"`{process.command[:_SHOWN_CHARACTERS]}`, pid {process.pid}{how}"
