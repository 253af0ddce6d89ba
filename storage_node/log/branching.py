"""Branch management on one node: resolves branch points, creates branches, deletes old volumes.

The control plane lists branches in its heartbeat responses and advances them from the heartbeats
(proto/control.proto). A node that is down meanwhile makes the branch when it returns
(`storage_node.log.missed_branches`). One that is joining the group, or cannot share the parent's
pages, rebuilds its copy once the branch is complete (`storage_node.log.rebuild`).
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, NoReturn

from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.edge import (
    error_to_wire,
    lineage_to_wire,
)
from boreal.rpc.generated import control_pb2
from boreal.types import Lsn, VolumeId
from storage_node.config import StorageConfig
from storage_node.log.branch_maker import BranchMaker
from storage_node.log.branch_point import (
    RecoveryTarget,
    SegmentSnapshot,
    UsedVolume,
    correct_for_clock,
    find_point,
)
from storage_node.log.membership import Membership
from storage_node.log.volumes import Volumes

_AGAIN_S: Final = 0.1
"""The interval at which a pending branch is tried again. What it waits for, such as WAL, arrives
without action here.
"""
_DELETE_AGAIN_S: Final = 5.0

_log = logs.Log()


class Branching:
    """Creates the branches that the control plane asks for, and deletes abandoned volumes."""

    def __init__(
        self,
        config: StorageConfig,
        volumes: Volumes,
        membership: Membership,
        on_made: Callable[[], None],
        on_news: Callable[[], None],
    ) -> None:
        """Set up branch management, with two callbacks that must not block.

        `on_made` is called when a volume is added or removed; `on_news` when one is added and when
        `branch_points` changes.
        """
        self._volumes = volumes
        self._membership = membership
        self._maker = BranchMaker(config, volumes, membership, self._note_made)
        self._on_made = on_made
        self._on_news = on_news
        self._answers: dict[VolumeId, control_pb2.PointAnswer] = {}
        self._targets: dict[str, tuple[str, RecoveryTarget] | None] = {}
        """The cached result of `_corrected_target` for each branch, which is requested
        repeatedly.
        """
        self._why = ""

    @property
    def branch_points(self) -> Iterable[control_pb2.PointAnswer]:
        """The resolved branch points, for the next heartbeat."""
        return self._answers.values()

    async def run(self) -> NoReturn:
        """Resolve branch points, create branches and delete abandoned volumes, until cancelled."""
        membership = self._membership
        while True:
            membership.changed.clear()
            branches = {VolumeId(branch.volume_id): branch for branch in membership.branches}
            before = self._answers
            self._answers = {v: a for v, a in before.items() if v in branches}
            self._targets = {v: t for v, t in self._targets.items() if v in branches}
            if before.keys() - branches.keys():
                for _, segment in self._volumes:
                    segment.bundles.release_except(branches)
            for volume, branch in branches.items():
                if not branch.HasField("point"):
                    self._answers[volume] = await self._answer(branch)
                elif membership.may_create(volume):
                    await self._attempt_to_make(volume, branch)
            if self._answers != before:
                self._on_news()
            again_s = None if await self._delete_abandoned() else _DELETE_AGAIN_S
            with suppress(TimeoutError):
                async with asyncio.timeout(_AGAIN_S if branches else again_s):
                    await membership.changed.wait()

    # --- resolving branch points -----------------------------------------------------------------

    async def _answer(self, branch: control_pb2.Branch) -> control_pb2.PointAnswer:
        answer = control_pb2.PointAnswer(volume_id=branch.volume_id)
        wanted = RecoveryTarget(
            lsn=Lsn(branch.wanted.lsn),
            unix_us=branch.wanted.unix_us,
            at_rest=branch.wanted.parent_rests,
        )
        try:
            if branch.volume_id not in self._targets:
                self._targets[branch.volume_id] = await self._corrected_target(branch, wanted)
            parent, wanted = self._targets[branch.volume_id] or (branch.parent_id, wanted)
            copy = SegmentSnapshot(self._volumes.find(parent))
            point = await asyncio.to_thread(find_point, copy, wanted, branch.volume_id)
        except BorealError as error:
            answer.error.CopyFrom(error_to_wire(error))
            return answer
        answer.point.CopyFrom(
            control_pb2.Point(
                lsn=point.lsn,
                bundle_end_lsn=point.bundle_end,
                lineage=lineage_to_wire(point.lineage),
                system_identifier=copy.segment.metadata.system_identifier,
            )
        )
        answer.log_goes_on = point.log_goes_on
        if parent != branch.parent_id:
            answer.other_parent_id = parent
            answer.log_goes_on |= wanted.at_rest  # on a later volume
        return answer

    async def _corrected_target(
        self, branch: control_pb2.Branch, wanted: RecoveryTarget
    ) -> tuple[str, RecoveryTarget] | None:
        """Correct a branch's parent volume and target for a clock jump; None if none is evident."""
        history = []
        for used in branch.wanted.history:
            copy = None
            with suppress(BorealError):  # the nodes that have a copy outvote this one
                copy = SegmentSnapshot(self._volumes.find(used.volume_id))
            history.append(
                UsedVolume(copy=copy, from_us=used.from_unix_us, from_lsn=Lsn(used.from_lsn))
            )
        if not history:
            return None
        log_format = self._volumes.find(branch.parent_id).log_format
        found = await asyncio.to_thread(correct_for_clock, log_format, history, wanted)
        return found and (branch.wanted.history[found[0]].volume_id, found[1])

    # --- creating --------------------------------------------------------------------------------

    async def _attempt_to_make(self, volume: VolumeId, branch: control_pb2.Branch) -> None:
        try:
            await self._maker.make(branch)
        except (BorealError, OSError) as error:
            if str(error) != self._why:
                _log.warning("branch cannot be created yet", volume=volume, why=str(error))
            self._why = str(error)

    def _note_made(self) -> None:
        self._on_made()
        self._on_news()

    # --- deleting --------------------------------------------------------------------------------

    async def _delete_abandoned(self) -> bool:
        """Delete the abandoned volumes that no branch reads, branches first; False if a deletion
        failed.
        """
        succeeded = True
        for root in self._membership.abandoned:
            for volume in self._volumes.with_dependents(root):
                # A later heartbeat may have made this node the learner of the same group.
                if volume in self._membership.abandoned and not self._volumes.branches_of(volume):
                    succeeded &= await self._delete(volume)
        return succeeded

    async def _delete(self, volume: VolumeId) -> bool:
        """Delete an abandoned volume; return whether it is gone."""
        try:
            rest = self._volumes.discard(volume)
            self._volumes.held.forget(volume)
            if rest is not None:
                self._on_made()
                await asyncio.to_thread(shutil.rmtree, rest)
                _log.info("abandoned volume deleted", volume=volume)
        except (BorealError, OSError) as error:
            _log.warning("abandoned volume cannot be deleted", volume=volume, why=str(error))
            return False
        return True
