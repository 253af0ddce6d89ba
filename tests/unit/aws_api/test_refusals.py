"""Goal: each rule refuses what AWS refuses, accepts its nearest neighbour, and has an opt-out.

Method: RDS's handlers on an in-memory control plane, and `table.check` for the other services.
"""

from __future__ import annotations

import json
import re

import pytest

from aws_api.iam.authorization import SERVICES
from aws_api.rds.options import SCALING
from aws_api.refusals import OPT_OUT, table
from aws_api.refusals.rule import Request, Rule
from aws_api.wire.errors import AwsError
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from tests.support.aws_api.fake_control import ENGINE, opt_out

APP = {"DBClusterIdentifier": "app"}
ONE = {"DBInstanceIdentifier": "one"}
LOGIN = {"MasterUsername": "anna", "MasterUserPassword": "long-enough"}
MYSQL = {"Engine": "aurora-mysql"}
SHOP = {"DBInstanceIdentifier": "shop"}
BASES = {
    "CreateDBCluster": {"DBClusterIdentifier": "new", **ENGINE, **LOGIN},
    "ModifyDBCluster": APP,
    "RestoreDBClusterToPointInTime": {
        "DBClusterIdentifier": "new",
        "SourceDBClusterIdentifier": "app",
        "UseLatestRestorableTime": True,
    },
    "CreateDBInstance": {"DBInstanceIdentifier": "two", **APP, **ENGINE},
    "ModifyDBInstance": ONE,
    "CreateDBSubnetGroup": {
        "DBSubnetGroupName": "private",
        "DBSubnetGroupDescription": "Two zones",
        "SubnetIds": ["a", "b"],
    },
}
STANDALONE = {
    "Engine": "postgres",
    "DBInstanceClass": "db.t4g.micro",
    "AllocatedStorage": 20,
    **SHOP | LOGIN,
}


def scaling(minimum, **more):
    return {SCALING: {"MinCapacity": minimum, "MaxCapacity": 4, **more}}


def tag(key, value):
    return {"Tags": [{"Key": key, "Value": value}]}


def each_of(name, bad, good):
    return {name: bad}, {name: good}


def settle(rds, name):
    entry = rds.catalog.entries[name]
    entry.state.instances.add(name=entry.spec.instances[-1].name, alive=True, serving=True)
    rds.reconcile()


def stop(rds, name):
    entry = rds.catalog.entries[name]
    entry.spec.power, entry.state.phase = ClusterSpec.STOPPED, ClusterState.STOPPED


@pytest.fixture
def app(rds):
    """The service, with the PostgreSQL cluster `app` and its instance `one`."""
    rds.catalog.add(ClusterSpec(name="app"))
    rds("ModifyDBCluster", **APP, PreferredBackupWindow="23:45-00:15")
    rds("CreateDBInstance", **APP, **ONE, **ENGINE, DBInstanceClass="db.r6g.large")
    settle(rds, "app")
    rds.catalog.first_phase = ClusterState.STARTING  # nothing logs in to a new cluster
    return rds


