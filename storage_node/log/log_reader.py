"""Verified reads of a volume's WAL (storage_node.log.volume_log), from either process."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from boreal.engines.interface import LogFormat, Record
from boreal.engines.native_redo import SegmentFiles
from boreal.errors import BelowLogStart, BeyondLog, CorruptData, CorruptWal
from boreal.model.disk_space import Space
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, format_lsn, wal_segment_start
from storage_node.config import VolumeLayout
from storage_node.disk import Pread, is_damage, write_all
from storage_node.log.compressed_file import CompressedPages, has_magic
from storage_node.log.segment_file import SEGMENT_PAGES, Sidecar, page_is_intact, sidecar_path
from storage_node.log.volume_log import find_segments
from storage_node.shared_state import SharedState

_CACHED_PAGES = 1024
_OPEN_SEGMENTS = 80
"""The most WAL files that a reader keeps open. It is more than a volume normally has, because a
page's records are spread over all of them, and opening one is slow.
"""
_BULK_PAGES = 8
"""The most WAL pages of a cached read. Longer reads bypass the cache, as they are not repeated."""
_READ_ATTEMPTS = 3
_EXPAND_AFTER_RECORDS = 256
"""The number of single-record reads after which a compressed file is expanded. Redo of so many
costs about as much as expanding it.
"""
_EXPANDED_AT_ONCE = 128


class ReadSegment(Protocol):
    """A segment file open for reading."""

    start: Lsn
    file: int
    descriptor: int
    """The file from which single records are read; -1 while there is only a compressed one."""

    def pages(self, first: int, count: int) -> list[bytes]:
        """Read and verify `count` WAL pages from page `first` on, the last as far as it is filled.

        Raises CorruptWal at a damaged one.
        """

    def close(self) -> None:
        """Close the segment file."""


class _ReadSegment:
    """A segment file open for reading, with its checksums."""

    def __init__(self, file: int, directory: Path, start: Lsn, pread: Pread) -> None:
        self.start = start
        self.file = self.descriptor = file
        self._pread = pread
        self.sidecar = Sidecar(sidecar_path(directory, start), start, writable=False)

    def pages(self, first: int, count: int) -> list[bytes]:
        """Read and verify `count` WAL pages from page `first` on, the last as far as it is filled.

        Raises CorruptWal at a damaged one.
        """
        # Read the tail before the bytes: below it, only a truncation changes them.
        tail = self.sidecar.tail
        data = self._pread(self.descriptor, count * PAGE_BYTES, first * PAGE_BYTES)
        pages = []
        for number in range(first, first + count):
            at = (number - first) * PAGE_BYTES
            filled = tail.filled_bytes - number * PAGE_BYTES
            page = data[at : at + min(PAGE_BYTES, max(filled, 0))]
            if filled <= 0 or not page_is_intact(page, number, self.sidecar.crcs, tail):
                lsn = self.start + number * PAGE_BYTES
                raise CorruptWal(
                    f"the WAL page at {format_lsn(lsn)} does not match its checksum; it is not "
                    "served. Read it from another storage node",
                    lsn=lsn,
                )
            pages.append(page)
        return pages

    def close(self) -> None:
        os.close(self.descriptor)
        self.sidecar.close()


class CompressedSegment:
    """A compressed file open for reading. For much redo it is expanded into a temporary file."""

    def __init__(
        self, file: int, directory: Path, start: Lsn, pread: Pread, cipher: VolumeCipher = NO_CIPHER
    ) -> None:
        self.start = start
        self.file = file
        self.descriptor = -1
        self._directory = directory
        self._compressed = CompressedPages(file, start, cipher, pread)
        self._records = 0

    def pages(self, first: int, count: int) -> list[bytes]:
        """Decompress and verify pages. Raises CorruptWal for the first damaged one."""
        return self._compressed.pages(first, count)

    def note_redo(self) -> bool:
        """Count a record that C could not read from the compressed file, and expand it after many.

        Returns whether C can read the file from now on.
        """
        self._records += 1
        with suppress(CorruptWal, OSError):  # Python goes on reading single pages
            if self._records == _EXPAND_AFTER_RECORDS and Space.of(self._directory).is_ample:
                with tempfile.TemporaryFile(dir=self._directory) as expanded:
                    self._expand_into(expanded.fileno())
                    self.descriptor = os.dup(expanded.fileno())
        return self.descriptor >= 0

    def _expand_into(self, descriptor: int) -> None:
        """Write the segment to an empty file, as it was stored before its compression."""
        for first, pages in self._parts():
            write_all(descriptor, b"".join(pages), first * PAGE_BYTES)

    def _parts(self) -> Iterator[tuple[int, list[bytes]]]:
        """The whole segment in runs of pages, each with the number of its first."""
        for first in range(0, SEGMENT_PAGES, _EXPANDED_AT_ONCE):
            yield first, self.pages(first, _EXPANDED_AT_ONCE)

    def close(self) -> None:
        """Close the compressed file, and the expanded one if there is any."""
        os.close(self.file)
        if self.descriptor >= 0:
            os.close(self.descriptor)


class LogReader:
    """Reads and verifies a volume's WAL, from any process. Not thread-safe.

    The bytes returned were all in the WAL at one moment during the call. Recent pages and open
    files are cached, so small reads are cheap.
    """

    def __init__(self, volume_dir: Path, log_format: LogFormat, pread: Pread = os.pread) -> None:
        """Open a reader of the volume in `volume_dir`, which is `<data-dir>/volumes/<volume
        id>`.
        """
        self._format = log_format
        self._pread = pread
        layout = VolumeLayout(root=volume_dir)
        self._directory = layout.log
        self._shared = SharedState(layout.shared)
        self._generation = self._shared.generation
        self._start = self._shared.start
        self._segments: dict[Lsn, ReadSegment] = {}
        self._files: SegmentFiles | None = None
        """The cached descriptors of `_segments`, for C; None after any change to the open files."""
        self._decrypting_reader: int | None = None
        """The address of what C reads the files with, if they are encrypted."""
        self._paths: dict[Lsn, Path] = {}
        """The cached listing of the WAL directory. Listing takes far longer than opening a file."""
        self._pages: dict[int, bytes] = {}
        """A cache of full WAL pages, by their number since LSN 0. Only a truncation changes
        them.
        """
        self.on_close: Callable[[], None] = lambda: None
        """A callback that is called before a file that `open_files` returned is closed."""

    @property
    def generation(self) -> int:
        """The `SharedState.generation` under which the open files were opened."""
        return self._generation

    def read(self, start: Lsn, end: Lsn) -> bytes:
        """Read and verify the WAL in [start, end).

        Raises BelowLogStart or BeyondLog outside the stored WAL, and BeyondLog also during a
        truncation, after which a retry works. Raises CorruptWal if the bytes do not match their
        checksums; the scrubber is told, and repairs them.
        """
        shared = self._shared
        page = self._pages.get(start // PAGE_BYTES)
        if page is not None:
            # Fast path: a cached, verified page. Check the generation last: if no truncation has
            # completed by then, the check against `scl` was valid.
            skip = start % PAGE_BYTES
            stop = skip + end - start
            if (
                skip < stop <= PAGE_BYTES
                and end <= shared.scl
                and start >= self._start == shared.start
                and shared.generation == self._generation
            ):
                return page[skip:stop]
        for _ in range(_READ_ATTEMPTS):
            generation = self._shared.generation
            self.release_dropped()
            self._check_bounds(start, end)
            if generation != self._generation:
                self._forget(generation)
            try:
                data = self._read(start, end)
            except CorruptData as error:
                self._check_bounds(start, end)  # it may have been dropped meanwhile
                if generation % 2 == 0 and generation == self._shared.generation:
                    # An LSN that names the end of the range may be the next file's start.
                    self._shared.suspect_wal = Lsn(min(error.details.get("lsn", start), end - 1))
                    raise
                continue
            except OSError as error:
                if is_damage(error):
                    self._shared.suspect_wal = start
                raise
            if generation == self._shared.generation:
                return data
        raise BeyondLog("the WAL is being truncated; try again", scl=self._shared.scl)

    def record(self, start: Lsn, limit: Lsn) -> Record:
        """Read the WAL record at `start`. The WAL must be complete up to `limit`, which lies past
        it.

        Most records are verified by their own CRC, without reading the whole page. Raises as `read`
        does, and CorruptWal if there is no such record.
        """
        if self._start != self._shared.start:
            self.release_dropped()
        segment = self._segments.get(wal_segment_start(start))
        if segment is not None and segment.descriptor >= 0:
            length = PAGE_BYTES - start % PAGE_BYTES
            data = os.pread(segment.descriptor, length, start - segment.start)
            if (record := self._format.whole_record(data, start)) is not None:
                return record
        return self._format.record_at(self.read, start, limit)

    def segment_at(self, lsn: Lsn) -> SegmentFiles | None:
        """Open the WAL file that has `lsn`, and return all open files for redo in C.

        Implements `boreal.engines.native_redo.SegmentAt`. Returns None if C cannot read that file;
        `record` then reads the record or raises the reason. What is read through the descriptors is
        verified by the record CRCs alone.
        """
        self._release_outdated()
        try:
            opened = self._segment(lsn)
        except CorruptData, OSError:
            return None
        if opened.descriptor < 0 and isinstance(opened, CompressedSegment):
            if not opened.note_redo():
                return None
            self._files = None
        return self._open_files()

    def open_files(self) -> SegmentFiles:
        """The WAL files that earlier reads have left open, for redo in C. They are valid until
        `on_close` is called.
        """
        self._release_outdated()
        return self._open_files()

    def _release_outdated(self) -> None:
        self.release_dropped()
        generation = self._shared.generation
        if generation != self._generation:
            self._forget(generation)

    def _open_files(self) -> SegmentFiles:
        if self._files is None:
            first, last = min(self._segments, default=Lsn(0)), max(self._segments, default=0)
            descriptors = [-1] * ((last - first) // WAL_SEGMENT_BYTES + 1)
            for start, segment in self._segments.items():
                descriptors[(start - first) // WAL_SEGMENT_BYTES] = segment.descriptor
            self._files = SegmentFiles(first, *descriptors, reader=self._decrypting_reader)
        return self._files

    def release_dropped(self) -> None:
        """Close the files of deleted WAL, which take disk space while they are open."""
        start = self._shared.start
        if start != self._start:
            self._start = start
            for at in [at for at in self._segments if at < start]:
                self._close_segment(at)

    def release_replaced(self, *, expanded: bool = False) -> None:
        """Close the WAL files that compression has replaced; with `expanded`, also the compressed
        files and their temporary expansions.
        """
        for at, segment in list(self._segments.items()):
            is_temporary = expanded and isinstance(segment, CompressedSegment)
            if is_temporary or not os.fstat(segment.file).st_nlink:
                self._close_segment(at)

    def close(self) -> None:
        """Close the files."""
        self._forget(self._generation)
        self._shared.close()

    def _check_bounds(self, start: Lsn, end: Lsn) -> None:
        if start < self._shared.start:
            raise BelowLogStart(
                f"the WAL begins at {format_lsn(self._shared.start)}, not at {format_lsn(start)}",
                start_lsn=self._shared.start,
            )
        if end > self._shared.scl:
            raise BeyondLog(
                f"the WAL is complete to {format_lsn(self._shared.scl)}, not to {format_lsn(end)}",
                scl=self._shared.scl,
            )

    def _close_segment(self, start: Lsn) -> None:
        self.on_close()
        self._segments.pop(start).close()
        self._files = None

    def _forget(self, generation: int) -> None:
        for start in list(self._segments):
            self._close_segment(start)
        self._pages.clear()
        self._generation = generation

    def _read(self, start: Lsn, end: Lsn) -> bytes:
        if start >= end:
            return b""
        first, last = start // PAGE_BYTES, (end - 1) // PAGE_BYTES
        if last - first < _BULK_PAGES:
            pages = [self._page(number) for number in range(first, last + 1)]
        else:
            pages = self._bulk(first, last)
        pages[-1] = pages[-1][: end - last * PAGE_BYTES]
        pages[0] = pages[0][start - first * PAGE_BYTES :]
        data = b"".join(pages)
        if len(data) != end - start:
            raise CorruptWal(f"the WAL checksums end before {format_lsn(end)}", lsn=end)
        return data

    def _page(self, number: int) -> bytes:
        page = self._pages.get(number)
        if page is None:
            segment = self._segment(number * PAGE_BYTES)
            (page,) = segment.pages(number % SEGMENT_PAGES, 1)
            if len(page) == PAGE_BYTES:
                while len(self._pages) >= _CACHED_PAGES:
                    del self._pages[next(iter(self._pages))]
                self._pages[number] = page
        return page

    def _bulk(self, first: int, last: int) -> list[bytes]:
        pages: list[bytes] = []
        while first <= last:
            segment = self._segment(first * PAGE_BYTES)
            count = min(last + 1 - first, SEGMENT_PAGES - first % SEGMENT_PAGES)
            pages += segment.pages(first % SEGMENT_PAGES, count)
            first += count
        return pages

    def _opened(self, path: Path, start: Lsn) -> ReadSegment:
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return self._segment_of(file, start)
        except BaseException:
            os.close(file)
            raise

    def _segment_of(self, file: int, start: Lsn) -> ReadSegment:
        kind = CompressedSegment if has_magic(file) else _ReadSegment
        return kind(file, self._directory, start, self._pread)

    def _segment(self, lsn: int) -> ReadSegment:
        start = wal_segment_start(lsn)
        segment = self._segments.get(start)
        if segment is None:
            path = self._paths.get(start)
            if path is None or not path.exists():  # a new timeline renames files
                self._paths = find_segments(self._directory)
                path = self._paths.get(start)
            if path is None:
                raise CorruptWal(f"the WAL file of {format_lsn(start)} is missing", lsn=start)
            self._files = None
            while len(self._segments) >= _OPEN_SEGMENTS:
                self._close_segment(next(iter(self._segments)))
            try:
                segment = self._segments[start] = self._opened(path, start)
            except (CorruptData, FileNotFoundError) as error:
                raise CorruptWal(
                    f"the WAL at {format_lsn(start)} lacks its checksums: {error}", lsn=start
                ) from error
        return segment
