"""CreateDBCluster for a global cluster's primary, for a secondary, and for a read replica."""

from __future__ import annotations

import secrets
from contextlib import suppress
from functools import partial
from typing import Any, Final

from aws_api import engines, names
from aws_api.rds import monitoring, options, provisioning
from aws_api.rds.attributes import (
    fields_of,
    options_of,
    set_options,
)
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.global_database import lookup, model
from aws_api.rds.global_database.calls import NAME, with_primary
from aws_api.rds.networking import require_vpc
from aws_api.rds.refusals import OUTSIDE, naming_import, require_runtime
from aws_api.rds.resources import AVAILABLE, Cluster
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.model.regions import SAME_REGION
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.regions_pb2 import GlobalCluster

REPLICATION_SOURCE: Final = "ReplicationSourceIdentifier"
_INVALID_INSTANCE: Final = "InvalidDBInstanceStateFault"
_HANDLED: Final = (
    *("DBClusterIdentifier", "Engine", "Port", "Tags", "TagSpecifications"),
    *(NAME, REPLICATION_SOURCE, *options.CROSS_REGION, *monitoring.PARAMETERS),
)
_LINKING: Final = (
    "Each region is a fleet of its own, and shares global clusters only after `boreal global link`."
)
_INHERITED: Final = {
    "MasterUsername": "user name",
    "MasterUserPassword": "password",
    "ManageMasterUserPassword": "a managed password",
    "DatabaseName": "database name",
}


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateDBCluster with GlobalClusterIdentifier or ReplicationSourceIdentifier."""
    require_runtime(await context.inventory())
    _check_no_backtrack(parameters)
    if not parameters.get(NAME):
        return await _create_replica(context, parameters)
    record = await _record(context, parameters[NAME])
    if not record.members:
        return await _create_primary(context, record, parameters)
    primary = next(each for each in record.members if each.region == record.primary)
    source = parameters.get(REPLICATION_SOURCE)
    if source and primary not in model.members_named(record, source):
        message = f"{REPLICATION_SOURCE} can only be the primary cluster of {record.name}."
        raise AwsError("InvalidParameterCombination", message)
    _check_no_member_here(context, record)
    found = (await lookup.inventory_of(context, primary.region)).entries.get(primary.cluster)
    if not isinstance(found, Cluster):
        raise AwsError(model.INVALID_STATE, f"The primary of {record.name} has just been removed.")
    spec = await _secondary_spec(context, found, parameters)
    with lookup.refusals():
        return await _join(context, record, spec)


async def _record(context: RdsContext, given: str) -> GlobalCluster:
    try:
        return (await lookup.get(context, given)).record
    except AwsError as error:
        raise AwsError(error.code, f"{error.message}. {_LINKING}") from error


async def _create_primary(
    context: RdsContext, record: GlobalCluster, parameters: Parameters
) -> Result:
    if parameters.get(REPLICATION_SOURCE):
        message = f"{record.name} has no primary cluster yet. Leave {REPLICATION_SOURCE} out."
        raise AwsError("InvalidParameterCombination", message)
    shared = {"StorageEncrypted": record.encrypted, **options_of(record)}
    shared.pop(model.LIFECYCLE, None)
    _check_same(record.name, engines.in_catalog(record.engine).name, shared, parameters)
    own = {k: v for k, v in parameters.items() if k not in {NAME, *options.CROSS_REGION}}

    async def add(cluster: Cluster) -> None:
        def change(changed: GlobalCluster) -> None:
            set_options(changed, {"EngineVersion": cluster.options["EngineVersion"]})
            model.note_identifier(changed, cluster.name, cluster.spec.name)

        require_vpc(context, cluster, "A global cluster")
        with lookup.refusals():
            await lookup.update(context, record, change)
            await context.control.regions.add_primary(record.name, cluster.spec.name)

    return await provisioning.create_empty(context, {**shared, **own}, then=add)


async def _create_replica(context: RdsContext, parameters: Parameters) -> Result:
    given = parameters[REPLICATION_SOURCE]
    region = names.region_of(given)
    if names.kind_of(given) == "db" and not context.linked_region_of(given):
        return await _create_aurora_replica(context, parameters)
    if names.kind_of(given) != "cluster" or region == context.region:
        raise AwsError(
            "InvalidParameterValue",
            f"{REPLICATION_SOURCE} must be the ARN of an RDS instance in this region, or of a DB "
            f"cluster in another. In one region, add a reader with CreateDBInstance. {OUTSIDE}",
        )
    source = (await lookup.inventory_of(context, region)).cluster(given)
    membership = source.state.membership
    if membership.global_cluster and not (membership.read_replicas and membership.primary):
        kind = "a read replica" if membership.read_replicas else "a member of a global cluster"
        message = f"{source.name} is {kind}, and cannot have read replicas."
        raise AwsError("InvalidDBClusterStateFault", message)
    spec = await _secondary_spec(context, source, parameters)
    with lookup.refusals("InvalidDBClusterStateFault"):
        if membership.global_cluster:
            record = (await context.control.regions.get(membership.global_cluster)).record
            _check_no_member_here(context, record)
            return await _join(context, record, spec)
        return await _first_replica(context, region, source, spec)


async def _create_aurora_replica(context: RdsContext, parameters: Parameters) -> Result:
    """Create the Aurora read replica of an RDS instance, as a secondary in the same fleet."""
    inventory = await lookup.inventory_of(context, context.region)
    with naming_import():
        instance = inventory.instance(parameters[REPLICATION_SOURCE])
    source, membership = instance.cluster, instance.cluster.state.membership
    if not source.is_standalone:
        message = f"{instance.name} belongs to a DB cluster. Add a reader with CreateDBInstance."
        raise AwsError("InvalidParameterValue", message)
    if instance.status != AVAILABLE:
        message = f"Instance {instance.name} is {instance.status}, and has to be available."
        raise AwsError(_INVALID_INSTANCE, message)
    if not source.options[options.RETENTION]:
        raise AwsError(
            _INVALID_INSTANCE,
            "Automated backups are not enabled for this database instance. To enable automated "
            "backups, use ModifyDBInstance to set the backup retention period to a non-zero value.",
        )
    spec = await _secondary_spec(context, source, parameters)
    with lookup.refusals(_INVALID_INSTANCE):
        if not membership.global_cluster:
            return await _first_replica(context, context.region, source, spec)
        record = (await context.control.regions.get(membership.global_cluster)).record
        if replica := model.arn_of(record, SAME_REGION):
            message = f"{instance.name} can have one Aurora read replica, and has {replica}."
            raise AwsError(_INVALID_INSTANCE, message)
        return await _join(context, record, spec)


async def _first_replica(
    context: RdsContext, region: str, source: Cluster, spec: ClusterSpec
) -> Result:
    regions = context.control.regions
    record = GlobalCluster(name=f"replicas-{secrets.token_hex(4)}", read_replicas=True)
    with_primary(record, region, source)
    record = (await regions.create(record)).record
    try:
        return await _join(context, record, spec)
    except AwsError, BorealError:
        with suppress(BorealError):  # refused if the replica has joined after all
            await regions.detach(record.name, region)
            await regions.delete(record.name)
        raise


def _check_no_member_here(context: RdsContext, record: GlobalCluster) -> None:
    if there := model.arn_of(record, context.region):
        raise AwsError(
            "InvalidParameterValue",
            f"There can be one such cluster in each region, and {context.region} has {there}. "
            + ("Choose another region with --region." if context.linked_regions() else _LINKING),
        )


def _check_same(owner: str, engine: str, shared: dict[str, Any], parameters: Parameters) -> None:
    """Raise AwsError for a parameter that differs from what all members share."""
    for name, value in {"Engine": engine, **shared}.items():
        if name != "EngineVersion" and parameters.get(name, value) != value:
            raise AwsError(
                "InvalidParameterCombination",
                f"Value for {name} should match setting for {owner}, which is {value}.",
            )
    if version := shared.get("EngineVersion"):
        family_of = engines.named(engine).family_of
        if family_of(parameters.get("EngineVersion", version)) is not family_of(version):
            message = f"EngineVersion should have the major version of {owner}, which is {version}."
            raise AwsError("InvalidParameterCombination", message)


async def _secondary_spec(
    context: RdsContext, primary: Cluster, parameters: Parameters
) -> ClusterSpec:
    for name, what in _INHERITED.items():
        if parameters.get(name):
            raise AwsError(
                "InvalidParameterCombination",
                f"Cannot specify {what} for cross region replication cluster. Leave {name} out: it "
                "has the users and databases of its source.",
            )
    shared = {name: primary.options[name] for name in ("EngineVersion", "StorageEncrypted")}
    _check_same(primary.name, primary.engine.name, shared, parameters)
    given = options.accept(parameters, options.CLUSTER, (*_HANDLED, *_INHERITED))
    spec = provisioning.cluster_spec(
        context,
        await context.inventory(),
        parameters,
        shared | given,
        primary.engine,
        master_username=primary.master_username,
        database=primary.database,
        set_up_at=primary.set_up_at,
    )
    spec.encrypted = primary.spec.encrypted
    return spec


async def _join(context: RdsContext, record: GlobalCluster, spec: ClusterSpec) -> Result:
    identifier = fields_of(spec).name
    note = partial(model.note_identifier, identifier=identifier, catalog_name=spec.name)
    await lookup.update(context, record, note)
    spec.origin.global_cluster = record.name
    return await provisioning.create_cluster(context, spec)


def check_change(cluster: Cluster, given: Parameters) -> None:
    """Raise AwsError if the `given` options enable backtracking on a global cluster's member."""
    if cluster.state.HasField("membership"):
        _check_no_backtrack(given)


def _check_no_backtrack(parameters: Parameters) -> None:
    if parameters.get("BacktrackWindow"):
        raise AwsError(
            "InvalidParameterCombination",
            "Backtrack is not supported for global databases and cross-region read replicas: the "
            "other regions would keep what it undoes. Leave BacktrackWindow out.",
        )


async def follow_version(context: RdsContext, cluster: Cluster, given: Parameters) -> None:
    """Copy a primary's new EngineVersion to its global cluster, which shows the same version."""
    membership, version = cluster.state.membership, given.get("EngineVersion")
    if not (version and membership.primary):
        return
    if state := await lookup.find(context, membership.global_cluster):
        change = partial(set_options, options={"EngineVersion": version})
        await lookup.update(context, state.record, change)
