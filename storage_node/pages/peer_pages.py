"""Reads a volume's pages from the other storage nodes, for the scrubber and for repairs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from typing import Final

from grpc import aio

from boreal.errors import (
    BelowLogStart,
    BorealError,
    CorruptData,
    NotMaterializable,
    QuorumUnavailable,
    StaleEpoch,
    UnknownVolume,
)
from boreal.rpc.edge import calling, fork_from_wire, fork_to_wire, open_channel, volume_ref
from boreal.rpc.generated import common_pb2, storage_pb2, storage_pb2_grpc
from boreal.types import Epoch, Lsn, PageKey, RelationFork, format_lsn
from storage_node.log.copy_sources import base_from_wire
from storage_node.log.state_file import Base
from storage_node.pages.volume import PageVolume, Runs

_CALL_S: Final = 5.0
_ABOUT_THE_REQUEST: Final = (BelowLogStart, CorruptData, NotMaterializable, UnknownVolume)
"""The errors that concern only one request. After any other, a peer is not asked again."""

type Question[T] = Callable[
    ["storage_pb2_grpc.StoragePagesAsyncStub", common_pb2.VolumeRef], Awaitable[T]
]


class NoPeerHasIt(BelowLogStart):
    """Every peer has answered that it does not keep pages at that LSN."""


def outvoting(own: Hashable | None, answers: Mapping[str, Hashable]) -> list[str] | None:
    """Find the peers whose common answer outvotes `own`, this node's answer (None if it has none).

    It takes two that agree, and more than agree on anything else. Returns an empty list if this
    node is in that majority or nobody contradicts it, and None if there is no majority.
    """
    groups: dict[Hashable, list[str]] = {} if own is None else {own: [""]}
    for peer, answer in answers.items():
        groups.setdefault(answer, []).append(peer)
    ranked: list[list[str]] = [*sorted(groups.values(), key=len, reverse=True), [], []]
    first, second = ranked[:2]
    if len(first) == len(second) > 0:
        return None
    return [] if "" in first or len(first) == 1 else first


class PeerPages:
    """A client for the peers' page services, for one scrub step. Close it afterwards."""

    def __init__(self, volume: PageVolume, addresses: Sequence[str]) -> None:
        self._volume = volume
        self._epoch = volume.shared.promised
        self._channels: dict[str, aio.Channel] = {}
        self.addresses = list(addresses)
        """The peers' addresses, in the order in which they are asked."""
        self.silent: dict[str, BorealError] = {}
        self.lost_s = 0.0
        """The time spent waiting for peers that did not answer."""

    async def aclose(self) -> None:
        """Close the connections."""
        for channel in self._channels.values():
            await channel.close(None)

    async def ask[T](self, peer: str, question: Question[T]) -> T | BorealError:
        """Send `question` to one peer, and return its answer, or the error instead of raising
        it.
        """
        if peer in self.silent:
            return self.silent[peer]
        if peer not in self._channels:
            self._channels[peer] = open_channel(peer)
        stub = storage_pb2_grpc.StoragePagesStub(self._channels[peer])
        began, epoch = time.monotonic(), self._epoch
        try:
            with calling(peer, "a read of pages"):
                return await question(stub, volume_ref(self._volume.volume, epoch))
        except _ABOUT_THE_REQUEST as error:
            return error
        except BorealError as error:
            # Indexed WAL is the same under every later epoch.
            promised = Epoch(error.details.get("promised_epoch", 0))
            if not isinstance(error, StaleEpoch) or promised <= epoch:
                self.lost_s += time.monotonic() - began
                self.silent[peer] = error
                return error
        self._epoch = max(self._epoch, promised)
        return await self.ask(peer, question)

    async def poll[T](self, question: Question[T], own: T | None) -> dict[str, T]:
        """Ask the peers in turn and return their answers, stopping if the first equals `own`."""
        answers: dict[str, T] = {}
        for peer in self.addresses:
            answer = await self.ask(peer, question)
            if not isinstance(answer, BorealError):
                answers[peer] = answer
                if answer == own and len(answers) == 1:
                    break
            await asyncio.sleep(0)
        return answers

    async def page(self, page: PageKey, lsn: Lsn) -> bytes | NotMaterializable:
        """Fetch a page that exists at `lsn` from a peer, or the reason why no node can materialize
        it.

        Raises NoPeerHasIt if no peer keeps that LSN, BelowLogStart if only some do not, and
        otherwise QuorumUnavailable.
        """
        errors: list[BorealError] = []
        for peer in self.addresses:
            answer = await self.ask(peer, _page_of(page, lsn))
            if isinstance(answer, BorealError):
                errors.append(answer)
            elif len(answer) == self._volume.page_bytes:
                return answer
            else:
                errors.append(CorruptData(f"{peer} has no such page"))
        for error in errors:
            if isinstance(error, NotMaterializable):
                return error
        starts = [x.details.get("start_lsn", 0) for x in errors if isinstance(x, BelowLogStart)]
        start_lsn = min(starts, default=0)
        if errors and all(isinstance(error, BelowLogStart | UnknownVolume) for error in errors):
            raise NoPeerHasIt(f"no peer keeps pages as of {format_lsn(lsn)}", start_lsn=start_lsn)
        why = "no peer supplies it: " + (", ".join(x.code for x in errors) or "none has pages")
        raise BelowLogStart(why, start_lsn=start_lsn) if starts else QuorumUnavailable(why)