PAUSING = (scaling(2, SecondsUntilAutoPause=900), scaling(0, SecondsUntilAutoPause=900))
OF_RDS = [
    ("CreateDBCluster", *each_of("EngineVersion", "16.7", "16.57")),
    ("CreateDBCluster", *each_of("EngineVersion", "17.8", "17")),
    (
        "CreateDBCluster",
        {**MYSQL, "EngineVersion": "8.0.mysql_aurora.3.04.5"},
        {**MYSQL, "EngineVersion": "8.0.mysql_aurora.3.04.7"},
    ),
    (
        "CreateDBCluster",
        {**MYSQL, "EngineVersion": "8.0.mysql_aurora.3.00.0"},
        {**MYSQL, "EngineVersion": "8.0.mysql_aurora.3.40.0"},
    ),
    (
        "CreateDBCluster",
        *({**MYSQL, "EngineVersion": f"8.4.mysql_aurora.8.4.{x}"} for x in (9, 40)),
    ),
    ("CreateDBCluster", *({**x, SCALING: {"MaxCapacity": 384}} for x in (MYSQL, ENGINE))),
    ("CreateDBInstance", *each_of("DBInstanceClass", "db.r6.large", "db.r10g.large")),
    ("CreateDBInstance", *each_of("DBInstanceClass", "db.r5i.large", "db.r8i.large")),
    ("CreateDBInstance", *each_of("DBInstanceClass", "db.x2iedn.large", "db.x8g.large")),
    (
        "ModifyDBInstance",
        {"PreferredBackupWindow": "23:45-00:15"},
        {"DeletionProtection": False},
    ),
    ("ModifyDBCluster", *each_of("EngineVersion", "16.8", "16")),
    ("CreateDBInstance", *each_of("DBInstanceClass", "db.r3.xlarge", "db.r6gd.xlarge")),
    ("ModifyDBInstance", *each_of("DBInstanceClass", "db.r6g.24xlarge", "db.r8g.24xlarge")),
    ("CreateDBCluster", *PAUSING),
    ("ModifyDBCluster", *PAUSING),
    ("CreateDBCluster", *({**scaling(0), "EngineVersion": x} for x in ("16.2", "16.3"))),
    ("CreateDBCluster", {"BacktrackWindow": 60}, {**MYSQL, "BacktrackWindow": 60}),
    ("ModifyDBCluster", *each_of("BacktrackWindow", 60, 0)),
    ("RestoreDBClusterToPointInTime", *each_of("BacktrackWindow", 60, 0)),
    (
        "ModifyDBCluster",
        *each_of("PreferredMaintenanceWindow", "Mon:00:14-Mon:01:00", "mon:00:15-mon:01:00"),
    ),
    (
        "CreateDBCluster",
        {
            "PreferredBackupWindow": "04:00-05:00",
            "PreferredMaintenanceWindow": "sun:04:00-sun:04:30",
        },
        {"PreferredBackupWindow": "04:00-05:00"},
    ),
    (
        "CreateDBCluster",
        *({"AvailabilityZones": [f"us-west-2{x}" for x in each]} for each in ("abcd", "abc")),
    ),
    ("CreateDBCluster", *each_of("DBClusterIdentifier", "a-" * 32 + "a", "a-" * 31 + "a")),
    ("CreateDBCluster", *each_of("DatabaseName", "my-app", "my_app")),
    ("CreateDBCluster", *each_of("MasterUserPassword", "x" * 100, "x" * 99)),
    ("CreateDBCluster", *({**MYSQL, "MasterUserPassword": "x" * n} for n in (42, 41))),
    (
        "CreateDBCluster",
        *each_of("EngineLifecycleSupport", "disabled", "open-source-rds-extended-support-disabled"),
    ),
    ("CreateDBCluster", tag("teams", "red,blue"), tag("équipe", "red blue@1")),
    ("CreateDBCluster", tag("aws:team", ""), tag("team:aws", "aws:")),
    ("CreateDBSubnetGroup", *each_of("DBSubnetGroupName", "default", "default-vpc_1.a")),
    ("CreateDBSubnetGroup", *each_of("SubnetIds", ["a", "a"], ["a", "b"])),
    ("CreateDBSubnetGroup", *each_of("DBSubnetGroupDescription", "a \N{EM DASH} b", "a - b")),
    ("DescribeDBClusters", *each_of("MaxRecords", 19, 20)),
    ("DescribeDBClusters", *each_of("MaxRecords", 101, 100)),
]
OF_STANDALONE = [
    ({"StorageType": "io2"}, {"StorageType": "io2", "Iops": 1000}),
    tuple({"StorageType": "gp3", "Iops": 12_000, "AllocatedStorage": n} for n in (399, 400)),
    ({"StorageType": "gp2", "StorageThroughput": 500}, {"StorageThroughput": 0}),
    each_of("StorageType", "standard", "gp3"),
    each_of("MaxAllocatedStorage", 21, 22),
    each_of("MaxAllocatedStorage", 19, 20),
    ({"PromotionTier": 1}, {}),
]


