"""Goal: namespaces, workgroups and resource policies do what they say, or are refused.

Method: the guarded handlers on an in-memory catalog and warehouse; seeded damage to a policy.
"""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import suppress

import pytest

from aws_api.redshift import resource_policy
from aws_api.redshift.serverless import RedshiftServerless
from aws_api.wire.errors import AwsError
from boreal.errors import Unreachable
from tests.support.aws_api.fake_warehouse import authorizing
from tests.support.aws_api.policies import allow, deny

NAMESPACE = {"namespaceName": "reports"}
WORKGROUP = {"workgroupName": "reports"}


def config(**values):
    return [{"parameterKey": key, "parameterValue": value} for key, value in values.items()]


@pytest.fixture
def workgroup(aws, namespace):
    return aws("redshift-serverless:CreateWorkgroup", **NAMESPACE, **WORKGROUP)["workgroup"]


@pytest.mark.parametrize(
    ("call", "parameters", "saying"),
    [
        ("CreateNamespace", NAMESPACE, "already exists"),
        ("CreateNamespace", {"namespaceName": "new", "dbName": "../x"}, "dbName"),
        ("CreateNamespace", {"namespaceName": "new", "kmsKeyId": "k"}, "not encrypted"),
        ("UpdateNamespace", {**NAMESPACE, "manageAdminPassword": True}, "no users"),
        ("UpdateNamespace", {**NAMESPACE, "logExports": ["userlog"]}, "logExports"),
        ("DeleteNamespace", {**NAMESPACE, "finalSnapshotName": "last"}, "no snapshots"),
        ("DeleteNamespace", NAMESPACE, "the workgroup reports"),
        ("CreateWorkgroup", {**NAMESPACE, "workgroupName": "second"}, "can have one"),
        ("CreateWorkgroup", {"namespaceName": "none", "workgroupName": "new"}, "not found"),
        ("UpdateWorkgroup", {**WORKGROUP, "port": 5439}, "no endpoint"),
        ("UpdateWorkgroup", {**WORKGROUP, "configParameters": config(datestyle="SQL")}, "ISO"),
        ("UpdateWorkgroup", {**WORKGROUP, "configParameters": config(wlm="1")}, "'wlm'"),
        ("GetCredentials", WORKGROUP, "redshift-data"),
        ("ListWorkgroups", {"nextToken": "x"}, "token"),
    ],
)
def test_a_refused_call_changes_nothing(aws, namespace, workgroup, call, parameters, saying):
    assert saying in aws.refusal(f"redshift-serverless:{call}", **parameters).message
    assert aws("redshift-serverless:ListNamespaces")["namespaces"] == [namespace]
    assert aws("redshift-serverless:ListWorkgroups")["workgroups"] == [workgroup]


def test_options_and_tags_are_kept_and_a_password_is_not(aws, workgroup):
    aws("redshift-serverless:UpdateNamespace", **NAMESPACE, adminUserPassword="Secret123")
    assert b"Secret123" not in aws.rds.records.path.read_bytes()
    update = "redshift-serverless:UpdateWorkgroup"
    aws(update, **WORKGROUP, maxCapacity=64, configParameters=config(auto_mv="false"))
    aws(update, **WORKGROUP, baseCapacity=8, configParameters=config(require_ssl="true"))
    assert aws(update, **WORKGROUP, maxCapacity=-1)["workgroup"] == workgroup | {
        "baseCapacity": 8,
        "configParameters": config(auto_mv="false", require_ssl="true"),
    }
    named = {"resourceArn": workgroup["workgroupArn"]}
    tags = [{"key": key, "value": "1"} for key in "ab"]
    aws("redshift-serverless:TagResource", **named, tags=tags)
    aws("redshift-serverless:UntagResource", **named, tagKeys=["a"])
    assert aws("redshift-serverless:ListTagsForResource", **named)["tags"] == tags[1:]


