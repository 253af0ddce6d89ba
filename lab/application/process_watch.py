"""Lists the processes of an application at intervals, for `lab.checkers.lost_processes`."""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from dataclasses import replace

import psutil

from lab.application.exit_codes import ExitCodes
from lab.checkers.lost_processes import ProcessInfo, Snapshot
from lab.results.redaction import Redactor

_CONNECTION_LOOKS = 20
"""How many snapshots of each process list its TCP connections. Listing them is slow."""


class ProcessWatch:
    """Records snapshots of a process group's members, and of their descendants in other groups."""

    def __init__(
        self,
        group: int,
        ports: Container[int],
        redactor: Redactor,
        last_output: Callable[[], str] = str,
    ) -> None:
        """Watch the process group `group`, without its leader.

        `ports` are those of the application's endpoints. `last_output` returns its last output.
        """
        self._group, self._ports, self._redactor = group, ports, redactor
        self._snapshots: list[Snapshot] = []
        self._looks = Counter[int]()
        self._connected: set[int] = set()
        self._last_output = last_output
        self._exit_codes = ExitCodes()

    def take_snapshot(self) -> None:
        """Record which processes run now. Only one thread may call this at a time."""
        found = []
        for process in self._processes():
            with suppress(psutil.Error):  # it has just ended, or belongs to another user
                if command := " ".join(process.cmdline()).strip():  # a zombie has none
                    if process.pid not in self._looks and process.ppid() != os.getpid():
                        self._exit_codes.follow(process.pid)
                    command, connected = self._redactor.text(command), self._is_connected(process)
                    found.append(
                        ProcessInfo(pid=process.pid, command=command, is_connected=connected)
                    )
        before = {each.pid for last in self._snapshots[-1:] for each in last.processes}
        output = self._last_output() if before - {each.pid for each in found} else ""
        self._snapshots.append(Snapshot(at_s=time.monotonic(), processes=found, output=output))

    def snapshots(self, now_s: float) -> Sequence[Snapshot]:
        """Return the snapshots of the application's processes, timed on a clock that now shows
        `now_s`.
        """
        zero_s = time.monotonic() - now_s
        code_of = self._exit_codes.get
        return [
            replace(
                each,
                at_s=each.at_s - zero_s,
                processes=[replace(x, exit_code=code_of(x.pid)) for x in each.processes],
            )
            for each in list(self._snapshots)
        ]

    def _processes(self) -> list[psutil.Process]:
        children: dict[int, list[psutil.Process]] = {}
        members = {}
        for process in psutil.process_iter():
            with suppress(psutil.Error, ProcessLookupError):  # it has just ended
                children.setdefault(process.ppid(), []).append(process)
                if os.getpgid(process.pid) == self._group != process.pid:
                    members[process.pid] = process
        parents = list(members)
        while parents:
            new = [each for each in children.get(parents.pop(), ()) if each.pid not in members]
            members |= {each.pid: each for each in new}
            parents += (each.pid for each in new)
        return list(members.values())

    def _is_connected(self, process: psutil.Process) -> bool:
        self._looks[process.pid] += 1
        if process.pid not in self._connected and self._looks[process.pid] <= _CONNECTION_LOOKS:
            connections = process.net_connections("tcp")
            if any(each.raddr and each.raddr.port in self._ports for each in connections):
                self._connected.add(process.pid)
        return process.pid in self._connected
