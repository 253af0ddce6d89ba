"""A cluster's durable state in SQLite: members, volumes, writer assignments and events."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from boreal.errors import DiskFull, Internal, Refused
from boreal.types import Epoch, InstanceName, Lsn, VolumeId
from control_plane.cluster import (
    backup_record,
    branches,
    events,
    membership,
    membership_change,
    replica,
    schema,
)
from control_plane.cluster.backup_record import BackupRecord
from control_plane.cluster.branches import Branch
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.membership import Membership
from control_plane.cluster.view import (
    CREATION_EPOCH,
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
from control_plane.fleet.model import Group, GroupId, Node

FAILURES_KEPT = 16
"""Per instance: one that never serves may be assigned every few seconds, for days."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceMember:
    """A compute node as it registered."""

    name: InstanceName
    address: str
    postgres_port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DurableState:
    """The content of the store, as of the last commit."""

    group: GroupId | None
    """The protection group of all its volumes; None until the first is named."""
    instances: Mapping[InstanceName, InstanceMember]
    known_volumes: frozenset[VolumeId]
    creation: Creation | None
    """The creation in progress."""
    volume: VolumeId | None
    """The cluster's present volume."""
    creation_epoch: Epoch
    """The epoch that `volume` began with."""
    maker: Creation | None
    """The creation that made `volume`."""
    complete_volumes: frozenset[VolumeId]
    """Every member of the group must have a copy of these."""
    given_up_volumes: frozenset[VolumeId]
    """These may be garbage-collected."""
    volume_history: tuple[tuple[VolumeId, int], ...]
    """The cluster's volumes, each with the time (Unix ms) it switched to it; oldest first."""
    superseded_volumes: frozenset[VolumeId]
    """Those from before a major upgrade or a blue/green switchover. No backtrack reaches them."""
    branches: Mapping[VolumeId, Branch]
    starts_as_branch: bool
    """The cluster's first volume is a branch."""
    replica: Replica | None
    membership: Membership
    foreign_volumes: frozenset[VolumeId]
    """Replica volumes from another fleet, and their branches."""
    backup: BackupRecord
    archive_url: str
    """The fleet's; only the first cluster has it."""
    switch: VolumeSwitch | None
    assignments: Mapping[tuple[InstanceName, str], Epoch]
    writer: WriterAssignment | None
    """The latest assignment, unless `membership.floor` has deposed it."""
    former_writers: tuple[WriterAssignment, ...]
    """Earlier writers of `volume`, back to the last one that served."""
    switchover: Switchover | None
    drained: bool
    """The writer must take no clients. Assigning another one ends that, and the volume switch."""
    last_event: int
    """The newest event's id."""

    def start_of(self, volume: VolumeId) -> Lsn | None:
        """Up to where the volume has the WAL of a parent or a source; None if it began empty."""
        if self.replica is not None and self.replica.volume == volume:
            return self.replica.end_lsn
        branch = self.branches.get(volume)
        return branch.point.lsn if branch and branch.point else None


