"""Faults that signal one part of an instance: its agent, its database server or one backend."""

from __future__ import annotations

import signal
from collections.abc import Callable
from pathlib import Path
from random import Random

import psutil

from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage
from boreal.local import process_tree
from boreal.local.processes import LocalProcesses
from lab.spec.faults_spec import FaultKind

_START_TIMEOUT_S = 10.0
"""How long a fault waits for the server in an instance that is restarting."""


def inject(kind: FaultKind, data_dir: Path, name: str, seed: int = 0) -> None:
    """Apply one of INSTANCE_FAULTS to an instance. Raises BadUsage if that part is not running.

    `LocalProcesses.resume` undoes a freeze.
    """
    inject_into(kind, data_dir / name, lambda: LocalProcesses(data_dir).status(name).pid, seed)


def inject_into(
    kind: FaultKind, directory: Path, agent_pid: Callable[[], int | None], seed: int
) -> None:
    """Apply one of INSTANCE_FAULTS to the instance in `directory`, whose agent's pid is
    `agent_pid()`.
    """
    name = directory.name
    if kind in (FaultKind.KILL_AGENT, FaultKind.FREEZE_AGENT):
        number = signal.SIGKILL if kind is FaultKind.KILL_AGENT else signal.SIGSTOP
        process_tree.send(_agent(name, agent_pid()), number)
        return
    server, *children = wait_until(
        lambda: postgres_processes(directory.parent, name) or _mysqld(name, agent_pid()),
        timeout_s=_START_TIMEOUT_S,
        otherwise=lambda: BadUsage(f"no database server is running in {name}"),
    )
    if kind is FaultKind.FREEZE_SERVER:
        process_tree.freeze(server)
    elif kind is FaultKind.KILL_SERVER or not children:  # MySQL's backends are threads
        process_tree.send(server, signal.SIGKILL)
    else:
        process_tree.send(Random(seed).choice(children), signal.SIGKILL)  # noqa: S311


def postgres_processes(data_dir: Path, name: str) -> list[psutil.Process]:
    """The instance's postmaster, then its children; empty until it has started a child."""
    pgdata = data_dir / name / "pgdata"
    try:
        postmaster = psutil.Process(int((pgdata / "postmaster.pid").read_text().split()[0]))
        # The file may be stale, and its pid reused.
        is_ours = postmaster.name() == "postgres" and str(pgdata) in postmaster.cmdline()
        children = postmaster.children() if is_ours else []
    except FileNotFoundError, IndexError, psutil.Error:
        return []
    return [postmaster, *children] if children else []


def _mysqld(name: str, agent_pid: int | None) -> list[psutil.Process]:
    try:
        return [each for each in _agent(name, agent_pid).children() if each.name() == "mysqld"]
    except BadUsage, psutil.Error:  # the instance is restarting
        return []


def _agent(name: str, pid: int | None) -> psutil.Process:
    try:
        if pid is not None:
            return psutil.Process(pid)
    except psutil.NoSuchProcess as error:
        raise BadUsage(f"{name} has just exited") from error
    raise BadUsage(f"{name} is not running")
