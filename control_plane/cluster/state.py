"""What the control plane must never forget, in SQLite: members, volumes, writers, events."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from boreal.errors import DiskFull, Internal, Refused
from boreal.types import Epoch, InstanceName, Lsn, NodeName, VolumeId
from control_plane.cluster import branches, events, schema
from control_plane.cluster.branches import Branch
from control_plane.cluster.events import Event
from control_plane.cluster.view import (
    CREATION_EPOCH,
    Appointment,
    Cause,
    Creation,
    Move,
    MoveStage,
    Outcome,
    Point,
    Switchover,
)

FAILURES_KEPT = 16
"""Of each instance: one that never comes to serve may be appointed every few seconds, for days."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageMember:
    """A storage node as it registered."""

    name: NodeName
    zone: str
    log_address: str
    frames_address: str
    pages_address: str
    page_frames_address: str


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceMember:
    """A compute node as it registered."""

    name: InstanceName
    address: str
    postgres_port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DurableState:
    """The content of the store, as of the last commit."""

    storage: Mapping[NodeName, StorageMember]
    instances: Mapping[InstanceName, InstanceMember]
    known_volumes: frozenset[VolumeId]
    creation: Creation | None
    """The one that is under way."""
    volume: VolumeId | None
    """Where the cluster lives."""
    creation_epoch: Epoch
    """The epoch that `volume` began with."""
    maker: Creation | None
    """The creation that made `volume`."""
    complete_volumes: frozenset[VolumeId]
    """Every storage node is to have a copy of them."""
    given_up_volumes: frozenset[VolumeId]
    """Nobody will ever want them."""
    reigns: tuple[tuple[VolumeId, int], ...]
    """Where the cluster lived, from when (Unix ms) on; oldest first."""
    branches: Mapping[VolumeId, Branch]
    begins_as_another: bool
    """The first volume of this cluster is no new one."""
    move: Move | None
    appointments: Mapping[tuple[InstanceName, str], Epoch]
    writer: Appointment | None
    formers: tuple[Appointment, ...]
    """The writers of `volume` before the last one, from the last one of them that served on."""
    switchover: Switchover | None
    last_event: int
    """The newest event's id."""


