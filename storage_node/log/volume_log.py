"""A volume's WAL on disk, and its single writer. storage_node.log.log_reader reads it.

It is a directory of segment files (storage_node.log.segment_file) that `pg_waldump` can read. As in
PostgreSQL, a file is named after the newest timeline that begins before its end. Files that are
only history may be compressed (storage_node.log.compression).
"""

from __future__ import annotations

import re
import shutil
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Protocol

from boreal.engines.interface import LogFormat
from boreal.errors import CorruptData
from boreal.observability import logs
from boreal.quorum import Lineage
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.system.files import sync_directory
from boreal.types import (
    PAGE_BYTES,
    WAL_SEGMENT_BYTES,
    Lsn,
    Timeline,
    format_lsn,
    wal_file_name,
    wal_segment_start,
)
from storage_node.log.append_state import AppendableFile
from storage_node.log.compressed_file import SCRATCH_FILE, CompressedPages, is_compressed
from storage_node.log.encrypted_file import EncryptedSegmentFile
from storage_node.log.segment_file import (
    SEGMENT_PAGES,
    SegmentFile,
    segment_suffix,
    sidecar_path,
)
from storage_node.log.tail import SegmentImage, prove_tail

REPAIR_DIRECTORY = "repair"
"""The subdirectory of the WAL directory in which a damaged file's replacement is written."""
_WAL_FILE = re.compile(r"[0-9A-F]{24}")
_SIDECAR = re.compile(r"[0-9A-F]{16}\.crc")
_SEGMENTS_PER_ID = 0x1_0000_0000 // WAL_SEGMENT_BYTES

_log = logs.Log()


def timeline_at(lineage: Lineage, lsn: int) -> Timeline:
    """The timeline of the WAL byte at `lsn`: each distinct start in the lineage opens one."""
    return Timeline(max(len({entry.start for entry in lineage.entries if entry.start <= lsn}), 1))


def timeline_of(lineage: Lineage, start: Lsn) -> Timeline:
    """The timeline that names the segment file which begins at `start`."""
    return timeline_at(lineage, start + WAL_SEGMENT_BYTES - 1)


def find_segments(directory: Path) -> dict[Lsn, Path]:
    """The segment files in a WAL directory, by their start LSN, ascending."""
    found = {}
    for path in directory.iterdir():
        if _WAL_FILE.fullmatch(path.name):
            found[_start_of(path.name[8:])] = path
    return dict(sorted(found.items()))


def _start_of(suffix: str) -> Lsn:
    """The start LSN of a WAL file, from its name without the timeline (`segment_suffix`)."""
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


class LogFile(AppendableFile, Protocol):
    """A WAL segment file open for writing: a SegmentFile or an EncryptedSegmentFile.

    A mark is an opaque write position.
    """

    path: Path

    @property
    def can_hand_over(self) -> bool:
        """Whether the next append may be left to C."""

    @property
    def durable(self) -> Any:
        """The write position as of the last `publish`."""

    def write(self, data: bytes) -> None:
        """Append bytes that fit in the file. They count after `sync` and `publish`.

        After an OSError nothing was appended.
        """

    def sync(self) -> None:
        """Make the written bytes durable."""

    def publish(self) -> None:
        """Make the synced bytes visible to readers. After an OSError, `withdraw` them."""

    def mark(self) -> Any:
        """The current write position."""

    def reset(self, mark: Any) -> None:
        """Move the write position back to `mark`; the next write overwrites what follows."""

    def withdraw(self, mark: Any) -> None:
        """Move the write position back to `mark`, and unpublish what follows, as it is not
        durable.
        """

    def truncate(self, filled_bytes: int) -> None:
        """Durably discard everything from `filled_bytes` on.

        After an OSError it is discarded but may reappear after a power failure: call it again.
        """

    def remove(self) -> None:
        """Delete the WAL file."""

    def finish(self) -> None:
        """Sync any metadata, such as checksums, whose sync was deferred until the WAL is closed."""

    def close(self) -> None:
        """Close the WAL file."""


