"""A sequence of records that moves from memory to disk as it grows."""

from __future__ import annotations

import os
import pickle
import struct
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final

_LENGTH: Final = struct.Struct("<Q")


class Spool[T]:
    """An append-only sequence of records that spills from memory to a temporary file.

    The file has no name, so only this process reads it, and a crash leaves nothing behind.
    """

    __slots__ = ("_directory", "_file", "_memory_bytes", "_tail", "_written", "size_bytes")

    def __init__(self, directory: Path, memory_bytes: int) -> None:
        self._directory, self._memory_bytes = directory, memory_bytes
        self._file: IO[bytes] | None = None
        self._written = 0
        self._tail = bytearray()
        self.size_bytes = 0

    def append(self, record: T) -> None:
        """Append a record. After an OSError the spool can only be closed."""
        data = pickle.dumps(record, pickle.HIGHEST_PROTOCOL)
        self._tail += _LENGTH.pack(len(data))
        self._tail += data
        self.size_bytes += _LENGTH.size + len(data)
        if len(self._tail) > self._memory_bytes:
            self._spill()

    def read(self, start: int = 0) -> Iterator[tuple[T, int]]:
        """Yield the records from the byte offset `start` on, each with its size in bytes."""
        while start < self.size_bytes:
            (length,) = _LENGTH.unpack(self._bytes(start, _LENGTH.size))
            record = pickle.loads(self._bytes(start + _LENGTH.size, length))  # noqa: S301 - our own
            start += _LENGTH.size + length
            yield record, _LENGTH.size + length

    def close(self) -> None:
        """Close the spool's file, which frees its disk space."""
        if self._file:
            self._file.close()

    def _bytes(self, start: int, length: int) -> bytes | bytearray:
        if self._file and start < self._written:
            return os.pread(self._file.fileno(), length, start)
        return self._tail[start - self._written : start - self._written + length]

    def _spill(self) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile(dir=self._directory, buffering=0)  # noqa: SIM115
        while self._tail:
            count = self._file.write(self._tail)
            self._written += count
            del self._tail[:count]
