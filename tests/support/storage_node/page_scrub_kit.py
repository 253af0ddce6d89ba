"""Page services that hold one random history (history.py), to be damaged and scrubbed.

They run in the test's process, behind real gRPC servers. The test plays their log processes.
"""

from __future__ import annotations

import asyncio
import random
import shutil
from array import array
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from boreal.concurrency.tasks import TaskGroup
from boreal.engines.postgres.engine import ENGINE
from boreal.engines.postgres.redo.postgres_redo import PostgresRedo
from boreal.errors import CorruptData, NotMaterializable
from boreal.quorum import SIX_WAY, RejoinBarrier
from boreal.rpc.edge import calling, make_server, open_channel, volume_ref
from boreal.rpc.generated import fleet_pb2, storage_pb2, storage_pb2_grpc
from boreal.security.encryption import Keys
from boreal.types import BlockNumber, Epoch, Lsn, PageKey, VolumeId
from storage_node.check.log import CheckedLog
from storage_node.check.pages import check_pages
from storage_node.check.report import Damage, Report
from storage_node.config import StorageConfig
from storage_node.index.image_files import LOCATION
from storage_node.index.image_store import ImageStore
from storage_node.log.segment import Segment
from storage_node.log.state_file import VolumeMetadata, read_state
from storage_node.pages.direct import Tickets
from storage_node.pages.service import PageService
from storage_node.pages.volume import PageVolume
from storage_node.pages.volumes import PageVolumes
from tests.support.storage_node.history import History, State
from tests.support.storage_node.history_kit import (
    CHAIN_RECORDS,
    RETAIN_BYTES,
    append_history,
    history_store,
)
from tests.support.storage_node.page_volume_kit import EPOCH, VOLUME, make_branch, storage_config
from tests.support.waiting import TIMEOUT_S


class StandInRedo(PostgresRedo):
    """A history's redo, without the C code that would apply PostgreSQL's."""

    def batch(self, segment_at):
        return None


@dataclass
class Findings:
    """What some calls of ScrubPages answered."""

    damages: list[fleet_pb2.Damage] = field(default_factory=list)
    needs_rebuild: bool = False
    checked_bytes: int = 0

    @property
    def unrepaired(self) -> list[fleet_pb2.Damage]:
        return [damage for damage in self.damages if not damage.repaired]

    def add(self, response: storage_pb2.ScrubPagesResponse) -> None:
        self.damages += response.damages
        self.needs_rebuild |= response.needs_rebuild
        self.checked_bytes += response.checked_bytes


async def scrub(
    address: str, peers: Sequence[str], volume: VolumeId = VOLUME, *, suspects_only: bool = False
) -> Findings:
    """A whole pass, or one repair of the suspects."""
    findings = Findings()
    request = storage_pb2.ScrubPagesRequest(
        volume=volume_ref(volume, 0), peers=peers, suspects_only=suspects_only
    )
    async with open_channel(address) as channel:
        stub = storage_pb2_grpc.StoragePagesStub(channel)
        while True:
            with calling(address, "ScrubPages"):
                response = await stub.ScrubPages(request, timeout=TIMEOUT_S)
            findings.add(response)
            if not response.position:
                return findings
            request.position = response.position


