"""Goal: the RDS API treats `aurora-mysql` as AWS does, and keeps the two engines apart.

Method: its handlers on an in-memory catalog.
"""

from __future__ import annotations

import pytest

from aws_api.wire.errors import AwsError
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec

MYSQL = {"Engine": "aurora-mysql"}
V3, V84 = "8.0.mysql_aurora.3.05.2", "8.4.mysql_aurora.8.4.7"
NATIVE = {"authentication_policy": "*:mysql_native_password"}
APP = {"DBClusterIdentifier": "app"}
INSTANCE = {**APP, "DBInstanceIdentifier": "app-1", "DBInstanceClass": "db.r6g.large"}


def group(rds, name, family, **values):
    named = {"DBClusterParameterGroupName": name}
    rds("CreateDBClusterParameterGroup", **named, DBParameterGroupFamily=family, Description="x")
    if values:
        given = [{"ParameterName": key, "ParameterValue": value} for key, value in values.items()]
        rds("ModifyDBClusterParameterGroup", **named, Parameters=given)
    return named


@pytest.mark.parametrize(
    ("asked", "family"),
    [(None, "8.4"), ("8.4", "8.4"), ("8.4.mysql_aurora.8.4.8", "8.4"), ("8.0", "8.0"), (V3, "8.0")],
)
def test_a_version_is_reported_as_given(rds, asked, family):
    rds.create("app", **MYSQL, **{"EngineVersion": asked} if asked else {})
    rds.catalog.entries["app"].state.volume_id = ""  # no writer has started
    rds("CreateDBInstance", **INSTANCE, **MYSQL)
    cluster, instance = rds.cluster("app"), rds.instances()["app-1"]
    for each in (cluster, instance):
        assert (each["Engine"], each["EngineVersion"]) == ("aurora-mysql", asked or V84)
    default = f"default.aurora-mysql{family}"
    assert cluster["DBClusterParameterGroup"] == default
    assert instance["DBParameterGroups"][0]["DBParameterGroupName"] == default
    assert instance["LicenseModel"] == "general-public-license"
    assert rds.catalog.entries["app"].spec.engine == "mysql"


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ({"EngineVersion": "5.7.mysql_aurora.2.12.5"}, "Boreal runs MySQL 8.4"),
        ({"EngineVersion": "16.3"}, "Cannot find version 16.3 for aurora-mysql"),
        ({"Engine": "aurora-postgresql", "EngineVersion": V84}, "Cannot find version"),
        ({"Engine": "mysql"}, "Boreal has aurora-postgresql and aurora-mysql"),
        ({"MasterUsername": "boreal_replication"}, "reserved word"),
        ({"MasterUsername": "rds_superuser_role"}, "reserved word"),
        ({"MasterUsername": "a" * 33}, "not valid"),
        ({"MasterUsername": "o'neil"}, "not valid"),
        ({"DatabaseName": "MySQL"}, "reserved word"),
        ({"DatabaseName": "a`b"}, "must begin with a letter"),
        ({"DBClusterParameterGroupName": "default.aurora-postgresql16"}, "Family aurora-mysql8.4"),
    ],
)
def test_a_bad_cluster_is_refused(rds, given, reason):
    with pytest.raises(AwsError, match=reason):
        rds.create("app", **MYSQL | given)
    assert "app" not in rds.catalog.entries


def test_the_default_port_is_3306(rds, monkeypatch):
    monkeypatch.delenv("BOREAL_PORTS", raising=False)
    rds.create("app", **MYSQL, MasterUsername="admin")
    assert rds.catalog.entries["app"].spec.port == 3306


def test_an_instance_must_fit_its_cluster(rds):
    rds.create("app", **MYSQL)
    for given, reason in [
        ({"Engine": "aurora-postgresql"}, "doesn't match"),
        ({"LicenseModel": "postgresql-license"}, "general-public-license"),
        ({"DBParameterGroupName": "default.aurora-mysql8.0"}, "Family aurora-mysql8.4"),
    ]:
        assert reason in rds.refusal("CreateDBInstance", **INSTANCE, **MYSQL | given).message
    assert not rds.instances()


def test_groups_reach_only_clusters_of_their_family(rds):
    old = group(rds, "old", "aurora-mysql8.0", time_zone="Europe/Berlin")
    group(rds, "new", "aurora-mysql8.4", long_query_time="2")
    assert rds.create("app", **MYSQL, **old)["EngineVersion"].startswith("8.0.mysql_aurora.3.")
    assert rds.control.settings == {"app": {"time_zone": "Europe/Berlin", **NATIVE}}
    for cluster, name in (("app", "new"), ("main", "old")):
        asked = {"DBClusterIdentifier": cluster, "DBClusterParameterGroupName": name}
        assert rds.refusal("ModifyDBCluster", **asked).code == "InvalidParameterCombination"
    rds.control.refusing.add("main")  # PostgreSQL is not asked to reset MySQL's settings
    default = {"DBClusterParameterGroupName": "default.aurora-postgresql16"}
    rds("ModifyDBCluster", DBClusterIdentifier="main", **default)
    (shown,) = rds("DescribeDBClusterParameters", **old, Source="user")["Parameters"]
    assert (shown["ParameterName"], shown["ParameterValue"]) == ("time_zone", "Europe/Berlin")


def test_another_group_undoes_the_former_group_but_not_the_migration_of_defaults(rds):
    rds.create("app", **MYSQL, **group(rds, "lax", "aurora-mysql8.4", **{"gtid-mode": "ON"}))
    group(rds, "unused", "aurora-mysql8.4", binlog_format="ROW")
    rds.control.settings["app"] |= {"binlog_format": "ROW"}
    rds("ModifyDBCluster", **APP, DBClusterParameterGroupName="default.aurora-mysql8.4")
    assert rds.control.settings["app"] == {"binlog_format": "ROW"}


