"""The record of the volumes for which this node may have counted in a quorum.

A node that lacks a volume has either missed its creation or lost its copy. Only in the first case
has it promised and acknowledged nothing, so that a new copy may count without a rejoin barrier.
The record tells the two apart. It is a directory with an empty file for each volume.
"""

from collections.abc import Iterable
from pathlib import Path

from boreal.system.files import sync_directory
from boreal.types import VolumeId
from storage_node.disk import raising_disk_full


class HeldVolumes:
    """The volumes of which this node, its former disk or its predecessor may have had a copy.

    Invariant: a volume is recorded durably before its copy counts. A rebuilt copy counts only once
    all volumes of its group are recorded, since the record may have been lost with it.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._names = {path.name for path in directory.glob("*")}

    def __contains__(self, volume: str) -> bool:
        return volume in self._names

    def add(self, volumes: Iterable[VolumeId]) -> None:
        """Record these volumes durably. Raises DiskFull."""
        if not (new := set(volumes) - self._names):
            return
        with raising_disk_full():
            if not self._names:
                self._directory.mkdir(exist_ok=True)
                sync_directory(self._directory.parent)
            for volume in new:
                (self._directory / volume).touch()
            sync_directory(self._directory)
        self._names |= new

    def forget(self, volume: VolumeId) -> None:
        """Remove a volume that was abandoned, or whose group this node has left."""
        self._names.discard(volume)
        (self._directory / volume).unlink(missing_ok=True)
