"""MySQL's part of `boreal verify`: every file of the volume against the writer's local one.

InnoDB cannot be made to hold its files still. So a block that differs is read again, and compared
with storage as of an LSN that covers that read. A page is then equal, or has changed since InnoDB
last wrote it, or differs.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from boreal.engines.mysql.items import NO_SPACE, PAGE_BYTES, fork_of
from boreal.engines.mysql.redo_file import lsn_of
from boreal.engines.mysql.volume_state import VolumeFile, VolumeState
from boreal.errors import BorealError
from boreal.types import BlockNumber, Lsn, NodeName, RelationFork
from compute_node.engines.mysql.shim import log_tables
from compute_node.engines.mysql.verify import compare
from compute_node.engines.mysql.verify.compare import RedoRange, Verdict
from compute_node.verify.comparison import Verification
from compute_node.verify.findings import PageFault
from compute_node.verify.nodes import VerifyNodes
from compute_node.verify.targets import Piece, Target

_SYSTEM_DATABASE = "mysql"
"""The database under which the files at the top of the data directory are reported."""


class MysqlVerification(Verification):
    """One comparison of the files below `path` with the pages of `nodes`.

    `durable_state` returns a durable state that covers every write to those files so far.
    """

    server = "MySQL"
    page_bytes = PAGE_BYTES

    def __init__(
        self, path: Path, durable_state: Callable[[], Awaitable[VolumeState]], nodes: VerifyNodes
    ) -> None:
        super().__init__(nodes)
        self._path = path
        self._durable_state = durable_state
        self._files: dict[RelationFork, VolumeFile] = {}
        self._unflushed = RedoRange(0, 0)
        self._verdicts: dict[tuple[RelationFork, int], Counter[Verdict]] = {}
        """The number of blocks with each verdict, by the fork and first block of each compared
        range.

        Ranges are counted apart because one can be compared more than once.
        """

    def targets(self) -> list[Target]:
        """Return the files to compare: all that the volume had at the last checkpoint."""
        return [
            Target(
                database=file.name.rpartition("/")[0] or _SYSTEM_DATABASE,
                name=file.name,
                fork=fork,
                kind=None,
                blocks=_blocks(file),
            )
            for fork, file in self._files.items()
        ]

    def count(self, verdict: Verdict) -> int:
        """Return the number of blocks that got this verdict."""
        return sum(verdicts[verdict] for verdicts in self._verdicts.values())

    async def _take_checkpoint(self) -> Lsn:
        state = await self._durable_state()
        self._files = {fork_of(file.number, file.space): file for file in state.files.values()}
        self._unflushed = RedoRange(state.checkpoint_lsn, lsn_of(state.redo_sn))
        return state.end

    def _local_blocks(self, fork: RelationFork) -> int | None:
        file = self._files.get(fork)
        return _blocks(file) if file else None

    def _lsn_text(self, page: bytes) -> str:
        return str(compare.page_lsn(page))

    async def _against_server(
        self, name: NodeName, piece: Piece, stored: Sequence[bytes | None]
    ) -> list[PageFault]:
        file = self._files.get(piece.target.fork)
        if file is None or log_tables.is_log_file(file.name):
            return []
        unflushed = self._unflushed
        local = await asyncio.to_thread(self._read, file, piece.first, piece.blocks)
        verdicts = _judge(file, local, stored, unflushed)
        if Verdict.DIFFERENT in verdicts:
            await self.checkpoint()
            if not self._has_kept_its_name(piece.target.fork, file):
                return []  # what was read may be another file's
            later = await self.nodes.pages(
                name, piece.target.fork, piece.first, piece.blocks, self.lsn
            )
            if not isinstance(later, BorealError):
                again = _judge(file, local, later, unflushed._replace(end=self._unflushed.end))
                stored = later
                verdicts = [
                    second if first is Verdict.DIFFERENT else first
                    for first, second in zip(verdicts, again, strict=True)
                ]
            # A read beside an eviction may have seen half of a block.
            now = await asyncio.to_thread(self._read, file, piece.first, piece.blocks)
            for index, (before, after) in enumerate(zip(local, now, strict=True)):
                if before != after and compare.ZEROS.startswith(after):
                    verdicts[index] = Verdict.NOT_LOCAL
        self._verdicts[piece.target.fork, piece.first] = Counter(verdicts)
        return [
            PageFault(
                BlockNumber(piece.first + index),
                compare.describe(local[index], stored[index], tablespace=file.space != NO_SPACE),
            )
            for index, verdict in enumerate(verdicts)
            if verdict is Verdict.DIFFERENT and not self._is_free(file, piece.first + index)
        ]

    def _has_kept_its_name(self, fork: RelationFork, file: VolumeFile) -> bool:
        return fork in self._files and self._files[fork].name == file.name

    def _is_free(self, file: VolumeFile, block: int) -> bool:
        """Whether InnoDB marks the block as unused, so that a difference in it does not matter.

        A failed index build frees its pages and never writes them, although they have redo.
        """
        if file.space == NO_SPACE:
            return False
        (descriptors,) = self._read(file, compare.descriptor_page(block), 1)
        return len(descriptors) == PAGE_BYTES and compare.is_free(descriptors, block)

    def _read(self, file: VolumeFile, first: int, count: int) -> list[bytes]:
        try:
            with (self._path / file.name).open("rb") as opened:
                opened.seek(first * PAGE_BYTES)
                return [opened.read(PAGE_BYTES) for _ in range(count)]
        except FileNotFoundError:
            return [b""] * count  # removed or renamed since the checkpoint


def _blocks(file: VolumeFile) -> int:
    return -(-file.size_bytes // PAGE_BYTES)


def _judge(
    file: VolumeFile, local: Sequence[bytes], stored: Sequence[bytes | None], unflushed: RedoRange
) -> list[Verdict]:
    pairs = zip(local, stored, strict=True)
    if file.space == NO_SPACE:
        return [compare.judge_bytes(mine, theirs) for mine, theirs in pairs]
    return [compare.judge_page(mine, theirs, unflushed) for mine, theirs in pairs]
