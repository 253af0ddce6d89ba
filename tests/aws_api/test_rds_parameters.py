"""Goal: what AWS would not take is refused when it is asked for, not found out later.

Method: parameters and filters by themselves, and calls about groups on records without a cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from aws_api.local import Local
from aws_api.rds import flags
from aws_api.rds.context import RdsContext
from aws_api.rds.filters import wanted, with_identifier
from aws_api.rds.parameter_groups import apply_group, attach_group
from aws_api.rds.service import CALLS
from aws_api.records import Cluster
from aws_api.wire.errors import AwsError
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BadUsage
from tests.aws_api.desks import desk
from tests.support.stock_postgres import laid_out

TAKEN: list[tuple[str, Any]] = [
    ("BackupRetentionPeriod", 35),
    ("BacktrackWindow", 0),
    ("PreferredBackupWindow", "23:45-00:15"),
    ("PreferredMaintenanceWindow", "Sun:23:45-Mon:00:15"),
    ("ServerlessV2ScalingConfiguration", {"MinCapacity": 0.5, "MaxCapacity": 256}),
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
    ("ServerlessV2ScalingConfiguration", {"MinCapacity": 1, "MaxCapacity": 256.5}),
]


@pytest.mark.parametrize(("name", "value"), TAKEN)
def test_values_within_bounds_are_kept(name: str, value: Any) -> None:
    kept = value.lower() if isinstance(value, str) else value
    assert flags.taken({name: value}, flags.CLUSTER_KEPT, ()) == {name: kept}


@pytest.mark.parametrize(("name", "value"), REFUSED)
def test_values_beyond_them_are_refused(name: str, value: Any) -> None:
    with pytest.raises(AwsError) as refused:
        flags.taken({name: value}, flags.CLUSTER_KEPT, ())
    assert refused.value.code == "InvalidParameterValue"


def test_an_identifier_joins_the_filters() -> None:
    about = [{"id": name, "engine": "ours"} for name in ("a", "b", "c")]

    def found(**parameters: Any) -> list[str]:
        asked = with_identifier(parameters, "Identifier", "id")
        return [each["id"] for each in about if wanted(asked, each)]

    others = [{"Name": "id", "Values": ["arn:aws:rds:us-west-2:111122223333:db:B"]}]
    assert found() == ["a", "b", "c"]
    assert found(Identifier="a") == ["a"]
    assert found(Identifier="a", Filters=others) == ["a", "b"]
    assert not found(Identifier="a", Filters=[{"Name": "engine", "Values": ["theirs"]}])
    with pytest.raises(AwsError, match="InvalidParameterCombination"):
        found(Filters=[{"Name": "id", "Values": []}])
    with pytest.raises(AwsError, match="Unrecognized filter name"):
        found(Filters=[{"Name": "colour", "Values": ["red"]}])


@pytest.fixture
def made(tmp_path: Path) -> Iterator[RdsContext]:
    made = desk(tmp_path, lambda: 1.0)
    yield made
    made.records.close()


def call(at: RdsContext, operation: str, **parameters: Any) -> dict[str, Any]:
    return asyncio.run(CALLS[operation](at, parameters))


@pytest.mark.parametrize("noun", ["DBClusterParameterGroup", "DBParameterGroup"])
def test_a_parameter_group_can_be_copied(made: RdsContext, noun: str) -> None:
    family = {"DBParameterGroupFamily": "aurora-postgresql16"}
    call(made, f"Create{noun}", **{f"{noun}Name": "one"}, **family, Description="the first")
    copy = {
        f"Target{noun}Identifier": "other",
        f"Target{noun}Description": "like it",
        "Tags": [{"Key": "team", "Value": "blue"}],
    }
    for source in ("one", "arn:aws:rds:us-west-2:111122223333:pg:one"):
        shown = call(made, f"Copy{noun}", **copy, **{f"Source{noun}Identifier": source})[noun]
        assert (shown[f"{noun}Name"], shown["Description"]) == ("other", "like it")
        call(made, f"Delete{noun}", **{f"{noun}Name": "other"})
    with pytest.raises(AwsError, match="DBParameterGroupNotFoundFault"):
        call(made, f"Copy{noun}", **copy, **{f"Source{noun}Identifier": "none"})
    with pytest.raises(AwsError, match="must not be blank"):
        call(made, f"Create{noun}", **{f"{noun}Name": "two"}, **family, Description="")


def test_a_cluster_wants_a_group_that_is_there(made: RdsContext) -> None:
    with pytest.raises(AwsError, match="DBClusterParameterGroupNotFoundFault"):
        call(
            made,
            "CreateDBCluster",
            DBClusterIdentifier="app",
            PostgresBinaries="aurora-postgresql",
            MasterUsername="anna",
            MasterUserPassword="correct-horse",
            DBClusterParameterGroupName="none",
        )


class Settled(Local):
    """Clusters that are only their settings, with a real PostgreSQL to check values."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.settings: dict[str, dict[str, str]] = {}
        self.refusing = ""

    def engine(self) -> PostgresBinaries:
        return laid_out()

    def change_settings(self, home: str, chosen: Mapping[str, str], reset: Sequence[str]) -> None:
        if home == self.refusing:
            raise BadUsage("it can only be raised")
        kept = self.settings.get(home, {}).items()
        self.settings[home] = {name: value for name, value in kept if name not in reset} | {
            **chosen
        }


