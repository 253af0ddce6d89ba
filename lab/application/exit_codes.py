"""Learns the exit codes of an application's processes, which are not the lab's children.

Linux tells an exit code only to the parent and to a tracer. So each process gets a tracer that
asks for no events, and only passes the signals of its main thread on.
"""

from __future__ import annotations

import ctypes
import os
import signal
import threading
from contextlib import suppress

_CONT, _SEIZE, _LISTEN = 7, 0x4206, 0x4208  # ptrace(2)
_EVENT_STOP = 128
_WAIT_ALL = 0x40000000
_libc = ctypes.CDLL(None)


class ExitCodes:
    """The exit codes of the followed processes that have ended."""

    def __init__(self) -> None:
        self._codes: dict[int, int] = {}

    def follow(self, pid: int) -> None:
        """Begin to wait for the end of a process. It must not be a child of this one."""
        threading.Thread(target=self._trace, args=(pid,), daemon=True).start()

    def get(self, pid: int) -> int | None:
        """Return an exit code as `Popen.returncode` has it.

        It is None while the process runs, and if the kernel did not allow tracing it.
        """
        return self._codes.get(pid)

    def _trace(self, pid: int) -> None:
        if not _ptrace(_SEIZE, pid):
            return
        with suppress(ChildProcessError):  # another of its threads has called exec
            while os.WIFSTOPPED(status := os.waitpid(pid, _WAIT_ALL)[1]):
                if status >> 16 != _EVENT_STOP:
                    _ptrace(_CONT, pid, os.WSTOPSIG(status))
                else:  # SIGTRAP stands for the end of a stop
                    _ptrace(_CONT if os.WSTOPSIG(status) == signal.SIGTRAP else _LISTEN, pid)
            self._codes[pid] = os.waitstatus_to_exitcode(status)


def _ptrace(request: int, pid: int, data: int = 0) -> bool:
    return bool(_libc.ptrace(*map(ctypes.c_long, (request, pid, 0, data))) == 0)