class ControlState:
    """The store, and its only owner: a second process that opens it is refused.

    Every method that changes something has it on disk when it returns, with the events that tell
    of it; `current` is what is there.
    Invariants: epochs of a volume are allocated in strictly growing order; at most the last
    appointment is pending; a switchover is from the last appointment, which served.
    """

    def __init__(self, connection: sqlite3.Connection, keep: Callable[[bytes], None]) -> None:
        self._connection = connection
        self._keep = keep
        self._current = _read(connection)

    @classmethod
    def open(cls, path: Path, keep: Callable[[bytes], None] = lambda _: None) -> Self:
        """Open the store, or make it; BadUsage if it is in use or of another kind.

        `keep` gets the whole file before a change of it counts, and now. What it raises, the change
        does.
        """
        connection = schema.connect(path)
        try:
            keep(connection.serialize())
            return cls(connection, keep)
        except BaseException:
            connection.close()
            raise

    def close(self) -> None:
        """Let go of the store."""
        self._connection.close()

    @property
    def current(self) -> DurableState:
        """What is durable."""
        return self._current

    def spec(self) -> str:
        """The cluster's entry in the catalog; empty in a store that had none yet."""
        row = self._connection.execute("SELECT json FROM spec").fetchone()
        return str(row[0]) if row else ""

    def save_spec(self, json: str) -> None:
        """Replace the cluster's entry in the catalog."""
        with self._transaction() as db:
            db.execute("INSERT OR REPLACE INTO spec VALUES (1, ?)", (json,))

    def register_storage(self, member: StorageMember) -> None:
        """Remember a storage node, or where it is now."""
        with self._transaction() as db:
            db.execute(
                "INSERT OR REPLACE INTO storage_node VALUES (?, ?, ?, ?, ?, ?)",
                (
                    member.name,
                    member.zone,
                    member.log_address,
                    member.frames_address,
                    member.pages_address,
                    member.page_frames_address,
                ),
            )

    def register_instance(self, member: InstanceMember, *told: Event) -> None:
        """Remember a compute node, or where it is now."""
        with self._transaction() as db:
            db.execute(
                "INSERT OR REPLACE INTO instance VALUES (?, ?, ?)",
                (member.name, member.address, member.postgres_port),
            )
            events.append(db, told)

    def remove_instance(self, name: InstanceName, *told: Event) -> None:
        """Forget a compute node. Whatever epochs it had stay on record."""
        with self._transaction() as db:
            db.execute("DELETE FROM instance WHERE name = ?", (name,))
            events.append(db, told)

    def begin_creation(self, creation: Creation) -> None:
        """Give up the volume that is in creation, if any, and name a new one."""
        if self._current.volume is not None:
            raise Internal(f"the cluster has a volume: {self._current.volume}")
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE status = 'creating'")
            db.execute(
                "INSERT INTO volume (id, status, instance, incarnation) "
                "VALUES (?, 'creating', ?, ?)",
                (creation.volume, creation.instance, creation.incarnation),
            )

    def finish_creation(self, volume: VolumeId, system_identifier: int, *told: Event) -> None:
        """The volume is ready. Idempotent; Refused if it was given up."""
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
            branches.enter(db, volume, 0)
            events.append(db, told)

    def appoint_writer(self, volume: VolumeId, appointment: Appointment, *told: Event) -> None:
        """Allocate an epoch: it must be on disk before anyone hears of it.

        An appointment that was pending has failed with this, and a switchover has left the stage in
        which the writer yields.
        """
        last = self._current.writer
        if volume != self._current.volume or (last and appointment.epoch <= last.epoch):
            raise Internal(f"{appointment} of {volume} does not follow {last}")
        with self._transaction() as db:
            db.execute("UPDATE epoch SET outcome = 'failed' WHERE outcome = 'pending'")
            # Those before were gone when the next one of the same instance reported.
            db.execute(
                "DELETE FROM epoch WHERE rowid IN (SELECT rowid FROM epoch "
                "WHERE outcome = 'failed' AND instance = ? ORDER BY rowid DESC LIMIT -1 OFFSET ?)",
                (appointment.instance, FAILURES_KEPT),
            )
            db.execute("DELETE FROM switchover")
            db.execute(
                "INSERT INTO epoch "
                "(volume_id, epoch, instance, incarnation, cause, outcome, started_ms) "
                "VALUES (?, ?, ?, ?, ?, 'pending', ?)",
                (
                    volume,
                    appointment.epoch,
                    appointment.instance,
                    appointment.incarnation,
                    appointment.cause.value,
                    appointment.started_ms,
                ),
            )
            events.append(db, told)

    def note_service(self, epoch: Epoch, *told: Event) -> None:
        """The writer of that epoch, the last one, serves."""
        writer = self._current.writer
        if writer is None or (writer.epoch, writer.outcome) != (epoch, Outcome.PENDING):
            raise Internal(f"epoch {epoch} is not the pending one: {writer}")
        move = self._current.move
        with self._transaction() as db:
            db.execute("UPDATE epoch SET outcome = 'served' WHERE outcome = 'pending'")
            if move is not None and move.stage is MoveStage.ARRIVING:
                branches.end_move(db)
                branches.forget_left(db)
            events.append(db, told)

    def begin_switchover(self, switchover: Switchover, *told: Event) -> None:
        """The writer of that epoch is to yield to the target."""
        writer = self._current.writer
        if writer is None or (writer.epoch, writer.outcome) != (switchover.epoch, Outcome.SERVED):
            raise Internal(f"{switchover} is not from the writer that serves: {writer}")
        with self._transaction() as db:
            db.execute(
                "INSERT INTO switchover (one, epoch, target, started_ms) VALUES (1, ?, ?, ?)",
                (switchover.epoch, switchover.target, switchover.started_ms),
            )
            events.append(db, told)

    def give_up_switchover(self, *told: Event) -> None:
        """The planned failover does not come about."""
        with self._transaction() as db:
            db.execute("DELETE FROM switchover")
            events.append(db, told)

    def begin_move(self, move: Move, *told: Event) -> None:
        """The cluster is to move to a volume that is to be made. A former move has come to its end,
        or it has nearly."""
        former = self._current.move
        if former is not None and former.stage is not MoveStage.ARRIVING:
            raise Internal(f"{move} begins during {former}")
        with self._transaction() as db:
            branches.insert(db, move)
            events.append(db, told)

    def aim(self, lsn: Lsn) -> None:
        """The state that the move goes to is the one of that LSN."""
        move = self._moving(MoveStage.FINDING)
        with self._transaction() as db:
            branches.aim(db, move.volume, lsn)

    def settle_point(self, point: Point) -> None:
        """The volume of the move begins here."""
        move = self._moving(MoveStage.FINDING)
        with self._transaction() as db:
            branches.settle(db, move.volume, point)
            branches.advance(db, MoveStage.MAKING)

    def leave_volume(self) -> None:
        """The volume of the move is complete; the writer of the present one is to make way."""
        move = self._moving(MoveStage.MAKING)
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'ready' WHERE id = ?", (move.volume,))
            branches.advance(db, MoveStage.LEAVING)

    def enter_volume(self, now_ms: int, *told: Event) -> None:
        """The cluster lives on the volume of the move from now on; there is no writer yet."""
        move = self._moving(MoveStage.LEAVING)
        with self._transaction() as db:
            db.execute("UPDATE epoch SET outcome = 'failed' WHERE outcome = 'pending'")
            branches.enter(db, move.volume, now_ms)
            if self._current.volume is None:  # nobody had to leave, so nobody is awaited
                branches.end_move(db)
            else:
                branches.advance(db, MoveStage.ARRIVING)
            events.append(db, told)

    def give_up_move(self, *told: Event) -> None:
        """The cluster stays where it is."""
        move = self._current.move
        if move is None or move.stage is MoveStage.ARRIVING:
            raise Internal(f"this move cannot be given up: {move}")
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE id = ?", (move.volume,))
            branches.end_move(db)
            events.append(db, told)

    def _moving(self, stage: MoveStage) -> Move:
        move = self._current.move
        if move is None or move.stage is not stage:
            raise Internal(f"no move is {stage.value}: {move}")
        return move

    def give_up_all(self) -> None:
        """Nobody wants the cluster any more."""
        with self._transaction() as db:
            db.execute("UPDATE volume SET status = 'abandoned'")
            branches.end_move(db)

    def record(self, *told: Event) -> None:
        """Remember events."""
        with self._transaction() as db:
            events.append(db, told)

    def events_after(self, event_id: int) -> list[Event]:
        """The events with a higher id, oldest first."""
        return events.after(self._connection, event_id)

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
        self._current = _read(self._connection)


