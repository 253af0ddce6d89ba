"""The store keeps what it was given and refuses what must not be.

Method: a real SQLite file, opened and opened again; a second process tries to open it too.
"""

from __future__ import annotations

import json
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from google.protobuf import json_format

from boreal.errors import BadUsage, CorruptData, Internal, Refused
from boreal.model.former_majors import last_build_of
from boreal.quorum import Lineage
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.control_pb2 import ClusterIdentity
from boreal.rpc.generated.region_messages_pb2 import RegionRecord
from boreal.types import Epoch, InstanceName, Lsn, NodeName, VolumeId
from control_plane import wire
from control_plane.catalog.store import Entry
from control_plane.cluster import events, schema
from control_plane.cluster.backup_record import BackupRecord
from control_plane.cluster.branches import (
    FORMER_VOLUMES_KEPT,
    MAX_ANCESTORS,
    UNARCHIVED_VOLUMES_KEPT,
)
from control_plane.cluster.durable_state import InstanceMember
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.membership import Membership
from control_plane.cluster.state import FAILURES_KEPT, ControlState
from control_plane.cluster.view import (
    Cause,
    Creation,
    Outcome,
    Point,
    RecoveryTarget,
    Switchover,
    SwitchStage,
    VolumeSwitch,
    WriterAssignment,
)
from control_plane.fleet.model import Node, StorageMember
from control_plane.replication.tasks import _backup_task
from tests.support.waiting import TIMEOUT_S

VOLUME = VolumeId("vol-1")
CREATION = Creation(volume=VOLUME, instance=InstanceName("db-1"), incarnation="x")
NODE = StorageMember(
    name=NodeName("sn-1"),
    zone="a",
    log_address="h:1",
    frames_address="h:2",
    pages_address="h:3",
    page_frames_address="h:4",
)
INSTANCE = InstanceMember(name=InstanceName("db-1"), address="h:4", postgres_port=5)


def assignment(epoch: int, incarnation: str) -> WriterAssignment:
    return WriterAssignment(
        epoch=Epoch(epoch),
        instance=InstanceName("db-1"),
        incarnation=incarnation,
        cause=Cause.FAILOVER,
        started_ms=1_700_000_000_000 + epoch,
    )


def happened(kind: EventKind, took_ms: int = 0) -> Event:
    return Event(
        unix_ms=1_700_000_000_000,
        kind=kind,
        instance=InstanceName("db-1"),
        message="it happened",
        took_ms=took_ms,
        epoch=Epoch(2),
    )


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "control.db"


@pytest.fixture
def state(path: Path) -> Iterator[ControlState]:
    state = ControlState.open(path)
    yield state
    state.close()


@pytest.fixture
def writing(state: ControlState) -> ControlState:
    """A store with a volume and a writer that serves under epoch 2."""
    state.begin_creation(CREATION)
    state.finish_creation(VOLUME, 7)
    state.assign_writer(VOLUME, assignment(2, "x"))
    state.note_service(Epoch(2))
    return state


def test_all_is_there_again(state: ControlState, path: Path) -> None:
    state.save_fleet([Node(member=NODE)], [], [])
    state.register_instance(INSTANCE, happened(EventKind.INSTANCE_ADDED))
    state.begin_creation(CREATION)
    state.finish_creation(VOLUME, 2**64 - 1, happened(EventKind.VOLUME_CREATED))
    state.assign_writer(VOLUME, assignment(2, "x"), happened(EventKind.FAILOVER_STARTED))
    state.note_service(Epoch(2), happened(EventKind.FAILOVER_COMPLETED, took_ms=812))
    switchover = Switchover(epoch=Epoch(2), target=InstanceName("db-2"), started_ms=5)
    state.begin_switchover(switchover, happened(EventKind.FAILOVER_STARTED))
    told = state.events_after(0)
    before = state.current
    state.close()
    again = ControlState.open(path)
    try:
        assert again.current == before
        assert again.fleet() == ([Node(member=NODE)], [])
        assert again.current.instances == {"db-1": INSTANCE}
        assert again.current.volume == VOLUME
        assert again.current.writer == replace(assignment(2, "x"), outcome=Outcome.SERVED)
        assert again.current.switchover == switchover
        assert again.events_after(0) == told
        assert [event.id for event in told] == [1, 2, 3, 4, 5]
        assert again.events_after(3) == told[3:]
        assert (told[3].kind, told[3].took_ms) == (EventKind.FAILOVER_COMPLETED, 812)
    finally:
        again.close()


