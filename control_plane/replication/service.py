"""Takes the replicators' heartbeats, and brings their reports into the catalog's entries."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final, NoReturn, Protocol

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import BackupState, RestoreState
from boreal.rpc.generated.control_pb2 import ReplicatorHeartbeatRequest, ReplicatorHeartbeatResponse
from boreal.rpc.generated.replicator_pb2 import BackupReport
from boreal.types import VolumeId
from control_plane.catalog.store import Catalog, Entry, now_ms
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.backup_record import BackupRecord
from control_plane.cluster.event_recorder import EventRecorder
from control_plane.cluster.liveness import Clock
from control_plane.cluster.membership import Stage
from control_plane.cluster.view import ReplicaKind, ReplicaStage
from control_plane.replication.backup_monitor import BackupMonitor
from control_plane.replication.replicators import NONE_REPORTS, Replicators
from control_plane.replication.tasks import TaskList
from control_plane.runtime import Runtime

ABSENT_S: Final = 5.0
"""How long replicators may be absent, as during a start, before that is shown as an error."""
TICK_S: Final = 1.0
_PROGRESS_S: Final = 10.0
"""The shortest interval between wake-ups of the catalog's watchers for a backup's mere progress."""
_MAX_ERROR: Final = 2000
RESEED_PAUSE_S: Final = 1.0
_MAX_RESEED_PAUSE_S: Final = 600.0
"""The longest pause before a secondary's failed seeding is retried on another volume. The pause
doubles each time.
"""

_log = logs.Log()


@dataclass(slots=True, kw_only=True)
class _Backup:
    monitor: BackupMonitor
    report: BackupReport = field(default_factory=BackupReport)
    """The replicator's last report on the backup. It is empty after a start of the control plane,
    so that all WAL is kept.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class _FailedSeeding:
    volume: str
    pause_s: float
    at: float


class RegionTasks(Protocol):
    """Handles the part of a replicator's heartbeat that is about links and global clusters."""

    @property
    def needs_replicator(self) -> bool:
        """Whether links or global clusters need a running replicator."""

    def reported(self, request: ReplicatorHeartbeatRequest) -> None:
        """Apply what the primary replicator's heartbeat reports about links and global clusters."""

    def tasks(self) -> ReplicatorHeartbeatResponse:
        """Return the fields of the heartbeat response that are about links and global clusters."""

    def needed_lsn(self) -> Mapping[str, int]:
        """Return the LSN from which each volume must keep WAL for its secondaries; 0 for all of
        it.
        """


