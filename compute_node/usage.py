"""The CPU time and the memory of an instance: its agent, its server and the server's children.

A process's CPU clock takes under a microsecond to read, a file in /proc about thirty times that. So
memory is read only for processes that have run since, and by default only every ten seconds.
"""

from __future__ import annotations

import os
import resource
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from boreal.model.instance_size import Size, size_or_machine
from compute_node.config import ComputeConfig
from compute_node.server_process import read_proc

_MEMORY_EVERY_S: Final = 9.5
_IDLE_MEMORY_EVERY_S: Final = 29.5
"""The interval at which an idle process's memory is read again.

Even an idle one loses the shared memory that a serverless instance returns.
"""
_PAGE_BYTES: Final = resource.getpagesize()
_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
_SAMPLED, _SAMPLED_USER, _EXACT = range(3)
"""The kinds of a process's CPU clock: CPUCLOCK_PROF, _VIRT and _SCHED in Linux."""


class Memory(NamedTuple):
    """A process's memory, in bytes."""

    virtual: int = 0
    resident: int = 0
    shared: int = 0
    """The part of `resident` that is shared memory or mapped files."""


class Process(NamedTuple):
    """The CPU time and memory of one process of an instance. It is a tuple, as there may be
    thousands.
    """

    pid: int
    cpu_s: float = 0.0
    user_s: float = 0.0
    memory: Memory = Memory()
    memory_at: float = -_MEMORY_EVERY_S
    """When `memory` was read, on the monotonic clock."""
    has_run: bool = True
    """Whether the process has used CPU time since `memory` was read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """One reading of an instance's CPU time and memory, with their limits."""

    cpu_s: float
    """The CPU time since the agent started, including processes that have exited. It never
    decreases.
    """
    user_s: float
    """The part of `cpu_s` in user mode."""
    memory_bytes: int
    """The private memory of all processes, and the most shared memory that one has touched."""
    cpus: float
    """The number of CPUs of the instance's size, or else of its container or machine.

    `memory_limit_bytes` has the same source.
    """
    memory_limit_bytes: int
    processes: tuple[Process, ...]
    """The agent, then the server if it runs, then the server's children."""


class UsageMeter:
    """Measures one instance's CPU time and memory for the life of its agent. Thread-safe."""

    def __init__(self, config: ComputeConfig, server_pid: Callable[[], int]) -> None:
        """Measure this process and the server whose pid `server_pid` returns, or 0 while none
        runs.
        """
        self._directory = config.data_dir
        self._server_pid = server_pid
        self._lock = threading.Lock()
        self._known: dict[int, Process] = {}
        self._size: tuple[float, Size] | None = None
        self._server = 0
        self._earlier_s = self._present_s = (0.0, 0.0)
        """The (CPU, user) seconds of all earlier servers, and those of the present one."""

    def read(self, *, memory_age_s: float = _MEMORY_EVERY_S) -> Usage:
        """Measure the instance's CPU time and memory. It blocks, so call it in a thread."""
        with self._lock:
            now = time.monotonic()
            agent = self._measure(os.getpid(), now, memory_age_s)
            processes = (agent, *self._measure_server(now, memory_age_s))
            self._known = {each.pid: each for each in processes}
            size = self._current_size(now)
            private = sum(each.memory.resident - each.memory.shared for each in processes)
            return Usage(
                cpu_s=agent.cpu_s + self._earlier_s[0] + self._present_s[0],
                user_s=agent.user_s + self._earlier_s[1] + self._present_s[1],
                memory_bytes=private + max(each.memory.shared for each in processes),
                cpus=size.cpus,
                memory_limit_bytes=size.memory_mib << 20,
                processes=processes,
            )

    def _current_size(self, now: float) -> Size:
        if self._size is None or now - self._size[0] >= _MEMORY_EVERY_S:
            self._size = now, size_or_machine(self._directory)
        return self._size[1]

    def _measure_server(self, now: float, memory_age_s: float) -> list[Process]:
        pid = self._server_pid()
        if not pid:
            return []
        if pid != self._server:
            (cpu_s, user_s), (more_s, more_user_s) = self._earlier_s, self._present_s
            self._earlier_s, self._present_s = (cpu_s + more_s, user_s + more_user_s), (0.0, 0.0)
            self._server = pid
        try:
            # In this order, a child that exits meanwhile is counted late rather than twice.
            cpu_s, user_s = _reaped_children_s(pid)
            pids = (pid, *_children(pid))
        except OSError, psutil.Error:  # it has exited
            return []
        found = []
        for each in pids:
            with suppress(OSError):
                found.append(self._measure(each, now, memory_age_s))
        self._present_s = (
            max(self._present_s[0], cpu_s + sum(each.cpu_s for each in found)),
            max(self._present_s[1], user_s + sum(each.user_s for each in found)),
        )
        return found

    def _measure(self, pid: int, now: float, memory_age_s: float) -> Process:
        """Read a process's CPU time, and its memory if that is due. Raises OSError if it has
        exited.
        """
        process = self._known.get(pid) or Process(pid)
        cpu_s = _clock_s(pid, _EXACT)
        if cpu_s != process.cpu_s:
            # The kernel splits the exact time in the same way, by the ticks that it has sampled.
            user_s, sampled_s = _clock_s(pid, _SAMPLED_USER), _clock_s(pid, _SAMPLED)
            user_s = cpu_s * user_s / sampled_s if sampled_s else cpu_s
            process = Process(pid, cpu_s, user_s, process.memory, process.memory_at)
        if now - process.memory_at >= (memory_age_s if process.has_run else _IDLE_MEMORY_EVERY_S):
            pages = read_proc(f"{pid}/statm").split()[:3]
            memory = Memory(*(int(each) * _PAGE_BYTES for each in pages))
            process = process._replace(memory=memory, memory_at=now, has_run=False)
        return process


def _clock_s(pid: int, kind: int) -> float:
    """Read a process's CPU clock. Its id is made as by clock_getcpuclockid(3), which Python
    lacks.
    """
    return time.clock_gettime(~pid << 3 | kind)


def _reaped_children_s(pid: int) -> tuple[float, float]:
    """Return the CPU and user time of a process's reaped children (cutime, cstime in
    proc_pid_stat(5)).
    """
    user, system = map(int, read_proc(f"{pid}/stat").rpartition(b")")[2].split()[13:15])
    return (user + system) / _TICKS_PER_S, user / _TICKS_PER_S


def _children(pid: int) -> list[int]:
    if Path("/proc/thread-self/children").exists():
        return [int(each) for each in read_proc(f"{pid}/task/{pid}/children").split()]
    return [each.pid for each in psutil.Process(pid).children()]  # it reads all of /proc
