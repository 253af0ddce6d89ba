"""Goal: copies of a cluster that never had an instance get its master user, and a copy is
described as encrypted exactly if its volume is to be.

Method: RDS's handlers on an in-memory catalog. tests/e2e/clusters/test_aws_copies.py logs in to
such copies, and reads their files.
"""

from datetime import UTC, datetime

import pytest

from aws_api.records import Private
from tests.support.aws_api.fake_control import ENGINE

APP, COPY = {"DBClusterIdentifier": "app"}, {"DBClusterIdentifier": "copy"}
LOGIN = {"MasterUsername": "anna", "MasterUserPassword": "first-password"}
SNAPSHOT = {"DBClusterSnapshotIdentifier": "first"}
RESTORE = {**COPY, **ENGINE, "SnapshotIdentifier": "first"}
CLONE = {**COPY, "SourceDBClusterIdentifier": "app", "UseLatestRestorableTime": True}
SECOND = {
    "SourceDBClusterSnapshotIdentifier": "first",
    "TargetDBClusterSnapshotIdentifier": "second",
}
KEY = {"KmsKeyId": "alias/aws/rds"}


def create(rds, *, empty=True, **more):
    rds("CreateDBCluster", **APP, **ENGINE, **LOGIN, DatabaseName="shop", **more)
    if empty:
        rds.catalog.entries["app"].state.volume_id = ""


def by_a_copied_snapshot(rds):
    rds("CreateDBClusterSnapshot", **APP, **SNAPSHOT)
    rds("ModifyDBCluster", **APP, MasterUserPassword="later-password")
    rds("CopyDBClusterSnapshot", **SECOND)
    rds("DeleteDBClusterSnapshot", **SNAPSHOT)
    assert rds.snapshots()["second"]["Status"] == "available"
    rds("RestoreDBClusterFromSnapshot", **RESTORE | {"SnapshotIdentifier": "second"})


def by_a_final_snapshot(rds):
    rds("DeleteDBCluster", **APP, FinalDBSnapshotIdentifier="first")
    rds("RestoreDBClusterFromSnapshot", **RESTORE)


def by_a_clone(rds):
    rds("RestoreDBClusterToPointInTime", **CLONE, RestoreType="copy-on-write")


def by_a_time(rds):
    rds.now += 60
    to = datetime.fromtimestamp(rds.now - 30, UTC)
    rds("RestoreDBClusterToPointInTime", **COPY, SourceDBClusterIdentifier="app", RestoreToTime=to)


@pytest.mark.parametrize("copy", [by_a_copied_snapshot, by_a_final_snapshot, by_a_clone, by_a_time])
def test_the_copy_of_an_empty_cluster_is_set_up_like_it(rds, copy):
    create(rds, EngineVersion="18", StorageEncrypted=True)
    copy(rds)
    shown, spec = rds.cluster("copy"), rds.catalog.entries["copy"].spec
    assert (shown["MasterUsername"], shown["DatabaseName"]) == ("anna", "shop")
    assert (spec.HasField("origin"), spec.major, spec.encrypted) == (False, 18, True)
    private = rds.context.private(shown["DbClusterResourceId"])
    assert (private.password, private.needs_setup) == ("first-password", True)


@pytest.mark.parametrize("copy", [by_a_copied_snapshot, by_a_final_snapshot, by_a_clone])
def test_a_copy_gets_the_password_that_its_sources_volume_still_lacks(rds, copy):
    create(rds, empty=False)
    copy(rds)
    assert rds.catalog.entries["copy"].spec.HasField("origin")
    key = rds.cluster("copy")["DbClusterResourceId"]
    assert rds.context.private(key).password == "first-password"


def test_a_snapshots_password_is_deleted_with_it(rds):
    create(rds)
    rds("DeleteDBCluster", **APP, FinalDBSnapshotIdentifier="first")
    assert [each.password for each in rds.records.every(Private)] == ["first-password"]
    rds("DeleteDBClusterSnapshot", **SNAPSHOT)
    assert rds.records.every(Private) == []


@pytest.mark.parametrize(
    ("source", "copied_from"),
    [({"empty": False}, "us-west-2"), ({"empty": False, "StorageEncrypted": True}, ""), ({}, "")],
)
def test_a_restore_with_a_key_shares_no_unencrypted_pages(rds, source, copied_from):
    create(rds, **source)
    rds("CreateDBClusterSnapshot", **APP, **SNAPSHOT)
    shown = rds("RestoreDBClusterFromSnapshot", **RESTORE, **KEY)["DBCluster"]
    assert (shown["StorageEncrypted"], shown["KmsKeyId"]) == (True, KEY["KmsKeyId"])
    spec = rds.catalog.entries["copy"].spec
    assert spec.origin.source_region == copied_from
    assert spec.encrypted or "StorageEncrypted" in source


@pytest.mark.parametrize("empty", [False, True])
@pytest.mark.parametrize(
    ("call", "given"), [("RestoreDBClusterToPointInTime", CLONE), ("CopyDBClusterSnapshot", SECOND)]
)
@pytest.mark.parametrize("encrypted", [False, True])
def test_other_copies_take_a_key_only_for_an_encrypted_source(rds, call, given, empty, encrypted):
    create(rds, empty=empty, StorageEncrypted=encrypted)
    rds("CreateDBClusterSnapshot", **APP, **SNAPSHOT)
    if not encrypted:
        assert "is not encrypted" in rds.refusal(call, **given, **KEY).message
    (shown,) = rds(call, **given, **KEY if encrypted else {}).values()
    assert (shown["StorageEncrypted"], bool(shown.get("KmsKeyId"))) == (encrypted, encrypted)
