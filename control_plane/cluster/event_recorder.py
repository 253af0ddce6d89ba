"""Builds the events that are stored with each change."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from datetime import UTC, datetime

from boreal.types import Epoch, InstanceName, VolumeId, format_lsn
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.liveness import Silence
from control_plane.cluster.view import (
    AssignWriter,
    Cause,
    Outcome,
    RecoveryTarget,
    Replica,
    ReplicaKind,
    ReplicaStage,
    Switchover,
    VolumeSwitch,
    WriterAssignment,
)

WallClock = Callable[[], int]
"""A function that returns the Unix time in milliseconds, for display."""


_NO_INSTANCE = InstanceName("")


def unix_ms() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


class EventRecorder:
    """Creates events with their message and the current time."""

    def __init__(self, wall_ms: WallClock) -> None:
        self._wall_ms = wall_ms

    def now_ms(self) -> int:
        """Return the wall time in Unix milliseconds."""
        return self._wall_ms()

    # --- instances -------------------------------------------------------------------------------

    def added(self, name: InstanceName) -> Event:
        """Create the event for an instance that has reported for the first time."""
        return self._event(EventKind.INSTANCE_ADDED, name, f"{name} was added")

    def removed(self, name: InstanceName) -> Event:
        """Create the event for an instance that was removed on request."""
        return self._event(EventKind.INSTANCE_REMOVED, name, f"{name} was removed")

    def lost(self, name: InstanceName, silence: Silence) -> Event:
        """Create the event for an instance whose heartbeats have timed out."""
        return self._event(EventKind.INSTANCE_LOST, name, f"{name} is lost: {silence}")

    def back(self, name: InstanceName, *, started_over: bool) -> Event:
        """Create the event for a lost instance that reports again, or a reader that restarted."""
        how = "it restarted" if started_over else "it was only unreachable"
        return self._event(EventKind.INSTANCE_RESTARTED, name, f"{name} is back: {how}")

    def volume_created(self, volume: VolumeId, maker: InstanceName) -> Event:
        """Create the event for a volume that the instance `maker` has finished creating."""
        return self._event(EventKind.VOLUME_CREATED, maker, f"{maker} has made volume {volume}")

    # --- replica volumes and backups -------------------------------------------------------------

    def replica_started(self, source: str) -> Event:
        """Create the event for the start of a restore, a snapshot copy or a physical import."""
        return self._event(EventKind.RESTORE_STARTED, _NO_INSTANCE, f"from {source}")

    def replica_advanced(self, replica: Replica) -> Event:
        """Create the event for the stage that a replica volume has just reached."""
        kind, at = EventKind.PROMOTED, format_lsn(replica.end_lsn)
        message = f"volume {replica.volume} was promoted at {at}, in term {replica.term}"
        if replica.stage is ReplicaStage.FAILED:
            kind, message = EventKind.RESTORE_FAILED, replica.error
        elif replica.stage is ReplicaStage.FOLLOWING:
            kind = EventKind.RESTORE_COMPLETED
            message = f"volume {replica.volume} has the base backup, and follows the source's WAL"
        elif replica.kind is not ReplicaKind.IMPORT:
            kind, message = EventKind.RESTORE_COMPLETED, f"volume {replica.volume} ends at {at}"
        return self._event(kind, _NO_INSTANCE, message, started_ms=replica.started_ms)

    def backup(self, kind: EventKind, message: str) -> Event:
        """Create the event for a backup that fails, has resumed, or has a gap."""
        return self._event(kind, _NO_INSTANCE, message)

    def evicted(self, node: str, epoch: Epoch) -> Event:
        """Create the event for a storage node that the writer of `epoch` has evicted."""
        message = f"{node} is too far behind, so no WAL is kept for it; it will rebuild its copy"
        return self._event(EventKind.STORAGE_EVICTED, InstanceName(node), message, epoch=epoch)

    # --- volume switches -------------------------------------------------------------------------

    def backtrack_started(self, switch: VolumeSwitch) -> Event:
        """Create the event for the start of a backtrack."""
        return self._event(EventKind.BACKTRACK_STARTED, _NO_INSTANCE, f"to {_state(switch.wanted)}")

    def entered(self, switch: VolumeSwitch, last: WriterAssignment | None) -> Iterable[Event]:
        """Yield the events for a switch to a new volume. `last` is the old volume's last writer."""
        yield from self._cut_short(last, "the cluster went to another state")
        what = f"volume {switch.volume} begins as {switch.parent} was"
        yield self._event(EventKind.VOLUME_CREATED, _NO_INSTANCE, what)

    def backtrack_aborted(self, switch: VolumeSwitch, why: str) -> Event:
        """Create the event for an aborted backtrack."""
        return self._event(
            EventKind.BACKTRACK_FAILED,
            _NO_INSTANCE,
            f"given up: {why}",
            started_ms=switch.started_ms,
        )

    def moved(self, switch: VolumeSwitch, writer: WriterAssignment) -> Event:
        """Create the event for a completed backtrack, whose new volume has a writer that serves."""
        return self._event(
            EventKind.BACKTRACK_COMPLETED,
            writer.instance,
            f"{writer.instance} is the writer of volume {switch.volume}",
            started_ms=switch.started_ms,
            epoch=writer.epoch,
        )

    # --- writers ---------------------------------------------------------------------------------

    def switchover_begins(self, writer: InstanceName, planned: Switchover) -> Event:
        """Create the event for the start of a switchover."""
        message = f"planned: {writer} yields to {planned.target}"
        return self._event(EventKind.FAILOVER_STARTED, planned.target, message)

    def switchover_aborted(self, planned: Switchover, why: str) -> Event:
        """Create the event for an aborted switchover."""
        return self._event(
            EventKind.FAILOVER_FAILED,
            planned.target,
            f"given up: {why}",
            started_ms=planned.started_ms,
        )

    def assigned(
        self, decision: AssignWriter, last: WriterAssignment | None, planned: Switchover | None
    ) -> Iterable[Event]:
        """Yield the events for a new writer, which may fail one failover and start another."""
        yield from self._cut_short(last, decision.why)
        if decision.cause is Cause.FAILOVER and planned is None:
            yield self._event(
                EventKind.FAILOVER_STARTED,
                decision.instance,
                f"{decision.why}: {decision.instance} takes over under epoch {decision.epoch}",
                epoch=decision.epoch,
            )

    def _cut_short(self, last: WriterAssignment | None, why: str) -> Iterable[Event]:
        """Yield a FAILOVER_FAILED event if `last` was assigned by a failover and never served."""
        if last and last.outcome is Outcome.PENDING and last.cause is Cause.FAILOVER:
            yield self._event(
                EventKind.FAILOVER_FAILED,
                last.instance,
                f"{why}, before it served under epoch {last.epoch}",
                started_ms=last.started_ms,
                epoch=last.epoch,
            )

    def serves(self, writer: WriterAssignment) -> Iterable[Event]:
        """Yield the event for a writer that has begun to serve; none for a volume's first
        writer.
        """
        kind = {
            Cause.FAILOVER: EventKind.FAILOVER_COMPLETED,
            Cause.RESTART: EventKind.INSTANCE_RESTARTED,
        }.get(writer.cause)
        if kind is not None:
            yield self._event(
                kind,
                writer.instance,
                f"{writer.instance} is the writer under epoch {writer.epoch}",
                started_ms=writer.started_ms,
                epoch=writer.epoch,
            )

    def _event(
        self,
        kind: EventKind,
        instance: InstanceName,
        message: str,
        *,
        started_ms: int | None = None,
        epoch: Epoch | None = None,
    ) -> Event:
        now_ms = self._wall_ms()
        return Event(
            unix_ms=now_ms,
            kind=kind,
            instance=instance,
            message=message,
            # Wall time may have been set back meanwhile.
            took_ms=0 if started_ms is None else max(0, now_ms - started_ms),
            epoch=epoch,
        )


def _state(wanted: RecoveryTarget) -> str:
    if not wanted.unix_us:
        return f"the state of {format_lsn(wanted.lsn)}"
    return f"the state of {format_time(wanted.unix_us)}"


def format_time(unix_us: int) -> str:
    """Format a time for an event's message, in UTC with milliseconds."""
    return datetime.fromtimestamp(unix_us / 1e6, UTC).isoformat(sep=" ", timespec="milliseconds")


def still_lost(recorded: Iterable[Event]) -> set[InstanceName]:
    """The instances whose latest event says that they are lost."""
    lost: set[InstanceName] = set()
    for event in recorded:
        if event.kind is EventKind.INSTANCE_LOST:
            lost.add(event.instance)
        elif event.kind in {EventKind.INSTANCE_RESTARTED, EventKind.INSTANCE_REMOVED}:
            lost.discard(event.instance)
    return lost