@pytest.mark.parametrize(
    ("operation", "bad", "good"),
    [
        *((call, *(BASES.get(call, {}) | x for x in pair)) for call, *pair in OF_RDS),
        *(("CreateDBInstance", *(STANDALONE | x for x in pair)) for pair in OF_STANDALONE),
    ],
)
@pytest.mark.parametrize("opts_out", [False, True])
def test_rds_refuses_what_aws_refuses(app, operation, bad, good, opts_out):
    assert app.refusal(operation, **bad).message.endswith(OPT_OUT)
    if opts_out:
        opt_out(app)
    app(operation, **(bad if opts_out else good))


def test_what_is_newer_than_the_tables_is_listed_when_asked_for(rds):
    def offered(version, instance_class):
        asked = {**ENGINE, "EngineVersion": version, "DBInstanceClass": instance_class}
        found = rds("DescribeOrderableDBInstanceOptions", **asked)["OrderableDBInstanceOptions"]
        return {each["DBInstanceClass"] for each in found}

    assert offered("17.40", "db.r10g.large") == {"db.r10g.large"}
    assert offered("17.8", "db.r10g.large") == offered("17.40", "db.r4.large") == set()
    for engine, most in ((ENGINE, 384), (MYSQL, 256)):
        (version,) = rds("DescribeDBEngineVersions", **engine, DefaultOnly=True)["DBEngineVersions"]
        assert version["ServerlessV2FeaturesSupport"]["MaxCapacity"] == most


def policy(*ids):
    return {"PolicyDocument": json.dumps({"Statement": [{"Sid": each} for each in ids]})}


def dimensions(*names):
    return {"Dimensions": [{"Name": each, "Value": "v"} for each in names]}


REQUIRED = {"Auth": [{"IAMAuth": "REQUIRED"}]}
LOW_SAMPLES = {"EvaluateLowSampleCountPercentile": "evaluate"}
READERS = {"ScalableDimension": "rds:cluster:ReadReplicaCount"}


@pytest.mark.parametrize(
    ("call", "bad", "good"),
    [
        ("rds:CreateDBProxy", REQUIRED, {**REQUIRED, "RequireTLS": True}),
        ("rds:ModifyDBProxy", {**REQUIRED, "RequireTLS": False}, REQUIRED),
        ("rds:CreateDBProxy", *each_of("VpcSubnetIds", ["a"], ["a", "b"])),
        ("rds:CreateEventSubscription", *each_of("EventCategories", ["failover"], [])),
        ("rds:DescribeEvents", {"SourceIdentifier": "a"}, {"SourceType": "db-cluster"}),
        ("redshift:DescribeInboundIntegrations", *each_of("MaxRecords", 19, 20)),
        ("secretsmanager:CreateSecret", *each_of("Name", "app:db", "app/db@1")),
        ("iam:PutRolePolicy", policy("read-all"), policy("ReadAll", "", "")),
        ("iam:CreatePolicy", policy("A", "A"), {"PolicyDocument": "[1"}),
        ("iam:CreateRole", *each_of("Path", "/aws-service-role/a/", "/service-role/")),
        ("logs:CreateLogGroup", *each_of("logGroupName", "AWS/rds", "/aws/rds")),
        ("monitoring:PutMetricData", *({"MetricData": [dimensions(x)]} for x in (":a", "a:"))),
        ("monitoring:PutMetricData", *each_of("Namespace", "Café", "My App")),
        ("monitoring:PutMetricAlarm", dimensions("a", "a"), dimensions("a", "b")),
        ("monitoring:PutMetricAlarm", {**LOW_SAMPLES, "Statistic": "Sum"}, LOW_SAMPLES),
        (
            "application-autoscaling:DescribeScalableTargets",
            READERS,
            {**READERS, "ResourceIds": ["cluster:app"]},
        ),
        (
            "redshift-serverless:CreateWorkgroup",
            *each_of("pricePerformanceTarget", {"level": 30}, {"level": 25}),
        ),
    ],
)
def test_rules_that_need_only_the_request(call, bad, good):
    def check(parameters, *, like_aurora=True):
        service, operation = call.split(":")
        request = Request(service=service, operation=operation, parameters=parameters)
        table.check(request, like_aurora=like_aurora)

    with pytest.raises(AwsError, match=re.escape(OPT_OUT)):
        check(bad)
    check(good)
    check(bad, like_aurora=False)


