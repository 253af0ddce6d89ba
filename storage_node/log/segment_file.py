"""One 16 MiB WAL segment file and its checksums.

The file is PostgreSQL's own WAL segment, byte for byte. Its *sidecar*, `<segment>.crc`, is
memory-mapped and holds one CRC-32C per full 8 KiB page and one *tail word*: the fill level and the
CRC-32C of the partial last page. The tail word is a single aligned 8-byte store, so a reader always
sees a matching pair.

The file has its full length from the start, but is sparse: it takes space as it is written. So an
idle volume costs little, and no commit needs a whole segment's space on each of six nodes.

Bytes are written and synced first, and the tail word moves afterwards. So a killed process leaves
exactly what it acknowledged. Most appends do not sync the sidecar. After a power failure it may lag
behind the bytes but never lead them, and the WAL beyond it is verified by its record CRCs
(storage_node.log.tail). It is synced when the segment is full, and with each append to the
*continuation*: the rest of a record that began in an earlier file. That record's CRC may be out of
reach, because the earlier file may be deleted or may never have been on this node.

Bytes past the tail word may exist only in the page cache, after a failed fsync (storage_node.disk).
So opening the file rewrites those that are kept and frees the rest.
"""

from __future__ import annotations

import mmap
import os
import struct
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

from google_crc32c import extend, value

from boreal.errors import CorruptData
from boreal.system.files import sync_directory
from boreal.system.shared_memory import mapped_address, words_of
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, Timeline, format_lsn, wal_file_name
from storage_node.disk import write_all
from storage_node.log.append_state import AppendState

SEGMENT_PAGES = WAL_SEGMENT_BYTES // PAGE_BYTES
ZEROS_AHEAD_BYTES = 128 * 1024
"""The unit in which a WAL file is filled with zeros ahead of the appends.

The first write to a block changes file system metadata and doubles the fsync time, whether it was a
hole or preallocated. With zeros written ahead, only one small append in dozens pays that cost.
(PostgreSQL zeroes a whole segment, see `wal_init_zero`; 16 MiB at once on six nodes would stall
commits.)
"""

_MAGIC = int.from_bytes(b"BOREALC1", "little")
_HEADER_BYTES = 64
_SIDECAR_BYTES = _HEADER_BYTES + 4 * SEGMENT_PAGES
_MAGIC_WORD, _START_WORD, _TAIL_WORD = range(3)

WAL_PAGE_HEADER = struct.Struct("<HHIQI4x")
"""PostgreSQL's XLogPageHeaderData: magic, flags, timeline, LSN, and the bytes left of a record."""
FIRST_IS_CONTRECORD = 0x0001
LONG_HEADER_BYTES = 40
"""The size of the header of a segment's first page."""


class Tail(NamedTuple):
    """How far a segment file is filled, and the CRC-32C of its last, partial page (0: none)."""

    filled_bytes: int
    crc: int


def segment_suffix(start: Lsn) -> str:
    """The name of the WAL file at `start` without its timeline prefix."""
    return wal_file_name(0, start)[8:]


def sidecar_path(directory: Path, start: Lsn) -> Path:
    """The path of the checksum file for the WAL file at `start`. It does not depend on the
    timeline.
    """
    return directory / f"{segment_suffix(start)}.crc"


