"""Drives the scrub of the pages, which the page process does (StoragePages.ScrubPages)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from boreal.errors import Refused, UnknownOutcome, Unreachable
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import fleet_pb2, storage_pb2, storage_pb2_grpc
from boreal.types import VolumeId
from storage_node.log.membership import Membership
from storage_node.log.page_supervisor import PageSupervisor
from storage_node.log.segment import Segment
from storage_node.scrub.state import NEEDS_REBUILD
from storage_node.scrub.step import SUSPECTS, Finding, Step

_TIMEOUT_S: Final = 120.0
_DEATHS: Final = 3
"""How often the page process must die in the same step for that to count as damage. LMDB has no
checksums, and its damage can kill the process that reads it.
"""


class PageChecker:
    """Has the page process check and repair a volume's pages. Implements `Checker`.

    The cursor is the page process's position, in hexadecimal.
    """

    def __init__(self, address: str, membership: Membership, supervisor: PageSupervisor) -> None:
        """Set up the checker. `address` is that of this node's page service."""
        self._address = address
        self._membership = membership
        self._supervisor = supervisor
        self._deaths: dict[tuple[VolumeId, str], set[int]] = {}
        """The page processes that died during each step, until that step succeeds."""

    async def step(self, volume: VolumeId, segment: Segment, cursor: str, *, again: bool) -> Step:  # noqa: ARG002
        """Have the page process run one scrub step, and return its findings."""
        if not segment.metadata.pages:
            return Step()
        peers = [peer.pages_address for peer in self._membership.peers_of(volume)]
        request = storage_pb2.ScrubPagesRequest(
            volume=volume_ref(volume, segment.state.promised),
            peers=filter(None, peers),
            position=b"" if cursor == SUSPECTS else bytes.fromhex(cursor),
            suspects_only=cursor == SUSPECTS,
        )
        if len(self._deaths.get((volume, cursor), ())) >= _DEATHS:
            what = "the page process dies whenever it reads a part of the page store"
            finding = Finding(kind="index", what=what, why_not=NEEDS_REBUILD)
            return Step(findings=(finding,), needs_rebuild=True)
        answer = await self._call(request, (volume, cursor))
        return Step(
            checked_bytes=answer.checked_bytes,
            findings=tuple(_findings(answer.damages)),
            cursor=answer.position.hex() or None,
            needs_rebuild=answer.needs_rebuild,
        )

    def forget(self, volume: VolumeId) -> None:
        """Forget the page process deaths that were counted for a discarded copy."""
        self._deaths = {step: deaths for step, deaths in self._deaths.items() if step[0] != volume}

    async def _call(
        self, request: storage_pb2.ScrubPagesRequest, step: tuple[VolumeId, str]
    ) -> storage_pb2.ScrubPagesResponse:
        async with open_channel(self._address) as channel:
            pages: storage_pb2_grpc.StoragePagesAsyncStub = storage_pb2_grpc.StoragePagesStub(
                channel
            )
            # A process that is down for another reason fails here, and is not blamed on the step.
            with suppress(Refused), calling("the page process", "GetIndexState"):
                await pages.GetIndexState(storage_pb2.GetIndexStateRequest(), timeout=_TIMEOUT_S)
            process = self._supervisor.starts
            try:
                with calling("the page process", "ScrubPages"):
                    answer = await pages.ScrubPages(request, timeout=_TIMEOUT_S)
            except Unreachable, UnknownOutcome:
                self._deaths.setdefault(step, set()).add(process)
                raise
        self._deaths.pop(step, None)
        return answer


def _findings(damages: Sequence[fleet_pb2.Damage]) -> Iterator[Finding]:
    """Merge the damage reports into one finding per kind and outcome.

    A bad disk damages thousands of pages.
    """
    for kind, repaired in sorted({(each.kind, each.repaired) for each in damages}):
        first, *more = (each for each in damages if (each.kind, each.repaired) == (kind, repaired))
        what, why_not = first.what, "" if repaired else first.why_not or NEEDS_REBUILD
        if more and repaired:
            what += f", and {len(more)} more"
        elif more:  # each attempt takes other pages, and must not be news
            what, why_not = "several pages or index layers", f"{what}: {why_not}"
        yield Finding(kind=kind, what=what, why_not=why_not, count=1 + len(more))
