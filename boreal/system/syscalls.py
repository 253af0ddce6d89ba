"""System calls that `os` lacks in a Python built against an old glibc, such as conda-forge's."""

from __future__ import annotations

import ctypes
import os
import signal
from functools import partial
from typing import Final

from boreal.errors import BadUsage

_SYS_PIDFD_OPEN: Final = 434
"""The number of the pidfd_open system call, the same on every architecture. glibc has a wrapper
only from 2.36.
"""
_MFD_CLOEXEC: Final = 1
_PR_SET_PDEATHSIG: Final = 1
_libc = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Open a descriptor that becomes readable when the process ends. Raises ProcessLookupError or
    another OSError.
    """
    return _descriptor(_libc.syscall(*map(ctypes.c_long, (_SYS_PIDFD_OPEN, pid, 0))))


def memfd_create(name: str, *, inheritable: bool = False) -> int:
    """Create a file that exists only in memory, and return its descriptor. Raises OSError."""
    return _descriptor(_libc.memfd_create(name.encode(), 0 if inheritable else _MFD_CLOEXEC))


def terminate_with_parent() -> None:
    """Have the kernel send SIGTERM to this process when its parent ends, also after an exec."""
    _libc.prctl(*map(ctypes.c_ulong, (_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)))


def check_kernel() -> None:
    """Raise BadUsage unless the kernel has these system calls, the newest that Boreal needs.

    They are tried, because a version number says nothing about backports, emulators or seccomp.
    """
    calls = {
        "pidfd_open": partial(pidfd_open, os.getpid()),
        "memfd_create": partial(memfd_create, "check"),
    }
    for name, call in calls.items():
        try:
            os.close(call())
        except OSError as error:
            raise BadUsage(
                f"the system call {name} fails on this kernel, {os.uname().release}: "
                f"{error.strerror}. Boreal needs Linux 5.3 or later, and in a container a seccomp "
                "profile that allows this call"
            ) from None


def _descriptor(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
