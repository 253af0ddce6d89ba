"""A random history of a MySQL volume: its WAL, and a model of its pages and its volume state.

The redo is hand-made and of the simplest types; tests of InnoDB's redo use a real server.
"""

from __future__ import annotations

import random
import struct
from dataclasses import dataclass, replace

import google_crc32c

from boreal.engines.mysql import items
from boreal.engines.mysql.items import NO_SPACE, PAGE_BYTES, Framer, fork_of
from boreal.engines.mysql.redo_file import lsn_of
from boreal.engines.mysql.volume_state import VolumeFile, VolumeState
from boreal.types import WAL_SEGMENT_BYTES

ZEROS = bytes(PAGE_BYTES)
SYSTEM = 4711
SPACES = (0, 7, 300, 2**32 - 17, 2**32 - 2)
_BLOCKS = 12


def compressed(number):
    """InnoDB's compressed integer, in its shortest or its longest form."""
    return bytes((number,)) if number < 0x80 else b"\xf0" + number.to_bytes(4, "big")


def write_string(space, block, offset, data):
    head = b"\x9e" + compressed(space) + compressed(block)
    return head + struct.pack(">HH", offset, len(data)) + data


def init_page(space, block):
    return b"\xbb" + compressed(space) + compressed(block)


def misfit(space, block):
    """An insert into an undo page, which fits no page of zeros."""
    return b"\x94" + compressed(space) + compressed(block) + struct.pack(">H", 16380) + bytes(16380)


def auto_increment(table, version, value):
    return b"\xbe" + compressed(table) + compressed(version) + b"\2" + compressed(value)


def stamped(page, sn):
    page = bytearray(page)
    lsn = lsn_of(sn).to_bytes(8, "big")
    page[16:24], page[-4:] = lsn, lsn[4:]
    crc = google_crc32c.value(bytes(page[4:26])) ^ google_crc32c.value(bytes(page[38:-8]))
    page[:4] = page[-8:-4] = crc.to_bytes(4, "big")
    return bytes(page)


@dataclass(frozen=True)
class Snapshot:
    state: VolumeState
    """Without table metadata."""
    pages: dict
    """By fork and block. A missing one is zeros."""

    @property
    def lsn(self):
        return self.state.end


