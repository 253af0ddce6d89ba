"""The steps that make this node's copy of a branch from its copy of the parent."""

import asyncio
import shutil
from collections.abc import Callable
from typing import Final

from boreal.errors import LineageNotAdopted, LogGap, NoBundle, UnknownVolume, Unreachable
from boreal.observability import logs
from boreal.quorum import Lineage
from boreal.rpc.edge import calling, lineage_from_wire, open_channel, volume_ref
from boreal.rpc.generated import control_pb2, storage_pb2, storage_pb2_grpc
from boreal.types import Lsn, VolumeId, format_lsn
from storage_node.config import StorageConfig
from storage_node.log.branch import BranchDirectory
from storage_node.log.bundle_copy import BundleCopy
from storage_node.log.membership import Membership
from storage_node.log.peers import Peers
from storage_node.log.segment import Segment
from storage_node.log.volumes import Volumes

_KEEP_POINT_S: Final = 10.0

_log = logs.Log()


class BranchMaker:
    """Makes local copies of branches. Such a copy counts for the quorum at once."""

    def __init__(
        self,
        config: StorageConfig,
        volumes: Volumes,
        membership: Membership,
        on_made: Callable[[], None],
    ) -> None:
        """`on_made` is called when a branch was added; it must not block."""
        self._config = config
        self._volumes = volumes
        self._membership = membership
        self._on_made = on_made

    async def make(self, branch: control_pb2.Branch, *, missed: bool = False) -> None:
        """Make a branch, unless this node has it or is making it. Raises BorealError or OSError.

        A `missed` branch is in use already. If no node has its first bundle any more, this copy
        starts from an older one.
        """
        volume = VolumeId(branch.volume_id)
        if not self._volumes.lost((volume,)):
            return
        self._volumes.coming.add(volume)
        try:
            await self._make(volume, branch, missed=missed)
        finally:
            self._volumes.coming.discard(volume)

    async def _make(self, volume: VolumeId, branch: control_pb2.Branch, *, missed: bool) -> None:
        parent_id, lineage = VolumeId(branch.parent_id), lineage_from_wire(branch.point.lineage)
        parent = self._volumes.find(parent_id)
        check_holds_history(parent, lineage)
        if parent.failure:
            raise LogGap(f"the parent's copy is not sound: {parent.failure}", scl=parent.state.scl)
        directory = BranchDirectory(parent_id, parent, self._config.volume(volume), lineage)
        bundle_end = Lsn(branch.point.bundle_end_lsn)
        try:
            pages_from = await asyncio.to_thread(directory.begin, bundle_end)
        except NoBundle:
            try:
                await self._copy_bundle(parent_id, parent, bundle_end, volume)
            except NoBundle, Unreachable:
                if not missed:
                    raise
                older = await asyncio.to_thread(parent.bundles.manifest, bundle_end)
                bundle_end = Lsn(older.end_lsn)
            pages_from = await asyncio.to_thread(directory.begin, bundle_end)
        if parent.metadata.pages:
            await self._pin_branch_point(parent_id, parent, pages_from, volume)
        self._volumes.add(volume, await asyncio.to_thread(directory.complete, pages_from))
        if parent.closed:
            if rest := self._volumes.discard(volume):
                await asyncio.to_thread(shutil.rmtree, rest)
            raise UnknownVolume(f"the copy of its parent {parent_id} was discarded meanwhile")
        self._on_made()
        _log.info(
            "branch created",
            volume=volume,
            parent=parent_id,
            point=format_lsn(lineage.last.start),
            pages_from=format_lsn(pages_from),
        )

    async def _copy_bundle(
        self, parent_id: VolumeId, parent: Segment, end: Lsn, branch: VolumeId
    ) -> None:
        """Fetch the bundle that a branch starts from, which this node has missed or expired."""
        peers = Peers(self._membership)
        try:
            copy = BundleCopy(peers, parent_id, parent.bundles, await peers.positions(parent_id))
            await copy.copy_missed(end, branch)
        finally:
            await peers.close()

    async def _pin_branch_point(
        self, parent_id: VolumeId, parent: Segment, lsn: Lsn, branch: VolumeId
    ) -> None:
        """Ask the page process to pin the parent's pages at `lsn`."""
        request = storage_pb2.KeepPointRequest(
            volume=volume_ref(parent_id, parent.state.promised), lsn=lsn, branch_id=branch
        )
        async with open_channel(self._config.address(self._config.pages_port)) as channel:
            pages: storage_pb2_grpc.StoragePagesAsyncStub = storage_pb2_grpc.StoragePagesStub(
                channel
            )
            with calling("the page process", "KeepPoint"):
                await pages.KeepPoint(request, timeout=_KEEP_POINT_S)


def check_holds_history(parent: Segment, lineage: Lineage) -> None:
    """Raise LogGap or LineageNotAdopted unless the parent's copy holds the WAL up to the point of
    the branch that has `lineage`.
    """
    point = lineage.last.start
    if parent.state.scl < point:
        raise LogGap(f"the WAL here ends before {format_lsn(point)}", scl=parent.state.scl)
    if parent.state.lineage.below(point).entries != lineage.entries[:-1]:
        raise LineageNotAdopted(
            "the WAL on this node has another lineage", promised_epoch=parent.state.promised
        )
