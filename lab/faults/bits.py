"""Bit flips in a storage node's files: one bit in each of many WAL pages, stored pages and bundles.

A single flip would rarely be read during an experiment. They are not reverted: the node repairs
them, and a scrub at the end of the fault finds those that no read has met.
"""

from __future__ import annotations

import json
import os
import random
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from pathlib import Path

from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage, ProcessFailed
from boreal.types import PAGE_BYTES

_MAX_FLIPS_PER_FILE = 4096
_NEWEST_FILES = 2
_SKIPPED_TAIL_PAGES = 2
"""The number of last WAL pages that stay intact, because damage there looks like a torn write."""
_PAGE_OFFSETS = range(64, 1024)
"""The offsets within a WAL page at which a bit may be flipped, all past the page header."""
_BUNDLE_FILES = 8
_CONTROL_TIMEOUT_S = 120.0


def flip(data_dir: Path, node: str, seed: int) -> None:
    """Flip bits in the files of a frozen storage node. Raises BadUsage if it has no data."""
    rng = random.Random(seed)  # noqa: S311 - must be reproducible
    # Each inode once: clones share files, and two flips could cancel out.
    files = {path.stat().st_ino: (path, at) for path, at in _places(data_dir / node, rng) if at}
    if not files:
        raise BadUsage(f"{node} has no WAL or pages")
    for path, offsets in files.values():
        with path.open("r+b", buffering=0) as file:
            for offset in offsets:
                (byte,) = os.pread(file.fileno(), 1, offset)
                os.pwrite(file.fileno(), bytes([byte ^ 1 << rng.randrange(8)]), offset)


def scrub(command: Callable[..., str], nodes: Sequence[str]) -> None:
    """Have running storage nodes check and repair their data, and wait until they have finished.

    They retry by themselves what they cannot repair yet. `command` runs `boreal storage scrub`,
    with the arguments of `command.run`. Raises ProcessFailed if the control plane stays down, as
    another fault may keep it.
    """
    why = "a node is silent"

    def scrubbed() -> bool:
        nonlocal why
        try:
            report = command("--json", *nodes, also_good=1)
        except ProcessFailed as error:
            why, report = error.message, ""
        return bool(report) and all(each["complete"] for each in json.loads(report)["nodes"])

    wait_until(
        scrubbed,
        timeout_s=_CONTROL_TIMEOUT_S,
        otherwise=lambda: ProcessFailed(f"{', '.join(nodes)} could not be scrubbed: {why}"),
        poll_s=1.0,
    )


def _places(node: Path, rng: random.Random) -> Iterator[tuple[Path, list[int]]]:
    """Yield each file of a node that is to be damaged, with the offsets at which to flip a bit."""
    for volume in sorted(node.glob("volumes/[!.]*")):
        for path in sorted(volume.glob("log/" + "[0-9A-F]" * 24))[-_NEWEST_FILES:]:
            written = len(path.read_bytes().rstrip(b"\0"))
            pages = range(0, written - _SKIPPED_TAIL_PAGES * PAGE_BYTES, PAGE_BYTES)
            yield path, [page + rng.choice(_PAGE_OFFSETS) for page in pages]
        for path in sorted(volume.glob("pages/*/*.images")):
            yield path, list(islice(_record_ends(path), _MAX_FLIPS_PER_FILE))
        contents = sorted(volume.glob("bundles/contents/*"))[:_BUNDLE_FILES]
        for path in (*contents, *sorted(volume.glob("bundles/manifests/*"))):
            if size_bytes := path.stat().st_size:
                yield path, [rng.randrange(size_bytes)]


def _record_ends(path: Path) -> Iterator[int]:
    """The last offset of each whole record of an image file (storage_node.index.image_format)."""
    with path.open("rb") as file:
        while (length := int.from_bytes(head := file.read(2), "little")) > len(head):
            if len(head + file.read(length - len(head))) == length:
                yield file.tell() - 1
