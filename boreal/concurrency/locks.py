"""File locks between commands. The file holds the owner's pid, for error messages.

The kernel releases a lock when its holder ends for any reason.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from boreal.concurrency.waiting import wait_until

_UNNOTICED_S = 1.0


@contextmanager
def held(
    path: Path,
    *,
    within_s: float,
    otherwise: Callable[[str], Exception],
    tell: Callable[[str], None] = lambda _: None,
    shared: bool = False,
) -> Iterator[int]:
    """Hold the lock on a file and yield its descriptor; a child that inherits it holds it too.

    Raises `otherwise(holder's pid)` on a timeout, and calls `tell(holder's pid)` before a
    noticeable wait. A `shared` lock can have several holders.
    """
    mode = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
    try:
        file = _await(path, mode, min(within_s, _UNNOTICED_S))
    except TimeoutError:
        if within_s:
            tell(_holder(path))
        try:
            file = _await(path, mode, within_s)
        except TimeoutError:
            raise otherwise(_holder(path)) from None
    with file:
        _tell_pid(file.fileno())
        yield file.fileno()


def holder_pid(path: Path) -> int | None:
    """The pid of the process that holds a lock file now, or None.

    It does not try the lock, which would make others fail to get it.
    """
    import psutil  # few commands need it

    try:
        process = psutil.Process(int(path.read_text()))
        is_open = str(path.resolve()) in {each.path for each in process.open_files()}
    except OSError, ValueError, psutil.Error:
        return None
    return process.pid if is_open else None


def _await(path: Path, mode: int, within_s: float) -> IO[bytes]:
    return wait_until(lambda: _try(path, mode), timeout_s=within_s, otherwise=TimeoutError)


def _try(path: Path, mode: int) -> IO[bytes] | None:
    path.parent.mkdir(parents=True, exist_ok=True)
    file = path.open("ab", buffering=0)
    try:
        fcntl.flock(file.fileno(), mode | fcntl.LOCK_NB)
    except BlockingIOError:
        file.close()
        return None
    if _is(file.fileno(), path):
        return file
    file.close()  # the cluster was deleted meanwhile, with its locks
    return None


def _is(descriptor: int, path: Path) -> bool:
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False


def _holder(path: Path) -> str:
    with suppress(OSError):
        return path.read_text().strip() or "unknown"
    return "unknown"


def _tell_pid(descriptor: int) -> None:
    os.truncate(descriptor, 0)
    with suppress(OSError):  # a full disk must not prevent stopping the cluster
        os.write(descriptor, str(os.getpid()).encode())
