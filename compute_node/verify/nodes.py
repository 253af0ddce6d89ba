"""The storage node client of `boreal verify`: it asks each node separately, without failover."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.errors import (
    BelowLogStart,
    BorealError,
    CorruptData,
    NotIndexedYet,
    NotMaterializable,
    Unreachable,
)
from boreal.types import BlockNumber, Lsn, NodeName, RelationFork
from compute_node.storage.client import Deadlines, StorageClient, VolumeEpoch
from compute_node.storage.volume_client import VolumeClient

_CALL_S = 60.0
_INDEX_S = 600.0
"""How long a node's index may take to reach the comparison LSN."""
RETRY_S = 10.0
"""How long a failing node is retried; up to ten times longer on a busy machine, where connection
attempts often time out.
"""
_RETRY_PAUSE_S = 0.2


def split_by_majority[T](
    answers: Mapping[NodeName, T], same: Callable[[T], object] = lambda answer: answer
) -> tuple[list[NodeName], list[NodeName]]:
    """Split the nodes into the majority and the rest, comparing `same(answer)`. Pure.

    On a tie, the first node's side is the majority.
    """
    counts = Counter(same(answer) for answer in answers.values())
    most = max(counts.values(), default=0)
    agreed = next((key for key, count in counts.items() if count == most), None)
    sides: tuple[list[NodeName], list[NodeName]] = ([], [])
    for name, answer in answers.items():
        sides[same(answer) != agreed].append(name)
    return sides


class VerifyNodes:
    """The clients of the nodes being compared, on separate connections so that queries do not wait.

    A node that fails for `retry_s`, or with a permanent error, is `lost`: its remaining pages are
    not compared. An error about one page or LSN fails only that request.
    """

    def __init__(self, storage: VolumeClient, names: Iterable[NodeName], retry_s: float) -> None:
        self._retry_s = retry_s
        self._on = VolumeEpoch(storage.volume, storage.epoch)
        members = {name: client.addresses for name, client in storage.with_pages.items()}
        self._clients: dict[NodeName, StorageClient] = {}
        for name in list(names) or sorted(members):
            if name not in members:
                raise Unreachable(f"{name} is not a node with pages: {', '.join(sorted(members))}")
            self._clients[name] = StorageClient(name, members[name], Deadlines(), storage.engine)
        self.lost: dict[NodeName, BorealError] = {}

    @property
    def names(self) -> list[NodeName]:
        """The nodes that are not lost."""
        return [name for name in self._clients if name not in self.lost]

    async def aclose(self) -> None:
        """Close the connections."""
        await asyncio.gather(*(client.close() for client in self._clients.values()))

    async def pages(
        self, name: NodeName, fork: RelationFork, first: int, count: int, lsn: Lsn
    ) -> list[bytes | None] | BorealError:
        """A node's pages as of `lsn`, or its error."""
        client = self._clients[name]
        return await self._ask(
            name,
            lambda: client.get_pages(
                self._on,
                fork,
                BlockNumber(first),
                count,
                lsn=lsn,
                lineage_epoch=self._on.epoch,
                within_s=stretched_s(_CALL_S),
            ),
        )

    async def digest(
        self, name: NodeName, ranges: Sequence[tuple[RelationFork, int, int]], lsn: Lsn
    ) -> bytes | BorealError:
        """The digest of a node's pages in the ranges (fork, first block, count), or its error."""
        client = self._clients[name]
        return await self._ask(
            name,
            lambda: client.digest_pages(
                self._on,
                ranges,
                lsn=lsn,
                lineage_epoch=self._on.epoch,
                within_s=stretched_s(_CALL_S),
            ),
        )

    async def sizes(self, name: NodeName, lsn: Lsn) -> dict[RelationFork, int] | BorealError:
        """The size in blocks of every fork on a node as of `lsn`, or its error."""
        client = self._clients[name]
        return await self._ask(
            name,
            lambda: client.list_relations(
                self._on, lsn=lsn, lineage_epoch=self._on.epoch, within_s=stretched_s(_CALL_S)
            ),
        )

    async def _ask[T](self, name: NodeName, call: Callable[[], Awaitable[T]]) -> T | BorealError:
        indexing = LoadAwareTimeout(_INDEX_S)
        failing: LoadAwareTimeout | None = None
        while True:
            try:
                return await call()
            except (CorruptData, NotMaterializable, BelowLogStart) as error:
                return error
            except BorealError as error:
                if isinstance(error, NotIndexedYet):
                    waiting, failing = indexing, None
                else:
                    waiting = failing = failing or LoadAwareTimeout(self._retry_s)
                if not error.retryable or name in self.lost or waiting.is_over():
                    self.lost.setdefault(name, error)
                    return error
            await asyncio.sleep(_RETRY_PAUSE_S)
