"""The client for one storage node: typed calls with deadlines that raise BorealErrors.

Protobuf and gRPC stop here. `volume_client` decides which nodes to call and how many must answer.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import NamedTuple

from grpc import aio

from boreal.engines.interface import Engine
from boreal.errors import (
    CorruptData,
    UnknownOutcome,
    Unreachable,
)
from boreal.quorum import Lineage, SegmentState
from boreal.rpc.edge import (
    calling,
    fork_from_wire,
    fork_to_wire,
    lineage_from_wire,
    lineage_to_wire,
    open_channel,
    volume_ref,
)
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.rpc.request_streams import keep_peer_status
from boreal.types import (
    BlockNumber,
    Epoch,
    Lsn,
    NodeName,
    RelationFork,
    Timeline,
    VolumeId,
    format_lsn,
)
from compute_node.storage.page_import import ImportCall
from compute_node.storage.page_stream import PageStream

MAX_PAGES_PER_CALL = 1024
"""The limit of GetPagesRequest.count (proto/storage.proto)."""
_CONTENT_CHUNK_BYTES = 1024 * 1024
_HASHES_A_CALL = 16384
"""The most hashes in one FindMissing call, a quarter of a node's limit. A bundle may have more."""
_STREAM_S = 600.0
"""The deadline for a whole stream that keeps delivering data."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Deadlines:
    """Deadlines of calls that change state. Reads get theirs from the caller."""

    call_s: float = 5.0
    """The deadline of a call that makes a small durable change."""
    content_s: float = 60.0
    """The deadline for storing one file of a bundle."""


class VolumeEpoch(NamedTuple):
    """The volume and the caller's epochs, which every call carries."""

    volume: VolumeId
    epoch: Epoch
    membership_epoch: int = 0
    """The caller's membership epoch. Nodes check it only in calls that count toward a quorum."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Addresses:
    """A storage node's HOST:PORT addresses."""

    log: str
    frames: str
    pages: str
    """The address of the page service; empty for a log-only node, as is `page_frames`."""
    page_frames: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentPosition:
    """The state of one node's segment of the volume."""

    state: SegmentState
    system_identifier: int
    writer_silent_s: float = 0.0
    """A lower bound on the time since the node last heard from a writer. Only Fence sets it."""
    encrypted: bool = False
    """Whether every copy of the volume must be encrypted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IndexState:
    """The progress of one node's page index, and the error if it stopped."""

    indexed: Lsn
    scl: Lsn
    failure: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BundleFile:
    """One file of a bundle. `sha256` is empty for a directory."""

    path: str
    sha256: bytes
    size_bytes: int
    mode: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BundleManifest:
    """The file list and LSN range of a bundle."""

    redo: Lsn
    end: Lsn
    timeline: Timeline
    epoch: Epoch
    taken_at: str
    files: tuple[BundleFile, ...]


