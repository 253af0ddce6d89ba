"""Bulk page transfer: a volume's initial import, exports to others, and detaching a branch."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import aclosing
from hashlib import sha256
from io import BytesIO
from itertools import chain, groupby
from pathlib import Path
from typing import Final

from boreal.concurrency.threads import in_thread
from boreal.errors import (
    DiskFull,
    MalformedRequest,
    NotIndexedYet,
    NotMaterializable,
    RedoFailed,
)
from boreal.rpc.edge import fork_from_wire, fork_to_wire
from boreal.rpc.generated import storage_pb2
from boreal.types import Epoch, Fork, Lsn, RelationFork, format_lsn
from storage_node.index.imported_pages import CopiedRun
from storage_node.pages.reads import (
    MAX_BLOCKS,
    MAX_MESSAGE_BYTES,
    MAX_PAGES_PER_CALL,
    read_runs,
    split_runs,
)
from storage_node.pages.throttle import Throttle
from storage_node.pages.volume import PageVolume, Runs

DIGEST_BYTES: Final = 16
_MAX_GAP: Final = 4
"""The most unchanged pages between two changed ones that are merged into one block range. Comparing
so many costs less than another range.
"""
_MIN_GAIN: Final = 1.5
"""The factor by which the space freed by detaching a branch must exceed that of its copy."""
_WRITE_BACK_BYTES: Final = 32 * 1024 * 1024
_RESERVE_BYTES: Final = 8 * _WRITE_BACK_BYTES
"""The free disk space below which an import or a copy stops. It is more than six nodes on one disk
write before they check again.
"""


async def exported(volume: PageVolume, lsn: Lsn) -> AsyncIterator[storage_pb2.ImportPagesRequest]:
    """All pages at an indexed LSN, as import messages, without the final message."""
    forks = [(fork, range(blocks)) for fork, blocks in volume.relations(lsn).items()]
    for fork, blocks in split_runs(forks, volume.page_bytes):
        async for run in _read(volume, fork, blocks, lsn):
            yield _message(run, lsn)


async def copy_parent_pages(branch: PageVolume, base: PageVolume, held_bytes: int) -> bool:
    """Copy a branch's initial pages from its parent; return whether it is independent now.

    `held_bytes` is the space that is freed once the parent can be deleted.
    """
    if branch.base is None or not branch.started:
        raise NotIndexedYet(f"{branch.volume} is not started yet", indexed_lsn=0)
    lsn = branch.base.lsn
    if branch.store.imported is None:
        imported, _ = await base.as_base(branch.base)
        size_bytes = sum(blocks for _, blocks in imported.forks) * base.page_bytes
        if held_bytes < _MIN_GAIN * size_bytes * base.stored_share:
            return False
        free_bytes = shutil.disk_usage(branch.store.directory).free
        if free_bytes < 2 * size_bytes:
            raise DiskFull(
                f"{size_bytes:,} bytes of pages are to be copied, and {free_bytes:,} are free"
            )
        throttle = Throttle(branch.stats.demand)
        branch.store.begin()
        async for message in exported(base, lsn):
            _store(branch, message)
            if throttle.slice_expired:
                await throttle.pause()
        await in_thread(branch.store.finish, imported.lsn)
    branch.detach_parent()
    return True


async def differing(
    volume: PageVolume, runs: Runs, lsn: Lsn, digests: bytes
) -> AsyncIterator[storage_pb2.ImportPagesRequest]:
    """Yield the pages of `runs` at an indexed LSN that do not match the caller's `digests`.

    If there are no digests, it yields all of them (FetchPagesRequest).
    """
    if digests and len(digests) != DIGEST_BYTES * sum(len(blocks) for _, blocks in runs):
        raise MalformedRequest(f"each page needs a digest of {DIGEST_BYTES} bytes, or none does")
    known = BytesIO(digests)
    for fork, blocks in split_runs(runs, volume.page_bytes):
        found = []
        async for run in _read(volume, fork, blocks, lsn):
            found += _unequal(run, known, volume.page_bytes) if digests else [run]
        if found:
            message = _message(found[0], lsn)
            message.more.extend(_message(run, lsn) for run in found[1:])
            yield message
        await asyncio.sleep(0)


def changes(volume: PageVolume, runs: Runs, since: Lsn, lsn: Lsn) -> Runs:
    """The block ranges within `runs` that may have changed between `since` and `lsn`."""
    found: list[tuple[RelationFork, range]] = []
    for fork, blocks in runs:
        parts: list[range] = []
        for block in volume.changed(fork, blocks, since, lsn):
            first = parts.pop().start if parts and block - parts[-1].stop <= _MAX_GAP else block
            parts.append(range(first, block + 1))
        found += [(fork, part) for part in parts]
    return found


def page_digests(pages: bytes | bytearray, page_bytes: int) -> list[bytes]:
    """The digest of each page in a buffer."""
    view = memoryview(pages)
    return [
        sha256(view[at : at + page_bytes]).digest()[:DIGEST_BYTES]
        for at in range(0, len(view), page_bytes)
    ]


def _unequal(run: CopiedRun, known: BytesIO, page_bytes: int) -> list[CopiedRun]:
    """The parts of `run` whose pages do not match the next digests read from `known`."""
    if run.pages is None:
        known.read(DIGEST_BYTES)
        return [run]
    differs = [each != known.read(DIGEST_BYTES) for each in page_digests(run.pages, page_bytes)]
    parts, end = [], 0
    for different, same_kind in groupby(differs):
        at, end = end, end + len(list(same_kind))
        if different:
            pages = run.pages[at * page_bytes : end * page_bytes]
            parts.append(CopiedRun(run.fork, run.first_block + at, pages))
    return parts


def _message(run: CopiedRun, lsn: Lsn) -> storage_pb2.ImportPagesRequest:
    return storage_pb2.ImportPagesRequest(
        lsn=lsn,
        fork=fork_to_wire(run.fork),
        first_block=run.first_block,
        pages=run.pages or b"",
        left_out=run.pages is None,
    )


async def _read(
    volume: PageVolume, fork: RelationFork, blocks: range, lsn: Lsn
) -> AsyncIterator[CopiedRun]:
    """Read one message's worth of pages as one run, or one by one if some cannot be
    materialized.
    """
    try:
        runs = await read_runs(volume, fork, blocks, lsn)
    except NotMaterializable, RedoFailed:  # usually it fails on every node
        if len(blocks) == 1:
            yield CopiedRun(fork, blocks.start, None)
            return
        for block in blocks:
            async for single in _read(volume, fork, range(block, block + 1), lsn):
                yield single
    else:
        if any(0 in run.present for run in runs):
            raise MalformedRequest(f"{fork} ends before block {blocks[-1]} at {format_lsn(lsn)}")
        yield CopiedRun(fork, blocks.start, b"".join([run.pages for run in runs]))


def check_free_space(directory: Path) -> None:
    """Raise DiskFull if the disk is nearly full, leaving room for the other volumes' commits."""
    free_bytes = shutil.disk_usage(directory).free
    if free_bytes < _RESERVE_BYTES:
        raise DiskFull(f"only {free_bytes >> 20} MiB are left on the disk, and more pages come")


