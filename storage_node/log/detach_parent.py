"""Frees the room of volumes that are only kept because another one here begins with them.

A volume that was given up stays for as long as branches rest on it. Once there is one left, that
one takes over the pages it still reads there, if this makes room: the copy is as large as the
database. Each node does so for itself (`storage_node.log.branching` deletes what nobody rests on).
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import VolumeId
from storage_node.config import StorageConfig
from storage_node.log.heartbeat import Membership
from storage_node.log.volumes import Volumes

POLL_S: Final = 10.0
_STAT_BLOCK_BYTES: Final = 512

_log = logs.Log()


class ParentDetacher:
    """Has the page process copy for one branch after the other."""

    def __init__(
        self,
        config: StorageConfig,
        volumes: Volumes,
        membership: Membership,
        poll_s: float = POLL_S,
    ) -> None:
        self._config = config
        self._volumes = volumes
        self._membership = membership
        self._poll_s = poll_s
        self._declined: dict[VolumeId, tuple[VolumeId, ...]] = {}
        """What rested beneath each branch when it was not worth it."""

    async def run(self) -> NoReturn:
        """Work until cancelled. What fails is tried again."""
        while True:
            for branch, ancestors in detachable_branches(
                self._volumes, self._membership.abandoned
            ).items():
                if self._declined.get(branch) == ancestors:
                    continue
                try:
                    await self._attempt(branch, ancestors)
                except (BorealError, OSError) as error:
                    _log.warning("a volume is kept for one branch", branch=branch, why=str(error))
            await asyncio.sleep(self._poll_s)

    async def _attempt(self, branch: VolumeId, ancestors: tuple[VolumeId, ...]) -> None:
        segment = self._volumes.find(branch)
        roots = [self._config.volume(volume).root for volume in ancestors]
        held_bytes = await asyncio.to_thread(lambda: sum(map(_own_bytes, roots)))
        request = storage_pb2.TakeOverPagesRequest(
            volume=volume_ref(branch, segment.state.promised), held_bytes=held_bytes
        )
        async with open_channel(self._config.address(self._config.pages_port)) as channel:
            pages: storage_pb2_grpc.StoragePagesAsyncStub = storage_pb2_grpc.StoragePagesStub(
                channel
            )
            with calling("the page process", "TakeOverPages"):
                answer = await pages.TakeOverPages(request)
        if not answer.taken:
            self._declined[branch] = ancestors
            _log.info("a branch rests on what was given up", branch=branch, held_bytes=held_bytes)
        elif not segment.closed:
            segment.detach_parent()
            self._membership.changed.set()  # there is something to delete
            _log.info("a branch has its own pages now", branch=branch, makes_room=held_bytes)


def detachable_branches(
    volumes: Volumes, abandoned: Collection[VolumeId]
) -> dict[VolumeId, tuple[VolumeId, ...]]:
    """The branches for whose sake alone volumes are kept that were given up, and which are."""
    segments = dict(volumes)
    found = {}
    for branch in segments.keys() - set(abandoned):
        ancestors: list[VolumeId] = []
        at = segments.get(branch)
        while (
            at is not None
            and not at.joining
            and at.metadata.base is not None
            and at.metadata.base.volume in abandoned
            and len(volumes.branches_of(at.metadata.base.volume)) == 1
        ):
            ancestors.append(at.metadata.base.volume)
            at = segments.get(ancestors[-1])
        if ancestors:
            found[branch] = tuple(ancestors)
    return found


def _own_bytes(directory: Path) -> int:
    """What a directory takes up on the disk; of a file that others have too, its share."""
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):  # the volume's own work goes on
                found = Path(folder, name).stat()
                total += found.st_blocks * _STAT_BLOCK_BYTES // found.st_nlink
    return total
