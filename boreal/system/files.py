"""Files: atomic replacement of small ones, private directories, and the limit on open files."""

from __future__ import annotations

import glob
import os
import resource
import stat
from contextlib import suppress
from pathlib import Path

PRIVATE = 0o600
"""The mode of a file that only its owner may read and write, such as one with a password."""
OPEN_FILES = 65_536
"""The soft limit on open files that Boreal asks for. It suffices for the highest quota of clusters
(docs/limits.md) and the endpoints' connections.
"""


def write_atomic(path: Path, content: str | bytes, *, mode: int = PRIVATE) -> None:
    """Replace `path` by `content`, durably: a crash leaves the old file or the new one."""
    draft = path.with_name(f".{path.name}.{os.urandom(4).hex()}")
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        with os.fdopen(descriptor, "w" if isinstance(content, str) else "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        draft.rename(path)
    except BaseException:
        draft.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


def remove_with_drafts(path: Path) -> None:
    """Remove `path` if it exists, and the temporary files of a `write_atomic` that was killed."""
    for draft in path.parent.glob(f".{glob.escape(path.name)}.{'[0-9a-f]' * 8}"):
        draft.unlink(missing_ok=True)
    path.unlink(missing_ok=True)


def make_directory(directory: Path, mode: int | None = None) -> None:
    """Make a directory and its parents unless they exist, durably; `mode` overrides the umask.

    A synced file is lost in a power cut if the name of its directory is.
    """
    if directory.is_dir():
        return
    make_directory(directory.parent)
    directory.mkdir(mode or 0o777, exist_ok=True)
    if mode:
        directory.chmod(mode)
    with suppress(PermissionError):  # a parent that may be written but not read
        sync_directory(directory.parent)


def make_public_directory(directory: Path) -> None:
    """Make a directory and its missing parents so that every account can enter them, whatever the
    umask.

    Under root the database servers have an account of their own, which must reach its files.
    """
    if not directory.is_dir():
        make_public_directory(directory.parent)
        make_directory(directory, 0o755)


def make_private_directory(directory: Path) -> bool:
    """Make a directory, or close an existing one, so that other accounts reach nothing below it.

    Its group keeps its access only if that is not this process's own, because then somebody has
    chosen it. Returns False if the directory stays open because it is not this process's to
    change: another account owns it, as with a container's volume, or it is sticky, as /tmp is.
    """
    make_directory(directory, stat.S_IRWXU)
    status = directory.stat()
    strangers = stat.S_IRWXO | (stat.S_IRWXG if status.st_gid == os.getegid() else 0)
    if not status.st_mode & strangers:
        return True
    if status.st_mode & stat.S_ISVTX or os.geteuid() not in {0, status.st_uid}:
        return False
    try:
        directory.chmod(stat.S_IMODE(status.st_mode) & ~strangers)
    except PermissionError:  # a file system without modes
        return False
    return True


def sync_file(path: Path) -> None:
    """Make the content of a file durable, whoever wrote it."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


def sync_directory(directory: Path) -> None:
    """Make names that were made, changed or removed in a directory durable."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def allow_open_files() -> None:
    """Raise the soft limit on open files of this process and its children, as far as the hard limit
    allows.

    Each cluster keeps files open in the fleet's processes, and the usual soft limit is 1,024.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
