"""Formats IAM's users, groups, roles and policies for responses. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from urllib.parse import quote

from aws_api.iam.directory import Parameters, Result
from aws_api.iam.entities import Entity, IamRole
from aws_api.rds.describe import at
from aws_api.tags import listed


def summary(entity: Entity) -> Result:
    """Describe an entity as List calls show it, without tags."""
    shown = {
        "Path": entity.path,
        f"{entity.KIND}Name": entity.display_name,
        f"{entity.KIND}Id": entity.id,
        "Arn": entity.arn,
        "CreateDate": at(entity.created_at),
        "Description": entity.description or None,
    }
    if isinstance(entity, IamRole):
        shown["AssumeRolePolicyDocument"] = encoded(entity.trust)
        shown["MaxSessionDuration"] = entity.max_session_s
    return shown


def details(entity: Entity) -> Result:
    """Describe an entity as Create and Get calls show it, with tags."""
    return {**summary(entity), "Tags": listed(entity.tags) or None}


def encoded(document: str) -> str:
    """Percent-encode a policy document, as IAM returns it."""
    return quote(document, safe="")


def under_prefix[E: Entity](entities: Iterable[E], parameters: Parameters) -> list[E]:
    """The entities whose path starts with a List call's `PathPrefix`."""
    return [each for each in entities if each.path.startswith(parameters.get("PathPrefix", "/"))]
