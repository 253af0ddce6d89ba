"""Makes the volume of a later major version from that of a writer which has stopped.

The writer's relation files have holes. pg_upgrade reads only catalogs and sequences, so only those
are completed from storage. It links the other files, and their pages then stream from the old
volume to the new one. So memory and local disk space do not grow with the users' data.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import Final

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.rpc.generated import control_pb2
from boreal.types import (
    PAGE_BYTES,
    RELATION_SEGMENT_BLOCKS,
    BlockNumber,
    Fork,
    Lsn,
    RelationFork,
    VolumeId,
)
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.bundles.create_volume import (
    base_pages,
    read_cluster,
    store_cluster,
)
from compute_node.engines.postgres.major_upgrade.checks import UserFiles
from compute_node.engines.postgres.major_upgrade.pg_upgrade import Workspace
from compute_node.engines.postgres.major_upgrade.preserved import Preserved
from compute_node.engines.postgres.server import pgdata, unlogged
from compute_node.engines.postgres.server.pgdata import RelationFile
from compute_node.orders import CREATION_EPOCH
from compute_node.shipping.wal_copy import EVERY_NODE
from compute_node.storage.page_import import MAX_IMPORT_BYTES, PageRun
from compute_node.storage.volume_client import VolumeClient

_RUN_BLOCKS: Final = MAX_IMPORT_BYTES // PAGE_BYTES
"""The number of blocks in one read from the old volume. It divides a relation segment evenly."""
_READS_AT_ONCE: Final = 8
_HOLE: Final = bytes(PAGE_BYTES)
_PROGRESS_PERCENT: Final = 20
"""The step between two progress reports of an upgrade, in percent.

