"""One 16 MiB WAL segment file of an encrypted volume (boreal.security.encryption).

The file holds, in this order:
- a header: magic and the segment's first LSN; 4 KiB
- two tail slots: the fill level and the last, partial page; 12 KiB each
- a seed: 16 random bytes
- the full 8 KiB WAL pages, each encrypted separately at a fixed offset

Each page and tail is authenticated together with the previous page's tag, the first with the seed.
So a mixture of two histories, from a crash or from tampering, does not decrypt.

An append encrypts the pages that it fills, and writes the partial page to the slot that does not
hold the newest durable tail. One fsync covers both. A crash leaves the new tail torn or ahead of
its pages, and then the other slot applies. Acknowledged data is never overwritten.

After a failed fsync (storage_node.disk), the newer of two valid tails and its pages may exist only
in the page cache. So opening the file writes them again.

encrypted_file.c appends and reads in the same format, for the fast path and for redo in C.
"""

from __future__ import annotations

import ctypes
import os
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple, Self

from boreal.errors import CorruptData, CorruptWal
from boreal.security.encryption import OVERHEAD_BYTES, TAG_BYTES, VolumeCipher
from boreal.system.files import sync_directory
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, Timeline, format_lsn, wal_file_name
from storage_node.disk import Pread, write_all
from storage_node.log.append_state import AppendState
from storage_node.log.segment_file import SEGMENT_PAGES, ZEROS_AHEAD_BYTES
from storage_node.native_cipher import cipher_address

ENCRYPTED_PAGE_BYTES: Final = PAGE_BYTES + OVERHEAD_BYTES
PAGES_AT: Final = 28 * 1024
TAILS_AT: Final = 4 * 1024
TAIL_SLOT_BYTES: Final = 12 * 1024
_FILE_BYTES: Final = PAGES_AT + SEGMENT_PAGES * ENCRYPTED_PAGE_BYTES
_HEAD: Final = struct.Struct("<8sQ")
_MAGIC: Final = b"BORSEAL1"
_TAIL_HEAD: Final = struct.Struct("<QQ")
"""The unencrypted header of a tail slot: its sequence number and the segment's fill level."""
_PAGE_AAD: Final = struct.Struct("<8sQQ16s")
"""A page's associated data: kind, segment start, page number, and the previous page's tag."""
_TAIL_AAD: Final = struct.Struct("<8sQ16s16s")
"""A tail's associated data: kind, segment start, tail header, and the previous page's tag."""


def offset_of(number: int) -> int:
    """The file offset of page `number`."""
    return PAGES_AT + number * ENCRYPTED_PAGE_BYTES


def begin_file(descriptor: int, start: Lsn) -> bytes:
    """Write the header and a random seed to an empty file, and return the seed."""
    seed = os.urandom(TAG_BYTES)
    write_all(descriptor, _HEAD.pack(_MAGIC, start).ljust(PAGES_AT - TAG_BYTES, b"\0") + seed, 0)
    return seed


class Tail(NamedTuple):
    """A decrypted tail slot: the fill level and the partial page."""

    sequence: int
    filled_bytes: int
    rest: bytes
    """The partial last page."""
    tag: bytes
    """The authentication tag of the last full page, or the file's seed if there is none."""
    stored: bytes
    """The slot's bytes on disk."""


