"""Goal: the RDS API shows and changes what is in the catalog, whichever front end put it there.

Method: its handlers on an in-memory catalog.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
from botocore.session import Session

from aws_api.records import Private, Secret
from aws_api.refusals import log_allowed
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.model.import_record import Record, Stage
from boreal.rpc.generated.catalog_pb2 import (
    ClusterSpec,
    ClusterState,
    InstanceSpec,
    Origin,
    Placement,
)
from tests.support.aws_api.fake_control import ENGINE, opt_out

SKIP = {"SkipFinalSnapshot": True}


def statuses(rds):
    return {name: each["DBInstanceStatus"] for name, each in rds.instances().items()}


def test_another_front_ends_clone_inherits_and_keeps_what_it_set(rds):
    rds.create("app", DatabaseName="orders", StorageEncrypted=True)
    size = {"cpus": 1, "memory_mib": 512}
    instances = [InstanceSpec(name="db-1", tier=3, size=size)]
    spec = ClusterSpec(name="dev", origin={"source": "app"}, pause_after_s=60, instances=instances)
    rds.catalog.add(spec)
    rds("ModifyDBCluster", DBClusterIdentifier="dev", DeletionProtection=True)
    rds("DeleteDBCluster", DBClusterIdentifier="app", **SKIP)
    found = rds.cluster("dev")
    assert (found["MasterUsername"], found["DatabaseName"]) == ("anna", "orders")
    assert found["StorageEncrypted"]
    assert found["BackupRetentionPeriod"] == 0
    assert found["ServerlessV2ScalingConfiguration"]["SecondsUntilAutoPause"] == 60
    assert rds.instances()["dev-db-1"]["PromotionTier"] == 3
    stored = rds.catalog.entries["dev"].spec
    assert (stored.deletion_protection, stored.pause_after_s) == (True, 60)
    assert list(stored.instances) == instances


def test_a_cluster_is_not_deleted_while_its_import_has_a_slot(rds):
    record = Record(
        stage=Stage.FOLLOWING, source="postgresql://db/shop", live=True, token="1", pause_after_s=0
    )
    for name, live in (("following", True), ("from-file", False)):
        spec = ClusterSpec(name=name)
        replace(record, live=live).store(spec)
        rds.catalog.add(spec)
    with pytest.raises(AwsError, match="boreal import following --abort"):
        rds("DeleteDBCluster", DBClusterIdentifier="following", **SKIP)
    assert not rds.catalog.entries["following"].spec.deleting
    deleted = rds("DeleteDBCluster", DBClusterIdentifier="from-file", **SKIP)
    assert deleted["DBCluster"]["Status"] == "deleting"


def test_a_taken_name_is_never_adopted(rds):
    rds.catalog.add(ClusterSpec(name="snapshot-x"))
    rds.catalog.add(ClusterSpec(name="monday", snapshot=True, origin=Origin(source="main")))
    new = {**ENGINE, "MasterUsername": "anna", "ManageMasterUserPassword": True}
    for name in ("main", "snapshot-x", "monday"):
        refused = rds.refusal("CreateDBCluster", DBClusterIdentifier=name, **new)
        assert refused.code == "DBClusterAlreadyExistsFault"
    for name in ("x", "monday"):
        asked = {"DBClusterIdentifier": "main", "DBClusterSnapshotIdentifier": name}
        refused = rds.refusal("CreateDBClusterSnapshot", **asked)
        assert refused.code == "DBClusterSnapshotAlreadyExistsFault"
    assert rds.catalog.entries.keys() == {"main", "snapshot-x", "monday"}


def test_a_default_identifier_yields_to_a_chosen_one(rds):
    rds("CreateDBClusterSnapshot", DBClusterIdentifier="main", DBClusterSnapshotIdentifier="x")
    rds.catalog.add(ClusterSpec(name="x", snapshot=True, origin=Origin(source="main")))
    (other,) = rds.snapshots().keys() - {"x"}
    rds("DeleteDBClusterSnapshot", DBClusterSnapshotIdentifier=other)
    assert rds.catalog.entries.keys() == {"main", "snapshot-x"}


def test_no_password_is_in_the_catalog_and_none_outlives_its_entry(rds):
    arn = rds.create("app")["MasterUserSecret"]["SecretArn"]
    password = store.credentials(rds.records, arn)["password"]
    key = rds.cluster("app")["DbClusterResourceId"]
    rds.context.change_private(key, password="", needs_setup=False)  # its database has it
    rds("DeleteDBCluster", DBClusterIdentifier="app", FinalDBSnapshotIdentifier="last")
    restore = {"DBClusterIdentifier": "app", "SnapshotIdentifier": "last", **ENGINE}
    assert "MasterUserSecret" not in rds("RestoreDBClusterFromSnapshot", **restore)["DBCluster"]
    assert password not in str([rds.catalog.entries, rds.records.every(Private)])
    rds("ModifyDBCluster", DBClusterIdentifier="app", ManageMasterUserPassword=True)

    del rds.catalog.entries["app"], rds.catalog.entries["snapshot-last"]
    rds.catalog.add(ClusterSpec(name="app"))
    assert "MasterUserSecret" not in rds.cluster("app")
    assert (rds.records.every(Secret), rds.records.every(Private)) == ([], [])


def test_an_instance_has_its_transitional_status_until_it_serves(rds):
    new = {"DBInstanceIdentifier": "one", "DBInstanceClass": "db.t4g.medium", **ENGINE}
    rds("CreateDBInstance", DBClusterIdentifier="main", **new)
    entry = rds.catalog.entries["main"]
    assert statuses(rds) == {"one": "creating"}
    rds.now += 601
    assert statuses(rds) == {"one": "failed"}
    state = entry.state.instances.add(name="db-1", alive=True, serving=True)
    rds.reconcile()
    assert statuses(rds) == {"one": "available"}

    entry.spec.power, entry.state.phase, state.serving = ClusterSpec.PAUSED, ClusterState.PAUSED, 0
    assert statuses(rds) == {"one": "available"}
    rds("ModifyDBInstance", DBInstanceIdentifier="one", DBInstanceClass="db.r6g.large")
    assert statuses(rds) == {"one": "modifying"}
    (spec,) = entry.spec.instances
    assert (entry.spec.power, spec.restarts, spec.size.memory_mib) == (
        ClusterSpec.RUNNING,
        1,
        16384,
    )


def test_external_instances_are_described_as_they_report(rds):
    entry = rds.catalog.entries["main"]
    for name, alive, serving in (("db-1", 1, 1), ("db-2", 1, 0), ("db-3", 0, 0)):
        entry.spec.instances.add(name=name, external=True)
        entry.state.instances.add(name=name, alive=alive, serving=serving)
    assert list(statuses(rds).values()) == ["available", "starting", "stopped"]
    assert "Endpoint" not in rds.instances()["main-db-1"]


def test_without_the_control_plane_the_last_listing_is_described(rds):
    placement = Placement(writer_host="writer.example", reader_host="readers.example", port=5432)
    rds.context.deployment = replace(rds.context.deployment, first_placement=placement)
    rds.reconcile()
    rds.catalog.down = True
    found = rds.cluster("main")
    assert (found["Status"], found["Endpoint"], found["Port"]) == (
        "available",
        "writer.example",
        5432,
    )
    refused = rds.refusal("ModifyDBCluster", DBClusterIdentifier="main", BackupRetentionPeriod=2)
    assert refused.status == 503


@pytest.mark.parametrize(
    ("operation", "code"),
    [
        ("CreateDBCluster", "InvalidDBClusterStateFault"),
        ("DeleteDBCluster", "InvalidDBClusterStateFault"),
        ("RestoreDBClusterFromSnapshot", "InvalidRestoreFault"),
        ("RestoreDBClusterToPointInTime", "InvalidRestoreFault"),
        ("CreateDBClusterEndpoint", "InvalidDBClusterStateFault"),
        ("CreateDBInstance", "InvalidDBClusterStateFault"),
        ("DeleteDBInstance", "InvalidDBInstanceStateFault"),
        ("RebootDBInstance", "InvalidDBInstanceStateFault"),
        ("DescribeDBLogFiles", "DBInstanceNotReadyFault"),
    ],
)
def test_calls_that_need_a_runtime_are_refused_without_one(rds, operation, code):
    rds.catalog.runtime = ""
    rds.catalog.entries["main"].spec.instances.add(name="db-1", external=True)
    model = Session().get_service_model("rds").operation_model(operation)
    known = {"DBClusterIdentifier": "main", "DBInstanceIdentifier": "main-db-1", **ENGINE}
    required = {name: known.get(name, "other") for name in model.input_shape.required_members}
    refused = rds.refusal(operation, **required)
    assert refused.code == code
    assert code in {shape.name for shape in model.error_shapes}
    assert "containers" in refused.message


@pytest.mark.parametrize(("count", "strict"), [(0, False), (-1, False), (19, True), (101, True)])
def test_a_bad_page_size_is_refused(rds, count, strict):
    if not strict:
        opt_out(rds)
    message = rds.refusal("DescribeDBClusters", MaxRecords=count).message
    assert "Invalid MaxRecords" in message
    assert ("--no-like-aurora" in message) == strict


def test_a_small_page_is_served_and_logged_once_after_the_opt_out(rds, caplog):
    log_allowed.cache_clear()
    rds.create("app")
    opt_out(rds)
    page = rds("DescribeDBClusters", MaxRecords=1)
    rest = rds("DescribeDBClusters", Marker=page["Marker"])
    found = [each["DBClusterIdentifier"] for each in page["DBClusters"] + rest["DBClusters"]]
    assert found == ["app", "main"]
    rds("DescribeDBClusters", MaxRecords=2)
    assert caplog.messages.count("Aurora would refuse this") == 1


@pytest.mark.parametrize(
    ("state", "writer", "status"),
    [
        ({"phase": "AVAILABLE", "writer": "db-3", "last_served_writer": "db-3"}, 3, "available"),
        ({"phase": "STARTING", "writer": "db-1", "last_served_writer": "db-3"}, 3, "failing-over"),
        ({"phase": "STARTING", "last_served_writer": "db-3"}, 3, "failing-over"),  # a new volume
        ({"phase": "STARTING", "writer": "db-1", "last_served_writer": "db-9"}, 1, "failing-over"),
        ({"phase": "STARTING", "writer": "db-3", "restarts_in_place": True}, 3, "available"),
        ({"phase": "STOPPED", "writer": "db-3", "last_served_writer": "db-3"}, 3, "stopped"),
        ({"phase": "CREATING"}, 2, "creating"),
    ],
)
def test_exactly_one_member_is_the_writer(rds, state, writer, status):
    entry = rds.catalog.entries["main"]
    for name, tier in (("db-1", 1), ("db-2", 0), ("db-3", 1)):
        entry.spec.instances.add(name=name, tier=tier)
    entry.spec.power = ClusterSpec.STOPPED if status == "stopped" else ClusterSpec.RUNNING
    entry.state.CopyFrom(ClusterState(**state))
    found = rds.cluster("main")
    writers = [x["DBInstanceIdentifier"] for x in found["DBClusterMembers"] if x["IsClusterWriter"]]
    assert (writers, found["Status"]) == ([f"main-db-{writer}"], status)
