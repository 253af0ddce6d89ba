"""Parses and evaluates IAM's policy language. Pure.

A document with an element that is not evaluated here is refused: ignoring a `Condition` would
grant more than its author meant. A statement about only the services of an emulator may have one,
and then allows nothing here. A trust policy may have conditions on the source of a service's call.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache
from typing import Any, Final

from aws_api.iam.wildcards import wildcards
from aws_api.names import ACCOUNT
from aws_api.wire.errors import AwsError

ROOT_ARN: Final = f"arn:aws:iam::{ACCOUNT}:root"
ANYONE: Final = "*"
SERVED: Final = frozenset(
    {"application-autoscaling", "cloudwatch", "iam", "logs", "pi", "rds", "rds-data", "rds-db"}
    | {"redshift", "redshift-data", "redshift-serverless", "secretsmanager", "sns", "sts"}
)
"""The prefixes of the actions that Boreal authorizes."""

_VERSIONS: Final = ("2012-10-17", "2008-10-17")
_COMMON: Final = ("Sid", "Effect", "Action", "NotAction", "Condition")
_ACTION: Final = re.compile(r"\*|[a-z0-9-]+:[\w*?-]+", re.ASCII | re.IGNORECASE)
_SERVICE: Final = re.compile(r"[a-z0-9.-]+\.amazonaws\.com")
_OWN_PRINCIPALS: Final = (f"arn:aws:iam::{ACCOUNT}:user/", f"arn:aws:iam::{ACCOUNT}:role/")
_ARN_COLONS: Final = 5
_SOURCE_ACCOUNT: Final = "aws:sourceaccount"
_SOURCE_ARN: Final = "aws:sourcearn"
_OPERATORS: Final = ("StringEquals", "StringLike", "ArnEquals", "ArnLike")
_CACHED: Final = 256


class Decision(Enum):
    """The outcome of evaluating policies. The values are those of SimulatePrincipalPolicy."""

    ALLOWED = "allowed"
    EXPLICIT_DENY = "explicitDeny"
    IMPLICIT_DENY = "implicitDeny"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Selection:
    """The patterns of a statement's `Action` or `Resource` element, or of its `Not` form."""

    patterns: re.Pattern[str]
    negated: bool

    def covers(self, *names: str) -> bool:
        """Whether the element applies to an action or resource that is known by these names."""
        return any(map(self.patterns.match, names)) != self.negated


@dataclass(frozen=True, slots=True)
class _Principals:
    """A trust policy's `Principal` element: ARNs, service names or `ANYONE`."""

    names: frozenset[str]

    def covers(self, *names: str) -> bool:
        """Whether the element includes a caller that is known by these names."""
        return not self.names.isdisjoint(names)


