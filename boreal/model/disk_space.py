"""When a disk counts as full, and what that means for a cluster's writes.

compute_node/engines/shim/disk_space.h has the same headroom.
"""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from boreal.names import FIRST

RESERVE_FILE: Final = "reserve"
"""The file in a storage node's directory that reserves space, to be freed when the disk has no
other.
"""
REMEDY: Final = "Free space on the disk, enlarge it, or drop a snapshot or a clone"

_MAX_HEADROOM_BYTES: Final = 512 << 20
_MAX_RESERVE_BYTES: Final = 32 << 20
_MAX_FREE_OF_HISTORY_BYTES: Final = 8 << 30
_MIN_CACHE_BYTES: Final = 256 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Space:
    """One measurement of a file system, with the thresholds that follow from its size."""

    total_bytes: int
    free_bytes: int

    @classmethod
    def of(cls, path: Path) -> Self:
        """Measure the file system that has `path`. Raises OSError."""
        usage = shutil.disk_usage(path)
        return cls(total_bytes=usage.total, free_bytes=usage.free)

    @property
    def headroom_bytes(self) -> int:
        """The disk space that clients' writes must leave free, for WAL in flight, restarts and the
        work of freeing space.
        """
        return min(_MAX_HEADROOM_BYTES, self.total_bytes // 5)

    @property
    def reserve_bytes(self) -> int:
        """The size of the file with which a storage node reserves disk space, to be freed when the
        disk is full. Six of them are less than `headroom_bytes`.
        """
        return min(_MAX_RESERVE_BYTES, self.headroom_bytes // 8)

    @property
    def room_for_history_bytes(self) -> int:
        """The disk space that backtrack windows may still take; if negative, what they must give
        up.

        The rest is for garbage collection, which takes space before it frees any.
        """
        return self.free_bytes - min(_MAX_FREE_OF_HISTORY_BYTES, self.total_bytes // 2)

    @property
    def is_ample(self) -> bool:
        """Whether so much space is free that files may be allocated before they are needed."""
        return self.free_bytes >= 2 * self.headroom_bytes

    def is_full(self, *, was_full: bool = False) -> bool:
        """Whether the disk counts as full, because only the headroom is left.

        If it `was_full`, half as much again must be free, or each checkpoint would end that state
        for a moment.
        """
        margin_bytes = self.headroom_bytes // 2 if was_full else 0
        return self.free_bytes < self.headroom_bytes + margin_bytes

    @property
    def is_exhausted(self) -> bool:
        """Whether even the headroom is nearly used up: less is free than one reserve file takes."""
        return self.free_bytes < self.reserve_bytes

    @property
    def takes_wal(self) -> bool:
        """Whether enough space is free to store WAL. The last bytes keep the processes on this disk
        running.
        """
        return self.free_bytes >= self.reserve_bytes // 2


def default_cache_bytes(data_dir: Path) -> int:
    """The default size limit of an instance's page cache. `data_dir` need not exist yet."""
    existing = next(path for path in (data_dir, *data_dir.absolute().parents) if path.exists())
    return max(Space.of(existing).total_bytes // 10, _MIN_CACHE_BYTES)


def refuses_writes(*, full: int, others: int) -> bool:
    """Whether the cluster must refuse writes, because a write quorum would need a member with a
    full disk.

    `full` counts those members, and `others` the reachable rest.
    """
    if not full:
        return False
    from boreal.quorum import SIX_WAY  # `boreal status` would be slower to start

    return others < SIX_WAY.write


def release_reserves(fleet: Path) -> None:
    """Delete the reserve files of a fleet on this machine, if a start needs their space."""
    reserves = list(fleet.glob(f"sn-*/{RESERVE_FILE}"))
    for reserve in [each for each in reserves if Space.of(each.parent).is_exhausted]:
        reserve.unlink(missing_ok=True)


def remedy_for(cluster: str) -> str:
    """What a user can do when the writes of `cluster` are refused; empty names the first one."""
    return (
        f"{REMEDY}. Or drop tables, and then give up the history that still has their data with "
        f"`boreal history --discard --cluster {cluster or FIRST}`"
    )
