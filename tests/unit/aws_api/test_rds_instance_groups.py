"""Goal: an instance's parameter group holds for that instance alone, over the cluster's group.

Method: the handlers on an in-memory catalog, which remembers each cluster's settings.
"""

import pytest

from aws_api.rds.attributes import fields_of, set_fields
from aws_api.wire.errors import AwsError
from boreal.model.instance_settings import overrides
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
    """A function that returns the settings of an instance, while `one` is the writer."""
    rds.create("app", **MYSQL, **group(rds, "shared", FAMILY, wait_timeout="10"))
    rds.catalog.entries["app"].state.volume_id = ""  # no writer has started
    add(rds, "one", {})
    add(rds, "two", instance_group(rds, "slow", slow_query_log="1", wait_timeout="20"))
    entry = rds.catalog.entries["app"]
    for each in entry.spec.instances:
        set_fields(each, transition=None)
        entry.state.instances.add(name=each.name, serving=True)

    def of(identifier):
        spec = rds.catalog.entries["app"].spec
        names = {fields_of(each).name: each.name for each in spec.instances}
        return rds.control.settings["app"] | overrides(spec, names[identifier], names["one"])

    return of


def test_they_override_the_clusters_group_on_their_instance_until_they_are_reset(rds, settings):
    changed = [{"ParameterName": "wait_timeout", "ParameterValue": "11"}]
    rds("ModifyDBClusterParameterGroup", DBClusterParameterGroupName="shared", Parameters=changed)
    set_values(rds, "slow", long_query_time="2")
    assert settings("one") == {"wait_timeout": "11"}
    assert settings("two") == {"slow_query_log": "1", "wait_timeout": "20", "long_query_time": "2"}
    rds("ResetDBParameterGroup", DBParameterGroupName="slow", ResetAllParameters=True)
    assert settings("one") == settings("two") == {"wait_timeout": "11"}


def test_each_instance_can_have_another_value_and_go_back_to_the_default_group(rds, settings):
    other = instance_group(rds, "other", wait_timeout="30")
    rds("ModifyDBInstance", DBInstanceIdentifier="one", **other)
    assert [settings(each)["wait_timeout"] for each in ("one", "two")] == ["30", "20"]
    rds("ModifyDBInstance", DBInstanceIdentifier="two", DBParameterGroupName=f"default.{FAMILY}")
    assert settings("two") == {"wait_timeout": "10"}


def test_what_determines_stored_values_is_the_writers_on_every_instance(rds, settings):
    set_values(rds, "slow", div_precision_increment="8")
    assert "div_precision_increment" not in settings("two")
    other = instance_group(rds, "other", div_precision_increment="6")
    rds("ModifyDBInstance", DBInstanceIdentifier="one", **other)
    assert [settings(each)["div_precision_increment"] for each in ("one", "two")] == ["6", "6"]


def test_a_value_that_an_instance_rejects_changes_nothing(rds, settings):
    before, large = settings("two"), instance_group(rds, "large", wait_timeout="40")
    rds.control.refusing.add("app")
    with pytest.raises(AwsError, match="exceeds the memory"):
        set_values(rds, "slow", wait_timeout="30")
    with pytest.raises(AwsError, match="exceeds the memory"):
        rds("ModifyDBInstance", DBInstanceIdentifier="two", **large)
    assert settings("two") == before
    shown = rds("DescribeDBParameters", DBParameterGroupName="slow", Source="user")["Parameters"]
    assert [each["ParameterValue"] for each in shown] == ["1", "20"]


@pytest.mark.usefixtures("settings")
def test_only_a_clusters_group_has_a_cluster_level_parameter(rds):
    with pytest.raises(AwsError, match=r"name: require_secure_transport.*DB cluster parameter"):
        set_values(rds, "slow", require_secure_transport="1")
    shown = rds("DescribeDBParameters", DBParameterGroupName="slow")["Parameters"]
    assert "require_secure_transport" not in {each["ParameterName"] for each in shown}
    group(rds, "secure", FAMILY, require_secure_transport="1")


def test_a_cluster_of_release_2_0_gives_the_values_back_to_their_instance(rds, settings):
    for each in rds.catalog.entries["app"].spec.instances:
        each.ClearField("settings")
    rds.control.settings["app"] = {"slow_query_log": "1", "wait_timeout": "20", "back_log": "99"}
    rds.instances()  # the reconciler runs after each call
    assert settings("one") == {"wait_timeout": "10", "back_log": "99"}
    assert settings("two") == {"slow_query_log": "1", "wait_timeout": "20", "back_log": "99"}