class ControlState:
    """The store, and its only owner: a second process that opens it is refused.

    Every method that changes something has committed it, with its events, when it returns.
    Invariants: epochs of a volume are allocated in strictly growing order; at most the last
    assignment is pending; a switchover starts from the last assignment, which has served.
    """

    def __init__(self, connection: sqlite3.Connection, keep: Callable[[bytes], None]) -> None:
        self._connection = connection
        self._keep = keep
        self._current = _read(connection)
        self.on_commit: Callable[[DurableState, DurableState], None] = lambda _, __: None
        """Called with the state before and after each commit."""

    @classmethod
    def open(cls, path: Path, keep: Callable[[bytes], None] = lambda _: None) -> Self:
        """Open the store, or make it; BadUsage if it is in use or of another kind.

        `keep` replicates the whole file now and before each commit. If it raises, the change is
        rolled back.
        """
        connection = schema.connect(path)
        try:
            keep(connection.serialize())
            return cls(connection, keep)
        except BaseException:
            connection.close()
            raise

    def close(self) -> None:
        """Close the store."""
        self._connection.close()

    @property
    def current(self) -> DurableState:
        """The committed state."""
        return self._current

    def serialize(self) -> bytes:
        """The whole store, as the content of a file."""
        return self._connection.serialize()

    def revision(self) -> int:
        """The revision at which the store was last copied to the storage nodes; 0: never."""
        return int(self._connection.execute("SELECT number FROM revision").fetchone()[0])

    def save_revision(self, revision: int) -> None:
        """Record the revision of a copy, before it is made."""
        with self._transaction() as db:
            db.execute("UPDATE revision SET number = ?", (revision,))

    def spec(self) -> str:
        """The cluster's entry in the catalog; empty in a store that had none yet."""
        row = self._connection.execute("SELECT json FROM spec").fetchone()
        return str(row[0]) if row else ""

    def save_spec(self, json: str, *recorded: Event) -> None:
        """Replace the cluster's entry in the catalog, and store events with it."""
        with self._transaction() as db:
            _write_spec(db, json)
            if recorded:
                events.append(db, recorded)

    def region(self) -> str:
        """The fleet's RegionRecord, which only the first cluster's store has; empty: none yet."""
        row = self._connection.execute("SELECT json FROM region").fetchone()
        return str(row[0]) if row else ""

    def save_region(self, json: str) -> None:
        """Replace the fleet's RegionRecord."""
        with self._transaction() as db:
            db.execute("INSERT OR REPLACE INTO region VALUES (1, ?)", (json,))

    def fleet(self) -> tuple[list[Node], list[Group]]:
        """The storage nodes and protection groups, which only the first cluster's store has."""
        return fleet_tables.read_nodes(self._connection), fleet_tables.read_groups(self._connection)

    def save_fleet(
        self, nodes: Iterable[Node], groups: Iterable[Group], deleted: Iterable[GroupId]
    ) -> None:
        """Add or replace nodes and groups, and delete groups."""
        with self._transaction() as db:
            fleet_tables.write(db, nodes, groups, deleted)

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
        """Give up the volume that is in creation, if any, and name a new one in `group`.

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
        """The cluster uses the volume, and has `spec` unless that is empty.

        Idempotent; Refused if the volume was given up.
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
            _write_spec(db, spec)
            events.append(db, recorded)

    def begin_replica(self, begun: Replica, *recorded: Event) -> None:
        """Only the replicator may make this new cluster's volume."""
        if self._current.known_volumes or self._current.replica:
            raise Internal(f"{begun} in a cluster that is not new")
        with self._transaction() as db:
            replica.write(db, begun)
            events.append(db, recorded)

    def assign_replica(
        self, volume: VolumeId, incarnation: str, group: GroupId | None = None
    ) -> None:
        """Give up the replica volume being seeded, if any, and name a new one in `group`."""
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
        """The replica volume is the cluster's volume from now on."""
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
        """The replica volume was promoted, or has failed. An incomplete one is given up."""
        self._replica(ReplicaStage.SEEDING, ReplicaStage.FOLLOWING)
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE status = 'creating'")
            replica.write(db, ended)
            events.append(db, recorded)

    def save_membership(self, changed: Membership, now_ms: int, *recorded: Event) -> None:
        """Replace the membership, and end or begin what the new one implies."""
        with self._transaction() as db:
            membership_change.apply(db, self._current.membership, changed, now_ms)
            events.append(db, recorded)

    def enter_seeded_volume(
        self, following: Membership, system_identifier: int, now_ms: int, *recorded: Event
    ) -> None:
        """A secondary uses the volume that was seeded for it, and gives up all former ones."""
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
        """Allocate an epoch: it must be on disk before any order names it.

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
        """The writer of that epoch, the last one, serves."""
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
        """The writer of that epoch must step down for the target."""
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
        """Abort the switchover."""
        with self._transaction() as db:
            db.execute("DELETE FROM switchover")
            events.append(db, recorded)

    def begin_drain(self) -> None:
        """The writer must take no clients."""
        with self._transaction() as db:
            db.execute("INSERT OR IGNORE INTO drain VALUES (1)")

    def end_drain(self) -> None:
        """Give up the drain, and the volume switch that it was for."""
        with self._transaction() as db:
            _end_drain(db)

    def begin_volume_switch(
        self,
        switch: VolumeSwitch,
        *recorded: Event,
        foreign: bool = False,
        group: GroupId | None = None,
    ) -> None:
        """Begin a volume switch. An earlier one must have entered its volume.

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
        """Fix the volume switch's target to this LSN."""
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
        """The new volume is complete: the present one's writer must step down."""
        switch = self._switching(SwitchStage.MAKING)
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'ready' WHERE id = ?", (switch.volume,))
            branches.advance(db, SwitchStage.LEAVING)

    def enter_volume(self, now_ms: int, *recorded: Event, spec: str = "") -> None:
        """The cluster uses the new volume, without a writer yet, and has `spec` unless empty."""
        switch = self._switching(SwitchStage.LEAVING)
        with self._transaction() as db:
            db.execute("UPDATE epoch SET outcome = 'failed' WHERE outcome = 'pending'")
            db.execute("DELETE FROM drain")
            branches.enter(db, switch.volume, now_ms)
            _write_spec(db, spec)
            if self._current.volume is None:  # a new clone: no writer is awaited
                branches.end_volume_switch(db)
            else:
                branches.advance(db, SwitchStage.ARRIVING)
            events.append(db, recorded)

    def abort_volume_switch(self, *recorded: Event) -> None:
        """Abort the volume switch."""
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

    def save_backup(self, record: BackupRecord, *recorded: Event) -> None:
        """Replace what is remembered of the cluster's backup."""
        with self._transaction() as db:
            backup_record.write(db, record)
            events.append(db, recorded)

    def save_archive_url(self, url: str) -> None:
        """Remember the fleet's archive."""
        with self._transaction() as db:
            backup_record.write_archive_url(db, url)

    def record(self, *recorded: Event) -> None:
        """Store events."""
        with self._transaction() as db:
            events.append(db, recorded)

    def events_after(self, event_id: int) -> list[Event]:
        """The events with a higher id, oldest first."""
        return events.after(self._connection, event_id)

    def events_about(self, kind: EventKind, name: InstanceName) -> list[Event]:
        """The events of one kind about one instance or storage node, oldest first."""
        return events.about(self._connection, kind, name)

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        try:
            self._connection.execute("BEGIN IMMEDIATE")
            yield self._connection
            self._keep(self._connection.serialize())
            self._connection.execute("COMMIT")
        except sqlite3.IntegrityError as error:
            raise Internal(f"the control plane's store refuses a change: {error}") from error
        except sqlite3.OperationalError as error:
            raise DiskFull(f"the control plane cannot write its store: {error}") from error
        finally:
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")
        before, self._current = self._current, _read(self._connection)
        self.on_commit(before, self._current)


