"""Goal: every operation needs its permissions, and no spelling of a name gets past a Deny.

Method: the served operations are found by calling all that the service models have. Spellings are
tried on the real handlers. Signatures and error codes go through the HTTP server, with boto3.
"""

from __future__ import annotations

import asyncio
import re
from functools import partial

import pytest
from aiohttp import web
from botocore.exceptions import ClientError
from botocore.utils import ArgumentGenerator

from aws_api import services
from aws_api.iam import principals
from aws_api.iam.authorization import SERVICES
from aws_api.iam.rules import rds as rds_rules
from aws_api.names import ACCOUNT
from aws_api.wire.connections import Runner
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from aws_api.wire.server import application
from aws_api.wire.signature import Caller
from tests.support.aws_api.policies import allow, deny, trust
from tests.support.aws_api.serving import client


def arn(kind, name, of="rds"):
    return f"arn:aws:{of}:us-west-2:{ACCOUNT}:{kind}:{name}"


async def is_served(name, handler, operation):
    try:
        invalid = {"MaxRecords": -1} if name == "rds" else {}  # so that it does no work
        await handler(operation, invalid, Caller(access_key="root", region="", service=name))
    except AwsError as error:
        return not re.match(f"Boreal has no {operation}|The {operation} operation", error.message)
    except KeyError:  # it looks for a required parameter
        return True
    return True


async def test_exactly_the_served_operations_have_a_rule(rds, tmp_path):
    async with services.running(rds.context, tmp_path) as running:
        served = {
            name: {
                operation
                for operation in service(name).model.operation_names
                if await is_served(name, handler, operation)
            }
            for name, handler in running.handlers.items()
        }
    assert served == {name: set(each.rules) for name, each in SERVICES.items()}


def test_without_a_policy_every_operation_is_denied(aws):
    key, allowed = aws.user("anna"), []
    well_formed = dict.fromkeys(("ResourceName", "TargetArn"), arn("cluster", "main"))
    for name, each in SERVICES.items():
        for operation in each.rules:
            shape = service(name).model.operation_model(operation).input_shape
            required = shape.required_members if shape else ()
            made = (
                ArgumentGenerator(use_member_names=True).generate_skeleton(shape) if shape else {}
            )
            given = {member: well_formed.get(member, made[member]) for member in required}
            if aws.allows(f"{name}:{operation}", key, **given):
                allowed.append(operation)
    assert allowed == ["GetCallerIdentity"]


def test_each_rds_parameter_that_names_a_resource_is_known():
    model, unknown = service("rds").model, set()
    for operation in rds_rules.RULES:
        members = model.operation_model(operation).input_shape.members
        unknown |= {each for each in members if re.search("(Identifier|GroupName|Arn)$", each)}
    assert unknown - rds_rules.KINDS.keys() == {
        *("MonitoringRoleArn", "RoleArn"),  # iam:PassRole
        "TargetGroupName",  # a proxy has one
        *("SourceArn", "TargetArn"),  # CreateIntegration has its own rule
        *("DbClusterIdentifier", "TargetDbClusterIdentifier"),  # members in any region
        # These select among what the call may see anyway, or name no resource of RDS.
        *("BacktrackIdentifier", "ResourceIdentifier", "SourceIdentifier", "SnsTopicArn"),
        *("CACertificateIdentifier", "CertificateIdentifier"),
        # These are refused.
        "OptionGroupName",
        *("TdeCredentialArn", "DomainAuthSecretArn", "AwsBackupRecoveryPointArn"),
        "DBCapacityReservationIdentifier",
    }


@pytest.mark.parametrize(
    ("call", "parameters"),
    [
        ("DescribeDBClusters", {"DBClusterIdentifier": "PROD"}),
        ("DescribeDBClusters", {"DBClusterIdentifier": "arn:aws:rds:elsewhere:1:db:prod"}),
        ("DisableHttpEndpoint", {"ResourceArn": "Prod"}),
        ("ListTagsForResource", {"ResourceName": "x:x:rds:::cluster:PROD"}),
        ("ListTagsForResource", {"ResourceName": arn("cluster", arn("db", "prod"))}),
        (
            "CreateDBClusterSnapshot",
            {"DBClusterIdentifier": "prod", "DBClusterSnapshotIdentifier": "copy"},
        ),
    ],
)
def test_no_spelling_of_a_cluster_gets_past_a_deny(aws, call, parameters):
    aws.rds.create("prod")
    key = aws.user("anna", allow("*"), deny("*", arn("cluster", "prod")))
    assert not aws.allows(f"rds:{call}", key, **parameters)
    if call != "CreateDBClusterSnapshot":  # it has no data yet
        assert aws.allows(f"rds:{call}", **parameters)


