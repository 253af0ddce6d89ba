"""Goal: invalid parameters are refused at once, and parameter groups reach their clusters.

Method: the handlers on an in-memory control plane. A real PostgreSQL checks the groups' values.
"""

from __future__ import annotations

from typing import Any

import pytest

from aws_api.engines.postgres import PostgresParameters
from aws_api.rds import options
from aws_api.rds.filters import matches, with_identifier
from aws_api.wire.errors import AwsError
from tests.support.stock_postgres import laid_out

ACCEPTED: list[tuple[str, Any]] = [
    ("BackupRetentionPeriod", 35),
    ("BacktrackWindow", 0),
    ("PreferredBackupWindow", "23:45-00:15"),
    ("PreferredMaintenanceWindow", "Sun:23:45-Mon:00:15"),
    ("ServerlessV2ScalingConfiguration", {"MinCapacity": 0.5, "MaxCapacity": 384}),
]
REFUSED: list[tuple[str, Any]] = [
    ("BackupRetentionPeriod", 0),
    ("BackupRetentionPeriod", 36),
    ("BacktrackWindow", 259_201),
    ("PreferredBackupWindow", "3:00-4:00"),
    ("PreferredBackupWindow", "03:00-03:29"),
    ("PreferredMaintenanceWindow", "sun:04:00-son:05:00"),
    ("PreferredMaintenanceWindow", "sun:04:00-sun:04:10"),
    ("PreferredMaintenanceWindow", "sun:04:00-mon:04:00"),
    ("ServerlessV2ScalingConfiguration", {"MinCapacity": 4, "MaxCapacity": 2}),
    ("ServerlessV2ScalingConfiguration", {"MinCapacity": 0.7, "MaxCapacity": 2}),
    ("ServerlessV2ScalingConfiguration", {"MinCapacity": 1, "MaxCapacity": 384.5}),
]


@pytest.mark.parametrize(("name", "value"), ACCEPTED)
def test_values_within_bounds_are_kept(name: str, value: Any) -> None:
    kept = value.lower() if isinstance(value, str) else value
    assert options.accept({name: value}, options.CLUSTER, ()) == {name: kept}


@pytest.mark.parametrize(("name", "value"), REFUSED)
def test_values_beyond_them_are_refused(name: str, value: Any) -> None:
    with pytest.raises(AwsError) as refused:
        options.accept({name: value}, options.CLUSTER, ())
    assert refused.value.code == "InvalidParameterValue"


def test_an_identifier_joins_the_filters() -> None:
    about = [{"id": name, "engine": "ours"} for name in ("a", "b", "c")]

    def found(**parameters: Any) -> list[str]:
        asked = with_identifier(parameters, "Identifier", "id")
        return [each["id"] for each in about if matches(asked, each)]

    others = [{"Name": "id", "Values": ["arn:aws:rds:us-west-2:111122223333:db:B"]}]
    assert found() == ["a", "b", "c"]
    assert found(Identifier="a") == ["a"]
    assert found(Identifier="a", Filters=others) == ["a", "b"]
    assert not found(Identifier="a", Filters=[{"Name": "engine", "Values": ["theirs"]}])
    with pytest.raises(AwsError, match="InvalidParameterCombination"):
        found(Filters=[{"Name": "id", "Values": []}])
    with pytest.raises(AwsError, match="Unrecognized filter name"):
        found(Filters=[{"Name": "colour", "Values": ["red"]}])


@pytest.mark.parametrize("noun", ["DBClusterParameterGroup", "DBParameterGroup"])
def test_a_parameter_group_can_be_copied(rds, noun: str) -> None:
    family = {"DBParameterGroupFamily": "aurora-postgresql16"}
    rds(f"Create{noun}", **{f"{noun}Name": "one"}, **family, Description="the first")
    copy = {
        f"Target{noun}Identifier": "other",
        f"Target{noun}Description": "like it",
        "Tags": [{"Key": "team", "Value": "blue"}],
    }
    for source in ("one", "arn:aws:rds:us-west-2:111122223333:pg:one"):
        shown = rds(f"Copy{noun}", **copy, **{f"Source{noun}Identifier": source})[noun]
        assert (shown[f"{noun}Name"], shown["Description"]) == ("other", "like it")
        rds(f"Delete{noun}", **{f"{noun}Name": "other"})
    with pytest.raises(AwsError, match="DBParameterGroupNotFoundFault"):
        rds(f"Copy{noun}", **copy, **{f"Source{noun}Identifier": "none"})
    with pytest.raises(AwsError, match="must not be blank"):
        rds(f"Create{noun}", **{f"{noun}Name": "two"}, **family, Description="")