def test_a_second_control_plane_is_refused(state: ControlState, path: Path) -> None:
    state.save_fleet([Node(member=NODE)], [], [])
    code = (
        "import sys; from pathlib import Path\n"
        "from control_plane.cluster.state import ControlState\n"
        "from boreal.errors import BadUsage, CorruptData\n"
        "try: ControlState.open(Path(sys.argv[1]))\n"
        "except BadUsage as error: sys.exit(str(error))"
    )
    other = subprocess.run(
        [sys.executable, "-c", code, str(path)],
        capture_output=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert other.returncode == 1
    assert b"in use" in other.stderr


def test_another_format_is_refused(path: Path) -> None:
    connection = sqlite3.connect(path)
    connection.execute("PRAGMA user_version = 99")
    connection.close()
    with pytest.raises(BadUsage, match="format 99"):
        ControlState.open(path)


def test_the_store_of_an_earlier_release_is_brought_up(path: Path) -> None:
    """Its volume is where the cluster has always lived."""
    connection = sqlite3.connect(path)
    connection.executescript(schema.FIRST)
    connection.executescript(
        """INSERT INTO volume (id, status, instance, incarnation, system_identifier) VALUES
            ('vol-0', 'abandoned', 'db-1', 'w', NULL), ('vol-1', 'ready', 'db-1', 'x', '7');
        INSERT INTO epoch (volume_id, epoch, instance, incarnation, cause, outcome, started_ms)
            VALUES ('vol-1', 2, 'db-1', 'y', 'first', 'served', 5);"""
    )
    connection.close()
    for _ in range(2):  # the second time there is nothing left to do
        state = ControlState.open(path)
        durable = state.current
        state.close()
        assert durable.volume == VOLUME
        assert durable.maker == CREATION
        assert durable.volume_history == ((VOLUME, 0),)
        assert durable.writer is not None
        assert (durable.writer.epoch, durable.writer.outcome) == (2, Outcome.SERVED)
        assert durable.given_up_volumes == {"vol-0"}


def write_store(path: Path, version: int, rows: str) -> None:
    """A store as the release with that format wrote it."""
    steps = "".join(schema._STEPS[: version - 3])
    connection = sqlite3.connect(path)
    connection.executescript(f"{schema.FIRST} {steps} {rows}; PRAGMA user_version = {version};")
    connection.close()


def test_a_store_of_format_6_has_no_replica_volume_and_no_backup(path: Path) -> None:
    write_store(
        path,
        6,
        """INSERT INTO volume (id, status, instance, incarnation, system_identifier)
            VALUES ('vol-1', 'ready', 'db-1', 'x', '7');
        INSERT INTO reign VALUES (0, 'vol-1')""",
    )
    state = ControlState.open(path)
    durable = state.current
    assert (durable.volume, durable.creation_epoch, durable.replica) == (VOLUME, 1, None)
    assert (durable.backup, durable.archive_url, durable.foreign_volumes) == (
        BackupRecord(),
        "",
        set(),
    )
    record = BackupRecord(windows=((1, 2), (5, 9)), size_bytes=3, failing_after_us=0)
    state.save_backup(record)
    state.close()
    state = ControlState.open(path)
    assert state.current.backup == record
    state.close()


def test_a_spec_of_format_5_gets_the_engine_postgres(path: Path) -> None:
    write_store(path, 5, """INSERT INTO spec VALUES (1, '{"name": "main", "uid": "1"}')""")
    state = ControlState.open(path)
    assert json.loads(state.spec()) == {"name": "main", "uid": "1", "engine": "postgres"}
    state.close()


def test_like_aurora_of_format_17_is_migrated_in_nested_messages_too(path: Path) -> None:
    tags = {"like_aurora": '"like_aurora":true'}
    inner = {"name": "last", "like_aurora": True}
    spec = {"name": "main", "tags": tags, "final_snapshot": inner, "like_aurora": True}
    stored = {
        "spec": spec,
        "membership": {"stage": "alone", "change": Membership().change.value, "record": inner},
        "region": {"empty_clusters": [inner]},
    }
    rows = (f"INSERT INTO {table} VALUES (1, '{json.dumps(x)}')" for table, x in stored.items())
    write_store(path, 17, ";".join(rows))
    with closing(ControlState.open(path)) as state:
        migrated = json_format.Parse(state.spec(), ClusterSpec())
        assert state.current.membership.record.name == "last"
    assert (migrated.aurora_defaults, migrated.final_snapshot.aurora_defaults) == (True, True)
    assert migrated.tags == tags
    with closing(sqlite3.connect(path)) as store:
        (region,) = store.execute("SELECT json FROM region").fetchone()
    assert json_format.Parse(region, RegionRecord()).empty_clusters[0].name == "last"


def test_a_spec_of_format_16_has_no_build_for_its_former_major(path: Path) -> None:
    stored = '{"name": "main", "major": 18, "former_majors": [{"major": 17}]}'
    write_store(path, 16, f"INSERT INTO spec VALUES (1, '{stored}')")
    state = ControlState.open(path)
    assert last_build_of(json_format.Parse(state.spec(), ClusterSpec()), 17) == ""
    state.close()
    with closing(sqlite3.connect(path)) as migrated:  # 1.1.0 could not parse what is stored next
        assert migrated.execute("PRAGMA user_version").fetchone() > (16,)


@pytest.mark.parametrize(
    "fleet", ["", ', "fleet": {"quotas": {"clusters": 5}, "default_retention_days": 3}']
)
def test_the_quotas_of_format_17_become_the_fleets(path: Path, fleet: str) -> None:
    stored = f'{{"name": "main", "quotas": {{"clusters": 5}}{fleet}}}'
    write_store(path, 17, f"INSERT INTO spec VALUES (1, '{stored}')")
    with closing(ControlState.open(path)) as state:
        found = json_format.Parse(state.spec(), ClusterSpec()).fleet
    assert (found.quotas.clusters, found.default_retention_days) == (5, 3 if fleet else 0)


def switch(number: int, parent: str = VOLUME) -> VolumeSwitch:
    return VolumeSwitch(
        volume=VolumeId(f"branch-{number}"),
        parent=VolumeId(parent),
        wanted=RecoveryTarget(lsn=Lsn(0), unix_us=number),
        started_ms=number,
    )


POINT = Point(
    lsn=Lsn(100),
    bundle_end=Lsn(90),
    lineage=Lineage.of([(1, 0), (3, 100)]),
    system_identifier=2**64 - 1,
)


def enter(state: ControlState, number: int, parent: str = VOLUME, unarchived=()) -> None:
    """The whole of a move."""
    state.begin_volume_switch(switch(number, parent))
    state.set_branch_point(POINT)
    state.leave_volume()
    state.enter_volume(1000 * number)
    state.assign_writer(VolumeId(f"branch-{number}"), assignment(4, f"life {number}"))
    state.note_service(Epoch(4), unarchived=unarchived)


def test_a_volume_switch_step_by_step(writing: ControlState, path: Path) -> None:
    stages = []
    writing.begin_volume_switch(switch(1))
    steps: tuple[Callable[[], None], ...] = (
        lambda: writing.set_branch_point(POINT),
        writing.leave_volume,
        lambda: writing.enter_volume(5),
    )
    for step in steps:
        with pytest.raises(Internal):
            writing.begin_volume_switch(switch(2))
        assert writing.current.volume == VOLUME
        stages.append(writing.current.switch)
        step()
    assert stages == [
        switch(1),
        replace(switch(1), stage=SwitchStage.MAKING, point=POINT),
        replace(switch(1), stage=SwitchStage.LEAVING, point=POINT),
    ]
    assert writing.current.volume == "branch-1"
    assert writing.current.creation_epoch == 3
    assert writing.current.writer is None
    before = writing.current
    writing.close()
    again = ControlState.open(path)
    assert again.current == before
    again.close()


@pytest.mark.parametrize(("lsn", "inherited"), [(99, True), (100, True), (101, False)])
def test_a_clone_inherits_until_it_served_and_after_a_backtrack_to_its_parents_state(
    state: ControlState, lsn: int, *, inherited: bool
) -> None:
    enter(state, 1, "another cluster's")
    assert wire.identity(state.current) == ClusterIdentity(id="branch-1", inherited=True)
    state.assign_writer(VolumeId("branch-1"), assignment(5, "second"))
    assert not wire.identity(state.current).inherited
    state.begin_volume_switch(switch(2, "branch-1"))
    state.set_branch_point(replace(POINT, lsn=Lsn(lsn)))
    state.leave_volume()
    state.enter_volume(2000)
    for epoch in (4, 5):  # the first one is killed before it serves
        state.assign_writer(VolumeId("branch-2"), assignment(epoch, f"after {epoch}"))
        assert wire.identity(state.current) == ClusterIdentity(id="branch-1@3", inherited=inherited)


def test_a_backtrack_changes_the_clusters_id_and_inherits_nothing(writing: ControlState) -> None:
    assert wire.identity(writing.current) == ClusterIdentity(id=VOLUME)
    enter(writing, 1)
    assert wire.identity(writing.current) == ClusterIdentity(id=f"{VOLUME}@3")


def test_an_aborted_volume_switch_changes_nothing(writing: ControlState) -> None:
    before = writing.current
    writing.begin_volume_switch(switch(1))
    writing.abort_volume_switch()
    assert writing.current.given_up_volumes == {"branch-1"}
    assert (writing.current.volume, writing.current.writer) == (before.volume, before.writer)
    enter(writing, 2)


def test_volumes_left_long_ago_are_given_up_but_for_what_the_present_one_begins_with(
    writing: ControlState,
) -> None:
    for number in range(1, 8):
        enter(writing, number)
    durable = writing.current
    kept = {VOLUME, *(f"branch-{number}" for number in range(7 - FORMER_VOLUMES_KEPT, 8))}
    assert durable.complete_volumes == kept
    assert len(durable.volume_history) == 8
    service = SimpleNamespace(state=writing, settings={})
    task = _backup_task(Entry(service=service, spec=ClusterSpec()))
    left = [task.left_unix_ms.get(volume) for volume, _ in durable.volume_history]
    assert left == [*(from_ms for _, from_ms in durable.volume_history[1:]), None]


def test_volumes_that_the_backup_needs_are_kept_within_a_bound(writing: ControlState) -> None:
    unarchived = {VolumeId(f"branch-{number}") for number in range(1, 13)}
    for number in range(1, 13):
        enter(writing, number, unarchived=unarchived)
    first = 12 - FORMER_VOLUMES_KEPT - UNARCHIVED_VOLUMES_KEPT
    assert writing.current.complete_volumes == {VOLUME, *(f"branch-{n}" for n in range(first, 13))}
    writing.abandon_old_volumes({VolumeId(f"branch-{first}")})
    assert len(writing.current.complete_volumes) == FORMER_VOLUMES_KEPT + 3


def test_what_the_present_volume_begins_with_is_kept_some_deep(writing: ControlState) -> None:
    enter(writing, 1)
    for number in range(2, 15):
        enter(writing, number, f"branch-{number - 1}")
    first = 14 - MAX_ANCESTORS - FORMER_VOLUMES_KEPT
    assert writing.current.complete_volumes == {f"branch-{n}" for n in range(first, 15)}


def test_something_else_is_refused(path: Path) -> None:
    path.write_bytes(b"not a database, but long enough to look like one" * 100)
    with pytest.raises(CorruptData, match="not a database"):
        ControlState.open(path)


def test_epochs_only_grow_and_incarnations_get_one(state: ControlState) -> None:
    state.begin_creation(CREATION)
    with pytest.raises(Internal):
        state.assign_writer(VOLUME, assignment(2, "x"))
    state.finish_creation(VOLUME, 7)
    with pytest.raises(Internal):
        state.assign_writer(VOLUME, assignment(1, "x"))
    state.assign_writer(VOLUME, assignment(4, "x"))
    for refused in (assignment(4, "y"), assignment(3, "y"), assignment(5, "x")):
        with pytest.raises(Internal):
            state.assign_writer(VOLUME, refused)
    state.assign_writer(VOLUME, assignment(5, "y"))
    assert state.current.writer == assignment(5, "y")


def test_a_creation_that_was_given_up_cannot_end(state: ControlState) -> None:
    state.begin_creation(CREATION)
    second = Creation(volume=VolumeId("vol-2"), instance=InstanceName("db-1"), incarnation="y")
    state.begin_creation(second)
    with pytest.raises(Refused, match="given up"):
        state.finish_creation(VOLUME, 7)
    with pytest.raises(Refused, match="unknown"):
        state.finish_creation(VolumeId("vol-9"), 7)
    state.finish_creation(second.volume, 7)
    state.finish_creation(second.volume, 7)
    assert state.current.volume == second.volume
    assert state.current.known_volumes == {VOLUME, second.volume}
    with pytest.raises(Internal):  # there is a ready one
        state.begin_creation(
            Creation(volume=VolumeId("vol-3"), instance=InstanceName("db-1"), incarnation="z")
        )
    assert state.current.volume == second.volume


def test_at_most_one_assignment_is_pending(writing: ControlState) -> None:
    with pytest.raises(Internal):
        writing.note_service(Epoch(2))
    writing.assign_writer(VOLUME, assignment(3, "y"))
    writing.assign_writer(VOLUME, assignment(4, "z"))
    with pytest.raises(Internal):
        writing.note_service(Epoch(3))
    current = writing.current
    assert current.writer == assignment(4, "z")
    # Whose lease may not have ended: from the last one on that served.
    assert [(each.epoch, each.outcome) for each in current.former_writers] == [
        (2, Outcome.SERVED),
        (3, Outcome.FAILED),
    ]
    writing.note_service(Epoch(4))
    writing.assign_writer(VOLUME, assignment(5, "w"))
    assert [each.epoch for each in writing.current.former_writers] == [4]


def test_of_an_instance_that_never_serves_a_few_failures_are_remembered(
    writing: ControlState,
) -> None:
    for number in range(3, 40):
        writing.assign_writer(VOLUME, assignment(number, f"life {number}"))
    former_writers = writing.current.former_writers
    assert (former_writers[0].epoch, former_writers[0].outcome) == (2, Outcome.SERVED)
    assert [each.epoch for each in former_writers[1:]] == list(range(39 - FAILURES_KEPT, 39))


def test_a_switchover_is_from_the_writer_that_serves_and_ends_with_the_next(
    writing: ControlState,
) -> None:
    target = InstanceName("db-2")
    with pytest.raises(Internal):
        writing.begin_switchover(Switchover(epoch=Epoch(1), target=target))
    writing.begin_switchover(Switchover(epoch=Epoch(2), target=target))
    with pytest.raises(Internal):  # there is one
        writing.begin_switchover(Switchover(epoch=Epoch(2), target=target))
    writing.abort_switchover()
    assert writing.current.switchover is None
    writing.begin_switchover(Switchover(epoch=Epoch(2), target=target))
    writing.assign_writer(VOLUME, assignment(3, "y"))
    assert writing.current.switchover is None
    with pytest.raises(Internal):  # it does not serve yet
        writing.begin_switchover(Switchover(epoch=Epoch(3), target=target))


def test_an_instance_is_forgotten_but_not_the_epochs_it_had(writing: ControlState) -> None:
    writing.register_instance(INSTANCE)
    writing.remove_instance(INSTANCE.name)
    assert not writing.current.instances
    with pytest.raises(Internal):
        writing.assign_writer(VOLUME, assignment(3, "x"))


def test_a_refused_change_leaves_no_event(writing: ControlState) -> None:
    with pytest.raises(Internal):
        writing.assign_writer(VOLUME, assignment(3, "x"), happened(EventKind.FAILOVER_STARTED))
    assert writing.events_after(0) == []


def test_old_events_make_room_and_no_number_is_given_twice(state: ControlState) -> None:
    many = [happened(EventKind.INSTANCE_LOST)] * (events.KEPT_EVENTS + 10)
    state.record(*many)
    state.record(happened(EventKind.INSTANCE_REMOVED))
    told = state.events_after(0)
    assert len(told) == events.KEPT_EVENTS
    assert told[0].id == 12
    assert told[-1].id == state.current.last_event == events.KEPT_EVENTS + 11
