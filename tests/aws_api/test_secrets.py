"""Goal: programs that keep secrets in AWS find the same rules here.

Method: the service's calls on records of its own, without a server or a cluster; what AWS does is
from its service model and from a public emulator's tests, those that were run against AWS itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from aws_api.records import Cluster
from aws_api.secrets import schedule
from aws_api.secrets.rotation import Rotation
from aws_api.secrets.service import SecretsManager
from aws_api.secrets.store import put_managed
from aws_api.wire.errors import AwsError
from tests.aws_api.desks import desk

TOKENS = tuple(f"{n}" * 32 for n in range(3))


class Vault:
    """The service, and the time there."""

    def __init__(self, directory: Path) -> None:
        self.now = 1_000_000.0
        self._directory = directory
        self._start()

    def _start(self) -> None:
        self._desk = desk(self._directory, lambda: self.now)
        self.records = self._desk.records
        self._service = SecretsManager(self._desk)

    def restart_at(self, moment: datetime) -> None:
        """Start the service again at that time, and let it rotate what is due."""
        self.records.close()
        self.now = moment.timestamp()
        self._start()
        asyncio.run(Rotation(self._desk).rotate_due())

    def password(self, arn: str) -> str:
        return str(self("GetSecretValue", SecretId=arn)["SecretString"])

    def __call__(self, operation: str, **parameters: Any) -> dict[str, Any]:
        self.now += 1
        return dict(asyncio.run(self._service(operation, parameters, None)))

    def refusal(self, operation: str, **parameters: Any) -> str:
        with pytest.raises(AwsError) as refused:
            self(operation, **parameters)
        return refused.value.code

    def names(self, **parameters: Any) -> list[str]:
        return [each["Name"] for each in self("ListSecrets", **parameters)["SecretList"]]


@pytest.fixture
def vault(tmp_path: Path) -> Iterator[Vault]:
    made = Vault(tmp_path)
    yield made
    made.records.close()


def test_a_list_is_of_what_was_asked_for(vault: Vault) -> None:
    vault("CreateSecret", Name="prod/AppBeta", Description="the first one")
    vault("CreateSecret", Name="Billing", Tags=[{"Key": "team", "Value": "Orders"}])
    cases: dict[tuple[str, str], list[str]] = {
        ("name", "prod"): ["prod/AppBeta"],
        ("name", "Prod"): [],
        ("name", "!prod"): ["Billing"],
        ("tag-key", "te"): ["Billing"],
        ("tag-value", "orders"): [],
        ("description", "ONE first"): ["prod/AppBeta"],  # each word of it begins one of theirs
        ("description", "irst"): [],
        ("all", "beta"): ["prod/AppBeta"],
        ("all", "orders"): ["Billing"],
        ("all", "/"): [],
    }
    found = {
        (key, value): vault.names(Filters=[{"Key": key, "Values": [value]}]) for key, value in cases
    }
    assert found == cases
    assert vault.names() == ["prod/AppBeta", "Billing"]  # by age
    assert vault.names(SortBy="name") == ["Billing", "prod/AppBeta"]
    assert vault.names(SortOrder="desc") == ["Billing", "prod/AppBeta"]
    assert vault.refusal("ListSecrets", Filters=[{"Key": "name"}]) == "InvalidParameterException"


def test_a_repeated_call_makes_nothing_new(vault: Vault) -> None:
    once = {"Name": "one", "SecretString": "a", "ClientRequestToken": TOKENS[0]}
    assert vault("CreateSecret", **once) == vault("CreateSecret", **once)
    assert vault.refusal("CreateSecret", **{**once, "SecretString": "b"}) == (
        "ResourceExistsException"
    )
    vault("PutSecretValue", SecretId="one", SecretString="b", ClientRequestToken=TOKENS[1])
    again = vault("PutSecretValue", SecretId="one", SecretString="a", ClientRequestToken=TOKENS[0])
    assert again["VersionId"] == TOKENS[0]
    assert vault("GetSecretValue", SecretId="one")["SecretString"] == "b"


def test_a_rotation_of_ones_own_moves_the_stages(vault: Vault) -> None:
    vault("CreateSecret", Name="one", SecretString="old", ClientRequestToken=TOKENS[0])
    vault(
        "PutSecretValue",
        SecretId="one",
        SecretString="new",
        ClientRequestToken=TOKENS[1],
        VersionStages=["AWSPENDING"],
    )
    move = {"SecretId": "one", "VersionStage": "AWSCURRENT", "MoveToVersionId": TOKENS[1]}
    assert vault.refusal("UpdateSecretVersionStage", **move) == "InvalidParameterException"
    vault("UpdateSecretVersionStage", **move, RemoveFromVersionId=TOKENS[0])
    assert vault("DescribeSecret", SecretId="one")["VersionIdsToStages"] == {
        TOKENS[0]: ["AWSPREVIOUS"],
        TOKENS[1]: ["AWSPENDING", "AWSCURRENT"],
    }
    vault("UpdateSecretVersionStage", **move)  # it is there already
    stale = {"SecretId": "one", "VersionId": TOKENS[0], "VersionStage": "AWSCURRENT"}
    assert vault.refusal("GetSecretValue", **stale) == "InvalidRequestException"


def test_the_first_value_is_the_current_one(vault: Vault) -> None:
    vault("CreateSecret", Name="one")
    put = vault("PutSecretValue", SecretId="one", SecretString="a", VersionStages=["AWSPENDING"])
    assert put["VersionStages"] == ["AWSPENDING", "AWSCURRENT"]
    assert vault.refusal("PutSecretValue", SecretId="one") == "InvalidRequestException"


def test_deletion_keeps_to_its_window(vault: Vault) -> None:
    vault("CreateSecret", Name="one", SecretString="a")
    for window in ({"RecoveryWindowInDays": 6}, {"RecoveryWindowInDays": 31}):
        assert vault.refusal("DeleteSecret", SecretId="one", **window) == (
            "InvalidParameterException"
        )
    both = {"RecoveryWindowInDays": 7, "ForceDeleteWithoutRecovery": True}
    assert vault.refusal("DeleteSecret", SecretId="one", **both) == "InvalidParameterException"
    vault("DeleteSecret", SecretId="one", RecoveryWindowInDays=7)
    assert vault.refusal("CreateSecret", Name="one") == "InvalidRequestException"
    for _ in range(2):  # marked, and gone: neither is an error
        vault("DeleteSecret", SecretId="one", ForceDeleteWithoutRecovery=True)
    vault("CreateSecret", Name="one")


def test_a_batch_is_of_names_or_of_a_filter(vault: Vault) -> None:
    for name in ("one", "other"):
        vault("CreateSecret", Name=name, SecretString=name)
    filters = [{"Key": "name", "Values": ["o"]}]
    page = vault("BatchGetSecretValue", Filters=filters, MaxResults=1)
    rest = vault("BatchGetSecretValue", Filters=filters, NextToken=page["NextToken"])
    assert [each["SecretString"] for each in page["SecretValues"] + rest["SecretValues"]] == [
        "one",
        "other",
    ]
    (error,) = vault("BatchGetSecretValue", SecretIdList=["none"])["Errors"]
    assert error["ErrorCode"] == "ResourceNotFoundException"
    assert vault.refusal("BatchGetSecretValue", SecretIdList=["one"], Filters=filters) == (
        "InvalidParameterException"
    )


def test_what_would_be_untrue_is_refused(vault: Vault) -> None:
    for untrue in ({"KmsKeyId": "alias/mine"}, {"AddReplicaRegions": [{"Region": "eu-north-1"}]}):
        assert vault.refusal("CreateSecret", Name="one", **untrue) == "InvalidParameterException"


def test_versions_come_in_pages(vault: Vault) -> None:
    vault("CreateSecret", Name="one")
    for token in TOKENS:
        vault("PutSecretValue", SecretId="one", SecretString=token, ClientRequestToken=token)
    asked = {"SecretId": "one", "IncludeDeprecated": True, "MaxResults": 2}
    page = vault("ListSecretVersionIds", **asked)
    rest = vault("ListSecretVersionIds", **asked, NextToken=page["NextToken"])
    assert tuple(each["VersionId"] for each in page["Versions"] + rest["Versions"]) == TOKENS
    assert "NextToken" not in rest


@pytest.fixture
def managed(vault: Vault) -> str:
    """The ARN of a master user's secret. The cluster has no instance, so nothing must run."""
    cluster = Cluster(
        name="app",
        home="app",
        resource_id="cluster-1",
        created_at=vault.now,
        status="available",
        master_username="dbadmin",
    )
    arn = put_managed(vault.records, "us-west-2", cluster, "the-first", vault.now)
    vault.records.put(replace(cluster, secret=arn))
    return arn


