"""What a power failure leaves of a directory, given the changes and syncs before it. Pure.

The model assumes of a file system only this:

- A sync of a file makes its content and size durable, but not its name.
- A sync of a directory makes its entries durable, but not its own name.
- A rename is atomic, and so is the write of a sector.

Any other change may be lost, independently of those before and after it. But a sector is written
from the page cache as a whole, so a write that survives in it brings the earlier ones along.
"""

from collections import defaultdict
from dataclasses import dataclass
from enum import Enum
from pathlib import PurePath
from typing import NamedTuple

SECTOR_BYTES = 512


class Inode(NamedTuple):
    """A file or directory. Unlike a file system's, its number is never used again."""

    number: int
    is_directory: bool = False


ROOT = Inode(0, is_directory=True)


class Write(NamedTuple):
    inode: Inode
    offset: int
    data: bytes


class Truncate(NamedTuple):
    inode: Inode
    size_bytes: int


class NameChange(NamedTuple):
    """A creation, link, rename or deletion: (directory, name) -> its inode, or None if deleted."""

    entries: dict[tuple[Inode, str], Inode | None]


class Sync(NamedTuple):
    inode: Inode
    path: PurePath


class Loss(Enum):
    """What becomes of unsynced changes: the chances that a name change and a write survive, and
    whether each sector of a write has a chance of its own.
    """

    NOTHING = 1, 1, False
    EVERYTHING = 0, 0, False
    CONTENTS = 1, 0, False
    REORDERED = 0.5, 0.5, False
    TORN = 0.8, 0.5, True

    def __init__(self, name_chance, write_chance, tears):
        self.name_chance, self.write_chance, self.tears = name_chance, write_chance, tears


@dataclass(eq=False)
class File:
    """A file's content, which is zeros from the end of `data` to `size_bytes`."""

    data: bytearray
    size_bytes: int = 0

    def apply(self, change):
        if isinstance(change, Truncate):
            del self.data[change.size_bytes :]
            self.size_bytes = change.size_bytes
        else:
            end = change.offset + len(change.data)
            self.data += bytes(max(change.offset - len(self.data), 0))
            self.data[change.offset : end] = change.data
            self.size_bytes = max(self.size_bytes, end)


def after_crash(events, loss, random):
    """Map each path that a crash after `events` leaves to its File, or to None for a directory.

    A directory precedes its entries, and hard links share a File. Unknown events are ignored.
    """
    synced_at = defaultdict(int, {e.inode: at for at, e in enumerate(events) if type(e) is Sync})
    entries, synced, unsynced = defaultdict(dict), defaultdict(list), defaultdict(list)
    for at, event in enumerate(events):
        match event:
            case Write(inode) | Truncate(inode):
                (synced if at < synced_at[inode] else unsynced)[inode].append(event)
            case NameChange(changed):
                is_synced = any(at < synced_at[directory] for directory, _ in changed)
                if is_synced or random.random() < loss.name_chance:
                    for (directory, name), inode in changed.items():
                        entries[directory][name] = inode

    inodes, files = dict(_walk(entries, ROOT, PurePath())), {}
    for inode in inodes.values():
        if not inode.is_directory and inode not in files:
            files[inode] = File(bytearray())
            for change in (*synced[inode], *_survivors(unsynced[inode], loss, random)):
                files[inode].apply(change)
    return {path: files.get(inode) for path, inode in inodes.items()}


def _walk(entries, directory, path):
    for name, inode in entries[directory].items():
        if inode is not None:
            yield path / name, inode
            yield from _walk(entries, inode, path / name)


def _survivors(changes, loss, random):
    """The parts of one file's unsynced changes that reach the disk, in order."""
    if loss.write_chance in {0, 1}:
        return changes if loss.write_chance else []
    survivors, written_sectors = [], set()
    for change in reversed(changes):
        survives = random.random() < loss.write_chance
        if isinstance(change, Truncate):
            survivors += [change] if survives else []
            continue
        for part in _by_sector(change):
            sector = part.offset // SECTOR_BYTES
            if survives or sector in written_sectors:
                written_sectors.add(sector)
                survivors.append(part)
            if loss.tears:
                survives = random.random() < loss.write_chance
    return survivors[::-1]


def _by_sector(write):
    for at in range(-(write.offset % SECTOR_BYTES), len(write.data), SECTOR_BYTES):
        begin = max(at, 0)
        yield Write(write.inode, write.offset + begin, write.data[begin : at + SECTOR_BYTES])
