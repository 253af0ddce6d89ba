"""The log files of a local cluster's processes: rotation, and reading across it.

A process and its children, PostgreSQL among them, append to a descriptor that cannot be replaced
from outside. So NAME.log is copied to NAME.log.1 and truncated, like logrotate's `copytruncate`.
A line that is written between the last read of the copy and the truncation is lost.

An *offset* counts every byte that the process has ever logged, so it stays valid across rotations.
NAME.log.offset holds the offset at which NAME.log begins.
"""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from boreal.system.files import write_atomic

ROTATE_AT_BYTES: Final = 10 << 20
ROTATED_FILES: Final = 2
_COPY_AT_MOST: Final = 4
"""The most of a log that a rotation copies, as a multiple of the size limit. Of a larger file, only
the end is kept.
"""
_PORTION_BYTES: Final = 1 << 20


def rotate(path: Path, limit_bytes: int = ROTATE_AT_BYTES) -> bool:
    """Rotate the log if it has reached the limit; return whether it was rotated.

    A log that is being read, or rotated by another process, is left for the next call. Raises
    OSError.
    """
    try:
        if path.stat().st_size < limit_bytes:
            return False
        log = path.open("r+b", buffering=0)
    except FileNotFoundError:
        return False
    with log:
        try:
            fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        size = os.fstat(log.fileno()).st_size
        if size < limit_bytes:
            return False
        skipped = log.seek(max(0, size - _COPY_AT_MOST * limit_bytes))
        draft = _beside(path, "new")
        try:
            draft.touch(0o600)
            with draft.open("wb") as copy:
                shutil.copyfileobj(log, copy)
                copy.flush()
                rest = log.read()
                log.truncate(0)  # straight after the read: what comes in between is lost
                copy.write(rest)
            write_atomic(_beside(path, "offset"), f"{_start(path) + log.tell()}\n")
            _shift(path, keep_older=not skipped)
            draft.replace(_beside(path, 1))
        finally:
            draft.unlink(missing_ok=True)
    return True


def extent(path: Path) -> range:
    """The range of a log's byte offsets that can still be read. Raises FileNotFoundError if there
    is no such log.
    """
    with _unrotated(path):
        parts = _parts(path)
    return range(parts[0][1].start, parts[-1][1].stop)


def read(path: Path, offset: int, most_bytes: int = _PORTION_BYTES) -> tuple[bytes, int]:
    """Read from `offset` on; return the content and the offset that follows it.

    An offset that was rotated away, or lies past the end of a log that somebody has emptied, reads
    from the oldest byte there is. Raises FileNotFoundError if there is no such log.
    """
    content = b""
    with _unrotated(path):
        parts = _parts(path)
        if not parts[0][1].start <= offset <= parts[-1][1].stop:
            offset = parts[0][1].start
        for file, held in parts:
            if offset in held:
                with file.open("rb") as part:
                    part.seek(offset - held.start)
                    more = part.read(most_bytes - len(content))
                content, offset = content + more, offset + len(more)
    return content, offset


def oldest_first(path: Path) -> list[Path]:
    """The files that make up a log, from the oldest rotated one to the current one."""
    rotated = (_beside(path, number) for number in range(ROTATED_FILES, 0, -1))
    return [file for file in (*rotated, path) if file.exists()]


@contextmanager
def _unrotated(path: Path) -> Iterator[None]:
    """Keep the log from being rotated, waiting for a rotation that is under way."""
    with path.open("rb") as log:
        fcntl.flock(log, fcntl.LOCK_SH)
        yield


def _parts(path: Path) -> list[tuple[Path, range]]:
    """List a log's rotated files and its current one, oldest first, each with the range of the
    log's byte offsets that it holds.
    """
    start = _start(path)
    parts = [(path, range(start, start + path.stat().st_size))]
    for file in reversed(oldest_first(path)[:-1]):
        size = file.stat().st_size
        if size > start:  # NAME.log.offset was deleted
            break
        parts.insert(0, (file, range(start - size, start)))
        start -= size
    return parts


def _shift(path: Path, *, keep_older: bool) -> None:
    for number in range(ROTATED_FILES, 0, -1):
        with suppress(FileNotFoundError):
            if keep_older and number < ROTATED_FILES:
                _beside(path, number).replace(_beside(path, number + 1))
            else:
                _beside(path, number).unlink()


def _start(path: Path) -> int:
    try:
        return int(_beside(path, "offset").read_text())
    except FileNotFoundError, ValueError:
        return 0


def _beside(path: Path, suffix: int | str) -> Path:
    return path.with_name(f"{path.name}.{suffix}")
