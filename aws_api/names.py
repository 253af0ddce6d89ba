"""Identifiers and ARNs. Pure."""

from __future__ import annotations

import hashlib
import re
import secrets
from typing import Final

from aws_api.wire.errors import AwsError

ACCOUNT: Final = "111122223333"
"""The one account there is: the number that AWS's documentation uses."""
_IDENTIFIER = re.compile(r"[a-z](-?[a-z0-9]){0,62}")
_LONGEST_HOME = 31
_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"


def settle(what: str, given: str) -> str:
    """A new identifier, in small letters as AWS keeps it. AwsError if it can be none."""
    name = given.lower()
    if not _IDENTIFIER.fullmatch(name):
        raise AwsError(
            "InvalidParameterValue",
            f"The parameter {what} is not a valid identifier. Identifiers must begin with a letter;"
            " must contain only ASCII letters, digits, and hyphens; and must not end with a hyphen "
            "or contain two consecutive hyphens.",
        )
    return name


def home_of(name: str) -> str:
    """What the control plane calls a cluster or snapshot of that identifier."""
    if len(name) <= _LONGEST_HOME:
        return name
    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{name[: _LONGEST_HOME - 9]}-{digest}"


def plain(given: str) -> str:
    """An identifier, where its ARN may be given instead."""
    # The identifier of an automated snapshot has a colon itself: `rds:app-2026-...`.
    return (given.split(":", 6)[-1] if given.startswith("arn:") else given).lower()


def resource_id(kind: str) -> str:
    """A new one: `cluster-ABC...`."""
    return f"{kind}-{''.join(secrets.choice(_ALPHABET) for _ in range(26))}"


def arn(region: str, kind: str, name: str, service: str = "rds") -> str:
    """Of a `cluster`, `db`, `cluster-snapshot`, `subgrp`, `cluster-pg`, `pg` ..."""
    return f"arn:aws:{service}:{region}:{ACCOUNT}:{kind}:{name}"