class StorageClient:
    """A client for one storage node's three gRPC services and its framed page stream.

    It reconnects automatically. A call raises the node's error, Unreachable, or UnknownOutcome
    after its deadline.
    """

    def __init__(
        self, name: NodeName, addresses: Addresses, deadlines: Deadlines, engine: Engine
    ) -> None:
        self.name = name
        self.addresses = addresses
        self._deadlines = deadlines
        self._engine = engine
        self._closed = False
        self._log_channel = open_channel(addresses.log)
        self._pages_channel = open_channel(addresses.pages)
        self._page_stream = PageStream(name, addresses.page_frames, engine.pages.page_bytes)
        self._log = storage_pb2_grpc.StorageLogStub(self._log_channel)
        self._bundles = storage_pb2_grpc.BundlesStub(self._log_channel)
        self._pages = storage_pb2_grpc.StoragePagesStub(self._pages_channel)

    async def close(self, *, grace_s: float | None = None) -> None:
        """Close the connections. Calls in flight fail after `grace_s`."""
        self._closed = True
        await asyncio.gather(
            self._log_channel.close(grace_s),
            self._pages_channel.close(grace_s),
            self._page_stream.close(grace_s=grace_s or 0.0),
        )

    # --- log ---------------------------------------------------------------------------------

    async def create_volume(
        self,
        on: VolumeEpoch,
        *,
        system_identifier: int,
        start: Lsn,
        encrypted: bool = False,
        lineage: Lineage | None = None,
    ) -> SegmentPosition:
        """Create the node's segment of a new volume. Idempotent for equal arguments.

        A replica volume has its source's `lineage`.
        """
        request = storage_pb2.CreateVolumeRequest(
            volume=volume_ref(*on),
            system_identifier=system_identifier,
            start_lsn=start,
            encrypted=encrypted,
            engine=self._engine.name,
            lineage=lineage_to_wire(lineage) if lineage else (),
        )
        with self._calling("CreateVolume"):
            made = await self._log.CreateVolume(request, timeout=self._deadlines.call_s)
        return _position(made)

    async def position(self, on: VolumeEpoch, *, within_s: float) -> SegmentPosition:
        """The segment's current state."""
        request = storage_pb2.GetPositionRequest(volume=volume_ref(*on))
        with self._calling("GetPosition"):
            return _position(await self._log.GetPosition(request, timeout=within_s))

    async def fence(self, on: VolumeEpoch) -> SegmentPosition:
        """Have the node refuse every epoch older than `on.epoch` from now on. This begins a
        recovery.
        """
        request = storage_pb2.FenceRequest(volume=volume_ref(*on))
        with self._calling("Fence"):
            return _position(await self._log.Fence(request, timeout=self._deadlines.call_s))

    async def adopt(self, on: VolumeEpoch, lineage: Lineage) -> SegmentPosition:
        """Have the node adopt `lineage` and discard the WAL that diverges from it, during a
        recovery.
        """
        request = storage_pb2.AdoptRequest(volume=volume_ref(*on), lineage=lineage_to_wire(lineage))
        with self._calling("Adopt"):
            return _position(await self._log.Adopt(request, timeout=self._deadlines.call_s))

    async def read_log(
        self, on: VolumeEpoch, start: Lsn, end: Lsn, *, within_s: float, lineage_epoch: int = 0
    ) -> bytes:
        """Read the WAL [start, end). Raises CorruptData if it is incomplete.

        `within_s` limits the wait for each chunk, not the whole read, which is slow on a busy node.
        """
        request = storage_pb2.GetLogRequest(
            volume=volume_ref(*on), start_lsn=start, end_lsn=end, lineage_epoch=lineage_epoch
        )
        log = bytearray()
        async with self._idle_timeout("GetLog", within_s) as reset_timeout:
            async for chunk in self._log.GetLog(request, timeout=_STREAM_S):
                reset_timeout()
                if chunk.start_lsn != start + len(log):
                    raise CorruptData(
                        f"{self.name} sent WAL from {format_lsn(chunk.start_lsn)} where "
                        f"{format_lsn(start + len(log))} was due"
                    )
                log += chunk.data
        if len(log) != end - start:
            raise CorruptData(
                f"{self.name} sent {len(log)} bytes of WAL from {format_lsn(start)}, "
                f"not {end - start}"
            )
        return bytes(log)

    # --- pages -------------------------------------------------------------------------------

    def get_pages(
        self,
        on: VolumeEpoch,
        relation: RelationFork,
        first: BlockNumber,
        count: int,
        *,
        lsn: Lsn,
        lineage_epoch: Epoch,
        within_s: float,
        more: Iterable[tuple[RelationFork, int, int]] = (),
    ) -> asyncio.Future[list[bytes | None]]:
        """Read `count` pages as of `lsn`, then those of `more` (fork, first block, count).

        A block that did not exist at that LSN is None.
        """
        request = storage_pb2.GetPagesRequest(
            volume=volume_ref(*on),
            fork=fork_to_wire(relation),
            first_block=first,
            count=count,
            lsn=lsn,
            lineage_epoch=lineage_epoch,
            more=_ranges(more),
        )
        return self._page_stream.get_pages(request, within_s)

    async def digest_pages(
        self,
        on: VolumeEpoch,
        ranges: Iterable[tuple[RelationFork, int, int]],
        *,
        lsn: Lsn,
        lineage_epoch: Epoch,
        within_s: float,
    ) -> bytes:
        """The digest (`boreal.engines.page_digest`) of the ranges (fork, first block, count).

        At most MAX_PAGES_PER_CALL pages.
        """
        request = storage_pb2.DigestPagesRequest(
            volume=volume_ref(*on),
            ranges=_ranges(ranges),
            lsn=lsn,
            lineage_epoch=lineage_epoch,
        )
        with self._calling("DigestPages"):
            return (await self._pages.DigestPages(request, timeout=within_s)).sha256

    async def list_relations(
        self, on: VolumeEpoch, *, lsn: Lsn, lineage_epoch: Epoch, within_s: float
    ) -> dict[RelationFork, int]:
        """Every relation fork that exists at `lsn`, with its size in blocks."""
        request = storage_pb2.ListRelationsRequest(
            volume=volume_ref(*on), lsn=lsn, lineage_epoch=lineage_epoch
        )
        sizes: dict[RelationFork, int] = {}
        with self._calling("ListRelations"):
            async for batch in self._pages.ListRelations(request, timeout=within_s):
                sizes.update((fork_from_wire(r.fork), r.blocks) for r in batch.relations)
        return sizes

    async def grant_line(self, on: VolumeEpoch, *, within_s: float) -> bytes:
        """Get a ticket that allows a direct TCP connection to the node's page service."""
        request = storage_pb2.GrantLineRequest(volume=volume_ref(*on))
        with self._calling("GrantLine"):
            return (await self._pages.GrantLine(request, timeout=within_s)).ticket

    async def keep_point(self, on: VolumeEpoch, reader: str, lsn: Lsn, *, within_s: float) -> None:
        """Pin the pages as of `lsn` for a reader, or renew the pin. Raises BelowLogStart if they
        are gone.
        """
        request = storage_pb2.KeepPointRequest(volume=volume_ref(*on), lsn=lsn, reader=reader)
        with self._calling("KeepPoint"):
            await self._pages.KeepPoint(request, timeout=within_s)

    async def index_state(self, on: VolumeEpoch, *, within_s: float) -> IndexState:
        """The progress of the page index."""
        request = storage_pb2.GetIndexStateRequest(volume=volume_ref(*on))
        with self._calling("GetIndexState"):
            state = await self._pages.GetIndexState(request, timeout=within_s)
        return IndexState(
            indexed=Lsn(state.indexed_lsn),
            scl=Lsn(state.log_scl),
            failure=state.failure,
        )

    def begin_import(self) -> ImportCall:
        """Open an ImportPages call, for a `PageImport`."""
        method: aio.StreamUnaryMultiCallable[bytes, storage_pb2.ImportPagesResponse]
        method = self._pages_channel.stream_unary(
            "/boreal.v2.StoragePages/ImportPages",
            request_serializer=None,
            response_deserializer=storage_pb2.ImportPagesResponse.FromString,
        )
        return keep_peer_status(method(None))

    async def export_pages(
        self, on: VolumeEpoch, lsn: Lsn, *, within_s: float
    ) -> AsyncGenerator[storage_pb2.ImportPagesRequest]:
        """Stream all pages as of `lsn` from the node. `within_s` is the timeout for each
        message.
        """
        call = self._pages.ExportPages(
            storage_pb2.ExportPagesRequest(volume=volume_ref(*on), lsn=lsn)
        )
        messages = aiter(call)
        try:
            while True:
                async with self._idle_timeout("ExportPages", within_s):
                    message = await anext(messages, None)
                if message is None:
                    raise CorruptData(f"{self.name} ended an export before its last message")
                if message.last:
                    return
                yield message
        finally:
            call.cancel()

    # --- bundles -----------------------------------------------------------------------------

    async def find_missing(self, on: VolumeEpoch, hashes: Iterable[bytes]) -> frozenset[bytes]:
        """The hashes for which the node has no content."""
        asked, missing = list(hashes), set[bytes]()
        for at in range(0, len(asked), _HASHES_A_CALL):
            request = storage_pb2.FindMissingRequest(
                volume=volume_ref(*on), sha256=asked[at : at + _HASHES_A_CALL]
            )
            with self._calling("FindMissing"):
                response = await self._bundles.FindMissing(request, timeout=self._deadlines.call_s)
            missing.update(response.sha256)
        return frozenset(missing)

    async def put_content(self, on: VolumeEpoch, sha256: bytes, content: bytes) -> None:
        """Store one file's content under its hash."""
        ref = volume_ref(*on)
        requests = (
            storage_pb2.PutContentRequest(volume=ref, sha256=sha256, data=chunk)
            for chunk in _chunks(content)
        )
        with self._calling("PutContent"):
            call = self._bundles.PutContent(requests, timeout=self._deadlines.content_s)
            await keep_peer_status(call)

    async def put_manifest(self, on: VolumeEpoch, manifest: BundleManifest) -> None:
        """Publish a bundle on this node, which must already hold its contents."""
        request = storage_pb2.PutManifestRequest(
            volume=volume_ref(*on), manifest=manifest_to_wire(manifest)
        )
        with self._calling("PutManifest"):
            await self._bundles.PutManifest(request, timeout=self._deadlines.call_s)

    async def get_manifest(
        self, on: VolumeEpoch, max_end: Lsn, *, within_s: float
    ) -> BundleManifest:
        """Get the node's newest bundle that ends at or below `max_end` (0: any). Raises
        NoBundle.
        """
        request = storage_pb2.GetManifestRequest(volume=volume_ref(*on), max_end_lsn=max_end)
        with self._calling("GetManifest"):
            return manifest_from_wire(await self._bundles.GetManifest(request, timeout=within_s))

    async def put_slots(self, on: VolumeEpoch, revision: int, content: bytes) -> None:
        """Store the writer's replication slots, unless the node has newer ones."""
        slots = storage_pb2.ReplicationSlots(epoch=on.epoch, revision=revision, content=content)
        request = storage_pb2.PutSlotsRequest(volume=volume_ref(*on), slots=slots)
        with self._calling("PutSlots"):
            await self._bundles.PutSlots(request, timeout=self._deadlines.call_s)

    async def get_slots(self, on: VolumeEpoch) -> tuple[tuple[Epoch, int], bytes]:
        """The stored replication slots, with their (epoch, revision)."""
        request = storage_pb2.GetSlotsRequest(volume=volume_ref(*on))
        with self._calling("GetSlots"):
            found = await self._bundles.GetSlots(request, timeout=self._deadlines.call_s)
        return (Epoch(found.epoch), found.revision), found.content

    async def get_content(self, on: VolumeEpoch, sha256: bytes, *, within_s: float) -> bytes:
        """One file's content, checked against its hash."""
        request = storage_pb2.GetContentRequest(volume=volume_ref(*on), sha256=sha256)
        content = bytearray()
        with self._calling("GetContent"):
            async for chunk in self._bundles.GetContent(request, timeout=within_s):
                content += chunk.data
        if hashlib.sha256(content).digest() != sha256:
            raise CorruptData(f"{self.name} sent another content than {sha256.hex()}")
        return bytes(content)

    # --- errors ---

    @contextmanager
    def _calling(self, what: str) -> Iterator[None]:
        """Convert a call's gRPC errors as `calling` does, and raise Unreachable if `close` ended
        the call.
        """
        try:
            with calling(self.name, what):
                yield
        except (asyncio.CancelledError, aio.UsageError) as error:
            # This is how gRPC ends the calls of a closed channel.
            task = asyncio.current_task()
            if not self._closed or (task is not None and task.cancelling()):
                raise
            raise Unreachable(f"the connection to {self.name} was given up in {what}") from error

    @asynccontextmanager
    async def _idle_timeout(self, what: str, within_s: float) -> AsyncIterator[Callable[[], None]]:
        """Convert a stream's errors, and raise UnknownOutcome if it is idle for `within_s`.

        Yields a function to call for each message, which restarts the timeout.
        """
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(within_s) as limit:
                with self._calling(what):
                    yield lambda: limit.reschedule(loop.time() + within_s)
        except TimeoutError as error:
            why = f"{self.name} sent nothing for {within_s:g} s in {what}"
            raise UnknownOutcome(why) from error