def create_file(directory: Path, timeline: Timeline, start: Lsn, cipher: VolumeCipher) -> LogFile:
    """Create an empty WAL segment file. Raises OSError if the disk is full."""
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
        shutil.rmtree(directory / REPAIR_DIRECTORY, ignore_errors=True)
        (directory / SCRATCH_FILE).unlink(missing_ok=True)
        self._paths = find_segments(directory)
        self._cipher = cipher
        self._files: dict[Lsn, LogFile] = {}
        """The files open for writing: those written since the last sync, and the last one
        synced.
        """
        self.damaged: set[Lsn] = set()
        """The LSNs of the WAL pages known to be damaged, until their file is replaced or
        deleted.
        """
        self.end = self.written = start
        self._truncating = False
        """Whether a truncation failed with a disk error, and has yet to be completed."""
        for at in list(self._paths)[-2:]:  # a branch may end in its parent's history
            self._expand(at)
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
        """Write WAL that spans several files, or goes to a file that is not open yet."""
        # Create them first, so that a failure to do so leaves nothing written.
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
    def last_file(self) -> AppendableFile | None:
        """The open file for the next append, for the C fast path.

        None unless everything written is durable, and the file can be handed over.
        """
        is_settled = self.written == self.end and not self._truncating and len(self._files) == 1
        file = self._files.get(wal_segment_start(self.end)) if is_settled else None
        return file if file is not None and file.can_hand_over else None

    def path_of(self, start: Lsn) -> Path | None:
        """The path of the WAL file that begins at `start`; None if it is not kept."""
        return self._paths.get(start)

    def grown(self, end: Lsn) -> None:
        """Record that the C fast path durably extended `last_file` to `end`."""
        self.end = self.written = end

    def sync(self) -> None:
        """Make all written WAL durable. On an OSError, all WAL since the last sync is discarded."""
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
        self.damaged = {lsn for lsn in self.damaged if lsn < end}
        for start in sorted((at for at in self._paths if at >= end), reverse=True):
            self._writable(start).remove()
            del self._files[start], self._paths[start]
        sync_directory(self._directory)
        last = wal_segment_start(end)
        if last in self._paths:
            try:
                self._writable(last).truncate(end - last)
            except CorruptData:  # an encrypted page is cut only if it decrypts
                self.damaged.add(Lsn(end - end % PAGE_BYTES))
                raise
        self._truncating = False

    def replace(self, start: Lsn, replacement: Path) -> None:
        """Durably replace the WAL file at `start` with a synced file that holds the same WAL.

        A crash between the two renames leaves the right bytes with the former checksums.
        """
        if start in self._files:
            self._files.pop(start).close()
        name = wal_file_name(timeline_of(self._lineage, start), start)
        self._paths[start] = replacement.replace(self._paths.get(start, self._directory / name))
        if not self._cipher.encrypted:
            sidecar_path(replacement.parent, start).replace(sidecar_path(self._directory, start))
        sync_directory(self._directory)
        self.damaged = {lsn for lsn in self.damaged if wal_segment_start(lsn) != start}

    def forget_below(self, start: Lsn) -> list[Path]:
        """Forget the segments that end at or below `start`, and return their files.

        The caller deletes them; if it is interrupted, the next open does.
        """
        self.damaged = {lsn for lsn in self.damaged if lsn >= start}
        files = []
        for at in [at for at in self._paths if at < start]:
            files.append(self._paths.pop(at))
            if not self._cipher.encrypted:
                files.append(sidecar_path(self._directory, at))
            if at in self._files:
                self._files.pop(at).close()
        return files

    def rename(self, lineage: Lineage) -> None:
        """Rename the WAL files to match the timelines of `lineage`.

        After a crash, the next open completes the renaming.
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
        """Sync the checksums, and close the open WAL files."""
        for file in self._files.values():
            file.finish()
            file.close()
        self._files.clear()

    def _writable(self, start: Lsn) -> LogFile:
        file = self._files.get(start)
        if file is None:
            self._expand(start)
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

    def _expand(self, start: Lsn) -> None:
        """Durably decompress the WAL file at `start`, if it is compressed, so that it is writable.

        Raises CorruptWal or OSError.
        """
        path, scratch = self._paths.get(start), self._directory / REPAIR_DIRECTORY
        if path is None or not is_compressed(path):
            return
        with path.open("rb") as stored:
            pages = CompressedPages(stored.fileno(), start, self._cipher).pages(0, SEGMENT_PAGES)
        scratch.mkdir(exist_ok=True)
        with closing(create_file(scratch, Timeline(1), start, self._cipher)) as file:
            file.write(b"".join(pages))
            file.sync()
            file.publish()
            file.finish()
        self.replace(start, file.path)
        with suppress(OSError):  # a repair is using it
            scratch.rmdir()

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
        self.damaged = set(proven.damaged)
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
