"""Goal: the monitoring options and the storage type are validated, kept and reported as on AWS.

Method: the RDS handlers on an in-memory catalog.
"""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import pytest

from aws_api.iam import service as iam
from aws_api.iam.directory import Directory
from aws_api.rds.monitoring import Monitoring
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec
from tests.support.aws_api.fake_control import opt_out
from tests.support.aws_api.roles import trusting

APP = {"DBClusterIdentifier": "app"}
ROLE = "arn:aws:iam::111122223333:role/monitoring"
INSIGHTS = {"EnablePerformanceInsights": True}
ENHANCED = {"MonitoringInterval": 5, "MonitoringRoleArn": ROLE}
RETENTION, KEY = "PerformanceInsightsRetentionPeriod", "PerformanceInsightsKMSKeyId"
OFF = Monitoring(insights=False, insights_retention_days=7, interval_s=0, log_exports=frozenset())
COMBINATION, VALUE = "InvalidParameterCombination", "InvalidParameterValue"
DAY_S = 86_400


def monitoring(rds, name):
    return rds.context.watched.instance(name).monitoring


def exports(**change):
    return {"CloudwatchLogsExportConfiguration": change}


@pytest.fixture(autouse=True)
def roles(rds):
    directory = Directory(rds.records, rds.context.clock)
    for each in (trusting(), trusting("ec2.amazonaws.com", "other")):
        asyncio.run(iam.handle(directory, "CreateRole", each, None))


@pytest.fixture
def app(rds):
    """The cluster `app` with the instances `one` and `two`. It is stopped, so that no login is
    tried, and the fleet lets both change nevertheless.
    """
    opt_out(rds)
    rds.create("app", Engine="aurora-mysql")
    entry = rds.catalog.entries["app"]
    entry.state.volume_id = ""  # no writer has started
    for name in ("one", "two"):
        rds("CreateDBInstance", **APP, DBInstanceIdentifier=name, DBInstanceClass="db.r6g.large")
    entry.spec.power, entry.state.phase = ClusterSpec.STOPPED, entry.state.STOPPED
    return entry


def test_everything_is_off_by_default(rds, app):
    cluster, instance = rds.cluster("app"), rds.instances()["one"]
    assert monitoring(rds, "one") == OFF
    for each in (cluster, instance):
        assert each["PerformanceInsightsEnabled"] is False
        assert each["DatabaseInsightsMode"] == "standard"
        assert not any(map(each.get, (RETENTION, "EnabledCloudwatchLogsExports")))
    assert (cluster["StorageType"], instance["StorageType"]) == (None, "aurora")
    assert instance["MonitoringInterval"] == 0
    assert "EnhancedMonitoringResourceArn" not in instance


def test_an_instance_has_options_of_its_own(rds, app):
    changed = rds("ModifyDBInstance", DBInstanceIdentifier="one", **INSIGHTS, **ENHANCED)
    shown = changed["DBInstance"]
    assert (shown["PerformanceInsightsEnabled"], shown[RETENTION]) == (True, 7)
    assert shown["EnhancedMonitoringResourceArn"] == (
        "arn:aws:logs:us-west-2:111122223333:log-group:RDSOSMetrics:log-stream:"
        + shown["DbiResourceId"]
    )
    rds("ModifyDBInstance", DBInstanceIdentifier="one", MonitoringInterval=1, **{RETENTION: 93})
    found = monitoring(rds, "one")
    assert (found.insights, found.insights_retention_days, found.interval_s) == (True, 93, 1)
    assert monitoring(rds, "two") == OFF
    assert not rds.cluster("app")["PerformanceInsightsEnabled"]
    assert [each.restarts for each in app.spec.instances] == [0, 0]


def test_switching_off_may_repeat_the_other_values(rds, app):
    one = {"DBInstanceIdentifier": "one", RETENTION: 31, KEY: "key", "MonitoringRoleArn": ROLE}
    rds("ModifyDBInstance", **one, **INSIGHTS, MonitoringInterval=5)
    assert rds.refusal("ModifyDBInstance", **one | {KEY: "other"}).code == COMBINATION
    rds("ModifyDBInstance", **one, EnablePerformanceInsights=False, MonitoringInterval=0)
    assert monitoring(rds, "one") == OFF
    assert not any(map(rds.instances()["one"].get, (RETENTION, KEY, "MonitoringRoleArn")))


