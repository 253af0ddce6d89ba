"""Bulk page transfer: a volume's initial import, export to a peer, and detaching a branch."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from boreal.errors import (
    BelowLogStart,
    DiskFull,
    MalformedRequest,
    NotIndexedYet,
    NotMaterializable,
    RedoFailed,
)
from boreal.rpc.edge import calling, fork_from_wire, fork_to_wire, open_channel
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.threads import in_thread
from boreal.types import Epoch, Fork, Lsn, RelationFork, format_lsn
from storage_node.log.peers import oldest_needed_lsn
from storage_node.pages.reads import (
    MAX_BLOCKS,
    MAX_MESSAGE_BYTES,
    MAX_WAIT_S,
    read_runs,
    split_runs,
)
from storage_node.pages.throttle import Throttle
from storage_node.pages.volume import PageVolume

_MIN_GAIN: Final = 1.5
"""Detaching must free at least this multiple of the space that the copy takes."""
_WRITE_BACK_BYTES: Final = 32 * 1024 * 1024
_RESERVE_BYTES: Final = 8 * _WRITE_BACK_BYTES
"""More than six nodes on one disk write until they check again."""


async def exported(volume: PageVolume, lsn: Lsn) -> AsyncIterator[storage_pb2.ImportPagesRequest]:
    """All pages at an indexed LSN, as import messages, without the final message."""
    forks = [(fork, range(blocks)) for fork, blocks in volume.relations(lsn).items()]
    for fork, run in split_runs(forks, volume.page_bytes):
        async for message in _run(volume, fork, run, lsn):
            yield message


async def copy_parent_pages(branch: PageVolume, base: PageVolume, held_bytes: int) -> bool:
    """Copy a branch's initial pages from its parent; return whether it is independent now.

    `held_bytes` is the space that is freed once the parent can be deleted.
    """
    if branch.base is None or branch.reads is None:
        raise NotIndexedYet(f"{branch.volume} is not started yet", indexed_lsn=0)
    lsn = branch.base.lsn
    if branch.store.imported is None:
        await base.wait_for(lsn, base.shared.lineage_epoch, MAX_WAIT_S)
        size_bytes = sum(base.relations(lsn).values()) * base.page_bytes
        if held_bytes < _MIN_GAIN * size_bytes * base.stored_share:
            return False
        free_bytes = shutil.disk_usage(branch.store.directory).free
        if free_bytes < 2 * size_bytes:
            raise DiskFull(
                f"{size_bytes:,} bytes of pages are to be copied, and {free_bytes:,} are free"
            )
        reads = branch.reads
        throttle = Throttle(reads.demand)
        branch.store.begin()
        async for message in exported(base, lsn):
            _store(branch, message)
            if throttle.slice_expired:
                await throttle.pause()
        await in_thread(branch.store.finish, lsn)
    branch.detach_parent()
    return True


async def _run(
    volume: PageVolume, fork: RelationFork, blocks: range, lsn: Lsn
) -> AsyncIterator[storage_pb2.ImportPagesRequest]:
    """Export pages in one message, or one by one if some cannot be materialized."""
    message = storage_pb2.ImportPagesRequest(
        lsn=lsn, fork=fork_to_wire(fork), first_block=blocks.start
    )
    try:
        runs = await read_runs(volume, fork, blocks, lsn)
    except (NotMaterializable, RedoFailed):  # it fails on every node
        if len(blocks) > 1:
            for block in blocks:
                async for single in _run(volume, fork, range(block, block + 1), lsn):
                    yield single
            return
        message.left_out = True
    else:
        message.pages = b"".join([run.pages for run in runs])
    yield message


async def take_import(
    volume: PageVolume,
    first: storage_pb2.ImportPagesRequest,
    rest: AsyncIterator[storage_pb2.ImportPagesRequest],
) -> None:
    """Store a stream of pages, and finish the import at the last message."""
    if volume.base is not None:
        raise MalformedRequest(f"{volume.volume} begins with the pages of {volume.base.volume}")
    volume.store.begin()
    message: storage_pb2.ImportPagesRequest | None = first
    async with aclosing(_WriteBack(volume)) as write_back:
        while message is not None:
            volume.check_epoch(Epoch(message.volume.epoch))
            if (message.volume.volume_id, message.lsn) != (volume.volume, first.lsn):
                raise MalformedRequest("one import is about one volume and one LSN")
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
        free_bytes = shutil.disk_usage(store.directory).free
        if free_bytes < _RESERVE_BYTES:
            raise DiskFull(f"only {free_bytes >> 20} MiB are left on the disk, and more pages come")
        self._writing = asyncio.create_task(asyncio.to_thread(store.write_back))

    async def wait(self) -> None:
        if self._writing is not None:
            await self._writing

    async def aclose(self) -> None:
        if self._writing is not None:
            self._writing.cancel()
            await asyncio.gather(self._writing, return_exceptions=True)


async def copy_from_peer(volume: PageVolume, request: storage_pb2.CopyPagesRequest) -> None:
    """Import all pages from a peer. `boreal status` shows the progress."""
    ref, source = request.volume, request.source
    async with open_channel(source) as channel:
        peer: storage_pb2_grpc.StoragePagesAsyncStub = storage_pb2_grpc.StoragePagesStub(channel)
        with calling(source, "GetIndexState"):
            state = await peer.GetIndexState(storage_pb2.GetIndexStateRequest(volume=ref))
        lsn = oldest_needed_lsn(state)
        if lsn < volume.shared.start:
            raise BelowLogStart(
                f"{source} has pages as of {format_lsn(lsn)}, before the WAL here begins",
                start_lsn=volume.shared.start,
            )
        total = 0
        with calling(source, "ListRelations"):
            async for sizes in peer.ListRelations(
                storage_pb2.ListRelationsRequest(volume=ref, lsn=lsn)
            ):
                total += sum(relation.blocks for relation in sizes.relations)

        async def pages() -> AsyncIterator[storage_pb2.ImportPagesRequest]:
            async for message in peer.ExportPages(
                storage_pb2.ExportPagesRequest(volume=ref, lsn=lsn)
            ):
                # The source checked the epoch; this node may have promised a newer one since.
                message.volume.epoch = volume.shared.promised
                volume.shared.failure = f"{volume.store.page_count:,} of {total:,} pages copied"
                yield message

        with calling(source, "ExportPages"):
            messages = pages()
            await take_import(volume, await anext(messages), messages)


def _store(volume: PageVolume, message: storage_pb2.ImportPagesRequest) -> None:
    """Store one message's pages. The last message need not carry any."""
    runs = [message, *message.more] if message.HasField("fork") or not message.last else []
    contents = [run.pages for run in runs]  # each access copies them
    if sum(map(len, contents)) > MAX_MESSAGE_BYTES:
        raise MalformedRequest(f"a message holds at most {MAX_MESSAGE_BYTES} bytes of pages")
    for run, pages in zip(runs, contents, strict=True):
        fork, size = fork_from_wire(run.fork), len(pages)
        count, rest = divmod(size, volume.page_bytes)
        if rest or run.first_block + count > MAX_BLOCKS:
            raise MalformedRequest(
                f"{size} bytes from block {run.first_block} of {fork} are not whole pages"
            )
        if run.left_out:
            volume.store.leave_out(fork, run.first_block)
        elif fork.fork is not Fork.FSM:  # free space maps come with the bundle
            volume.store.add(fork, run.first_block, pages)
