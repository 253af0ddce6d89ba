"""A full WAL segment in compressed form. It takes the place and the name of the segment's file.

    head    magic; the file offset of each block, and that of the end
    block   CRC-32C, and two WAL pages as one zstd frame

In an encrypted volume the frame is encrypted. The checksum and the encryption cover the block's
LSN, so a damaged offset cannot yield other pages. The file never changes.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable
from compression import zstd
from itertools import accumulate
from pathlib import Path
from typing import Final

from google_crc32c import value

from boreal.errors import CorruptWal
from boreal.security.encryption import VolumeCipher
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, format_lsn
from storage_node.disk import Pread

SCRATCH_FILE: Final = "compressed.new"
"""The temporary name, in the WAL directory, of a compressed file until it replaces the original."""
_MAGIC: Final = b"BORZWAL1"
_BLOCK_PAGES: Final = 2
_BLOCK_BYTES: Final = _BLOCK_PAGES * PAGE_BYTES
_HEAD: Final = struct.Struct(f"<8s{WAL_SEGMENT_BYTES // _BLOCK_BYTES + 1}I")
_CRC_BYTES: Final = 4
_READ_BYTES: Final = 1 << 20
_ZSTD_LEVEL: Final = 1


def is_compressed(path: Path) -> bool:
    """Whether the WAL segment file at `path` is compressed. Raises OSError."""
    with path.open("rb", buffering=0) as file:
        return has_magic(file.fileno())


def has_magic(descriptor: int) -> bool:
    """Whether an open WAL segment file is compressed, going by its first bytes."""
    return os.pread(descriptor, len(_MAGIC), 0) == _MAGIC


def compress(read: Callable[[Lsn, Lsn], bytes], start: Lsn, cipher: VolumeCipher) -> bytes:
    """Compress the WAL segment at `start`, and return the content of its compressed file."""
    compressor, blocks = zstd.ZstdCompressor(_ZSTD_LEVEL), []
    for begin in range(start, start + WAL_SEGMENT_BYTES, _READ_BYTES):
        wal = read(Lsn(begin), Lsn(begin + _READ_BYTES))
        for at in range(0, _READ_BYTES, _BLOCK_BYTES):
            frame = compressor.compress(wal[at : at + _BLOCK_BYTES], compressor.FLUSH_FRAME)
            body = cipher.encrypt(frame, _aad(begin + at))
            blocks.append(_checksum(begin + at, body) + body)
    offsets = accumulate(map(len, blocks), initial=_HEAD.size)
    return b"".join((_HEAD.pack(_MAGIC, *offsets), *blocks))


class CompressedPages:
    """Reads WAL pages from an open compressed segment file."""

    def __init__(
        self, descriptor: int, start: Lsn, cipher: VolumeCipher, pread: Pread = os.pread
    ) -> None:
        self._descriptor = descriptor
        self._start = start
        self._cipher = cipher
        self._pread = pread
        self._head = pread(descriptor, _HEAD.size, 0).ljust(_HEAD.size, b"\0")

    def pages(self, first: int, count: int) -> list[bytes]:
        """Read and verify `count` WAL pages from page `first` on. Raises CorruptWal at a damaged
        one.
        """
        pages, block = [], b""
        for number in range(first, first + count):
            at = number % _BLOCK_PAGES * PAGE_BYTES
            if not (at and block):
                block = self._block_of(number)
            pages.append(block[at : at + PAGE_BYTES])
        return pages

    def _block_of(self, page: int) -> bytes:
        number = page // _BLOCK_PAGES
        begin, end = struct.unpack_from("<II", self._head, len(_MAGIC) + 4 * number)
        if self._head.startswith(_MAGIC) and 0 < end - begin < 2 * _BLOCK_BYTES:
            stored = self._pread(self._descriptor, end - begin, begin)
            lsn, body = self._start + number * _BLOCK_BYTES, stored[_CRC_BYTES:]
            is_intact = stored.startswith(_checksum(lsn, body))
            if is_intact and (frame := self._cipher.try_decrypt(body, _aad(lsn))):
                return zstd.decompress(frame)
        lsn = self._start + page * PAGE_BYTES
        raise CorruptWal(
            f"the compressed WAL page at {format_lsn(lsn)} does not match its checksum; it is not "
            "served. Read it from another storage node",
            lsn=lsn,
        )


def _aad(lsn: int) -> bytes:
    return b"log block" + lsn.to_bytes(8)


def _checksum(lsn: int, body: bytes) -> bytes:
    return int(value(_aad(lsn) + body)).to_bytes(_CRC_BYTES)
