"""The event log of a cluster: the last thousand events, in the control plane's store."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum

from boreal.types import Epoch, InstanceName

KEPT_EVENTS = 1000

SCHEMA = """
CREATE TABLE event (
    id INTEGER PRIMARY KEY AUTOINCREMENT,  -- never given twice, though old ones are deleted
    unix_ms INTEGER NOT NULL,
    kind TEXT NOT NULL,
    instance TEXT NOT NULL,
    message TEXT NOT NULL,
    took_ms INTEGER NOT NULL,
    epoch INTEGER
) STRICT;
"""


class EventKind(Enum):
    """The kinds of events. They match Event.Kind of control.proto."""

    FAILOVER_STARTED = "failover started"
    FAILOVER_COMPLETED = "failover completed"
    FAILOVER_FAILED = "failover failed"
    INSTANCE_ADDED = "instance added"
    INSTANCE_REMOVED = "instance removed"
    INSTANCE_LOST = "instance lost"
    INSTANCE_RESTARTED = "instance restarted"
    VOLUME_CREATED = "volume created"
    BACKTRACK_STARTED = "backtrack started"
    BACKTRACK_COMPLETED = "backtrack completed"
    BACKTRACK_FAILED = "backtrack failed"
    BACKUP_FAILING = "backup failing"
    BACKUP_RESUMED = "backup resumed"
    BACKUP_GAP = "backup gap"
    RESTORE_STARTED = "restore started"
    RESTORE_COMPLETED = "restore completed"
    RESTORE_FAILED = "restore failed"
    PROMOTED = "promoted"
    GLOBAL_JOINED = "global joined"
    GLOBAL_DETACHED = "global detached"
    GLOBAL_SWITCHOVER_STARTED = "global switchover started"
    GLOBAL_SWITCHOVER_COMPLETED = "global switchover completed"
    GLOBAL_SWITCHOVER_FAILED = "global switchover failed"
    GLOBAL_FAILOVER_STARTED = "global failover started"
    GLOBAL_FAILOVER_COMPLETED = "global failover completed"
    GLOBAL_PRIMARY_CHANGED = "global primary changed"
    GLOBAL_FOLLOWING = "global following"
    GLOBAL_TAIL_SAVED = "global tail saved"
    GLOBAL_RESEEDING = "global reseeding"
    UPGRADE_STARTED = "upgrade started"
    UPGRADE_COMPLETED = "upgrade completed"
    UPGRADE_FAILED = "upgrade failed"
    STORAGE_REPAIRED = "storage repaired"
    STORAGE_DAMAGED = "storage damaged"
    STORAGE_EVICTED = "storage evicted"
    STORAGE_REPLACEMENT_STARTED = "storage replacement started"
    STORAGE_REPLACEMENT_COMPLETED = "storage replacement completed"
    BACKTRACK_WINDOW_SHORTENED = "backtrack window shortened"
    STORAGE_FULL = "storage full"
    STORAGE_AVAILABLE = "storage available"
    STORAGE_NODE_LOST = "storage node lost"
    STORAGE_NODE_BACK = "storage node back"
    WRITE_QUORUM_LOST = "write quorum lost"
    WRITE_QUORUM_BACK = "write quorum back"
    BLUE_GREEN_AVAILABLE = "blue green available"
    BLUE_GREEN_INVALID = "blue green invalid"
    BLUE_GREEN_SWITCHOVER_STARTED = "blue green switchover started"
    BLUE_GREEN_SWITCHOVER_COMPLETED = "blue green switchover completed"
    BLUE_GREEN_SWITCHOVER_FAILED = "blue green switchover failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """One entry of the event log."""

    id: int = 0
    """The event's sequence number in the log; 0 until it is stored."""
    unix_ms: int
    kind: EventKind
    instance: InstanceName
    """The instance or storage node concerned; for a failover, the new writer."""
    message: str
    took_ms: int = 0
    """The duration of the operation that this event ends."""
    epoch: Epoch | None = None


def append(db: sqlite3.Connection, events: Iterable[Event]) -> None:
    """Add events and drop the oldest ones beyond the bound, within the caller's transaction."""
    db.executemany(
        "INSERT INTO event (unix_ms, kind, instance, message, took_ms, epoch) "
        "VALUES (?, ?, ?, ?, ?, ?)",
        [
            (each.unix_ms, each.kind.value, each.instance, each.message, each.took_ms, each.epoch)
            for each in events
        ],
    )
    db.execute("DELETE FROM event WHERE id <= ?", (last_id(db) - KEPT_EVENTS,))


def last_id(db: sqlite3.Connection) -> int:
    """The newest event's id; 0 if there is none."""
    (newest,) = db.execute("SELECT coalesce(max(id), 0) FROM event").fetchone()
    return int(newest)


def after(db: sqlite3.Connection, event_id: int) -> list[Event]:
    """The events with a higher id, oldest first."""
    return _select(db, "id > ?", event_id)


def about(db: sqlite3.Connection, kind: EventKind, instance: InstanceName) -> list[Event]:
    """The events of one kind about one instance or storage node, oldest first."""
    return _select(db, "kind = ? AND instance = ?", kind.value, instance)


def _select(db: sqlite3.Connection, condition: str, *values: int | str) -> list[Event]:
    rows = db.execute(
        "SELECT id, unix_ms, kind, instance, message, took_ms, epoch FROM event "  # noqa: S608
        f"WHERE {condition} ORDER BY id",
        values,
    )
    return [
        Event(
            id=number,
            unix_ms=unix_ms,
            kind=EventKind(kind),
            instance=InstanceName(instance),
            message=message,
            took_ms=took_ms,
            epoch=None if epoch is None else Epoch(epoch),
        )
        for number, unix_ms, kind, instance, message, took_ms, epoch in rows
    ]
