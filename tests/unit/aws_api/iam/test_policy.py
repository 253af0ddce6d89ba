"""Goal: policies decide as AWS documents, and one that cannot be evaluated in full is refused.

Method: tables of documents and of patterns.
"""

from __future__ import annotations

import json
import random

import pytest

from aws_api.iam import policy
from aws_api.iam.policy import Decision
from aws_api.iam.wildcards import wildcards
from aws_api.wire.errors import AwsError
from tests.support.aws_api.policies import allow, deny, document, trust

APP, PROD = (f"arn:aws:rds:us-west-2:111122223333:cluster:{name}" for name in ("app", "prod"))
STOP = "rds:StopDBCluster"


@pytest.mark.parametrize(
    ("patterns", "matching", "others"),
    [
        ([], [], ["", "a"]),
        (["a?c", "x*"], ["abc", "a\nc", "x", "x/y:z"], ["ac", "abcd", "abc\n", "Abc", "yx"]),
        (["[ab]", "[!a]*"], ["[ab]", "[!a]c"], ["a", "b", "bc"]),
        (["a.\\|("], ["a.\\|("], ["ab\\|(", "a.\\"]),
    ],
)
def test_only_star_and_question_mark_are_wildcards(patterns, matching, others):
    assert list(filter(wildcards(patterns).match, matching + others)) == matching


def test_many_stars_need_no_backtracking():
    assert not wildcards(["*a?" * 600 + "b"]).match("a" * 2048)


@pytest.mark.parametrize(
    ("statements", "expected"),
    [
        ([allow("rds:Start*")], Decision.IMPLICIT_DENY),
        ([allow("RDS:stop*", APP)], Decision.ALLOWED),
        ([allow(STOP, APP.replace("app", "App"))], Decision.IMPLICIT_DENY),
        ([allow(STOP, APP[:-1])], Decision.IMPLICIT_DENY),
        ([allow(["rds:Start*", STOP], [PROD, "arn:aws:rds:*:*:cluster:a??"])], Decision.ALLOWED),
        ([allow("*"), deny(STOP, APP)], Decision.EXPLICIT_DENY),
        ([deny(STOP, APP), allow("*")], Decision.EXPLICIT_DENY),
        ([deny(STOP, PROD), allow("*")], Decision.ALLOWED),
        ([{"Effect": "Allow", "NotAction": "iam:*", "Resource": "*"}], Decision.ALLOWED),
        ([{"Effect": "Allow", "NotAction": "rds:*", "Resource": "*"}], Decision.IMPLICIT_DENY),
        ([{"Effect": "Deny", "Action": "*", "NotResource": PROD}], Decision.EXPLICIT_DENY),
        ([{"Effect": "Deny", "Action": "*", "NotResource": APP}], Decision.IMPLICIT_DENY),
        ([{**allow(STOP), "Sid": "One", "Condition": {}}], Decision.ALLOWED),
    ],
)
def test_a_deny_wins_and_otherwise_an_allow_is_needed(statements, expected):
    assert policy.decide(policy.parse(document(*statements)), STOP, APP) is expected


@pytest.mark.parametrize(
    ("given", "why"),
    [
        (document({**allow("*"), "Condition": {"Bool": {"aws:SecureTransport": 1}}}), "Condition"),
        (document(allow("*", "arn:aws:iam::*:user/${aws:username}")), "policy variables"),
        (document({**allow("*"), "Principal": "*"}), "cannot have 'Principal'"),
        (document({**allow("*"), "condition": {}}), "cannot have 'condition'"),
        (document({**allow("*"), "NotAction": "iam:*"}), "either Action or NotAction"),
        (document({"Effect": "Allow", "Action": "*"}), "either Resource or NotResource"),
        (document({**allow("*"), "Effect": "deny"}), "Allow or Deny"),
        (document({"Effect": "Allow", "NotAction": [], "Resource": "*"}), "at least one"),
        (document(deny("StopDBCluster")), "SERVICE:NAME"),
        (document(deny("*", "prod")), "ARN format"),
        (document(), "must contain a Statement"),
        (document(deny("*")).replace('"Deny"', '"Deny", "Effect": "Allow"'), "twice"),
        (document(deny("*")).replace("2012", "2030"), "Version"),
        ("[" * 100_000, "not JSON"),
    ],
    ids=range(14),
)
def test_what_is_not_evaluated_is_refused(given, why):
    with pytest.raises(AwsError, match=f"MalformedPolicyDocument.*{why}"):
        policy.parse(given)


@pytest.mark.parametrize(
    "statement",
    [
        {**trust("*"), "Condition": {"StringEquals": {"sts:ExternalId": "x"}}},
        {**trust("*"), "Resource": "*"},
        {**trust("*"), "Principal": {"Federated": "accounts.example"}},
        {"Effect": "Allow", "Action": "sts:AssumeRole", "NotPrincipal": {"AWS": "111122223333"}},
        trust("arn:aws:iam::999999999999:root"),
        trust("monitoring.rds.amazonaws.com"),
    ],
)
def test_so_it_is_in_a_trust_policy(statement):
    with pytest.raises(AwsError, match="MalformedPolicyDocument"):
        policy.parse_trust(document(statement))


@pytest.mark.parametrize("parse", [policy.parse, policy.parse_trust])
def test_any_json_is_parsed_or_refused(parse):
    rng, outcomes = random.Random(2), set()
    values = [None, 1, True, "", "*", "Allow", [], [[]], ["*"], {}, {"AWS": "*"}, {"AWS": {}}]
    names = ["Effect", "Action", "NotAction", "Resource", "Principal", "Condition", "Sid"]
    for _ in range(1000):
        statement = {**rng.choice([allow("*"), trust("*")]), rng.choice(names): rng.choice(values)}
        whole = {"Statement": statement, rng.choice(["Id", "Version", "Statement"]): None}
        try:
            parse(rng.choice([document(statement), json.dumps(whole)]))
            outcomes.add("parsed")
        except AwsError as error:
            outcomes.add(error.code)
    assert outcomes == {"parsed", "MalformedPolicyDocumentException"}
