"""Goal: RDS instances, their snapshots and branches are resources of their own kinds, and DB
clusters and instances can be renamed.

Method: the handlers on an in-memory catalog. Every answer must fit AWS's model.
"""

import asyncio
import json

import pytest

from aws_api.rds import branches
from aws_api.secrets import store
from boreal.rpc.generated.catalog_pb2 import ClusterState, InstanceState

SHOP = {"DBInstanceIdentifier": "shop"}
INSTANCE = {
    **SHOP,
    "Engine": "mysql",
    "EngineVersion": "8.0.39",
    "DBInstanceClass": "db.m6g.large",
    "AllocatedStorage": 20,
    "MasterUsername": "admin",
    "ManageMasterUserPassword": True,
}
ARN = "arn:aws:rds:us-west-2:111122223333"
AURORA = {"DBClusterIdentifier": "aurora", "Engine": "aurora-mysql"}


def serve(rds):
    """Every instance has started, and has its master user."""
    for cluster in rds.context.watched.clusters.values():
        rds.context.change_private(cluster.key, needs_setup=False, password="")
        rds.context.change_private(cluster.key, password_volume=cluster.state.volume_id)
        entry = rds.catalog.entries[cluster.spec.name]
        del entry.state.instances[:]
        names = (each.name for each in entry.spec.instances)
        entry.state.instances.extend(InstanceState(name=x, serving=True) for x in names)
        entry.state.observed_generation = entry.spec.generation
        entry.state.phase = ClusterState.AVAILABLE
    rds.reconcile()


@pytest.fixture(autouse=True)
def starting(rds):
    rds.catalog.first_phase = ClusterState.STARTING


@pytest.fixture
def shop(rds):
    rds("CreateDBInstance", **INSTANCE)
    serve(rds)
    return lambda: rds.instances()["shop"]


def clusters(rds):
    return [each["DBClusterIdentifier"] for each in rds("DescribeDBClusters")["DBClusters"]]


def test_an_rds_instance_is_no_cluster(rds, shop):
    shown = shop()
    assert {
        name: shown[name] for name in INSTANCE.keys() & shown.keys()
    }.items() <= INSTANCE.items()
    assert (shown["DBInstanceStatus"], shown["DBClusterIdentifier"]) == ("available", None)
    assert shown["DBParameterGroups"][0]["DBParameterGroupName"] == "default.mysql8.0"
    assert ":secret:rds!db-" in shown["MasterUserSecret"]["SecretArn"]
    assert clusters(rds) == ["main"]
    assert "Use the calls for those" in str(
        rds.refusal("StopDBCluster", DBClusterIdentifier="db:shop")
    )
    rds.create("shop")
    assert clusters(rds) == ["main", "shop"]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"MultiAZ": True}, "MultiAZ can only be False"),
        ({"OptionGroupName": "audit"}, "OptionGroupNotFoundFault"),
        ({"AllocatedStorage": 1}, "Invalid storage size"),
        ({"StorageType": "aurora"}, "There are gp2"),
        ({"EngineVersion": "5.7.44"}, "Cannot find version 5.7.44 for mysql"),
        ({"DBInstanceClass": "db.serverless"}, "the m, r, t and x classes"),
        ({"BackupRetentionPeriod": 36}, "Invalid BackupRetentionPeriod: 36"),
        ({"DBParameterGroupName": "default.aurora-mysql8.0"}, "DBParameterGroupFamily mysql8.0"),
    ],
)
def test_a_refused_instance_leaves_nothing(rds, changes, reason):
    assert reason in str(rds.refusal("CreateDBInstance", **INSTANCE | changes))
    assert list(rds.catalog.entries) == ["main"]


def test_it_is_modified_stopped_and_deleted_by_the_calls_of_instances(rds, shop):
    changes = {"AllocatedStorage": 50, "BackupRetentionPeriod": 0, "DeletionProtection": True}
    rds("ModifyDBInstance", **SHOP, **changes)
    assert shop().items() >= changes.items()
    replica = rds.refusal("CreateDBCluster", **AURORA, ReplicationSourceIdentifier=f"{ARN}:db:shop")
    assert "Automated backups are not enabled" in replica.message
    assert "protected DB Instance" in rds.refusal("DeleteDBInstance", **SHOP).message
    assert rds.refusal("StartDBInstance", **SHOP).code == "InvalidDBInstanceStateFault"
    rds("ModifyDBInstance", **SHOP, DeletionProtection=False)
    assert rds("StopDBInstance", **SHOP)["DBInstance"]["DBInstanceStatus"] == "stopping"