def test_every_rule_is_for_a_call_that_is_served():
    used = {
        x for name in SERVICES for call in SERVICES[name].rules for x in table.rules_of(name, call)
    }
    assert used == {each for each in table.every() if isinstance(each, Rule)}


@pytest.mark.parametrize(
    ("operation", "parameters"),
    [
        ("ModifyDBCluster", {**APP, "DeletionProtection": False}),
        ("ModifyDBInstance", {**ONE, "PromotionTier": 3}),
        ("DeleteDBInstance", ONE),
        ("DeleteDBCluster", {**APP, "SkipFinalSnapshot": True}),
        ("CreateDBClusterSnapshot", {**APP, "DBClusterSnapshotIdentifier": "now"}),
    ],
)
def test_a_stopped_cluster_refuses_changes(app, operation, parameters):
    stop(app, "app")
    refused = app.refusal(operation, **parameters)
    assert (refused.code, "in stopped state" in refused.message) == (
        "InvalidDBClusterStateFault",
        1,
    )
    app("RestoreDBClusterToPointInTime", **BASES["RestoreDBClusterToPointInTime"])


def test_a_stopped_cluster_without_instances_can_be_deleted(rds):
    rds.create("app")
    stop(rds, "app")
    rds("DeleteDBCluster", **APP, SkipFinalSnapshot=True)


def test_a_stopped_rds_instance_can_be_deleted_but_has_no_snapshots(rds):
    rds.catalog.first_phase = ClusterState.STARTING
    rds("CreateDBInstance", **STANDALONE)
    assert "only be raised" in rds.refusal("ModifyDBInstance", **SHOP, AllocatedStorage=19).message
    stop(rds, "db-shop")
    assert OPT_OUT in rds.refusal("CreateDBSnapshot", **SHOP, DBSnapshotIdentifier="now").message
    rds("DeleteDBInstance", **SHOP, SkipFinalSnapshot=True)


def test_a_backtrack_window_can_be_changed_but_not_added(rds):
    rds.create("app", **MYSQL, BacktrackWindow=60)
    for seconds in (120, 0):
        rds("ModifyDBCluster", **APP, BacktrackWindow=seconds)
    assert "existing cluster" in rds.refusal("ModifyDBCluster", **APP, BacktrackWindow=60).message


def test_a_cluster_that_breaks_rules_can_be_changed_in_other_respects(rds):
    broken = {
        **scaling(2, SecondsUntilAutoPause=900),
        "EngineVersion": "16.12",
        "BacktrackWindow": 60,
        "PreferredBackupWindow": "04:00-05:00",
        "PreferredMaintenanceWindow": "sun:04:00-sun:04:30",
    }
    opt_out(rds)
    rds.create("app", **broken)
    rds.catalog.entries["main"].spec.fleet.no_like_aurora = False
    rds("ModifyDBCluster", **APP, **broken, BackupRetentionPeriod=9)
    rds("RestoreDBClusterToPointInTime", **BASES["RestoreDBClusterToPointInTime"])
    assert (rds.cluster("app")["BackupRetentionPeriod"], rds.cluster("new")["EngineVersion"]) == (
        9,
        "16.12",
    )


def test_the_listed_versions_are_auroras_and_the_fleets(rds):
    def listed():
        found = rds("DescribeDBEngineVersions", **ENGINE)["DBEngineVersions"]
        return {each["EngineVersion"] for each in found}

    assert {"16.3", "16.7", "16.12"} & listed() == {"16.3"}
    rds.catalog.builds.append({"engine": "postgres", "version": "16.12"})
    assert "16.12" in listed()
    rds.create("app", EngineVersion="16.12")


def test_the_default_time_to_pause_is_shown(rds):
    assert rds.create("app", **scaling(0))[SCALING]["SecondsUntilAutoPause"] == 300
    rds("ModifyDBCluster", **APP, **scaling(1))
    assert rds.cluster("app")[SCALING] == scaling(1)[SCALING]


def test_a_list_has_100_records_and_a_marker_by_default(rds):
    first = rds("DescribeOrderableDBInstanceOptions", **ENGINE)
    rest = rds("DescribeOrderableDBInstanceOptions", **ENGINE, Marker=first["Marker"])
    assert (len(first["OrderableDBInstanceOptions"]), "Marker" in rest) == (100, False)
