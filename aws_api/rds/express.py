"""Express configuration: one call creates a serverless DB cluster and its writer."""

from __future__ import annotations

from typing import Final

from aws_api import engines
from aws_api.rds import instances, master_user, options, provisioning, storage_types
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.resources import SERVERLESS, Cluster
from aws_api.rds.validation import MAXIMUM, MINIMUM
from aws_api.refusals.access import EXPRESS_OPTION
from aws_api.wire.errors import AwsError
from boreal.engines import POSTGRES

PARAMETER: Final = "WithExpressConfiguration"
_DEFAULTS: Final = {
    "MasterUsername": "postgres",
    master_user.AUTHENTICATION: master_user.BY_IAM,
    "EnableIAMDatabaseAuthentication": True,
    "EnableVPCNetworking": False,
    "EnableInternetAccessGateway": True,
    options.SCALING: {MINIMUM: 0, MAXIMUM: 16},
}
_SUFFIX: Final = "-instance-1"
_MAX_IDENTIFIER: Final = 63


def writer_of(cluster: str) -> str:
    """The identifier of the instance that is created together with the DB cluster `cluster`."""
    return cluster[: _MAX_IDENTIFIER - len(_SUFFIX)].rstrip("-") + _SUFFIX


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateDBCluster with express configuration. `parameters` lack `PARAMETER`."""
    _check(context, parameters)
    async with context.naming_lock:

        async def add(cluster: Cluster) -> None:
            name = instances.free_name(await context.inventory(), writer_of(cluster.name))
            await instances.add(context, cluster, name, {"DBInstanceClass": SERVERLESS})

        return await provisioning.create_empty(context, {**_DEFAULTS, **parameters}, then=add)


def _check(context: RdsContext, parameters: Parameters) -> None:
    engine = engines.named(parameters["Engine"])
    if engine.catalog_name != POSTGRES:
        message = f"{PARAMETER} is only for aurora-postgresql. Leave it out for {engine.name}."
        raise AwsError("InvalidParameterCombination", message)
    if parameters.get("GlobalClusterIdentifier") or parameters.get("ReplicationSourceIdentifier"):
        message = f"{PARAMETER} cannot create a replica or a global cluster's member. Leave it out."
        raise AwsError("InvalidParameterCombination", message)
    fixed = {
        **dict.fromkeys(("EngineVersion", "KmsKeyId")),
        options.CLUSTER_GROUP: engine.family_of(engine.default_version).default_group,
        "Port": engine.port,
        storage_types.OPTION: storage_types.STANDARD,
        "EnableHttpEndpoint": False,
    }
    for name, value in fixed.items():
        if parameters.get(name, value) != value:
            message = f"{name} cannot be chosen together with {PARAMETER}. Leave it out."
            EXPRESS_OPTION.enforce(message, like_aurora=context.like_aurora())
