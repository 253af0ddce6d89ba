"""A run's temporary directory, and the clean-up of processes left in it."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil

from boreal.errors import BadUsage, ProcessFailed
from boreal.local import process_tree

_IN_MEMORY = ("tmpfs", "ramfs")
_TIMEOUT_S = 10.0
_RESERVE_BYTES = 5 * 2**30


def filesystem(path: Path) -> str:
    """The type of the filesystem that holds `path`."""
    mounts = {Path(part.mountpoint): part.fstype for part in psutil.disk_partitions(all=True)}
    path = path.resolve()
    for parent in (path, *path.parents):
        if parent in mounts:
            return mounts[parent]
    return "unknown"


def require_disk(path: Path) -> None:
    """Raise BadUsage if `path` is in memory, where a free fsync would make the figures
    meaningless.
    """
    found = filesystem(path)
    if found in _IN_MEMORY:
        raise BadUsage(f"{path} is a {found}, where fsync is free. Use --dir with a real disk")


def require_space(path: Path, needed_bytes: int, reserve_bytes: int = _RESERVE_BYTES) -> None:
    """Raise ProcessFailed unless the disk has room for `needed_bytes` besides the reserve."""
    free_bytes = shutil.disk_usage(path).free
    if free_bytes < needed_bytes + reserve_bytes:
        raise ProcessFailed(
            f"the disk of {path} has {free_bytes / 2**30:.1f} GiB free, and the benchmark needs "
            f"{(needed_bytes + reserve_bytes) / 2**30:.1f} to go on. Use a smaller scale, or --dir"
        )


def stored_bytes(directory: Path) -> int:
    """The disk space that a running server's files take."""
    found = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):  # deleted meanwhile
                found += 512 * Path(parent, name).lstat().st_blocks
    return found


@contextlib.contextmanager
def make_workspace(parent: Path) -> Iterator[Path]:
    """A temporary directory; afterwards it is deleted, and processes running in it are killed."""
    workspace = Path(tempfile.mkdtemp(prefix="boreal-bench-", dir=parent.resolve()))
    workspace.chmod(0o711)  # PostgreSQL's account must traverse it
    try:
        yield workspace
    finally:
        _end_processes_in(workspace)
        shutil.rmtree(workspace)


def _end_processes_in(directory: Path) -> None:
    # The systems are stopped by now, but an interrupted initdb leaves its children running.
    left = [process for process in psutil.process_iter() if _works_in(process, directory)]
    for number in (signal.SIGTERM, signal.SIGKILL):
        for process in left:
            process_tree.send(process, number)
        _, left = psutil.wait_procs(left, timeout=_TIMEOUT_S)


def _works_in(process: psutil.Process, directory: Path) -> bool:
    try:
        return Path(process.cwd()).is_relative_to(directory)
    except psutil.Error, FileNotFoundError:
        return False