def _read(db: sqlite3.Connection) -> DurableState:
    nodes = [
        StorageMember(
            name=NodeName(name),
            zone=zone,
            log_address=log,
            frames_address=frames,
            pages_address=pages,
            page_frames_address=page_frames,
        )
        for name, zone, log, frames, pages, page_frames in db.execute(
            "SELECT * FROM storage_node ORDER BY name"
        )
    ]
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
    reigns, begun = branches.read_reigns(db), branches.read_all(db)
    volume = reigns[-1][0] if reigns else None
    branch = begun.get(volume) if volume else None
    point = branch.point if branch else None
    writers = _read_writers(db, volume)
    return DurableState(
        storage={node.name: node for node in nodes},
        instances={instance.name: instance for instance in instances},
        known_volumes=frozenset(statuses),
        creation=in_creation[0] if in_creation else None,
        volume=volume,
        creation_epoch=point.lineage.last.epoch if point else CREATION_EPOCH,
        maker=creations.get(volume) if volume else None,
        complete_volumes=frozenset(name for name in statuses if statuses[name] == "ready"),
        given_up_volumes=frozenset(name for name in statuses if statuses[name] == "abandoned"),
        reigns=reigns,
        branches=begun,
        begins_as_another=not creations and bool(statuses),
        move=branches.read_move(db, begun),
        appointments={
            (InstanceName(instance), incarnation): Epoch(epoch)
            for instance, incarnation, epoch in db.execute(
                "SELECT instance, incarnation, epoch FROM epoch"
            )
        },
        writer=writers[-1] if writers else None,
        formers=_from_last_served(writers[:-1]),
        switchover=_read_switchover(db),
        last_event=events.last_id(db),
    )


def _read_writers(db: sqlite3.Connection, volume: VolumeId | None) -> list[Appointment]:
    return [
        Appointment(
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


def _from_last_served(writers: list[Appointment]) -> tuple[Appointment, ...]:
    """The last writer that served, which waited for all before it, and those after it."""
    served = [n for n, each in enumerate(writers) if each.outcome is Outcome.SERVED]
    return tuple(writers[served[-1] :] if served else writers)


def _read_switchover(db: sqlite3.Connection) -> Switchover | None:
    row = db.execute("SELECT epoch, target, started_ms FROM switchover").fetchone()
    if row is None:
        return None
    epoch, target, started_ms = row
    return Switchover(epoch=Epoch(epoch), target=InstanceName(target), started_ms=started_ms)
