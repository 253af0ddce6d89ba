"""A volume's WAL on disk, with one writer (`VolumeLog`) and any number of readers (`LogReader`).

It is a directory of segment files (storage_node.log.segment_file) that `pg_waldump` can read. As in
PostgreSQL, a file is named after the newest timeline that begins before its end.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Protocol

from boreal.encryption import NO_CIPHER, VolumeCipher
from boreal.engines.interface import LogFormat, Record
from boreal.errors import BelowLogStart, BeyondLog, CorruptData, CorruptWal
from boreal.observability import logs
from boreal.quorum import Lineage
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, Timeline, format_lsn, wal_segment_start
from storage_node.config import VolumeLayout
from storage_node.disk import sync_directory
from storage_node.log.encrypted_file import EncryptedSegmentFile
from storage_node.log.segment_file import (
    SEGMENT_PAGES,
    SegmentFile,
    Sidecar,
    page_is_intact,
    segment_suffix,
    sidecar_path,
)
from storage_node.log.tail import SegmentImage, prove_tail
from storage_node.shared_state import SharedState

_WAL_FILE = re.compile(r"[0-9A-F]{24}")
_SIDECAR = re.compile(r"[0-9A-F]{16}\.crc")
_SEGMENTS_PER_ID = 0x1_0000_0000 // WAL_SEGMENT_BYTES
_CACHED_PAGES = 1024
_OPEN_SEGMENTS = 64
"""More than are normally kept: a page's records are spread over them, and opening one is slow."""
_BULK_PAGES = 8
"""Longer reads bypass the cache, because they are not repeated."""
_READ_ATTEMPTS = 3

_log = logs.Log()


def timeline_at(lineage: Lineage, lsn: int) -> Timeline:
    """The timeline of the WAL byte at `lsn`: each distinct start in the lineage opens one."""
    return Timeline(max(len({entry.start for entry in lineage.entries if entry.start <= lsn}), 1))


def timeline_of(lineage: Lineage, start: Lsn) -> Timeline:
    """The timeline that names the segment file which begins at `start`."""
    return timeline_at(lineage, start + WAL_SEGMENT_BYTES - 1)


def find_segments(directory: Path) -> dict[Lsn, Path]:
    """The segment files in a WAL directory by their first byte, ascending."""
    found = {}
    for path in directory.iterdir():
        if _WAL_FILE.fullmatch(path.name):
            found[_start_of(path.name[8:])] = path
    return dict(sorted(found.items()))


def _start_of(suffix: str) -> Lsn:
    """The inverse of `segment_suffix`."""
    number = int(suffix[:8], 16) * _SEGMENTS_PER_ID + int(suffix[8:16], 16)
    return Lsn(number * WAL_SEGMENT_BYTES)


def _remove_below(directory: Path, start: Lsn) -> None:
    """Delete the files that a crash left behind after `VolumeLog.forget_below`."""
    found = [path for at, path in find_segments(directory).items() if at < start]
    found += [
        path
        for path in directory.iterdir()
        if _SIDECAR.fullmatch(path.name) and _start_of(path.name) < start
    ]
    for path in found:
        path.unlink()
    if found:
        _log.info("leftover WAL files deleted", files=len(found), start=format_lsn(start))


class LogFile(Protocol):
    """A SegmentFile or EncryptedSegmentFile open for writing. Marks are opaque."""

    path: Path
    filled_bytes: int

    @property
    def durable(self) -> Any:
        """The mark of the last `publish`."""

    def write(self, data: bytes) -> None:
        """Append bytes that fit; they count after `sync` and `publish`. OSError: no change."""

    def sync(self) -> None:
        """Make the written bytes durable."""

    def publish(self) -> None:
        """Make the synced bytes visible. After an OSError, `withdraw` them."""

    def mark(self) -> Any:
        """The current write position."""

    def reset(self, mark: Any) -> None:
        """Move the write position back to `mark`; the next write overwrites what follows."""

    def withdraw(self, mark: Any) -> None:
        """Like `reset`, and also unpublish what follows `mark`, because it is not durable."""

    def truncate(self, filled_bytes: int) -> None:
        """Durably discard everything from `filled_bytes` on.

        After an OSError it is discarded but may reappear after a power failure: call it again.
        """

    def remove(self) -> None:
        """Delete it."""

    def finish(self) -> None:
        """Sync what may wait until the WAL is closed."""

    def close(self) -> None:
        """Close it."""