@pytest.mark.parametrize(
    "rules",
    [
        {"AutomaticallyAfterDays": 30},
        {"ScheduleExpression": "rate(4 hours)"},
        {"ScheduleExpression": "cron(0 4 1 * ? *)", "Duration": "3h"},
    ],
)
def test_a_schedule_runs_after_a_restart_and_not_before_its_time(
    vault: Vault, managed: str, rules: dict[str, Any]
) -> None:
    first = vault.password(managed)
    vault("RotateSecret", SecretId=managed, RotationRules=rules, RotateImmediately=False)
    told = vault("DescribeSecret", SecretId=managed)
    assert (told["RotationEnabled"], told["RotationRules"]) == (True, rules)
    due = told["NextRotationDate"]
    vault.restart_at(due - timedelta(minutes=1))
    assert vault.password(managed) == first
    vault.restart_at(due)
    second = vault.password(managed)
    assert second != first
    told = vault("DescribeSecret", SecretId=managed)
    assert told["LastRotatedDate"] == due < told["NextRotationDate"]
    vault.restart_at(due + timedelta(minutes=1))
    assert vault.password(managed) == second


def test_weekly_rotation_can_be_cancelled(vault: Vault, managed: str) -> None:
    first = vault.password(managed)
    told = vault("DescribeSecret", SecretId=managed)
    assert told["RotationRules"] == {"AutomaticallyAfterDays": 7}
    vault("CancelRotateSecret", SecretId=managed)
    vault.restart_at(told["NextRotationDate"])
    told = vault("DescribeSecret", SecretId=managed)
    assert (told["RotationEnabled"], told.get("NextRotationDate")) == (False, None)
    assert vault.password(managed) == first
    vault("RotateSecret", SecretId=managed)
    assert vault.password(managed) != first
    assert vault("DescribeSecret", SecretId=managed)["RotationEnabled"]