GROUP = {"DBClusterParameterGroupName": "MyGroup"}


@pytest.fixture
def fleet(made: RdsContext, tmp_path: Path) -> Settled:
    made.fleet = settled = Settled(tmp_path)
    family = {"DBParameterGroupFamily": "aurora-postgresql16"}
    call(made, "CreateDBClusterParameterGroup", **GROUP, **family, Description="mine")
    return settled


def modify(at: RdsContext, values: dict[str, str], method: str = "immediate") -> None:
    given = [
        {"ParameterName": name, "ParameterValue": value, "ApplyMethod": method}
        for name, value in values.items()
    ]
    call(at, "ModifyDBClusterParameterGroup", **GROUP, Parameters=given)


def add_cluster(at: RdsContext, name: str, **fields: Any) -> Cluster:
    usual = {"resource_id": name, "created_at": 0, "status": "creating", "master_username": "a"}
    record = Cluster(name=name, home=name, **{**usual, **fields})
    at.records.put(record)
    return record


def test_a_group_applies_and_shows_parameters_as_given(made: RdsContext, fleet: Settled) -> None:
    values = {
        "timezone": "Europe/Berlin",
        "datestyle": "ISO, DMY",
        "pg_stat_statements.track": "all",
        "auto_explain.log_min_duration": "250",
        "rds.force_ssl": "1",
        "rds.logical_replication": "1",
        "max_connections": "LEAST({DBInstanceClassMemory/9531392},5000)",
    }
    add_cluster(made, "app", flags=GROUP)
    modify(made, values, "pending-reboot")
    assert fleet.settings == {"app": values}
    shown = call(made, "DescribeDBClusterParameters", **GROUP, Source="user")["Parameters"]
    assert {each["ParameterName"]: each["ParameterValue"] for each in shown} == values
    assert {each["ApplyMethod"] for each in shown} == {"pending-reboot"}
    with pytest.raises(AwsError, match="app has it"):
        call(made, "DeleteDBClusterParameterGroup", **GROUP)
    fleet.settings["clone"] = {**values, "jit": "off"}
    asyncio.run(apply_group(made, add_cluster(made, "clone", source="app")))
    assert fleet.settings["clone"] == {"jit": "off"}


@pytest.mark.parametrize(
    ("name", "value"),
    [("work_mem", "nonsense"), ("work_mem", "{Memory/2}"), ("auto_explain.no", "1"), ("a.b", "1")],
)
@pytest.mark.usefixtures("fleet")
def test_a_group_without_clusters_refuses_bad_values(
    made: RdsContext, name: str, value: str
) -> None:
    with pytest.raises(AwsError, match="InvalidParameterValue"):
        modify(made, {name: value})
    assert not call(made, "DescribeDBClusterParameters", **GROUP, Source="user")["Parameters"]


def test_a_change_that_one_cluster_refuses_is_undone(made: RdsContext, fleet: Settled) -> None:
    add_cluster(made, "a", flags=GROUP)
    fleet.refusing = add_cluster(made, "b", flags=GROUP).home
    with pytest.raises(AwsError, match="only be raised"):
        modify(made, {"max_connections": "200"})
    assert fleet.settings == {"a": {}}
    fleet.refusing = ""
    modify(made, {"max_connections": "200"})
    fleet.refusing = "c"
    with pytest.raises(AwsError, match="only be raised"):
        asyncio.run(attach_group(made, add_cluster(made, "c", flags=GROUP)))
