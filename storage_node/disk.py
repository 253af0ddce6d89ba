"""Durable file operations: direct reads, atomic replacement, and ENOSPC as DiskFull.

A failed fsync is reported only once. The kernel then marks the pages clean: they can be read, and
the next fsync succeeds without writing them (see PostgreSQL's `data_sync_retry`). So fsync is never
retried. Instead the data is written again: a small file under another name (`write_durably`), the
WAL from its last durable position (storage_node.log.segment_file). Directory entries need no such
care: they are journaled, and a file system that cannot write its journal accepts no further
changes.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from boreal.errors import BadUsage, DiskFull
from boreal.system.files import make_private_directory, sync_directory

_NO_SPACE = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}
_DIRECT_ALIGNMENT_BYTES = 4096

Pread = Callable[[int, int, int], bytes]
"""A function that reads (descriptor, length, offset): `os.pread` or `pread_direct`."""


def disk_error(error: OSError) -> OSError | DiskFull:
    """Translate an out-of-space OSError to DiskFull; return any other unchanged."""
    if error.errno in _NO_SPACE:
        return DiskFull(f"no space on this node's disk ({error}); nothing was done")
    return error


@contextmanager
def raising_disk_full() -> Iterator[None]:
    """Raise DiskFull in place of an out-of-space OSError."""
    try:
        yield
    except OSError as error:
        raise disk_error(error) from error


def pread_direct(descriptor: int, length: int, offset: int) -> bytes:
    """Read like `os.pread`, but with O_DIRECT, which neither uses nor displaces the page cache.

    The descriptor must not be shared. A file system without O_DIRECT is read through the cache.
    """
    if not length:
        return b""
    skip = offset % _DIRECT_ALIGNMENT_BYTES
    aligned = skip + length + -(skip + length) % _DIRECT_ALIGNMENT_BYTES
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, flags | os.O_DIRECT)
        with mmap.mmap(-1, aligned, flags=mmap.MAP_PRIVATE) as buffer:  # it is page-aligned
            count = os.preadv(descriptor, [buffer], offset - skip)
            return buffer[skip : min(count, skip + length)]
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    finally:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, flags)
    return os.pread(descriptor, length, offset)


def read_direct(path: Path) -> bytes:
    """Read a whole file from the disk, bypassing the page cache."""
    with path.open("rb", buffering=0) as file:
        return pread_direct(file.fileno(), os.fstat(file.fileno()).st_size, 0)


def matches_cache(path: Path) -> bool:
    """Whether a file's content on disk equals that in the page cache. The file must be small and
    must not be changing.
    """
    with path.open("rb", buffering=0) as file:
        cached = file.readall()
        return pread_direct(file.fileno(), len(cached), 0) == cached


def is_damage(error: OSError) -> bool:
    """Whether a read error means that stored data is lost, as opposed to a lack of descriptors,
    permissions or another resource.
    """
    return error.errno in {errno.ENOENT, errno.EIO, errno.EBADMSG, errno.EUCLEAN}


def write_all(descriptor: int, data: bytes, offset: int) -> None:
    """Write all of `data` at `offset`."""
    written = os.pwrite(descriptor, data, offset)
    while written < len(data):
        written += os.pwrite(descriptor, data[written:], offset + written)


def sync_file(path: Path) -> None:
    """Make a file's contents durable."""
    with path.open("rb", buffering=0) as file:
        os.fdatasync(file.fileno())


def write_durably(path: Path, data: bytes) -> None:
    """Replace a file atomically and durably."""
    scratch = path.with_name(path.name + ".new")
    with raising_disk_full(), scratch.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    scratch.replace(path)
    sync_directory(path.parent)


@contextmanager
def only_process_of(data_dir: Path) -> Iterator[None]:
    """Lock the data directory for the block. Raises BadUsage if another storage node holds it."""
    make_private_directory(data_dir)
    descriptor = os.open(data_dir / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise BadUsage(
                f"{data_dir} is in use by another storage node; stop it or choose another directory"
            ) from error
        yield
    finally:
        os.close(descriptor)