class MysqlHistory:
    """`wal` begins at `start`, and the history `padding` bytes later."""

    start = WAL_SEGMENT_BYTES

    def __init__(self, seed, records, *, padding=0):
        self._random = random.Random(seed)
        self._framer = Framer(self.start, 0, SYSTEM)
        self.wal = bytearray(self._framer.commit(0))
        while len(self.wal) < padding:
            self.wal += self._framer.record(items.redo_item(0, b"\x20" * 8000))
        self._files = {n: VolumeFile(n, f"t{n}.ibd", 0, space) for n, space in enumerate(SPACES)}
        self._files |= {n: VolumeFile(n, f"binlog.{n}", 0, NO_SPACE) for n in (5, 6, 7)}
        self._next_file, self._sn, self._checkpoint, self._directories = 8, 1000, 0, set()
        self._pages = {
            (fork_of(file.number, file.space), block): self._random.randbytes(PAGE_BYTES)
            for file in self._files.values()
            for block in (1, 2, 5)
        }
        self.snapshots = [self._snapshot()]
        for number in range(1, records + 1):
            count = self._random.choice((1, 1, 2, 6))
            self.wal += self._framer.record(b"".join(self._item() for _ in range(count)))
            if number % 3 == 0:
                self.wal += self._framer.commit(number)
            if number % (records // 10) == 0:
                self.snapshots.append(self._snapshot())

    @property
    def end(self):
        return self._framer.at

    def read(self, start, end):
        return bytes(self.wal[start - self.start : end - self.start])

    def _snapshot(self):
        state = VolumeState(
            end=self._framer.at,
            last_record=self._framer.previous,
            files=dict(self._files),
            directories=frozenset(self._directories),
            next_file=self._next_file,
            redo_sn=self._sn,
            checkpoint_lsn=self._checkpoint,
        )
        return Snapshot(state, dict(self._pages))

    def _item(self):
        file = self._random.choice(list(self._files.values()))
        usual = (self._bytes,) * 2 if file.space == NO_SPACE else (self._redo, self._page)
        kinds = (*usual, self._size, self._replace, self._other)
        return self._random.choices(kinds, (100, 4, 4, 1, 2))[0](file)

    def _redo(self, _file):
        spaces = [file.space for file in self._files.values() if file.space != NO_SPACE]
        sn, data = self._sn, b""
        for _ in range(self._random.choice((1, 3, 10, 10, 10, 10, 10, 300))):
            space = self._random.choice(spaces)
            block = min(self._random.randrange(_BLOCKS), self._random.randrange(_BLOCKS))
            key = (fork_of(0, space), block)
            if self._random.random() < 0.005:
                page = bytearray(PAGE_BYTES)
                page[4:8], page[34:38] = block.to_bytes(4, "big"), space.to_bytes(4, "big")
                data += init_page(space, block)
            else:
                page, text = bytearray(self._pages.get(key, ZEROS)), self._random.randbytes(60)
                offset = self._random.randrange(PAGE_BYTES - 59)
                page[offset : offset + 60] = text
                data += write_string(space, block, offset, text)
            self._pages[key] = stamped(page, sn + len(data))
        self._sn += len(data)
        return items.redo_item(sn, data)

    def _page(self, file):
        block = self._random.randrange(_BLOCKS)
        start, end = sorted(self._random.randrange(PAGE_BYTES + 1) for _ in range(2))
        page = bytearray(self._random.randbytes(PAGE_BYTES))
        page[start:end] = bytes(end - start)
        self._pages[fork_of(0, file.space), block] = bytes(page)
        return items.page_item(file.space, block, bytes(page), (start, end))

    def _bytes(self, file):
        offset = self._random.choice((0, self._random.randrange(_BLOCKS * PAGE_BYTES)))
        data = self._random.randbytes(self._random.choice((1, *[700] * 20, 40_000, 140_000)))
        self._write(file, offset, data)
        size_bytes = max(file.size_bytes, offset + len(data))
        self._files[file.number] = replace(file, size_bytes=size_bytes)
        return items.bytes_item(file.number, offset, data)

    def _write(self, file, offset, data):
        while data:
            block, at = divmod(offset, PAGE_BYTES)
            key, part = (fork_of(file.number, NO_SPACE), block), data[: PAGE_BYTES - at]
            page = self._pages.get(key, ZEROS)
            self._pages[key] = page[:at] + part + page[at + len(part) :]
            offset, data = offset + len(part), data[len(part) :]

    def _size(self, file):
        size_bytes = self._random.choice((0, self._random.randrange(2 * _BLOCKS))) * PAGE_BYTES
        if file.space == NO_SPACE and self._random.random() < 0.5:
            size_bytes += 1000
            self._write(file, size_bytes, bytes(PAGE_BYTES - 1000))
        self._drop(file, -(-size_bytes // PAGE_BYTES))
        self._files[file.number] = replace(file, size_bytes=size_bytes)
        return items.size_item(file.number, file.space, size_bytes)

    def _drop(self, file, first=0):
        fork = fork_of(file.number, file.space)
        self._pages = {k: page for k, page in self._pages.items() if k[0] != fork or k[1] < first}

    def _replace(self, file):
        """Delete a file, and create another with its name and its space id."""
        self._drop(file)
        del self._files[file.number]
        number, self._next_file = self._next_file, self._next_file + 1
        self._files[number] = VolumeFile(number, file.name, 0, file.space)
        made = items.gone_item(file.number, file.space) + items.name_item(number, file.name)
        return made + items.space_item(number, file.space, NO_SPACE)

    def _other(self, file):
        name = f"d{self._random.randrange(3)}"
        self._directories ^= {name}
        self._checkpoint = lsn_of(self._sn)
        self._files[file.number] = replace(file, name=f"{name}/{file.number}")
        return (
            (items.mkdir_item if name in self._directories else items.rmdir_item)(name)
            + items.checkpoint_item(self._checkpoint)
            + items.name_item(file.number, f"{name}/{file.number}")
        )