def _write_spec(db: sqlite3.Connection, json: str) -> None:
    if json:
        db.execute("INSERT OR REPLACE INTO spec VALUES (1, ?)", (json,))


def _end_drain(db: sqlite3.Connection) -> None:
    """The volume may get commits again, which the state that it was to be replaced by lacks."""
    if db.execute("DELETE FROM drain").rowcount:
        branches.abort_volume_switch(db)


def _read(db: sqlite3.Connection) -> DurableState:
    instances = [
        InstanceMember(name=InstanceName(name), address=address, postgres_port=port)
        for name, address, port in db.execute("SELECT * FROM instance ORDER BY name")
    ]
    statuses = {
        VolumeId(volume): status for volume, status in db.execute("SELECT id, status FROM volume")
    }
    creations = {
        VolumeId(volume): Creation(
            volume=VolumeId(volume), instance=InstanceName(instance), incarnation=incarnation
        )
        for volume, instance, incarnation in db.execute(
            "SELECT id, instance, incarnation FROM volume WHERE instance <> ''"
        )
    }
    in_creation = [each for name, each in creations.items() if statuses[name] == "creating"]
    volume_history, begun = branches.read_volume_history(db), branches.read_all(db)
    volume = volume_history[-1][0] if volume_history else None
    branch = begun.get(volume) if volume else None
    point = branch.point if branch else None
    writers, filled = _read_writers(db, volume), replica.read(db)
    member = membership.read(db)
    writer = writers.pop() if writers and writers[-1].epoch > member.floor else None
    first_epoch = filled.source_epoch if filled and volume not in creations else CREATION_EPOCH
    return DurableState(
        group=fleet_tables.read_placement(db),
        instances={instance.name: instance for instance in instances},
        known_volumes=frozenset(statuses),
        creation=in_creation[0] if in_creation else None,
        volume=volume,
        creation_epoch=point.lineage.last.epoch if point else first_epoch,
        maker=creations.get(volume) if volume else None,
        complete_volumes=frozenset(name for name in statuses if statuses[name] == "ready"),
        given_up_volumes=frozenset(name for name in statuses if statuses[name] == "abandoned"),
        volume_history=volume_history,
        superseded_volumes=branches.read_superseded(db),
        branches=begun,
        starts_as_branch=not (creations or filled) and bool(statuses),
        replica=filled,
        membership=member,
        foreign_volumes=frozenset(
            name for (name,) in db.execute("SELECT id FROM volume WHERE is_foreign")
        ),
        backup=backup_record.read(db),
        archive_url=backup_record.read_archive_url(db),
        switch=branches.read_volume_switch(db, begun),
        assignments={
            (InstanceName(instance), incarnation): Epoch(epoch)
            for instance, incarnation, epoch in db.execute(
                "SELECT instance, incarnation, epoch FROM epoch"
            )
        },
        writer=writer,
        former_writers=_from_last_served(writers),
        switchover=_read_switchover(db),
        drained=db.execute("SELECT 1 FROM drain").fetchone() is not None,
        last_event=events.last_id(db),
    )


def _read_writers(db: sqlite3.Connection, volume: VolumeId | None) -> list[WriterAssignment]:
    return [
        WriterAssignment(
            epoch=Epoch(epoch),
            instance=InstanceName(instance),
            incarnation=incarnation,
            cause=Cause(cause),
            outcome=Outcome(outcome),
            started_ms=started_ms,
        )
        for epoch, instance, incarnation, cause, outcome, started_ms in db.execute(
            "SELECT epoch, instance, incarnation, cause, outcome, started_ms "
            "FROM epoch WHERE volume_id = ? ORDER BY epoch",
            (volume,),
        )
    ]


def _from_last_served(writers: list[WriterAssignment]) -> tuple[WriterAssignment, ...]:
    """The last writer that served, which waited for all before it, and those after it."""
    served = [n for n, each in enumerate(writers) if each.outcome is Outcome.SERVED]
    return tuple(writers[served[-1] :] if served else writers)


def _read_switchover(db: sqlite3.Connection) -> Switchover | None:
    row = db.execute("SELECT epoch, target, started_ms FROM switchover").fetchone()
    if row is None:
        return None
    epoch, target, started_ms = row
    return Switchover(epoch=Epoch(epoch), target=InstanceName(target), started_ms=started_ms)
