"""Log-only storage nodes inside the test's process, and ways to damage their files."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path

from boreal.errors import QuorumUnavailable
from boreal.rpc.edge import make_server
from boreal.rpc.generated import control_pb2, fleet_pb2, storage_pb2_grpc
from boreal.security.encryption import Keys
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Epoch, Lsn, NodeName, VolumeId
from storage_node.log.append import AppendHandler
from storage_node.log.encrypted_file import offset_of
from storage_node.log.membership import Membership
from storage_node.log.page_supervisor import PageSupervisor
from storage_node.log.segment import Segment
from storage_node.log.service import BundlesService, StorageLogService
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from storage_node.scrub.scrubber import Scrubber
from tests.support.storage_node.page_volume_kit import storage_config
from tests.support.storage_node.segment_kit import change, log_file
from tests.support.waiting import until_async

VOLUME = VolumeId("vol-1")
START = Lsn(WAL_SEGMENT_BYTES)
_PERIOD_PAGES = 131


@cache
def _period(seed: int) -> bytes:
    rng = random.Random(seed)
    return b"".join(bytes(24) + rng.randbytes(PAGE_BYTES - 24) for _ in range(_PERIOD_PAGES))


def wal(start: int, end: int, seed: int = 0) -> bytes:
    """Random bytes that a node accepts as WAL: its page headers are zeros."""
    period = _period(seed)
    skip = start % len(period)
    return (period * ((skip + end - start) // len(period) + 1))[skip : skip + end - start]


def fill(segment: Segment, end: int, seed: int = 0) -> None:
    """Durably append up to `end`."""
    epoch = segment.state.promised
    for at in range(segment.state.scl, end, 1 << 20):
        segment.stage(epoch, at, wal(at, min(at + (1 << 20), end), seed), at)
    segment.flush()


def flip(path: Path, offset: int) -> None:
    """Flip one bit of a file."""
    with path.open("rb") as file:
        file.seek(offset)
        change(path, offset, bytes([file.read(1)[0] ^ 4]))


def flip_wal(segment: Segment, lsn: int) -> None:
    """Flip a bit in the full WAL page of `lsn`."""
    number = lsn % WAL_SEGMENT_BYTES // PAGE_BYTES
    page = offset_of(number) if segment.cipher.encrypted else number * PAGE_BYTES
    flip(log_file(segment, lsn), page + 100)


class Node:
    """The parts of a log process that scrubbing involves."""

    def __init__(self, name: str, home: Path, keys: Keys) -> None:
        config = storage_config(home / name)
        self.config = replace(config, name=NodeName(name), keeps_pages=False, keys=keys)
        self.membership = Membership()
        self.volumes = Volumes(self.config)
        self.discarded: list[VolumeId] = []
        """What the scrubber asked to have rebuilt. It is refused."""
        self.port = 0

    @property
    def segment(self) -> Segment:
        return self.volumes.find(VOLUME)

    def create(self, start: int = START) -> Segment:
        metadata = VolumeMetadata(system_identifier=42, start=Lsn(start))
        return self.volumes.create(VOLUME, Epoch(1), metadata)

    async def start(self) -> None:
        """Serve the peers."""
        self._server = server = make_server()
        appends = AppendHandler(self.volumes, lambda: None, self.config.pressure)
        log = StorageLogService(
            self.config.name, self.volumes, self.membership, appends, lambda: None
        )
        storage_pb2_grpc.add_StorageLogServicer_to_server(log, server)
        storage_pb2_grpc.add_BundlesServicer_to_server(BundlesService(self.volumes), server)
        self.port = server.add_insecure_port("127.0.0.1:0")
        await server.start()

    async def stop(self) -> None:
        await self._server.stop(None)

    def reopen(self) -> None:
        """Open the volumes as a new process would. It no longer serves its peers."""
        self.volumes.close()
        self.volumes = Volumes(self.config)

    @asynccontextmanager
    async def scrubbing(self) -> AsyncIterator[Scrubber]:
        """Run a new scrubber."""
        pages = PageSupervisor(self.config.name, None)
        scrubber = Scrubber(self.config, self.volumes, self.membership, pages, self._discard)
        task = asyncio.create_task(scrubber.run())
        try:
            yield scrubber
        finally:
            task.cancel()
            await asyncio.wait({task})
            assert task.cancelled(), task.exception()

    async def scrub(self) -> fleet_pb2.ScrubReport:
        """Request a pass, and return its report."""
        self.membership.scrub_request = request = self.membership.scrub_request + 1
        return await self.scrub_until(lambda report: report.completed_request == request)

    async def scrub_until(
        self, done: Callable[[fleet_pb2.ScrubReport], object]
    ) -> fleet_pb2.ScrubReport:
        """Run a scrubber, without a request of its own, until its report is `done`."""
        async with self.scrubbing() as scrubber:
            await until_async(lambda: bool(done(scrubber.report())), "the scrubber")
            return scrubber.report()

    async def _discard(self, volume: VolumeId, _why: str) -> None:
        self.discarded.append(volume)
        raise QuorumUnavailable("the peers are not sound")


def introduce(nodes: list[Node]) -> None:
    """Tell the nodes of each other, as the control plane would."""
    members = [
        control_pb2.StorageNode(
            name=node.config.name,
            addresses=control_pb2.StorageAddresses(log=f"127.0.0.1:{node.port}"),
        )
        for node in nodes
    ]
    for node in nodes:
        answer = control_pb2.StorageHeartbeatResponse(
            members=members, volume_ids=[VOLUME], scrub_request=node.membership.scrub_request
        )
        node.membership.learn(node.config.name, answer)


@asynccontextmanager
async def group(home: Path, count: int, keys: Keys | None = None) -> AsyncIterator[list[Node]]:
    """Nodes that know each other. They have no volume yet."""
    nodes = [Node(f"sn-{number + 1}", home, keys or Keys()) for number in range(count)]
    async with AsyncExitStack() as stack:
        for node in nodes:
            await node.start()
            stack.callback(lambda node=node: node.volumes.close())  # type: ignore[misc]
            stack.push_async_callback(node.stop)
        introduce(nodes)
        yield nodes
