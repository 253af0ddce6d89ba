"""Bit flips in a storage node's files: one bit in each of many WAL pages and stored pages.

A single flip would rarely be read during an experiment. Each is recorded first, with the bytes
around it, and is reverted only if the node has not overwritten them since.
"""

from __future__ import annotations

import json
import os
import random
import struct
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from boreal.errors import BadUsage
from boreal.files import write_atomic
from boreal.types import PAGE_BYTES

_MAX_FLIPS_PER_FILE = 4096
_NEWEST_FILES = 2
_SKIPPED_TAIL_PAGES = 2
"""Damage at the end of the WAL would look like a torn write."""
_CONTEXT_BYTES = 16
_PAGE_OFFSETS = range(64, 1024)
"""Past the page header, and inside any value that LMDB keeps in overflow pages."""
_LMDB_PAGE_BYTES = os.sysconf("SC_PAGESIZE")
_LMDB_HEAD = struct.Struct("=Q2xH")
_OVERFLOW = 4
"""MDB_page's number and flags, and P_OVERFLOW (mdb.c). LMDB's own pages have no checksums."""


class _Flip(NamedTuple):
    offset: int
    original: str
    flipped: str


def flip(data_dir: Path, node: str, seed: int) -> None:
    """Flip bits in a paused node. BadUsage if it has no data."""
    rng = random.Random(seed)  # noqa: S311 - must be reproducible
    # Each inode once: clones share WAL files, and two flips could cancel out.
    files = {file[1].stat().st_ino: file for file in _files(data_dir / node)}
    flips = {
        pattern: [_choose(path, page, rng) for page in islice(pages, _MAX_FLIPS_PER_FILE)]
        for pattern, path, pages in files.values()
    }
    if not any(flips.values()):
        raise BadUsage(f"{node} has no WAL or pages")
    write_atomic(_record_path(data_dir, node), json.dumps(flips))
    _change(data_dir, node, back=False)


def flip_back(data_dir: Path, node: str) -> None:
    """Revert the flips, if any, in a stopped node."""
    if _record_path(data_dir, node).exists():
        _change(data_dir, node, back=True)
        _record_path(data_dir, node).unlink()


def _files(node: Path) -> Iterator[tuple[str, Path, Iterator[int]]]:
    """For each file: a glob that will find it again, its path, and its pages' offsets."""
    for log in sorted(node.glob("volumes/*/log")):
        for path in sorted(log.glob("[0-9A-F]" * 24))[-_NEWEST_FILES:]:
            # A failover renames it: the first eight digits are the timeline.
            yield f"{log.relative_to(node)}/*{path.name[8:]}", path, _log_pages(path)
    for path in sorted(node.glob("volumes/*/pages/**/data.mdb")):
        yield str(path.relative_to(node)), path, _stored_pages(path)


def _log_pages(path: Path) -> Iterator[int]:
    written = len(path.read_bytes().rstrip(b"\0"))
    yield from range(0, written - _SKIPPED_TAIL_PAGES * PAGE_BYTES, PAGE_BYTES)


def _stored_pages(path: Path) -> Iterator[int]:
    with path.open("rb") as file:
        for number, page in enumerate(iter(lambda: file.read(_LMDB_PAGE_BYTES), b"")):
            if len(page) == _LMDB_PAGE_BYTES and _LMDB_HEAD.unpack_from(page) == (
                number,
                _OVERFLOW,
            ):
                yield number * _LMDB_PAGE_BYTES


def _choose(path: Path, page: int, rng: random.Random) -> _Flip:
    offset = page + rng.choice(_PAGE_OFFSETS)
    with path.open("rb", buffering=0) as file:
        original = os.pread(file.fileno(), _CONTEXT_BYTES, offset)
    flipped = bytes([original[0] ^ 1 << rng.randrange(8)]) + original[1:]
    return _Flip(offset, original.hex(), flipped.hex())


def _change(data_dir: Path, node: str, *, back: bool) -> None:
    for pattern, flips in json.loads(_record_path(data_dir, node).read_text()).items():
        for path in (data_dir / node).glob(pattern):
            with path.open("r+b", buffering=0) as file:
                for offset, original, flipped in flips:
                    found, wanted = (flipped, original) if back else (original, flipped)
                    if os.pread(file.fileno(), _CONTEXT_BYTES, offset).hex() == found:
                        os.pwrite(file.fileno(), bytes.fromhex(wanted), offset)


def _record_path(data_dir: Path, node: str) -> Path:
    return data_dir / "run" / f"{node}.bits"