def continuation_end(data: bytes) -> int:
    """The offset in a WAL file at which its first header, and the record that continues there, end.

    `data` is the file's beginning. The offset lies past the file if the record does.
    """
    _, flags, _, _, length = WAL_PAGE_HEADER.unpack_from(data.ljust(LONG_HEADER_BYTES, b"\0"))
    remaining: int = length if flags & FIRST_IS_CONTRECORD else 0
    on_later_pages = max(LONG_HEADER_BYTES + remaining - PAGE_BYTES, 0)
    later_pages = -(-on_later_pages // (PAGE_BYTES - WAL_PAGE_HEADER.size))
    return LONG_HEADER_BYTES + remaining + later_pages * WAL_PAGE_HEADER.size


def page_is_intact(page: bytes, number: int, crcs: Sequence[int], tail: Tail) -> bool:
    """Whether page `number` matches its checksum. Bytes past the tail are ignored."""
    filled = tail.filled_bytes - number * PAGE_BYTES
    if filled >= PAGE_BYTES:
        return int(value(page)) == crcs[number]
    return filled <= 0 or int(value(page[:filled])) == tail.crc


class Sidecar:
    """The memory-mapped checksum file of one WAL segment file."""

    def __init__(self, path: Path, start: Lsn, *, writable: bool) -> None:
        """Map an existing checksum file. Raises CorruptData if it is not for the WAL at `start`."""
        descriptor = os.open(path, (os.O_RDWR if writable else os.O_RDONLY) | os.O_CLOEXEC)
        try:
            if os.fstat(descriptor).st_size != _SIDECAR_BYTES:
                raise CorruptData(f"{path} has the wrong size for a checksum file")
            access = mmap.ACCESS_WRITE if writable else mmap.ACCESS_READ
            self._map = mmap.mmap(descriptor, _SIDECAR_BYTES, access=access)
        finally:
            os.close(descriptor)
        self.address = mapped_address(self._map) if writable else 0
        """The address of the memory mapping, for C code; 0 if it is read-only."""
        self._bytes = memoryview(self._map)
        self._words = words_of(self._bytes[:_HEADER_BYTES])
        self.crcs = self._bytes[_HEADER_BYTES:].cast("I")
        """The CRC-32C of each WAL page; meaningful only where the tail says that the page is
        full.
        """
        if self._words[_MAGIC_WORD] != _MAGIC or self._words[_START_WORD] != start:
            self.close()
            raise CorruptData(f"{path} does not hold the checksums of {format_lsn(start)}")
        if writable:
            self._mark_dirty()  # the previous process may have failed to sync it

    @classmethod
    def create(cls, directory: Path, start: Lsn) -> Self:
        """Create and map the checksum file of an empty WAL segment."""
        path = sidecar_path(directory, start)
        scratch = path.with_suffix(".crc.new")
        header = struct.pack("=QQ", _MAGIC, start)
        with scratch.open("wb") as file:
            file.write(header.ljust(_SIDECAR_BYTES, b"\0"))
            file.flush()
            os.fsync(file.fileno())
        scratch.replace(path)
        return cls(path, start, writable=True)

    @property
    def tail(self) -> Tail:
        """The WAL file's fill level and its last page's CRC, read atomically.

        It is meaningless if the checksum file is damaged.
        """
        word = self._words[_TAIL_WORD]
        return Tail(word >> 32, word & 0xFFFFFFFF)

    @tail.setter
    def tail(self, tail: Tail) -> None:
        self._words[_TAIL_WORD] = tail.filled_bytes << 32 | tail.crc

    def clear_past_tail(self) -> None:
        """Zero the CRCs of the pages that are not full.

        After a power failure, a later tail word may be on disk without its pages' CRCs. A zero is
        then known to be unwritten, while the CRC of former WAL would make its page look damaged.
        """
        at = _HEADER_BYTES + self.tail.filled_bytes // PAGE_BYTES * self.crcs.itemsize
        self._bytes[at:] = bytes(_SIDECAR_BYTES - at)

    def sync(self) -> None:
        """Sync the checksum file. After an OSError, the next sync writes all of it."""
        try:
            self._map.flush()
        except OSError:
            self._mark_dirty()
            raise

    def _mark_dirty(self) -> None:
        """Dirty every page of the mapping, so that the next sync writes them all."""
        self._map[:] = self._map[:]

    def close(self) -> None:
        """Unmap the checksum file."""
        for view in (self.crcs, self._words, self._bytes):
            view.release()
        self._map.close()


class SegmentFile:
    """A WAL segment file open for writing. Implements `LogFile`.

    Invariant: `sidecar.tail.filled_bytes <= filled_bytes <= _written_bytes`. The first is durable.
    The bytes past the last are zeros, explicitly written up to `_zeroed_bytes`.
    """

    def __init__(self, path: Path, start: Lsn, sidecar: Sidecar) -> None:
        self.path = path
        self.start = start
        self.sidecar = sidecar
        self.descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        self.filled_bytes, self._crc = sidecar.tail
        self._written_bytes = self._zeroed_bytes = self.filled_bytes
        self._continuation_end = self._read_continuation_end()

    @classmethod
    def create(cls, directory: Path, timeline: Timeline, start: Lsn) -> Self:
        """Create an empty WAL segment file and its checksum file.

        After an OSError, such as a full disk, only the checksum file is left.
        """
        path = directory / wal_file_name(timeline, start)
        scratch = path.with_suffix(".new")
        sidecar = Sidecar.create(directory, start)
        try:
            descriptor = os.open(scratch, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
            try:
                os.ftruncate(descriptor, WAL_SEGMENT_BYTES)
                os.fsync(descriptor)
            finally:
                os.close(descriptor)
            scratch.replace(path)
            sync_directory(directory)
        except OSError:
            scratch.unlink(missing_ok=True)
            sidecar.close()
            raise
        return cls(path, start, sidecar)

    @classmethod
    def open(cls, path: Path, start: Lsn) -> Self:
        """Open an existing WAL file. A missing or mismatched checksum file is replaced by an empty
        one.
        """
        try:
            sidecar = Sidecar(sidecar_path(path.parent, start), start, writable=True)
        except FileNotFoundError, CorruptData:
            sidecar = Sidecar.create(path.parent, start)
        if sidecar.tail.filled_bytes > WAL_SEGMENT_BYTES:
            sidecar.tail = Tail(0, 0)
        return cls(path, start, sidecar)

    def _read_continuation_end(self) -> int:
        return continuation_end(os.pread(self.descriptor, LONG_HEADER_BYTES, 0))

    @property
    def can_hand_over(self) -> bool:
        """Whether the continuation is complete, so that C may append. C never syncs the sidecar."""
        return self.filled_bytes >= self._continuation_end

    def hand_over(self, state: AppendState) -> None:
        """Put the write position and the checksums into `state`, for C to append."""
        state.sidecar, state.crc = self.sidecar.address, self._crc
        state.written, state.zeroed = self._written_bytes, self._zeroed_bytes

    def take_back(self, state: AppendState) -> None:
        """Continue from the write position that C has left in `state`."""
        self.filled_bytes, self._crc = state.filled, state.crc
        self._written_bytes, self._zeroed_bytes = state.written, state.zeroed

    def read_all(self) -> bytes:
        """Read the whole WAL file, without verifying it."""
        data = os.pread(self.descriptor, WAL_SEGMENT_BYTES, 0)
        return data.ljust(WAL_SEGMENT_BYTES, b"\0")

    def write(self, data: bytes) -> None:
        """Append bytes that fit in the file, and update the checksums.

        The bytes count after `sync` and `publish`. After an OSError nothing was appended.
        """
        # Before the write: one that fails halfway still leaves bytes behind.
        end = self.filled_bytes + len(data)
        self._written_bytes = max(self._written_bytes, end)
        write_all(self.descriptor, data, self.filled_bytes)
        if self.filled_bytes < LONG_HEADER_BYTES:
            self._continuation_end = self._read_continuation_end()
        if end > self._zeroed_bytes and len(data) < ZEROS_AHEAD_BYTES:
            ahead = -end % ZEROS_AHEAD_BYTES
            with suppress(OSError):  # it reads as zeros in any case
                os.pwrite(self.descriptor, bytes(ahead), end)
            self._zeroed_bytes = end + ahead
        self._update_checksums(data)

    def _update_checksums(self, data: bytes) -> None:
        """Add written bytes to the checksums."""
        filled, crc, offset = self.filled_bytes, self._crc, 0
        if filled % PAGE_BYTES + len(data) < PAGE_BYTES:  # as most commits do
            self.filled_bytes, self._crc = filled + len(data), extend(crc, data)
            return
        while offset < len(data):
            piece = data[offset : offset + PAGE_BYTES - filled % PAGE_BYTES]
            crc = extend(crc, piece)
            offset += len(piece)
            filled += len(piece)
            if filled % PAGE_BYTES == 0:
                # Readers ignore this CRC until the tail says that the page is full.
                self.sidecar.crcs[filled // PAGE_BYTES - 1] = crc
                crc = 0
        self.filled_bytes, self._crc = filled, crc

    def sync(self) -> None:
        """Make the written bytes durable."""
        os.fdatasync(self.descriptor)

    def publish(self) -> None:
        """Make the synced bytes visible to readers. After an OSError, `withdraw` them."""
        is_continuation = self.durable.filled_bytes < self._continuation_end
        self.sidecar.tail = self.mark()
        if is_continuation or self.filled_bytes == WAL_SEGMENT_BYTES:
            self.sidecar.sync()

    @property
    def durable(self) -> Tail:
        """The write position as of the last `publish`."""
        return self.sidecar.tail

    def mark(self) -> Tail:
        """The current write position, to pass to `reset` or `withdraw`."""
        return Tail(self.filled_bytes, self._crc)

    def reset(self, mark: Tail) -> None:
        """Move the write position back to `mark`; the next write overwrites what follows."""
        self.filled_bytes, self._crc = mark
        self._zeroed_bytes = self.filled_bytes

    def withdraw(self, tail: Tail) -> None:
        """Move the write position back to `tail`, and hide the bytes after it from readers."""
        self.sidecar.tail = tail
        self.reset(tail)

    def repair(self, data: bytes, sound_bytes: int, filled_bytes: int) -> None:
        """Durably set the WAL file and its checksums to the fill level that crash recovery found.

        `data` is the whole file. Checksums below `sound_bytes` are kept, later ones are computed
        from `data`, and every byte past `filled_bytes` becomes zero.
        """
        filled_bytes = max(0, min(filled_bytes, WAL_SEGMENT_BYTES))
        first = max(0, min(sound_bytes, filled_bytes - filled_bytes % PAGE_BYTES))
        unproven = min(first, self.filled_bytes - self.filled_bytes % PAGE_BYTES)
        if filled_bytes < WAL_SEGMENT_BYTES:
            self._free_tail(filled_bytes)
        write_all(self.descriptor, data[unproven:filled_bytes], unproven)
        os.fdatasync(self.descriptor)
        self.filled_bytes, self._crc = first, 0
        self._update_checksums(data[first:filled_bytes])
        self.sidecar.tail = self.mark()
        self.sidecar.clear_past_tail()
        self.sidecar.sync()
        self._written_bytes = self._zeroed_bytes = self.filled_bytes

    def _free_tail(self, filled_bytes: int) -> None:
        """Replace everything past `filled_bytes` with a hole, on disk and in the page cache."""
        os.ftruncate(self.descriptor, filled_bytes)
        with suppress(OSError):  # on a full disk the file stays short, and appends fail
            os.ftruncate(self.descriptor, WAL_SEGMENT_BYTES)

    def truncate(self, filled_bytes: int) -> None:
        """Durably discard everything from `filled_bytes` on, overwriting it with zeros.

        After an OSError it is discarded but may reappear after a power failure: call it again.
        """
        if self._written_bytes <= filled_bytes:
            return
        number, kept_bytes = divmod(filled_bytes, PAGE_BYTES)
        page = os.pread(self.descriptor, PAGE_BYTES, number * PAGE_BYTES)
        crc = value(page[:kept_bytes])
        if kept_bytes and not page_is_intact(page, number, self.sidecar.crcs, self.sidecar.tail):
            crc ^= 0xFFFFFFFF  # a damaged page must not look intact afterwards
        self.withdraw(Tail(filled_bytes, crc))
        self.sidecar.clear_past_tail()
        write_all(self.descriptor, bytes(self._written_bytes - filled_bytes), filled_bytes)
        os.fdatasync(self.descriptor)
        self.sidecar.sync()
        self._written_bytes = filled_bytes

    def remove(self) -> None:
        """Delete and close the WAL file and its checksum file. The directory is not synced yet."""
        self.path.unlink(missing_ok=True)
        sidecar_path(self.path.parent, self.start).unlink(missing_ok=True)
        self.close()

    def finish(self) -> None:
        """Sync the checksum file, which most appends do not."""
        self.sidecar.sync()

    def close(self) -> None:
        """Close the file and unmap its checksums."""
        os.close(self.descriptor)
        self.sidecar.close()
