"""Discards a copy that is of no more use, with the local branches on it, so that it is rebuilt.

For the quorum this is a lost disk (boreal.quorum.rejoin). So a copy that counts is discarded only
while enough of its peers are sound.

A node reports its own copy as unsound before it asks. So of two nodes that decide at once, at least
one sees the other's intent, and a fault that all six find together cannot delete all copies.

Two stranded copies with only two sound peers would wait for each other for ever. So the one with
the lower name goes first, and takes its barrier from the other and the sound two.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import NotNow, QuorumUnavailable
from boreal.observability import logs
from boreal.quorum import SIX_WAY
from boreal.rpc.generated.storage_pb2 import Position
from boreal.types import NodeName, VolumeId
from storage_node.log.joining import NodeParts
from storage_node.log.segment import Segment

FOR_DAMAGED: Final = SIX_WAY.copies - 1
"""A damaged copy still acknowledges WAL and serves most pages, so it waits for all the others."""
FOR_STRANDED: Final = SIX_WAY.read
"""A stranded copy is useless, and its barrier needs no more (boreal.quorum.may_discard)."""
_CURRENT_S: Final = 5.0
"""The age up to which the control plane's last answer is taken to be current."""

_log = logs.Log()


async def discard_copy(node: NodeParts, volume: VolumeId, why: str, *, sound_peers: int) -> None:
    """Delete a volume's copy and those that read its pages.

    QuorumUnavailable unless the same `sound_peers` nodes are sound for each of them that counts.
    """
    volumes = node.volumes
    before = {each: volumes.get(each) for each in volumes.with_dependents(volume)}
    if counting := [each for each in before if _counts(node, each)]:
        with _reported_unsound(filter(None, before.values())):
            await _check_peers(node, counting, sound_peers)
        now = {each: volumes.get(each) for each in volumes.with_dependents(volume)}
        if now != before or counting != [each for each in before if _counts(node, each)]:
            raise NotNow(f"the copy of {volume} or its branches changed meanwhile")
    _log.warning("discarding a copy", volume=volume, branches=list(before)[:-1], why=why)
    try:
        directories = [volumes.discard(each) for each in before]
    finally:
        node.on_change()
        node.membership.changed.set()  # an abandoned parent may have lost its last branch
    for directory in filter(None, directories):
        await asyncio.to_thread(shutil.rmtree, directory)


@contextmanager
def _reported_unsound(segments: Iterable[Segment]) -> Iterator[None]:
    marked = list(segments)
    for segment in marked:
        segment.discard_checks += 1
    try:
        yield
    finally:
        for segment in marked:
            segment.discard_checks -= 1


def _counts(node: NodeParts, volume: VolumeId) -> bool:
    """Whether this node's copy may be part of a quorum."""
    segment = node.volumes.get(volume)
    if segment is not None and segment.joining:
        return False
    return not (volume in node.membership.abandoned or node.membership.is_learner(volume))


async def _check_peers(node: NodeParts, volumes: list[VolumeId], needed: int) -> None:
    if time.monotonic() - node.membership.as_of > stretched_s(_CURRENT_S):
        raise NotNow("the control plane does not answer, and a new copy cannot count without it")
    needed_lsns = {
        volume: segment.needed_of_peers if (segment := node.volumes.get(volume)) else 0
        for volume in volumes
    }
    positions = await node.peers.all_positions(volumes)
    sound = set.intersection(*(_sound(positions[each], needed_lsns[each]) for each in volumes))
    with_pages = sound & node.peers.with_pages(volumes[-1])
    for_barrier = set.intersection(
        *(
            _sound(positions[each], needed_lsns[each]) | _discard_later(node, each, positions[each])
            for each in volumes
        )
    )
    is_first = needed == FOR_STRANDED and len(sound) == needed - 1 and len(for_barrier) >= needed
    if not (with_pages and (len(sound) >= needed or is_first)):
        raise QuorumUnavailable(
            f"{len(sound)} other storage nodes hold sound copies of {', '.join(volumes)}, "
            f"{len(with_pages)} of them with pages; rebuilding takes {needed}, one with pages",
            answered=len(sound),
            needed=needed,
        )


def _sound(positions: Mapping[NodeName, Position], lsn: int) -> set[NodeName]:
    """The peers whose copies have no failure and hold the WAL up to `lsn`."""
    return {name for name, each in positions.items() if not each.failure and each.scl >= lsn}


def _discard_later(
    node: NodeParts, volume: VolumeId, positions: Mapping[NodeName, Position]
) -> set[NodeName]:
    """The peers that are stranded like this node, and wait for its copy to be rebuilt."""
    segment = node.volumes.get(volume)
    if segment is None or not segment.is_stranded:
        return set()
    lagging = {name for name, each in positions.items() if each.scl < segment.needed_of_peers}
    return {name for name in lagging if name > node.config.name}
