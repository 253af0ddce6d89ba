"""Makes the branches that were created while this node was away, from its own copies of their
parents.

That needs only WAL from the peers, so it works even if no other node has the pages any more
(boreal.quorum.page_copies). The control plane lists such branches, and has the peers keep their
parents. The parent's copy catches up to the branch point, the branch is made as usual, and its copy
then catches up like any other. It counts at once, as a copy does that has merely fallen behind.

If that fails, or the node may have had a copy before, `storage_node.log.rebuild` copies the branch
from the peers.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final, NoReturn

from boreal.errors import BorealError, LineageNotAdopted, LogGap
from boreal.observability import logs
from boreal.rpc.edge import lineage_from_wire
from boreal.rpc.generated import control_pb2
from boreal.types import VolumeId
from storage_node.config import StorageConfig
from storage_node.log.branch_maker import BranchMaker, check_holds_history
from storage_node.log.catch_up import Pull, TakeLineage, decide
from storage_node.log.membership import Membership
from storage_node.log.peers import Peers
from storage_node.log.volumes import Volumes

_FAILURES: Final = 10
"""How often making a branch may fail, once for each heartbeat, before a rebuild is tried too."""

_log = logs.Log()


class MissedBranches:
    """Makes this node's missed branches, parents first."""

    def __init__(
        self,
        config: StorageConfig,
        volumes: Volumes,
        membership: Membership,
        on_change: Callable[[], None],
    ) -> None:
        """`on_change` wakes catch-up and the page process; it must not block."""
        self._volumes = volumes
        self._membership = membership
        self._on_change = on_change
        self._maker = BranchMaker(config, volumes, membership, on_change)
        self._peers = Peers(membership)
        self._failures: Counter[VolumeId] = Counter()

    def is_expected(self, volume: VolumeId) -> bool:
        """Whether the volume is about to be made from its parent, so that no rebuild must begin."""
        while self._may_make(volume) and self._failures[volume] < _FAILURES:
            volume = VolumeId(self._membership.missed_branches[volume].parent_id)
            if self._counts(volume):
                return True
        return False

    async def run(self) -> NoReturn:
        """Try to make the missed branches after each heartbeat, until cancelled."""
        try:
            while True:
                await self._membership.next_answer()
                branches = self._membership.missed_branches
                for volume in self._failures.keys() - branches.keys():
                    del self._failures[volume]
                for volume, branch in branches.items():
                    if self._may_make(volume) and self._counts(VolumeId(branch.parent_id)):
                        await self._attempt(volume, branch)
        finally:
            await self._peers.close()

    def _may_make(self, volume: VolumeId) -> bool:
        return (
            volume in self._membership.missed_branches
            and volume not in self._volumes.held
            and self._membership.may_create(volume)
        )

    def _counts(self, volume: VolumeId) -> bool:
        segment = self._volumes.get(volume)
        return segment is not None and not segment.joining

    async def _attempt(self, volume: VolumeId, branch: control_pb2.Branch) -> None:
        try:
            if not await self._parent_is_catching_up(branch) and self._may_make(volume):
                await self._maker.make(branch, missed=True)
        except (BorealError, OSError) as error:
            self._failures[volume] += 1
            if self._failures[volume] == _FAILURES:
                _log.warning("a missed branch cannot be made here", volume=volume, why=str(error))

    async def _parent_is_catching_up(self, branch: control_pb2.Branch) -> bool:
        """Whether the parent's copy lacks WAL below the branch point, and a peer can supply it."""
        parent_id, lineage = VolumeId(branch.parent_id), lineage_from_wire(branch.point.lineage)
        try:
            check_holds_history(self._volumes.find(parent_id), lineage)
        except LogGap, LineageNotAdopted:
            positions = await self._peers.positions(parent_id)
            parent = self._volumes.find(parent_id)
            if isinstance(decide(parent.state, positions), Pull | TakeLineage):
                parent.note_end(lineage.last.start)  # an idle copy seldom asks its peers
                self._on_change()
                return True
        return False