@dataclass(frozen=True, slots=True)
class _SourceCondition:
    """A condition of a trust policy on the source of a service's call. One value must match."""

    operator: str
    key: str
    values: tuple[str, ...]

    def holds(self, source: str) -> bool:
        """Whether the condition holds for `source`, the ARN on whose behalf a service calls.

        It never holds for an empty `source`, which stands for a caller that is not a service.
        """
        actual = ACCOUNT if self.key == _SOURCE_ACCOUNT else source
        return bool(source) and any(self._matches(value, actual) for value in self.values)

    def _matches(self, value: str, actual: str) -> bool:
        if self.operator == "StringEquals":
            return value == actual
        # Both ARN operators take wildcards, which do not reach from one part into the next.
        splits = _ARN_COLONS if self.operator.startswith("Arn") else 0
        patterns, parts = value.split(":", splits), actual.split(":", splits)
        return len(patterns) == len(parts) == splits + 1 and all(
            wildcards([pattern]).match(part) for pattern, part in zip(patterns, parts, strict=True)
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Statement:
    """A statement of an identity's policy, or of a trust policy."""

    allows: bool
    actions: _Selection
    targets: _Selection | _Principals
    conditions: tuple[_SourceCondition, ...] = ()


Policy = tuple[Statement, ...]


def decide(
    statements: Iterable[Statement], action: str, *targets: str, sources: Collection[str] = ("",)
) -> Decision:
    """Decide whether the statements allow an action: an explicit Deny wins, and otherwise an Allow
    is needed.

    `targets` are the names of one resource or caller. `sources` are the ARNs of the resource for
    which a service assumes a role.
    """
    decision, action = Decision.IMPLICIT_DENY, action.lower()
    for each in statements:
        applies = any(all(x.holds(source) for x in each.conditions) for source in sources)
        if applies and each.actions.covers(action) and each.targets.covers(*targets):
            if not each.allows:
                return Decision.EXPLICIT_DENY
            decision = Decision.ALLOWED
    return decision


def allows_by_name(statements: Iterable[Statement], arn: str, other_arn: str) -> bool:
    """Whether an Allow statement names the resource `arn` specifically, rather than by a wildcard
    that also matches `other_arn`, which differs only in the name.
    """
    allowed = (each.targets for each in statements if each.allows)
    return any(each.covers(arn) and not each.covers(other_arn) for each in allowed)


def size_of(document: str) -> int:
    """A policy document's size as AWS's quotas count it: without white space."""
    return len("".join(document.split()))


@lru_cache(maxsize=_CACHED)
def parse(document: str) -> Policy:
    """Parse the policy of a user, group, role or session. Raises AwsError."""
    given = _statements(document, ("Resource", "NotResource"))
    parsed = ((_statement(each, _resources(each)), each.get("Condition")) for each in given)
    return tuple(each for each, condition in parsed if not (condition and each.allows))


@lru_cache(maxsize=_CACHED)
def parse_trust(document: str) -> Policy:
    """Parse a role's trust policy. Raises AwsError."""
    return tuple(
        replace(
            _statement(each, _Principals(frozenset(_principals(each)))),
            conditions=tuple(_source_conditions(each.get("Condition", {}))),
        )
        for each in _statements(document, ("Principal",))
    )


def with_any_source_arn(trust: Policy) -> Policy:
    """Return a trust policy without its `aws:SourceArn` conditions, for a source whose ARN is not
    known yet. A Deny that has such a condition is dropped.
    """
    return tuple(
        replace(each, conditions=tuple(x for x in each.conditions if x.key != _SOURCE_ARN))
        for each in trust
        if each.allows or all(x.key != _SOURCE_ARN for x in each.conditions)
    )


def named_identities(trust: Policy) -> set[str]:
    """The ARNs of the users and roles in a trust policy."""
    lists = (each.targets.names for each in trust if isinstance(each.targets, _Principals))
    return {name for names in lists for name in names if name.startswith(_OWN_PRINCIPALS)}


def malformed(message: str) -> AwsError:
    """The error for a policy document that is refused."""
    return AwsError("MalformedPolicyDocumentException", message[:500])


def _statements(document: str, further_elements: Collection[str]) -> list[Mapping[str, Any]]:
    try:
        content = json.loads(document, object_pairs_hook=_without_duplicates)
    except ValueError, RecursionError:
        raise malformed("Syntax errors in policy: it is not JSON.") from None
    _check_elements(content, ("Version", "Id", "Statement"), "The policy")
    if content.get("Version", _VERSIONS[0]) not in _VERSIONS:
        raise malformed(f"The policy's Version must be {_VERSIONS[0]}.")
    given = content.get("Statement")
    if not given:
        raise malformed("The policy must contain a Statement.")
    statements = given if isinstance(given, list) else [given]
    for each in statements:
        _check_elements(each, (*_COMMON, *further_elements), "A statement of this policy")
        has_condition = each.get("Condition", {}) != {}
        if has_condition and not ("Principal" in each or _is_for_emulator(each)):
            raise malformed(
                "Boreal does not evaluate Condition, and refuses it rather than ignore it. "
                "Narrow the statement by its Action and Resource."
            )
    return statements


def _source_conditions(given: Any) -> Iterator[_SourceCondition]:
    _check_elements(given, _OPERATORS, "The Condition of a trust policy")
    for operator, keys in given.items():
        if not keys or not isinstance(keys, dict):
            raise malformed(f"The Condition's {operator} must be a JSON object with a key.")
        for key, listed in keys.items():
            values = tuple(_texts(listed, f"The Condition's {key}"))
            if key.lower() not in {_SOURCE_ACCOUNT, _SOURCE_ARN} or any("${" in x for x in values):
                raise malformed(
                    "Boreal evaluates a trust policy's Condition only for aws:SourceAccount and "
                    f"aws:SourceArn, without variables. It refuses {key!r} rather than ignore it."
                )
            yield _SourceCondition(operator, key.lower(), values)


def _is_for_emulator(statement: Mapping[str, Any]) -> bool:
    if not isinstance(statement["Condition"], dict):
        return False
    actions, negated = _either(statement, "Action")
    services = {each.partition(":")[0].lower() for each in actions}
    return not negated and services.isdisjoint({*SERVED, "*"})


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    content = dict(pairs)
    if len(content) < len(pairs):
        raise malformed("Syntax errors in policy: an object has an element twice.")
    return content


def _check_elements(content: object, known: Collection[str], what: str) -> None:
    if not isinstance(content, dict):
        raise malformed(f"{what} must be a JSON object.")
    for name in content:
        if name not in known:
            usable = ", ".join(each for each in known if each != "Condition")
            raise malformed(f"{what} cannot have {name!r}. Boreal evaluates {usable}.")


def _statement(given: Mapping[str, Any], targets: _Selection | _Principals) -> Statement:
    if given.get("Effect") not in ("Allow", "Deny"):
        raise malformed("A statement's Effect must be Allow or Deny.")
    actions, negated = _either(given, "Action")
    for each in actions:
        if not _ACTION.fullmatch(each):
            raise malformed(f"The action {each!r} must be * or SERVICE:NAME, such as rds:Stop*.")
    return Statement(
        allows=given["Effect"] == "Allow",
        actions=_Selection(patterns=wildcards(map(str.lower, actions)), negated=negated),
        targets=targets,
    )


def _resources(statement: Mapping[str, Any]) -> _Selection:
    resources, negated = _either(statement, "Resource")
    for each in resources:
        if "${" in each:
            raise malformed(f"Boreal does not evaluate policy variables. Write out {each!r}.")
        is_arn = each.startswith("arn:") and (each.count(":") >= _ARN_COLONS or each[-1] == "*")
        if each != "*" and not is_arn:
            raise malformed(f'Resource {each!r} must be in ARN format or "*".')
    return _Selection(patterns=wildcards(resources), negated=negated)


def _principals(statement: Mapping[str, Any]) -> Iterator[str]:
    given = statement.get("Principal")
    if not given:
        raise malformed("Each statement of a trust policy must have a Principal.")
    kinds = {"AWS": given} if given == ANYONE else given
    _check_elements(kinds, ("AWS", "Service"), "A Principal")
    for kind, names in kinds.items():
        for name in _texts(names, "Principal"):
            if kind == "AWS":
                valid = name in {ANYONE, ACCOUNT, ROOT_ARN} or name.startswith(_OWN_PRINCIPALS)
            else:
                valid = bool(_SERVICE.fullmatch(name))
            if not valid:
                raise malformed(
                    f"Invalid principal in policy: {name!r}. Name a service, the account "
                    f"{ACCOUNT}, or one of its users or roles."
                )
            yield ROOT_ARN if name == ACCOUNT else name


def _either(statement: Mapping[str, Any], name: str) -> tuple[list[str], bool]:
    """The values of a statement's element or of its `Not` form, and whether it is the `Not`
    form.
    """
    negated = f"Not{name}" in statement
    if negated == (name in statement):
        raise malformed(f"A statement must have either {name} or Not{name}.")
    return _texts(statement[f"Not{name}" if negated else name], name), negated


def _texts(given: object, name: str) -> list[str]:
    texts: list[Any] = given if isinstance(given, list) else [given]
    if not texts or not all(isinstance(each, str) for each in texts):
        raise malformed(f"{name} must be a string, or a list of at least one.")
    return texts