@pytest.mark.parametrize(
    ("expression", "due"),
    [
        ("rate(1 day)", "2026-12-27 00:00"),
        ("rate(12 hours)", "2026-12-26 21:00"),
        ("cron(0 /8 * * ? *)", "2026-12-26 16:00"),
        ("cron(0 2/10 * * ? *)", "2026-12-26 12:00"),
        ("cron(0 8 ? * MON-FRI *)", "2026-12-28 08:00"),
        ("cron(0 8 ? * 1 *)", "2026-12-27 08:00"),
        ("cron(0 16 1,15 * ? *)", "2027-01-01 16:00"),
        ("cron(0 1 ? 2/3 SUN#2 *)", "2027-02-14 01:00"),
        ("cron(0 17 L FEB ? *)", "2027-02-28 17:00"),
        ("cron(0 0 ? JAN SUNL *)", "2027-01-31 00:00"),
    ],
)
def test_when_a_rotation_is_due(expression: str, due: str) -> None:
    saturday = datetime(2026, 12, 26, 9, 30, tzinfo=UTC).timestamp()
    found = schedule.parse({"ScheduleExpression": expression}).next_after(saturday)
    assert found == datetime.fromisoformat(f"{due}Z").timestamp()


@pytest.mark.parametrize(
    "rules",
    [
        {"ScheduleExpression": "rate(1 hour)"},
        {"ScheduleExpression": "rate(0 days)"},
        {"ScheduleExpression": "weekly"},
        {"ScheduleExpression": "cron(0 8 * * *)"},
        {"ScheduleExpression": "cron(0 * * * ? *)"},
        {"ScheduleExpression": "cron(0 25 * * ? *)"},
        {"ScheduleExpression": "cron(0 8 30 FEB ? *)"},
        {"ScheduleExpression": "cron(0 22 * * ? *)", "Duration": "3h"},
        {"ScheduleExpression": "rate(1 day)", "AutomaticallyAfterDays": 1},
    ],
)
def test_invalid_rules_change_nothing(vault: Vault, managed: str, rules: dict[str, Any]) -> None:
    before = vault("DescribeSecret", SecretId=managed)
    assert vault.refusal("RotateSecret", SecretId=managed, RotationRules=rules) == (
        "InvalidParameterException"
    )
    assert vault("DescribeSecret", SecretId=managed) == before
