"""A namespace's resource policy: which DB clusters may be sources of its integrations. Pure.

It has the form of AWS's zero-ETL tutorial. Whatever would not be enforced is refused.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

from aws_api.iam.wildcards import wildcards
from aws_api.names import ACCOUNT
from aws_api.wire.errors import AwsError

MAX_CHARACTERS: Final = 20_480
_AUTHORIZE: Final = "redshift:AuthorizeInboundIntegration"
_PRINCIPALS: Final = {
    _AUTHORIZE: ("Service", ("redshift.amazonaws.com",)),
    "redshift:CreateInboundIntegration": ("AWS", (f"arn:aws:iam::{ACCOUNT}:root", ACCOUNT)),
}
"""The kind of principal and its allowed values, for each action that a policy may grant. Granting
CreateInboundIntegration to the account leaves the decision to IAM's policies.
"""
_ELEMENTS: Final = {"Sid", "Effect", "Principal", "Action", "Resource", "Condition"}
_EXACT: Final = "StringEquals"
_OPERATORS: Final = (_EXACT, "StringLike", "ArnEquals", "ArnLike")


def check(document: str, namespace_arn: str) -> None:
    """Raise AwsError unless `document` is a policy for the namespace that Boreal can enforce."""
    for each in _statements(document):
        if not set(_texts(each.get("Resource", "*"))) <= {namespace_arn, "*"}:
            raise _invalid(f"a Resource can only be {namespace_arn}")
        for action in _texts(each.get("Action")):
            if action not in _PRINCIPALS:
                raise _invalid(f"an Action is {' or '.join(_PRINCIPALS)}")
            kind, allowed = _PRINCIPALS[action]
            principal = _object(each.get("Principal"))
            if principal.keys() != {kind} or not set(_texts(principal[kind])) <= set(allowed):
                raise _invalid(f"the Principal of {action} is {json.dumps({kind: allowed[0]})}")
            if list(_conditions(each)) and action != _AUTHORIZE:
                raise _invalid(f"only {_AUTHORIZE} can have a Condition")


def authorizes(document: str, source_arn: str) -> bool:
    """Whether a validated resource policy allows this cluster as the source of an integration."""
    return any(
        _AUTHORIZE in _texts(each["Action"])
        and all(
            source_arn in values if operator == _EXACT else wildcards(values).match(source_arn)
            for operator, values in _conditions(each)
        )
        for each in _statements(document)
    )


def _statements(document: str) -> list[dict[str, Any]]:
    if len(document) > MAX_CHARACTERS:
        raise _invalid(f"it has more than {MAX_CHARACTERS} characters")
    try:
        given = _object(json.loads(document)).get("Statement")
    except ValueError, RecursionError:
        raise _invalid("it is not JSON") from None
    if not given:
        raise _invalid("it has no Statement")
    statements = [_object(each) for each in (given if isinstance(given, list) else [given])]
    if any(each.keys() - _ELEMENTS or each.get("Effect") != "Allow" for each in statements):
        raise _invalid(f"a statement has the Effect Allow, and only {', '.join(sorted(_ELEMENTS))}")
    return statements


def _conditions(statement: dict[str, Any]) -> Iterator[tuple[str, list[str]]]:
    for operator, tests in _object(statement.get("Condition", {})).items():
        for key, values in _object(tests).items():
            if operator not in _OPERATORS or key.lower() != "aws:sourcearn":
                raise _invalid(f"a Condition tests aws:SourceArn with {', '.join(_OPERATORS)}")
            yield operator, _texts(values)


def _object(value: object) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise _invalid("the policy, a statement, a Principal and a Condition are JSON objects")
    return value


def _texts(value: object) -> list[str]:
    values: list[Any] = value if isinstance(value, list) else [value]
    if not values or not all(isinstance(each, str) for each in values):
        raise _invalid("an Action, a Resource and a value are a string or a list of strings")
    return values


def _invalid(why: str) -> AwsError:
    return AwsError("InvalidPolicyFault", f"Boreal cannot enforce this resource policy: {why}.")