def test_its_snapshots_have_their_own_identifiers(rds, shop):
    resource_id = shop()["DbiResourceId"]
    rds("CreateDBClusterSnapshot", DBClusterIdentifier="main", DBClusterSnapshotIdentifier="last")
    rds("DeleteDBInstance", **SHOP, FinalDBSnapshotIdentifier="last")
    (last,) = rds("DescribeDBSnapshots", DbiResourceId=resource_id)["DBSnapshots"]
    assert (last["DBSnapshotArn"], last["AllocatedStorage"]) == (f"{ARN}:snapshot:last", 20)
    assert list(rds.snapshots()) == ["last"]

    by_name = rds.refusal("RestoreDBClusterFromSnapshot", **AURORA, SnapshotIdentifier="last")
    assert "of the engine aurora-postgresql" in by_name.message
    rds("RestoreDBClusterFromSnapshot", **AURORA, SnapshotIdentifier=last["DBSnapshotArn"])
    assert rds.cluster("aurora")["EngineVersion"].startswith("8.0.mysql_aurora.3")
    again = rds("RestoreDBInstanceFromDBSnapshot", **SHOP, DBSnapshotIdentifier="last")[
        "DBInstance"
    ]
    assert (again["DBInstanceClass"], again["EngineVersion"]) == ("db.m6g.large", "8.0.39")
    rds("DeleteDBSnapshot", DBSnapshotIdentifier="last")
    assert not rds("DescribeDBSnapshots")["DBSnapshots"]
    assert list(rds.snapshots()) == ["last"]


@pytest.mark.parametrize(
    ("operation", "parameters"),
    [
        ("RestoreDBClusterFromSnapshot", {"SnapshotIdentifier": f"{ARN}:snapshot:real"}),
        ("CreateDBCluster", {"ReplicationSourceIdentifier": f"{ARN}:db:real"}),
        ("RestoreDBClusterFromS3", {}),
    ],
)
def test_a_source_outside_boreal_is_referred_to_the_importer(rds, operation, parameters):
    assert "`boreal import`" in rds.refusal(operation, **AURORA, **parameters).message


def branch(rds, name, **more):
    made = rds("CreateBranch", SourceDBClusterIdentifier="app", BranchName=name, **more)
    serve(rds)
    return made["Branch"]


def branch_names(rds, **asked):
    return [each["BranchName"] for each in rds("DescribeBranches", **asked)["Branches"]]


def test_branches_expire_with_their_source(rds):
    rds.create("app")
    first = branch(rds, "Feature", TtlSeconds=3600)
    rds.now += 600
    second = branch(rds, "fix", SourceBranchName="feature")
    branch(rds, "other")
    assert (second["SourceArn"], second["TtlSeconds"]) == (first["BranchArn"], 3000)
    assert rds.catalog.entries["app-fix"].spec.origin.source == "app-feature"
    assert rds.catalog.entries["app-fix"].spec.pause_after_s == 300
    assert (clusters(rds), rds.instances()) == (["app", "main"], {})
    children = [{"Name": "source-branch", "Values": ["Feature"]}]
    assert branch_names(rds, Filters=children) == ["fix"]

    for after_s, left in ((2999, ["Feature", "fix", "other"]), (3000, ["other"])):
        asyncio.run(branches.delete_expired(rds.context, rds.now + after_s))
        assert branch_names(rds, DBClusterIdentifier="app") == left


def test_the_rules_of_branches(rds):
    rds.create("app")
    branch(rds, "one")
    branch(rds, "two", SourceBranchName="one")
    app = {"DBClusterIdentifier": "app"}
    for code, more in (
        ("BranchAlreadyExistsFault", {"BranchName": "ONE"}),
        ("InvalidBranchSourceFault", {"SourceBranchName": "two"}),
        ("InvalidParameterValue", {"TtlSeconds": 3599}),
        ("InvalidParameterValue", {"ScalingConfiguration": {"MaxCapacity": 65}}),
        ("InvalidParameterCombination", {"SourceBranchName": "one", "TtlSeconds": 3600}),
    ):
        given = {"SourceDBClusterIdentifier": "app", "BranchName": "three", **more}
        assert rds.refusal("CreateBranch", **given).code == code
    assert rds.refusal("DeleteBranch", **app, BranchName="one").code == "InvalidBranchStateFault"
    assert "branches first: one" in str(
        rds.refusal("DeleteDBCluster", **app, SkipFinalSnapshot=True)
    )
    for name in ("two", "one"):
        assert rds("DeleteBranch", **app, BranchName=name)["Branch"]["Status"] == "deleting"
    assert rds.refusal("DescribeBranches", **app, BranchName="one").code == "BranchNotFoundFault"


def test_a_renamed_cluster_keeps_its_secret_and_frees_its_identifier(rds):
    before = rds.create("app")
    rds("ModifyDBCluster", DBClusterIdentifier="app", NewDBClusterIdentifier="App-Old")
    rds.create("app")
    renamed = rds.cluster("app-old")
    assert renamed["DbClusterResourceId"] == before["DbClusterResourceId"]
    secret = store.find(rds.records, renamed["MasterUserSecret"]["SecretArn"])
    assert secret.cluster == "app-old"
    assert renamed["DBClusterArn"] in json.dumps(secret.tags)
    taken = rds.refusal("ModifyDBCluster", DBClusterIdentifier="app", NewDBClusterIdentifier="main")
    assert taken.code == "DBClusterAlreadyExistsFault"


def test_a_renamed_instance_restarts(rds, shop):
    before = shop()["DbiResourceId"]
    renamed = rds("ModifyDBInstance", **SHOP, NewDBInstanceIdentifier="old")["DBInstance"]
    assert (renamed["DBInstanceStatus"], renamed["DbiResourceId"]) == ("renaming", before)
    rds("CreateDBInstance", **INSTANCE)
    assert list(rds.instances()) == ["old", "shop"]
