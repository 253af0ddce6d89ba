"""Goal: `lower_case_table_names` is chosen at a cluster's creation, and nothing changes it later.

Method: Quartz's pattern, whose tables are created in lower case and queried in upper case.
"""

from __future__ import annotations

import pytest
from botocore.exceptions import ClientError

from tests.e2e import rds as calls
from tests.e2e.conformance.clusters import INSTANCE_CLASS, MysqlCluster
from tests.support.waiting import until

SETTING = "lower_case_table_names"
ENGINE = {"Engine": "aurora-mysql"}
LOCKS = "SELECT LOCK_NAME FROM QRTZ_LOCKS WHERE SCHED_NAME = 'jobs'"


def set_value(rds, group, value):
    parameter = {"ParameterName": SETTING, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
    rds.modify_db_cluster_parameter_group(DBClusterParameterGroupName=group, Parameters=[parameter])


def refused():
    return pytest.raises(ClientError, match=SETTING)


@pytest.fixture(scope="module")
def quartz(clusters):
    """A writer with the group `names-1`. The group `names-0` has the other value."""
    for value in "01":
        clusters.rds.create_db_cluster_parameter_group(
            DBClusterParameterGroupName=f"names-{value}",
            DBParameterGroupFamily="aurora-mysql8.0",
            Description="names",
        )
        set_value(clusters.rds, f"names-{value}", value)
    cluster = clusters.mysql("quartz", like_aurora=True, DBClusterParameterGroupName="names-1")
    cluster.query("create table qrtz_locks (sched_name char(9), lock_name char(40) primary key)")
    cluster.query("INSERT INTO QRTZ_LOCKS VALUES ('jobs', 'TRIGGER_ACCESS')")
    yield cluster
    calls.deleted(clusters.rds, cluster.name)


def clone(rds, name, **group):
    rds.restore_db_cluster_to_point_in_time(
        DBClusterIdentifier=name,
        SourceDBClusterIdentifier="quartz",
        RestoreType="copy-on-write",
        UseLatestRestorableTime=True,
        **group,
    )


@pytest.mark.conforms
def test_names_ignore_case(quartz):
    assert quartz.query(f"{LOCKS} FOR UPDATE") == [("TRIGGER_ACCESS",)]
    assert quartz.query(f"select @@{SETTING}") == [(1,)]


@pytest.mark.expects("restart")
@pytest.mark.conforms
def test_a_later_change_is_refused(fleet, quartz):
    rds = quartz.rds
    with refused():
        set_value(rds, "names-1", "0")
    with refused():
        rds.reset_db_cluster_parameter_group(
            DBClusterParameterGroupName="names-1", ResetAllParameters=True
        )
    for group in ("names-0", "default.aurora-mysql8.0"):
        with refused():
            rds.modify_db_cluster(DBClusterIdentifier="quartz", DBClusterParameterGroupName=group)
    with refused():
        rds.create_blue_green_deployment(
            BlueGreenDeploymentName="names",
            Source=quartz.described["DBClusterArn"],
            TargetDBClusterParameterGroupName="names-0",
        )
    for command in (
        ("settings", f"{SETTING}=0"),
        ("blue-green", "create", "--yes", f"--setting={SETTING}=0"),
    ):
        assert "cannot be changed" in fleet.boreal(*command, "--cluster=quartz", check=False)
    set_value(rds, "names-1", "1")


def test_a_cluster_without_the_setting_cannot_get_it(fleet, mysql_aurora):
    option = f"--cluster={mysql_aurora.name}"
    assert f"{SETTING} is 0" in fleet.boreal("settings", f"{SETTING}=1", option, check=False)


@pytest.mark.long
def test_a_clone_needs_a_group_with_its_value(quartz):
    rds = quartz.rds
    with refused():
        clone(rds, "quartz-refused")
    until(lambda: "quartz-refused" not in calls.names(rds), "the refused clone to be gone")
    clone(rds, "quartz-clone", DBClusterParameterGroupName="names-1")
    calls.add_instance(rds, "quartz-clone", DBInstanceClass=INSTANCE_CLASS, **ENGINE)
    assert MysqlCluster(rds, "quartz-clone").query(LOCKS) == [("TRIGGER_ACCESS",)]
    calls.deleted(rds, "quartz-clone")
