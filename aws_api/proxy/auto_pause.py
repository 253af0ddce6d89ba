"""Keeps a proxy's target from pausing, as on AWS, where the proxy's connections do that.

The mark is in the catalog, so that it holds while this service is down and the proxy runs on.
"""

from __future__ import annotations

from aws_api.proxy.model import DbProxyTargetGroup
from aws_api.rds.attributes import fields_of, set_fields
from aws_api.rds.context import RdsContext
from aws_api.rds.resources import Cluster


async def mark_target(context: RdsContext, cluster: Cluster) -> None:
    """Store in a cluster's spec whether it is the target of a proxy. Raises BorealError."""

    def is_target() -> bool:
        groups = context.records.every(DbProxyTargetGroup)
        return any(each.target == cluster.resource_id for each in groups)

    if fields_of(cluster.spec).has_proxy != is_target():
        await context.update(cluster, lambda spec: set_fields(spec, has_proxy=is_target()))
