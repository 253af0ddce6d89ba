"""The client for a volume: reads from the fastest storage node, writes to a quorum."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, NamedTuple

from boreal.engines import POSTGRES, lookup
from boreal.errors import (
    BelowLogStart,
    MalformedRequest,
    NoBundle,
    NotNow,
    OversizeRequest,
    StaleEpoch,
    Unreachable,
)
from boreal.quorum import SIX_WAY, Lineage, QuorumRule
from boreal.quorum.terms import term_of
from boreal.rpc.edge import volume_ref
from boreal.rpc.generated import control_pb2
from boreal.types import (
    BlockNumber,
    Epoch,
    Lsn,
    NodeName,
    RelationFork,
    VolumeId,
    format_lsn,
)
from compute_node.storage.client import (
    MAX_PAGES_PER_CALL,
    Addresses,
    BundleManifest,
    Deadlines,
    IndexState,
    SegmentPosition,
    StorageClient,
    VolumeEpoch,
)
from compute_node.storage.group_client import Call, GroupClient, Nodes
from compute_node.storage.page_import import PageImport, Runs
from compute_node.storage.read_path import Ask, Hedging, ReadPath, ReadTimeouts

SINGLE_NODE_LOG_TIMEOUT_S = 5.0
MAX_READ_LOG_BYTES = 16 * 1024 * 1024
"""The most WAL that one `read_log` returns, because it holds its result in memory."""

ANY_END = Lsn(0)
"""The value of `max_end` that puts no bound on a bundle's end."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeClientLimits:
    """Timeouts of a VolumeClient."""

    pages: ReadTimeouts
    """The timeouts for reads of single pages, for which a query is waiting."""
    ranges: ReadTimeouts
    """The timeouts for page ranges. Those are mostly prefetches, so hedging costs more and gains
    less.
    """
    bulk: ReadTimeouts
    """The timeouts for other single-node reads: WAL, relation sizes and bundle contents."""
    changes: Deadlines


@dataclass(frozen=True, slots=True, kw_only=True)
class BundlePut:
    """The result of storing a bundle. Bytes and files are summed over `nodes`."""

    nodes: tuple[NodeName, ...]
    bytes_sent: int
    files_sent: int


DEFAULT_LIMITS = VolumeClientLimits(
    pages=ReadTimeouts(attempt_s=1.0, total_s=30.0, hedging=Hedging()),
    ranges=ReadTimeouts(
        attempt_s=2.0, total_s=30.0, hedging=Hedging(first_s=0.1, min_s=0.03, share=0.05)
    ),
    bulk=ReadTimeouts(
        attempt_s=10.0,
        total_s=60.0,
        hedging=Hedging(first_s=1.0, min_s=0.5, max_s=5.0, share=0.05, burst=16),
    ),
    changes=Deadlines(),
)


class Run(NamedTuple):
    """Consecutive blocks of a relation fork."""

    fork: RelationFork
    first: BlockNumber
    blocks: int

    def __str__(self) -> str:
        return f"{self.fork}:{self.first}+{self.blocks}"