def _position(wire: storage_pb2.Position) -> SegmentPosition:
    return SegmentPosition(
        state=SegmentState(
            promised=Epoch(wire.promised_epoch),
            lineage=lineage_from_wire(wire.lineage),
            start=Lsn(wire.start_lsn),
            scl=Lsn(wire.scl),
            vdl=Lsn(wire.vdl),
            membership_epoch=wire.membership_epoch,
        ),
        system_identifier=wire.system_identifier,
        writer_silent_s=wire.writer_silent_ms / 1000,
        encrypted=wire.encrypted,
    )


def _ranges(asked: Iterable[tuple[RelationFork, int, int]]) -> Iterator[storage_pb2.PageRange]:
    for fork, first, count in asked:
        yield storage_pb2.PageRange(fork=fork_to_wire(fork), first_block=first, count=count)


def _chunks(content: bytes) -> Iterator[bytes]:
    """Split `content` into chunks for a stream. An empty file gives one empty chunk."""
    for start in range(0, max(len(content), 1), _CONTENT_CHUNK_BYTES):
        yield content[start : start + _CONTENT_CHUNK_BYTES]


def manifest_to_wire(manifest: BundleManifest) -> storage_pb2.BundleManifest:
    """The message form of a manifest."""
    return storage_pb2.BundleManifest(
        redo_lsn=manifest.redo,
        end_lsn=manifest.end,
        timeline=manifest.timeline,
        epoch=manifest.epoch,
        taken_at=manifest.taken_at,
        files=(
            storage_pb2.BundleFile(
                path=file.path, sha256=file.sha256, size_bytes=file.size_bytes, mode=file.mode
            )
            for file in manifest.files
        ),
    )


def manifest_from_wire(wire: storage_pb2.BundleManifest) -> BundleManifest:
    """Convert a bundle manifest from its protobuf message."""
    return BundleManifest(
        redo=Lsn(wire.redo_lsn),
        end=Lsn(wire.end_lsn),
        timeline=Timeline(wire.timeline),
        epoch=Epoch(wire.epoch),
        taken_at=wire.taken_at,
        files=tuple(
            BundleFile(path=f.path, sha256=f.sha256, size_bytes=f.size_bytes, mode=f.mode)
            for f in wire.files
        ),
    )
