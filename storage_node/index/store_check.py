"""Checks of an image store that the scrubber and the offline check share.

LMDB has no checksums. But each record repeats its key and length, and its checksum covers the key,
so the files tell when LMDB is wrong.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from pathlib import Path
from typing import Final

import lmdb

from boreal.errors import DamagedIndex
from boreal.types import PageKey
from storage_node.index.entries import PAGE_KEY_BYTES, page_of_key
from storage_node.index.image_files import LOCATION
from storage_node.index.image_store import FileUsage, ImageStore

_LMDB_DAMAGE: Final = (
    lmdb.BadValsizeError,
    lmdb.CorruptedError,
    lmdb.CursorFullError,
    lmdb.IncompatibleError,
    lmdb.InvalidError,
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
    struct.error,
    UnicodeDecodeError,
)
"""The exceptions that reading a damaged LMDB raises, if it raises any."""


class NeedsRebuild(DamagedIndex):
    """An LMDB database is damaged, so this node's copy of the volume must be rebuilt. LMDB has no
    checksums, so the extent of the damage is unknown.
    """


@contextmanager
def raising_corrupt_data(directory: Path) -> Iterator[None]:
    """Raise NeedsRebuild in place of the errors of a damaged LMDB below `directory`."""
    try:
        yield
    except _LMDB_DAMAGE as error:
        raise NeedsRebuild(f"LMDB in {directory} is damaged: {error}") from error


class Fault(Enum):
    """The kinds of damage that a row of an image store can have."""

    VALUE = auto()
    """The stored page or note is damaged or missing."""
    HEAD = auto()
    """The page is readable, but its record's head is damaged, so compaction cannot get past it."""
    ROW = auto()
    """The record in the file is intact, but its key or length in LMDB is damaged."""


def inspect(store: ImageStore, key: bytes, location: bytes) -> tuple[bytes | None, Fault | None]:
    """Check one row of a store; return its page or note (None if lost) and its fault (None if
    sound).
    """
    if len(key) != store.format.key_bytes:
        return None, Fault.ROW
    if len(location) != LOCATION.size:  # of the old format
        content = store.content(key, location)
        return content, Fault.VALUE if content is None else None
    number, offset, length = LOCATION.unpack(location)
    record = store.files.read(number, offset, length)
    content = store.format.decode(key, record)
    if content is not None:
        return content, None if record.startswith(store.format.head(key, length)) else Fault.HEAD
    data = store.files.read(number, offset, 2 * store.format.page_bytes)
    own_key, _, own_length = next(store.format.records(data), (key, 0, 0))
    intact = store.format.decode(own_key, data[:own_length]) is not None
    return None, Fault.ROW if intact else Fault.VALUE


def row_page(key: bytes) -> PageKey | None:
    """The page that a row's key names; None if the key is malformed."""
    try:
        return page_of_key(key[:PAGE_KEY_BYTES])
    except ValueError, struct.error:
        return None


def record_bytes(location: bytes) -> int:
    """The size on disk of the record at `location`."""
    return LOCATION.unpack(location)[2] if len(location) == LOCATION.size else len(location)


def damaged_row(store: ImageStore, key: bytes) -> str:
    """The message for a row whose key or location is damaged in LMDB (`Fault.ROW`)."""
    return f"LMDB in {store.database.directory} is damaged at the key {key.hex()}"


class UsageCheck:
    """Checks each image file's count of live bytes against the locations of all rows, which may be
    added over several transactions.

    Compaction deletes a file once it has no live bytes, so a wrong count can lose pages.
    """

    def __init__(self, store: ImageStore, before: Iterable[FileUsage]) -> None:
        """Begin to check the image files' counts of live bytes. `before` is the table `files` as it
        was when the first row was read.
        """
        self._store = store
        self._before = {file.number: file for file in before}
        self._live = Counter[int]()

    def add(self, location: bytes) -> None:
        """Add the length of the record at `location` to the live bytes found in its file."""
        if len(location) == LOCATION.size:
            number, _, length = LOCATION.unpack(location)
            self._live[number] += length

    def mismatches(self, after: Iterable[FileUsage]) -> list[str]:
        """Describe each file whose count of live bytes is wrong, skipping those changed since the
        start.
        """
        listed = {file.number: file for file in after}
        last = max(self._before, default=0)
        found = []
        for number in sorted(listed.keys() | self._live.keys()):
            file = listed.get(number)
            came_and_went = file is None and last < number < max(listed, default=0)
            expected = 0 if file is None else file.live_bytes
            unchanged = file == self._before.get(number) and not came_and_went
            if unchanged and (live := self._live[number]) != expected:
                path = self._store.files.path(number)
                found.append(f"{path} has {live} live bytes, not {expected}")
        return found
