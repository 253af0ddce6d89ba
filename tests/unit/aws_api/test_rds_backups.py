"""Goal: RDS keeps daily snapshots, shows what the nodes and the archive can restore, restores from
the right one, and deletes backups only and always when it is asked to.

Method: the handlers on an in-memory catalog and archive listing, with a simulated clock.
tests/e2e/backups/test_aws.py restores real data.
"""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from aws_api.rds import backups
from aws_api.rds.describe import at
from aws_api.records import BackupDeletion
from boreal.errors import BadUsage
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from tests.support.aws_api.fake_control import ENGINE

DAY_S = 86_400.0
APP = {"DBClusterIdentifier": "app"}
NEW = {"DBClusterIdentifier": "new"}


def advance(rds, seconds):
    rds.now += seconds
    asyncio.run(backups.maintain(rds.context))


def create_with_instance(rds, **more):
    created = rds.create("app", **more)
    rds.context.change_private(created["DbClusterResourceId"], password="", needs_setup=False)
    rds.catalog.entries["app"].spec.instances.add(name="db-1")
    return created


def test_a_daily_snapshot_is_kept_for_the_retention_period(rds):
    create_with_instance(rds, BackupRetentionPeriod=14)
    rds.catalog.add(ClusterSpec(name="clone", instances=[{"name": "db-1"}]))  # asks for none
    for _ in range(30 * 4):
        advance(rds, DAY_S / 4)
    kept = [each["SnapshotCreateTime"].timestamp() for each in rds.snapshots().values()]
    assert len(kept) == 15  # the oldest is fourteen days old
    assert {later - earlier for earlier, later in pairwise(kept)} == {DAY_S}
    assert rds.now - kept[0] <= 14 * DAY_S


@pytest.mark.parametrize("end", ["with the cluster", "expiry", "by hand"])
def test_automated_backups_can_outlive_their_cluster(rds, end):
    resource_id = create_with_instance(rds)["DbClusterResourceId"]
    advance(rds, DAY_S)
    del rds.catalog.entries["app"].spec.instances[:]
    keep = end != "with the cluster"
    asked = {"SkipFinalSnapshot": True, "DeleteAutomatedBackups": not keep}
    rds("DeleteDBCluster", DBClusterIdentifier="app", **asked)
    kept = rds.snapshots().values()
    assert [each["Status"] for each in kept] == ["available"] * 2 * keep
    assert len(rds("DescribeDBClusterAutomatedBackups")["DBClusterAutomatedBackups"]) == keep
    for each in kept:
        arn = each["DBClusterSnapshotArn"]
        by_filter = [{"Name": "db-cluster-snapshot-id", "Values": [arn]}]
        for asked in ({"DBClusterSnapshotIdentifier": arn}, {"Filters": by_filter}):
            assert rds("DescribeDBClusterSnapshots", **asked)["DBClusterSnapshots"] == [each]
        assert rds("ListTagsForResource", ResourceName=arn) == {"TagList": []}
    if end == "by hand":
        rds("DeleteDBClusterAutomatedBackup", DbClusterResourceId=resource_id)
    elif end == "expiry":
        advance(rds, DAY_S + 1)
    assert rds.catalog.entries.keys() == {"main"}


def archive(rds, name, *spans, **more):
    """List an entry in the archive, with windows in seconds from now."""
    entry, now_us = rds.catalog.entries[name], round(rds.now * 1e6)
    for start, end in spans:
        from_us, to_us = now_us + round(start * 1e6), now_us + round(end * 1e6)
        entry.state.backup.windows.add(from_unix_us=from_us, to_unix_us=to_us)
    fleet, windows = rds.catalog.entries["main"].spec.uid, entry.state.backup.windows
    listed = rds.control.backups.archive.backups
    return listed.add(spec=entry.spec, fleet=fleet, windows=windows, **more)


def lose_fleet(rds):
    """Only the archive remains."""
    rds.catalog.entries.clear()
    rds.catalog.add(ClusterSpec(name="main"))
    rds.records.close()
    (rds.directory / "records.sqlite").unlink()
    rds.start()


