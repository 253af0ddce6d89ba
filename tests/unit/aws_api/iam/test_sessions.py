"""Goal: only trusted callers assume a role, and its credentials have no more rights and no longer
life than they should.

Method: calls of the handlers, with a clock that the test sets.
"""

from __future__ import annotations

import random
import string

import pytest

from aws_api.names import ACCOUNT
from boreal.security.sigv4 import SignatureError
from tests.support.aws_api.policies import allow, deny, document, trust

ANNA, BERT = (f"arn:aws:iam::{ACCOUNT}:user/{name}" for name in ("anna", "bert"))
ASSUME = "sts:AssumeRole"


@pytest.mark.parametrize(
    ("trusted", "own", "assumed"),
    [
        ([trust(ANNA)], [], True),
        ([trust("*")], [], True),
        ([trust(BERT)], [allow(ASSUME)], False),
        ([trust(ACCOUNT)], [], False),
        ([trust(ACCOUNT)], [allow(ASSUME)], True),
        ([trust(ANNA)], [deny(ASSUME)], False),
        ([trust(ACCOUNT), trust(ANNA, "Deny")], [allow(ASSUME)], False),
        ([trust(ANNA), trust(ACCOUNT, "Deny")], [], False),
        ([{**trust(ANNA), "Action": "sts:TagSession"}], [], False),
    ],
)
def test_the_trust_policy_and_the_callers_own_decide(aws, trusted, own, assumed):
    key = aws.user("anna", *own)
    aws.user("bert")
    assert aws.allows(ASSUME, key, RoleArn=aws.role("r", *trusted), RoleSessionName="s1") == assumed


def test_root_needs_trust_too(aws):
    aws.user("anna")
    assert not aws.allows(ASSUME, RoleArn=aws.role("r", trust(ANNA)), RoleSessionName="s1")
    assert aws.allows(ASSUME, RoleArn=aws.role("s", trust(ACCOUNT)), RoleSessionName="s1")


def test_trust_does_not_pass_to_a_later_user_of_that_name(aws):
    missing = {"RoleName": "r", "AssumeRolePolicyDocument": document(trust(ANNA))}
    assert "does not exist" in aws.refusal("iam:CreateRole", **missing).message
    aws("iam:CreateUser", UserName="anna")
    arn = aws.role("r", trust(ANNA))
    aws("iam:DeleteUser", UserName="anna")
    key = aws.user("anna")
    assert not aws.allows(ASSUME, key, RoleArn=arn, RoleSessionName="s1")
    aws("iam:UpdateAssumeRolePolicy", RoleName="r", PolicyDocument=document(trust(ANNA)))
    assert aws.allows(ASSUME, key, RoleArn=arn, RoleSessionName="s1")


def test_each_caller_is_told_who_it_is(aws):
    keys = (None, aws.user("anna", deny("*")), aws.assume(aws.role("R", trust("*"), Path="/a/")))
    assert [aws("sts:GetCallerIdentity", key)["Arn"] for key in keys] == [
        f"arn:aws:iam::{ACCOUNT}:root",
        ANNA,
        f"arn:aws:sts::{ACCOUNT}:assumed-role/R/s1",
    ]


def test_credentials_need_their_token_and_end_with_their_time_or_role(aws):
    arn = aws.role("r", trust("*"))
    short, long = aws.assume(arn, DurationSeconds=900), aws.assume(arn)
    assert aws.secret_of(short) == short["SecretAccessKey"]
    for token in ("", long["SessionToken"], short["SessionToken"][:-2], "\ud800"):
        assert aws.secret_of({**short, "SessionToken": token}) is None
    aws.rds.now += 900
    with pytest.raises(SignatureError, match="expired"):
        aws.secret_of(short)
    assert aws.secret_of(long)
    aws("iam:DeleteRole", RoleName="r")
    aws.role("r", trust("*"))
    assert aws.secret_of(long) is None


def test_session_policies_only_take_away(aws):
    arn = aws.role("r", trust("*"))
    aws.may("r", allow(["iam:ListUsers", "iam:ListRoles"]), kind="Role")
    limit = document(allow(["iam:ListUsers", "iam:ListGroups"]))
    stored = aws("iam:CreatePolicy", PolicyName="limit", PolicyDocument=limit)["Policy"]["Arn"]
    for given in ({"Policy": limit}, {"PolicyArns": [{"arn": stored}]}):
        key = aws.assume(arn, **given)
        allowed = [aws.allows(f"iam:List{each}", key) for each in ("Users", "Roles", "Groups")]
        assert allowed == [True, False, False]
    aws("iam:DeletePolicy", PolicyArn=stored)
    assert not aws.allows("iam:ListUsers", key)


def test_what_a_session_cannot_have_is_refused(aws):
    call = {"RoleArn": aws.role("r", trust("*"), MaxSessionDuration=7200), "RoleSessionName": "s1"}
    noise = "".join(random.Random(1).choices(string.ascii_letters + string.digits, k=1900))
    for more, why in (
        ({"DurationSeconds": 7201}, "MaxSessionDuration"),
        ({"ExternalId": "ours"}, "Leave ExternalId out"),
        ({"Policy": document({**allow("*"), "Condition": {"a": {}}})}, "Condition"),
        ({"Policy": document(allow(f"rds:{noise}"))}, "do not fit"),
        ({"PolicyArns": [{"arn": "arn:aws:iam::aws:policy/Nothing"}]}, "does not exist"),
    ):
        assert why in aws.refusal(ASSUME, **call, **more).message
    session = aws.assume(call["RoleArn"], DurationSeconds=7200)
    assert "role chaining" in aws.refusal(ASSUME, session, **call, DurationSeconds=3601).message
