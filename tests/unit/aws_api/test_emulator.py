"""What Boreal tells apart as its own services and an emulator's."""

import json

import pytest

from aws_api.iam import policy
from aws_api.iam.authorization import SERVICES
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from boreal.local.aws import SERVICE_IDS


def conditional(effect="Allow", **actions):
    statement = {"Effect": effect, "Resource": "*", "Condition": {"Bool": {"a": 1}}, **actions}
    return policy.parse(json.dumps({"Statement": statement}))


def test_every_service_has_its_variable_and_its_prefix():
    ids = {service(name).model.service_id.upper().replace(" ", "_") for name in SERVICES}
    assert ids == set(SERVICE_IDS)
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