def create_file(directory: Path, timeline: Timeline, start: Lsn, cipher: VolumeCipher) -> LogFile:
    """Create an empty segment file. OSError if the disk is full."""
    if cipher.encrypted:
        return EncryptedSegmentFile.create(directory, timeline, start, cipher)
    return SegmentFile.create(directory, timeline, start)


class VolumeLog:
    """The single writer of a volume's WAL. Every call blocks until the disk is done.

    Invariant: `end` is the first byte that is not durable, and `written >= end` the first that is
    not written. Past anything ever written, the files hold zeros. Bytes whose fsync failed are
    discarded, and are written again before a later fsync covers them.
    """

    def __init__(
        self,
        directory: Path,
        start: Lsn,
        lineage: Lineage,
        log_format: LogFormat,
        cipher: VolumeCipher = NO_CIPHER,
    ) -> None:
        """Open the WAL from the segment boundary `start` on.

        An invalid tail is truncated, and files below `start` are deleted.
        """
        self._directory = directory
        self._lineage = lineage
        _remove_below(directory, start)
        self._paths = find_segments(directory)
        self._cipher = cipher
        self._files: dict[Lsn, LogFile] = {}
        """The files open for writing: those written since the last sync, and the one it ended in.
        """
        self.damaged: tuple[Lsn, ...] = ()
        """Pages found damaged at open."""
        self.end = self.written = start
        self._truncating = False
        """True while a truncation that the disk failed is unfinished."""
        if self._paths and cipher.encrypted:
            self._find_end()
        elif self._paths:
            self._recover_tail(log_format)
        self.rename(lineage)

    def write(self, data: bytes) -> None:
        """Append bytes, which are durable after `sync`. After an OSError nothing was appended."""
        if self._truncating:
            self.truncate(self.end)
        begin = wal_segment_start(self.written)
        end = self.written + len(data)
        file = self._files.get(begin)
        if file is None or end - begin > WAL_SEGMENT_BYTES:
            self._write_across(begin, Lsn(end), data)
        else:
            file.write(data)
        self.written = Lsn(end)

    def _write_across(self, begin: Lsn, end: Lsn, data: bytes) -> None:
        """Write bytes that need files which are not open, or more than one."""
        # Allocate first, so that a full disk fails the write before any of it is done.
        files = [self._writable(Lsn(at)) for at in range(begin, end, WAL_SEGMENT_BYTES)]
        marks = [file.mark() for file in files]
        offset = 0
        try:
            for file in files:
                piece = data[offset : offset + WAL_SEGMENT_BYTES - file.filled_bytes]
                file.write(piece)
                offset += len(piece)
        except OSError:
            for file, mark in zip(files, marks, strict=True):
                file.reset(mark)
            raise

    @property
    def last_file(self) -> SegmentFile | None:
        """The open file for the next append, for the C fast path.

        None unless everything written is durable, and always None for an encrypted volume.
        """
        if self.written != self.end or self._truncating or len(self._files) != 1:
            return None
        file = self._files.get(wal_segment_start(self.end))
        return file if isinstance(file, SegmentFile) else None

    def grown(self, end: Lsn) -> None:
        """Record that the C fast path durably extended `last_file` to `end`."""
        self.end = self.written = end

    def sync(self) -> None:
        """Make everything written durable. OSError: none of it is, and all of it is forgotten."""
        if self.written == self.end:
            return
        several = len(self._files) > 1
        files = [self._files[at] for at in sorted(self._files)] if several else self._files.values()
        durable = [file.durable for file in files]
        try:
            for file in files:
                file.sync()
            for file in files:
                file.publish()
        except OSError:
            for file, tail in zip(files, durable, strict=True):
                file.withdraw(tail)
            self.written = self.end
            raise
        self.end = self.written
        if several:
            self._close_full()

    def _close_full(self) -> None:
        # A file that is not full was left by a failed sync and is written to next.
        for start in sorted(self._files)[:-1]:
            if self._files[start].filled_bytes == WAL_SEGMENT_BYTES:
                self._files.pop(start).close()

    def truncate(self, end: Lsn) -> None:
        """Durably discard every byte from `end` on, synced or not.

        After an OSError they are discarded but not durably: call it again. The next write also
        does.
        """
        self.end = self.written = end
        self._truncating = True
        for start in sorted((at for at in self._paths if at >= end), reverse=True):
            self._writable(start).remove()
            del self._files[start], self._paths[start]
        sync_directory(self._directory)
        last = wal_segment_start(end)
        if last in self._paths:
            self._writable(last).truncate(end - last)
        self._truncating = False

    def forget_below(self, start: Lsn) -> list[Path]:
        """Forget the segments that end at or below `start`, and return their files.

        The caller deletes them; if it is interrupted, the next open does.
        """
        files = []
        for at in [at for at in self._paths if at < start]:
            files.append(self._paths.pop(at))
            if not self._cipher.encrypted:
                files.append(sidecar_path(self._directory, at))
            if at in self._files:
                self._files.pop(at).close()
        return files

    def rename(self, lineage: Lineage) -> None:
        """Rename the files after this lineage's timelines. The next open completes it after a
        crash.
        """
        self._lineage = lineage
        before = dict(self._paths)
        for start, path in before.items():
            name = f"{timeline_of(lineage, start):08X}{segment_suffix(start)}"
            if name == path.name:
                continue
            self._paths[start] = path.rename(path.with_name(name))
            if start in self._files:
                self._files[start].path = self._paths[start]
        if before != self._paths:
            sync_directory(self._directory)

    def close(self) -> None:
        """Make the checksums durable too, and close the files."""
        for file in self._files.values():
            file.finish()
            file.close()
        self._files.clear()

    def _writable(self, start: Lsn) -> LogFile:
        file = self._files.get(start)
        if file is None:
            path = self._paths.get(start)
            if path is None:
                timeline = timeline_of(self._lineage, start)
                file = create_file(self._directory, timeline, start, self._cipher)
                self._paths[start] = file.path
            elif self._cipher.encrypted:
                file = EncryptedSegmentFile(path, start, self._cipher)
            else:
                file = SegmentFile.open(path, start)
            self._files[start] = file
        return file

    def _find_end(self) -> None:
        """Find the end of an encrypted WAL: in the first file that is not full.

        That is the last file, or the one before it if a power failure tore an append across both.
        """
        last = max(self._paths)
        for at in (Lsn(last - WAL_SEGMENT_BYTES), last):
            if at in self._paths:
                end = Lsn(at + self._writable(at).filled_bytes)
                if at == last or end < last:
                    self.truncate(end)
                    return

    def _recover_tail(self, log_format: LogFormat) -> None:
        last = max(self._paths)
        judged = [at for at in (Lsn(last - WAL_SEGMENT_BYTES), last) if at in self._paths]
        files = {at: SegmentFile.open(self._paths[at], at) for at in judged}
        self._files.update(files)
        images = [_image(file) for file in files.values()]
        proven = prove_tail(images, log_format.last_record_end)
        for image in images:
            if image.start < proven.end:
                files[image.start].repair(
                    image.data, proven.sound - image.start, proven.end - image.start
                )
        self.truncate(proven.end)
        self.damaged = proven.damaged
        if proven.torn or proven.damaged:
            _log.error(
                "the WAL did not match its checksums",
                directory=str(self._directory),
                kept_up_to=format_lsn(proven.end),
                torn=proven.torn,
                damaged=[format_lsn(lsn) for lsn in proven.damaged],
            )


