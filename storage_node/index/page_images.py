"""Page images: pages materialized in the background, as of the end of a record.

They are stored in LMDB under `page key, LSN` (big-endian), so finding the newest image at or below
an LSN is one seek. An image includes every record of the page that ends at or below its LSN. After
garbage collection it is the only copy, so it carries a CRC-32C of key and page, checked on every
read.

If a page cannot be materialized (an unsupported record, or damage), a refusal is stored instead.
Reads then fail for that reason until the page's next base record.

In an encrypted volume, `store` encrypts the values and `PageImage` decrypts them; the output of
`image_row` never reaches the disk directly.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import islice, takewhile
from typing import Any, NamedTuple

import google_crc32c

from boreal.encryption import NO_CIPHER, VolumeCipher
from boreal.engines.interface import PageFormat
from boreal.errors import CorruptData, NotMaterializable
from boreal.types import Lsn, PageKey, format_lsn
from storage_node.index.entries import FORK_KEY_BYTES, PAGE_KEY_BYTES
from storage_node.index.imported_pages import pack_page, try_unpack_page
from storage_node.index.relation_metadata import seek_last

_LSN = struct.Struct(">Q")
_PLACE = struct.Struct(f">{FORK_KEY_BYTES}xIQ")
_REFUSAL = struct.Struct("<IHHQ")
"""CRC of the key and the rest; 0xFFFF in place of the hole offset; the reason; the LSN concerned.
"""
_NO_PAGE = 0xFFFF
_IMAGES_PER_PAGE = 8


class Refusal(IntEnum):
    """Why a page has no image. The values are stored."""

    UNKNOWN_RECORD = 1
    DAMAGED = 2


class PageImage(NamedTuple):
    """A stored page image, or a refusal."""

    key: bytes
    lsn: Lsn
    stored: bytes
    cipher: VolumeCipher = NO_CIPHER

    @property
    def valid(self) -> bool:
        """Whether its checksum holds, be it a page or a refusal."""
        return self.intact() is not None or self._refusal() is not None

    def intact(self) -> bytes | None:
        """The page, or None; `content` raises the reason."""
        stored = self.cipher.try_decrypt(self.stored, image_aad(self.key))
        return None if stored is None else try_unpack_page(self.key, stored)

    def content(self, page: PageKey) -> bytes:
        """The page. CorruptData if the image is damaged or was made from damaged data.

        NotMaterializable if it depends on a record that cannot be redone.
        """
        content = self.intact()
        if content is not None:
            return content
        refusal = self._refusal()
        if refusal is None:
            raise CorruptData(
                f"the image of {page} at {format_lsn(self.lsn)} does not match its checksum"
            )
        reason, lsn = refusal
        if reason is Refusal.UNKNOWN_RECORD:
            raise NotMaterializable(
                f"{page} depends on the record at {format_lsn(lsn)}, which storage cannot redo",
                lsn=lsn,
            )
        raise CorruptData(
            f"{page} was lost in garbage collection: it, or the WAL, was damaged on this node. "
            "Read it from another storage node"
        )

    def _refusal(self) -> tuple[Refusal, int] | None:
        stored = self.cipher.try_decrypt(self.stored, image_aad(self.key))
        if stored is None or len(stored) != _REFUSAL.size:
            return None
        crc, mark, reason, lsn = _REFUSAL.unpack(stored)
        if mark != _NO_PAGE or crc != google_crc32c.value(self.key + stored[4:]):
            return None
        return Refusal(reason), lsn


def image_aad(key: bytes) -> bytes:
    """The associated data under which an image is encrypted."""
    return b"versions/" + key


def store(cursor: Any, rows: Sequence[tuple[bytes, bytes]], cipher: VolumeCipher) -> None:
    """Write images and refusals, encrypting them if needed."""
    if cipher.encrypted:
        rows = [(key, cipher.encrypt(value, image_aad(key))) for key, value in rows]
    cursor.putmulti(rows)


def opened(rows: list[tuple[bytes, bytes]], cipher: VolumeCipher) -> list[tuple[bytes, bytes]]:
    """Decrypt rows read from the table. A value that fails becomes empty."""
    if not cipher.encrypted:
        return rows
    return [(key, cipher.try_decrypt(value, image_aad(key)) or b"") for key, value in rows]


def image_key(page_key: bytes, lsn: int) -> bytes:
    """The key of a page's image at `lsn`."""
    return page_key + _LSN.pack(lsn)


