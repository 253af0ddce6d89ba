"""Masked comparison of PostgreSQL's pages with storage's, in worker processes.

Masking a page takes hundreds of microseconds of Python, so workers do it while the parent fetches
pages. `differences` is the comparison, `Comparer` the handle of a worker, `main` its entry point. A
request is a line of JSON followed by the pages; a response is a line of JSON.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple, Self

from boreal.engines.postgres.pages import PageKind, is_zero, mask_page, page_lsn, same_page
from boreal.errors import CorruptData, ProcessFailed
from boreal.types import (
    PAGE_BYTES,
    RELATION_SEGMENT_BLOCKS,
    BlockNumber,
    Fork,
    RelationFork,
    format_lsn,
)
from compute_node.engines.postgres.server import pgdata

_ZERO_PAGE = bytes(PAGE_BYTES)
_NICENESS = 5
"""Commits have priority."""
_STOP_S = 5.0
_MAX_ANSWER_BYTES = 4 * 1024 * 1024


class PageFault(NamedTuple):
    """A block that differs, with a description."""

    block: BlockNumber
    reason: str


# --- the comparison: pure ------------------------------------------------------------------------


def differences(
    kind: PageKind, first: int, local: Sequence[bytes], stored: Sequence[bytes | None]
) -> list[PageFault]:
    """The blocks in which a node's pages differ from the local ones after masking.

    Local blocks that are short or all zeros are not cached, and are skipped. A stored None is a
    block that storage does not have, and equals zeros.
    """
    found = []
    for number, (mine, theirs) in enumerate(zip(local, stored, strict=True), start=first):
        if len(mine) == PAGE_BYTES and not is_zero(mine):
            reason = _difference(mine, theirs or _ZERO_PAGE, kind, number)
            if reason:
                found.append(PageFault(BlockNumber(number), reason))
    return found


def disagreements(
    first: int, agreed: Sequence[bytes | None], odd: Sequence[bytes | None]
) -> list[PageFault]:
    """The blocks in which a node's pages differ bytewise from the majority's."""
    return [
        PageFault(BlockNumber(number), _disagreement(theirs, mine))
        for number, (theirs, mine) in enumerate(zip(agreed, odd, strict=True), start=first)
        if theirs != mine
    ]


def _difference(expected: bytes, got: bytes, kind: PageKind, block: int) -> str:
    """A description of how `got` differs; empty if it does not."""
    if expected == got:
        return ""
    try:
        same = same_page(got, expected, kind, block)
    except CorruptData as error:
        return error.message
    return "" if same else _describe(expected, got, kind, block)


def _describe(expected: bytes, got: bytes, kind: PageKind, block: int) -> str:
    if is_zero(got):
        return "storage has zeros"
    ours, theirs = bytearray(expected), bytearray(got)
    mask_page(ours, kind, block)
    mask_page(theirs, kind, block)
    lsns = f"PostgreSQL's LSN {format_lsn(page_lsn(expected))}, {format_lsn(page_lsn(got))} here"
    return f"{_where(ours, theirs)}; {lsns}"


def _disagreement(agreed: bytes | None, odd: bytes | None) -> str:
    if odd is None:
        return "does not exist here, but on the other nodes"
    if agreed is None:
        return "exists here, but not on the other nodes"
    lsns = f"their LSN {format_lsn(page_lsn(agreed))}, {format_lsn(page_lsn(odd))} here"
    return f"not what the other nodes have: {_where(agreed, odd)}; {lsns}"


def _where(one: bytes | bytearray, other: bytes | bytearray) -> str:
    at = [index for index in range(PAGE_BYTES) if one[index] != other[index]]
    return f"{len(at)} bytes differ, the first at offset {at[0]}" if at else "the maps differ"


# --- the parent's side ---


class Comparer:
    """A comparison worker that serves one request at a time and exits when its stdin closes."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        if process.stdin is None or process.stdout is None:
            raise ProcessFailed("the verify worker has no pipes")
        self._process = process
        self._requests, self._answers = process.stdin, process.stdout

    @classmethod
    async def start(cls, path: Path) -> Self:
        """Start one for the files of the data directory `path`."""
        return cls(
            await asyncio.create_subprocess_exec(
                *(
                    sys.executable,
                    "-P",
                    "-m",
                    "compute_node.engines.postgres.verify.compare",
                    str(path),
                ),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                limit=_MAX_ANSWER_BYTES,
            )
        )

    async def compare(
        self, kind: PageKind, fork: RelationFork, first: int, stored: Sequence[bytes | None]
    ) -> list[PageFault]:
        """`differences` between the local files and `stored`, blocks from `first` on."""
        exists = "".join("01"[page is not None] for page in stored)
        head = json.dumps({"kind": kind.value, "fork": fork, "first": first, "exists": exists})
        ended = ProcessFailed("the process that compares pages has ended")
        if self._requests.is_closing():
            raise ended
        self._requests.write(head.encode() + b"\n")
        self._requests.write(b"".join(page for page in stored if page is not None))
        try:
            await self._requests.drain()
            answer = await self._answers.readline()
        except ConnectionError as error:
            raise ended from error
        if not answer:
            raise ended
        return [PageFault(BlockNumber(block), reason) for block, reason in json.loads(answer)]

    async def close(self) -> None:
        """End the worker and wait for its exit."""
        self._requests.close()
        try:
            async with asyncio.timeout(_STOP_S):
                await self._process.wait()
        except TimeoutError:
            self._process.kill()
            await self._process.wait()


# --- the worker ---


def read_local(path: Path, fork: RelationFork, first: int, count: int) -> list[bytes]:
    """Read blocks [first, first + count) from the local files; a missing block is empty."""
    blocks: list[bytes] = []
    while len(blocks) < count:
        segment, block = divmod(first + len(blocks), RELATION_SEGMENT_BLOCKS)
        wanted = min(count - len(blocks), RELATION_SEGMENT_BLOCKS - block)
        content = _read(path / pgdata.relation_path(fork, segment), block, wanted)
        blocks += (
            content[at : at + PAGE_BYTES] for at in range(0, wanted * PAGE_BYTES, PAGE_BYTES)
        )
    return blocks


def _read(file: Path, block: int, count: int) -> bytes:
    try:
        with file.open("rb") as pages:
            pages.seek(block * PAGE_BYTES)
            return pages.read(count * PAGE_BYTES)
    except FileNotFoundError:
        return b""  # dropped, or truncated, since it was listed


def _serve(path: Path, requests: BinaryIO, answers: BinaryIO) -> None:
    while line := requests.readline():
        head = json.loads(line)
        stored = [requests.read(PAGE_BYTES) if exists == "1" else None for exists in head["exists"]]
        tablespace, database, relation, number = head["fork"]
        fork = RelationFork(tablespace, database, relation, Fork(number))
        local = read_local(path, fork, head["first"], len(stored))
        found = differences(PageKind(head["kind"]), head["first"], local, stored)
        answers.write(json.dumps(found).encode() + b"\n")
        answers.flush()


def main() -> None:
    """The worker's entry point."""
    os.nice(_NICENESS)
    _serve(Path(sys.argv[1]), sys.stdin.buffer, sys.stdout.buffer)


if __name__ == "__main__":
    main()
