"""Goal: a restore from the archive gives a cluster that works like any other, or fails with its
cause and leaves nothing; it outlasts the death of every process that takes part.

Method: the shared fleet's first cluster is the source. Damage is done to copies of its archive. To
catch a restore midway, one node's page process is stopped, which holds up the base image.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import psutil
import pymysql
import pytest

from boreal.archive.store.directory import PARTIAL
from boreal.client.backups import restore_spec
from boreal.quorum.terms import term_of
from boreal.rpc.generated.replicator_pb2 import Backup
from tests.e2e.backups.helpers import (
    archive_directory,
    await_restorable,
    begin_restore,
    cluster_of,
    now_us,
    state_of,
    time_text,
    with_password,
)
from tests.e2e.clones import volumes
from tests.e2e.disks import lose_disk, whole
from tests.e2e.local import local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.incidents import expect
from tests.support.waiting import until

SUM = "select count(*), sum(n) from restored"


@pytest.fixture(scope="module")
def source(fleet):
    """The first cluster's backup, which has the table `restored` in its WAL."""
    await_restorable(fleet)
    fleet.query("create table restored as select n from generate_series(1, 5000) n")
    await_restorable(fleet)
    return Backup(spec=fleet.entry().spec)


def copies_since(fleet, before):
    return volumes(fleet) - before


@contextmanager
def stopped_pages(fleet, node):
    """Stop a node's page process; afterwards kill it, so that the node starts another."""
    (process,) = psutil.Process(fleet.pid(node)).children()
    expect("restart")
    process.suspend()
    try:
        yield
    finally:
        with suppress(psutil.NoSuchProcess):
            process.kill()


