"""Goal: the requested version of Aurora MySQL holds on every instance, and follows the cluster.

Method: clusters of the shared fleet. tests/integration has the SQL of each version.
"""

from __future__ import annotations

import pymysql
import pytest

from boreal.local.cluster import directory_of
from tests.e2e import rds as calls
from tests.e2e.conformance.clusters import MYSQL_MASTER, PASSWORD, VERSION_84
from tests.e2e.mysql.cluster import MysqlCluster, connect, rows
from tests.support.proxies import running_proxy
from tests.support.waiting import until

VERSIONS = "select version(), aurora_version()"
OF_3, OF_84 = [("8.0.39", "3.08.2")], [("8.4.7", "8.4.7")]


@pytest.mark.conforms
def test_each_endpoint_has_the_requested_version(mysql_aurora):
    for reader in (False, True):
        with mysql_aurora.connect(reader=reader) as session:
            assert (session.get_server_info(), rows(session, VERSIONS)) == ("8.0.39", OF_3)
            plugin = rows(session, "select @@default_authentication_plugin")
            assert plugin == [("mysql_native_password",)]
            assert rows(session, "select plugin from mysql.user where user = 'boreal'") == plugin


@pytest.mark.conforms
def test_a_reader_replays_the_ddl_of_80(mysql_aurora):
    for statement in (
        "create table manuals (manual int, key (manual))",
        "create table chapters (qualify int, foreign key (qualify) references manuals (manual))",
        "create table indexes_of_80 (parallel int)",
    ):
        mysql_aurora.query(statement)
    question = "select count(*) from information_schema.tables where table_name = 'indexes_of_80'"
    until(lambda: mysql_aurora.query(question, reader=True) == [(1,)], "the reader's replay")


@pytest.mark.long
def test_the_proxy_greets_with_the_requested_version(clusters, mysql_aurora):
    logins = {MYSQL_MASTER: PASSWORD}
    with (
        running_proxy(clusters.account, "MYSQL", logins, "version", mysql_aurora.name) as proxy,
        connect(f"mysql://{MYSQL_MASTER}:{PASSWORD}@{proxy.host}:3306/app") as session,
    ):
        assert (session.get_server_info(), rows(session, VERSIONS)) == ("8.0.39", OF_3)
        assert session._auth_plugin_name == "mysql_native_password"


@pytest.mark.long
def test_a_clone_keeps_the_version_until_it_is_upgraded(fleet, clusters):
    options = ("--engine=mysql", "--engine-version=3.08.2")
    fleet.boreal("create", "three", *options)
    fleet.boreal("clone", "copy", "--from=three")
    copy = MysqlCluster(directory_of(fleet.directory, "copy"))
    assert copy.query(VERSIONS) == OF_3

    clusters.rds.modify_db_cluster(
        DBClusterIdentifier="copy", EngineVersion=VERSION_84, AllowMajorVersionUpgrade=True
    )
    calls.available(clusters.rds, "copy")
    assert copy.query(VERSIONS) == OF_84
    with pytest.raises(pymysql.ProgrammingError, match="syntax"):
        copy.run("create table t (manual int)")
    for name in ("copy", "three"):
        fleet.boreal("drop", name, "--yes")


@pytest.mark.long
def test_a_switchover_exchanges_the_versions(clusters):
    def reached(status):
        (found,) = rds.describe_blue_green_deployments(**given)["BlueGreenDeployments"]
        assert found["Status"] not in {"INVALID_CONFIGURATION", "SWITCHOVER_FAILED"}, found
        return found["Status"] == status

    rds, groups = clusters.rds, {}
    for family in ("8.0", "8.4"):
        group = groups[family] = {"DBClusterParameterGroupName": f"binlog-{family[-1]}"}
        rds.create_db_cluster_parameter_group(
            **group, DBParameterGroupFamily=f"aurora-mysql{family}", Description="-"
        )
        binlog = {"ParameterName": "binlog_format", "ParameterValue": "ROW"}
        parameters = [binlog | {"ApplyMethod": "pending-reboot"}]
        rds.modify_db_cluster_parameter_group(**group, Parameters=parameters)
    blue = clusters.mysql("of-80", like_aurora=True, **groups["8.0"])
    made = rds.create_blue_green_deployment(
        BlueGreenDeploymentName="to-84",
        Source=blue.described["DBClusterArn"],
        TargetEngineVersion=VERSION_84,
        TargetDBClusterParameterGroupName=groups["8.4"]["DBClusterParameterGroupName"],
    )["BlueGreenDeployment"]
    given = {"BlueGreenDeploymentIdentifier": made["BlueGreenDeploymentIdentifier"]}
    until(lambda: reached("AVAILABLE"), "green")
    blue.query("create table p (a int, key (a))")
    blue.query("create table c (a int, foreign key (a) references p (a))")
    rds.switchover_blue_green_deployment(**given)
    until(lambda: reached("SWITCHOVER_COMPLETED"), "the switchover")

    assert blue.query(f"{VERSIONS} from dual where not exists (table c)") == OF_84
    until(lambda: "of-80-old1" in calls.names(rds), "the former cluster's name")
    versions = [calls.available(rds, each)["EngineVersion"] for each in ("of-80", "of-80-old1")]
    assert versions == [VERSION_84, blue.described["EngineVersion"]]
    rds.delete_blue_green_deployment(**given)
    for name in ("of-80-old1", "of-80"):
        calls.deleted(rds, name)
