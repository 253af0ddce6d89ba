"""Goal: programs that keep secrets in AWS find the same rules here.

Method: the service's calls on records of its own, without a server or a cluster; what AWS does is
from its service model and from a public emulator's tests, those that were run against AWS itself.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from aws_api.secrets import schedule
from aws_api.secrets.rotation import Rotation
from aws_api.secrets.service import SecretsManager
from aws_api.wire.errors import AwsError
from boreal.system.credential_faults import CredentialEvent, CredentialFaults

TOKENS = tuple(f"{n}" * 32 for n in range(3))


class Client:
    """Calls the service. Each call takes a simulated second."""

    def __init__(self, rds) -> None:
        self._rds = rds

    def restart_at(self, moment: datetime) -> None:
        """Start the service again at that time, and let it rotate what is due."""
        self._rds.records.close()
        self._rds.now = moment.timestamp()
        self._rds.start()
        self._rds.reconcile()
        asyncio.run(Rotation(self._rds.context).rotate_due())

    def password(self, arn: str) -> str:
        return str(self("GetSecretValue", SecretId=arn)["SecretString"])

    def __call__(self, operation: str, **parameters: Any) -> dict[str, Any]:
        self._rds.now += 1
        return dict(asyncio.run(SecretsManager(self._rds.context)(operation, parameters, None)))

    def refusal(self, operation: str, **parameters: Any) -> str:
        with pytest.raises(AwsError) as refused:
            self(operation, **parameters)
        return refused.value.code

    def names(self, **parameters: Any) -> list[str]:
        return [each["Name"] for each in self("ListSecrets", **parameters)["SecretList"]]


@pytest.fixture
def secrets(rds) -> Client:
    return Client(rds)


def test_a_list_is_filtered_and_sorted(secrets: Client) -> None:
    secrets("CreateSecret", Name="prod/AppBeta", Description="the first one")
    secrets("CreateSecret", Name="Billing", Tags=[{"Key": "team", "Value": "Orders"}])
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
        (key, value): secrets.names(Filters=[{"Key": key, "Values": [value]}])
        for key, value in cases
    }
    assert found == cases
    assert secrets.names() == ["prod/AppBeta", "Billing"]  # by age
    assert secrets.names(SortBy="name") == ["Billing", "prod/AppBeta"]
    assert secrets.names(SortOrder="desc") == ["Billing", "prod/AppBeta"]
    assert secrets.refusal("ListSecrets", Filters=[{"Key": "name"}]) == "InvalidParameterException"


def test_a_repeated_call_makes_nothing_new(secrets: Client) -> None:
    once = {"Name": "one", "SecretString": "a", "ClientRequestToken": TOKENS[0]}
    assert secrets("CreateSecret", **once) == secrets("CreateSecret", **once)
    assert secrets.refusal("CreateSecret", **{**once, "SecretString": "b"}) == (
        "ResourceExistsException"
    )
    secrets("PutSecretValue", SecretId="one", SecretString="b", ClientRequestToken=TOKENS[1])
    again = secrets(
        "PutSecretValue", SecretId="one", SecretString="a", ClientRequestToken=TOKENS[0]
    )
    assert again["VersionId"] == TOKENS[0]
    assert secrets("GetSecretValue", SecretId="one")["SecretString"] == "b"


def test_a_users_own_rotation_moves_the_stages(secrets: Client) -> None:
    secrets("CreateSecret", Name="one", SecretString="old", ClientRequestToken=TOKENS[0])
    secrets(
        "PutSecretValue",
        SecretId="one",
        SecretString="new",
        ClientRequestToken=TOKENS[1],
        VersionStages=["AWSPENDING"],
    )
    move = {"SecretId": "one", "VersionStage": "AWSCURRENT", "MoveToVersionId": TOKENS[1]}
    assert secrets.refusal("UpdateSecretVersionStage", **move) == "InvalidParameterException"
    secrets("UpdateSecretVersionStage", **move, RemoveFromVersionId=TOKENS[0])
    assert secrets("DescribeSecret", SecretId="one")["VersionIdsToStages"] == {
        TOKENS[0]: ["AWSPREVIOUS"],
        TOKENS[1]: ["AWSPENDING", "AWSCURRENT"],
    }
    secrets("UpdateSecretVersionStage", **move)  # it is there already
    stale = {"SecretId": "one", "VersionId": TOKENS[0], "VersionStage": "AWSCURRENT"}
    assert secrets.refusal("GetSecretValue", **stale) == "InvalidRequestException"


def test_the_first_value_is_the_current_one(secrets: Client) -> None:
    secrets("CreateSecret", Name="one")
    put = secrets("PutSecretValue", SecretId="one", SecretString="a", VersionStages=["AWSPENDING"])
    assert put["VersionStages"] == ["AWSPENDING", "AWSCURRENT"]
    assert secrets.refusal("PutSecretValue", SecretId="one") == "InvalidRequestException"


def test_deletion_keeps_to_its_window(secrets: Client) -> None:
    secrets("CreateSecret", Name="one", SecretString="a")
    for window in ({"RecoveryWindowInDays": 6}, {"RecoveryWindowInDays": 31}):
        assert secrets.refusal("DeleteSecret", SecretId="one", **window) == (
            "InvalidParameterException"
        )
    both = {"RecoveryWindowInDays": 7, "ForceDeleteWithoutRecovery": True}
    assert secrets.refusal("DeleteSecret", SecretId="one", **both) == "InvalidParameterException"
    secrets("DeleteSecret", SecretId="one", RecoveryWindowInDays=7)
    assert secrets.refusal("CreateSecret", Name="one") == "InvalidRequestException"
    for _ in range(2):  # marked, and gone: neither is an error
        secrets("DeleteSecret", SecretId="one", ForceDeleteWithoutRecovery=True)
    secrets("CreateSecret", Name="one")


def test_a_batch_is_of_names_or_of_a_filter(secrets: Client) -> None:
    for name in ("one", "other"):
        secrets("CreateSecret", Name=name, SecretString=name)
    filters = [{"Key": "name", "Values": ["o"]}]
    page = secrets("BatchGetSecretValue", Filters=filters, MaxResults=1)
    rest = secrets("BatchGetSecretValue", Filters=filters, NextToken=page["NextToken"])
    assert [each["SecretString"] for each in page["SecretValues"] + rest["SecretValues"]] == [
        "one",
        "other",
    ]
    (error,) = secrets("BatchGetSecretValue", SecretIdList=["none"])["Errors"]
    assert error["ErrorCode"] == "ResourceNotFoundException"
    assert secrets.refusal("BatchGetSecretValue", SecretIdList=["one"], Filters=filters) == (
        "InvalidParameterException"
    )


def test_unsupported_parameters_are_refused(secrets: Client) -> None:
    for unsupported in (
        {"KmsKeyId": "alias/mine"},
        {"AddReplicaRegions": [{"Region": "eu-north-1"}]},
    ):
        assert (
            secrets.refusal("CreateSecret", Name="one", **unsupported)
            == "InvalidParameterException"
        )


def test_versions_come_in_pages(secrets: Client) -> None:
    secrets("CreateSecret", Name="one")
    for token in TOKENS:
        secrets("PutSecretValue", SecretId="one", SecretString=token, ClientRequestToken=token)
    asked = {"SecretId": "one", "IncludeDeprecated": True, "MaxResults": 2}
    page = secrets("ListSecretVersionIds", **asked)
    rest = secrets("ListSecretVersionIds", **asked, NextToken=page["NextToken"])
    assert tuple(each["VersionId"] for each in page["Versions"] + rest["Versions"]) == TOKENS
    assert "NextToken" not in rest


@pytest.fixture
def managed(rds) -> str:
    """The ARN of a master user's secret. The cluster has no instance, so nothing must run."""
    return rds.create("app")["MasterUserSecret"]["SecretArn"]


