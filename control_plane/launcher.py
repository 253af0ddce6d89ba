"""Brings dead processes of a local cluster back: compute nodes, endpoints, the AWS service.

(A cloud's instance manager, in small.)

Storage nodes it leaves alone: a volume with nodes missing serves on, and people should be able to
look at one. `boreal restart` starts those.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from subprocess import SubprocessError
from typing import Final, NoReturn

from boreal.errors import BorealError
from boreal.local import cluster
from boreal.local.aws import NAME as AWS
from boreal.local.process_record import any_record
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.names import ENDPOINTS
from boreal.observability import logs

LOOK_S = 1.0
"""Between two looks while all live: how soon a process is met that somebody else started. When one
that is known ends, the kernel tells."""
_MEET_S = 3.0
"""How soon another cluster is met that was started. What dies before then waits that long."""
DEAD_LOOK_S = 0.1
"""... while one does not."""
_ROTATE_S: Final = 5.0
_LOOK_ALWAYS: Final = 10
"""Every so-manieth look is taken though nothing seems to have changed."""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Backoff:
    """How long to wait before the next start of a process that keeps dying.

    The first start is at once; each further one waits twice as long, up to a cap. A life longer
    than `forgiven_after_s` makes it the first again.
    """

    first_s: float = 0.25
    cap_s: float = 5.0
    forgiven_after_s: float = 30.0

    def delay_s(self, short_lives: int) -> float:
        """The wait after so many short lives in a row."""
        if short_lives == 0:
            return 0.0
        return min(self.cap_s, self.first_s * 2.0 ** min(short_lives - 1, 16))


class ClusterNames:
    """The processes to be watched: what cluster.json says, read again whenever it has changed."""

    def __init__(self, cluster_dir: Path) -> None:
        self._cluster_dir = cluster_dir
        self._read: tuple[int, int] | None = None
        self._names: tuple[str, ...] = ()

    def __call__(self) -> tuple[str, ...]:
        """The names as of now; the last ones known if the file cannot be read."""
        try:
            found = (self._cluster_dir / "cluster.json").stat()
        except OSError:
            return self._names
        version = (found.st_ino, found.st_mtime_ns)  # it is replaced, never written into
        if version != self._read:
            self._read = version
            try:
                config = cluster.load(self._cluster_dir)
            except BorealError as error:
                _log.error("cannot read which processes there are", error=error.message)
            else:
                beside = () if config.fleet_dir else (ENDPOINTS, AWS)
                self._names = (*beside, *config.instance_names)
                _log.info("watching processes", names=self._names)
        return self._names


class _Ends:
    """Wakes who waits as soon as a watched process ends, whoever its parent is (pidfd_open(2))."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._descriptors: dict[int, int] = {}
        self._ended = asyncio.Event()

    def watch(self, pid: int) -> None:
        """Tell when it ends; again for one that is watched already does nothing."""
        if pid in self._descriptors:
            return
        try:
            descriptor = os.pidfd_open(pid)
        except ProcessLookupError:
            self._ended.set()
            return
        self._descriptors[pid] = descriptor
        self._loop.add_reader(descriptor, self._tell, pid)

    async def wait(self, most_s: float) -> bool:
        """Return when one has ended since the last call, or after `most_s`; whether one has."""
        with suppress(TimeoutError):
            async with asyncio.timeout(most_s):
                await self._ended.wait()
        ended = self._ended.is_set()
        self._ended.clear()
        return ended

    def close(self) -> None:
        """Watch nobody any more."""
        for pid in tuple(self._descriptors):
            self._forget(pid)

    def _tell(self, pid: int) -> None:
        self._forget(pid)
        self._ended.set()

    def _forget(self, pid: int) -> None:
        descriptor = self._descriptors.pop(pid)
        self._loop.remove_reader(descriptor)
        os.close(descriptor)


@dataclass(slots=True)
class _Watched:
    """One process as the launcher remembers it."""

    started_at: float
    short_lives: int = 0
    died_at: float | None = None
    starting: bool = False

    @property
    def lives(self) -> bool:
        """Whether it needs no look soon."""
        return self.died_at is None and not self.starting


