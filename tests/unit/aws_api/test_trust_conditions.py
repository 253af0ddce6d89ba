"""Goal: a trust policy's conditions on the source decide as at AWS, and others are refused."""

import json

import pytest

from aws_api.iam import policy
from aws_api.iam.policy import ACCOUNT, Decision
from aws_api.wire.errors import AwsError

RDS = "rds.amazonaws.com"
SHOP = f"arn:aws:rds:us-east-1:{ACCOUNT}:cluster:shop"


def trust(**conditions):
    common = {"Principal": {"Service": RDS}, "Action": "sts:AssumeRole"}
    statements = [{**common, "Effect": name, "Condition": x} for name, x in conditions.items()]
    return policy.parse_trust(json.dumps({"Statement": statements}))


def allows(statements, source):
    return policy.decide(statements, "sts:AssumeRole", RDS, sources=[source]) is Decision.ALLOWED


@pytest.mark.parametrize(
    ("condition", "holds"),
    [
        ({"StringEquals": {"aws:SourceAccount": ACCOUNT, "AWS:SourceARN": SHOP}}, True),
        ({"StringEquals": {"aws:SourceAccount": "999999999999", "aws:SourceArn": SHOP}}, False),
        ({"StringEquals": {"aws:SourceArn": [f"{SHOP}2", SHOP]}}, True),
        ({"StringEquals": {"aws:SourceArn": f"{SHOP}*"}}, False),
        ({"StringLike": {"aws:SourceArn": "*"}}, True),
        ({"ArnLike": {"aws:SourceArn": "arn:aws:rds:*:*:*"}}, True),
        ({"ArnEquals": {"aws:SourceArn": "arn:aws:rds:*:*:db:*"}}, False),
        ({"ArnLike": {"aws:SourceArn": "arn:aws:rds:*:cluster:shop"}}, False),
    ],
)
def test_a_condition_limits_allow_and_deny(condition, holds):
    assert allows(trust(Allow=condition), SHOP) == holds
    assert allows(trust(Allow={}, Deny=condition), SHOP) != holds
    assert not allows(trust(Allow=condition), "")


@pytest.mark.parametrize(
    "condition",
    [
        {"StringEquals": {"sts:ExternalId": "x"}},
        {"StringNotEquals": {"aws:SourceAccount": ACCOUNT}},
        {"StringEquals": {"aws:SourceAccount": "${aws:PrincipalAccount}"}},
        {"StringEquals": {"aws:SourceAccount": []}},
        {"StringEquals": {}},
        None,
    ],
)
def test_other_conditions_are_refused(condition):
    with pytest.raises(AwsError, match="Condition"):
        trust(Allow=condition)