def test_a_cluster_is_not_reached_by_its_resource_id_or_a_filter(aws):
    source = {"SourceDbClusterResourceId": aws.rds.create("prod")["DbClusterResourceId"]}
    key = aws.user("anna", allow("rds:*", [arn("cluster", "main"), arn("cluster", "new")]))
    restore = aws.refusal(
        "rds:RestoreDBClusterToPointInTime", key, DBClusterIdentifier="new", **source
    )
    assert f"on resource: {arn('cluster', 'prod')}" in restore.message
    main, wider = {"DBClusterIdentifier": "main"}, [{"Name": "db-cluster-id", "Values": ["prod"]}]
    assert aws.allows("rds:DescribeDBClusters", key, **main)
    assert not aws.allows("rds:DescribeDBClusters", key, **main, Filters=wider)
    assert not aws.allows("rds:DescribeDBClusters", key)


@pytest.mark.parametrize(
    ("call", "parameters", "needed"),
    [
        (
            "rds:ModifyDBCluster",
            {"DBClusterIdentifier": "main", "MonitoringRoleArn": "arn:aws:iam::1:role/r"},
            "iam:PassRole",
        ),
        (
            "rds:CreateDBCluster",
            {"DBClusterIdentifier": "new", "Tags": [{"Key": "a"}]},
            "rds:AddTagsToResource",
        ),
        (
            "rds:DeleteDBCluster",
            {"DBClusterIdentifier": "main", "FinalDBSnapshotIdentifier": "last"},
            "rds:CreateDBClusterSnapshot",
        ),
        (
            "rds-data:BeginTransaction",
            {"resourceArn": arn("cluster", "main"), "secretArn": "s"},
            "secretsmanager:GetSecretValue",
        ),
        ("secretsmanager:BatchGetSecretValue", {"Filters": []}, "secretsmanager:ListSecrets"),
    ],
)
def test_some_calls_need_a_second_action(aws, call, parameters, needed):
    key = aws.user("anna", allow(call))
    assert f"to perform: {needed} on" in aws.refusal(call, key, **parameters).message


def test_a_secret_is_one_resource_by_name_partial_arn_or_batch(aws):
    hidden, shown = (
        aws("secretsmanager:CreateSecret", Name=name, SecretString=name)["ARN"]
        for name in ("hidden", "shown")
    )
    key = aws.user("anna", allow("*"), deny("*", hidden[:-6] + "??????"))
    for spelling in ("hidden", hidden, hidden[:-7]):
        assert aws.allows("secretsmanager:GetSecretValue", SecretId=spelling)
        assert not aws.allows("secretsmanager:GetSecretValue", key, SecretId=spelling)
    batch = aws("secretsmanager:BatchGetSecretValue", key, SecretIdList=["hidden", "shown"])
    assert [each["ARN"] for each in batch["SecretValues"]] == [shown]
    assert [each["ErrorCode"] for each in batch["Errors"]] == ["AccessDeniedException"]


def test_express_configuration_needs_the_permission_for_its_instance(aws):
    new = {"DBClusterIdentifier": "App", "Engine": "aurora-postgresql"}
    key, call = aws.user("anna", allow("rds:CreateDBCluster")), "rds:CreateDBCluster"
    assert (
        "db:app-instance-1" in aws.refusal(call, key, **new, WithExpressConfiguration=True).message
    )
    aws.may("anna", allow("rds:CreateDB*"))
    assert aws.allows(call, key, **new, WithExpressConfiguration=True)


def test_a_restore_from_a_retained_backup_needs_a_permission_on_it(aws):
    resource_id = aws.rds.create("prod")["DbClusterResourceId"]
    spec, window = aws.rds.catalog.entries.pop("prod").spec, {"from_unix_us": 0, "to_unix_us": 1}
    aws.rds.control.backups.archive.backups.add(spec=spec, windows=[window])
    aws.rds("DescribeDBClusterAutomatedBackups")
    asked = {"SourceDbClusterResourceId": resource_id, "UseLatestRestorableTime": True}
    key = aws.user("anna", allow("rds:*", arn("cluster", "*")))
    call = "rds:RestoreDBClusterToPointInTime"
    assert not aws.allows(call, key, DBClusterIdentifier="new", **asked)
    backup = arn("cluster-auto-backup", resource_id)
    aws.may("anna", allow("rds:*", arn("cluster", "*")), allow("rds:*", backup))
    assert aws.allows(call, key, DBClusterIdentifier="new", **asked)


