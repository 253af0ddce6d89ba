"""Goal: the replicator keeps a backup whole and its windows true, whatever happens to the cluster,
the store or the replicator itself, and shows a gap where there is one.

Method: the shared fleet, and fleets of their own for WAL retention. The store fails because a file
takes its directory's place. A backup counts as right if a restore of it has the expected rows.
"""

from __future__ import annotations

import asyncio
import shutil
import signal
from contextlib import contextmanager

import psutil
import pytest

from boreal.archive.history import DAY_US
from boreal.archive.objects import Archive
from boreal.archive.store import Store
from boreal.client.backups import restore_spec
from boreal.errors import BadUsage
from boreal.local.processes import LocalProcesses
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from tests.e2e.backups.helpers import (
    archive_directory,
    await_restorable,
    backups_named,
    cluster_of,
    now_us,
    refused,
    time_text,
    windows,
)
from tests.e2e.local import NODES, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.roles import ask_control
from tests.e2e.wal import go_on, moved_past, starts
from tests.support.waiting import until


def backups(fleet, call):
    return ask_control(fleet, lambda control: call(control.backups))


def archived_state(fleet, snapshot):
    """The snapshot's state, once the archive can restore it."""
    until(lambda: windows(fleet, snapshot.name), f"{snapshot.name} to be archived")
    return fleet.catalog(lambda catalog: catalog.get(snapshot.name)).state


def listed(fleet, uid, *, cached=False):
    listing = backups(fleet, lambda client: client.listing(cached=cached))
    assert not listing.problems
    return next((backup for backup in listing.backups if backup.spec.uid == uid), None)


def entry(fleet, name=""):
    return fleet.catalog(lambda catalog: catalog.get(name))


def change(fleet, name, **fields):
    def apply(spec):
        for field, value in fields.items():
            setattr(spec, field, value)

    fleet.catalog(lambda catalog: catalog.update(name, apply))


def branch(fleet, name, source="", **fields):
    """A clone without instances, or a snapshot."""
    spec = ClusterSpec(name=name, origin=Origin(source=source), **fields)
    return fleet.catalog(lambda catalog: catalog.create(spec)).spec


def restored(fleet, uid, name, unix_us=0):
    spec = restore_spec(listed(fleet, uid), name)
    spec.origin.unix_us = unix_us
    spec.instances.add()
    spec = fleet.catalog(lambda catalog: catalog.create(spec)).spec
    backups(fleet, lambda client: client.wait_restored(spec))
    fleet.boreal("wait", f"--cluster={name}")
    return cluster_of(fleet, name)


def objects(archive, volume, kind):
    return sorted((archive / "volumes" / volume / kind).glob("*"))


@contextmanager
def frozen(fleet):
    """The replicator is stopped within it."""
    processes = LocalProcesses(fleet.directory)
    processes.pause("replicator")
    try:
        yield
    finally:
        processes.resume("replicator")


@contextmanager
def failing(fleet, archive):
    aside = archive.with_name(f"{archive.name}-aside")
    with frozen(fleet):
        archive.rename(aside)
        archive.touch()
    try:
        yield
    finally:
        with frozen(fleet):
            archive.unlink()
            aside.rename(archive)


def test_kills_and_a_failing_store_leave_no_gap(fleet, archive, names):
    name = names()  # a clone, so that other tests need not restore its large record
    fleet.boreal("clone", name, "--retention=1")
    cluster = cluster_of(fleet, name)
    began = await_restorable(fleet, name=name)
    cluster.query("create table archived (n int)")
    with failing(fleet, archive):
        until(lambda: str(archive) in cluster.entry().state.backup.error, "the store's error")
        cluster.query("insert into archived values (1)")
        written = now_us()
        until(lambda: cluster.entry().state.backup.lag_bytes > 0, "the lag")
        assert windows(fleet, name)[-1].to_unix_us < written
    await_restorable(fleet, name=name)
    until(lambda: not cluster.entry().state.backup.error, "the error to end")

    fleet.boreal("kill", "replicator")
    cluster.query(
        "select pg_logical_emit_message(true, 'longer than an object', repeat('x', 20e6::int))"
    )
    cluster.boreal("kill", "db-1")
    cluster.query("insert into archived values (2)")
    target = now_us()
    cluster.query("insert into archived values (3)")
    await_restorable(fleet, name=name)
    assert windows(fleet, name)[-1].from_unix_us <= began
    copy = restored(fleet, cluster.entry().spec.uid, names(), target)
    assert copy.query("select sum(n) from archived") == [(3,)]