class Node:
    """One node's segment and page service."""

    def __init__(self, directory: Path, history: History, keys: Keys | None) -> None:
        config = replace(
            storage_config(directory), retain_log_bytes=RETAIN_BYTES, chain_records=CHAIN_RECORDS
        )
        self.config: StorageConfig = replace(config, keys=keys) if keys else config
        metadata = VolumeMetadata(system_identifier=4711, start=history.start)
        self.segment = Segment.create(self.config.volume(VOLUME), EPOCH, metadata)
        append_history(self.segment, history, history.wal.end)
        history_store(self.segment, history).close()
        self.address = ""
        self.branches: dict[VolumeId, Segment] = {}

    @asynccontextmanager
    async def serving(self, tasks: TaskGroup) -> AsyncIterator[None]:
        self.volumes = PageVolumes(self.config, tasks)
        server = make_server()
        self.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        service = PageService(self.volumes, Tickets())
        storage_pb2_grpc.add_StoragePagesServicer_to_server(service, server)
        await server.start()
        try:
            await self.volume.wait_for(self.segment.state.scl, Epoch(0), TIMEOUT_S)
            yield
        finally:
            await server.stop(None)
            await self.volumes.close()
            for segment in *self.branches.values(), self.segment:
                segment.close()

    @property
    def volume(self) -> PageVolume:
        return self.volumes.opened(VOLUME)

    @property
    def images(self) -> ImageStore:
        return self.volume.materialization.index.images

    async def collect_garbage(self, gc_horizon: Lsn) -> None:
        """Collect all that is due below the horizon."""
        parts = self.volume.materialization
        parts.collector.may_sleep = lambda: False
        async with asyncio.timeout(TIMEOUT_S):
            while parts.index.frozen is not None:
                await asyncio.sleep(0.005)
            async with parts.compaction.exclusive:
                self.segment.shared.gc_horizon = gc_horizon
                while await parts.collector.run() or await parts.collector.sweeper.step():
                    pass

    async def branch(self, name: VolumeId, lsn: Lsn) -> None:
        """Make a branch whose pages begin at `lsn`."""
        manifest = storage_pb2.BundleManifest(redo_lsn=lsn, end_lsn=lsn, epoch=EPOCH)
        self.segment.bundles.put_manifest(manifest)
        self.branches[name] = await make_branch(
            self.config, self.volumes, VOLUME, self.segment, name, lsn
        )
        await self.volumes.opened(name).wait_for(lsn, Epoch(0), TIMEOUT_S)

    async def rebuild(self, source: Node, history: History) -> None:
        """Discard the copy, and make it again from `source`."""
        await self.volumes.close()
        layout, original = self.segment.layout, source.segment
        self.segment.close()
        shutil.rmtree(layout.root)
        self.segment = Segment.create_joining(layout, original.metadata, original.state)
        append_history(self.segment, history, history.wal.end)
        asked = {"volume": volume_ref(VOLUME, EPOCH), "sources": [source.address]}
        async with open_channel(self.address) as channel:
            stub = storage_pb2_grpc.StoragePagesStub(channel)
            await stub.PlanCopy(storage_pb2.PlanCopyRequest(**asked), timeout=TIMEOUT_S)
            await stub.CopyPages(storage_pb2.CopyPagesRequest(**asked), timeout=TIMEOUT_S)
        assert self.segment.rejoin(RejoinBarrier.of(SIX_WAY, [original.state] * 3))
        await self.volume.wait_for(history.wal.end, Epoch(0), TIMEOUT_S)

    async def restart(self) -> None:
        """Open the volumes again."""
        await self.volumes.close()
        await self.volume.wait_for(self.segment.state.scl, Epoch(0), TIMEOUT_S)

    async def offline_check(self) -> list[Damage]:
        """Close the volumes, and check their pages as `python -m storage_node.check` does."""
        names = [volume.volume for volume in self.volumes]
        await self.volumes.close()
        return [damage for name in names for damage in offline_check(self.config, name)]


class _Silent:
    def found(self, damage: Damage) -> None:
        """The report has it."""

    def advanced(self, size_bytes: int) -> None:
        """Nobody watches."""


def offline_check(config: StorageConfig, volume: VolumeId = VOLUME) -> list[Damage]:
    """What the offline check finds below pages/."""
    layout = config.volume(volume)
    stored = read_state(layout.state)
    report = Report(layout.root, _Silent())
    log = CheckedLog(start=stored.kept_from, end=Lsn(1 << 62), records=array("Q"), whole=False)
    cipher = layout.cipher(encrypted=stored.encrypted)
    check_pages(layout, stored.metadata.base, log, report, ENGINE.pages, cipher)
    return report.damages


@asynccontextmanager
async def serving(nodes: Sequence[Node]) -> AsyncIterator[None]:
    async with TaskGroup() as tasks, AsyncExitStack() as stack:
        for node in nodes:
            await stack.enter_async_context(node.serving(tasks))
        yield


def wrong_pages(volume: PageVolume, state: State) -> tuple[list[PageKey], list[PageKey]]:
    """The pages that differ from the model, and those that are refused as damaged."""
    wrong, damaged = [], []
    volume.materialization.materializer.forget_pages()
    for fork, blocks in state.sizes.items():
        for page in (PageKey(fork, BlockNumber(block)) for block in range(blocks)):
            try:
                content = volume.page(*page, state.lsn)
            except NotMaterializable:
                content = None
            except CorruptData:
                damaged.append(page)
                continue
            if content != state.page(page):
                wrong.append(page)
    return wrong, damaged


def records(store: ImageStore) -> Iterator[tuple[bytes, Path, range]]:
    """Each live record's key, file and bytes."""
    with store.database.begin() as transaction:
        rows = list(store.cursor(transaction))
    for key, location in rows:
        number, offset, length = LOCATION.unpack(location)
        yield key, store.files.path(number), range(offset, offset + length)


def flip(path: Path, chance: random.Random, within: range | None = None) -> None:
    """Flip one bit of a file, in place."""
    at = chance.choice(within or range(path.stat().st_size))
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0] ^ 1 << chance.randrange(8)
        file.seek(at)
        file.write(bytes([byte]))