class Replication:
    """Gives the replicators their backup and restore tasks, and applies their reports.

    It owns `Entry.backup`, `Entry.restore` and `Entry.archived`.
    """

    def __init__(
        self,
        catalog: Catalog,
        runtime: Runtime,
        changed: ChangeSignal,
        clock: Clock,
        replicators: Replicators,
        regions: RegionTasks,
    ) -> None:
        """Start following the catalog. `changed` must be signalled whenever any cluster changes."""
        self._catalog = catalog
        self._runtime = runtime
        self._changed = changed
        self._clock = clock
        self.replicators = replicators
        self._regions = regions
        self._failed_seedings: dict[Entry, _FailedSeeding] = {}
        self._tasks = TaskList(catalog)
        self._backups: dict[Entry, _Backup] = {}
        self._replicas: set[Entry] = set()
        self._backup_lsn: Mapping[str, int] | None = None
        self._followed = -1
        """The value of `changed.count` at the last `_follow_catalog`."""
        self._present_at = self._published_at = self._clock()
        self._unpublished = False
        self._last_problem = ""
        self._follow_catalog()

    # --- calls -----------------------------------------------------------------------------------

    async def heartbeat(
        self, request: ReplicatorHeartbeatRequest, wait_s: float
    ) -> ReplicatorHeartbeatResponse:
        """Take a heartbeat; answer once the tasks differ from the known ones, or after `wait_s`."""
        call = self.replicators.heard(request)
        self._follow_catalog()
        if self._is_primary(request.incarnation):
            with self._logged():
                self._follow_archive_url(request.archive_url)
            self._take_backup_reports(request)
            self._note_known_drops(request)
            self._regions.reported(request)
        for entry in list(self._replicas):
            with self._logged():
                self._follow_replica(entry, request)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    while wait_s and self._answer(request).version == request.known_version:
                        await self._changed.wait()
        except asyncio.CancelledError:
            self.replicators.cut(request.incarnation, call)
            raise
        return self._answer(request)

    def backup_lsn(self) -> Mapping[str, int]:
        """Return the LSN from which each volume must keep WAL for backups and secondaries."""
        if self._followed != self._changed.count:
            self._follow_catalog()
        if self._backup_lsn is None:
            self._backup_lsn = {
                volume: backup.report.needed_lsn.get(volume, 0)
                for entry, backup in self._backups.items()
                for volume in _unarchived(entry, backup.report)
            }
        if not (needed := self._regions.needed_lsn()):
            return self._backup_lsn
        both = {
            volume: min(lsn, self._backup_lsn.get(volume, lsn)) for volume, lsn in needed.items()
        }
        return {**self._backup_lsn, **both}

    async def run(self) -> NoReturn:
        """Start the replicator when it is needed, and record events. Runs until cancelled."""
        while True:
            self._follow_catalog()
            if not (self._backups or self._replicas or self._regions.needs_replicator):
                await self._changed.wait()
                self._present_at = self._clock()
                continue
            with self._logged():
                if not self.replicators.alive():
                    await self._runtime.ensure_replicator()
            with self._logged():
                self.tick()
            await asyncio.sleep(TICK_S)

    def tick(self) -> None:
        """Handle timeouts: show a missing replicator as an error, and save due backup records."""
        self._follow_catalog()
        now = self._clock()
        if self.replicators.alive():
            self._present_at = now
        elif now - self._present_at > stretched_s(ABSENT_S):
            for entry, backup in self._backups.items():
                backup.monitor.failed(NONE_REPORTS, now)
                self._show_backup(entry, backup.monitor.state)
            for entry in self._replicas:
                self._show_restore(entry, RestoreState(error=NONE_REPORTS))
        for entry, backup in list(self._backups.items()):
            with self._logged():
                _save_if_due(entry, backup.monitor, now)
        if self._unpublished and now - self._published_at >= _PROGRESS_S:
            self._publish()

    # --- tasks -----------------------------------------------------------------------------------

    def _is_primary(self, incarnation: str) -> bool:
        return self.replicators.alive()[:1] == [incarnation]

    def _answer(self, request: ReplicatorHeartbeatRequest) -> ReplicatorHeartbeatResponse:
        self._follow_catalog()
        primary = self._is_primary(request.incarnation)
        if primary:
            for entry in [each for each in self._replicas if self._lacks_seeder(each)]:
                with self._logged():
                    reason = entry.service.replica.assign(request.incarnation)
                    retried = entry in self._failed_seedings and entry.restore
                    error = reason or (retried.error if retried else "")
                    self._show_restore(entry, RestoreState(error=error))
                self._follow_catalog()
        return self._tasks_of(request, primary=primary)

    def _tasks_of(
        self, request: ReplicatorHeartbeatRequest, *, primary: bool
    ) -> ReplicatorHeartbeatResponse:
        regions = self._regions.tasks()
        if not primary:  # its reports would not count
            del regions.global_members[:]
        return self._tasks.answer(
            request.incarnation, request.known_version, regions, primary=primary
        )

    def _lacks_seeder(self, entry: Entry) -> bool:
        """Whether the entry's replica volume needs a replicator to start seeding it now.

        A lost one is replaced only when another replicator reports, because it may come back.
        """
        durable = entry.service.state.current
        replica, failed = durable.replica, self._failed_seedings.get(entry)
        if replica is None or replica.stage is not ReplicaStage.SEEDING:
            return False
        if entry.spec.pending or durable.membership.stage is Stage.JOINING:
            return False
        if failed is not None and failed.volume == replica.volume:
            return self._clock() - failed.at >= failed.pause_s
        return replica.volume is None or self.replicators.is_lost(replica.incarnation)

    def _follow_catalog(self) -> None:
        self._followed = self._changed.count
        for entry in [each for each in (*self._backups, *self._replicas) if each.dropped]:
            self._backups.pop(entry, None)
            self._replicas.discard(entry)
            self._failed_seedings.pop(entry, None)
            self._backup_lsn = None
        for entry in self._tasks.refresh():
            self._backup_lsn = None
            replica = entry.service.state.current.replica
            if replica and replica.active and not entry.spec.deleting:
                self._replicas.add(entry)
            else:
                self._replicas.discard(entry)
                self._failed_seedings.pop(entry, None)
            with self._logged():
                self._follow_backup(entry)

    # --- backups ---------------------------------------------------------------------------------

    def _follow_backup(self, entry: Entry) -> None:
        state = entry.service.state
        if entry.is_backed_up:
            if entry not in self._backups:
                monitor = BackupMonitor(
                    state.current.backup, self._clock(), snapshot=entry.spec.snapshot
                )
                self._backups[entry] = _Backup(monitor=monitor)
            backup = self._backups[entry]
            self._show_backup(entry, backup.monitor.state)
            entry.service.keep_unarchived(_unarchived(entry, backup.report))
            return
        self._backups.pop(entry, None)
        self._show_backup(entry, BackupState() if entry.spec.backup_retention_days else None)
        entry.service.keep_unarchived(frozenset())
        forgotten = BackupRecord(gap_until_us=state.current.backup.gap_until_us)
        if state.current.backup != forgotten:
            state.save_backup(forgotten)

    def _follow_archive_url(self, url: str) -> None:
        """Store a changed archive URL, after forgetting the former archive's restore windows."""
        first = self._catalog.first.state
        if url == first.current.archive_url:
            return
        for entry, backup in self._backups.items():
            state = entry.service.state
            if state.current.backup.windows:
                state.save_backup(replace(state.current.backup, windows=(), size_bytes=0))
            backup.monitor.state = BackupState(error=backup.monitor.state.error)
            backup.report, self._backup_lsn = BackupReport(), None
            self._show_backup(entry, backup.monitor.state)
        first.save_archive_url(url)
        self._publish()

    def _note_known_drops(self, request: ReplicatorHeartbeatRequest) -> None:
        """Mark deleted snapshots as `archived` once the replicator has received the tasks that tell
        it of their deletion.
        """
        dropping = [each for each in self._backups if each.spec.snapshot and each.spec.deleting]
        if dropping:
            present = self._tasks_of(request, primary=True)
            for entry in dropping:
                entry.archived |= present.version == request.known_version

    def _take_backup_reports(self, request: ReplicatorHeartbeatRequest) -> None:
        now, reports = self._clock(), {each.uid: each for each in request.backups}
        for entry, backup in self._backups.items():
            report = reports.get(entry.spec.uid)
            if report is None or (report == backup.report and not backup.monitor.state.error):
                continue
            # A copy: the report would keep the whole request in memory.
            backup.report, self._backup_lsn = BackupReport(), None
            backup.report.CopyFrom(report)
            backup.monitor.reported(backup.report.state, now)
            self._show_backup(entry, backup.monitor.state)
            if not entry.spec.snapshot:
                volume = entry.service.state.current.volume
                entry.archived = entry.ended and volume in report.finished_volumes
            with self._logged():
                entry.service.keep_unarchived(_unarchived(entry, report))

    def _show_backup(self, entry: Entry, state: BackupState | None) -> None:
        before, entry.backup = entry.backup, state
        if _outline(before) != _outline(state):
            self._publish()
        elif before != state:
            self._unpublished = True

    def _publish(self) -> None:
        """Wake the catalog's watchers, but no cluster's reconciler."""
        self._published_at, self._unpublished = self._clock(), False
        self._changed.notify()

    # --- replica volumes -------------------------------------------------------------------------

    def _follow_replica(self, entry: Entry, request: ReplicatorHeartbeatRequest) -> None:
        replica = entry.service.state.current.replica
        if replica is None:
            return
        if replica.stage is ReplicaStage.SEEDING:
            responsible = replica.incarnation == request.incarnation
        else:
            responsible = self._is_primary(request.incarnation)
        report = next((r for r in request.replicas if r.volume_id == replica.volume), None)
        if report is None or not responsible:
            return
        why = report.state.error[:_MAX_ERROR] or "no reason was given"
        if not report.state.failed:
            self._show_restore(entry, report.state)
        elif replica.kind is ReplicaKind.SECONDARY:
            self._note_failed_seeding(entry, report.volume_id)
            self._show_restore(entry, RestoreState(error=why))
        else:
            entry.service.replica.fail(why)

    def _note_failed_seeding(self, entry: Entry, volume: str) -> None:
        before = self._failed_seedings.get(entry)
        if before is None or before.volume != volume:
            pause_s = min(2 * before.pause_s, _MAX_RESEED_PAUSE_S) if before else RESEED_PAUSE_S
            failed = _FailedSeeding(volume=volume, pause_s=pause_s, at=self._clock())
            self._failed_seedings[entry] = failed

    def _show_restore(self, entry: Entry, state: RestoreState) -> None:
        if state != entry.restore:
            entry.restore = state
            self._publish()

    @contextmanager
    def _logged(self) -> Iterator[None]:
        """Log and suppress an error, so that one cluster's full disk does not stop the others.

        The next tick or report tries again.
        """
        try:
            yield
        except Exception as error:  # noqa: BLE001 - a backup must not end the control plane
            why = str(error) if isinstance(error, BorealError) else repr(error)
            if why != self._last_problem:
                _log.error("cannot follow the replicator", why=why)
            self._last_problem = why


def _unarchived(entry: Entry, report: BackupReport) -> frozenset[VolumeId]:
    return entry.service.state.current.complete_volumes.difference(report.finished_volumes)


def _outline(state: BackupState | None) -> tuple[str, int] | None:
    """Return the part of a backup's state whose changes watchers must see at once."""
    return None if state is None else (state.error, len(state.windows))


def _save_if_due(entry: Entry, monitor: BackupMonitor, now: float) -> None:
    state = entry.service.state
    if due := monitor.due(state.current.backup, now):
        record, events = due
        recorder = EventRecorder(now_ms)
        state.save_backup(record, *(recorder.backup(k, text[:_MAX_ERROR]) for k, text in events))
        monitor.saved(events, now)
        for kind, text in events:
            _log.warning(kind.value, cluster=entry.spec.name, why=text)