@pytest.mark.long
def test_a_backup_follows_a_backtrack_and_outlives_its_cluster(fleet, archive, names):
    name, again = names(), names()
    fleet.boreal("clone", name, "--retention=2")
    cluster, began = cluster_of(fleet, name), await_restorable(fleet, name=name)
    uid = cluster.entry().spec.uid
    cluster.query("create table followed as select 1 n")
    target = now_us()
    with frozen(fleet):  # so that it finds WAL on the volume that was left
        cluster.query("insert into followed values (10)")
        undone = now_us()
        fleet.boreal("backtrack", f"--cluster={name}", f"--to={time_text(target)}")
    await_restorable(fleet, name=name)
    (window,) = windows(fleet, name)
    assert window.from_unix_us <= undone
    assert began < window.to_unix_us
    assert not objects(archive, cluster.entry().state.volume_id, "images")
    with pytest.raises(BadUsage, match="still writes"):
        backups(fleet, lambda client: client.delete(uid))

    cluster.query("insert into followed values (100)")
    fleet.boreal("drop", name, "--yes")
    until(lambda: listed(fleet, uid, cached=True).dropped_unix_ms > 0, "the backup to be dropped")
    assert restored(fleet, uid, names()).query("select sum(n) from followed") == [(101,)]

    restore = ("restore", again, f"--from={name}")
    assert "cannot be restored" in refused(fleet, *restore, "--to=1 day ago")
    branch(fleet, name)  # the name is reused, by a cluster whose history lacks the table
    fleet.boreal(*restore, f"--to={time_text(undone)}")
    assert cluster_of(fleet, again).query("select sum(n) from followed") == [(11,)]
    assert entry(fleet, again).spec.backup_retention_days == 7
    fleet.boreal("backups", "retention", "0", f"--cluster={again}")
    assert entry(fleet, again).spec.backup_retention_days == 0
    assert "nothing was deleted" in refused(fleet, "backups", "delete", name)
    fleet.boreal("backups", "delete", uid, "--yes")
    assert backups_named(fleet, name) == []
    assert listed(fleet, uid, cached=True) is None


def test_a_snapshot_needs_a_base_image_only_if_its_source_has_no_backup(fleet, archive, names):
    linked, clone, own = names(), names(), names()
    await_restorable(fleet)
    fleet.query("create table snapshotted as select 1 n")
    branch(fleet, clone)
    specs = [branch(fleet, linked, snapshot=True), branch(fleet, own, clone, snapshot=True)]
    states = [archived_state(fleet, spec) for spec in specs]
    assert [len(objects(archive, each.volume_id, "images")) for each in states] == [0, 1]
    assert restored(fleet, specs[1].uid, names()).query("table snapshotted") == [(1,)]
    for spec in specs:
        fleet.boreal("drop", spec.name, "--yes")
        until(lambda spec=spec: not (archive / "backups" / spec.uid).exists(), "its deletion")
    assert not (archive / "volumes" / states[1].volume_id).exists()


@pytest.mark.long
def test_a_paused_cluster_stays_restorable_and_a_lost_image_is_replaced(fleet, archive, name):
    spec = branch(fleet, name, backup_retention_days=1)
    change(fleet, name, power=ClusterSpec.PAUSED)
    first = await_restorable(fleet, name=name)
    volume = entry(fleet, name).state.volume_id
    wal = objects(archive, volume, "wal")
    change(fleet, name, backup_retention_days=0)
    until(lambda: not entry(fleet, name).state.HasField("backup"), "the backup to end")
    assert listed(fleet, spec.uid).dropped_unix_ms == 0
    change(fleet, name, backup_retention_days=2)
    await_restorable(fleet, name=name)
    assert len(windows(fleet, name)) == 1
    assert objects(archive, volume, "wal") == wal

    with frozen(fleet):
        shutil.rmtree(archive / "volumes" / volume)
        (archive / "backups" / spec.uid).unlink()
    change(fleet, name, backup_retention_days=3)
    await_restorable(fleet, name=name)
    assert windows(fleet, name)[0].from_unix_us > first
    assert len(objects(archive, volume, "images")) == 1

    (lost,) = backups(fleet, lambda client: client.listing()).problems
    assert f"{volume}/images/* is missing" in lost
    fleet.boreal("drop", name, "--yes")
    fleet.boreal("backups", "delete", spec.uid, "--yes")
    assert listed(fleet, spec.uid) is None


@pytest.mark.long
def test_a_start_expires_a_dropped_backup_and_repairs_a_damaged_record(fleet, archive, name):
    began, uid = await_restorable(fleet), branch(fleet, name, backup_retention_days=1).uid
    await_restorable(fleet, name=name)
    volume = entry(fleet, name).state.volume_id
    fleet.boreal("drop", name, "--yes")
    until(lambda: listed(fleet, uid).dropped_unix_ms > 0, "the backup to be dropped")

    async def age():
        opened = Archive(Store(archive.as_uri()))
        record = await opened.record(uid)
        record.ended_unix_us -= 2 * DAY_US
        record.retained_us = 2 * DAY_US
        await opened.put_record(record)

    asyncio.run(age())
    fleet.boreal("restart", "replicator")
    until(lambda: not (archive / "backups" / uid).exists(), "the backup to expire")
    assert not (archive / "volumes" / volume).exists()

    LocalProcesses(fleet.directory).pause("replicator")
    (archive / "backups" / fleet.entry().spec.uid).write_bytes(b"damaged")
    fleet.boreal("kill", "replicator")
    await_restorable(fleet)
    assert windows(fleet)[-1].from_unix_us <= began