@pytest.mark.parametrize(
    "rules",
    [
        {"AutomaticallyAfterDays": 30},
        {"ScheduleExpression": "rate(4 hours)"},
        {"ScheduleExpression": "cron(0 4 1 * ? *)", "Duration": "3h"},
    ],
)
def test_a_schedule_runs_after_a_restart_and_not_before_its_time(
    secrets: Client, managed: str, rules: dict[str, Any]
) -> None:
    first = secrets.password(managed)
    secrets("RotateSecret", SecretId=managed, RotationRules=rules, RotateImmediately=False)
    shown = secrets("DescribeSecret", SecretId=managed)
    assert (shown["RotationEnabled"], shown["RotationRules"]) == (True, rules)
    due = shown["NextRotationDate"]
    secrets.restart_at(due - timedelta(minutes=1))
    assert secrets.password(managed) == first
    secrets.restart_at(due)
    second = secrets.password(managed)
    assert second != first
    shown = secrets("DescribeSecret", SecretId=managed)
    assert shown["LastRotatedDate"] == due < shown["NextRotationDate"]
    secrets.restart_at(due + timedelta(minutes=1))
    assert secrets.password(managed) == second


def test_a_rehearsal_delays_the_secrets_part_of_a_rotation(
    rds, secrets: Client, managed: str, tmp_path
) -> None:
    faults, first = CredentialFaults(tmp_path / "faults"), secrets.password(managed)
    rds.context.deployment = replace(rds.context.deployment, credential_faults=lambda _: faults)
    service = SecretsManager(rds.context)

    async def rotate() -> None:
        with faults.delaying_rotation():
            rotation = asyncio.create_task(service("RotateSecret", {"SecretId": managed}, None))
            while not (faults.events(0) or rotation.done()):
                await asyncio.sleep(0)
            meanwhile = await service("GetSecretValue", {"SecretId": managed}, None)
            assert meanwhile["SecretString"] == first
        await rotation

    asyncio.run(rotate())
    assert list(faults.events(0)) == [
        CredentialEvent.SECRET_READ,
        CredentialEvent.PASSWORD_SET,
        CredentialEvent.SECRET_ROTATED,
    ]
    assert secrets.password(managed) != first


def test_weekly_rotation_can_be_cancelled(secrets: Client, managed: str) -> None:
    first = secrets.password(managed)
    shown = secrets("DescribeSecret", SecretId=managed)
    assert shown["RotationRules"] == {"AutomaticallyAfterDays": 7}
    secrets("CancelRotateSecret", SecretId=managed)
    secrets.restart_at(shown["NextRotationDate"])
    shown = secrets("DescribeSecret", SecretId=managed)
    assert (shown["RotationEnabled"], shown.get("NextRotationDate")) == (False, None)
    assert secrets.password(managed) == first
    secrets("RotateSecret", SecretId=managed)
    assert secrets.password(managed) != first
    assert secrets("DescribeSecret", SecretId=managed)["RotationEnabled"]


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
def test_invalid_rules_change_nothing(secrets: Client, managed: str, rules: dict[str, Any]) -> None:
    before = secrets("DescribeSecret", SecretId=managed)
    assert secrets.refusal("RotateSecret", SecretId=managed, RotationRules=rules) == (
        "InvalidParameterException"
    )
    assert secrets("DescribeSecret", SecretId=managed) == before