def retained(rds, **asked):
    return rds("DescribeDBClusterAutomatedBackups", **asked)["DBClusterAutomatedBackups"]


def restored(rds, **asked):
    """The response, and the spec of the cluster, which is gone again."""
    shown = rds("RestoreDBClusterToPointInTime", **NEW, **asked)["DBCluster"]
    return shown, rds.catalog.entries.pop("new").spec


def test_the_retention_period_is_the_specs(rds):
    assert rds.create("app")["BackupRetentionPeriod"] == 1
    rds("ModifyDBCluster", **APP, BackupRetentionPeriod=14)
    spec = rds.catalog.entries["app"].spec
    assert spec.backup_retention_days == 14
    for days in (3, 0):
        spec.backup_retention_days = days
        assert rds.cluster("app")["BackupRetentionPeriod"] == days


def test_a_time_is_restored_from_the_nodes_else_from_the_archive_else_refused(rds, monkeypatch):
    rds.create("app")
    rds.now += 1000
    backup = archive(rds, "app", (-900.0004, -600), (-400, -30))
    rds.control.history_from["app"] = rds.now - 100
    shown = rds.cluster("app")
    assert shown["EarliestRestorableTime"] == at(rds.now - 900)
    assert shown["LatestRestorableTime"] == at(rds.now)

    def ago(seconds):
        return {"SourceDBClusterIdentifier": "app", "RestoreToTime": at(rds.now - seconds)}

    for seconds in (0, 100, 101, 400, 600, 900):
        origin = restored(rds, **ago(seconds))[1].origin
        expected = ("app", "") if seconds <= 100 else ("", backup.spec.uid)
        assert (origin.source, origin.archive.backup) == expected
        assert origin.unix_us == (rds.now - seconds) * 1e6
    for seconds in (-1, 500, 901):
        refused = rds.refusal("RestoreDBClusterToPointInTime", **NEW, **ago(seconds))
        assert refused.code == "InvalidRestoreFault"
        assert refused.message.count("from 1970") == 2
        assert "13:48:20.000+00:00 to 1970-01-12T13:53:20.000+00:00, and from" in refused.message

    async def history_has_moved_on(spec):
        if spec.origin.source:
            raise BadUsage("the oldest state that is kept is later")
        return rds.catalog.add(spec)

    monkeypatch.setattr(rds.catalog, "create", history_has_moved_on)
    assert restored(rds, **ago(100))[1].origin.archive.backup


def test_a_retained_backup_is_restored_without_a_secret(rds):
    created = rds.create("app")
    rds.now += 200
    archive(rds, "app", (-190, 0))
    rds("DeleteDBCluster", **APP, SkipFinalSnapshot=True, DeleteAutomatedBackups=False)
    (window,) = (each["RestoreWindow"] for each in retained(rds, **APP))
    assert window == {"EarliestTime": at(rds.now - 190), "LatestTime": at(rds.now)}
    source = {"SourceDbClusterResourceId": created["DbClusterResourceId"]}
    assert "MasterUserSecret" not in restored(rds, **source, RestoreToTime=at(rds.now - 150))[0]


def test_a_deletion_outlasts_an_outage_of_the_store_and_a_restart(rds):
    source = {"SourceDbClusterResourceId": rds.create("app")["DbClusterResourceId"]}
    archive(rds, "app", (0, 0))
    rds.control.backups.down = True
    rds("DeleteDBCluster", **APP, SkipFinalSnapshot=True)
    rds.records.close()
    rds.start()
    assert [each["Status"] for each in retained(rds)] == ["deleting"]
    asked = {**NEW, **source, "UseLatestRestorableTime": True}
    assert "being deleted" in rds.refusal("RestoreDBClusterToPointInTime", **asked).message
    rds.control.backups.down = False
    rds.reconcile()
    assert not rds.control.backups.archive.backups
    assert (retained(rds), rds.records.every(BackupDeletion)) == ([], [])


