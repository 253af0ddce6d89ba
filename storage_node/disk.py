"""What durable files need: names that are synced, whole replacement, "no room" as an error.

A sync that fails is told of once. The kernel then takes the pages for written: they can be read,
and the next sync succeeds without writing them (PostgreSQL's `data_sync_retry` is about the same).
So nothing here is ever synced a second time to make up for a first. What was not made durable is
written again: a small file from its beginning, under another name (`write_durably`); the log from
where it is known to be durable (storage_node.log.segment_file). Names are different: they are in
the file system's journal, and one that cannot write its journal takes no further change.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from boreal.errors import DiskFull

_NO_SPACE = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}


def disk_error(error: OSError) -> OSError | DiskFull:
    """What to raise for an OSError of a write: DiskFull if it says that there is no room."""
    if error.errno in _NO_SPACE:
        return DiskFull(f"no room on this node's disk ({error}); nothing was done")
    return error


@contextmanager
def raising_disk_full() -> Iterator[None]:
    """Raise DiskFull for an OSError that says there is no room."""
    try:
        yield
    except OSError as error:
        raise disk_error(error) from error


def write_all(descriptor: int, data: bytes, offset: int) -> None:
    """Write bytes to a place in a file, all of them."""
    written = os.pwrite(descriptor, data, offset)
    while written < len(data):
        written += os.pwrite(descriptor, data[written:], offset + written)


def sync_directory(path: Path) -> None:
    """Make names that were made, changed or removed in a directory durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_durably(path: Path, data: bytes) -> None:
    """Replace a file's content as a whole; durable on return."""
    scratch = path.with_name(path.name + ".new")
    with raising_disk_full(), scratch.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    scratch.replace(path)
    sync_directory(path.parent)
