"""The storage nodes as `boreal verify` asks them: each by itself, none in another's place."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import TypeVar

from boreal.errors import (
    BelowLogStart,
    BorealError,
    CorruptData,
    NotIndexedYet,
    NotMaterializable,
    Unreachable,
)
from boreal.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.types import BlockNumber, Lsn, NodeName, RelationFork
from compute_node.storage.client import Deadlines, StorageClient, VolumeEpoch
from compute_node.storage.volume_client import VolumeClient

_T = TypeVar("_T")
_CALL_S = 60.0
_INDEX_S = 600.0
"""How long a node may take until its index has come to the LSN that is compared at."""
RETRY_S = 10.0
"""How long a node that gives no answer is asked again; up to ten times as long on a busy machine,
where one attempt to connect often times out."""
_RETRY_PAUSE_S = 0.2


def split_by_majority(
    answers: Mapping[NodeName, _T], same: Callable[[_T], object] = lambda answer: answer
) -> tuple[list[NodeName], list[NodeName]]:
    """Those that give the answer most nodes give, and the odd ones. Pure.

    `same` is what answers are told apart by. On a tie the first node's side counts as the most.
    """
    counts = Counter(same(answer) for answer in answers.values())
    most = max(counts.values(), default=0)
    agreed = next((key for key, count in counts.items() if count == most), None)
    sides: tuple[list[NodeName], list[NodeName]] = ([], [])
    for name, answer in answers.items():
        sides[same(answer) != agreed].append(name)
    return sides


class VerifyNodes:
    """The nodes under comparison, over connections of their own: queries don't queue behind it.

    A node that gives no answer for `retry_s`, or refuses whatever it is asked, is `lost`: it is not
    asked again, and of what was still to come nothing is known. An error about one page or LSN only
    answers the one question.
    """

    def __init__(self, fleet: VolumeClient, names: Iterable[NodeName], retry_s: float) -> None:
        self._retry_s = retry_s
        self._on = VolumeEpoch(fleet.volume, fleet.epoch)
        members = {name: client.addresses for name, client in fleet.with_pages.items()}
        self._clients: dict[NodeName, StorageClient] = {}
        for name in list(names) or sorted(members):
            if name not in members:
                raise Unreachable(
                    f"{name} is not one of the fleet that makes pages: {', '.join(sorted(members))}"
                )
            self._clients[name] = StorageClient(name, members[name], Deadlines())
        self.lost: dict[NodeName, BorealError] = {}

    @property
    def names(self) -> list[NodeName]:
        """Those that are not lost."""
        return [name for name in self._clients if name not in self.lost]

    async def close(self) -> None:
        """Let the connections go."""
        await asyncio.gather(*(client.close() for client in self._clients.values()))

    async def pages(
        self, name: NodeName, fork: RelationFork, first: int, count: int, lsn: Lsn
    ) -> list[bytes | None] | BorealError:
        """A node's pages as of `lsn`; or why it gave none."""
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
        """The digest of a node's pages of (fork, first block, count), one after the other."""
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
        """Every fork a node has as of `lsn`, with its blocks."""
        client = self._clients[name]
        return await self._ask(
            name,
            lambda: client.list_relations(
                self._on, lsn=lsn, lineage_epoch=self._on.epoch, within_s=stretched_s(_CALL_S)
            ),
        )

    async def _ask(self, name: NodeName, call: Callable[[], Awaitable[_T]]) -> _T | BorealError:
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