def flip_a_byte(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


@pytest.mark.parametrize(
    ("kind", "damage"),
    [
        pytest.param("parts", flip_a_byte, marks=pytest.mark.long),
        ("wal", flip_a_byte),
        pytest.param("parts", lambda path: path.unlink(), marks=pytest.mark.long),
    ],
    ids=["damaged pages", "damaged WAL", "missing pages"],
)
def test_a_bad_object_is_named_and_nothing_stays(fleet, archive, source, name, kind, damage):
    before = volumes(fleet)
    with archive_directory() as copy:
        copy_archive(archive, copy)
        objects = list((copy / "volumes" / fleet.entry().state.volume_id / kind).iterdir())
        for path in objects:
            damage(path)
        begin_restore(fleet, source, name, copy.as_uri())
        until(lambda: state_of(fleet, name).restore.failed, "the restore to fail")
    state = state_of(fleet, name)
    assert any(path.name in state.restore.error for path in objects), state.restore.error
    assert not state.volume_id
    until(lambda: not copies_since(fleet, before), "the nodes to delete the volume")


def copy_archive(archive, copy):
    """Records first: the objects that they promise are then in the copy too."""
    for part in ("backups", "volumes"):
        shutil.copytree(archive / part, copy / part, ignore=shutil.ignore_patterns(f"*{PARTIAL}"))


@pytest.fixture(scope="module")
def restored(fleet, source, tmp_path_factory):
    """A cluster whose restore saw the death of the replicator, the control plane and a node.

    The command has a key, which it must grant to the next replicator too.
    """
    name, before, key = "restored", volumes(fleet), tmp_path_factory.mktemp("key") / "key"
    key.write_text("ab" * 32)
    command = (
        "restore",
        name,
        f"--archive={fleet.config.fleet.archive_url}",
        f"--master-key={key}",
    )

    def begun(other_than=frozenset()):
        copies = copies_since(fleet, before) - other_than
        return copies if len(copies) == 6 else None

    with ThreadPoolExecutor(1) as thread:
        with stopped_pages(fleet, "sn-2"):
            restoring = thread.submit(
                fleet.boreal, *command, f"--from={source.spec.uid}", "--retention=0"
            )
            first = until(begun, "the volume")
            fleet.boreal("kill", "replicator")  # the control plane starts the next
            second = until(lambda: begun(first), "the next replicator's volume")
            fleet.boreal("kill", "control")
            fleet.boreal("restart", "control")
            assert not state_of(fleet, name).volume_id
            fleet.boreal("kill", "sn-2")
        try:
            until(lambda: "sn-2" in state_of(fleet, name).restore.error, "the node to be named")
            assert not state_of(fleet, name).restore.failed
        finally:
            fleet.boreal("restart", "sn-2")
        restoring.result()
    assert {copy.name for copy in second} == {state_of(fleet, name).volume_id}
    until(lambda: copies_since(fleet, before) == second, "the first volume to be deleted")
    yield cluster_of(fleet, name)
    fleet.boreal("drop", name, "--yes")


def test_a_restore_outlasts_a_node_the_replicator_and_the_control_plane(fleet, restored):
    assert restored.entry().spec.origin.archive.needs_grant
    assert restored.query(SUM) == fleet.query(SUM)
    assert term_of(restored.instance_status(restored.writer_name()).volume.epoch) > 0
    assert "0  pages differ" in restored.boreal("verify")


def test_a_restore_has_the_opt_out_of_its_backup(fleet, source, names):
    original, strict, lenient = names(), names(), names()
    fleet.boreal("create", original, "--no-like-aurora", "--retention=1")
    await_restorable(fleet, name=original)
    opted_out = Backup(spec=cluster_of(fleet, original).entry().spec)
    specs = {True: restore_spec(source, strict), False: restore_spec(opted_out, lenient)}
    for is_like_aurora, spec in specs.items():
        fleet.catalog(lambda catalog, spec=spec: catalog.create(spec))
        until(lambda spec=spec: state_of(fleet, spec.name).volume_id, "the restore")
        assert state_of(fleet, spec.name).like_aurora is is_like_aurora


@pytest.mark.long
def test_a_restored_cluster_works_like_any_other(fleet, restored, name):
    expected = fleet.query(SUM)
    restored.query("create table later as select 1 as n")
    before_us = now_us()
    restored.query("delete from restored")
    restored.boreal("add-reader")
    restored.boreal("failover")
    assert restored.query(SUM) == [(0, None)]
    fleet.boreal("clone", name, "--from=restored", f"--at={time_text(before_us)}")
    assert cluster_of(fleet, name).query(SUM) == expected
    restored.boreal("backtrack", f"--to={time_text(before_us)}")
    assert restored.query(SUM) == expected
    assert restored.query("table later") == [(1,)]


# --- another fleet -------------------------------------------------------------------------------


@pytest.mark.long
def test_a_restored_volume_is_rebuilt_and_passes_the_offline_check(fleet, archive, name):
    """Its lineage begins in earlier WAL segments than its WAL, with several writers."""
    fleet.boreal("create", name, "--retention=0")
    aged = cluster_of(fleet, name)
    for number in range(2):
        aged.query(f"create table aged{number} as select generate_series(1, 4000) as n")
        aged.query("select pg_logical_emit_message(true, 'a segment', repeat('x', 1 << 24))")
        aged.boreal("kill", aged.writer_name())
    aged.query("checkpoint")
    aged.take_bundle()
    aged.boreal("backups", "retention", "1")
    await_restorable(fleet, name=name)
    aged.boreal("kill", aged.writer_name())
    aged.query("delete from aged1 where n > 10")
    await_restorable(fleet, name=name)
    with local_cluster("--readers=0", "--postgres=bundled") as other:
        other.boreal("restore", "again", f"--archive={archive}", f"--from={name}")
        again = cluster_of(other, "again")
        lose_disk(other, "sn-1")
        whole(again)
        assert again.query("select count(*) from aged1") == [(10,)]
        assert "0  pages differ" in again.boreal("verify")
        other.boreal("down")
        for node in ("sn-1", "sn-2"):
            check = (sys.executable, "-m", "storage_node.check", other.directory / node)
            done = subprocess.run(check, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_mysql_on_another_fleet():
    options = ("--engine=mysql", "--readers=0")
    with archive_directory() as archive:
        backed_up = (f"--archive={archive}", "--archive-timeout=1s")
        with local_cluster(*options, *backed_up, kind=MysqlCluster) as lost:
            await_restorable(lost)
            lost.run("create table t (n int primary key)", "insert into t values (1)")
            lost.boreal("kill", lost.writer_name())
            lost.run("insert into t values (2)", "create user keeps identified by 'its-own'")
            await_restorable(lost)
            theirs, ((uuid,),) = (
                lost.config.fleet.master_password,
                lost.query("select @@server_uuid"),
            )
        with local_cluster(*options, kind=MysqlCluster) as other:
            other.boreal("restore", "again", f"--archive={archive}")
            again, ours = cluster_of(other, "again"), other.config.fleet.master_password
            assert again.query("select sum(n), @@server_uuid = '" + uuid + "' from t") == [(3, 0)]
            with pytest.raises(pymysql.OperationalError, match="Access denied"):
                again.connect(with_password(again.dsn, ours, theirs))
            assert "0  pages differ" in again.boreal("verify")

            again.boreal("add-reader")
            before_us = now_us()
            again.run("insert into t values (4)")
            again.await_replay()
            again.boreal("failover")
            assert again.query("select sum(n) from t") == [(7,)]
            again.boreal("backtrack", f"--to={time_text(before_us)}")
            assert again.query("select sum(n) from t") == [(3,)]

            again.run("alter user boreal identified by 'chosen-later'")
            again.boreal("kill", again.writer_name())
            assert again.query("select 1", with_password(again.dsn, ours, "chosen-later"))
