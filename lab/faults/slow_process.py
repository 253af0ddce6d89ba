"""The fault `slow-process`: SIGSTOP and SIGCONT in turns."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

import psutil

from boreal.local import process_tree
from boreal.local.processes import LocalProcesses
from lab.spec.faults_spec import Action


def hold(
    processes: LocalProcesses, names: Sequence[str], action: Action, over: threading.Event
) -> None:
    """Slow the processes and their children for the action's duration, or until `over`."""
    alternate(lambda: list(_members(processes, names)), action, over)


def alternate(
    list_members: Callable[[], list[psutil.Process]], action: Action, over: threading.Event
) -> None:
    """Stop and resume processes in turns, for the action's duration or until `over` is set.

    `list_members` returns the processes anew for each turn.
    """
    end_s = time.monotonic() + action.for_s
    members = list_members()
    while (began_s := time.monotonic()) < end_s and not over.is_set():
        stopped = members
        try:
            for process in stopped:
                process_tree.send(process, signal.SIGSTOP)
            # Listed while they are stopped, because that can take longer than they may run.
            members = list_members()
            over.wait(began_s + action.stopped_s - time.monotonic())
        finally:
            for process in stopped:
                process_tree.send(process, signal.SIGCONT)
        over.wait(action.running_s)


def _members(processes: LocalProcesses, names: Sequence[str]) -> Iterator[psutil.Process]:
    for name in names:
        if pid := processes.status(name).pid:
            with suppress(psutil.NoSuchProcess):
                yield from process_tree.tree(psutil.Process(pid))
