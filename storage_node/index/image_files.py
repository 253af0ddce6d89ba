"""The append-only files, named `NUMBER.images`, that hold the records of an image store."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from boreal.system.files import sync_directory
from storage_node.disk import write_all

SUFFIX: Final = ".images"
LOCATION: Final = struct.Struct(">IIH")
"""The encoding of a record's location: its file's number, its offset and its length."""
MAX_OPEN_FILES: Final = 512
"""The most image files that a process keeps open, over all its stores."""
_LOST: Final = frozenset((errno.ENOENT, errno.EIO))
"""The errno values that mean damage. Others, such as too many open files, may be transient."""

_descriptors: dict[tuple[ImageFiles, int], int] = {}
"""The descriptors of the files that are open for `ImageFiles.read`, oldest first."""


class ImageFiles:
    """Reads and appends to the image files in one directory.

    Only the event loop's thread may call `read` and `close`.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def path(self, number: int) -> Path:
        """The path of the image file with this number."""
        return self._directory / f"{number:08X}{SUFFIX}"

    def read(self, number: int, offset: int, length: int) -> bytes:
        """Read exactly `length` bytes of a file. Lost data reads as zeros, which fail every
        checksum.
        """
        try:
            descriptor = _descriptors.get((self, number))
            if descriptor is None:
                descriptor = self._open(number)
            return os.pread(descriptor, length, offset).ljust(length, b"\0")
        except OSError as error:
            if error.errno not in _LOST:
                raise
            return bytes(length)

    def read_all(self, locations: Iterable[tuple[int, int, int]]) -> bytes:
        """Read the records at (file number, offset, length) into one buffer, merging adjacent
        reads.
        """
        parts = []
        current = begin = end = 0
        for number, offset, length in locations:
            if offset != end or number != current:
                if end > begin:
                    parts.append(self.read(current, begin, end - begin))
                current, begin = number, offset
            end = offset + length
        if end > begin:
            parts.append(self.read(current, begin, end - begin))
        return b"".join(parts)

    def read_aside(self, number: int, offset: int, length: int) -> bytes:
        """Read up to `length` bytes of a file, from any thread. Returns no bytes if they are
        lost.
        """
        try:
            with self.path(number).open("rb", buffering=0) as file:
                return os.pread(file.fileno(), length, offset)
        except OSError as error:
            if error.errno not in _LOST:
                raise
            return b""

    def append(self, number: int, size: int, parts: Iterable[bytes], *, sync: bool) -> None:
        """Write `parts` to a file at offset `size`, replacing what an uncommitted append left
        there.
        """
        descriptor = os.open(self.path(number), os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            end = size
            for part in parts:
                write_all(descriptor, part, end)
                end += len(part)
            if os.fstat(descriptor).st_size > end:
                os.ftruncate(descriptor, end)
            if sync:
                os.fdatasync(descriptor)
        except OSError:
            os.ftruncate(descriptor, size)  # the WAL needs the space
            raise
        finally:
            os.close(descriptor)
        if sync and not size:
            sync_directory(self._directory)

    def keep_only(self, numbers: Collection[int], last_size: int) -> None:
        """Clean up after a crash: delete the files not in `numbers`, and cut the last to
        `last_size`.
        """
        kept = {self.path(number) for number in numbers}
        for path in self._directory.glob(f"*{SUFFIX}"):
            if path not in kept:
                path.unlink()
        with suppress(FileNotFoundError):
            if numbers and (last := self.path(max(numbers))).stat().st_size > last_size:
                os.truncate(last, last_size)

    def close(self, numbers: Collection[int] | None = None) -> None:
        """Close the read descriptors of the files with these numbers, or of all files if None."""
        for files, number in list(_descriptors):
            if files is self and (numbers is None or number in numbers):
                os.close(_descriptors.pop((files, number)))

    def _open(self, number: int) -> int:
        if len(_descriptors) >= MAX_OPEN_FILES:
            os.close(_descriptors.pop(next(iter(_descriptors))))
        descriptor = os.open(self.path(number), os.O_RDONLY | os.O_CLOEXEC)
        _descriptors[self, number] = descriptor
        return descriptor