def test_a_cluster_needs_an_existing_group(rds):
    with pytest.raises(AwsError, match="DBClusterParameterGroupNotFoundFault"):
        rds.create("app", DBClusterParameterGroupName="none")


GROUP = {"DBClusterParameterGroupName": "MyGroup"}


class SharedPostgres(PostgresParameters):
    def _binaries(self):
        return laid_out()


@pytest.fixture
def modify(rds):
    """Changes the group `GROUP`."""
    rds.context.deployment.parameters["postgres"] = SharedPostgres(None)
    family = {"DBParameterGroupFamily": "aurora-postgresql16"}
    rds("CreateDBClusterParameterGroup", **GROUP, **family, Description="mine")

    def run(values, method="pending-reboot"):
        given = [
            {"ParameterName": name, "ParameterValue": value, "ApplyMethod": method}
            for name, value in values.items()
        ]
        rds("ModifyDBClusterParameterGroup", **GROUP, Parameters=given)

    return run


def test_a_group_applies_and_shows_parameters_as_given(rds, modify):
    values = {
        "timezone": "Europe/Berlin",
        "datestyle": "ISO, DMY",
        "pg_stat_statements.track": "all",
        "auto_explain.log_min_duration": "250",
        "rds.force_ssl": "1",
        "rds.logical_replication": "1",
        "max_connections": "LEAST({DBInstanceClassMemory/9531392},5000)",
    }
    rds.create("app", **GROUP)
    modify(values)
    assert rds.control.settings == {"app": values}
    shown = rds("DescribeDBClusterParameters", **GROUP, Source="user")["Parameters"]
    assert {each["ParameterName"]: each["ParameterValue"] for each in shown} == values
    assert {each["ApplyMethod"] for each in shown} == {"pending-reboot"}
    assert "in use by app" in rds.refusal("DeleteDBClusterParameterGroup", **GROUP).message
    rds.control.settings["clone"] = {**values, "jit": "off"}
    source = {"SourceDBClusterIdentifier": "app", "UseLatestRestorableTime": True}
    rds("RestoreDBClusterToPointInTime", DBClusterIdentifier="clone", **source)
    assert rds.control.settings["clone"] == {"jit": "off"}


@pytest.mark.parametrize(
    ("name", "value"),
    [("work_mem", "nonsense"), ("work_mem", "{Memory/2}"), ("auto_explain.no", "1"), ("a.b", "1")],
)
def test_a_group_without_clusters_refuses_bad_values(rds, modify, name, value):
    with pytest.raises(AwsError, match="InvalidParameterValue"):
        modify({name: value})
    assert not rds("DescribeDBClusterParameters", **GROUP, Source="user")["Parameters"]


def test_a_change_that_one_cluster_refuses_is_undone(rds, modify):
    rds.create("a", **GROUP)
    rds.create("b", **GROUP)
    rds.control.refusing.add("b")
    with pytest.raises(AwsError, match="only be raised"):
        modify({"max_connections": "200"})
    assert rds.control.settings == {"a": {}}
    rds.control.refusing = {"c"}
    modify({"max_connections": "200"})
    with pytest.raises(AwsError, match="only be raised"):
        rds.create("c", **GROUP)
    assert "c" not in rds.catalog.entries


@pytest.mark.parametrize(
    ("name", "accepted", "refused"),
    [
        ("log_destination", "stderr,csvlog", "syslog"),
        ("log_filename", "postgresql.log.%Y-%m-%d", "../%Y"),
        ("log_line_prefix", "%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a:", "%m [%p] "),
        ("log_rotation_age", "1440", "1441"),
    ],
)
def test_a_log_parameter_takes_only_auroras_values(modify, name, accepted, refused):
    modify({name: accepted})
    with pytest.raises(AwsError, match=name):
        modify({name: refused})