async def take_import(
    volume: PageVolume,
    first: storage_pb2.ImportPagesRequest,
    rest: AsyncIterator[storage_pb2.ImportPagesRequest],
) -> None:
    """Store a volume's initial pages from a stream of ImportPages requests, and finish the import
    at the last message.
    """
    if volume.base is not None:
        raise MalformedRequest(f"{volume.volume} begins with the pages of {volume.base.volume}")
    volume.store.begin()
    message: storage_pb2.ImportPagesRequest | None = first
    async with aclosing(_WriteBack(volume)) as write_back:
        while message is not None:
            volume.check_epoch(Epoch(message.volume.epoch))
            if (message.volume.volume_id, message.lsn) != (volume.volume, first.lsn):
                raise MalformedRequest("one import is about one volume and one LSN")
            with volume.store.batch():  # a new volume has a thousand small forks
                _store(volume, message)
            if message.last:
                await write_back.wait()
                await volume.finish_import(Lsn(message.lsn))
                return
            await write_back.keep_up()
            message = await anext(rest, None)
    raise MalformedRequest("the import ended without its last message; nothing was kept")


class _WriteBack:
    """Writes an import to the disk while it arrives, and stops it before the disk is full.

    Both protect the node's other volumes, whose commits would wait behind one large fsync.
    """

    def __init__(self, volume: PageVolume) -> None:
        self._store = volume.store
        self._due_bytes = _WRITE_BACK_BYTES
        self._writing: asyncio.Task[None] | None = None

    async def keep_up(self) -> None:
        store = self._store
        if store.page_count * store.page_bytes < self._due_bytes:
            return
        self._due_bytes += _WRITE_BACK_BYTES
        await self.wait()
        check_free_space(store.directory)
        self._writing = asyncio.create_task(asyncio.to_thread(store.write_back))

    async def wait(self) -> None:
        if self._writing is not None:
            await self._writing

    async def aclose(self) -> None:
        if self._writing is not None:
            self._writing.cancel()
            await asyncio.gather(self._writing, return_exceptions=True)


def _store(volume: PageVolume, message: storage_pb2.ImportPagesRequest) -> None:
    """Store one message's pages. The last message need not carry any."""
    runs = [message, *message.more] if message.HasField("fork") or not message.last else []
    contents = [run.pages for run in runs]  # each access copies them
    compressed = [run.compressed_pages[:] for run in runs]
    if sum(map(len, compressed)) > MAX_PAGES_PER_CALL:
        raise MalformedRequest(f"a message holds at most {MAX_PAGES_PER_CALL} compressed pages")
    if sum(map(len, chain(contents, *compressed))) > MAX_MESSAGE_BYTES:
        raise MalformedRequest(f"a message holds at most {MAX_MESSAGE_BYTES} bytes of pages")
    for run, pages, blocks in zip(runs, contents, compressed, strict=True):
        if pages and blocks:
            raise MalformedRequest("a run has pages or compressed pages, not both")
        fork, size = fork_from_wire(run.fork), len(pages)
        count, rest = divmod(size, volume.page_bytes)
        if rest or run.first_block + count + len(blocks) > MAX_BLOCKS:
            raise MalformedRequest(
                f"{size} bytes from block {run.first_block} of {fork} are not whole pages"
            )
        if run.left_out:
            volume.store.leave_out(fork, run.first_block)
        elif fork.fork is Fork.FSM:
            continue  # free space maps come with the bundle
        elif blocks:
            volume.store.add_compressed(fork, run.first_block, blocks)
        else:
            volume.store.add(fork, run.first_block, pages)
