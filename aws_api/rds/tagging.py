"""Tags of anything that has an ARN."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from aws_api.rds import describe
from aws_api.rds.context import RdsContext
from aws_api.records import Cluster, Endpoint, Group, Instance, Snapshot
from aws_api.wire.errors import AwsError

_MOST: Final = 50
_GROUPS: Final = {"subgrp": "subnet", "cluster-pg": "cluster-parameters", "pg": "parameters"}


def given_tags(parameters: Mapping[str, Any]) -> dict[str, str]:
    """Those of a call that makes something."""
    more = [tag for each in parameters.get("TagSpecifications", ()) for tag in each.get("Tags", ())]
    tags = {tag["Key"]: tag.get("Value", "") for tag in [*parameters.get("Tags", ()), *more]}
    if len(tags) > _MOST:
        raise AwsError("InvalidParameterValue", f"There can be {_MOST} tags at the most.")
    return tags


def _tagged(context: RdsContext, arn: str) -> Cluster | Instance | Endpoint | Snapshot | Group:
    parts = arn.split(":", 6)
    if len(parts) < 7 or parts[2] != "rds":
        raise AwsError("InvalidParameterValue", f"Invalid resource name: {arn}")
    kind, name = parts[5:]
    match kind:
        case "cluster":
            return context.cluster(name)
        case "cluster-endpoint":
            return context.endpoint(name)
        case "db":
            return context.instance(name)
        case "cluster-snapshot":
            return context.snapshot(name)
    found = context.records.get(Group, f"{_GROUPS.get(kind, kind)}:{name}")
    if found is None:
        raise AwsError("InvalidParameterValue", f"There is nothing that is called {arn}.")
    return found


async def add(context: RdsContext, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """AddTagsToResource."""
    found = _tagged(context, parameters["ResourceName"])
    context.records.put(replace(found, tags={**found.tags, **given_tags(parameters)}))
    return {}


async def remove(context: RdsContext, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """RemoveTagsFromResource."""
    found = _tagged(context, parameters["ResourceName"])
    gone = parameters["TagKeys"]
    tags = {key: value for key, value in found.tags.items() if key not in gone}
    context.records.put(replace(found, tags=tags))
    return {}


async def listed(context: RdsContext, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """ListTagsForResource."""
    return {"TagList": describe.tags(_tagged(context, parameters["ResourceName"]).tags)}