It is coarse because each report is stored in the catalog.
"""


class Conversion:
    """One attempt to convert a volume to a later major version.

    The old volume, whose WAL ends at `end`, is only read.
    """

    def __init__(
        self,
        config: ComputeConfig,
        storage: VolumeClient,
        end: Lsn,
        user_files: UserFiles,
        progress: Callable[[str], None],
    ) -> None:
        self._storage = storage
        self._end = end
        self._user_files = user_files
        self._progress = progress
        self._workspace = Workspace(config)

    async def run(
        self,
        former: PostgresBinaries,
        target: PostgresBinaries,
        preserved: Preserved,
        volume: VolumeId,
        members: Sequence[control_pb2.StorageNode],
    ) -> int:
        """Create the upgraded `volume`, and return its system identifier. PGDATA is gone
        afterwards.
        """
        workspace, engine = self._workspace, target.major.volume_engine
        storage = VolumeClient(volume, CREATION_EPOCH, engine=engine, rule=EVERY_NODE)
        try:
            self._progress("reading the catalogs")
            await asyncio.to_thread(workspace.take_pgdata, former)
            sizes = await self._storage.list_relations(self._end)
            await self._fill_holes(sizes)
            self._progress("running pg_upgrade")
            await workspace.upgrade(former, target, len(self._user_files), preserved)
            cluster = await asyncio.to_thread(read_cluster, workspace.new)
            positions = await self._storage.positions()
            encrypted = any(each.encrypted for each in positions.values())
            await storage.set_members(members)
            async with aclosing(self._new_pages(sizes)) as pages:
                await store_cluster(storage, cluster, pages, encrypted=encrypted)
        finally:
            await storage.close()
            await workspace.remove()
        return cluster.system_identifier

    def _is_users(self, fork: RelationFork) -> bool:
        return (fork.database, fork.relation) in self._user_files

    async def _fill_holes(self, sizes: Mapping[RelationFork, int]) -> None:
        """Fetch the missing pages of the catalogs and sequences, which pg_upgrade reads.

        Local pages are not overwritten: only they have the exact position of a sequence.
        """
        old = self._workspace.old
        local = await asyncio.to_thread(_logged_forks, old)
        wanted = {
            fork: blocks
            for fork, blocks in sizes.items()
            if fork in local and fork.fork is not Fork.FSM and not self._is_users(fork)
        }
        async with aclosing(self._read(wanted)) as runs:
            async for run in runs:
                await asyncio.to_thread(_fill, old, run)

    async def _new_pages(self, sizes: Mapping[RelationFork, int]) -> AsyncGenerator[PageRun]:
        own, linked = await asyncio.to_thread(self._classify)
        catalogs = base_pages(self._workspace.new, own)
        while run := await asyncio.to_thread(next, catalogs, None):
            yield run
        wanted = {fork: sizes.get(fork, 0) for fork in linked}
        done, total = 0, max(sum(wanted.values()), 1)
        async with aclosing(self._read(wanted)) as runs:
            async for run in runs:
                percent = 100 * done // total // _PROGRESS_PERCENT * _PROGRESS_PERCENT
                self._progress(f"copying {total * PAGE_BYTES >> 20:,} MiB of pages: {percent} %")
                done += len(run.pages) // PAGE_BYTES
                yield PageRun(relation=linked[run.relation], first=run.first, pages=run.pages)

    def _classify(self) -> tuple[list[RelationFile], dict[RelationFork, RelationFork]]:
        """Split the new data directory's relation files into complete ones and hard links with
        holes.

        Returns the complete files, and a map from each linked fork in the old volume to its new
        fork.
        """
        old, new = self._workspace.old, self._workspace.new
        with_holes = {
            (old / file.path).stat().st_ino: file.fork
            for file in pgdata.relation_files(old)
            if self._is_users(file.fork)
        }
        own, linked = [], {}
        for file in pgdata.relation_files(new):
            if file.fork.fork is Fork.INIT:
                continue  # the relation is WAL-logged now (`extension/unlogged.c`)
            former = with_holes.get((new / file.path).stat().st_ino)
            if former is None:
                own.append(file)
            elif file.fork.fork is not Fork.FSM:
                linked[former] = file.fork
        return own, linked

    async def _read(self, sizes: Mapping[RelationFork, int]) -> AsyncGenerator[PageRun]:
        """The pages of these forks in the old volume, in order."""
        reads = deque[asyncio.Task[PageRun]]()
        try:
            for fork, first, count in _runs(sizes.items()):
                reads.append(asyncio.create_task(self._read_run(fork, first, count)))
                if len(reads) == _READS_AT_ONCE:
                    yield await reads.popleft()
            while reads:
                yield await reads.popleft()
        finally:
            for read in reads:
                read.cancel()
            await asyncio.gather(*reads, return_exceptions=True)

    async def _read_run(self, fork: RelationFork, first: BlockNumber, count: int) -> PageRun:
        pages = await self._storage.get_pages(fork, first, count, self._end) if count else []
        return PageRun(relation=fork, first=first, pages=b"".join(each or _HOLE for each in pages))


def _runs(
    sizes: Iterable[tuple[RelationFork, int]],
) -> Iterator[tuple[RelationFork, BlockNumber, int]]:
    """Yield (fork, first block, count) ranges that cover the forks. An empty fork gets an empty
    range.
    """
    for fork, blocks in sizes:
        for first in range(0, max(blocks, 1), _RUN_BLOCKS):
            yield fork, BlockNumber(first), min(_RUN_BLOCKS, blocks - first)


def _logged_forks(directory: Path) -> set[RelationFork]:
    """Return the forks of the relations without an init fork, which a crash can leave behind."""
    others = unlogged.init_forks(directory)
    forks = {file.fork for file in pgdata.relation_files(directory)}
    return {fork for fork in forks if fork.relation not in others.get(fork.database, ())}


def _fill(directory: Path, run: PageRun) -> None:
    """Write the pages of `run` into the holes of the local relation file."""
    segment, block = divmod(run.first, RELATION_SEGMENT_BLOCKS)
    path = directory / pgdata.relation_path(run.relation, segment)
    descriptor = os.open(path, os.O_RDWR | os.O_NOFOLLOW)
    try:
        for at in range(0, len(run.pages), PAGE_BYTES):
            offset = block * PAGE_BYTES + at
            if os.pread(descriptor, PAGE_BYTES, offset) == _HOLE:
                os.pwrite(descriptor, run.pages[at : at + PAGE_BYTES], offset)
    finally:
        os.close(descriptor)
