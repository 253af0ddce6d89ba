"""The attributes that can be set on topics and subscriptions. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, Final

from aws_api.names import ACCOUNT
from aws_api.sns import delivery_policy
from aws_api.sns.model import invalid

Check = Callable[[str, str], object]
"""A validator that takes an attribute's name and value, and raises AwsError for a bad one."""

_MAX_CHARACTERS: Final = 30 * 1024
_MAX_DISPLAY_NAME: Final = 100
_OWNER_ACTIONS: Final = (
    "GetTopicAttributes SetTopicAttributes AddPermission RemovePermission DeleteTopic Subscribe "
    "ListSubscriptionsByTopic Publish"
)


def _one_of(*allowed: str) -> Check:
    def check(name: str, value: str) -> None:
        if value not in allowed:
            raise invalid(f"{name} must be {' or '.join(allowed)}")

    return check


def _unsupported(feature: str, *off: str) -> Check:
    """A validator that accepts only the values that switch an unsupported feature off."""

    def check(name: str, value: str) -> None:
        if value not in off:
            raise invalid(f"{name}: Boreal does not support {feature}")

    return check


def _display_name(name: str, value: str) -> None:
    if len(value) > _MAX_DISPLAY_NAME or not value.isprintable():
        raise invalid(f"{name} must have at most {_MAX_DISPLAY_NAME} printable characters")


def _access_policy(name: str, value: str) -> None:
    """Validate a topic's access policy, and refuse one with a Deny.

    The policy is not evaluated. An ignored Allow is safe, but an ignored Deny would not be.
    """
    try:
        statements = json.loads(value)["Statement"]
        listed = statements if isinstance(statements, list) else [statements]
        only_allows = all(each["Effect"] == "Allow" for each in listed)
    except ValueError, LookupError, TypeError, RecursionError:
        raise invalid(f"{name} is not a policy document") from None
    if not only_allows:
        raise invalid(
            f"{name}: Boreal does not enforce topic policies; put a Deny in an IAM policy"
        )


TOPIC: Final[Mapping[str, Check]] = {
    "DisplayName": _display_name,
    "Policy": _access_policy,
    "DeliveryPolicy": lambda _, value: delivery_policy.of_topic(value),
    "SignatureVersion": _one_of("1", "2"),
    "TracingConfig": _unsupported("X-Ray", "PassThrough"),
    "FifoTopic": _unsupported("FIFO topics", "false"),
    "ContentBasedDeduplication": _unsupported("FIFO topics", "false"),
    "FifoThroughputScope": _unsupported("FIFO topics"),
    "ArchivePolicy": _unsupported("FIFO topics", "{}"),
    "KmsMasterKeyId": _unsupported("encrypted topics"),
    **{
        f"{protocol}{setting}": _unsupported("delivery status logs", "0")
        for protocol in ("Application", "Firehose", "HTTP", "Lambda", "SQS")
        for setting in (
            "SuccessFeedbackRoleArn",
            "SuccessFeedbackSampleRate",
            "FailureFeedbackRoleArn",
        )
    },
}
SUBSCRIPTION: Final[Mapping[str, Check]] = {
    "RawMessageDelivery": _one_of("true", "false"),
    "DeliveryPolicy": lambda _, value: delivery_policy.of_subscription(value),
    "FilterPolicy": _unsupported("filter policies", "{}"),
    "FilterPolicyScope": _unsupported("filter policies", "MessageAttributes"),
    "RedrivePolicy": _unsupported("dead-letter queues"),
    "ReplayPolicy": _unsupported("FIFO topics", "{}"),
    "SubscriptionRoleArn": _unsupported("Firehose"),
}


def changed(
    checks: Mapping[str, Check], current: Mapping[str, str], given: Mapping[str, str]
) -> dict[str, str]:
    """Validate `given` and merge it into the `current` attributes. Raises AwsError.

    An empty value removes an attribute.
    """
    for name, value in given.items():
        if name not in checks:
            raise invalid(f"AttributeName: {name[:100]} is unknown or cannot be set")
        if len(value) > _MAX_CHARACTERS:
            raise invalid(f"{name} is longer than {_MAX_CHARACTERS} characters")
        if value:
            checks[name](name, value)
    return {name: value for name, value in {**current, **given}.items() if value not in {"", "{}"}}


def default_access_policy(topic: str) -> dict[str, Any]:
    """The policy that AWS gives a new topic. Terraform needs one in every response."""
    statement = {
        "Sid": "__default_statement_ID",
        "Effect": "Allow",
        "Principal": {"AWS": "*"},
        "Action": [f"SNS:{each}" for each in _OWNER_ACTIONS.split()],
        "Resource": topic,
        "Condition": {"StringEquals": {"AWS:SourceOwner": ACCOUNT}},
    }
    return {"Version": "2008-10-17", "Id": "__default_policy_ID", "Statement": [statement]}