class EncryptedPages:
    """Decrypts pages and tails from an open segment file. It caches nothing."""

    def __init__(
        self, descriptor: int, start: Lsn, cipher: VolumeCipher, pread: Pread = os.pread
    ) -> None:
        """Check the header. CorruptData if the file is not the encrypted segment at `start`."""
        if pread(descriptor, _HEAD.size, 0) != _HEAD.pack(_MAGIC, start):
            raise CorruptData(f"the WAL file of {format_lsn(start)} is not encrypted")
        self.start = start
        self._descriptor = descriptor
        self._pread = pread
        self._cipher = cipher

    def pages(self, first: int, count: int) -> list[bytes]:
        """Decrypt `count` full pages from number `first` on. CorruptWal if one is damaged."""
        data = self._pread(
            self._descriptor, TAG_BYTES + count * ENCRYPTED_PAGE_BYTES, offset_of(first) - TAG_BYTES
        )
        pages = []
        for number in range(count):
            at = TAG_BYTES + number * ENCRYPTED_PAGE_BYTES
            aad = self.page_aad(first + number, data[at - TAG_BYTES : at])
            page = self._cipher.try_decrypt(data[at : at + ENCRYPTED_PAGE_BYTES], aad)
            if page is None or len(page) != PAGE_BYTES:
                lsn = Lsn(self.start + (first + number) * PAGE_BYTES)
                raise CorruptWal(
                    f"the WAL page at {format_lsn(lsn)} is not what was written there; it is not "
                    "served. Read it from another storage node",
                    lsn=lsn,
                )
            pages.append(page)
        return pages

    def encrypt(self, first: int, pages: Sequence[bytes], tag: bytes) -> bytes:
        """Encrypt full pages from number `first` on, chained to the previous page's `tag`."""
        blocks = []
        for number, page in enumerate(pages, first):
            blocks.append(self._cipher.encrypt(page, self.page_aad(number, tag)))
            tag = blocks[-1][-TAG_BYTES:]
        return b"".join(blocks)

    def tag_before(self, number: int) -> bytes:
        """The tag to which page `number` is chained: the previous page's, or the file's seed."""
        return self._pread(self._descriptor, TAG_BYTES, offset_of(number) - TAG_BYTES)

    def page_aad(self, number: int, tag: bytes) -> bytes:
        """The associated data that binds a page to its position and the previous page's `tag`."""
        return _PAGE_AAD.pack(b"log page", self.start, number, tag)

    def tail_aad(self, head: bytes, tag: bytes) -> bytes:
        """The associated data that binds a tail to its header and the last full page's `tag`."""
        return _TAIL_AAD.pack(b"log tail", self.start, head, tag)

    def tails(self) -> Iterator[Tail]:
        """Yield the tail slots that decrypt, newest first."""
        data = self._pread(self._descriptor, 2 * TAIL_SLOT_BYTES, TAILS_AT)
        slots = [data[at : at + TAIL_SLOT_BYTES] for at in (0, TAIL_SLOT_BYTES)]
        found = [(_TAIL_HEAD.unpack_from(s), s) for s in slots if len(s) == TAIL_SLOT_BYTES]
        for (sequence, filled_bytes), slot in sorted(found, reverse=True):
            if filled_bytes > WAL_SEGMENT_BYTES:
                continue
            number, rest_bytes = divmod(filled_bytes, PAGE_BYTES)
            tag = self.tag_before(number)
            stored = slot[: _TAIL_HEAD.size + rest_bytes + OVERHEAD_BYTES]
            aad = self.tail_aad(stored[: _TAIL_HEAD.size], tag)
            rest = self._cipher.try_decrypt(stored[_TAIL_HEAD.size :], aad)
            if rest is not None:
                yield Tail(sequence, filled_bytes, rest, tag, stored)

    def newest(self) -> tuple[Tail, Tail]:
        """Return two of the WAL file's tails (fill level and partial last page): the newest whose
        pages are intact, and one that is known to be durable.

        They may be the same. Raises CorruptData if the file has no usable tail.
        """
        tails = list(self.tails())
        for tail in tails:
            durable = tails[-1]
            first, last = (each.filled_bytes // PAGE_BYTES for each in (durable, tail))
            try:
                # The disk may have taken the tail before the pages.
                if first < last:
                    self.pages(first, last - first)
            except CorruptWal:
                continue
            return tail, durable
        raise CorruptData(
            f"the tail of the WAL file of {format_lsn(self.start)} cannot be read: it was "
            "altered; the node rebuilds its copy once the other five are sound"
        )


class WritePosition(NamedTuple):
    """A position in an encrypted segment file, with the state needed to append there."""

    filled_bytes: int
    rest: bytes
    """The partial last page."""
    tag: bytes
    """The authentication tag of the last full page, or the file's seed if there is none."""


class _NativeTail(ctypes.Structure):
    """C's `struct encrypted_tail`: the last durable tail, while C appends."""

    _fields_ = (
        ("cipher", ctypes.c_void_p),
        *((name, ctypes.c_uint64) for name in ("sequence", "has_failed")),
        ("tag", ctypes.c_uint8 * TAG_BYTES),
        ("rest", ctypes.c_uint8 * PAGE_BYTES),
    )


class EncryptedSegmentFile:
    """An encrypted WAL segment file that is open for writing. Implements `LogFile`.

    Invariant: `durable` is the tail of the last successful sync; the next goes to the other slot.
    """

    can_hand_over = True

    def __init__(self, path: Path, start: Lsn, cipher: VolumeCipher) -> None:
        """Open an existing file. CorruptData if it has no valid tail."""
        self.path = path
        self.start = start
        self._cipher = cipher
        self.descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        try:
            self._pages = EncryptedPages(self.descriptor, start, cipher)
            newest, before = self._pages.newest()
            self._write_again(newest, before)
        except CorruptData, OSError:
            os.close(self.descriptor)
            raise
        self.durable = WritePosition(newest.filled_bytes, newest.rest, newest.tag)
        self.filled_bytes, self._rest, self._tag = self.durable
        self._sequence = newest.sequence
        self._synced = True
        """Whether nothing was written since the last successful sync."""
        self._zeroed_to = offset_of(self.filled_bytes // PAGE_BYTES)
        self._native = _NativeTail()

    @classmethod
    def create(cls, directory: Path, timeline: Timeline, start: Lsn, cipher: VolumeCipher) -> Self:
        """Create an empty, sparse segment. After an OSError nothing is left of it."""
        path = directory / wal_file_name(timeline, start)
        scratch = path.with_suffix(".new")
        try:
            descriptor = os.open(scratch, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
            try:
                os.ftruncate(descriptor, _FILE_BYTES)
                seed = begin_file(descriptor, start)
                pages = EncryptedPages(descriptor, start, cipher)
                head = _TAIL_HEAD.pack(0, 0)
                tail = head + cipher.encrypt(b"", pages.tail_aad(head, seed))
                write_all(descriptor, tail, TAILS_AT)
                os.fsync(descriptor)
            finally:
                os.close(descriptor)
            scratch.replace(path)
            sync_directory(directory)
        except OSError:
            scratch.unlink(missing_ok=True)
            raise
        return cls(path, start, cipher)

    def write(self, data: bytes) -> None:
        """Append bytes that fit in the file. They count only after `sync` and `publish`."""
        self._synced = False
        rest = self._rest + data
        full = len(rest) // PAGE_BYTES
        if full:
            first = self.filled_bytes // PAGE_BYTES
            pages = [rest[at : at + PAGE_BYTES] for at in range(0, full * PAGE_BYTES, PAGE_BYTES)]
            encrypted = self._pages.encrypt(first, pages, self._tag)
            self._zero_ahead(offset_of(first + full), len(data))
            write_all(self.descriptor, encrypted, offset_of(first))
            self._tag = encrypted[-TAG_BYTES:]
            rest = rest[full * PAGE_BYTES :]
        self._rest = rest
        self.filled_bytes += len(data)

    def hand_over(self, state: AppendState) -> None:
        """Put the write position and the last durable tail into `state`, for C to append."""
        tail = self._native
        tail.cipher = cipher_address(self._cipher)
        tail.sequence, tail.has_failed = self._sequence, not self._synced
        ctypes.memmove(tail.tag, self._tag, TAG_BYTES)
        ctypes.memmove(tail.rest, self._rest, len(self._rest))
        state.encrypted, state.zeroed = ctypes.addressof(tail), self._zeroed_to

    def take_back(self, state: AppendState) -> None:
        """Continue from the write position and the tail that C has left in `state`."""
        tail = self._native
        rest = ctypes.string_at(tail.rest, state.filled % PAGE_BYTES)
        self.durable = WritePosition(state.filled, rest, bytes(tail.tag))
        self.reset(self.durable)
        self._sequence, self._synced = tail.sequence, not tail.has_failed
        self._zeroed_to = state.zeroed

    def _zero_ahead(self, end: int, appended_bytes: int) -> None:
        """Write zeros ahead of small appends, so that few fsyncs have to allocate blocks."""
        if end > self._zeroed_to and appended_bytes < ZEROS_AHEAD_BYTES:
            self._zeroed_to = min(end + ZEROS_AHEAD_BYTES, _FILE_BYTES)
            write_all(self.descriptor, bytes(self._zeroed_to - end), end)

    def sync(self) -> None:
        """Make the written bytes durable."""
        head = _TAIL_HEAD.pack(self._sequence + 1, self.filled_bytes)
        tail = head + self._cipher.encrypt(self._rest, self._pages.tail_aad(head, self._tag))
        write_all(self.descriptor, tail, self._tail_at(self._sequence + 1))
        os.fdatasync(self.descriptor)

    def publish(self) -> None:
        """Record the synced write position as `durable`."""
        self._sequence += 1
        self.durable = self.mark()
        self._synced = True

    def mark(self) -> WritePosition:
        """The current write position, for `reset` or `withdraw`."""
        return WritePosition(self.filled_bytes, self._rest, self._tag)

    def reset(self, mark: WritePosition) -> None:
        """Move the write position back to `mark`; the next write overwrites what follows."""
        self.filled_bytes, self._rest, self._tag = mark

    def withdraw(self, mark: WritePosition) -> None:
        """Move both the write position and `durable` back to `mark`."""
        self.durable = mark
        self.reset(mark)

    def truncate(self, filled_bytes: int) -> None:
        """Durably discard everything from `filled_bytes` on. Call it again after an OSError."""
        if self._synced and self.filled_bytes <= filled_bytes:
            return
        number, rest_bytes = divmod(filled_bytes, PAGE_BYTES)
        if number < self.filled_bytes // PAGE_BYTES:
            tag = self._pages.tag_before(number)
            rest = self._pages.pages(number, 1)[0] if rest_bytes else b""
        else:
            tag, rest = self._tag, self._rest
        self._synced = False
        self.withdraw(WritePosition(filled_bytes, rest[:rest_bytes], tag))
        self.sync()
        self.publish()

    def remove(self) -> None:
        """Delete and close the file. The caller must sync the directory."""
        self.path.unlink(missing_ok=True)
        self.close()

    def finish(self) -> None:
        """Do nothing: unlike a plain segment file, this one has no metadata left to sync."""

    def close(self) -> None:
        """Close the file."""
        os.close(self.descriptor)

    def _write_again(self, newest: Tail, durable: Tail) -> None:
        """Rewrite what a failed fsync may have lost. The bytes are reused, not encrypted again."""
        first, last = (offset_of(t.filled_bytes // PAGE_BYTES) for t in (durable, newest))
        if first < last:
            write_all(self.descriptor, os.pread(self.descriptor, last - first, first), first)
        write_all(self.descriptor, newest.stored, self._tail_at(newest.sequence))
        os.fdatasync(self.descriptor)

    @staticmethod
    def _tail_at(sequence: int) -> int:
        return TAILS_AT + sequence % 2 * TAIL_SLOT_BYTES
