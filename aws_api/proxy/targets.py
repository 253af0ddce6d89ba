"""The calls for a proxy's target group and its target, which is one DB cluster or RDS instance."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from aws_api.proxy import model
from aws_api.proxy.model import DEFAULT, DbProxy, DbProxyTargetGroup
from aws_api.proxy.supervisor import Supervisor
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.describe import at
from aws_api.rds.inventory import Inventory
from aws_api.rds.networking import require_vpc
from aws_api.rds.resources import AVAILABLE, DELETING, Cluster, Instance
from aws_api.wire.errors import AwsError
from boreal.rpc.generated.proxy_pb2 import ProxyReport

_RANGES: Final = {
    "MaxConnectionsPercent": range(1, 101),
    "MaxIdleConnectionsPercent": range(101),
    "ConnectionBorrowTimeout": range(301),
}


def _invalid(message: str) -> AwsError:
    return AwsError("InvalidParameterValue", message)


def _find(context: RdsContext, parameters: Parameters) -> tuple[DbProxy, DbProxyTargetGroup]:
    proxy = model.find_proxy(context.records, parameters["DBProxyName"])
    return proxy, model.group_of(context.records, proxy, parameters.get("TargetGroupName", DEFAULT))


def _named_target(inventory: Inventory, parameters: Parameters) -> Cluster:
    clusters = parameters.get("DBClusterIdentifiers", [])
    instances = parameters.get("DBInstanceIdentifiers", [])
    if len(clusters) + len(instances) != 1:
        raise _invalid("Name one DB cluster, or one DB instance.")
    cluster = (
        inventory.cluster(clusters[0]) if clusters else inventory.instance(instances[0]).cluster
    )
    if clusters and cluster.is_internal:
        raise AwsError("DBClusterNotFoundFault", f"DBCluster {clusters[0]} not found.")
    if instances and not cluster.is_standalone:
        raise _invalid(f"DB instance {instances[0]} is in a DB cluster. Register that.")
    return cluster


async def register(supervisor: Supervisor, context: RdsContext, parameters: Parameters) -> Result:
    """Handle RegisterDBProxyTargets: make a DB cluster or RDS instance a proxy's only target."""
    inventory = await context.inventory()
    (proxy, group), cluster = _find(context, parameters), _named_target(inventory, parameters)
    if present := group.cluster(inventory):
        if present.resource_id == cluster.resource_id:
            raise AwsError("DBProxyTargetAlreadyRegisteredFault", "It is the target already.")
        raise AwsError("InvalidDBProxyStateFault", "A proxy has one target. Deregister it first.")
    if cluster.engine is not proxy.engine:
        raise _invalid(
            f"{cluster.engine.name} is not of the family {proxy.options['EngineFamily']}."
        )
    if cluster.status == DELETING:
        raise AwsError("InvalidDBClusterStateFault", f"{cluster.name} is being deleted.")
    require_vpc(context, cluster, "RDS Proxy")
    context.records.put(replace(group, target=cluster.resource_id, updated_at=context.clock()))
    context.changed.set()  # for `auto_pause.mark_target`
    return {"DBProxyTargets": _targets(cluster, {"State": "REGISTERING"})}