def test_each_named_log_stream_is_checked(aws):
    key = aws.user("anna", allow("*"), deny("*", arn("log-group", "g:log-stream:b", "logs")))
    assert aws.allows("logs:FilterLogEvents", key, logGroupName="g", logStreamNames=["a"])
    assert not aws.allows("logs:FilterLogEvents", key, logGroupName="g", logStreamNames=["a", "b"])


def test_an_iam_name_stands_for_the_stored_arn(aws):
    aws.user("Admin", Path="/staff/")
    key = aws.user("anna", allow("*"), deny("*", f"arn:aws:iam::{ACCOUNT}:user/staff/*"))
    assert not aws.allows("iam:CreateAccessKey", key, UserName="admin")
    assert not aws.allows("iam:UpdateUser", key, UserName="anna", NewPath="/staff/")
    assert aws.allows("iam:CreateAccessKey", key)


@pytest.mark.parametrize("named", ["a", "a:*"])
def test_both_arns_of_a_log_group_cover_it_and_its_streams(aws, named):
    others = {"Effect": "Allow", "Action": "*", "NotResource": arn("log-group", named, "logs")}
    key = aws.user("anna", others)
    for group in ("a", arn("log-group", "a:*", "logs")):
        assert not aws.allows("logs:FilterLogEvents", key, logGroupIdentifier=group)
    assert not aws.allows("logs:GetLogEvents", key, logGroupName="a", logStreamName="s")
    assert aws.allows("logs:GetLogEvents", key, logGroupName="ab", logStreamName="s")


def test_monitoring_resources_have_the_arns_of_aws(aws):
    topic = f"arn:aws:sns:us-west-2:{ACCOUNT}:t"
    load = f"arn:aws:pi:us-west-2:{ACCOUNT}:metrics/rds/db-A"
    key = aws.user("anna", allow("*", [topic, load, arn("alarm", "a", "cloudwatch")]))
    assert aws.allows("pi:GetResourceMetadata", key, ServiceType="RDS", Identifier="db-A")
    assert not aws.allows("pi:GetResourceMetadata", key, ServiceType="RDS", Identifier="db-B")
    assert aws.allows("monitoring:DeleteAlarms", key, AlarmNames=["a"])
    assert not aws.allows("monitoring:DeleteAlarms", key, AlarmNames=["a", "b"])
    assert aws.allows("sns:Unsubscribe", key, SubscriptionArn=f"{topic}:1")
    assert not aws.allows("sns:Publish", key, TopicArn=topic, TargetArn=f"{topic}2")


def test_clients_get_the_errors_of_aws(aws):
    key, session = aws.user("anna"), aws.assume(aws.role("r", trust("*")), DurationSeconds=900)
    aws.may("r", allow("rds:DescribeDBClusters"), kind="Role")

    def outcome(url, key, name, operation):
        given = {"access_key": key["AccessKeyId"], "secret": key["SecretAccessKey"]}
        with client(name, url, **given, session_token=key.get("SessionToken")) as made:
            try:
                response = getattr(made, operation)()
            except ClientError as error:
                response = error.response
        return response.get("Error", {}).get("Code"), response["ResponseMetadata"]["HTTPStatusCode"]

    def use(url):
        describe = partial(outcome, url, name="rds", operation="describe_db_clusters")
        assert describe(key) == ("AccessDenied", 403)
        assert outcome(url, key, "secretsmanager", "list_secrets") == ("AccessDeniedException", 400)
        assert outcome(url, key, "cloudwatch", "list_metrics") == ("AccessDenied", 403)
        assert outcome(url, key, "sns", "list_topics") == ("AuthorizationError", 403)
        assert describe(session) == (None, 200)
        assert describe({**session, "SessionToken": None}) == ("InvalidClientTokenId", 403)
        assert describe({**session, "SecretAccessKey": "guess"}) == ("SignatureDoesNotMatch", 403)
        aws.rds.now += 900
        assert describe(session) == ("ExpiredToken", 403)

    async def serve():
        issued = partial(principals.secret_of, aws.directory)
        runner = Runner(application(aws.handlers, {}.get, issued=issued))
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            await asyncio.to_thread(use, f"http://127.0.0.1:{runner.addresses[0][1]}")
        finally:
            await runner.cleanup()

    asyncio.run(serve())
