"""Goal: users, groups, roles, keys and policies behave as at AWS: names, quotas and conflicts.

Method: calls of the handlers, whose results are checked against the service model.
"""

from __future__ import annotations

from urllib.parse import unquote

import pytest

from aws_api.iam import builtin, policy
from aws_api.iam.entities import IamGroup
from tests.support.aws_api.policies import allow, deny, document, trust

ADMINISTRATOR = "arn:aws:iam::aws:policy/AdministratorAccess"
ANYTHING = document(allow("*"))


def managed(aws, name="p", text=ANYTHING):
    return aws("iam:CreatePolicy", PolicyName=name, PolicyDocument=text)["Policy"]["Arn"]


def test_names_are_unique_and_found_in_any_case(aws):
    made = aws("iam:CreateUser", UserName="Anna", Path="/team/", Tags=[{"Key": "a", "Value": "b"}])
    assert made["User"]["Arn"] == "arn:aws:iam::111122223333:user/team/Anna"
    assert aws("iam:GetUser", UserName="ANNA") == made
    assert aws.refusal("iam:CreateUser", UserName="anna").code == "EntityAlreadyExistsException"
    assert aws.refusal("iam:CreateUser", UserName="\u0430nna").code == "ValidationError"
    assert aws.refusal("iam:GetRole", RoleName="anna").code == "NoSuchEntityException"
    assert aws("iam:ListUsers", PathPrefix="/other/")["Users"] == []
    boundary = aws.refusal("iam:CreateUser", UserName="b", PermissionsBoundary=ADMINISTRATOR)
    assert "no permissions boundaries" in boundary.message


def test_nothing_in_use_is_deleted(aws):
    key, arn = aws.user("anna", allow("*")), managed(aws)
    anna, group = {"UserName": "anna"}, {"GroupName": "g"}
    aws("iam:CreateGroup", **group)
    aws("iam:AddUserToGroup", **anna, **group)
    aws("iam:AttachUserPolicy", **anna, PolicyArn=arn)
    assert aws.refusal("iam:DeleteGroup", **group).code == "DeleteConflictException"
    assert aws.refusal("iam:DeletePolicy", PolicyArn=arn).code == "DeleteConflictException"
    for operation, parameters in (
        ("DetachUserPolicy", {"PolicyArn": arn}),
        ("DeleteUserPolicy", {"PolicyName": "P"}),
        ("DeleteAccessKey", {"AccessKeyId": key["AccessKeyId"]}),
        ("RemoveUserFromGroup", group),
    ):
        assert aws.refusal("iam:DeleteUser", **anna).code == "DeleteConflictException"
        aws(f"iam:{operation}", **anna, **parameters)
    aws("iam:DeleteUser", **anna)
    aws("iam:DeleteGroup", **group)
    aws("iam:DeletePolicy", PolicyArn=arn)
    assert aws("iam:ListPolicies", Scope="Local")["Policies"] == []
    assert aws.secret_of(key) is None


def test_a_renamed_user_or_group_keeps_its_keys_and_members(aws):
    key = aws.user("anna")
    aws.user("bert")
    aws("iam:CreateGroup", GroupName="g")
    aws("iam:AddUserToGroup", GroupName="g", UserName="anna")
    aws.may("g", allow("iam:GetUser"), kind="Group")
    taken = aws.refusal("iam:UpdateUser", UserName="anna", NewUserName="Bert")
    assert taken.code == "EntityAlreadyExistsException"
    aws("iam:UpdateUser", UserName="anna", NewUserName="Carla", NewPath="/x/")
    aws("iam:UpdateGroup", GroupName="g", NewGroupName="h")
    assert aws("iam:GetUser", key)["User"]["Arn"].endswith(":user/x/Carla")
    assert [each["UserName"] for each in aws("iam:GetGroup", GroupName="h")["Users"]] == ["Carla"]


def test_a_key_belongs_to_one_user_and_can_be_switched_off(aws):
    key, other = aws.user("anna", allow("iam:*AccessKey*")), aws.user("bert")
    (listed,) = aws("iam:ListAccessKeys", key)["AccessKeyMetadata"]
    assert (listed["AccessKeyId"], "SecretAccessKey" in listed) == (key["AccessKeyId"], False)
    foreign = aws.refusal("iam:DeleteAccessKey", key, AccessKeyId=other["AccessKeyId"])
    assert foreign.code == "NoSuchEntityException"
    for status, secret in (("Inactive", None), ("Active", key["SecretAccessKey"])):
        aws("iam:UpdateAccessKey", UserName="anna", AccessKeyId=key["AccessKeyId"], Status=status)
        assert aws.secret_of(key) == secret
    assert "access-keys.json" in aws.refusal("iam:CreateAccessKey").message


