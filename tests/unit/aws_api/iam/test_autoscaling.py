"""Goal: auto scaling is no way around RDS's permissions, and a Deny on a target holds.

Method: the guarded handlers, with users who lack one permission each.
"""

from aws_api.autoscaling.model import ScalableTarget, target_arn
from tests.support.aws_api.policies import allow, deny

KEY = {"ServiceNamespace": "rds", "ResourceId": "cluster:main"}


def test_registering_needs_the_right_to_create_and_delete_instances(aws):
    scaling, cluster = allow("application-autoscaling:*"), aws.rds.context.arn("cluster", "main")
    call = "application-autoscaling:RegisterScalableTarget"
    assert "rds:CreateDBInstance" in aws.refusal(call, aws.user("anna", scaling), **KEY).message
    assert aws.allows(call, aws.user("bob", scaling, allow("rds:*", cluster)), **KEY)


def test_a_policy_names_a_target_by_its_arn(aws):
    arn = target_arn(aws.rds.region, "1")
    aws.rds.records.put(
        ScalableTarget(
            name="cluster:main", cluster_key="main", arn=arn, created_at=0, minimum=0, maximum=1
        )
    )
    key = aws.user("anna", allow("*"), deny("*", arn))
    call = "application-autoscaling:DeregisterScalableTarget"
    assert not aws.allows(call, key, **KEY)
    assert aws.allows(call, key, **KEY | {"ResourceId": "cluster:other"})
