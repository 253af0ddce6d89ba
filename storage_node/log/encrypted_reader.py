"""The WAL reader for encrypted volumes; `open_log` picks the right reader for any volume.

Redo in C reads the encrypted files itself (encrypted_file.c). Any record that it cannot decrypt is
left to Python, which then reports the damage.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

from boreal.engines.interface import LogFormat, Record
from boreal.errors import CorruptWal
from boreal.security.encryption import TAG_BYTES, VolumeCipher
from boreal.system import libraries
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, format_lsn
from storage_node.config import VolumeLayout
from storage_node.disk import Pread, write_all
from storage_node.log.compressed_file import has_magic
from storage_node.log.encrypted_file import EncryptedPages, begin_file, offset_of
from storage_node.log.log_reader import CompressedSegment, LogReader, ReadSegment
from storage_node.native_cipher import cipher_address
from storage_node.shared_state import SharedState

_ATTEMPTS: Final = 100
"""How often to try reading the partial last WAL page, which concurrent appends keep replacing."""


def open_log(
    layout: VolumeLayout, log_format: LogFormat, cipher: VolumeCipher, pread: Pread = os.pread
) -> LogReader:
    """Open a reader of the volume's WAL."""
    if cipher.encrypted:
        return EncryptedLogReader(layout.root, log_format, cipher, pread)
    return LogReader(layout.root, log_format, pread)


class _EncryptedSegment:
    """An encrypted segment file open for reading."""

    def __init__(
        self, file: int, start: Lsn, cipher: VolumeCipher, shared: SharedState, pread: Pread
    ) -> None:
        self.start = start
        self._shared = shared
        self.file = self.descriptor = file
        self._encrypted = EncryptedPages(file, start, cipher, pread)

    def pages(self, first: int, count: int) -> list[bytes]:
        """Decrypt pages, the last as far as it is filled. Raises CorruptWal for a damaged one."""
        # Read the SCL before the bytes: below it, only a truncation changes them.
        filled_bytes = min(self._shared.scl - self.start, WAL_SEGMENT_BYTES)
        full = max(min(filled_bytes // PAGE_BYTES - first, count), 0)
        pages = self._encrypted.pages(first, full) if full else []
        if full < count:
            pages.append(self._last(first + full, filled_bytes - (first + full) * PAGE_BYTES))
        return pages

    def close(self) -> None:
        os.close(self.file)

    def _last(self, number: int, wanted_bytes: int) -> bytes:
        """Read the first `wanted_bytes` of the last WAL page, which an append may be filling."""
        for _ in range(_ATTEMPTS if wanted_bytes > 0 else 0):
            for tail in self._encrypted.tails():
                if tail.filled_bytes // PAGE_BYTES > number:
                    return self._encrypted.pages(number, 1)[0][:wanted_bytes]
                if tail.filled_bytes - number * PAGE_BYTES >= wanted_bytes:
                    return tail.rest[:wanted_bytes]
        lsn = Lsn(self.start + number * PAGE_BYTES)
        raise CorruptWal(
            f"the last WAL page, at {format_lsn(lsn)}, is not what was written there; it is not "
            "served. Read it from another storage node",
            lsn=lsn,
        )


class _CompressedEncryptedSegment(CompressedSegment):
    """A compressed file of an encrypted volume. Its expanded copy is encrypted too."""

    def __init__(
        self, file: int, directory: Path, start: Lsn, pread: Pread, cipher: VolumeCipher
    ) -> None:
        super().__init__(file, directory, start, pread, cipher)
        self._cipher = cipher

    def _expand_into(self, descriptor: int) -> None:
        tag = begin_file(descriptor, self.start)
        target = EncryptedPages(descriptor, self.start, self._cipher)
        for first, pages in self._parts():
            encrypted = target.encrypt(first, pages, tag)
            write_all(descriptor, encrypted, offset_of(first))
            tag = encrypted[-TAG_BYTES:]


class _NativeLog(ctypes.Structure):
    """C's `struct encrypted_log`: the function that reads encrypted WAL, and what it needs."""

    _fields_ = tuple((name, ctypes.c_void_p) for name in ("read", "cipher", "shared"))


class EncryptedLogReader(LogReader):
    """Reads, decrypts and verifies the WAL of an encrypted volume. Not thread-safe."""

    def __init__(
        self, volume_dir: Path, log_format: LogFormat, cipher: VolumeCipher, pread: Pread = os.pread
    ) -> None:
        super().__init__(volume_dir, log_format, pread)
        self._cipher = cipher
        read = ctypes.cast(libraries.load("boreal_append").boreal_read_encrypted, ctypes.c_void_p)
        self._native = _NativeLog(read, cipher_address(cipher), self._shared.address)
        self._decrypting_reader = ctypes.addressof(self._native)

    def record(self, start: Lsn, limit: Lsn) -> Record:
        """The record at `start`. The WAL must be complete up to `limit`, which lies past it."""
        end = min(start - start % PAGE_BYTES + PAGE_BYTES, limit)
        found = self._format.whole_record(self.read(start, Lsn(end)), start)
        return found or self._format.record_at(self.read, start, limit)

    def _segment_of(self, file: int, start: Lsn) -> ReadSegment:
        if has_magic(file):
            return _CompressedEncryptedSegment(
                file, self._directory, start, self._pread, self._cipher
            )
        return _EncryptedSegment(file, start, self._cipher, self._shared, self._pread)