@pytest.mark.long
def test_mysql_is_archived_across_a_crash_a_backtrack_and_a_snapshot():
    with (
        archive_directory() as archive,
        local_cluster(
            *("--engine=mysql", "--readers=0", f"--archive={archive}", "--archive-timeout=1s"),
            kind=MysqlCluster,
        ) as fleet,
    ):
        await_restorable(fleet)
        fleet.run("create table t (n int primary key)", "insert into t values (1)")
        target = now_us()
        fleet.boreal("kill", "db-1")
        fleet.run("insert into t values (10)")
        undone = now_us()
        fleet.boreal("backtrack", f"--to={time_text(target)}")
        fleet.run("insert into t values (100)")
        snapshot = branch(fleet, "kept", snapshot=True)
        archived_state(fleet, snapshot)
        assert len(list(archive.glob("volumes/*/images/*"))) == 1
        total = "select sum(n) from t"
        assert restored(fleet, snapshot.uid, "later").query(total) == [(101,)]
        assert restored(fleet, fleet.entry().spec.uid, "undone", undone).query(total) == [(11,)]


@pytest.mark.long
@pytest.mark.expects("restart")
def test_wal_is_retained_up_to_a_limit_and_a_gap_ends_with_a_base_image():
    options = ("--page-copies=3", "--history-size=0", "--window=1s", "--retain-log-mib=16")
    with (
        archive_directory() as archive,
        local_cluster(
            "--readers=0", "--encrypt", f"--archive={archive}", "--archive-timeout=1s", *options
        ) as fleet,
    ):
        fleet.query("create table filled (n int)")
        began = await_restorable(fleet)
        with failing(fleet, archive):
            go_on(fleet, 4)
            fleet.boreal("restart", "sn-2")
            go_on(fleet, 4)
        await_restorable(fleet)
        (window,) = windows(fleet)
        assert window.from_unix_us <= began

        for node in NODES:
            fleet.restart_with(node, "--backup-retention-mib=16")
        fleet.query(
            "create table wide as select repeat(md5(n::text), 30) from generate_series(1, 1e5) n"
        )
        await_restorable(fleet)
        state = fleet.entry().state
        with failing(fleet, archive):
            archived = fleet.take_bundle()
            go_on(fleet, 1)
            in_gap = now_us()
            while min(starts(fleet).values()) <= archived:
                go_on(fleet, 1)
            moved_past(fleet, archived)
            parts = len(
                objects(archive.with_name(f"{archive.name}-aside"), state.volume_id, "parts")
            )
        until(lambda: len(objects(archive, state.volume_id, "parts")) > parts + 1, "an export")
        for node in NODES:
            for page_process in psutil.Process(fleet.pid(node)).children():
                page_process.kill()
        await_restorable(fleet)
        before, after = windows(fleet)
        assert before.to_unix_us < in_gap < after.from_unix_us
        assert listed(fleet, fleet.entry().spec.uid).master_key
        copy = restored(fleet, fleet.entry().spec.uid, "copy")
        for table in ("filled", "wide"):
            counted = f"select count(*) from {table}"
            assert copy.query(counted) == fleet.query(counted)


@pytest.mark.expects("restart")
@pytest.mark.long
def test_sigterm_archives_the_rest_and_a_rolled_back_fleet_is_refused(tmp_path):
    with (
        archive_directory() as archive,
        local_cluster("--readers=0", f"--archive={archive}", "--archive-timeout=1h") as fleet,
    ):
        until(lambda: windows(fleet), "the first base image")
        fleet.query("create table stopped as select 1 n")
        written, replicator = now_us(), psutil.Process(fleet.pid("replicator"))
        with frozen(fleet):
            replicator.send_signal(signal.SIGTERM)
        replicator.wait(60)
        newest = max(int(each.name.rpartition("-")[2]) for each in archive.glob("volumes/*/wal/*"))
        assert newest > written

        fleet.boreal("down")
        for node in NODES:
            shutil.copytree(fleet.directory / node, tmp_path / node)
        fleet.up()
        fleet.query("insert into stopped values (2)")
        fleet.boreal("down")
        for node in NODES:
            shutil.rmtree(fleet.directory / node)
            shutil.move(tmp_path / node, fleet.directory / node)
        fleet.up()
        until(lambda: "another history" in fleet.entry().state.backup.error, "the refusal")
        assert restored(fleet, fleet.entry().spec.uid, "copy").query("table stopped") == [
            (1,),
            (2,),
        ]