def image_row(
    page_key: bytes, lsn: int, content: bytes, page_format: PageFormat
) -> tuple[bytes, bytes]:
    """The key and value of an image."""
    key = page_key + _LSN.pack(lsn)
    return key, pack_page(key, content, page_format.free_space(content))


def image_rows(
    page_keys: Iterable[bytes], lsns: Iterable[int], pages: bytes, page_format: PageFormat
) -> list[tuple[bytes, bytes]]:
    """`image_row` for the pages of one buffer, in its order."""
    size = page_format.page_bytes
    return [
        image_row(key, lsn, pages[at : at + size], page_format)
        for key, lsn, at in zip(page_keys, lsns, range(0, len(pages), size), strict=True)
    ]


def refusal_row(page_key: bytes, lsn: int, reason: Refusal, about: int) -> tuple[bytes, bytes]:
    """Key and value of a refusal."""
    key = page_key + _LSN.pack(lsn)
    rest = _REFUSAL.pack(0, _NO_PAGE, reason, about)[4:]
    return key, google_crc32c.value(key + rest).to_bytes(4, "little") + rest


def last_image(
    cursor: Any, page_key: bytes, lsn: int, cipher: VolumeCipher = NO_CIPHER
) -> PageImage | None:
    """The page's newest image at or below `lsn`."""
    found = seek_last(cursor, page_key + _LSN.pack(lsn), PAGE_KEY_BYTES)
    if found is None:
        return None
    key, stored = found
    return PageImage(key, Lsn(_LSN.unpack_from(key, PAGE_KEY_BYTES)[0]), stored, cipher)


def newest_images(cursor: Any, fork_key: bytes, blocks: range, lsn: int) -> list[bytes]:
    """The keys of the newest images at or below `lsn` of a fork's blocks, in order.

    The scan is bounded, so it misses some blocks if pages have many images.
    """
    if not blocks or not cursor.set_range(fork_key + blocks.start.to_bytes(4, "big")):
        return []
    most = _IMAGES_PER_PAGE * len(blocks)
    end = fork_key + blocks.stop.to_bytes(4, "big")
    keys = list(takewhile(end.__gt__, islice(cursor.iternext(values=False), most)))
    at = _LSN.pack(lsn)
    newest = {key[:PAGE_KEY_BYTES]: key for key in keys if key[PAGE_KEY_BYTES:] <= at}
    if len(keys) == most:  # the last page may have more
        newest.pop(keys[-1][:PAGE_KEY_BYTES], None)
    return list(newest.values())


def lsn_of_row(key: bytes) -> int:
    """The LSN in an image's key."""
    lsn: int = _LSN.unpack_from(key, PAGE_KEY_BYTES)[0]
    return lsn


def positions_of_rows(keys: Sequence[bytes]) -> Iterator[tuple[int, int]]:
    """The block and the LSN in each of these keys."""
    return _PLACE.iter_unpack(b"".join(keys))


def is_needed(lsn: int, until: int, branch_points: Sequence[int]) -> bool:
    """Whether an image is the newest at or below one of the pinned LSNs, which are ascending.

    `until` is where it is superseded by another image, a truncation or a drop.
    """
    at = bisect_left(branch_points, lsn)
    return at < len(branch_points) and branch_points[at] < until


def delete_older(cursor: Any, page_key: bytes, lsn: int, branch_points: Sequence[int] = ()) -> int:
    """Delete a page's images below `lsn` that no branch point needs; return how many."""
    older = []
    found = cursor.set_range(page_key)
    while found and cursor.key()[:PAGE_KEY_BYTES] == page_key and lsn_of_row(cursor.key()) < lsn:
        older.append(lsn_of_row(cursor.key()))
        found = cursor.next()
    following = [*older[1:], lsn]
    useless = [
        each
        for each, until in zip(older, following, strict=False)
        if not is_needed(each, until, branch_points)
    ]
    for each in useless:
        cursor.set_key(page_key + _LSN.pack(each))
        cursor.delete()
    return len(useless)
