"""The import of a volume's base image: one stream of pages, sent to several storage nodes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import lz4.block
from grpc import aio

from boreal.errors import (
    BorealError,
    DiskFull,
    Internal,
    MalformedRequest,
    QuorumUnavailable,
    StaleEpoch,
    UnknownOutcome,
    VolumeMismatch,
)
from boreal.rpc.edge import calling, fork_to_wire
from boreal.rpc.generated import common_pb2, storage_pb2
from boreal.types import PAGE_BYTES, BlockNumber, Lsn, NodeName, RelationFork

MAX_IMPORT_BYTES: Final = 1024 * 1024
"""The most bytes of pages in one ImportPagesRequest."""
_RUNS_A_MESSAGE: Final = 1024
_PAGES_A_MESSAGE: Final = 1024
_MESSAGE_S: Final = 60.0
"""The time within which a node must accept each message. The whole import has no deadline."""
_FINISH_S: Final = 600.0
"""The timeout for the end of an import, when a node syncs all pages to its disk."""

ImportCall = aio.StreamUnaryCall[bytes, storage_pb2.ImportPagesResponse]
"""An ImportPages call that takes serialized messages, so that all nodes share one copy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PageRun:
    """Consecutive pages of one fork, for the import of a new volume. An empty fork has none."""

    relation: RelationFork
    first: BlockNumber
    pages: bytes
    left_out: bool = False
    """Whether page `first` is left out because the source could not materialize it.

    `pages` is then empty, and reading that page is refused.
    """

    def __post_init__(self) -> None:
        if len(self.pages) % PAGE_BYTES:
            raise MalformedRequest(
                f"{len(self.pages)} bytes of {self.relation} are not whole pages"
            )


Runs = Iterable[PageRun] | AsyncIterable[PageRun]


class PageImport:
    """Sends a base image to several nodes, at the pace of the slowest. A node that fails drops
    out.
    """

    def __init__(self, calls: Mapping[NodeName, ImportCall], needed: int) -> None:
        self._calls = dict(calls)
        self._needed = needed
        self._reasons: dict[NodeName, BorealError] = {}
        self._taken: dict[NodeName, int] = {}

    async def run(
        self, ref: common_pb2.VolumeRef, lsn: Lsn, runs: Runs, page_bytes: int
    ) -> dict[NodeName, int]:
        """Send all of `runs`; return how many pages each node has.

        If too few take them, it raises a node's refusal or DiskFull, and else QuorumUnavailable. If
        `runs` raises, the nodes keep nothing.
        """
        sent = 0
        try:
            async for message, pages in _messages(ref, lsn, runs, page_bytes):
                sent += pages
                await asyncio.gather(*(self._send(node, message) for node in self._calls))
                self._check()
            await asyncio.gather(*(self._send(node, None) for node in self._calls))
        finally:
            for call in self._calls.values():
                call.cancel()
        for node, pages in list(self._taken.items()):
            # A node may take more: gaps between runs count as pages.
            if pages < sent:
                del self._taken[node]
                self._reasons[node] = Internal(f"{node} took {pages} of {sent} pages")
        self._check()
        return self._taken

    async def _send(self, node: NodeName, message: bytes | None) -> None:
        """Send one message, or with None the end. A node that has its pages answers early."""
        if node in self._taken or node in self._reasons:
            return
        call, within_s = self._calls[node], _FINISH_S if message is None else _MESSAGE_S
        try:
            async with asyncio.timeout(within_s):
                with calling(node, "ImportPages"):
                    # A write fails once the call has ended; awaiting the call then says how.
                    with suppress(asyncio.InvalidStateError, aio.AioRpcError):
                        await (call.done_writing() if message is None else call.write(message))
                    if message is None or call.done():
                        self._taken[node] = (await call).pages
        except TimeoutError:
            self._reasons[node] = UnknownOutcome(f"{node} took no pages for {within_s:g} s")
        except BorealError as error:
            self._reasons[node] = error

    def _check(self) -> None:
        for error in self._reasons.values():
            if isinstance(error, StaleEpoch):
                raise error
        left = len(self._calls) - len(self._reasons)
        if left < self._needed:
            for node, error in self._reasons.items():
                if isinstance(error, DiskFull | MalformedRequest | VolumeMismatch):
                    raise type(error)(f"{node}: {error.message}") from error
            raise QuorumUnavailable(
                f"ImportPages: {left} of {len(self._calls)} storage nodes take the pages; "
                f"{self._needed} are needed. "
                + "; ".join(f"{node}: {error}" for node, error in self._reasons.items()),
                answered=left,
                needed=self._needed,
            )


async def _messages(
    ref: common_pb2.VolumeRef, lsn: Lsn, runs: Runs, page_bytes: int
) -> AsyncIterator[tuple[bytes, int]]:
    """Pack runs into messages of up to MAX_IMPORT_BYTES; most new relations are far smaller.

    Yields each message serialized, with the number of its pages.
    """
    message, size, count = storage_pb2.ImportPagesRequest(volume=ref, lsn=lsn), 0, 0
    async for run in runs if isinstance(runs, AsyncIterable) else _one_by_one(runs):
        for start in range(0, max(len(run.pages), 1), MAX_IMPORT_BYTES):
            pages = run.pages[start : start + MAX_IMPORT_BYTES]
            added = len(pages) // page_bytes
            contents = _compressed(pages, page_bytes)
            added_bytes = sum(map(len, contents))
            if (
                size + added_bytes > MAX_IMPORT_BYTES
                or count + added > _PAGES_A_MESSAGE
                or len(message.more) >= _RUNS_A_MESSAGE
            ):
                yield message.SerializeToString(), count
                message, size, count = storage_pb2.ImportPagesRequest(volume=ref, lsn=lsn), 0, 0
            part = message.more.add() if message.HasField("fork") else message
            part.fork.CopyFrom(fork_to_wire(run.relation))
            part.first_block = run.first + start // page_bytes
            part.compressed_pages.extend(contents)
            part.left_out = run.left_out
            size, count = size + added_bytes, count + added
    message.last = True
    yield message.SerializeToString(), count


def _compressed(pages: bytes, page_bytes: int) -> list[bytes]:
    """Compress each page with LZ4, unless that enlarges it. The nodes store the results as they
    are.
    """
    each = (pages[at : at + page_bytes] for at in range(0, len(pages), page_bytes))
    return [min(page, lz4.block.compress(page, store_size=False), key=len) for page in each]


async def _one_by_one(runs: Iterable[PageRun]) -> AsyncIterator[PageRun]:
    for run in runs:
        yield run