def test_the_clusters_options_hold_for_all_instances(rds, app):
    one = {"DBInstanceIdentifier": "one"}
    rds("ModifyDBInstance", **one, **INSIGHTS, **{RETENTION: 731})
    rds("ModifyDBCluster", **APP, **INSIGHTS, **ENHANCED, **{RETENTION: 31})
    for name, shown in rds.instances().items():
        assert (shown[RETENTION], shown["MonitoringRoleArn"]) == (31, ROLE)
        assert monitoring(rds, name).interval_s == 5
    rds("ModifyDBInstance", **one, **INSIGHTS, **ENHANCED)
    for other in ({"EnablePerformanceInsights": False}, {RETENTION: 7}, {"MonitoringInterval": 0}):
        assert "cluster level" in rds.refusal("ModifyDBInstance", **one, **other).message
    rds("ModifyDBCluster", **APP, EnablePerformanceInsights=False, MonitoringInterval=0)
    assert monitoring(rds, "one") == monitoring(rds, "two") == OFF


def test_log_exports_are_added_and_removed(rds, app):
    rds("ModifyDBCluster", **APP, **exports(EnableLogTypes=["slowquery", "error"]))
    rds("ModifyDBCluster", **APP, **exports(EnableLogTypes=["general"], DisableLogTypes=["error"]))
    for each in (rds.cluster("app"), rds.instances()["two"]):
        assert each["EnabledCloudwatchLogsExports"] == ["general", "slowquery"]
    assert monitoring(rds, "two").log_exports == {"general", "slowquery"}
    rds("ModifyDBCluster", **APP, **exports(DisableLogTypes=["general", "slowquery"]))
    assert "EnabledCloudwatchLogsExports" not in rds.cluster("app")


@pytest.mark.parametrize(
    ("given", "code"),
    [
        ({RETENTION: 7}, COMBINATION),
        ({KEY: "key", "EnablePerformanceInsights": False}, COMBINATION),
        *(({**INSIGHTS, RETENTION: days}, VALUE) for days in (0, 94, 24 * 31)),
        ({**INSIGHTS, KEY: "k" * 2049}, VALUE),
        ({"MonitoringInterval": 5}, COMBINATION),
        ({"MonitoringRoleArn": ROLE}, COMBINATION),
        ({**ENHANCED, "MonitoringInterval": 2}, VALUE),
        *(
            ({**ENHANCED, "MonitoringRoleArn": arn}, VALUE)
            for arn in ("monitoring", f"{ROLE}-missing", ROLE.replace("monitoring", "other"))
        ),
        ({**INSIGHTS, "DatabaseInsightsMode": "advanced"}, COMBINATION),
        (exports(EnableLogTypes=["postgresql"]), COMBINATION),
        (exports(EnableLogTypes=["upgrade"]), COMBINATION),
        (exports(EnableLogTypes=["error"], DisableLogTypes=["error"]), COMBINATION),
        ({"StorageType": "gp3"}, "StorageTypeNotSupportedFault"),
    ],
)
def test_a_refused_call_changes_nothing(rds, app, given, code):
    before = app.SerializeToString(deterministic=True)
    assert rds.refusal("ModifyDBCluster", **APP, **given).code == code
    assert rds.refusal("ModifyDBInstance", DBInstanceIdentifier="one", **given).code == code
    assert app.SerializeToString(deterministic=True) == before


def test_the_advanced_mode_keeps_its_retention(rds, app):
    rds("ModifyDBCluster", **APP, **INSIGHTS, DatabaseInsightsMode="advanced", **{RETENTION: 31})
    assert rds.instances()["one"]["DatabaseInsightsMode"] == "advanced"
    for weaker in ({RETENTION: 7}, {"EnablePerformanceInsights": False}):
        assert rds.refusal("ModifyDBCluster", **APP, **weaker).code == COMBINATION
    rds("ModifyDBCluster", **APP, DatabaseInsightsMode="standard", **{RETENTION: 7})
    assert monitoring(rds, "one").insights_retention_days == 7