def digest_of(runs: Runs, lsn: Lsn) -> Question[bytes]:
    """Build the request that asks a peer for the digest of the pages of `runs` at `lsn`.

    The peer waits until it knows by itself that `lsn` is durable.
    """
    ranges = [
        storage_pb2.PageRange(fork=fork_to_wire(fork), first_block=blocks.start, count=len(blocks))
        for fork, blocks in runs
    ]

    async def question(
        stub: storage_pb2_grpc.StoragePagesAsyncStub, volume: common_pb2.VolumeRef
    ) -> bytes:
        request = storage_pb2.DigestPagesRequest(volume=volume, ranges=ranges, lsn=lsn)
        return (await stub.DigestPages(request, timeout=_CALL_S)).sha256

    return question


def relations_at(lsn: Lsn) -> Question[frozenset[tuple[RelationFork, int]]]:
    """Build the request that asks a peer for every fork and its size at `lsn`."""

    async def question(
        stub: storage_pb2_grpc.StoragePagesAsyncStub, volume: common_pb2.VolumeRef
    ) -> frozenset[tuple[RelationFork, int]]:
        request = storage_pb2.ListRelationsRequest(volume=volume, lsn=lsn)
        found: set[tuple[RelationFork, int]] = set()
        async for sizes in stub.ListRelations(request, timeout=_CALL_S):
            found.update((fork_from_wire(size.fork), size.blocks) for size in sizes.relations)
        return frozenset(found)

    return question


async def base_of(
    stub: storage_pb2_grpc.StoragePagesAsyncStub, volume: common_pb2.VolumeRef
) -> Base | None:
    """Ask a peer from which volume and LSN a branch reads its initial pages. It is a `Question`."""
    request = storage_pb2.GetIndexStateRequest(volume=volume, with_points=True)
    return base_from_wire((await stub.GetIndexState(request, timeout=_CALL_S)).base)


def _page_of(page: PageKey, lsn: Lsn) -> Question[bytes]:
    async def question(
        stub: storage_pb2_grpc.StoragePagesAsyncStub, volume: common_pb2.VolumeRef
    ) -> bytes:
        request = storage_pb2.GetPageRequest(
            volume=volume, fork=fork_to_wire(page.relation), block=page.block, lsn=lsn
        )
        return (await stub.GetPage(request, timeout=_CALL_S)).content

    return question