def test_the_default_version_decides(aws):
    key, arn = aws.user("anna"), {"PolicyArn": managed(aws)}
    aws("iam:AttachUserPolicy", UserName="anna", **arn)
    nothing = document(deny("*"))
    aws("iam:CreatePolicyVersion", **arn, PolicyDocument=nothing)
    assert aws("iam:GetPolicy", key, **arn)["Policy"]["AttachmentCount"] == 1
    aws("iam:SetDefaultPolicyVersion", **arn, VersionId="v2")
    assert aws.refusal("iam:GetPolicy", key, **arn).code == "AccessDenied"

    encoded = aws("iam:GetPolicyVersion", **arn, VersionId="v2")["PolicyVersion"]["Document"]
    assert encoded.startswith("%7B%22Version%22%3A%20")
    assert unquote(encoded) == nothing
    assert "default" in aws.refusal("iam:DeletePolicyVersion", **arn, VersionId="v2").message
    aws("iam:DeletePolicyVersion", **arn, VersionId="v1")
    aws("iam:CreatePolicyVersion", **arn, PolicyDocument=ANYTHING, SetAsDefault=True)
    versions = aws("iam:ListPolicyVersions", **arn)["Versions"]
    assert [(each["VersionId"], each["IsDefaultVersion"]) for each in versions] == [
        ("v3", True),
        ("v2", False),
    ]


@pytest.mark.parametrize(
    ("call", "fits", "parameters"),
    [
        ("CreateAccessKey", 1, lambda *_: {"UserName": "anna"}),
        ("CreateGroup", 3, lambda _, n: {"GroupName": f"g{n}"}),
        ("CreatePolicyVersion", 4, lambda arn, _: {"PolicyArn": arn, "PolicyDocument": ANYTHING}),
        (
            "AttachUserPolicy",
            10,
            lambda _, n: {"UserName": "anna", "PolicyArn": list(builtin.BY_ARN)[n]},
        ),
        (
            "PutUserPolicy",
            2,
            lambda _, n: {
                "UserName": "anna",
                "PolicyName": f"p{n}",
                "PolicyDocument": document(allow("rds:" + "x" * 900)) + " " * 5000,
            },
        ),
    ],
)
def test_quotas(aws, monkeypatch, call, fits, parameters):
    monkeypatch.setattr(IamGroup, "QUOTA", 3)
    aws.user("anna")
    arn = managed(aws)
    for number in range(fits):
        aws(f"iam:{call}", **parameters(arn, number))
    assert aws.refusal(f"iam:{call}", **parameters(arn, fits)).code == "LimitExceededException"


def test_aws_managed_policies_are_valid_and_cannot_be_changed(aws):
    assert all(policy.parse(each.document) for each in builtin.BY_ARN.values())
    assert aws("iam:GetPolicy", PolicyArn=ADMINISTRATOR)["Policy"]["DefaultVersionId"] == "v1"
    assert aws.refusal("iam:DeletePolicy", PolicyArn=ADMINISTRATOR).code == "AccessDenied"
    assert aws.refusal("iam:TagPolicy", PolicyArn=ADMINISTRATOR, Tags=[]).code == "AccessDenied"


def test_pages_span_the_lists_of_a_result(aws):
    aws.user("anna")
    aws.user("bert")
    aws.role("r", trust("*"))
    for kind, name in (("User", "anna"), ("User", "bert"), ("Role", "r")):
        aws(f"iam:Attach{kind}Policy", **{f"{kind}Name": name}, PolicyArn=ADMINISTRATOR)
    first = aws("iam:ListEntitiesForPolicy", PolicyArn=ADMINISTRATOR, MaxItems=1)
    rest = aws("iam:ListEntitiesForPolicy", PolicyArn=ADMINISTRATOR, Marker=first["Marker"])
    sizes = [
        (len(x["PolicyUsers"]), len(x["PolicyRoles"]), x["IsTruncated"]) for x in (first, rest)
    ]
    assert sizes == [(1, 0, True), (1, 1, False)]


def test_a_simulation_gives_the_decisions(aws):
    aws.user("anna", allow("rds:*"), deny("rds:Delete*"))
    results = aws(
        "iam:SimulatePrincipalPolicy",
        PolicySourceArn="arn:aws:iam::111122223333:user/anna",
        ActionNames=["rds:StopDBCluster", "rds:DeleteDBCluster", "sns:Publish", "pi:Get"],
        PolicyInputList=[document(allow("pi:*"))],
    )["EvaluationResults"]
    decisions = [each["EvalDecision"] for each in results]
    assert decisions == ["allowed", "explicitDeny", "implicitDeny", "allowed"]


@pytest.mark.parametrize("resources", [["*"] * 101, ["x" * 2048] * 9])
def test_a_large_simulation_is_refused(aws, resources):
    call = {"PolicyInputList": [ANYTHING], "ActionNames": ["rds:X"], "ResourceArns": resources}
    assert "A simulation can have" in aws.refusal("iam:SimulateCustomPolicy", **call).message
