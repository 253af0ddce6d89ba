"""Catch-up (Aurora's gossip): a volume copy that fell behind fetches missing WAL from its peers.

It may lack WAL, because the writer went on without it, or whole epochs, because no writer has
contacted it. Adopting a peer's lineage is safe: each epoch's writer makes exactly one lineage, and
the peer got it from that writer. So it is the same as receiving the writer's Adopt.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from itertools import count

from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.waiting import until_beat_s
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.quorum import Lineage, SegmentState
from boreal.types import WAL_SEGMENT_BYTES, Lsn, NodeName, VolumeId
from storage_node.log.bundle_catch_up import BundleCatchUp
from storage_node.log.membership import Membership
from storage_node.log.peers import Peers, states_of
from storage_node.log.peers import Positions as ReportedPositions
from storage_node.log.segment import Segment
from storage_node.log.volumes import Volumes

TICK_SECONDS = 0.25
_IDLE_TICK_SECONDS = 1.0
"""The interval of the catch-up loop while no WAL is written and none is missing."""
_IDLE_CHECK_SECONDS = 2.0
"""How long a volume copy without a writer waits before it first polls its peers. It then backs off,
so that unused volumes cost nothing.
"""
_BACKOFF_DIVISOR = 4
_MAX_CHECK_SECONDS = 300.0
_BATCH_URGENCY = 0.5
"""The share of its poll interval after which a volume is included in another volume's poll."""
_CONTACT_CHECK_SECONDS = 30.0
"""The interval at which peers are polled while the writer is idle, as there may be a newer one."""
MAX_PULL_BYTES = 64 * 1024 * 1024
"""The most WAL that one volume pulls per tick, so that other volumes are not starved."""
_PULLS = 4
"""How many volumes catch up at a time."""
_MAX_PARTIAL_POLLS = 6
"""The most consecutive polls of the peers' WAL positions that may end before all peers have
answered. The limit keeps a volume that keeps pulling from starving those that need all answers.
"""
_JOINING_CHECK_SECONDS = 1.0
"""The poll interval of a copy that is being rebuilt and lacked no WAL at the last poll."""

_log = logs.Log()

Positions = Mapping[NodeName, SegmentState]
_Reports = dict[VolumeId, ReportedPositions]


@dataclass(frozen=True, slots=True, kw_only=True)
class Pull:
    """A catch-up step: read the WAL in [start, end) from `peer`."""

    peer: NodeName
    start: Lsn
    end: Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeLineage:
    """A catch-up step: adopt the lineage that `peer` follows."""

    peer: NodeName
    lineage: Lineage


@dataclass(frozen=True, slots=True, kw_only=True)
class Stranded:
    """A catch-up outcome: the peers that are ahead keep WAL only from `start` on, leaving a gap."""

    start: Lsn


def decide(
    own: SegmentState,
    peers: Mapping[NodeName, SegmentState],
    avoid: Collection[NodeName] = (),
    *,
    joining: bool = False,
) -> Pull | TakeLineage | Stranded | None:
    """Choose how a copy catches up next: adopt a lineage, pull WAL, or neither. Pure.

    First adopt a newer lineage. It must end at or after the promised epoch, because the answer to a
    fence must stay true until that writer's lineage, or a later one, is adopted.

    Then pull WAL from a peer with the same lineage, if neither is fenced. A fenced peer could adopt
    another lineage between reporting its position and sending the bytes. An unfenced one must first
    promise a newer epoch, and then refuses the read.

    A `joining` segment pulls from a fenced peer too, and checks its lineage again afterwards: the
    writer that fenced it may be waiting for this very segment.
    """
    followed = max(
        (
            name
            for name, peer in peers.items()
            if peer.lineage.last.epoch >= own.promised
            and peer.lineage.last.epoch > own.lineage.last.epoch
        ),
        key=lambda name: (peers[name].lineage.last.epoch, name),
        default=None,
    )
    if followed is not None:
        return TakeLineage(peer=followed, lineage=peers[followed].lineage)
    if own.fenced:
        return None
    ahead = [
        name
        for name, peer in peers.items()
        if peer.lineage == own.lineage and (joining or not peer.fenced) and peer.scl > own.scl
    ]
    if not ahead:
        return None
    lowest = min(peers[name].start for name in ahead)
    if lowest > own.scl:
        return Stranded(start=lowest)
    ahead = [name for name in ahead if peers[name].start <= own.scl]
    source = max(ahead, key=lambda name: (name not in avoid, peers[name].scl, name))
    end = min(peers[source].scl, own.scl + MAX_PULL_BYTES)
    return Pull(peer=source, start=own.scl, end=Lsn(end))