def _image(file: SegmentFile) -> SegmentImage:
    return SegmentImage(
        start=file.start,
        data=file.read_all(),
        crcs=file.sidecar.crcs,
        tail=file.sidecar.tail,
    )


class ReadSegment(Protocol):
    """A segment file open for reading."""

    start: Lsn
    descriptor: int

    def pages(self, first: int, count: int) -> list[bytes]:
        """Verified pages, the last one as far as it is filled. CorruptWal names the bad one."""

    def close(self) -> None:
        """Close it."""


class _ReadSegment:
    """A segment file open for reading, with its checksums."""

    def __init__(self, path: Path, start: Lsn) -> None:
        self.start = start
        self.sidecar = Sidecar(sidecar_path(path.parent, start), start, writable=False)
        try:
            self.descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            self.sidecar.close()
            raise

    def pages(self, first: int, count: int) -> list[bytes]:
        """Verified pages, the last one as far as it is filled. CorruptWal names the bad one."""
        # Read the tail before the bytes: below it, only a truncation changes them.
        tail = self.sidecar.tail
        data = os.pread(self.descriptor, count * PAGE_BYTES, first * PAGE_BYTES)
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


class LogReader:
    """Reads and verifies a volume's WAL, from any process. Not thread-safe.

    The bytes returned were all in the WAL at one moment during the call. Recent pages and open
    files are cached, so small reads are cheap.
    """

    def __init__(self, volume_dir: Path, log_format: LogFormat) -> None:
        """`volume_dir` is `<data-dir>/volumes/<volume id>`."""
        self._format = log_format
        layout = VolumeLayout(root=volume_dir)
        self._directory = layout.log
        self._shared = SharedState(layout.shared)
        self._generation = self._shared.generation
        self._start = self._shared.start
        self._segments: dict[Lsn, ReadSegment] = {}
        self._paths: dict[Lsn, Path] = {}
        """The last listing of the directory, which takes far longer than opening a file."""
        self._pages: dict[int, bytes] = {}
        """Full pages by number since LSN 0. Only a truncation changes them."""

    def read(self, start: Lsn, end: Lsn) -> bytes:
        """The bytes [start, end).

        BelowLogStart or BeyondLog outside the WAL; BeyondLog also during a truncation (retry).
        CorruptWal if they do not match their checksums.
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
            except CorruptData:
                self._check_bounds(start, end)  # it may have been dropped meanwhile
                if generation % 2 == 0 and generation == self._shared.generation:
                    raise
                continue
            if generation == self._shared.generation:
                return data
        raise BeyondLog("the WAL is being truncated; try again", scl=self._shared.scl)

    def record(self, start: Lsn, limit: Lsn) -> Record:
        """The record at `start`. The WAL must be complete up to `limit`, which lies past it.

        Most records are verified by their own CRC, without reading the whole page. Raises as `read`
        does, and CorruptWal if there is no such record.
        """
        if self._start != self._shared.start:
            self.release_dropped()
        segment = self._segments.get(wal_segment_start(start))
        if segment is not None:
            length = PAGE_BYTES - start % PAGE_BYTES
            data = os.pread(segment.descriptor, length, start - segment.start)
            if (record := self._format.whole_record(data, start)) is not None:
                return record
        return self._format.record_at(self.read, start, limit)

    def segment_at(self, starts: Sequence[int]) -> tuple[Lsn, int] | None:
        """Implements `boreal.engines.native_redo.SegmentAt`. On None, `record` raises the reason.

        What is read through the descriptor is verified by the record CRCs alone.
        """
        self.release_dropped()
        generation = self._shared.generation
        if generation != self._generation:
            self._forget(generation)
        try:
            segment = self._segment(starts[0])
        except (CorruptData, OSError):
            return None
        return segment.start, segment.descriptor

    def release_dropped(self) -> None:
        """Close the files of deleted WAL, which take disk space while they are open."""
        start = self._shared.start
        if start != self._start:
            self._start = start
            for at in [at for at in self._segments if at < start]:
                self._segments.pop(at).close()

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

    def _forget(self, generation: int) -> None:
        for segment in self._segments.values():
            segment.close()
        self._segments.clear()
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
        skip = start - first * PAGE_BYTES
        data = (
            pages[0][skip : skip + end - start]
            if len(pages) == 1
            else b"".join(pages)[skip : skip + end - start]
        )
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
        return _ReadSegment(path, start)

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
            while len(self._segments) >= _OPEN_SEGMENTS:
                self._segments.pop(next(iter(self._segments))).close()
            try:
                segment = self._segments[start] = self._opened(path, start)
            except (CorruptData, FileNotFoundError) as error:
                raise CorruptWal(
                    f"the WAL at {format_lsn(start)} lacks its checksums: {error}", lsn=start
                ) from error
        return segment