def test_a_target_stays_and_a_deleted_namespace_is_purged_later(aws, namespace, valid, warehouse):
    arn = aws("rds:CreateIntegration", **valid)["IntegrationArn"]
    delete = "redshift-serverless:DeleteNamespace"
    assert "the integration orders" in aws.refusal(delete, **NAMESPACE).message
    warehouse.down = True
    aws("rds:DeleteIntegration", IntegrationIdentifier=arn)
    aws.rds.catalog.down = True
    assert aws.refusal(delete, **NAMESPACE).status == 503
    aws.rds.catalog.down = False
    aws(delete, **NAMESPACE)
    again = aws("redshift-serverless:CreateNamespace", **NAMESPACE)["namespace"]
    assert again["namespaceId"] != namespace["namespaceId"]
    restarted = RedshiftServerless(aws.rds.context)
    with pytest.raises(Unreachable):
        asyncio.run(restarted.purge())
    warehouse.down = False
    for _ in range(2):
        asyncio.run(restarted.purge())
    assert warehouse.dropped == [namespace["namespaceId"]]


def test_a_resource_policy_decides_the_sources(aws, valid):
    named, source = {"ResourceArn": valid["TargetArn"]}, valid["SourceArn"]
    aws("redshift:PutResourcePolicy", **named, Policy=authorizing(source[:-1] + "*"))
    assert "does not authorize" in aws.refusal("rds:CreateIntegration", **valid).message
    policy = authorizing(source[:-1] + "*", "ArnLike")
    aws("redshift:PutResourcePolicy", **named, Policy=policy)
    arn = aws("rds:CreateIntegration", **valid)["IntegrationArn"]
    refused = aws.refusal("redshift:PutResourcePolicy", **named, Policy=authorizing("other"))
    assert refused.code == "ConflictPolicyUpdateFault"
    assert aws("redshift:GetResourcePolicy", **named)["ResourcePolicy"]["Policy"] == policy
    inbound = aws("redshift:DescribeInboundIntegrations", TargetArn=valid["TargetArn"])
    assert [each["IntegrationArn"] for each in inbound["InboundIntegrations"]] == [arn]
    aws("redshift:DeleteResourcePolicy", **named)
    assert aws.refusal("redshift:GetResourcePolicy", **named).code == "ResourceNotFoundFault"


@pytest.mark.parametrize(
    "policy",
    [
        *("", "[]", "{}", "[" * 20_000, " " * 30_000),
        authorizing("a", Effect="Deny"),
        authorizing("a", "StringNotEquals"),
        authorizing("a", Condition={"StringEquals": {"aws:SourceVpc": "v"}}),
        authorizing("a", Action="redshift:*"),
        authorizing("a", Principal={"AWS": "444455556666"}),
        authorizing("a", Resource="arn:aws:other"),
        authorizing("a", NotResource="*"),
    ],
    ids=range(12),
)
def test_a_policy_that_would_not_be_enforced_is_refused(policy):
    with pytest.raises(AwsError, match="InvalidPolicyFault"):
        resource_policy.check(policy, "arn")


def test_a_damaged_policy_is_refused_or_can_be_evaluated():
    chance = random.Random(43)
    for _ in range(1000):
        policy = node = json.loads(authorizing("a"))
        while True:
            place = chance.choice(list(node) if isinstance(node, dict) else range(len(node)))
            if isinstance(node[place], str) or chance.random() < 0.2:
                break
            node = node[place]
        node[place] = chance.choice([None, 1, "", "*", [], {}, [[]], [{}], {"a": None}])
        with suppress(AwsError):
            resource_policy.check(json.dumps(policy), "arn")
            resource_policy.authorizes(json.dumps(policy), "a")


def test_rights_follow_the_id_by_name_and_by_arn(aws, workgroup):
    anna = aws.user("anna", allow("*"), deny("*", workgroup["workgroupArn"]))
    assert aws.allows("redshift-serverless:GetNamespace", anna, **NAMESPACE)
    assert not aws.allows("redshift-serverless:DeleteWorkgroup", anna, **WORKGROUP)
    for given in ("reports", workgroup["workgroupArn"]):
        assert not aws.allows("redshift-data:ExecuteStatement", anna, WorkgroupName=given, Sql="x")
