"""The transitions of a cluster's durable state."""

from __future__ import annotations

import sqlite3
from collections.abc import Container
from dataclasses import replace

from boreal.errors import Internal, Refused
from boreal.model.cluster_id import rewound
from boreal.types import Epoch, InstanceName, Lsn, VolumeId
from control_plane.cluster import (
    branches,
    events,
    membership,
    membership_change,
    replica,
)
from control_plane.cluster.durable_state import InstanceMember
from control_plane.cluster.events import Event
from control_plane.cluster.membership import Membership
from control_plane.cluster.store import Store, write_spec
from control_plane.cluster.view import (
    Cause,
    Creation,
    Outcome,
    Point,
    Replica,
    ReplicaStage,
    Switchover,
    SwitchStage,
    VolumeSwitch,
    WriterAssignment,
)
from control_plane.fleet import tables as fleet_tables
from control_plane.fleet.model import GroupId

FAILURES_KEPT = 16
"""How many failed writer assignments are stored for each instance. One that never serves may be
assigned every few seconds, for days.
"""


class ControlState(Store):
    """A cluster's store, with one transaction for each change of its instances, volumes or writers.

    Invariants: epochs of a volume are allocated in strictly growing order; at most the last
    assignment is pending; a switchover starts from the last assignment, which has served.
    """

    def register_instance(self, member: InstanceMember, *recorded: Event) -> None:
        """Add an instance, or update its addresses."""
        with self._transaction() as db:
            db.execute(
                "INSERT OR REPLACE INTO instance VALUES (?, ?, ?)",
                (member.name, member.address, member.postgres_port),
            )
            events.append(db, recorded)

    def remove_instance(self, name: InstanceName, *recorded: Event) -> None:
        """Forget a compute node. Whatever epochs it had stay on record."""
        with self._transaction() as db:
            db.execute("DELETE FROM instance WHERE name = ?", (name,))
            events.append(db, recorded)

    def begin_creation(self, creation: Creation, group: GroupId | None = None) -> None:
        """Register a new volume in `group` as being created, and abandon any unfinished one.

        If the cluster has a volume, only its writer can create the next.
        """
        writer = self._current.writer
        if self._current.volume and not (writer and writer.incarnation == creation.incarnation):
            raise Internal(f"the cluster has a volume: {self._current.volume}")
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE status = 'creating'")
            db.execute(
                "INSERT INTO volume (id, status, instance, incarnation) "
                "VALUES (?, 'creating', ?, ?)",
                (creation.volume, creation.instance, creation.incarnation),
            )
            fleet_tables.write_placement(db, group)

    def abort_creation(self) -> None:
        """Give up the volume that is in creation."""
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE status = 'creating'")

    def finish_creation(
        self,
        volume: VolumeId,
        system_identifier: int,
        *recorded: Event,
        now_ms: int = 0,
        spec: str = "",
    ) -> None:
        """Make a newly created volume the cluster's, and store `spec` unless that is empty.

        Idempotent. Raises Refused if the volume was given up.
        """
        with self._transaction() as db:
            row = db.execute(
                "SELECT status, system_identifier FROM volume WHERE id = ?", (volume,)
            ).fetchone()
            if row == ("ready", str(system_identifier)):
                return
            if row is None or row[0] != "creating":
                state = "unknown" if row is None else row[0]
                raise Refused(f"volume {volume} is {state}: its creation was given up")
            db.execute(
                "UPDATE volume SET status = 'ready', system_identifier = ? WHERE id = ?",
                (str(system_identifier), volume),
            )
            branches.enter(db, volume, now_ms)
            write_spec(db, spec)
            events.append(db, recorded)

    def begin_replica(self, begun: Replica, *recorded: Event) -> None:
        """Record that this new cluster's volume is a replica, which only the replicator creates."""
        if self._current.known_volumes or self._current.replica:
            raise Internal(f"{begun} in a cluster that is not new")
        with self._transaction() as db:
            replica.write(db, begun)
            events.append(db, recorded)

    def assign_replica(
        self, volume: VolumeId, incarnation: str, group: GroupId | None = None
    ) -> None:
        """Register a new replica volume for this replicator to seed, and abandon any unfinished
        one.
        """
        seeding = self._replica(ReplicaStage.SEEDING)
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE status = 'creating'")
            db.execute(
                "INSERT INTO volume (id, status, instance, incarnation) "
                "VALUES (?, 'creating', '', '')",
                (volume,),
            )
            replica.write(db, replace(seeding, volume=volume, incarnation=incarnation))
            fleet_tables.write_placement(db, group)

    def finish_seeding(
        self, seeded: Replica, system_identifier: int, now_ms: int, *recorded: Event, foreign: bool
    ) -> None:
        """Make the seeded replica volume the cluster's volume."""
        volume = self._replica(ReplicaStage.SEEDING).volume
        if volume is None or volume != seeded.volume:
            raise Internal(f"{seeded} is not the volume that is being seeded")
        with self._transaction() as db:
            db.execute(
                "UPDATE volume SET status = 'ready', system_identifier = ?, is_foreign = ? "
                "WHERE id = ?",
                (str(system_identifier), foreign, volume),
            )
            branches.enter(db, volume, now_ms)
            replica.write(db, seeded)
            events.append(db, recorded)

    def end_replication(self, ended: Replica, *recorded: Event) -> None:
        """Record that the replica volume was promoted or has failed. Abandon an incomplete one."""
        self._replica(ReplicaStage.SEEDING, ReplicaStage.FOLLOWING)
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE status = 'creating'")
            replica.write(db, ended)
            events.append(db, recorded)

    def save_membership(self, changed: Membership, now_ms: int, *recorded: Event) -> None:
        """Replace the cluster's global cluster membership, and update what depends on it."""
        with self._transaction() as db:
            membership_change.apply(db, self._current.membership, changed, now_ms)
            events.append(db, recorded)

    def enter_seeded_volume(
        self, following: Membership, system_identifier: int, now_ms: int, *recorded: Event
    ) -> None:
        """Switch a secondary to the volume that was seeded for it, and abandon all former ones."""
        volume = self._replica(ReplicaStage.SEEDING).volume
        if volume is None:
            raise Internal("no volume is being seeded")
        with self._transaction() as db:
            membership_change.enter(db, volume, system_identifier, now_ms)
            membership_change.apply(db, self._current.membership, following, now_ms)
            events.append(db, recorded)

    def _replica(self, *stages: ReplicaStage) -> Replica:
        found = self._current.replica
        if found is None or found.stage not in stages:
            raise Internal(f"no replica volume is {stages[0].value}: {found}")
        return found

    def assign_writer(
        self, volume: VolumeId, assignment: WriterAssignment, *recorded: Event
    ) -> None:
        """Store a new writer and its epoch, which must be on disk before any order names it.

        This marks a pending assignment as failed, and ends a switchover's step-down stage.
        """
        last = self._current.writer
        if volume != self._current.volume or (last and assignment.epoch <= last.epoch):
            raise Internal(f"{assignment} of {volume} does not follow {last}")
        with self._transaction() as db:
            db.execute("UPDATE epoch SET outcome = 'failed' WHERE outcome = 'pending'")
            # Those before were gone when the next one of the same instance reported.
            db.execute(
                "DELETE FROM epoch WHERE rowid IN (SELECT rowid FROM epoch "
                "WHERE outcome = 'failed' AND instance = ? ORDER BY rowid DESC LIMIT -1 OFFSET ?)",
                (assignment.instance, FAILURES_KEPT),
            )
            db.execute("DELETE FROM switchover")
            _end_drain(db)
            db.execute(
                "INSERT INTO epoch "
                "(volume_id, epoch, instance, incarnation, cause, outcome, started_ms) "
                "VALUES (?, ?, ?, ?, ?, 'pending', ?)",
                (
                    volume,
                    assignment.epoch,
                    assignment.instance,
                    assignment.incarnation,
                    assignment.cause.value,
                    assignment.started_ms,
                ),
            )
            events.append(db, recorded)

    def note_service(
        self, epoch: Epoch, *recorded: Event, unarchived: Container[VolumeId] = ()
    ) -> None:
        """Record that the writer of `epoch`, which must be the latest, has begun to serve."""
        writer = self._current.writer
        if writer is None or (writer.epoch, writer.outcome) != (epoch, Outcome.PENDING):
            raise Internal(f"epoch {epoch} is not the pending one: {writer}")
        switch = self._current.switch
        with self._transaction() as db:
            db.execute("UPDATE epoch SET outcome = 'served' WHERE outcome = 'pending'")
            arrives = switch is not None and switch.stage is SwitchStage.ARRIVING
            if arrives:
                branches.end_volume_switch(db)
            if arrives or writer.cause is Cause.FIRST:
                branches.abandon_old_volumes(db, unarchived)
            events.append(db, recorded)

    def abandon_old_volumes(self, unarchived: Container[VolumeId]) -> None:
        """Give up the former volumes that were kept only for the backup."""
        with self._transaction() as db:
            branches.abandon_old_volumes(db, unarchived)

    def begin_switchover(self, switchover: Switchover, *recorded: Event) -> None:
        """Record a switchover, so that the present writer steps down for the target."""
        writer = self._current.writer
        if writer is None or (writer.epoch, writer.outcome) != (switchover.epoch, Outcome.SERVED):
            raise Internal(f"{switchover} is not from the writer that serves: {writer}")
        with self._transaction() as db:
            db.execute(
                "INSERT INTO switchover (one, epoch, target, started_ms) VALUES (1, ?, ?, ?)",
                (switchover.epoch, switchover.target, switchover.started_ms),
            )
            events.append(db, recorded)

    def abort_switchover(self, *recorded: Event) -> None:
        """Delete the record of the switchover in progress, and store the events."""
        with self._transaction() as db:
            db.execute("DELETE FROM switchover")
            events.append(db, recorded)

    def begin_drain(self) -> None:
        """Record that the writer must accept no clients, for a blue/green switchover."""
        with self._transaction() as db:
            db.execute("INSERT OR IGNORE INTO drain VALUES (1)")

    def end_drain(self) -> None:
        """Let the writer accept clients again, and abort the volume switch it was drained for."""
        with self._transaction() as db:
            _end_drain(db)

    def begin_volume_switch(
        self,
        switch: VolumeSwitch,
        *recorded: Event,
        foreign: bool = False,
        group: GroupId | None = None,
    ) -> None:
        """Record the start of a volume switch. Any earlier one must have reached ARRIVING.

        `foreign`: its parent is one of `foreign_volumes`. `group` is its parent's.
        """
        former = self._current.switch
        if former is not None and former.stage is not SwitchStage.ARRIVING:
            raise Internal(f"{switch} begins during {former}")
        with self._transaction() as db:
            branches.insert(db, switch, foreign=foreign)
            fleet_tables.write_placement(db, group)
            events.append(db, recorded)

    def fix_target(self, lsn: Lsn) -> None:
        """Store `lsn` as the recovery target of the volume switch in progress."""
        switch = self._switching(SwitchStage.FINDING)
        with self._transaction() as db:
            branches.fix_target(db, switch.volume, lsn)

    def set_branch_point(self, point: Point) -> None:
        """Record the new volume's branch point."""
        switch = self._switching(SwitchStage.FINDING)
        with self._transaction() as db:
            branches.settle(db, switch.volume, point)
            branches.advance(db, SwitchStage.MAKING)

    def leave_volume(self) -> None:
        """Record that a volume switch's new volume is complete, so that the old volume's writer
        steps down.
        """
        switch = self._switching(SwitchStage.MAKING)
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'ready' WHERE id = ?", (switch.volume,))
            branches.advance(db, SwitchStage.LEAVING)

    def enter_volume(self, now_ms: int, *recorded: Event, spec: str = "") -> None:
        """Switch the cluster to the new volume, without a writer yet; store `spec` unless empty."""
        switch = self._switching(SwitchStage.LEAVING)
        with self._transaction() as db:
            db.execute("UPDATE epoch SET outcome = 'failed' WHERE outcome = 'pending'")
            db.execute("DELETE FROM drain")
            branches.enter(db, switch.volume, now_ms)
            write_spec(db, spec)
            if self._current.volume is None:  # a new clone: no writer is awaited
                branches.end_volume_switch(db)
            else:
                branches.advance(db, SwitchStage.ARRIVING)
                if switch.point and self._current.is_backtrack(switch):
                    self._record_backtrack(db, switch.point.lineage.last.epoch)
            events.append(db, recorded)

    def _record_backtrack(self, db: sqlite3.Connection, epoch: Epoch) -> None:
        """Change the cluster's id, so that the next writer disables the subscriptions."""
        old, (first_volume, _) = self._current.membership, self._current.volume_history[0]
        cluster_id = rewound(old.cluster_id or first_volume, epoch)
        membership.write(db, replace(old, cluster_id=cluster_id))

    def abort_volume_switch(self, *recorded: Event) -> None:
        """Abort the volume switch in progress, and abandon its new volume."""
        switch = self._current.switch
        if switch is None or switch.stage is SwitchStage.ARRIVING:
            raise Internal(f"this volume switch cannot be aborted: {switch}")
        with self._transaction() as db:
            branches.abort_volume_switch(db)
            events.append(db, recorded)

    def _switching(self, stage: SwitchStage) -> VolumeSwitch:
        switch = self._current.switch
        if switch is None or switch.stage is not stage:
            raise Internal(f"no volume switch is {stage.value}: {switch}")
        return switch

    def give_up_all(self) -> None:
        """Abandon all volumes, because the cluster is deleted."""
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned'")
            branches.end_volume_switch(db)


def _end_drain(db: sqlite3.Connection) -> None:
    """End the writer's drain, if any, and abort the volume switch that it was for.

    The volume may now get commits that the volume which was to replace it lacks.
    """
    if db.execute("DELETE FROM drain").rowcount:
        branches.abort_volume_switch(db)
