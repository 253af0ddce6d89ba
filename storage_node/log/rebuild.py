"""Makes the copies that this node lacks, from the other members (Aurora's segment repair).

The control plane says which volumes the node must hold. It lacks one if it lost its disk, missed
the creation of a volume, is the learner of a group, or has discarded its copy. Each such volume
gets a task that runs the steps of `storage_node.log.joining`, so one that is stuck delays no other.
A missed branch is left to `storage_node.log.missed_branches` for as long as that may succeed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from boreal.concurrency.tasks import Backoff, TaskGroup
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.quorum.discard import FOR_DAMAGED, FOR_STRANDED
from boreal.types import VolumeId
from storage_node.config import StorageConfig
from storage_node.log.discard import discard_copy
from storage_node.log.joining import JoiningCopy, NodeParts
from storage_node.log.membership import Membership
from storage_node.log.missed_branches import MissedBranches
from storage_node.log.peers import Peers
from storage_node.log.volumes import Volumes

TICK_S: Final = 1.0
_LATE_ANSWER_S: Final = 0.1
"""The extra wait for a heartbeat response. One arrives per tick, so without it the timeout would
come just before each.
"""
_FIRST_PAUSE_S: Final = 0.25
_LONGEST_PAUSE_S: Final = 5.0
"""The limit of the pause after a failed rebuild attempt, which doubles with each failure."""
_PAGE_COPIES: Final = 3
"""How many volumes copy their pages at a time."""
_SHORT_STEPS: Final = 8
"""How many volumes at a time create their empty copy or take their rejoin barrier."""
_WAIT_FAILURES: Final = 4
"""How often the rebuild of an earlier volume may fail before a later one, which could share its
pages, stops waiting for it.
"""
_STUCK_FAILURES: Final = 16
"""The number of failures of a parent's rebuild, about a minute's worth, after which its branches
are copied without sharing its pages.
"""

_log = logs.Log()


@dataclass(slots=True)
class _Job:
    """The task that rebuilds one volume, and its number of failures."""

    copy: JoiningCopy
    task: asyncio.Task[None] = field(init=False)
    failures: int = 0


class Rebuild:
    """Discards this node's unusable volume copies, and rebuilds the missing ones from the peers.

    Invariant: a job's task is cancelled before its segment is closed.
    """

    def __init__(
        self,
        config: StorageConfig,
        volumes: Volumes,
        membership: Membership,
        missed: MissedBranches,
        on_change: Callable[[], None],
    ) -> None:
        """Set up rebuilds. `on_change` is called when a volume is added or removed; it must not
        block.
        """
        self._volumes = volumes
        self._membership = membership
        self._missed = missed
        self._node = NodeParts(
            config=config,
            volumes=volumes,
            membership=membership,
            peers=Peers(membership),
            on_change=on_change,
        )
        self._jobs: dict[VolumeId, _Job] = {}
        self._page_copies = asyncio.Semaphore(_PAGE_COPIES)
        self._short_steps = asyncio.Semaphore(_SHORT_STEPS)
        self._job_advanced = asyncio.Event()
        self._logged: dict[VolumeId, str] = {}
        volumes.on_drop = self._cancel

    async def discard(self, volume: VolumeId, why: str) -> None:
        """Discard a damaged copy and the local branches that read its pages, so that they are
        rebuilt.

        Raises QuorumUnavailable unless the other five members are healthy.
        """
        await discard_copy(self._node, volume, why, sound_peers=FOR_DAMAGED)

    async def run(self) -> None:
        """Discard unusable copies and rebuild missing ones until cancelled, retrying after
        failures.
        """
        try:
            async with TaskGroup() as tasks:
                while True:
                    await self._discard_useless()
                    self._assign_jobs(tasks)
                    await self._node.peers.close_unused()
                    with suppress(TimeoutError):
                        async with asyncio.timeout(TICK_S + _LATE_ANSWER_S):
                            await self._membership.next_answer()
        finally:
            await self._node.peers.close()

    # --- deciding --------------------------------------------------------------------------------

    async def _discard_useless(self) -> None:
        for volume in map(VolumeId, self._volumes.names.difference(self._membership.abandoned)):
            if why := self._why_useless(volume):
                try:
                    await discard_copy(self._node, volume, why, sound_peers=FOR_STRANDED)
                except (BorealError, OSError) as error:
                    self._log_once("a useless copy cannot be discarded yet", volume, error)

    def _why_useless(self, volume: VolumeId) -> str:
        """The reason why a volume's copy must be discarded and rebuilt; empty if it need not be."""
        segment, group = self._volumes.get(volume), self._membership.group_of(volume)
        if group is not None and group.learning:
            # A copy that has joined under a later epoch proves the view of the group outdated.
            if segment and not segment.joining and segment.state.membership_epoch <= group.epoch:
                return "it is left from an earlier membership"
            if volume in self._volumes.broken:
                return "it is left from an earlier membership, and does not open"
        if segment is not None and segment.is_stranded:
            return "no peer has the WAL that it lacks"
        job = self._jobs.get(volume)
        return job.copy.useless if job and job.task.done() else ""

    def _assign_jobs(self, tasks: TaskGroup) -> None:
        wanted = self._membership.volumes
        for volume in (self._jobs.keys() | self._volumes.absent.keys()) - set(wanted):
            self._cancel(VolumeId(volume))
        lost = set(self._volumes.lost(wanted))
        for volume in wanted:
            segment = self._volumes.get(volume)
            if volume in lost and self._missed.is_expected(volume):
                self._volumes.absent[volume] = "it was missed and will be made from its parent"
            elif volume not in self._jobs and (volume in lost or (segment and segment.joining)):
                if volume in lost:
                    self._volumes.absent[volume] = "it is lost and will be rebuilt"
                job = self._jobs[volume] = _Job(JoiningCopy(volume, self._node))
                job.task = tasks.create_task(self._work(volume, job), name=f"rebuild {volume}")

    def _cancel(self, volume: VolumeId) -> None:
        self._volumes.absent.pop(volume, None)
        if (job := self._jobs.pop(volume, None)) is not None:
            job.task.cancel()
            self._note_advance()

    # --- one volume's task -----------------------------------------------------------------------

    async def _work(self, volume: VolumeId, job: _Job) -> None:
        backoff = Backoff(_FIRST_PAUSE_S, _LONGEST_PAUSE_S)
        while True:
            try:
                await self._attempt(volume, job)
            except (BorealError, OSError) as error:
                self._log_once("a copy cannot be rebuilt yet", volume, error)
                if volume in self._volumes.absent:
                    self._volumes.absent[volume] = f"it is lost and not rebuilt yet: {error}"
                job.failures += 1
                self._note_advance()
                if job.copy.useless:
                    await asyncio.sleep(_LONGEST_PAUSE_S)  # the next copy may fail the same way
                    return
                await backoff.wait()
            else:
                del self._jobs[volume]
                self._logged.pop(volume, None)
                self._note_advance()
                return

    async def _attempt(self, volume: VolumeId, job: _Job) -> None:
        copy = job.copy
        async with self._short_steps:
            segment = await copy.begin()
        self._note_advance()
        if segment.joining and not segment.copied:
            await self._until_turn(volume)
            async with self._page_copies:
                await copy.fill(segment, self._relatives(volume))
            self._note_advance()
        while segment.joining:
            await copy.until_member(segment)
            async with self._short_steps:
                barrier = await copy.take_barrier(segment)
            await copy.clear(segment, barrier)

    def _relatives(self, volume: VolumeId) -> list[VolumeId]:
        """The volumes whose pages `volume` may share, except those whose own rebuild is stuck."""
        stuck = {
            each
            for each, job in self._jobs.items()
            if job.failures >= _STUCK_FAILURES and not self._is_copied(each)
        }
        return [each for each in self._membership.family(volume) if each not in stuck]

    def _is_copied(self, volume: VolumeId) -> bool:
        return (segment := self._volumes.get(volume)) is not None and segment.copied

    async def _until_turn(self, volume: VolumeId) -> None:
        """Wait until all related volumes exist on this node, and the earlier ones have their pages.

        A branch shares the pages of an earlier volume, and a parent keeps the branch points of the
        segments that exist.
        """
        family = self._membership.family(volume)
        earlier = set(family[: family.index(volume)]) if volume in family else set()
        failure_limits = {
            each: job.failures + (_WAIT_FAILURES if each in earlier else 1)
            for each in family
            if (job := self._jobs.get(each)) and each != volume
        }

        def is_awaited(other: VolumeId) -> bool:
            job, segment = self._jobs.get(other), self._volumes.get(other)
            if job is None or job.copy.useless or job.failures >= failure_limits[other]:
                return False
            return segment is None or (other in earlier and not segment.copied)

        while any(map(is_awaited, failure_limits)):
            await self._job_advanced.wait()

    def _note_advance(self) -> None:
        self._job_advanced.set()
        self._job_advanced.clear()

    def _log_once(self, what: str, volume: VolumeId, error: Exception) -> None:
        if self._logged.get(volume) != str(error):
            _log.warning(what, volume=volume, why=str(error))
        self._logged[volume] = str(error)