@pytest.mark.parametrize("values", [{"sync_binlog": "0"}, {"work_mem": "1"}, {"wait_timeout": "x"}])
def test_a_group_refuses_bad_parameters(rds, values):
    with pytest.raises(AwsError, match=next(iter(values))):
        group(rds, "bad", "aurora-mysql8.4", **values)


def test_a_group_accepts_the_values_in_force(rds):
    values = {"gtid-mode": "ON", "log_bin_trust_function_creators": "on", "sync_binlog": "1"}
    rds.create("app", **MYSQL, **group(rds, "usual", "aurora-mysql8.4", **values))
    expected = {"gtid_mode": "ON", "log_bin_trust_function_creators": "on"}
    assert rds.control.settings["app"] == expected


def test_version_3_has_its_authentication_plugin_until_it_is_upgraded(rds):
    rds.create("app", **MYSQL, EngineVersion=V3)
    assert rds.control.settings["app"] == NATIVE
    rds("ModifyDBCluster", **APP, EngineVersion=V84, AllowMajorVersionUpgrade=True)
    assert rds.control.settings["app"] == {}


def test_a_major_upgrade_has_the_conditions_of_aws(rds):
    rds.create("app", **MYSQL, EngineVersion=V3, **group(rds, "old", "aurora-mysql8.0"))
    upgrade = {**APP, "EngineVersion": V84}
    assert "AllowMajorVersionUpgrade" in rds.refusal("ModifyDBCluster", **upgrade).message
    upgrade["AllowMajorVersionUpgrade"] = True
    assert "Family aurora-mysql8.4" in rds.refusal("ModifyDBCluster", **upgrade).message
    rds("ModifyDBCluster", **upgrade, **group(rds, "new", "aurora-mysql8.4"))
    assert rds.cluster("app")["EngineVersion"] == V84
    assert "Cannot upgrade" in rds.refusal("ModifyDBCluster", **APP, EngineVersion=V3).message


def test_snapshots_restores_and_clones_keep_the_engine(rds):
    rds.create("app", **MYSQL, EngineVersion=V3)
    rds("CreateDBClusterSnapshot", **APP, DBClusterSnapshotIdentifier="monday")
    source = {"SourceDBClusterIdentifier": "app", "UseLatestRestorableTime": True}
    rds("RestoreDBClusterToPointInTime", DBClusterIdentifier="clone", **source)
    rds("DeleteDBCluster", **APP, FinalDBSnapshotIdentifier="last")
    restore = {"DBClusterIdentifier": "back", "SnapshotIdentifier": "monday"}
    refused = rds.refusal("RestoreDBClusterFromSnapshot", **restore, Engine="aurora-postgresql")
    assert "is of the engine aurora-mysql" in refused.message
    rds("RestoreDBClusterFromSnapshot", **restore, **MYSQL)
    found = [*rds.snapshots().values(), rds.cluster("clone"), rds.cluster("back")]
    assert [(each["Engine"], each["EngineVersion"]) for each in found] == [("aurora-mysql", V3)] * 4


def test_another_front_ends_cluster_shows_its_engine(rds):
    rds.catalog.add(ClusterSpec(name="shop", engine="mysql", instances=[InstanceSpec(name="db-1")]))
    for engine, name, version in (("mysql", "shop", V84), ("postgresql", "main", "16.14")):
        filters = [{"Name": "engine", "Values": [f"aurora-{engine}"]}]
        (found,) = rds("DescribeDBClusters", Filters=filters)["DBClusters"]
        assert (found["DBClusterIdentifier"], found["EngineVersion"]) == (name, version)
    assert rds.instances()["shop-db-1"]["Engine"] == "aurora-mysql"


def test_versions_and_classes_are_offered(rds):
    def versions(**asked):
        found = rds("DescribeDBEngineVersions", **asked)["DBEngineVersions"]
        return {each["EngineVersion"]: each["DBParameterGroupFamily"] for each in found}

    def classes(**asked):
        found = rds("DescribeOrderableDBInstanceOptions", **asked)["OrderableDBInstanceOptions"]
        return {(each["EngineVersion"], each["DBInstanceClass"]) for each in found}

    assert versions(DefaultOnly=True) == {"17.10": "aurora-postgresql17", V84: "aurora-mysql8.4"}
    assert versions(**MYSQL, EngineVersion=V3) == {V3: "aurora-mysql8.0"}
    assert set(versions(**MYSQL, EngineVersion="8.0").values()) == {"aurora-mysql8.0"}
    assert not versions(**MYSQL, EngineVersion="5.7")
    assert (V84, "db.serverless") in classes(**MYSQL)
    assert not classes(**MYSQL, EngineVersion="5.7.mysql_aurora.2.12.5")


def test_only_a_change_of_the_version_restarts_the_instances(rds):
    def status():
        return rds.instances()["app-1"]["DBInstanceStatus"]

    rds.create("app", **MYSQL, EngineVersion=V3)
    rds.catalog.entries["app"].state.volume_id = ""  # no writer has started
    rds("CreateDBInstance", **INSTANCE, **MYSQL)
    rds("ModifyDBCluster", **APP, EngineVersion=V3)
    assert status() != "upgrading"
    rds("ModifyDBCluster", **APP, EngineVersion="8.0.mysql_aurora.3.12.0")
    assert status() == "upgrading"
