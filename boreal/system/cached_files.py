"""Files that can be made again from their source: engine trees, downloads and copied libraries.

That such a file exists proves nothing: a power cut can leave it empty or full of zeros. So it is
compared with its source before use. A directory that has passed gets a stamp, and is compared again
only once the metadata of one of its files has changed.

Several processes may write the same content at once. Files are replaced, never changed in place,
because a server may be running from them.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from boreal.system.files import make_public_directory

_STAMP = ".verified"


def needs_check(directory: Path) -> bool:
    """Whether a cached directory must be verified: it is missing, or has changed since
    `mark_checked`.

    False for a read-only directory, as in a container's image: it could not be repaired.
    """
    try:
        if directory.exists() and not os.access(directory, os.W_OK):
            return False
        return (directory / _STAMP).read_bytes() != _fingerprint(directory)
    except OSError:
        return True


def mark_checked(directory: Path) -> None:
    """Stamp a cached directory as verified and durable, so that `needs_check` is false until its
    files change.
    """
    with suppress(OSError):  # a full disk, or another writer: the next use checks it again
        ensure_file(directory / _STAMP, _fingerprint(directory))


def ensure_file(path: Path, content: bytes, *, executable: bool = False) -> None:
    """Give `path` this content, readable by all, unless it has it. Raises OSError."""
    mode = 0o755 if executable else 0o644
    with suppress(OSError):  # missing or unreadable
        found = path.lstat().st_mode
        if stat.S_ISREG(found) and found & mode == mode and path.read_bytes() == content:
            return
    with _replacement(path) as draft, draft.open("xb") as file:
        file.write(content)
        file.flush()
        os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())


def ensure_link(path: Path, target: Path) -> None:
    """Make `path` a symbolic link to `target`, unless it is one. Raises OSError."""
    with suppress(OSError):  # it exists, or its directory does not
        path.symlink_to(target)
        return
    with suppress(OSError):  # it is not a link
        if path.readlink() == target:
            return
    with _replacement(path) as draft:
        draft.symlink_to(target)


def ensure_copy(path: Path, source: Path, *, keep_links: bool = False) -> None:
    """Make `path` a copy of a file or a directory, readable by all, unless it is one. Raises
    OSError.
    """
    if not source.is_dir():
        ensure_file(path, source.read_bytes(), executable=os.access(source, os.X_OK))
        return
    make_public_directory(path)
    for child in source.iterdir():
        if keep_links and child.is_symlink():
            ensure_link(path / child.name, child.readlink())
        else:
            ensure_copy(path / child.name, child, keep_links=keep_links)


@contextmanager
def _replacement(path: Path) -> Iterator[Path]:
    """Yield an unused name, and then rename that file to `path`."""
    make_public_directory(path.parent)
    draft = path.with_name(f".{path.name}.{os.urandom(4).hex()}")
    try:
        yield draft
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)


def _fingerprint(directory: Path) -> bytes:
    return hashlib.sha256(repr(sorted(_metadata(str(directory)))).encode()).digest()


def _metadata(directory: str) -> Iterator[tuple[str, int, int]]:
    """The name, size and change time of each file below the directory."""
    with os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from _metadata(entry.path)
            elif entry.name != _STAMP:
                status = entry.stat(follow_symlinks=False)
                yield entry.name, status.st_size, status.st_ctime_ns
