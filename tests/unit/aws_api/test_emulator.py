"""What Boreal tells apart as its own services and an emulator's."""

import json

import pytest

from aws_api.iam import policy
from aws_api.iam.authorization import SERVICES
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from boreal.local import aws
from boreal.names import SERVICE_ENDPOINTS
from boreal.system.environment import renewed


def conditional(effect="Allow", **actions):
    statement = {"Effect": effect, "Resource": "*", "Condition": {"Bool": {"a": 1}}, **actions}
    return policy.parse(json.dumps({"Statement": statement}))


def test_every_service_has_its_variable_and_its_prefix():
    ids = {service(name).model.service_id.upper().replace(" ", "_") for name in SERVICES}
    assert {f"AWS_ENDPOINT_URL_{each}" for each in ids} == set(SERVICE_ENDPOINTS)
    assert {each.prefix for each in SERVICES.values()} <= policy.SERVED


def test_a_condition_on_another_service_never_grants_more():
    allow, deny = (conditional(each, Action=["kms:Decrypt"]) for each in ("Allow", "Deny"))
    assert policy.decide(allow, "kms:Decrypt", "*") is policy.Decision.IMPLICIT_DENY
    assert policy.decide(deny, "kms:Decrypt", "*") is policy.Decision.EXPLICIT_DENY


@pytest.mark.parametrize(
    "actions", [{"Action": ["kms:*", "RDS-DB:connect"]}, {"Action": "*"}, {"NotAction": "kms:*"}]
)
def test_a_condition_that_could_concern_boreal_is_refused(actions):
    with pytest.raises(AwsError, match="Condition"):
        conditional(**actions)


def test_the_variables_do_not_replace_those_of_the_archive():
    had = {"AWS_ACCESS_KEY_ID": "real", "AWS_SECRET_ACCESS_KEY": "real", "AWS_REGION": "eu-west-1"}
    shell = aws.beside(aws.environment("http://127.0.0.1:1", "a", "b"), "http://127.0.0.1:2")
    assert renewed(had, shell) == had
