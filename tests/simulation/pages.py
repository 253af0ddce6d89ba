"""A stand-in for a storage node's page process. It has no pages, only the LSNs that they allow.

For each volume it stores the lowest LSN whose pages it could materialize, and its pins. It tells
the log process what the real one does: how far it has indexed, and below where it needs no WAL.
"""

import asyncio
import json
from contextlib import aclosing, suppress

from boreal.errors import BelowLogStart, DiskFull, NotIndexedYet, UnknownVolume
from boreal.rpc.edge import listen, make_server
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import record_end_before
from storage_node.disk import write_durably
from storage_node.log.copy_sources import CopySources, lsn_to_copy

_COLLECT_S = 0.5


class Pages:
    """What a node can materialize of one volume."""

    def __init__(self, segment):
        self.segment, self._path = segment, segment.layout.root / "simulated-pages"
        self.lowest, self.pins = 0, {}
        """The lowest LSN whose pages can be read, or 0; and the pinned LSNs, by branch."""
        if self._path.exists():
            self.lowest, self.pins = json.loads(self._path.read_bytes())
        elif base := segment.metadata.base:
            self.lowest = base.lsn
        elif not segment.joining:
            self.lowest = segment.metadata.start

    def store(self, lowest, pins):
        write_durably(self._path, json.dumps([lowest, pins]).encode())
        self.lowest, self.pins = lowest, pins

    def check_readable(self, lsn):
        if not self.lowest or lsn > self.segment.shared.scl:
            raise NotIndexedYet("its pages are not here yet", indexed_lsn=0)
        if lsn < self.lowest and lsn not in self.pins.values():
            raise BelowLogStart("its pages are gone", start_lsn=self.lowest)

    def follow(self):
        """Index the durable WAL, and replace that below the GC horizon by page images."""
        shared = self.segment.shared
        if self.lowest:
            shared.indexed = max(shared.indexed, shared.vdl)
            if (horizon := record_end_before(shared.gc_horizon)) > self.lowest:
                self.store(horizon, self.pins)
            shared.gc_cutoff = shared.materialized_to = self.lowest


class PageProcess(storage_pb2_grpc.StoragePagesServicer):
    """The service StoragePages, as far as log processes and writers use it."""

    pid = 0

    def __init__(self, config, volumes):
        self._config, self._volumes, self._pages = config, volumes, {}

    def of(self, volume):
        if (segment := self._volumes.get(volume)) is None:
            raise UnknownVolume(volume)
        if volume not in self._pages or self._pages[volume].segment is not segment:
            self._pages[volume] = Pages(segment)
        return self._pages[volume]

    async def ended(self):
        server = make_server()
        storage_pb2_grpc.add_StoragePagesServicer_to_server(self, server)
        listen(server, self._config.address(self._config.pages_port))
        await server.start()
        while True:
            self.notify()
            await asyncio.sleep(_COLLECT_S)

    def notify(self):
        for volume, _ in self._volumes:
            with suppress(OSError, DiskFull):  # it tries again
                self.of(volume).follow()

    def stop(self):
        """Do nothing: the stand-in ends with the log process."""

    async def GetIndexState(self, request, _context):  # noqa: N802
        pages = self.of(request.volume.volume_id)
        shared = pages.segment.shared
        return storage_pb2.IndexState(
            indexed_lsn=shared.indexed,
            log_scl=shared.scl,
            lowest_lsn=pages.lowest,
            floor_lsn=shared.gc_horizon,
        )

    async def ListRelations(self, request, _context):  # noqa: N802
        self.of(request.volume.volume_id).check_readable(request.lsn)
        yield storage_pb2.RelationSizes()

    async def KeepPoint(self, request, _context):  # noqa: N802
        pages = self.of(request.volume.volume_id)
        pages.check_readable(request.lsn)
        pages.store(pages.lowest, pages.pins | {request.branch_id: request.lsn})
        return storage_pb2.KeepPointResponse()

    async def PlanCopy(self, _request, _context):  # noqa: N802
        return storage_pb2.PlanCopyResponse()

    async def CopyPages(self, request, _context):  # noqa: N802
        volume = request.volume.volume_id
        if not (pages := self.of(volume)).lowest:
            async with aclosing(
                CopySources(volume, request.volume.epoch, request.sources)
            ) as peers:
                lsn = lsn_to_copy(await peers.states(), pages.segment.shared.start)
                await peers.relations(lsn)
            if self.of(volume) is pages:
                pages.store(lsn, {})
        return storage_pb2.CopyPagesResponse(lowest_lsn=pages.lowest)

    async def TakeOverPages(self, request, _context):  # noqa: N802
        pages = self.of(request.volume.volume_id)
        pages.store(pages.lowest, pages.pins)
        return storage_pb2.TakeOverPagesResponse(taken=True)
