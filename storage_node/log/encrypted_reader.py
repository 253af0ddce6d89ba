"""The WAL reader for encrypted volumes; `open_log` picks the right reader for any volume.

The C redo reads records from a file descriptor and has no key. So it gets a memfd with the layout
of a plain segment, into which the needed pages are decrypted first. Missing pages read as zeros,
which makes C leave the record to Python.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from boreal.engines.interface import LogFormat, Record
from boreal.engines.native_redo import SegmentFiles
from boreal.errors import CorruptWal
from boreal.security.encryption import VolumeCipher
from boreal.system.syscalls import memfd_create
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, format_lsn
from storage_node.config import VolumeLayout
from storage_node.disk import Pread
from storage_node.log.compressed_file import CompressedPages, has_magic
from storage_node.log.encrypted_file import EncryptedPages
from storage_node.log.log_reader import LogReader, ReadSegment
from storage_node.log.segment_file import SEGMENT_PAGES
from storage_node.shared_state import SharedState

_ATTEMPTS: Final = 100
"""Attempts to read a tail that concurrent appends keep replacing."""
_LONGEST_RECORD: Final = 16 * PAGE_BYTES
"""LONGEST_CROSSING in log.h: C leaves longer records to Python."""
_PAGE_HEADER: Final = 24
_PAGE_CONTENT: Final = PAGE_BYTES - _PAGE_HEADER
_OPENED_SEGMENTS: Final = 2
"""The number of segments with a memfd: at most 32 MiB per volume."""


def open_log(
    layout: VolumeLayout, log_format: LogFormat, cipher: VolumeCipher, pread: Pread = os.pread
) -> LogReader:
    """Open a reader of the volume's WAL."""
    if cipher.encrypted:
        return EncryptedLogReader(layout.root, log_format, cipher, pread)
    return LogReader(layout.root, log_format, pread)


class _EncryptedSegment:
    """An encrypted segment file open for reading, and its decrypted copy for C."""

    def __init__(
        self, file: int, start: Lsn, cipher: VolumeCipher, shared: SharedState, pread: Pread
    ) -> None:
        self.start = start
        self._shared = shared
        self.file = file
        kind = CompressedPages if has_magic(file) else EncryptedPages
        self._encrypted = kind(file, start, cipher, pread)
        self.descriptor = -1
        """The memfd, once there is one."""
        self._memory: mmap.mmap | None = None
        self._there = bytearray(SEGMENT_PAGES)
        """Which pages the memfd holds in full."""

    def pages(self, first: int, count: int) -> list[bytes]:
        """See `ReadSegment.pages`."""
        # Read the SCL before the bytes: below it, only a truncation changes them.
        filled_bytes = min(self._shared.scl - self.start, WAL_SEGMENT_BYTES)
        full = max(min(filled_bytes // PAGE_BYTES - first, count), 0)
        pages = self._encrypted.pages(first, full) if full else []
        if full < count:
            pages.append(self._last(first + full, filled_bytes - (first + full) * PAGE_BYTES))
        return pages

    def bring(self, starts: Sequence[int]) -> None:
        """Decrypt the pages of these records into the memfd, as far as they lie in this segment."""
        if self._memory is None:
            self.descriptor = memfd_create("boreal-log")
            os.ftruncate(self.descriptor, WAL_SEGMENT_BYTES)
            self._memory = mmap.mmap(self.descriptor, WAL_SEGMENT_BYTES)
        memory, present = self._memory, self._there
        for start in starts:
            offset = (start & ~7) - self.start
            if not 0 <= offset < WAL_SEGMENT_BYTES:
                break
            number = offset // PAGE_BYTES
            if not present[number]:
                self._bring_page(memory, number)
            length = int.from_bytes(memory[offset : offset + 4], "little")
            occupied = min(length, _LONGEST_RECORD) * PAGE_BYTES // _PAGE_CONTENT + _PAGE_HEADER
            last = min((offset + occupied) // PAGE_BYTES, SEGMENT_PAGES - 1)
            while number < last:
                number += 1
                if not present[number]:
                    self._bring_page(memory, number)

    def forget(self) -> None:
        """Free the memfd."""
        if self._memory is not None:
            self._memory.close()
            os.close(self.descriptor)
            self._memory, self.descriptor = None, -1
            self._there = bytearray(SEGMENT_PAGES)

    def close(self) -> None:
        """Close the file."""
        self.forget()
        os.close(self.file)

    def _bring_page(self, memory: mmap.mmap, number: int) -> None:
        (page,) = self.pages(number, 1)
        at = number * PAGE_BYTES
        memory[at : at + len(page)] = page
        self._there[number] = len(page) == PAGE_BYTES

    def _last(self, number: int, wanted_bytes: int) -> bytes:
        """The first `wanted_bytes` of a page that was partial a moment ago."""
        if isinstance(self._encrypted, CompressedPages):
            return self._encrypted.pages(number, 1)[0][: max(wanted_bytes, 0)]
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


class EncryptedLogReader(LogReader):
    """As LogReader, for an encrypted volume."""

    def __init__(
        self, volume_dir: Path, log_format: LogFormat, cipher: VolumeCipher, pread: Pread = os.pread
    ) -> None:
        super().__init__(volume_dir, log_format, pread)
        self._cipher = cipher
        self._in_memory: list[_EncryptedSegment] = []
        """The segments with a memfd, least recently used first."""

    def record(self, start: Lsn, limit: Lsn) -> Record:
        """See LogReader."""
        end = min(start - start % PAGE_BYTES + PAGE_BYTES, limit)
        found = self._format.whole_record(self.read(start, Lsn(end)), start)
        return found or self._format.record_at(self.read, start, limit)

    def segment_at(self, starts: Sequence[int]) -> SegmentFiles | None:
        """See LogReader. The descriptor is a memfd."""
        if super().segment_at(starts) is None:
            return None
        segment = self._segment(starts[0])
        if not isinstance(segment, _EncryptedSegment):
            return None
        if segment not in self._in_memory[-1:]:
            self._in_memory = [each for each in self._in_memory if each is not segment]
            self._in_memory.append(segment)
            for each in self._in_memory[:-_OPENED_SEGMENTS]:
                each.forget()
            del self._in_memory[:-_OPENED_SEGMENTS]
        try:
            segment.bring(starts)
        except CorruptWal:
            return None
        return SegmentFiles(segment.start, segment.descriptor)

    def _segment_of(self, file: int, start: Lsn) -> ReadSegment:
        return _EncryptedSegment(file, start, self._cipher, self._shared, self._pread)