class VolumeClient:
    """The client for one volume's storage nodes, under one epoch, on one event loop.

    Reads raise StaleEpoch (a reader may `raise_epoch` to its `promised_epoch` and retry; a writer
    must stop), NotMaterializable, or QuorumUnavailable with each node's error. Quorum calls return
    when enough nodes have succeeded; the other calls run on until their deadlines. They start over
    when the members change, and wait a few seconds for that if the nodes know a newer list.
    """

    def __init__(
        self,
        volume: VolumeId,
        epoch: Epoch,
        *,
        engine: str = POSTGRES,
        rule: QuorumRule = SIX_WAY,
        limits: VolumeClientLimits = DEFAULT_LIMITS,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._on = VolumeEpoch(volume, epoch)
        self.engine = lookup(engine)
        """The volume's WAL and page formats."""
        self.rule = rule
        """The sizes of the read and write quorums. Read only."""
        self._absent_at_creation: set[NodeName] = set()
        self._limits = limits
        self._group = GroupClient(limits.changes, self.engine)
        self.with_pages = self._group.with_pages
        """The nodes that materialize pages. Read only; it may change across an await."""
        self._lineage_epoch = Epoch(0)
        self.page_reads = ReadPath(limits.pages, clock)
        # Separate statistics: the latency of a range says nothing about that of a page.
        self.range_reads = ReadPath(limits.ranges, clock)
        self.bulk_reads = ReadPath(limits.bulk, clock)
        self.pages_read = 0
        """The number of existing pages that were read, with hedged reads counted once. Read
        only.
        """
        self.on_encrypted: Callable[[], None] = lambda: None
        """Called whenever `positions` shows that the volume was created as encrypted."""

    # --- membership ---

    @property
    def volume(self) -> VolumeId:
        """The volume's id."""
        return self._on.volume

    @property
    def epoch(self) -> Epoch:
        """The epoch every call carries."""
        return self._on.epoch

    @property
    def membership_epoch(self) -> int:
        """The client's membership epoch. No answer counts from a node that left at or before it."""
        return self._on.membership_epoch

    @property
    def members(self) -> Mapping[NodeName, Addresses]:
        """The storage nodes known, with their addresses."""
        return {name: client.addresses for name, client in self._group.clients.items()}

    @property
    def nodes(self) -> Sequence[control_pb2.StorageNode]:
        """The storage nodes, as the control plane last reported them."""
        return self._group.nodes

    def raise_epoch(self, epoch: Epoch) -> None:
        """Use `epoch` for all later calls, if it is newer than the present one."""
        if epoch > self._on.epoch:
            self._on = self._on._replace(epoch=epoch)

    async def set_members(self, nodes: Iterable[control_pb2.StorageNode]) -> None:
        """Use this list of members, unless it is of an older membership epoch."""
        self._group.set_members(nodes)
        self._on = self._on._replace(membership_epoch=self._group.epoch)

    def subscribe(self, on_members: Callable[[Nodes], None]) -> None:
        """Have `on_members` called with each changed member list, before `set_members` returns."""
        self._group.subscribe(on_members)

    async def close(self) -> None:
        """Cancel calls in flight and close the connections."""
        await self._group.close()

    # --- reads: any one node -----------------------------------------------------------------

    def follow_lineage(self, epoch: Epoch) -> None:
        """Declare that later reads are at LSNs durable under the lineage that ends with `epoch`.

        A storage node on that lineage or a newer one then serves them before it learns the VDL.
        """
        self._lineage_epoch = max(self._lineage_epoch, epoch)

    async def get_pages(
        self,
        relation: RelationFork,
        first: BlockNumber,
        count: int,
        lsn: Lsn,
        *,
        node: NodeName | None = None,
        vital: bool = False,
    ) -> list[bytes | None]:
        """Read `count` consecutive pages as of `lsn`; a block that did not exist then is None.

        `lsn` must be durable. As in every read here, `node` restricts it to one attempt on that
        node. For `vital`, see `ReadPath.read`.
        """
        if not 1 <= count <= MAX_PAGES_PER_CALL:
            raise MalformedRequest(f"{count} pages asked for; 1 to {MAX_PAGES_PER_CALL} are given")

        def ask(client: StorageClient, within_s: float) -> Awaitable[list[bytes | None]]:
            return client.get_pages(
                self._on,
                relation,
                first,
                count,
                lsn=lsn,
                lineage_epoch=self._lineage_epoch,
                within_s=within_s,
            )

        path = self.page_reads if count == 1 else self.range_reads
        what = Run(relation, first, count)
        return self._counted(await self._read(path, what, ask, node, pages=True, vital=vital))

    async def get_runs(
        self, runs: Sequence[tuple[RelationFork, BlockNumber, int]], lsn: Lsn
    ) -> list[list[bytes | None]]:
        """Read several ranges of consecutive blocks in one call, and return a list of pages for
        each.

        Each list is as for `get_pages`.
        """
        first, *more = runs

        def ask(client: StorageClient, within_s: float) -> Awaitable[list[bytes | None]]:
            return client.get_pages(
                self._on,
                *first,
                lsn=lsn,
                lineage_epoch=self._lineage_epoch,
                within_s=within_s,
                more=more,
            )

        what = f"{len(runs)} runs of pages"
        pages = iter(self._counted(await self._read(self.range_reads, what, ask, None, pages=True)))
        return [list(islice(pages, blocks)) for _, _, blocks in runs]

    async def list_relations(
        self, lsn: Lsn, *, node: NodeName | None = None
    ) -> dict[RelationFork, int]:
        """Every relation fork that exists at the durable `lsn`, with its size in blocks."""

        def ask(
            client: StorageClient, within_s: float
        ) -> Coroutine[Any, Any, dict[RelationFork, int]]:
            return client.list_relations(
                self._on, lsn=lsn, lineage_epoch=self._lineage_epoch, within_s=within_s
            )

        return await self._read(self.bulk_reads, "the list of relations", ask, node, pages=True)

    async def read_log(
        self, start: Lsn, end: Lsn, *, node: NodeName | None = None, lineage_epoch: int = 0
    ) -> bytes:
        """Read the WAL [start, end), at most MAX_READ_LOG_BYTES.

        With `node` the timeout is short, because such a caller can try other nodes. With
        `lineage_epoch`, a node whose lineage ends with another one raises LineageNotAdopted.
        """
        if not 0 < end - start <= MAX_READ_LOG_BYTES:
            raise OversizeRequest(
                f"{end - start} bytes of WAL asked for; 1 to {MAX_READ_LOG_BYTES} are read at once",
                limit_bytes=MAX_READ_LOG_BYTES,
            )

        def ask(client: StorageClient, within_s: float) -> Coroutine[Any, Any, bytes]:
            return client.read_log(
                self._on, start, end, within_s=within_s, lineage_epoch=lineage_epoch
            )

        what = f"WAL from {format_lsn(start)}"
        return await self._read(
            self.bulk_reads, what, ask, node, within_s=SINGLE_NODE_LOG_TIMEOUT_S
        )

    async def get_content(self, sha256: bytes) -> bytes:
        """One file's content from a bundle, checked against its hash."""

        def ask(client: StorageClient, within_s: float) -> Coroutine[Any, Any, bytes]:
            return client.get_content(self._on, sha256, within_s=within_s)

        return await self._read(self.bulk_reads, f"content {sha256.hex()}", ask, None)

    # --- calls to all nodes ---

    async def positions(self, *, within_s: float = 1.0) -> dict[NodeName, SegmentPosition]:
        """The segment state of each node that answers within `within_s`; possibly none.

        Without a read quorum by then, it waits up to `Deadlines.call_s` for one: on a busy machine
        all nodes are late, and fewer answers prove nothing.
        """
        call_s = max(within_s, self._limits.changes.call_s)
        positions = await self._group.poll(
            lambda node: node.position(self._on, within_s=call_s),
            self.rule.read,
            linger_s=within_s,
        )
        if any(each.encrypted for each in positions.values()):
            self.on_encrypted()
        return positions

    async def index_states(self, *, within_s: float = 1.0) -> dict[NodeName, IndexState]:
        """The page index progress of each node that answers in time; possibly none."""
        return await self._group.poll_page_nodes(
            lambda node: node.index_state(self._on, within_s=within_s)
        )

    async def keep_point(self, reader: str, lsn: Lsn) -> dict[NodeName, bool]:
        """Pin the pages as of `lsn` for a reader, or renew that, on every page node that answers.

        A node maps to False if it no longer has them, which is final.
        """

        async def keep(node: StorageClient) -> bool:
            try:
                await node.keep_point(self._on, reader, lsn, within_s=self._limits.changes.call_s)
            except BelowLogStart:
                return False
            return True

        return await self._group.poll_page_nodes(keep)

    async def create_volume(
        self,
        *,
        system_identifier: int,
        start: Lsn,
        encrypted: bool = False,
        lineage: Lineage | None = None,
        every_node: bool = False,
    ) -> dict[NodeName, SegmentPosition]:
        """Create the segments of a volume whose WAL begins at `start`, a WAL segment boundary.

        Waits for every node; a write quorum must succeed, or all with `every_node`. "All" leaves
        out a member that is still joining: it refuses new volumes, and copies them from its peers.
        """
        needed = self.rule.copies if every_node else self.rule.write

        async def create(node: StorageClient) -> SegmentPosition | None:
            try:
                return await node.create_volume(
                    self._on,
                    system_identifier=system_identifier,
                    start=start,
                    encrypted=encrypted,
                    lineage=lineage,
                )
            except NotNow:
                if needed == self.rule.copies and self._group.is_newest(node.name):
                    return None
                raise

        answers = await self._ask_all("CreateVolume", create, needed=needed)
        self._absent_at_creation = {name for name, made in answers.items() if made is None}
        if self._absent_at_creation and self.rule.write == self.rule.copies:
            self.rule = replace(self.rule, write=self.rule.write - 1, read=self.rule.read + 1)
        return {name: made for name, made in answers.items() if made is not None}

    async def import_pages(
        self, lsn: Lsn, runs: Runs, *, every_node: bool = False
    ) -> dict[NodeName, int]:
        """Import a new volume's pages as of `lsn`; return how many each node took.

        Waits for all page nodes, because a node without the base pages can never serve a page.
        The pages are compressed here, once for all nodes.
        """
        calls = {
            name: client.begin_import()
            for name, client in self.with_pages.items()
            if name not in self._absent_at_creation
        }
        needed = len(calls) if every_node else min(self.rule.write, len(calls))
        return await PageImport(calls, needed).run(
            volume_ref(*self._on), lsn, runs, self.engine.pages.page_bytes
        )

    # --- quorum calls ---

    async def fence(self, epoch: Epoch) -> dict[NodeName, SegmentPosition]:
        """Begin a recovery: use `epoch` from now on, and have a write quorum refuse every older
        one.
        """
        self.raise_epoch(epoch)
        self._check_epoch(epoch)
        return await self._group.quorum("Fence", lambda node: node.fence(self._on), self.rule.write)

    async def adopt(self, lineage: Lineage) -> dict[NodeName, SegmentPosition]:
        """Have a write quorum adopt a recovery's `lineage`, which ends with this client's epoch."""
        self._check_epoch(lineage.last.epoch)
        paths = (self.page_reads, self.range_reads, self.bulk_reads)

        async def adopt(node: StorageClient) -> SegmentPosition:
            # It may have lost power with the former writer, and would then delay the first reads.
            for path in paths:
                path.set_avoided(node.name, avoided=True)
            position = await node.adopt(self._on, lineage)
            for path in paths:
                path.set_avoided(node.name, avoided=False)
            return position

        return await self._group.quorum("Adopt", adopt, self.rule.write)

    def _check_epoch(self, epoch: Epoch) -> None:
        """Raise StaleEpoch unless the client is at `epoch`, because recovery must run under its
        own.

        A reader's client follows any newer epoch it sees, and that one belongs to another writer.
        """
        if self.epoch != epoch:
            raise StaleEpoch(
                f"epoch {epoch} was superseded by {self.epoch}", promised_epoch=self.epoch
            )

    async def put_bundle(
        self, manifest: BundleManifest, content: Callable[[bytes], bytes]
    ) -> BundlePut:
        """Store a bundle on a write quorum; `content(sha256)` gives the bytes a node lacks."""
        hashes = sorted({file.sha256 for file in manifest.files if file.sha256})

        async def put(node: StorageClient) -> list[int]:
            sent_bytes = []
            for sha256 in await node.find_missing(self._on, hashes):
                data = content(sha256)
                await node.put_content(self._on, sha256, data)
                sent_bytes.append(len(data))
            await node.put_manifest(self._on, manifest)
            return sent_bytes

        answers = await self._group.quorum("PutBundle", put, self.rule.write)
        return BundlePut(
            nodes=tuple(sorted(answers)),
            bytes_sent=sum(sum(sent) for sent in answers.values()),
            files_sent=sum(len(sent) for sent in answers.values()),
        )

    async def put_contents(self, contents: Mapping[bytes, bytes]) -> None:
        """Store contents by their hashes, ahead of a bundle too large for memory.

        Waits for every node; a write quorum must succeed.
        """

        async def put(node: StorageClient) -> None:
            for sha256 in await node.find_missing(self._on, contents):
                await node.put_content(self._on, sha256, contents[sha256])

        await self._ask_all("PutContent", put, needed=self.rule.write)

    async def missing_contents(self, hashes: Sequence[bytes]) -> list[frozenset[bytes]]:
        """Return the hashes that each answering node lacks. At least a write quorum must answer."""
        answers = await self._ask_all(
            "FindMissing", lambda node: node.find_missing(self._on, hashes), needed=self.rule.write
        )
        return list(answers.values())

    async def latest_bundle(self, max_end: Lsn = ANY_END) -> BundleManifest:
        """Return the newest bundle that ends at or below `max_end`. Raises NoBundle if there is
        none.

        A read quorum is asked: it shares a node with the write quorum of every bundle stored.
        """
        within_s = self._limits.changes.call_s

        async def newest(node: StorageClient) -> BundleManifest | None:
            try:
                return await node.get_manifest(self._on, max_end, within_s=within_s)
            except NoBundle:
                return None

        answers = await self._group.quorum("GetManifest", newest, self.rule.read)
        found = [manifest for manifest in answers.values() if manifest is not None]
        if not found:
            raise NoBundle(f"{', '.join(sorted(answers))} hold no bundle of volume {self.volume}")
        return max(found, key=lambda manifest: (manifest.end, manifest.epoch))

    async def put_slots(self, revision: int, content: bytes) -> None:
        """Store the replication slots on a write quorum. Revisions grow within an epoch."""
        await self._group.quorum(
            "PutSlots", lambda node: node.put_slots(self._on, revision, content), self.rule.write
        )

    async def latest_slots(self) -> bytes:
        """Return the newest stored replication slots, from a read quorum.

        Empty if none were stored in the global cluster's current term. Those of an earlier term are
        void: another region's writer has not kept what they need.
        """
        answers = await self._group.quorum(
            "GetSlots", lambda node: node.get_slots(self._on), self.rule.read
        )
        (epoch, _revision), content = max(answers.values())
        return content if term_of(epoch) >= term_of(self.epoch) else b""

    # --- internals ---

    def _counted(self, pages: list[bytes | None]) -> list[bytes | None]:
        self.pages_read += len(pages) - pages.count(None)
        return pages

    async def _read[T](
        self,
        path: ReadPath,
        what: object,
        ask: Ask[T],
        node: NodeName | None,
        *,
        pages: bool = False,
        within_s: float | None = None,
        vital: bool = False,
    ) -> T:
        clients = self.with_pages if pages else self._group.clients
        if node is None:
            return await path.read(clients, what, ask, vital=vital)
        client = clients.get(node)
        if client is None:
            raise Unreachable(f"{node} is not one of the storage nodes: {', '.join(clients)}")
        return await ask(client, within_s or self._limits.bulk.total_s)

    async def _ask_all[T](self, what: str, call: Call[T], *, needed: int) -> dict[NodeName, T]:
        return await self._group.quorum(what, call, needed, linger_s=math.inf)
