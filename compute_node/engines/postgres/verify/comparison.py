"""The algorithm of `boreal verify`.

After a checkpoint, every page that this writer changed is in its local files. Each run of blocks is
fetched as of that LSN from one node, in rotation, and compared under PostgreSQL's masks for what is
not WAL-logged (hint bits, unused space). The other nodes return a digest of the raw pages, which
must match because redo is deterministic. If digests differ, the minority's pages are fetched too
and each differing block is reported.

Blocks that are not in the local files, and forks that no catalog names (orphans), are compared only
between nodes.

Each page on each node is equal (not reported), a `Difference`, or `NotCompared` if the node did not
answer.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Any

from boreal.engines.page_digest import digest_pages
from boreal.engines.postgres.pages import PageKind, page_lsn
from boreal.errors import BorealError, CorruptData
from boreal.rpc.edge import fork_to_wire
from boreal.rpc.generated import compute_pb2
from boreal.types import PAGE_BYTES, BlockNumber, Lsn, NodeName, RelationFork
from compute_node.engines.postgres.verify.compare import (
    Comparers,
    PageFault,
    differences,
    disagreements,
    read_local,
)
from compute_node.engines.postgres.verify.nodes import RETRY_S, VerifyNodes, split_by_majority
from compute_node.engines.postgres.verify.targets import Piece, Run, Target, local_blocks
from compute_node.storage.volume_client import VolumeClient

_ATTEMPTS = 3
"""A page that differs is compared again after a checkpoint, as it may just have changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Difference:
    """A block that differs on one node."""

    node: NodeName
    target: Target
    block: BlockNumber
    reason: str

    def event(self) -> compute_pb2.VerifyEvent:
        """Its wire form."""
        return compute_pb2.VerifyEvent(
            difference=compute_pb2.PageDifference(
                node=self.node,
                database=self.target.database,
                relation=self.target.name,
                fork=fork_to_wire(self.target.fork),
                block=self.block,
                reason=self.reason,
            )
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class NotCompared:
    """Pages that could not be compared, with the reason."""

    reason: str
    node: NodeName | None = None
    """None: on all nodes."""
    database: str = ""
    run: Run | None = None
    """None: all remaining pages."""

    def event(self) -> compute_pb2.VerifyEvent:
        """Its wire form."""
        responses = compute_pb2.NotCompared(
            node=self.node or "", database=self.database, reason=self.reason
        )
        if self.run is not None:
            target, first, _ = self.run.pieces[0]
            responses.database, responses.relation = target.database, target.name
            responses.fork.CopyFrom(fork_to_wire(target.fork))
            responses.first_block, responses.blocks = first, self.run.blocks
        return compute_pb2.VerifyEvent(not_compared=responses)


Finding = Difference | NotCompared


@dataclass(frozen=True, slots=True)
class _Responses:
    """The nodes' responses for one run."""

    pages: dict[NodeName, list[list[bytes | None]]] = field(default_factory=dict)
    """Per node, a list of pages for each piece."""
    digests: dict[NodeName, bytes] = field(default_factory=dict)
    failures: dict[NodeName, tuple[Piece, BorealError]] = field(default_factory=dict)


class Verification:
    """One comparison of the files below `path` with the pages of `nodes`.

    `checkpoint` flushes PostgreSQL's pages, and returns a durable LSN that covers them.
    """

    def __init__(
        self,
        path: Path,
        checkpoint: Callable[[], Coroutine[Any, Any, Lsn]],
        nodes: VerifyNodes,
        comparers: Comparers,
    ) -> None:
        self._path = path
        self._take_checkpoint = checkpoint
        self._checkpointing = asyncio.Lock()
        self._comparers = comparers
        self.nodes = nodes
        self.lsn = Lsn(0)

    async def checkpoint(self) -> None:
        """Take a checkpoint, and compare as of its LSN from now on."""
        async with self._checkpointing:
            self.lsn = await self._take_checkpoint()

    # --- sizes -----------------------------------------------------------------------------------

    async def sizes(
        self, targets: Sequence[Target]
    ) -> tuple[dict[RelationFork, int], list[Finding]]:
        """Storage's fork sizes, and the nodes that disagree or have more blocks than PostgreSQL.

        Fewer blocks are not a difference, because extending a fork by empty pages is not
        WAL-logged. A missing page that is not empty shows up in the page comparison.
        """
        known = {target.fork: target for target in targets}
        for attempt in range(_ATTEMPTS):
            if attempt:
                await self.checkpoint()
            sizes, found = await self._sizes_once(known)
            if not found:
                break
        return sizes, found

    async def _sizes_once(
        self, known: dict[RelationFork, Target]
    ) -> tuple[dict[RelationFork, int], list[Finding]]:
        names, lsn = self.nodes.names, self.lsn
        answers = await asyncio.gather(*(self.nodes.sizes(name, lsn) for name in names))
        responses: dict[NodeName, dict[RelationFork, int]] = {}
        found: list[Finding] = []
        for name, answer in zip(names, answers, strict=True):
            if not isinstance(answer, BorealError):
                responses[name] = answer
            elif name not in self.nodes.lost:
                found.append(NotCompared(node=name, reason=f"could not list its forks: {answer}"))
        agreed, odd = split_by_majority(responses, lambda sizes: frozenset(sizes.items()))
        sizes = responses[agreed[0]] if agreed else {}
        found += [
            Difference(
                node=name,
                target=known.get(fork) or _orphan(fork),
                block=BlockNumber(min(sizes.get(fork, 0), responses[name].get(fork, 0))),
                reason=f"{_blocks(responses[name].get(fork))} here, "
                f"{_blocks(sizes.get(fork))} on the other nodes",
            )
            for name in odd
            for fork in sorted(sizes.keys() | responses[name].keys())
            if sizes.get(fork) != responses[name].get(fork)
        ]
        for fork, target in known.items():
            blocks = local_blocks(self._path, fork)
            found += [
                Difference(
                    node=name,
                    target=target,
                    block=BlockNumber(blocks),
                    reason=f"{_blocks(theirs[fork])} here, {_blocks(blocks)} in PostgreSQL",
                )
                for name, theirs in responses.items()
                if blocks is not None and blocks < theirs.get(fork, 0)
            ]
        return sizes, found

    # --- pages -----------------------------------------------------------------------------------

    async def check(self, run: Run) -> tuple[Run, list[Finding]]:
        """Compare one run of blocks, retrying after a checkpoint if there are findings."""
        for attempt in range(_ATTEMPTS):
            if attempt:
                await self.checkpoint()
            found = await self._check_once(run)
            if not found:
                break
        return run, found

    async def _check_once(self, run: Run) -> list[Finding]:
        names, lsn = self.nodes.names, self.lsn
        if not names:
            return []
        source = names[run.number % len(names)]
        responses = _Responses()
        await asyncio.gather(
            self._fetch(responses, source, run, lsn),
            *(self._fetch_digest(responses, name, run, lsn) for name in names if name != source),
        )
        agreed, odd = split_by_majority(responses.digests)
        unseen = [name for name in odd if name not in responses.pages]
        if agreed and not any(name in responses.pages for name in agreed):
            unseen.append(agreed[0])
        await asyncio.gather(*(self._fetch(responses, name, run, lsn) for name in unseen))
        failures = [
            _failed(name, run, piece, error)
            for name, (piece, error) in responses.failures.items()
            if name not in self.nodes.lost
        ]
        return failures + await self._compare_pages(run, responses.pages, agreed, odd)

    async def _fetch(self, responses: _Responses, name: NodeName, run: Run, lsn: Lsn) -> None:
        pages: list[list[bytes | None]] = []
        for piece in run.pieces:
            answer = await self.nodes.pages(name, piece.target.fork, piece.first, piece.blocks, lsn)
            if isinstance(answer, BorealError):
                responses.failures[name] = (piece, answer)
                return
            pages.append(answer)
        responses.pages[name] = pages
        responses.digests[name] = digest_pages(chain.from_iterable(pages))

    async def _fetch_digest(
        self, responses: _Responses, name: NodeName, run: Run, lsn: Lsn
    ) -> None:
        ranges = [(piece.target.fork, piece.first, piece.blocks) for piece in run.pieces]
        digest = await self.nodes.digest(name, ranges, lsn)
        if isinstance(digest, BorealError):
            responses.failures[name] = (run.pieces[0], digest)
        else:
            responses.digests[name] = digest

    async def _compare_pages(
        self,
        run: Run,
        pages: dict[NodeName, list[list[bytes | None]]],
        agreed: Sequence[NodeName],
        odd: Sequence[NodeName],
    ) -> list[Finding]:
        """Compare the majority's pages with PostgreSQL's, and the minority's with both."""
        majority = next((pages[name] for name in agreed if name in pages), None)
        if majority is None:
            return []
        found: list[Finding] = []
        for number, piece in enumerate(run.pieces):
            reference = majority[number]
            source = next(name for name in agreed if name in pages)
            faults = dict.fromkeys(agreed, await self._against_postgres(source, piece, reference))
            for name in odd:
                if name in pages:
                    theirs = pages[name][number]
                    apart = dict(disagreements(piece.first, reference, theirs))
                    apart |= dict(await self._against_postgres(name, piece, theirs))
                    faults[name] = [PageFault(block, apart[block]) for block in sorted(apart)]
            found += [
                Difference(node=name, target=piece.target, block=block, reason=reason)
                for name, of_node in faults.items()
                for block, reason in of_node
            ]
        return found

    async def _against_postgres(
        self, name: NodeName, piece: Piece, stored: Sequence[bytes | None]
    ) -> list[PageFault]:
        target = piece.target
        if target.kind is None:
            return []
        found = await self._comparers.compare(target.kind, target.fork, piece.first, stored)
        return await self._recheck_at_page_lsn(name, target, found) if found else found

    async def _recheck_at_page_lsn(
        self, name: NodeName, target: Target, found: Sequence[PageFault]
    ) -> list[PageFault]:
        """The faults that persist when storage's page is read as of the local page's LSN.

        Under load the local file may be behind or ahead of the comparison LSN. A visibility map
        page's LSN does not cover cleared bits, so it is read as of a new checkpoint.
        """
        fork, kind = target.fork, target.kind
        local = await asyncio.to_thread(
            lambda: [read_local(self._path, fork, fault.block, 1)[0] for fault in found]
        )
        await self.checkpoint()  # makes the WAL of the pages just read durable
        left, now = [], self.lsn
        for fault, mine in zip(found, local, strict=True):
            if kind is not None and len(mine) == PAGE_BYTES:
                lsn = now if kind is PageKind.VISIBILITY_MAP else page_lsn(mine)
                theirs = await self.nodes.pages(name, fork, fault.block, 1, lsn)
                if not isinstance(theirs, BorealError) and not differences(
                    kind, fault.block, [mine], theirs
                ):
                    continue
            left.append(fault)
        return left


def _failed(name: NodeName, run: Run, piece: Piece, error: BorealError) -> Finding:
    """The finding for a failed read: a Difference for corrupt data, otherwise NotCompared."""
    reason = f"{error.code}: {error.message}"
    if isinstance(error, CorruptData):
        block = BlockNumber(piece.first)
        return Difference(node=name, target=piece.target, block=block, reason=reason)
    return NotCompared(node=name, run=run, reason=reason)


def _orphan(fork: RelationFork) -> Target:
    return Target(database="", name=str(fork), fork=fork, kind=None, blocks=0)


def _blocks(count: int | None) -> str:
    return "no such fork" if count is None else f"{count} blocks"


@asynccontextmanager
async def comparison(
    path: Path,
    checkpoint: Callable[[], Coroutine[Any, Any, Lsn]],
    storage: VolumeClient,
    names: Sequence[NodeName],
    retry_s: float = RETRY_S,
) -> AsyncIterator[Verification]:
    """Set up a Verification and its workers. Empty `names` means every node."""
    async with AsyncExitStack() as stack:
        nodes = VerifyNodes(storage, names, retry_s)
        stack.push_async_callback(nodes.close)
        comparers = Comparers(path)
        stack.push_async_callback(comparers.close)
        verification = Verification(path, checkpoint, nodes, comparers)
        await verification.checkpoint()
        yield verification