async def deregister(supervisor: Supervisor, context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeregisterDBProxyTargets: remove a proxy's target."""
    inventory = await context.inventory()
    _, group = _find(context, parameters)
    try:
        is_target = _named_target(inventory, parameters).resource_id == group.target
    except AwsError as error:
        if "NotFound" not in error.code:
            raise
        is_target = False
    if not is_target:
        raise AwsError("DBProxyTargetNotFoundFault", "That is not the proxy's target.")
    context.records.put(replace(group, target="", updated_at=context.clock()))
    context.changed.set()
    return {}


async def describe_all(
    supervisor: Supervisor, context: RdsContext, parameters: Parameters
) -> Result:
    """Handle DescribeDBProxyTargets: list a proxy's targets with their health."""
    inventory = await context.inventory()
    proxy, group = _find(context, parameters)
    cluster = group.cluster(inventory)
    return {"Targets": _targets(cluster, _health(supervisor, proxy)) if cluster else []}


def _health(supervisor: Supervisor, proxy: DbProxy) -> Result:
    """A target's TargetHealth, from the proxy's last login."""
    report = supervisor.report_of(proxy) or ProxyReport()
    if report.health == ProxyReport.UNCHECKED:
        return {"State": "REGISTERING"}
    if report.health == ProxyReport.AVAILABLE:
        return {"State": "AVAILABLE"}
    why = " ".join([report.health_detail, *supervisor.problems_of(proxy)[:1]])
    return _unavailable(ProxyReport.Health.Name(report.health), why)


def _unavailable(reason: str, description: str) -> Result:
    return {"State": "UNAVAILABLE", "Reason": reason, "Description": description}


def _targets(cluster: Cluster, health: Result) -> list[Result]:
    instances = [_instance_target(each, health) for each in cluster.instances]
    if cluster.is_standalone:
        return instances
    port = cluster.state.placement.port or None
    return [{"Type": "TRACKED_CLUSTER", "RdsResourceId": cluster.name, "Port": port}, *instances]


def _instance_target(instance: Instance, health: Result) -> Result:
    cluster, name = instance.cluster, instance.spec.name
    placement, writer = cluster.state.placement, cluster.writer
    placed = placement.instances.get(name)
    if instance.status != AVAILABLE:
        health = _unavailable("UNREACHABLE", f"The DB instance is {instance.status}.")
    role = model.READ_WRITE if name == writer else model.READ_ONLY
    return {
        "Type": "RDS_INSTANCE",
        "RdsResourceId": instance.name,
        "TrackedClusterId": None if cluster.is_standalone else cluster.name,
        "Endpoint": (placed and placed.host) or placement.writer_host or None,
        "Port": (placed and placed.port) or placement.port or None,
        "Role": role if writer or cluster.is_secondary else "UNKNOWN",
        "TargetHealth": health,
    }


async def describe_groups(
    supervisor: Supervisor, context: RdsContext, parameters: Parameters
) -> Result:
    """Handle DescribeDBProxyTargetGroups: describe a proxy's only target group."""
    return {"TargetGroups": [_shown_group(context, *_find(context, parameters))]}


async def modify_group(
    supervisor: Supervisor, context: RdsContext, parameters: Parameters
) -> Result:
    """Handle ModifyDBProxyTargetGroup: change a proxy's connection pool settings."""
    proxy, group = _find(context, parameters)
    if parameters.get("NewName", DEFAULT) != DEFAULT:
        raise _invalid("The default target group cannot be renamed.")
    given = parameters.get("ConnectionPoolConfig", {})
    pool = {name: value for name, value in {**group.pool, **given}.items() if value != ""}
    group = replace(group, pool=pool, updated_at=context.clock())
    _check_pool(group.pool_config)
    context.records.put(group)
    return {"DBProxyTargetGroup": _shown_group(context, proxy, group)}


def _check_pool(config: Parameters) -> None:
    for name, allowed in _RANGES.items():
        if config[name] not in allowed:
            raise _invalid(f"{name} must be between {allowed[0]} and {allowed[-1]}.")
    if config["MaxIdleConnectionsPercent"] > config["MaxConnectionsPercent"]:
        raise _invalid("MaxIdleConnectionsPercent cannot exceed MaxConnectionsPercent.")
    if not {*config["SessionPinningFilters"]} <= {"EXCLUDE_VARIABLE_SETS", "NONE"}:
        raise _invalid("The only session pinning filter is EXCLUDE_VARIABLE_SETS.")
    if "\0" in config.get("InitQuery", ""):
        raise _invalid("An InitQuery has no zero byte.")


def _shown_group(context: RdsContext, proxy: DbProxy, group: DbProxyTargetGroup) -> Result:
    return {
        "DBProxyName": proxy.title,
        "TargetGroupName": DEFAULT,
        "TargetGroupArn": context.arn("target-group", group.name),
        "IsDefault": True,
        "Status": AVAILABLE,
        "ConnectionPoolConfig": group.pool_config,
        "CreatedDate": at(group.created_at),
        "UpdatedDate": at(group.updated_at),
    }
