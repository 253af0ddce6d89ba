"""The volume copies (segments) that a storage node holds."""

from __future__ import annotations

import math
import shutil
import time
import uuid
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from boreal.errors import (
    BorealError,
    CorruptData,
    DiskFull,
    Failed,
    Refused,
    UnknownVolume,
    VolumeMismatch,
)
from boreal.model.disk_space import Space
from boreal.observability import logs
from boreal.quorum import Lineage, SegmentState
from boreal.rpc.generated import control_pb2
from boreal.system.files import sync_directory
from boreal.types import Epoch, Lsn, VolumeId
from storage_node.config import StorageConfig
from storage_node.disk import is_damage, raising_disk_full
from storage_node.log.held_volumes import HeldVolumes
from storage_node.log.retention import BacktrackWindow
from storage_node.log.segment import Segment
from storage_node.log.state_file import VolumeMetadata

_WITH = {True: "with its pages", False: "without pages"}

_IDLE_AFTER_S = 60.0
_FIRST_RETRY_S, _LAST_RETRY_S = 0.5, 60.0

_log = logs.Log()


class Volumes:
    """All volume copies (segments) on this node, which are opened at startup.

    A volume that does not open is listed in `broken` and refused with that error; the others are
    served. If the disk caused the error, `reopen_due` tries again.
    """

    def __init__(self, config: StorageConfig) -> None:
        self._config = config
        self._segments: dict[str, Segment] = {}
        self._active: set[VolumeId] = set()
        self.broken: dict[str, BorealError] = {}
        self._retries: dict[VolumeId, tuple[float, float]] = {}
        """The broken volumes that may open later, each with its next attempt and its last pause."""
        self.absent: dict[str, str] = {}
        """The lost volumes, each with the reason why it is not rebuilt yet."""
        self.coming: set[VolumeId] = set()
        """Branches that are being created; they do not count as lost."""
        self.changes = 0
        """A counter of changes to the volumes, each of which makes the next heartbeat report
        all.
        """
        self.on_drop: Callable[[VolumeId], None] = lambda _: None
        """A callback that is called before a volume is removed; it must not block."""
        self._backup_lsn: Mapping[str, int] | None = None
        """The LSN from which each volume's WAL is retained for backups. It is None until the
        control plane has answered, as any volume may have a backup.
        """
        self._backtrack_window_s: Mapping[str, int] | None = None
        """Each volume's backtrack window, in seconds; None until the control plane has answered."""
        self._branch_lsns: Mapping[str, Collection[int]] = {}
        """The ends of the bundles that missed branches start from, by their parent volume."""
        self.held = HeldVolumes(config.held_dir)
        config.volumes_dir.mkdir(parents=True, exist_ok=True)
        self.disk_full = self.space.is_full()
        """Whether the disk counts as full, because only its reserved headroom is free. Read
        only.
        """
        for path in sorted(config.volumes_dir.iterdir()):
            if path.name.startswith("."):
                shutil.rmtree(path)  # a creation or removal that a crash interrupted
            else:
                self._open(VolumeId(path.name))

    def add(self, volume: VolumeId, segment: Segment) -> Segment:
        """Begin to serve `segment` as this node's copy of `volume`, with the node's retention
        settings. Raises DiskFull; the copy is then opened again once there is space.
        """
        try:
            self.held.add((volume,))
        except DiskFull as error:
            segment.close()
            self.broken[volume] = error
            self._retry_later(volume)
            raise
        segment.bundles.branch_lsns = self._branch_lsns.get(volume, ())
        segment.bundles.history_bytes = self._config.history_bytes
        segment.bundles.history_s = self._config.history_s
        segment.bundles.backup_bytes = self._config.backup_retention_bytes
        segment.bundles.backup_lsn = self._retained_from(volume)
        segment.bundles.window = self.window_of(volume, segment)
        segment.shared.disk_full = self.disk_full
        self._segments[volume] = segment
        self._active.add(volume)
        self.absent.pop(volume, None)
        self._forget_failure(volume)
        self.note_change()
        return segment

    @property
    def space(self) -> Space:
        """The current free and total space of the disk that holds the volumes."""
        return Space.of(self._config.volumes_dir)

    def set_disk_full(self, *, full: bool) -> None:
        """Record whether the disk is full, for the writers and the page process to see.

        Volumes that the disk kept from opening are opened again.
        """
        self.disk_full = full
        for _, segment in self:
            segment.detach_thread()  # its acknowledgements would not say so
            segment.shared.disk_full = full
        for volume in list(self._retries):
            self._open(volume)

    def reopen_due(self) -> None:
        """Try again to open the volumes that the disk kept from opening, at growing intervals."""
        for volume, (due, _) in list(self._retries.items()):
            if due <= time.monotonic():
                self._open(volume)

    def _retry_later(self, volume: VolumeId) -> None:
        _, pause_s = self._retries.get(volume, (0, 0))
        pause_s = min(max(2 * pause_s, _FIRST_RETRY_S), _LAST_RETRY_S)
        self._retries[volume] = time.monotonic() + pause_s, pause_s

    def note_change(self) -> None:
        """Have the next heartbeat report every volume."""
        self.changes += 1

    def retain_for_backtracks(self, window_s: Mapping[str, int]) -> None:
        """Set the backtrack windows of all volumes."""
        if window_s != self._backtrack_window_s:
            self._backtrack_window_s = window_s
            for volume, segment in self:
                segment.bundles.window = self.window_of(volume, segment)

    def retain_for_backups(self, backup_lsn: Mapping[str, int]) -> None:
        """Set the WAL retention of all volumes (StorageHeartbeatResponse.backup_lsn)."""
        if backup_lsn != self._backup_lsn:
            self._backup_lsn = backup_lsn
            for volume, segment in self:
                segment.bundles.backup_lsn = self._retained_from(volume)

    def retain_for_branches(self, missed: Iterable[control_pb2.Branch]) -> None:
        """Keep the states from which this node can still make the branches that it has missed."""
        branch_lsns: dict[str, list[int]] = {}
        for branch in missed:
            if branch.volume_id not in self.held:
                branch_lsns.setdefault(branch.parent_id, []).append(branch.point.bundle_end_lsn)
        if branch_lsns != self._branch_lsns:
            self._branch_lsns = branch_lsns
            for volume, segment in self:
                segment.bundles.branch_lsns = branch_lsns.get(volume, ())

    def window_of(self, volume: VolumeId, segment: Segment) -> BacktrackWindow:
        """A volume's backtrack window, limited by the disk space available now. Raises OSError."""
        windows, state = self._backtrack_window_s, segment.state
        if not (seconds := math.inf if windows is None else windows.get(volume)):
            return BacktrackWindow()
        room_bytes = state.scl - state.start + self.space.room_for_history_bytes
        return BacktrackWindow(seconds, min(self._config.backtrack_limit_bytes, room_bytes))

    def _retained_from(self, volume: VolumeId) -> Lsn | None:
        lsn = 0 if self._backup_lsn is None else self._backup_lsn.get(volume)
        return None if lsn is None else Lsn(lsn)

    def _open(self, volume: VolumeId) -> None:
        try:
            with raising_disk_full():
                segment = Segment(self._config.volume(volume))
            if segment.metadata.pages is not self._config.keeps_pages:
                segment.close()
                raise VolumeMismatch(
                    f"this node holds volume {volume} {_WITH[segment.metadata.pages]}, but was "
                    f"started to hold it {_WITH[self._config.keeps_pages]} (--log-only)"
                )
            self.add(volume, segment)
        except (BorealError, OSError, ValueError, KeyError) as error:
            _log.error("a volume cannot be opened", volume=volume, exc_info=error)
            # The scrubber discards a copy for CorruptData: a lack of descriptors is not that.
            kind = Failed if isinstance(error, OSError) and not is_damage(error) else CorruptData
            self.broken[volume] = (
                error
                if isinstance(error, BorealError)
                else kind(f"volume {volume} cannot be opened: {error}")
            )
            if isinstance(error, OSError | DiskFull) and not isinstance(error, FileNotFoundError):
                self._retry_later(volume)
            else:
                self._retries.pop(volume, None)

    def _forget_failure(self, volume: VolumeId) -> None:
        self.broken.pop(volume, None)
        self._retries.pop(volume, None)

    def __iter__(self) -> Iterator[tuple[VolumeId, Segment]]:
        """Iterate over a snapshot of the served volumes and their segments."""
        return iter([(VolumeId(volume), segment) for volume, segment in self._segments.items()])

    def due_for_tick(self, tick: int) -> Iterator[tuple[VolumeId, Segment]]:
        """The segments that a periodic task must visit on this tick.

        Idle volumes are included only every eighth tick, and less often if there are many, so that
        fifty idle clones cost no more than one. Idleness is rechecked every eighth tick.
        """
        present = self._segments
        if tick % 8 == 0:
            self._active = {volume for volume, segment in self if not _is_idle(segment)}
            if tick // 8 % max(len(present) // 8, 1) == 0:
                return iter(self)
        return iter([(each, present[each]) for each in self._active if each in present])

    @property
    def appends(self) -> int:
        """The number of non-empty appends to all volumes so far."""
        return sum(segment.appends for segment in self._segments.values())

    @property
    def names(self) -> frozenset[str]:
        """The ids of all served, broken and lost volumes."""
        return frozenset((*self._segments, *self.broken, *self.absent))

    def healthy(self, abandoned: Collection[VolumeId] = ()) -> bool:
        """Whether every copy on this node that is still used is healthy."""
        failing = {volume for volume, segment in self if not segment.healthy}
        return failing.union(self.broken).issubset(abandoned)

    def get(self, volume: VolumeId) -> Segment | None:
        """Return the local copy of a volume, even one being rebuilt; None if it is missing or
        broken.
        """
        return self._segments.get(volume)

    def find(self, volume: str) -> Segment:
        """Return this node's copy of a volume, to serve a request.

        Raises UnknownVolume if it is missing or being rebuilt, or the error for which it is broken.
        """
        segment = self._segments.get(volume)
        if segment is None:
            raise self.broken.get(volume) or UnknownVolume(
                f"this storage node holds nothing of volume {volume[:80]!r}"
            )
        if segment.joining:
            raise UnknownVolume(f"this storage node is still rebuilding its copy of {volume}")
        return segment

    def lost(self, wanted: Iterable[VolumeId]) -> list[VolumeId]:
        """The volumes among `wanted` of which this node has no copy, not even a broken one."""
        present = self._segments.keys() | self.broken.keys() | self.coming
        return [volume for volume in wanted if volume not in present]

    def begin_rebuild(
        self, volume: VolumeId, metadata: VolumeMetadata, state: SegmentState
    ) -> Segment:
        """Create and serve the empty copy of a volume that is to be rebuilt from the peers."""
        layout = self._config.volume(volume)
        metadata = replace(metadata, pages=self._config.keeps_pages)
        return self.add(volume, Segment.create_joining(layout, metadata, state))

    def create(
        self,
        volume: VolumeId,
        epoch: Epoch,
        metadata: VolumeMetadata,
        lineage: Lineage | None = None,
    ) -> Segment:
        """Create this node's copy of a volume, unless it exists.

        Raises VolumeMismatch if an existing copy's metadata differs.
        """
        layout = self._config.volume(volume)
        metadata = replace(metadata, pages=self._config.keeps_pages)
        if volume in self.broken:
            raise self.broken[volume]
        segment = self._segments.get(volume)
        if segment is None:
            segment = self.add(volume, Segment.create(layout, epoch, metadata, lineage))
        elif segment.joining:
            raise UnknownVolume(f"this storage node is still rebuilding its copy of {volume}")
        elif segment.metadata != metadata:
            raise VolumeMismatch(
                f"volume {volume} exists here as {segment.metadata}, not {metadata}; drop it first"
            )
        segment.check_epoch(epoch)
        return segment

    def drop(self, volume: VolumeId, epoch: Epoch) -> Path | None:
        """Remove a volume, and return the directory for the caller to delete, if there is one."""
        layout = self._config.volume(volume)
        segment = self._segments.get(volume)
        if branches := self.branches_of(volume):
            raise Refused(f"{', '.join(sorted(branches))} begins with pages of volume {volume}")
        if segment is not None:
            segment.check_epoch(epoch)
        elif volume not in self.broken:
            return None
        gone = layout.root.with_name(f".dropped-{volume}-{uuid.uuid4().hex[:8]}")
        layout.root.rename(gone)
        self.on_drop(volume)
        self.note_change()
        self._forget_failure(volume)
        if segment is not None:
            del self._segments[volume]
            segment.close(dropped=True)
        sync_directory(gone.parent)
        return gone

    def branches_of(self, volume: VolumeId) -> list[VolumeId]:
        """The local branches that read pages of `volume`."""
        return [
            name
            for name, each in self
            if each.metadata.base and each.metadata.base.volume == volume
        ]

    def with_dependents(self, volume: VolumeId) -> list[VolumeId]:
        """All local volumes that depend on `volume`, then itself: the order for dropping them."""
        found = [each for name in self.branches_of(volume) for each in self.with_dependents(name)]
        return [*found, volume]

    def discard(self, volume: VolumeId) -> Path | None:
        """Remove a volume without checking an epoch; return the directory for the caller to
        delete.
        """
        segment = self._segments.get(volume)
        return self.drop(volume, segment.state.promised if segment else Epoch(0))

    def close(self) -> None:
        """Close every segment."""
        for segment in self._segments.values():
            segment.close()
        self._segments.clear()


def _is_idle(segment: Segment) -> bool:
    """Whether the segment is caught up and has had no writer for a while."""
    silent = segment.writer_silent_s > _IDLE_AFTER_S
    return silent and not segment.behind and not segment.joining
