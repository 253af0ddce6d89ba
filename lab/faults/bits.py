"""Bit flips in a storage node's files: one bit in each of many WAL pages and stored pages.

A single flip would rarely be read during an experiment. Each is recorded first, and reverted only
if the node has not overwritten it since. A flip in the WAL is known by the bytes around it. One in
a stored page is known by the hash of its record, because compaction moves records.
"""

from __future__ import annotations

import hashlib
import json
import os
import random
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
"""Past the page header."""
_IMAGE_FILES = "volumes/*/pages/*/*.images"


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
    records = {
        _digest(record): (record[-1], record[-1] ^ 1 << rng.randrange(8))
        for path in sorted((data_dir / node).glob(_IMAGE_FILES))
        for _, record in islice(_records(path), _MAX_FLIPS_PER_FILE)
    }
    if not any(flips.values()) and not records:
        raise BadUsage(f"{node} has no WAL or pages")
    write_atomic(_record_path(data_dir, node), json.dumps({"wal": flips, "pages": records}))
    _change(data_dir, node, back=False)


def flip_back(data_dir: Path, node: str) -> None:
    """Revert the flips, if any, in a stopped node."""
    if _record_path(data_dir, node).exists():
        _change(data_dir, node, back=True)
        _record_path(data_dir, node).unlink()


def _files(node: Path) -> Iterator[tuple[str, Path, Iterator[int]]]:
    """For each WAL file: a glob that will find it again, its path, and its pages' offsets."""
    for log in sorted(node.glob("volumes/*/log")):
        for path in sorted(log.glob("[0-9A-F]" * 24))[-_NEWEST_FILES:]:
            # A failover renames it: the first eight digits are the timeline.
            yield f"{log.relative_to(node)}/*{path.name[8:]}", path, _log_pages(path)


def _log_pages(path: Path) -> Iterator[int]:
    written = len(path.read_bytes().rstrip(b"\0"))
    yield from range(0, written - _SKIPPED_TAIL_PAGES * PAGE_BYTES, PAGE_BYTES)


def _records(path: Path) -> Iterator[tuple[int, bytes]]:
    """Each whole record of an image file (storage_node.index.image_format), and its last offset."""
    with path.open("rb") as file:
        while (length := int.from_bytes(head := file.read(2), "little")) > len(head):
            if len(record := head + file.read(length - len(head))) == length:
                yield file.tell() - 1, record


def _digest(record: bytes) -> str:
    """It leaves out the byte that is flipped."""
    return hashlib.sha256(record[:-1]).hexdigest()[:32]


def _choose(path: Path, page: int, rng: random.Random) -> _Flip:
    offset = page + rng.choice(_PAGE_OFFSETS)
    with path.open("rb", buffering=0) as file:
        original = os.pread(file.fileno(), _CONTEXT_BYTES, offset)
    flipped = bytes([original[0] ^ 1 << rng.randrange(8)]) + original[1:]
    return _Flip(offset, original.hex(), flipped.hex())


def _change(data_dir: Path, node: str, *, back: bool) -> None:
    recorded = json.loads(_record_path(data_dir, node).read_text())
    for path in (data_dir / node).glob(_IMAGE_FILES):
        with path.open("r+b", buffering=0) as file:
            for offset, record in _records(path):
                if (last_bytes := recorded["pages"].get(_digest(record))) is not None:
                    os.pwrite(file.fileno(), bytes([last_bytes[0 if back else 1]]), offset)
    for pattern, flips in recorded["wal"].items():
        for path in (data_dir / node).glob(pattern):
            with path.open("r+b", buffering=0) as file:
                for offset, original, flipped in flips:
                    found, wanted = (flipped, original) if back else (original, flipped)
                    if os.pread(file.fileno(), _CONTEXT_BYTES, offset).hex() == found:
                        os.pwrite(file.fileno(), bytes.fromhex(wanted), offset)


def _record_path(data_dir: Path, node: str) -> Path:
    return data_dir / "run" / f"{node}.bits"