def test_a_refused_deletion_does_not_delete_the_backup_after_a_later_drop(rds, monkeypatch):
    async def refuse(*_, **__):
        raise BadUsage("an external instance is alive")

    resource_id = rds.create("app")["DbClusterResourceId"]
    archive(rds, "app", (0, 0))
    refused = rds.refusal("DeleteDBClusterAutomatedBackup", DbClusterResourceId=resource_id)
    assert refused.code == "InvalidDBClusterAutomatedBackupStateFault"
    monkeypatch.setattr(rds.catalog, "delete", refuse)
    rds.refusal("DeleteDBCluster", **APP, SkipFinalSnapshot=True)
    del rds.catalog.entries["app"]
    rds.reconcile()
    assert [each["Status"] for each in retained(rds)] == ["retained"]


@pytest.mark.parametrize("namesake", [False, True])
def test_an_identifier_never_passes_to_an_archived_snapshot(rds, namesake):
    monday = {"DBClusterSnapshotIdentifier": "monday"}
    spec = {"name": "monday", "snapshot": True, "origin": {"source": "main"}}
    rds.catalog.add(ClusterSpec(**spec))
    archive(rds, "monday", (0, 0))
    lose_fleet(rds)
    (archived,) = rds.snapshots()
    if namesake:
        rds.catalog.add(ClusterSpec(**spec))
        assert rds.snapshots().keys() == {"monday", archived}
        rds("DeleteDBClusterSnapshot", **monday)
        assert "not found" in rds.refusal("DescribeDBClusterSnapshots", **monday).message
    else:
        (found,) = rds("DescribeDBClusterSnapshots", **monday)["DBClusterSnapshots"]
        assert found["DBClusterSnapshotIdentifier"] == archived
        rds("RestoreDBClusterFromSnapshot", SnapshotIdentifier="monday", **NEW, **ENGINE)
    assert "not found" in rds.refusal("DeleteDBClusterSnapshot", **monday).message
    assert rds.snapshots().keys() == {archived}


def test_what_a_lost_fleet_left_is_described_and_never_expires(rds):
    resource_id = create_with_instance(rds, DatabaseName="orders")["DbClusterResourceId"]
    advance(rds, DAY_S)
    origin = {"source": "app", "source_uid": rds.catalog.entries["app"].spec.uid}
    rds.catalog.add(ClusterSpec(name="kept", snapshot=True, origin=origin))  # as `boreal` does
    for name in list(rds.catalog.entries):
        archive(rds, name, (0, 0), master_key="fingerprint")
    archive(rds, "app").spec.MergeFrom(ClusterSpec(uid="newer", attributes={"aws": "[1]"}))
    lose_fleet(rds)
    rds.catalog.add(ClusterSpec(name="kept", snapshot=True, origin={"source": "main"}))
    assert sorted(each["DBClusterIdentifier"] for each in retained(rds)) == ["app", "main"]
    advance(rds, 40 * DAY_S)
    _, archived, daily = rds.snapshots()
    assert (archived[:5], daily[:8]) == ("kept-", "rds:app-")

    asked = {"SnapshotIdentifier": archived, **NEW, **ENGINE}
    shown = rds("RestoreDBClusterFromSnapshot", **asked)["DBCluster"]
    assert (shown["MasterUsername"], shown["DatabaseName"]) == ("anna", "orders")
    assert "MasterUserSecret" not in shown
    assert rds.catalog.entries["new"].spec.encrypted
    arn = rds.snapshots()[archived]["DBClusterSnapshotArn"]
    refused = rds.refusal("AddTagsToResource", ResourceName=arn, Tags=[{"Key": "a", "Value": "b"}])
    assert "only in the archive" in refused.message
    rds("DeleteDBClusterSnapshot", DBClusterSnapshotIdentifier=archived)
    rds("DeleteDBClusterAutomatedBackup", DbClusterResourceId=resource_id)
    assert rds.snapshots().keys() == {"kept"}
    assert [each["DBClusterIdentifier"] for each in retained(rds)] == ["main"]


