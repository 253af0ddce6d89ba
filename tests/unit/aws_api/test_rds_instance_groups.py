"""Goal: the values of an instance's parameter group hold for its cluster, over the cluster's group.

Method: the handlers on an in-memory catalog, which remembers each cluster's settings.
"""

import pytest

from aws_api.wire.errors import AwsError
from tests.unit.aws_api.test_rds_mysql import APP, MYSQL, group

FAMILY = "aurora-mysql8.4"


def set_values(rds, name, **values):
    given = [{"ParameterName": key, "ParameterValue": value} for key, value in values.items()]
    rds("ModifyDBParameterGroup", DBParameterGroupName=name, Parameters=given)


def instance_group(rds, name, **values):
    named = {"DBParameterGroupName": name}
    rds("CreateDBParameterGroup", **named, DBParameterGroupFamily=FAMILY, Description="x")
    set_values(rds, name, **values)
    return named


def add(rds, name, named):
    size = {"DBInstanceClass": "db.r6g.large"}
    rds("CreateDBInstance", **APP, **MYSQL, **size, **named, DBInstanceIdentifier=name)


@pytest.fixture
def settings(rds):
    rds.create("app", **MYSQL, **group(rds, "shared", FAMILY, wait_timeout="10"))
    rds.catalog.entries["app"].state.volume_id = ""  # no writer has started
    add(rds, "one", instance_group(rds, "slow", slow_query_log="1", wait_timeout="20"))
    return lambda: rds.control.settings["app"]


def test_they_override_the_clusters_group_until_they_are_reset(rds, settings):
    assert settings() == {"slow_query_log": "1", "wait_timeout": "20"}
    changed = [{"ParameterName": "wait_timeout", "ParameterValue": "11"}]
    rds("ModifyDBClusterParameterGroup", DBClusterParameterGroupName="shared", Parameters=changed)
    rds("ModifyDBCluster", **APP, DBClusterParameterGroupName="shared")
    assert settings() == {"slow_query_log": "1", "wait_timeout": "20"}
    rds("ResetDBParameterGroup", DBParameterGroupName="slow", ResetAllParameters=True)
    assert settings() == {"wait_timeout": "11"}


def test_they_leave_with_the_last_instance_that_has_the_group(rds, settings):
    add(rds, "two", {"DBParameterGroupName": "slow"})
    rds("DeleteDBInstance", DBInstanceIdentifier="one")
    assert settings()["slow_query_log"] == "1"
    rds("DeleteDBInstance", DBInstanceIdentifier="two")
    assert settings() == {"wait_timeout": "10"}


def test_groups_that_disagree_change_nothing(rds, settings):
    before = settings()
    with pytest.raises(AwsError, match="slow and other have different values of wait_timeout"):
        add(rds, "two", instance_group(rds, "other", wait_timeout="30"))
    assert list(rds.instances()) == ["one"]
    add(rds, "two", instance_group(rds, "same", wait_timeout="20"))
    with pytest.raises(AwsError, match="different values of wait_timeout"):
        set_values(rds, "same", wait_timeout="30", long_query_time="1")
    assert settings() == before
    shown = rds("DescribeDBParameters", DBParameterGroupName="same", Source="user")["Parameters"]
    assert [each["ParameterValue"] for each in shown] == ["20"]