async def launch_others(cluster_dir: Path, clock: Callable[[], float]) -> NoReturn:
    """Do for the other clusters of the same storage nodes what a `Launcher` does for the first, as
    they come and go, until cancelled. One at rest has nothing to be watched."""
    async with asyncio.TaskGroup() as tasks:
        watched: dict[Path, asyncio.Task[None]] = {}
        while True:
            there = {each for each in cluster.others(cluster_dir) if any_record(each)}
            for gone in watched.keys() - there:
                watched.pop(gone).cancel()
            for directory in there - watched.keys():
                launcher = Launcher(LocalProcesses(directory), ClusterNames(directory), clock)
                watched[directory] = tasks.create_task(launcher.run())
            await asyncio.sleep(_MEET_S)


async def rotate_logs(cluster_dir: Path) -> NoReturn:
    """Keep the logs of all clusters of these storage nodes bounded, until cancelled."""
    while True:
        await asyncio.to_thread(_rotate_logs, cluster_dir)
        await asyncio.sleep(_ROTATE_S)


def _rotate_logs(cluster_dir: Path) -> None:
    for directory in (cluster_dir, *cluster.others(cluster_dir)):
        try:
            LocalProcesses(directory).rotate_logs()
        except OSError as error:
            _log.warning("cannot rotate logs", directory=str(directory), error=str(error))


class Launcher:
    """Watches the named processes; starts those that died, by the command they had.

    One that was stopped on purpose is left alone: `LocalProcesses` tells the two apart, and its
    locks keep the launcher out of a stop or restart that is under way. Nobody waits for another's
    lock.
    """

    def __init__(
        self,
        processes: LocalProcesses,
        names: Callable[[], tuple[str, ...]],
        clock: Callable[[], float],
        backoff: Backoff | None = None,
    ) -> None:
        self._processes = processes
        self._names = names
        self._clock = clock
        self._backoff = backoff or Backoff()
        self._watched: dict[str, _Watched] = {}
        self.starts: Counter[str] = Counter()
        """How often each process was started again; only ever grows."""

    async def run(self) -> None:
        """Watch until cancelled."""
        ends = _Ends()
        try:
            async with asyncio.TaskGroup() as starts:
                seen = None
                for turn in count():
                    names = self._names()
                    now = names, self._processes.version
                    if now != seen or turn % _LOOK_ALWAYS == 0:
                        for name in names:
                            if self._is_due(name, ends):
                                starts.create_task(self._start(name), name=f"start {name}")
                    live = all(self._watched[name].lives for name in names)
                    ended = await ends.wait(LOOK_S if live else DEAD_LOOK_S)
                    seen = now if live and not ended else None
        finally:
            ends.close()

    def _is_due(self, name: str, ends: _Ends) -> bool:
        """Look at the process: whether it is dead and it is time to start it."""
        now = self._clock()
        # What died before we came to look has not died young, as far as anyone knows.
        watched = self._watched.setdefault(name, _Watched(now - self._backoff.forgiven_after_s))
        if watched.starting:
            return False
        found = self._processes.status(name)
        if found.pid is not None:
            ends.watch(found.pid)
        if found.state is not ProcessState.DEAD:
            watched.died_at = None
            return False
        if watched.died_at is None:
            watched.died_at = now
            young = now - watched.started_at < self._backoff.forgiven_after_s
            watched.short_lives = watched.short_lives + 1 if young else 0
        return now - watched.died_at >= self._backoff.delay_s(watched.short_lives)

    async def _start(self, name: str) -> None:
        watched = self._watched[name]
        watched.starting = True
        try:
            pid = await asyncio.to_thread(self._processes.revive, name)
        except (BorealError, OSError, SubprocessError) as error:
            _log.error("cannot start a process again", name=name, error=str(error))
            pid = None
        # A start that failed is a very short life.
        watched.started_at, watched.died_at, watched.starting = self._clock(), None, False
        if pid is not None:
            self.starts[name] += 1
            _log.info("started again", name=name, pid=pid, short_lives=watched.short_lives)