def test_io_optimized_can_be_chosen_once_in_30_days(rds, app):
    next_change = datetime.fromtimestamp(rds.now + 30 * DAY_S, UTC)
    for _ in range(2):  # to repeat the present type is no change
        shown = rds("ModifyDBCluster", **APP, StorageType="aurora-iopt1")["DBCluster"]
        assert shown["IOOptimizedNextAllowedModificationTime"] == next_change
        assert shown["StorageType"] == rds.instances()["one"]["StorageType"] == "aurora-iopt1"
        rds.now += DAY_S
    rds("ModifyDBCluster", **APP, StorageType="")
    assert rds.refusal("ModifyDBCluster", **APP, StorageType="aurora-iopt1").code == COMBINATION
    rds.now = next_change.timestamp()
    assert rds("ModifyDBCluster", **APP, StorageType="aurora-iopt1")["DBCluster"]["StorageType"]


@pytest.mark.parametrize(
    ("operation", "source"),
    [
        ("RestoreDBClusterFromSnapshot", {"SnapshotIdentifier": "monday"}),
        ("RestoreDBClusterToPointInTime", {"SourceDBClusterIdentifier": "app"}),
    ],
)
def test_a_restored_cluster_has_only_the_options_given(rds, operation, source):
    given = {"EnableCloudwatchLogsExports": ["postgresql"], "StorageType": "aurora-iopt1"}
    given |= INSIGHTS | ENHANCED
    created = rds.create("app", **given)
    rds("CreateDBClusterSnapshot", **APP, DBClusterSnapshotIdentifier="monday")
    assert rds.snapshots()["monday"]["StorageType"] == "aurora-iopt1"
    latest = "SourceDBClusterIdentifier" in source
    source |= {"UseLatestRestorableTime": True} if latest else {"Engine": "aurora-postgresql"}
    plain = rds(operation, DBClusterIdentifier="plain", **source)["DBCluster"]
    same = rds(operation, DBClusterIdentifier="same", **source, **given)["DBCluster"]
    for name in ("PerformanceInsightsEnabled", *ENHANCED, "EnabledCloudwatchLogsExports"):
        assert same[name] == created[name]
        assert not plain.get(name)
    assert (same["StorageType"], plain["StorageType"]) == ("aurora-iopt1", None)


def test_external_instances_can_be_monitored_without_a_runtime(rds):
    rds.catalog.runtime = ""
    main = rds.catalog.entries["main"]
    main.spec.instances.append(InstanceSpec(name="db-1", external=True))
    rds("ModifyDBInstance", DBInstanceIdentifier="main-db-1", **INSIGHTS)
    rds("ModifyDBCluster", DBClusterIdentifier="main", **ENHANCED, StorageType="aurora-iopt1")
    found = monitoring(rds, "main-db-1")
    assert (found.insights, found.interval_s) == (True, 5)
    main.spec.instances[0].ClearField("attributes")
    assert list(main.spec.instances) == [InstanceSpec(name="db-1", external=True)]


def test_the_offerings_name_what_can_be_monitored(rds):
    versions = rds("DescribeDBEngineVersions", DefaultOnly=True)["DBEngineVersions"]
    assert {each["Engine"]: list(each["ExportableLogTypes"]) for each in versions} == {
        "aurora-postgresql": ["iam-db-auth-error", "instance", "postgresql"],
        "aurora-mysql": ["audit", "error", "general", "iam-db-auth-error", "instance", "slowquery"],
    }
    asked = {"Engine": "aurora-mysql", "DBInstanceClass": "db.serverless"}
    found = rds("DescribeOrderableDBInstanceOptions", **asked)["OrderableDBInstanceOptions"]
    assert [each["StorageType"] for each in found] == ["aurora", "aurora-iopt1"]
    assert found[0]["SupportsPerformanceInsights"]
    assert found[0]["SupportsEnhancedMonitoring"]
