"""Restarts local processes that died: instances, endpoints, replicator, warehouse, AWS API.

Storage nodes are left dead: the volume serves without them, and users should be able to study
that. `boreal restart` starts them.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import SubprocessError
from typing import Final, NoReturn

from boreal.concurrency.tasks import Backoff, TaskGroup
from boreal.concurrency.waiting import until_beat_s
from boreal.errors import BorealError
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.observability import logs
from boreal.system.environment import store_variables_of
from boreal.system.syscalls import pidfd_open

_POLL_S: Final = 1.0
"""The interval at which to look for processes that a command has started. The kernel reports the
end of a known one.
"""
_DEAD_POLL_S: Final = 0.1
_FIRST_DELAY_S: Final = 0.25
_LONGEST_DELAY_S: Final = 5.0
_SHORT_RUN_S: Final = 30.0
"""A process that dies this soon after its restart is started again only after a growing delay."""

_log = logs.Log()


@dataclass(slots=True)
class _Process:
    directory: Path
    name: str
    started_at: float = float("-inf")
    backoff: Backoff = field(default_factory=lambda: Backoff(_FIRST_DELAY_S, _LONGEST_DELAY_S))
    restart_at: float | None = None
    """When the dead process is to be started again; None unless it is known to be dead."""
    starting: bool = False
    store: dict[str, str] = field(default_factory=dict, repr=False)
    """The process's object store environment variables, which may differ from the control
    plane's.
    """

    def next_delay_s(self, died_at: float) -> float:
        """Record a death, and return the delay before the restart: none after a long run."""
        if died_at - self.started_at >= _SHORT_RUN_S:
            self.backoff.reset()
            return 0.0
        delay_s = self.backoff.delay_s
        self.backoff.increase()
        return delay_s


class Supervisor:
    """Restarts a process that died, with its former command. A stopped process stays stopped."""

    def __init__(self) -> None:
        self._watched: dict[Path, dict[str, _Process]] = {}
        self._pidfds: dict[tuple[Path, str], int] = {}
        self._news = asyncio.Event()
        self.restarts: Counter[tuple[Path, str]] = Counter()

    def watch(self, directory: Path, names: Collection[str]) -> None:
        """Supervise exactly these processes of the cluster in `directory`."""
        before = self._watched.pop(directory, {})
        if names:
            self._watched[directory] = {n: before.get(n) or _Process(directory, n) for n in names}
        if before.keys() != set(names):
            self._news.set()

    async def run(self) -> NoReturn:
        """Restart the watched processes when they die, until cancelled."""
        try:
            async with TaskGroup() as starts:
                while True:
                    self._news.clear()
                    watched = [each for group in self._watched.values() for each in group.values()]
                    for process in filter(self._is_due, watched):
                        process.starting = True
                        starts.create_task(self._restart(process))
                    dead = any(each.restart_at is not None for each in watched)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(_DEAD_POLL_S if dead else until_beat_s(_POLL_S)):
                            await self._news.wait()
        finally:
            for key in list(self._pidfds):
                self._close_pidfd(key)

    def _is_due(self, process: _Process) -> bool:
        """Whether the process is dead and its restart delay has passed."""
        key = process.directory, process.name
        if process.starting or key in self._pidfds:
            return False
        found = LocalProcesses(process.directory).status(process.name)
        if found.pid is not None:
            self._open_pidfd(key, found.pid)
            process.store = store_variables_of(found.pid) or process.store
        if found.state is not ProcessState.DEAD:
            process.restart_at = None
            return False
        now = time.monotonic()
        if process.restart_at is None:
            process.restart_at = now + process.next_delay_s(now)
        return now >= process.restart_at

    async def _restart(self, process: _Process) -> None:
        try:
            revive = LocalProcesses(process.directory).revive
            pid = await asyncio.to_thread(revive, process.name, process.store)
        except (BorealError, OSError, SubprocessError) as error:
            _log.error("cannot restart a process", name=process.name, error=str(error))
            pid = None
        process.started_at, process.restart_at, process.starting = time.monotonic(), None, False
        if pid is not None:
            self.restarts[process.directory, process.name] += 1
            _log.info("started again", name=process.name, pid=pid)
        self._news.set()

    def _open_pidfd(self, key: tuple[Path, str], pid: int) -> None:
        """Watch for the end of a process with a pidfd, which works whichever process is its
        parent.
        """
        try:
            self._pidfds[key] = pidfd_open(pid)
        except ProcessLookupError:
            self._news.set()
        else:
            asyncio.get_running_loop().add_reader(self._pidfds[key], self._close_pidfd, key)

    def _close_pidfd(self, key: tuple[Path, str]) -> None:
        descriptor = self._pidfds.pop(key)
        asyncio.get_running_loop().remove_reader(descriptor)
        os.close(descriptor)
        self._news.set()