@dataclass(slots=True)
class _Watch:
    """The state of polling the peers for one volume."""

    checked_at: float = float("-inf")
    appends: int = -1
    pulled: bool = False
    """Whether the last poll found WAL to pull or a lineage to adopt."""
    avoid: set[NodeName] = field(default_factory=set)

    def urgency(self, segment: Segment, now: float) -> float:
        """The share of the poll interval that has passed; the peers are polled when it reaches 1.

        It is 0 while the writer appends to the segment.
        """
        fed = segment.appends != self.appends and self.appends >= 0
        self.appends = segment.appends
        if fed:
            self.checked_at = now
            return 0.0
        if segment.behind or self.checked_at < 0 or (segment.joining and self.pulled):
            return math.inf
        if segment.joining:
            return (now - self.checked_at) / _JOINING_CHECK_SECONDS
        silent_s, pause_s = segment.writer_silent_s, _CONTACT_CHECK_SECONDS
        if silent_s >= _IDLE_CHECK_SECONDS:
            pause_s = min(max(_IDLE_CHECK_SECONDS, silent_s / _BACKOFF_DIVISOR), _MAX_CHECK_SECONDS)
        return (now - self.checked_at) / pause_s


class CatchUp:
    """Fetches missing WAL, lineages and bundles from the peers, for every volume on this node."""

    def __init__(
        self, volumes: Volumes, membership: Membership, on_advance: Callable[[], None]
    ) -> None:
        """Set up catch-up. `on_advance` is called when WAL was appended; it must not block."""
        self._volumes = volumes
        self._membership = membership
        self._peers = Peers(membership)
        self._bundles = BundleCatchUp(membership)
        self._pulls = asyncio.Semaphore(_PULLS)
        self._on_advance = on_advance
        self._watches: dict[VolumeId, _Watch] = {}
        self._awake = asyncio.Event()
        self._partial_polls = 0

    def wake(self) -> None:
        """Run the catch-up loop at once, because a lineage was adopted or a volume created."""
        self._awake.set()

    async def run(self) -> None:
        """Poll the peers and fetch what this node lacks, until cancelled."""
        async with TaskGroup() as tasks:
            tasks.create_task(self._bundles.run())
            await self._follow_peers()

    async def _follow_peers(self) -> None:
        try:
            turns, appended = count(), 0
            while True:
                segments = dict(self._volumes.due_for_tick(next(turns)))
                await self._tick(segments)
                for gone in self._watches.keys() - self._volumes.names:
                    del self._watches[gone]
                    self._bundles.forget(gone)
                before, appended = appended, self._volumes.appends
                behind = any(each.behind or each.joining for each in segments.values())
                idle = appended == before and not behind
                pause_s = until_beat_s(_IDLE_TICK_SECONDS) if idle else TICK_SECONDS
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._awake.wait()
                if self._awake.is_set():
                    turns = count()
                    self._awake.clear()
        finally:
            await self._peers.close()

    async def _tick(self, segments: dict[VolumeId, Segment]) -> None:
        now, abandoned = asyncio.get_running_loop().time(), set(self._membership.abandoned)
        urgencies = {
            volume: self._watches.setdefault(volume, _Watch()).urgency(segment, now)
            for volume, segment in segments.items()
            if self._membership.peers_of(volume) and volume not in abandoned
        }
        if max(urgencies.values(), default=0.0) < 1:
            return
        due = {
            volume: segments[volume] for volume, each in urgencies.items() if each >= _BATCH_URGENCY
        }
        positions = await self._poll(due)
        async with TaskGroup() as tasks:
            for volume in positions:
                self._watches[volume].checked_at = now
                segment, found = due[volume], states_of(positions[volume])
                self._bundles.compare(volume, segment, positions[volume])
                if self._needs_step(volume, segment, found):
                    tasks.create_task(self._catch_up(volume, segment, found))
                    for name, peer in found.items():
                        # A joining copy needs the peers' pins first (`joining`).
                        if peer.lineage == segment.state.lineage and not segment.joining:
                            segment.follow_gc_horizon(positions[volume][name].floor_lsn)

    async def _poll(self, due: Mapping[VolumeId, Segment]) -> _Reports:
        """Poll the peers, and return their positions in the volumes whose next step can be chosen
        now.

        After a zone has lost power, a recovery needs each remaining node, so it must not wait for
        the silent ones. One answer is enough to pull WAL; any other conclusion needs all.
        """

        def pullable(found: _Reports) -> _Reports:
            return {
                volume: reported
                for volume, reported in found.items()
                if _can_pull(due[volume], reported, self._watches[volume].avoid)
            }

        def is_enough(found: _Reports) -> bool:
            if self._partial_polls >= _MAX_PARTIAL_POLLS:
                return False
            is_outdated = self._awake.is_set() and any(found.values())
            return is_outdated or bool(pullable(found))

        poll = await self._peers.poll(due, is_enough)
        self._partial_polls = 0 if poll.complete else self._partial_polls + 1
        return poll.positions if poll.complete else pullable(poll.positions)

    def _needs_step(self, volume: VolumeId, segment: Segment, positions: Positions) -> bool:
        """Whether the peers have WAL or a lineage to fetch.

        If not, the segment is marked as caught up, or as unable to catch up.
        """
        if segment.closed:
            return False
        step = decide(segment.state, positions, joining=segment.joining)
        if step is None:
            _note_caught_up(segment, positions)
        elif isinstance(step, Stranded):
            segment.stranded(step.start)
        self._watches[volume].pulled = isinstance(step, Pull | TakeLineage)
        return self._watches[volume].pulled

    async def _catch_up(self, volume: VolumeId, segment: Segment, positions: Positions) -> None:
        async with self._pulls:
            if segment.closed:
                return
            avoid = self._watches[volume].avoid
            step = decide(segment.state, positions, avoid, joining=segment.joining)
            if isinstance(step, Pull | TakeLineage):
                await self._take(volume, segment, step, positions)

    async def _take(
        self, volume: VolumeId, segment: Segment, step: Pull | TakeLineage, positions: Positions
    ) -> None:
        watch = self._watches[volume]
        try:
            if isinstance(step, TakeLineage):
                segment.adopt(step.lineage.last.epoch, step.lineage)
                _log.info("lineage adopted from a peer", volume=volume, step=str(step))
                self.wake()
            else:
                peer = positions[step.peer]
                await (self._pull_fenced if peer.fenced else self._pull)(
                    volume, segment, step, peer
                )
                watch.avoid.clear()
        except (BorealError, OSError) as error:
            watch.avoid.add(step.peer)
            if watch.avoid.issuperset(positions) and not self._partial_polls:
                watch.avoid.clear()
            _log.warning("catching up failed", volume=volume, step=str(step), why=str(error))

    async def _pull(
        self, volume: VolumeId, segment: Segment, pull: Pull, peer: SegmentState
    ) -> None:
        """Fetch and append a range of a peer's WAL, stopping early if the writer appends again."""
        appends = segment.appends
        async with aclosing(
            self._peers.log(pull.peer, volume, peer.promised, pull.start, pull.end)
        ) as chunks:
            async for chunk in chunks:
                if segment.appends != appends or segment.closed:
                    return  # the writer is appending again, or the volume is gone
                segment.fill(peer.lineage, Lsn(chunk.start_lsn), chunk.data, peer.vdl)
                self._on_advance()
        if not segment.closed and segment.behind:
            self.wake()

    async def _pull_fenced(
        self, volume: VolumeId, segment: Segment, pull: Pull, peer: SegmentState
    ) -> None:
        """Append a fenced peer's WAL, if it has adopted no other lineage while that was read."""
        end = Lsn(min(pull.end, pull.start + WAL_SEGMENT_BYTES))
        read = self._peers.log(pull.peer, volume, peer.promised, pull.start, end)
        chunks = [chunk async for chunk in read]
        after = (await self._peers.positions(volume)).get(pull.peer)
        for chunk in chunks if after and after.lineage == peer.lineage else ():
            if segment.closed or not segment.joining:
                return
            segment.fill(peer.lineage, Lsn(chunk.start_lsn), chunk.data, peer.vdl)
            self._on_advance()
            await asyncio.sleep(0)  # other volumes' appends are waiting


def _can_pull(segment: Segment, reported: ReportedPositions, avoid: Collection[NodeName]) -> bool:
    step = None if segment.closed else decide(segment.state, states_of(reported), avoid)
    return isinstance(step, Pull) and step.peer not in avoid


def _note_caught_up(segment: Segment, positions: Mapping[NodeName, SegmentState]) -> None:
    """Record that no peer has more WAL."""
    if any(peer.lineage == segment.state.lineage for peer in positions.values()):
        segment.note_caught_up()
