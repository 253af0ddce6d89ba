"""Storage nodes in this process that copy volumes from each other; the test is their log process.

The module is also the engine `history`: PostgreSQL with the stand-in redo of history.py.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from types import SimpleNamespace

from boreal import engines
from boreal.concurrency.tasks import TaskGroup
from boreal.engines.postgres.redo.postgres_redo import PostgresRedo
from boreal.errors import NotIndexedYet, NotMaterializable
from boreal.quorum import SIX_WAY, RejoinBarrier
from boreal.rpc.edge import make_server
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.security.encryption import Keys
from boreal.types import BlockNumber, PageKey, wal_segment_start
from storage_node.log.page_copy import copy_pages, oldest_lsn
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from storage_node.pages.direct import Tickets
from storage_node.pages.service import PageService
from storage_node.pages.volumes import PageVolumes
from tests.support.storage_node.history import HistoryRedo
from tests.support.storage_node.history_kit import CHAIN_RECORDS, RETAIN_BYTES, history_store
from tests.support.storage_node.page_volume_kit import EPOCH, make_branch, storage_config
from tests.support.waiting import TIMEOUT_S, until_async


class _Redo(PostgresRedo):
    def batch(self, segment_at):
        return None


ENGINE = SimpleNamespace(
    name="history",
    wal_magic=engines.lookup().wal_magic,
    log=engines.lookup().log,
    pages=engines.lookup().pages,
    redo=_Redo(HistoryRedo()),
)
ENGINES = {ENGINE.name: ENGINE}


class _Service(PageService):
    node: Node

    async def FetchPages(self, request, context):  # noqa: N802
        await self.node.before_fetch()
        self.node.asked += sum(each.count for each in request.ranges)
        async for message in super().FetchPages(request, context):
            self.node.sent_bytes += sum(len(run.pages) for run in (message, *message.more))
            yield message


class Node:
    """The real segments and the real page service of one node."""

    def __init__(self, directory, keys=None):
        self.config = replace(
            storage_config(directory),
            retain_log_bytes=RETAIN_BYTES,
            chain_records=CHAIN_RECORDS,
            keys=keys or Keys(),
        )
        self.log = Volumes(self.config)
        self.asked = self.sent_bytes = 0
        """The pages that FetchPages was asked for, and what it sent."""
        self.before_fetch = lambda: asyncio.sleep(0)
        self._running = None

    async def __aenter__(self):
        return await self.start()

    async def __aexit__(self, *_error):
        await self.stop()
        self.log.close()

    @property
    def address(self):
        return self.config.address(self.config.pages_port)

    async def start(self):
        """Start the page process."""
        ready, self._stopping = asyncio.Event(), asyncio.Event()
        self._running = asyncio.create_task(self._serve(ready))
        await until_async(lambda: ready.is_set() or self._running.done())
        return self

    async def stop(self):
        """End the page process amid whatever it does."""
        if self._running is not None:
            running, self._running = self._running, None
            self._stopping.set()
            await running

    async def _serve(self, ready):
        async with TaskGroup() as tasks, AsyncExitStack() as stack:
            self.pages = PageVolumes(self.config, tasks)
            stack.push_async_callback(self.pages.close)
            server, service = make_server(), _Service(self.pages, Tickets())
            service.node = self
            storage_pb2_grpc.add_StoragePagesServicer_to_server(service, server)
            self.config = replace(self.config, pages_port=server.add_insecure_port("127.0.0.1:0"))
            await server.start()
            stack.push_async_callback(server.stop, None)
            await self.pages.wake()
            ready.set()
            await self._stopping.wait()

    def segment(self, volume):
        return dict(self.log)[volume]

    def create(self, volume, history):
        """A volume with the history's first pages and no WAL."""
        metadata = VolumeMetadata(system_identifier=4711, start=history.start, engine="history")
        history_store(self.log.create(volume, EPOCH, metadata), history).close()

    async def append(self, volume, history):
        """Append the rest of the history's WAL, and wait until it is indexed."""
        segment, end = self.segment(volume), history.wal.end
        at, epoch = segment.state.scl, segment.state.lineage.last.epoch
        append_wal(segment, at, history.wal.data[at - history.start :], end)
        await self.pages.opened(volume).wait_for(end, epoch, TIMEOUT_S)

    async def branch(self, parent, volume):
        """A branch at the end of the parent's WAL."""
        segment = self.segment(parent)
        lsn = segment.state.scl
        segment.bundles.put_manifest(storage_pb2.BundleManifest(redo_lsn=lsn, end_lsn=lsn, epoch=1))
        made = await make_branch(self.config, self.pages, parent, segment, volume, lsn)
        self.log.add(volume, made)
        await self.pages.opened(volume).wait_for(lsn, made.state.promised, TIMEOUT_S)

    async def collect(self, volume, horizon):
        """Raise the GC horizon, and wait for a garbage collection."""
        pages = self.pages.opened(volume)
        before = pages.gauges.gc_cutoff
        self.segment(volume).shared.gc_horizon = horizon

        def collected():
            pages.wake()
            return pages.gauges.gc_cutoff > before

        await until_async(collected, "garbage collection")

    async def begin_copy(self, volume, *sources):
        """Create a joining segment, and give it the first source's WAL as catch-up would."""
        theirs = sources[0].segment(volume)
        lsn = await oldest_lsn(volume, theirs.state.promised, [each.address for each in sources])
        start = wal_segment_start(lsn)
        metadata = replace(theirs.metadata, base=None)
        self.log.begin_rebuild(volume, metadata, replace(theirs.state, start=start))
        wal = theirs.reader.read(start, theirs.state.scl)
        append_wal(self.segment(volume), start, wal, theirs.state.vdl)

    async def copy(self, volume, *sources):
        """The page copy of a joining segment."""
        addresses = [each.address for each in sources]
        family = self.log.names
        return await copy_pages(
            self.config, self.log, volume, self.segment(volume), addresses, family
        )

    def rejoin(self, volume):
        segment = self.segment(volume)
        assert segment.rejoin(RejoinBarrier.of(SIX_WAY, [segment.state] * 3))

    async def replace(self, source, family):
        """Copy these volumes in this order, as a learner does."""
        for volume in family:
            await self.begin_copy(volume, source)
        for volume in family:

            async def copied(volume=volume):
                try:
                    return await self.copy(volume, source)
                except NotIndexedYet:
                    return None

            await until_async(copied, f"the copy of {volume}")
        for volume in family:
            self.rejoin(volume)

    def stored_pages(self, volume):
        """Imported pages and images."""
        pages = self.pages.opened(volume)
        return pages.store.page_count + pages.gauges.images

    async def wrong(self, volume, state):
        """What differs from the model of a state."""
        pages = self.pages.opened(volume)
        await pages.wait_for(state.lsn, pages.shared.lineage_epoch, TIMEOUT_S)
        if (sizes := pages.relations(state.lsn)) != state.sizes:
            return [f"sizes {set(sizes.items()) ^ set(state.sizes.items())}"]
        found = []
        for fork, blocks in sizes.items():
            expected = [state.page(PageKey(fork, BlockNumber(n))) for n in range(blocks)]
            found += [
                f"{fork} block {block}"
                for block in range(blocks)
                if _page(pages, fork, block, state.lsn) != expected[block]
            ]
            if None not in expected and pages.pages(fork, range(blocks), state.lsn) != expected:
                found.append(f"{fork} in one run")
        return found


def _page(pages, fork, block, lsn):
    try:
        return pages.page(fork, block, lsn)
    except NotMaterializable:
        return None


def append_wal(segment, at, data, vdl):
    epoch = segment.state.lineage.last.epoch
    for piece in range(0, len(data), 1 << 20):
        segment.stage(epoch, at + piece, bytes(data[piece : piece + (1 << 20)]), vdl)
    segment.flush()
