"""The client for the page processes of the peers from which a volume is copied."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

from boreal.errors import BelowLogStart, BorealError, NotIndexedYet, StaleEpoch, Unreachable
from boreal.rpc.edge import calling, fork_from_wire, fork_to_wire, open_channel, volume_ref
from boreal.rpc.generated import common_pb2, storage_pb2, storage_pb2_grpc
from boreal.types import Epoch, Lsn, RelationFork, VolumeId, format_lsn, record_end_before
from storage_node.log.state_file import Base

if TYPE_CHECKING:
    from boreal.rpc.generated.storage_pb2_grpc import StoragePagesAsyncStub as _Stub

_SURVEY_S: Final = 5.0
"""The deadline of a call that goes to all peers."""
_READ_S: Final = 45.0
"""The deadline of a read from one peer, which may take much redo."""

_Runs = Sequence[tuple[RelationFork, range]]


class CopySources:
    """A client for the peers that have a volume's pages. Reads go to one of them until it fails.

    Pages at a durable LSN are the same on all of them and under every epoch.
    """

    def __init__(self, volume: VolumeId, epoch: Epoch, addresses: Iterable[str]) -> None:
        self._volume = volume
        self._epoch = epoch
        self._channels = {address: open_channel(address) for address in set(addresses)}
        # In random order, so that the copies of many volumes spread over the peers.
        self._order = random.sample(list(self._channels), len(self._channels))

    async def aclose(self) -> None:
        """Close the connections."""
        for channel in self._channels.values():
            await channel.close(None)

    async def states(self) -> list[storage_pb2.IndexState]:
        """Fetch the index states of the peers that can be copied from.

        Raises NotIndexedYet if there is no such peer.
        """

        async def ask(stub: _Stub, ref: common_pb2.VolumeRef) -> storage_pb2.IndexState:
            request = storage_pb2.GetIndexStateRequest(volume=ref, with_points=True)
            return await stub.GetIndexState(request, timeout=_SURVEY_S)

        answers = await self._from_all("GetIndexState", ask)
        states = [state for state in answers if state.indexed_lsn and not state.failure]
        if not states:
            raise NotIndexedYet(
                f"no storage node that responds has the pages of {self._volume}", indexed_lsn=0
            )
        return states

    async def pin(self, holder: str, lsns: Sequence[Lsn]) -> None:
        """Make `lsns` the only LSNs that `holder` has pinned, on each peer that responds and still
        has their pages.
        """

        async def ask(stub: _Stub, ref: common_pb2.VolumeRef) -> None:
            request = storage_pb2.PinCopyRequest(volume=ref, holder=holder, lsns=lsns)
            await stub.PinCopy(request, timeout=_SURVEY_S)

        await self._from_all("PinCopy", ask)

    async def relations(self, lsn: Lsn) -> dict[RelationFork, int]:
        """Fetch every fork that exists at `lsn` with its size in blocks, in order.

        Raises BelowLogStart if the peers no longer have that LSN, or Unreachable.
        """

        async def ask(stub: _Stub, ref: common_pb2.VolumeRef) -> list[tuple[RelationFork, int]]:
            request = storage_pb2.ListRelationsRequest(volume=ref, lsn=lsn)
            return [
                (fork_from_wire(size.fork), size.blocks)
                async for sizes in stub.ListRelations(request, timeout=_READ_S)
                for size in sizes.relations
            ]

        return dict(sorted(await self._from_any("ListRelations", lsn, ask)))

    async def changes(self, since: Lsn, lsn: Lsn, runs: _Runs) -> _Runs:
        """Ask a peer which blocks of `runs` may have changed between `since` and `lsn`.

        Raises BelowLogStart if the peers no longer have that LSN, or Unreachable.
        """

        async def ask(stub: _Stub, ref: common_pb2.VolumeRef) -> storage_pb2.ListChangesResponse:
            request = storage_pb2.ListChangesRequest(
                volume=ref, lsn=lsn, ranges=ranges_to_wire(runs), since_lsn=since
            )
            return await stub.ListChanges(request, timeout=_READ_S)

        return [
            (fork_from_wire(run.fork), range(run.first_block, run.first_block + run.count))
            for run in (await self._from_any("ListChanges", lsn, ask)).ranges
        ]

    async def fetch(
        self, lsn: Lsn, runs: _Runs, digests: bytes = b""
    ) -> list[storage_pb2.ImportPagesRequest]:
        """Fetch the pages in the block ranges `runs` as of `lsn` from a peer, except those that
        match their `digests`.

        A page is marked as left out only if no peer that responds has it: redo may fail on one of
        them alone. Raises BelowLogStart if the peers no longer have that LSN, or Unreachable for
        any other failure.
        """
        if not runs:
            return []
        found = await self._from_any("FetchPages", lsn, _pages_of(lsn, runs, digests, _READ_S))
        if missing := [_first_page(run) for run in found if run.left_out]:
            singles = [(fork, range(block, block + 1)) for fork, block in missing]
            answers = await self._from_all("FetchPages", _pages_of(lsn, singles, b"", _SURVEY_S))
            others = {_first_page(run): run for each in answers for run in each if not run.left_out}
            found = [others.get(_first_page(run), run) for run in found]
        return found

    async def _from_all[T](
        self, what: str, ask: Callable[[_Stub, common_pb2.VolumeRef], Awaitable[T]]
    ) -> list[T]:
        async def answers(address: str) -> list[T]:
            try:
                return [await self._call(address, what, ask)]
            except BorealError:
                return []  # the others may suffice; a read reports it if they do not

        found = await asyncio.gather(*map(answers, self._order))
        return [answer for each in found for answer in each]

    async def _from_any[T](
        self, what: str, lsn: Lsn, ask: Callable[[_Stub, common_pb2.VolumeRef], Awaitable[T]]
    ) -> T:
        failures: list[BorealError] = []
        for address in list(self._order):
            try:
                return await self._call(address, what, ask)
            except BorealError as error:
                failures.append(error)
        why = "; ".join(error.message for error in failures) or "none has pages"
        # One peer that is down for good must not hold up a copy that no other can complete.
        if 2 * sum(isinstance(error, BelowLogStart) for error in failures) > len(failures):
            raise BelowLogStart(f"the pages as of {format_lsn(lsn)} are gone: {why}", start_lsn=lsn)
        raise Unreachable(f"no storage node sends the pages of {self._volume}: {why}")

    async def _call[T](
        self, address: str, what: str, ask: Callable[[_Stub, common_pb2.VolumeRef], Awaitable[T]]
    ) -> T:
        """Call one peer. If it fails, it becomes the last to be asked."""
        stub: _Stub = storage_pb2_grpc.StoragePagesStub(self._channels[address])
        while True:
            epoch = self._epoch
            try:
                with calling(address, what):
                    return await ask(stub, volume_ref(self._volume, epoch))
            except BorealError as error:
                promised = error.details.get("promised_epoch", 0)
                if not isinstance(error, StaleEpoch) or promised <= epoch:
                    self._order.sort(key=address.__eq__)
                    raise
                self._epoch = max(self._epoch, Epoch(promised))


def _pages_of(
    lsn: Lsn, runs: _Runs, digests: bytes, timeout_s: float
) -> Callable[[_Stub, common_pb2.VolumeRef], Awaitable[list[storage_pb2.ImportPagesRequest]]]:
    async def ask(stub: _Stub, ref: common_pb2.VolumeRef) -> list[storage_pb2.ImportPagesRequest]:
        request = storage_pb2.FetchPagesRequest(
            volume=ref, lsn=lsn, ranges=ranges_to_wire(runs), digests=digests
        )
        call = stub.FetchPages(request, timeout=timeout_s)
        return [run async for message in call for run in (message, *message.more)]

    return ask


def _first_page(run: storage_pb2.ImportPagesRequest) -> tuple[RelationFork, int]:
    return fork_from_wire(run.fork), run.first_block


def lsn_to_copy(states: Iterable[storage_pb2.IndexState], log_start: int = 0) -> Lsn:
    """Choose the lowest readable LSN for a volume copy that is being rebuilt, and whose WAL begins
    at `log_start`.

    It is the median of the oldest LSNs at which the peers' pages may still be read: most of them
    can serve it, and one that keeps less history does not pass that on. Raises BelowLogStart if the
    WAL begins too late for all of them.
    """
    # The GC horizon may be a bundle's redo LSN; a branch needs the record end before that.
    needed = sorted(max(record_end_before(each.floor_lsn), each.lowest_lsn) for each in states)
    for lsn in needed[len(needed) // 2 :]:
        if lsn >= log_start:
            return Lsn(lsn)
    raise BelowLogStart(
        f"the peers need the pages as of {format_lsn(needed[-1])}, before the WAL here begins",
        start_lsn=log_start,
    )


def newest_pins(states: Iterable[storage_pb2.IndexState]) -> dict[VolumeId, Lsn]:
    """Merge the peers' pins, taking the highest LSN for each name.

    Peers differ only if one has missed that a reader started over.
    """
    ascending = sorted((lsn, name) for state in states for name, lsn in state.points.items())
    return {VolumeId(name): Lsn(lsn) for lsn, name in ascending}


def ranges_to_wire(runs: _Runs) -> list[storage_pb2.PageRange]:
    """Convert (fork, block range) pairs to PageRange messages."""
    return [
        storage_pb2.PageRange(fork=fork_to_wire(fork), first_block=run.start, count=len(run))
        for fork, run in runs
    ]


def base_to_wire(base: Base | None) -> storage_pb2.BaseVolume | None:
    """Convert a branch's base volume and LSN to a BaseVolume message; None stays None."""
    if base is None:
        return None
    return storage_pb2.BaseVolume(volume_id=base.volume, lsn=base.lsn, foreign=base.foreign)


def base_from_wire(wire: storage_pb2.BaseVolume) -> Base | None:
    """Convert a BaseVolume message to a `Base`; None if the message is unset."""
    return Base(VolumeId(wire.volume_id), Lsn(wire.lsn), wire.foreign) if wire.volume_id else None
