"""A database server as a child process: its exit, freezes, and orphans of earlier incarnations."""

from __future__ import annotations

import asyncio
import os
import subprocess
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil

from boreal.concurrency.waiting import until_beat_s
from boreal.errors import ProcessFailed
from boreal.observability import logs
from boreal.system.syscalls import pidfd_open

_CHECK_S = 1.0
_FROZEN_CHECKS = 5
"""The number of consecutive checks in the stopped state after which a process counts as frozen.

A debugger may cause fewer.
"""
_WARN_EVERY_CHECKS = 10
_GONE_WITHIN_S = 10.0
_POLL_S = 0.01
_DELETED = " (deleted)"
"""The suffix of a /proc link whose target was removed (proc(5))."""

_log = logs.Log()


class ServerProcess:
    """A running child process in a session of its own."""

    def __init__(
        self,
        command: Sequence[str],
        *,
        env: Mapping[str, str],
        cwd: Path,
        on_exit: Callable[[], None] = lambda: None,
        **options: Any,
    ) -> None:
        """Start `command`. `on_exit` is called when it has ended, before `exited` returns."""
        self._call_on_exit = on_exit
        # Not through the event loop: uvloop cannot start a child as another account.
        self._process: subprocess.Popen[bytes] = subprocess.Popen(
            command,
            env=env,
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
            **options,
        )
        self.pid = self._process.pid
        self._exited = asyncio.Event()
        descriptor = pidfd_open(self.pid)
        asyncio.get_running_loop().add_reader(descriptor, self._on_exit, descriptor)

    def _on_exit(self, descriptor: int) -> None:
        asyncio.get_running_loop().remove_reader(descriptor)
        os.close(descriptor)
        self._process.wait()  # reap it: a zombie's lock files still count as held
        self._call_on_exit()
        self._exited.set()

    @property
    def has_exited(self) -> bool:
        """Whether the process has ended and was reaped."""
        return self._exited.is_set()

    async def exited(self) -> int:
        """Wait for the process to end, and return its exit code."""
        await self._exited.wait()
        return self._process.wait()

    def send_signal(self, number: int) -> None:
        """Send a signal to the process, unless it has ended."""
        self._process.send_signal(number)


async def done_or_frozen(
    task: asyncio.Task[Any], pids: Collection[int], *, look_s: float = _CHECK_S, warn: bool = True
) -> None:
    """Return once `task` is done. Raises ProcessFailed if one of `pids` freezes meanwhile."""
    frozen = checks = 0
    while not (await asyncio.wait({task}, timeout=until_beat_s(look_s)))[0]:
        checks += 1
        frozen = frozen + 1 if any(map(is_stopped, pids)) else 0
        if frozen == _FROZEN_CHECKS:
            raise ProcessFailed("the database server is frozen")
        if warn and checks % _WARN_EVERY_CHECKS == 0:
            _log.warning("the database server is slow to respond", seconds=round(checks * look_s))


def read_proc(name: str) -> bytes:
    """Read a file of /proc, with a third of the system calls of `Path.read_bytes`. Raises
    OSError.
    """
    descriptor = os.open(f"/proc/{name}", os.O_RDONLY)
    try:
        return b"".join(iter(lambda: os.read(descriptor, 1 << 16), b""))
    finally:
        os.close(descriptor)


def is_stopped(pid: int) -> bool:
    """Whether a signal has stopped the process. Much cheaper than asking psutil."""
    try:
        return read_proc(f"{pid}/stat").rpartition(b")")[2].startswith(b" T")
    except FileNotFoundError, ProcessLookupError:
        return False


async def kill_processes_in(directory: Path, program: str) -> None:
    """Kill every process of `program` whose working directory is `directory`.

    On return, none of them can write or answer a client. Raises ProcessFailed if one survives.
    """
    deadline = time.monotonic() + _GONE_WITHIN_S
    while orphans := await asyncio.to_thread(_running_in, directory, program):
        if time.monotonic() > deadline:
            raise ProcessFailed(f"orphaned {program} processes in {directory} do not exit")
        _log.info("killing orphaned processes", program=program, pids=[p.pid for p in orphans])
        for process in orphans:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        # Poll instead of waiting for each: a zombie that is not reaped would never disappear.
        await asyncio.sleep(_POLL_S)


def _running_in(directory: Path, program: str) -> list[psutil.Process]:
    found = []
    home = str(directory.resolve())
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            where = str((entry / "cwd").readlink()).removesuffix(_DELETED)
            if where != home or (entry / "exe").readlink().name.removesuffix(_DELETED) != program:
                continue
            process = psutil.Process(int(entry.name))
        except OSError, psutil.NoSuchProcess:  # it has exited, or belongs to another user
            continue
        found.append(process)
    return found
