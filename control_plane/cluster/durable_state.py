"""The content of a cluster's store as one immutable value."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass

from boreal.types import Epoch, InstanceName, Lsn, VolumeId
from control_plane.cluster import (
    backup_record,
    branches,
    events,
    membership,
    replica,
)
from control_plane.cluster.backup_record import BackupRecord
from control_plane.cluster.branches import Branch
from control_plane.cluster.membership import Membership
from control_plane.cluster.view import (
    CREATION_EPOCH,
    Cause,
    Creation,
    Outcome,
    Replica,
    Switchover,
    VolumeSwitch,
    WriterAssignment,
)
from control_plane.fleet import tables as fleet_tables
from control_plane.fleet.model import GroupId


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceMember:
    """The name and addresses with which an instance has registered."""

    name: InstanceName
    address: str
    postgres_port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DurableState:
    """The content of the store, as of the last commit."""

    group: GroupId | None
    """The protection group of all the cluster's volumes; None until the first one is named."""
    instances: Mapping[InstanceName, InstanceMember]
    known_volumes: frozenset[VolumeId]
    creation: Creation | None
    """The volume that an instance is creating now, and that instance; None if there is none."""
    volume: VolumeId | None
    """The cluster's present volume."""
    creation_epoch: Epoch
    """The epoch that `volume` began with."""
    maker: Creation | None
    """The record of which instance created the cluster's present volume, if one did."""
    complete_volumes: frozenset[VolumeId]
    """The fully created volumes, of which every member of the group must have a copy."""
    given_up_volumes: frozenset[VolumeId]
    """The abandoned volumes, which the storage nodes may delete."""
    volume_history: tuple[tuple[VolumeId, int], ...]
    """The cluster's volumes, each with the time (Unix ms) it switched to it; oldest first."""
    superseded_volumes: frozenset[VolumeId]
    """The volumes from before a major upgrade or a blue/green switchover. No backtrack reaches
    them.
    """
    branches: Mapping[VolumeId, Branch]
    abandoned_branches: Mapping[VolumeId, Branch]
    starts_as_branch: bool
    """Whether the cluster's first volume is a branch."""
    replica: Replica | None
    membership: Membership
    foreign_volumes: frozenset[VolumeId]
    """Replica volumes from another fleet, and their branches."""
    backup: BackupRecord
    archive_url: str
    """The URL of the fleet's archive. Only the first cluster's state has it."""
    switch: VolumeSwitch | None
    assignments: Mapping[tuple[InstanceName, str], Epoch]
    writer: WriterAssignment | None
    """The latest writer assignment; None if there is none or `membership.floor` has deposed it."""
    former_writers: tuple[WriterAssignment, ...]
    """Earlier writers of `volume`, back to the last one that served."""
    last_served: InstanceName | None
    """The last instance that served as the writer, of this volume or of an earlier one."""
    switchover: Switchover | None
    drained: bool
    """Whether the writer must accept no clients. Assigning another writer ends the drain, and the
    volume switch that it was for.
    """
    last_event: int
    """The newest event's id."""

    def start_of(self, volume: VolumeId) -> Lsn | None:
        """Return the LSN up to which a branch or a replica volume has its parent's or source's WAL;
        None for other volumes.
        """
        if self.replica is not None and self.replica.volume == volume:
            return self.replica.end_lsn
        branch = self.branches.get(volume)
        return branch.point.lsn if branch and branch.point else None

    def is_backtrack(self, switch: VolumeSwitch) -> bool:
        """Whether a volume switch leads to an earlier state of this cluster.

        That of a clone, a snapshot or a blue/green switchover leads to another cluster's state.
        """
        return not switch.adopts and switch.parent in self.known_volumes


def read_state(db: sqlite3.Connection) -> DurableState:
    """Read a cluster's whole durable state from its store."""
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
        abandoned_branches=branches.read_all(db, abandoned=True),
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
        last_served=_read_last_served(db),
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
    """Return the last writer that served and those assigned after it; all if none has served.

    Earlier writers do not matter, because one that served had waited for them to end.
    """
    served = [n for n, each in enumerate(writers) if each.outcome is Outcome.SERVED]
    return tuple(writers[served[-1] :] if served else writers)


def _read_last_served(db: sqlite3.Connection) -> InstanceName | None:
    query = "SELECT instance FROM epoch WHERE outcome = 'served' ORDER BY rowid DESC LIMIT 1"
    row = db.execute(query).fetchone()
    return InstanceName(row[0]) if row else None


def _read_switchover(db: sqlite3.Connection) -> Switchover | None:
    row = db.execute("SELECT epoch, target, started_ms FROM switchover").fetchone()
    if row is None:
        return None
    epoch, target, started_ms = row
    return Switchover(epoch=Epoch(epoch), target=InstanceName(target), started_ms=started_ms)
