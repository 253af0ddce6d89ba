"""Handlers for RDS instances. A call for a member of a DB cluster is passed on to `instances`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from aws_api import engines, names
from aws_api.engines.interface import Engine
from aws_api.rds import clusters, describe, instances, operations, options, provisioning, restores
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.refusals import naming_import
from aws_api.rds.resources import AVAILABLE, DELETING, STOPPED, Cluster, Instance
from aws_api.rds.standalone import snapshots, translation
from aws_api.wire.errors import AwsError

_NAME: Final = "DBInstanceIdentifier"
_CLUSTER: Final = "DBClusterIdentifier"
_FINAL: Final = "FinalDBSnapshotIdentifier"


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateDBInstance: create an RDS instance, or pass on the call for an Aurora one."""
    if _CLUSTER in parameters or not (engine := engines.RDS_ENGINES.get(parameters["Engine"])):
        return await instances.create(context, parameters)
    return await _create(context, engine, {}, parameters, provisioning.create_empty)


async def restore(context: RdsContext, parameters: Parameters) -> Result:
    """Handle RestoreDBInstanceFromDBSnapshot: create an RDS instance from a DB snapshot."""
    rest = dict(parameters)
    given = rest.pop(snapshots.NAME, "")
    with naming_import():
        source = (await context.inventory_with_archive()).db_snapshot(given, or_alias=True)
    rest.setdefault("DBInstanceClass", source.options[options.STANDALONE]["DBInstanceClass"])

    async def from_snapshot(
        context: RdsContext, of_cluster: Parameters, *, then: provisioning.Step
    ) -> Result:
        named = {**of_cluster, "SnapshotIdentifier": source.name}
        return await restores.from_snapshot(context, named, then=then)

    present = source.options[options.STANDALONE]
    return await _create(context, source.instance_engine, present, rest, from_snapshot)


async def _create(
    context: RdsContext,
    engine: Engine,
    present: Parameters,
    parameters: Parameters,
    create_cluster: Callable[..., Awaitable[Result]],
) -> Result:
    of_cluster, of_instance = translation.split(engine, present, parameters)
    async with context.naming_lock:
        name = instances.free_name(await context.inventory(), parameters[_NAME])
        of_cluster[_CLUSTER] = names.STANDALONE + name
        of_cluster["Engine"] = engines.in_catalog(engine.catalog_name).name

        async def add(cluster: Cluster) -> None:
            await instances.add(context, cluster, name, of_instance)

        with translation.errors():
            created = await create_cluster(context, of_cluster, then=add)
    return _with_secret(await _described(context, name), created)


async def modify(context: RdsContext, parameters: Parameters) -> Result:
    """Handle ModifyDBInstance. For an RDS instance, modify the cluster behind it too."""
    instance = await context.instance(parameters[_NAME])
    instances.check_status(instance, AVAILABLE, STOPPED)
    owner = instance.cluster
    if not owner.is_standalone:
        return await instances.modify(context, parameters)
    present = owner.options[options.STANDALONE]
    of_cluster, of_instance = translation.split(owner.instance_engine, present, parameters)
    instances.accept(context, owner, of_instance)  # refuse before any change
    if (new := parameters.get(instances.NEW_NAME, instance.name)).lower() != instance.name:
        name = instances.free_name(await context.inventory(), new)
        of_cluster[clusters.NEW_NAME] = names.STANDALONE + name
    with translation.errors():
        modified = await clusters.modify(context, {**of_cluster, _CLUSTER: owner.name})
    return _with_secret(await instances.modify(context, of_instance), modified)


def _with_secret(result: Result, of_cluster: Result) -> Result:
    """Give an RDS instance's response the secret, and so its status, of its cluster's response."""
    secret = of_cluster["DBCluster"].get("MasterUserSecret")
    return {"DBInstance": {**result["DBInstance"], "MasterUserSecret": secret}}


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteDBInstance. For an RDS instance, delete the cluster behind it."""
    instance = await context.instance(parameters[_NAME])
    if not instance.cluster.is_standalone:
        return await instances.delete(context, parameters)
    of_cluster = {name: value for name, value in parameters.items() if name != _NAME}
    if parameters.get(_FINAL):
        of_cluster[_FINAL] = names.STANDALONE + names.new_identifier(_FINAL, parameters[_FINAL])
    shown = describe.instance(context, instance)
    with translation.errors():
        await clusters.delete(context, {**of_cluster, _CLUSTER: instance.cluster.name})
    return {"DBInstance": {**shown, "DBInstanceStatus": DELETING}}


async def stop(context: RdsContext, parameters: Parameters) -> Result:
    """Handle StopDBInstance: stop an RDS instance, and take a snapshot if one is asked for."""
    options.accept(parameters, (), (_NAME, snapshots.NAME))
    instance = await _standalone(context, parameters, "StopDBCluster")
    with translation.errors():
        await operations.stop(context, {_CLUSTER: instance.cluster.name})
    if snapshots.NAME in parameters:
        await snapshots.create(context, parameters)
    return await _described(context, instance.name)


async def start(context: RdsContext, parameters: Parameters) -> Result:
    """Handle StartDBInstance: start a stopped RDS instance."""
    instance = await _standalone(context, parameters, "StartDBCluster")
    with translation.errors():
        await operations.start(context, {_CLUSTER: instance.cluster.name})
    return await _described(context, instance.name)


async def _standalone(context: RdsContext, parameters: Parameters, instead: str) -> Instance:
    instance = await context.instance(parameters[_NAME])
    if not instance.cluster.is_standalone:
        message = (
            f"{instance.name} belongs to the DB cluster {instance.cluster.name}. Use {instead}."
        )
        raise AwsError("InvalidParameterCombination", message)
    return instance


async def _described(context: RdsContext, name: str) -> Result:
    return {"DBInstance": describe.instance(context, await context.instance(name))}
