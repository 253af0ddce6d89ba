"""The service `sts`: only GetCallerIdentity, which many tools call at startup."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from aws_api.names import ACCOUNT
from aws_api.wire.errors import AwsError


async def answer(operation: str, parameters: dict[str, Any], caller: object) -> Mapping[str, Any]:
    """GetCallerIdentity."""
    if operation != "GetCallerIdentity":
        raise AwsError("InvalidAction", f"Boreal has no {operation}.")
    return {"UserId": ACCOUNT, "Account": ACCOUNT, "Arn": f"arn:aws:iam::{ACCOUNT}:root"}
