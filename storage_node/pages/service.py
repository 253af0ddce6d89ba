"""The gRPC service StoragePages. Page reads use storage_node.pages.page_stream instead."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

from grpc import aio

from boreal.engines.page_digest import PagesDigest
from boreal.errors import MalformedRequest, UnknownVolume
from boreal.rpc.edge import epoch_of, fork_to_wire
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import Epoch, Lsn
from storage_node.config import check_volume_id
from storage_node.index.copy_plan import is_being_copied
from storage_node.log.copy_sources import CopySources, base_to_wire, ranges_to_wire
from storage_node.pages.copy_planner import plan_copy
from storage_node.pages.copying import changes, copy_parent_pages, differing, exported, take_import
from storage_node.pages.direct import Tickets
from storage_node.pages.peer_copy import copy_from_peers
from storage_node.pages.reader_points import is_copy_point
from storage_node.pages.reads import (
    MAX_WAIT_S,
    read_runs,
    requested_runs,
    split_runs,
    wait_budget_s,
)
from storage_node.pages.scrub import Scrubber
from storage_node.pages.volume import PageVolume
from storage_node.pages.volumes import PageVolumes

_RELATIONS_PER_MESSAGE = 2000

_Context = aio.ServicerContext[Any, Any]


class PageService(storage_pb2_grpc.StoragePagesServicer):
    """The gRPC service that imports, copies, pins and scrubs pages.

    proto/storage.proto has the contract, and boreal/errors.py the errors.
    """

    def __init__(self, volumes: PageVolumes, tickets: Tickets) -> None:
        self._volumes = volumes
        self._tickets = tickets
        self._scrubber = Scrubber(volumes)

    async def ImportPages(
        self,
        request_iterator: AsyncIterator[storage_pb2.ImportPagesRequest],
        context: _Context,
    ) -> storage_pb2.ImportPagesResponse:
        """Import a volume's initial pages. Idempotent."""
        first = await anext(aiter(request_iterator), None)
        if first is None:
            raise MalformedRequest("the import names no volume")
        volume = await self._volumes.get(first.volume.volume_id, epoch_of(first.volume))
        async with _importing(volume):
            if is_being_copied(volume.store.directory):
                raise UnknownVolume(f"{volume.volume} is still being rebuilt on this node")
            if volume.store.imported is None:
                await take_import(volume, first, request_iterator)
            volume.check_same_import(Lsn(first.lsn))
            return storage_pb2.ImportPagesResponse(pages=volume.store.page_count)

    async def PlanCopy(
        self, request: storage_pb2.PlanCopyRequest, context: _Context
    ) -> storage_pb2.PlanCopyResponse:
        """Plan the copy of a volume's pages from the peers, and return its base volume.
        Idempotent.
        """
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        relatives = {check_volume_id(name) for name in request.relatives} - {volume.volume}
        sources = CopySources(volume.volume, epoch_of(request.volume), request.sources)
        async with aclosing(sources), _importing(volume):
            base = await plan_copy(volume, sources, relatives, self._volumes.opened)
        return storage_pb2.PlanCopyResponse(base=base_to_wire(base))

    async def CopyPages(
        self, request: storage_pb2.CopyPagesRequest, context: _Context
    ) -> storage_pb2.CopyPagesResponse:
        """Copy a volume's pages from other storage nodes for a rebuild, and return the lowest
        readable LSN. A repeated call continues where the last one stopped.
        """
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        sources = CopySources(volume.volume, epoch_of(request.volume), request.sources)
        async with aclosing(sources), _importing(volume):
            lowest = await copy_from_peers(volume, sources, self._volumes.opened)
        return storage_pb2.CopyPagesResponse(lowest_lsn=lowest)

    async def FetchPages(
        self, request: storage_pb2.FetchPagesRequest, context: _Context
    ) -> AsyncIterator[storage_pb2.ImportPagesRequest]:
        """Stream the requested pages at an LSN, except those that match the caller's digests."""
        runs = requested_runs((r.fork, r.first_block, r.count) for r in request.ranges)
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        await volume.wait_for(Lsn(request.lsn), Epoch(0), _time_left(context))
        async for message in differing(volume, runs, Lsn(request.lsn), request.digests):
            yield message

    async def ListChanges(
        self, request: storage_pb2.ListChangesRequest, context: _Context
    ) -> storage_pb2.ListChangesResponse:
        """Report which of the requested pages may have changed between two LSNs."""
        runs = requested_runs((r.fork, r.first_block, r.count) for r in request.ranges)
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        await volume.wait_for(Lsn(request.lsn), Epoch(0), _time_left(context))
        found = changes(volume, runs, Lsn(request.since_lsn), Lsn(request.lsn))
        return storage_pb2.ListChangesResponse(ranges=ranges_to_wire(found))

    async def PinCopy(
        self, request: storage_pb2.PinCopyRequest, context: _Context
    ) -> storage_pb2.PinCopyResponse:
        """Pin the LSNs whose pages a peer is copying."""
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        with volume.raising_if_dropped():
            await volume.pin_for_copy(request.holder, [Lsn(lsn) for lsn in request.lsns])
        return storage_pb2.PinCopyResponse()

    async def TakeOverPages(
        self, request: storage_pb2.TakeOverPagesRequest, context: _Context
    ) -> storage_pb2.TakeOverPagesResponse:
        """Copy a branch's initial pages from its parent. Idempotent."""
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        async with _importing(volume):
            taken = volume.base is None or await copy_parent_pages(
                volume, self._volumes.opened(volume.base.volume), request.held_bytes
            )
            return storage_pb2.TakeOverPagesResponse(taken=taken)

    async def ExportPages(
        self, request: storage_pb2.ExportPagesRequest, context: _Context
    ) -> AsyncIterator[storage_pb2.ImportPagesRequest]:
        """Export all pages at an LSN, as import messages."""
        lsn = Lsn(request.lsn)
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        await volume.wait_for(lsn, Epoch(0), MAX_WAIT_S)
        async for message in exported(volume, lsn):
            message.volume.CopyFrom(request.volume)
            yield message
        yield storage_pb2.ImportPagesRequest(volume=request.volume, lsn=lsn, last=True)

    async def DigestPages(
        self, request: storage_pb2.DigestPagesRequest, context: _Context
    ) -> storage_pb2.PageDigest:
        """Return a hash of the requested pages at an LSN, for comparison between nodes."""
        runs = requested_runs((r.fork, r.first_block, r.count) for r in request.ranges)
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        await volume.wait_for(Lsn(request.lsn), Epoch(request.lineage_epoch), _time_left(context))
        digest = PagesDigest()
        for fork, blocks in split_runs(runs, volume.page_bytes):
            for run in await read_runs(volume, fork, blocks, Lsn(request.lsn)):
                digest.add(map(run.page, range(len(run.present))))
            await asyncio.sleep(0)
        return storage_pb2.PageDigest(sha256=digest.result())

    async def GetPage(
        self, request: storage_pb2.GetPageRequest, context: _Context
    ) -> storage_pb2.Page:
        """Return one page as of an LSN, for a peer's repair."""
        ((fork, _),) = requested_runs([(request.fork, request.block, 1)])
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        await volume.wait_for(Lsn(request.lsn), Epoch(0), _time_left(context))
        content = volume.page(fork, request.block, Lsn(request.lsn))
        return storage_pb2.Page(content=content or b"")

    async def ScrubPages(
        self, request: storage_pb2.ScrubPagesRequest, context: _Context
    ) -> storage_pb2.ScrubPagesResponse:
        """Run one step of a scrub pass, or repair the damage that reads have found."""
        return await self._scrubber.step(request)

    async def ListRelations(
        self, request: storage_pb2.ListRelationsRequest, context: _Context
    ) -> AsyncIterator[storage_pb2.RelationSizes]:
        """Stream the size of every fork but free space maps as of an LSN, once that is indexed."""
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        await volume.wait_for(Lsn(request.lsn), Epoch(request.lineage_epoch), _time_left(context))
        sizes = [
            storage_pb2.RelationSize(fork=fork_to_wire(fork), blocks=blocks)
            for fork, blocks in sorted(volume.relations(Lsn(request.lsn)).items())
        ]
        for begin in range(0, len(sizes), _RELATIONS_PER_MESSAGE):
            yield storage_pb2.RelationSizes(relations=sizes[begin : begin + _RELATIONS_PER_MESSAGE])

    async def KeepPoint(
        self, request: storage_pb2.KeepPointRequest, context: _Context
    ) -> storage_pb2.KeepPointResponse:
        """Pin a branch point, or a reader's read point."""
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        with volume.raising_if_dropped():
            if request.reader:
                await volume.pin_reader_point(request.reader, Lsn(request.lsn))
            else:
                await volume.pin_branch_point(check_volume_id(request.branch_id), Lsn(request.lsn))
        return storage_pb2.KeepPointResponse()

    async def GrantLine(
        self, request: storage_pb2.GrantLineRequest, context: _Context
    ) -> storage_pb2.LineTicket:
        """Issue a ticket for a direct connection over TCP."""
        epoch = epoch_of(request.volume)
        volume = await self._volumes.get(request.volume.volume_id, epoch)
        return storage_pb2.LineTicket(ticket=self._tickets.grant(volume.volume, epoch))

    async def GetIndexState(
        self,
        request: storage_pb2.GetIndexStateRequest,
        context: _Context,
    ) -> storage_pb2.IndexState:
        """Report how far a volume's WAL is indexed, and the state of its page index."""
        volume = await self._volumes.get(request.volume.volume_id, epoch_of(request.volume))
        state = storage_pb2.IndexState(
            indexed_lsn=volume.indexed,
            log_scl=volume.shared.scl,
            failure=volume.failure,
            floor_lsn=volume.shared.gc_horizon,
        )
        gauges = volume.gauges
        if gauges is not None:
            state.lag_bytes = gauges.lag_bytes
            state.retired_lsn = gauges.gc_cutoff
            state.lowest_lsn = gauges.lowest
            state.layers = gauges.layers
            state.unsettled = gauges.pending_layers
            state.versions = gauges.images
            state.longest_chain = gauges.longest_chain
            state.refused_pages = gauges.refused_pages
            state.held = gauges.held
        if request.with_points:
            state.points.update({k: v for k, v in volume.points.items() if not is_copy_point(k)})
            if base := base_to_wire(volume.base):
                state.base.CopyFrom(base)
        return state


@asynccontextmanager
async def _importing(volume: PageVolume) -> AsyncIterator[None]:
    """Hold the lock on a volume's initial pages. Raises UnknownVolume if it is dropped
    meanwhile.
    """
    async with volume.importing:
        with volume.raising_if_dropped():
            yield


def _time_left(context: _Context) -> float:
    remaining = context.time_remaining()
    return MAX_WAIT_S if remaining is None else wait_budget_s(remaining)