@pytest.mark.parametrize("end", ["archived", "failing", "slow"])
def test_a_snapshot_waits_for_an_archive_that_outlives_the_fleet_but_not_for_ever(rds, end):
    rds.control.backups.archive.in_data_dir = False
    rds("CreateDBClusterSnapshot", DBClusterIdentifier="main", DBClusterSnapshotIdentifier="s")
    entry = rds.catalog.entries["snapshot-s"]
    entry.spec.backup_retention_days = 1
    assert rds.snapshots()["s"]["Status"] == "creating"
    if end == "archived":
        archive(rds, "snapshot-s", (0, 0))
    elif end == "failing":
        entry.state.backup.error = "the store is full"
    else:
        rds.now += 600
    assert rds.snapshots()["s"]["Status"] == "available"
    rds.control.backups.down = True
    rds("DeleteDBClusterSnapshot", DBClusterSnapshotIdentifier="s")
    assert not rds.snapshots()
    rds.control.backups.down = False
    rds.reconcile()
    assert not rds.control.backups.archive.backups


@pytest.mark.parametrize("fails", [False, True])
def test_statuses_during_and_after_a_long_restore(rds, fails):
    archive(rds, "main", (0, 0))
    lose_fleet(rds)
    source = {"SourceDbClusterResourceId": retained(rds)[0]["DbClusterResourceId"]}
    rds("RestoreDBClusterToPointInTime", **NEW, **source, UseLatestRestorableTime=True)
    instance = {"DBInstanceIdentifier": "one", "DBInstanceClass": "db.t4g.medium", **ENGINE}
    rds("CreateDBInstance", **NEW, **instance)
    state = rds.catalog.entries["new"].state
    state.restore.done_bytes, state.restore.total_bytes = 30, 120
    rds.now += 3600

    def statuses():
        return rds.cluster("new")["Status"], rds.instances()["one"]["DBInstanceStatus"]

    assert statuses() == ("creating", "creating")
    assert rds.cluster("new")["PercentProgress"] == "25"
    assert "LatestRestorableTime" not in rds.cluster("new")
    if fails:
        state.restore.failed = True
        assert statuses() == ("incompatible-restore", "incompatible-restore")
        rds("DeleteDBInstance", DBInstanceIdentifier="one")
        rds("DeleteDBCluster", **NEW, SkipFinalSnapshot=True)
        assert "new" not in rds.catalog.entries
    else:
        state.CopyFrom(ClusterState(phase=ClusterState.STARTING, volume_id="filled"))
        assert statuses() == ("available", "creating")
        rds.now += 601
        assert statuses() == ("available", "failed")


def test_a_clock_that_was_ahead_neither_deletes_nor_stops_daily_snapshots(rds):
    create_with_instance(rds, BackupRetentionPeriod=7)
    advance(rds, DAY_S)
    before, true_s = rds.snapshots().keys(), rds.now
    rds.now += 30 * DAY_S
    asyncio.run(backups.maintain(rds.context, true_s))
    rds.now = true_s
    advance(rds, DAY_S)
    assert before < rds.snapshots().keys()
    assert len(rds.snapshots()) == 3


def test_nothing_of_another_fleet_is_deleted_while_it_runs(rds):
    rds.catalog.add(ClusterSpec(name="kept", snapshot=True, origin={"source": "main"}))
    for name in ("main", "kept"):
        archive(rds, name, (0, 0), fleet_runs=True)
    lose_fleet(rds)
    (snapshot,), resource_id = rds.snapshots(), retained(rds)[0]["DbClusterResourceId"]
    for refused in (
        rds.refusal("DeleteDBClusterAutomatedBackup", DbClusterResourceId=resource_id),
        rds.refusal("DeleteDBClusterSnapshot", DBClusterSnapshotIdentifier=snapshot),
    ):
        assert "another fleet" in refused.message
    assert rds.records.every(BackupDeletion) == []
