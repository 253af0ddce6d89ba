"""Handlers for DB instances."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from typing import Any, Final

from aws_api import names
from aws_api.engines.interface import Engine
from aws_api.rds import cluster_options, describe, monitoring, options, sizes
from aws_api.rds.attributes import (
    Transition,
    options_of,
    set_fields,
    set_options,
)
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import listed, with_identifier
from aws_api.rds.inventory import Inventory
from aws_api.rds.parameter_groups import (
    INSTANCE,
    check_group,
    prepare_instance_group,
    take_instance_group,
)
from aws_api.rds.refusals import require_managed, require_monitoring_role, require_runtime
from aws_api.rds.resources import (
    AVAILABLE,
    DELETING,
    SERVERLESS,
    UPGRADING,
    Cluster,
    Instance,
)
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError
from boreal.model import aurora_versions
from boreal.model.identifiers import aurora_version_of
from boreal.model.instance_class import size_of_class, size_of_rds_class
from boreal.names import DEFAULT_TIER, FIRST, LAST_TIER, MAX_INSTANCES
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec

_NAME: Final = "DBInstanceIdentifier"
NEW_NAME: Final = "NewDBInstanceIdentifier"


def accept(context: RdsContext, cluster: Cluster, parameters: Parameters) -> dict[str, Any]:
    """Validate a call for an instance of the cluster, and return the options to store.

    Raises AwsError.
    """
    handled = {_NAME, "DBClusterIdentifier", "Engine", "LicenseModel", "Tags", "TagSpecifications"}
    handled |= {NEW_NAME, *cluster_options.PARAMETERS, *monitoring.PARAMETERS}
    given = options.accept(parameters, options.INSTANCE, handled)
    _check_engine(cluster.instance_engine, parameters)
    if options.INSTANCE_GROUP in given:
        check_group(context, INSTANCE, given[options.INSTANCE_GROUP], cluster.instance_family)
    chosen = given.get("DBInstanceClass")
    if chosen is not None:
        _check_class(chosen, cluster)
    if chosen == SERVERLESS and not cluster.options.get(options.SCALING):
        raise AwsError(
            "InvalidParameterCombination",
            "Set the Serverless v2 scaling configuration on the parent DB cluster before creating a"
            " Serverless v2 DB instance.",
        )
    if not 0 <= given.get("PromotionTier", DEFAULT_TIER) <= LAST_TIER:
        raise AwsError("InvalidParameterValue", f"PromotionTier is 0 to {LAST_TIER}.")
    return given


def _check_class(name: str, cluster: Cluster) -> None:
    if cluster.is_standalone:
        is_known, known = bool(size_of_rds_class(name)), "the m, r, t and x classes"
    else:
        is_known = name == SERVERLESS or bool(size_of_class(name))
        known = "db.serverless and the r, t and x classes"
    if not is_known:
        raise AwsError(
            "InvalidParameterValue",
            f"Invalid DB Instance class: {name}. There are {known}, such as db.r6g.large.",
        )


def _monitoring(
    context: RdsContext, cluster: Cluster, name: str, spec: InstanceSpec, parameters: Parameters
) -> dict[str, Any]:
    changes = monitoring.instance_changes(cluster.options, options_of(spec), parameters)
    require_monitoring_role(context, changes, name)
    return changes


def _check_engine(engine: Engine, parameters: Parameters) -> None:
    if (asked := parameters.get("Engine", engine.name)) != engine.name:
        raise AwsError(
            "InvalidParameterCombination",
            f"The engine name requested for your DB instance ({asked}) doesn't match the engine "
            f"name of your DB cluster ({engine.name}).",
        )
    if (asked := parameters.get("LicenseModel", engine.license_model)) != engine.license_model:
        raise AwsError(
            "InvalidParameterCombination",
            f"With {engine.name} LicenseModel can only be {engine.license_model}, not {asked}.",
        )


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateDBInstance for an Aurora instance: add it to its DB cluster."""
    async with context.naming_lock:
        inventory = await context.inventory()
        require_runtime(inventory)
        name = free_name(inventory, parameters[_NAME])
        if "DBClusterIdentifier" not in parameters:
            raise AwsError(
                "InvalidParameterCombination",
                "An Aurora instance belongs to a DB cluster: specify DBClusterIdentifier.",
            )
        cluster = inventory.cluster(parameters["DBClusterIdentifier"])
        context.check_status(cluster, AVAILABLE, "creating")
        if len(cluster.instances) >= MAX_INSTANCES:
            message = f"A cluster has {MAX_INSTANCES} instances at the most."
            raise AwsError("InstanceQuotaExceededFault", message)
        created = await add(context, cluster, name, parameters)
    return {"DBInstance": describe.instance(context, created)}


def free_name(inventory: Inventory, given: str) -> str:
    """Validate an instance's new identifier, and check that it is free.

    The caller holds `naming_lock`. Raises AwsError.
    """
    name = names.new_identifier(_NAME, given)
    if name in inventory.instances:
        raise AwsError("DBInstanceAlreadyExistsFault", "DB Instance already exists")
    return name


async def add(context: RdsContext, cluster: Cluster, name: str, parameters: Parameters) -> Instance:
    """Give a cluster an instance with the parameters of CreateDBInstance. Raises AwsError."""
    cluster_options.check_new(cluster, parameters)
    given = accept(context, cluster, parameters)
    new = new_spec(name, cluster.options, given)
    if cluster.options.get(monitoring.INTERVAL):
        require_monitoring_role(context, cluster.options, name)
    set_options(new, _monitoring(context, cluster, name, new, parameters))
    new.tags.update(given_tags(parameters))
    since = 0 if cluster.is_restoring else context.clock()
    set_fields(new, transition=Transition("creating", since))
    if cluster.is_standalone:  # so that its snapshots can name it
        set_fields(new, resource_id=names.resource_id("db", cluster.resource_id))
    if group := given.get(options.INSTANCE_GROUP):
        await prepare_instance_group(context, cluster, "", group)
        take_instance_group(context, new)
    cluster = await context.update(cluster, lambda spec: spec.instances.append(new))
    return next(each for each in reversed(cluster.instances) if each.name == name)


def new_spec(name: str, of_cluster: Mapping[str, Any], given: Mapping[str, Any]) -> InstanceSpec:
    """The spec of a new instance with these options. The catalog chooses its name there."""
    spec = InstanceSpec(tier=given.get("PromotionTier", DEFAULT_TIER))
    sizes.set_class(spec, given["DBInstanceClass"], of_cluster)
    set_fields(spec, name=name, resource_id=names.resource_id("db"), options=given)
    return spec


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBInstances, for one instance or all that match the filters."""
    asked = with_identifier(parameters, _NAME, "db-instance-id")
    instances = (await context.inventory()).instances.values()
    found = listed(instances, asked, _filter_values)
    if _NAME in parameters and not found:
        name = names.plain(parameters[_NAME])
        raise AwsError("DBInstanceNotFoundFault", f"DBInstance {name} not found.")
    clusters = {each.cluster.name: each.cluster for each in found}
    pending = {key: await describe.pending_restart(context, each) for key, each in clusters.items()}
    shown = [describe.instance(context, each, pending[each.cluster.name]) for each in found]
    return {"DBInstances": shown}


def _filter_values(instance: Instance) -> dict[str, str]:
    return {
        "db-cluster-id": instance.cluster.name,
        "db-instance-id": instance.name,
        "dbi-resource-id": instance.resource_id.lower(),
        "domain": "",
        "engine": instance.cluster.instance_engine.name,
    }


def check_status(instance: Instance, *allowed: str) -> None:
    """Raise AwsError unless the instance's status is one of `allowed`."""
    if instance.status not in allowed:
        message = f"Instance {instance.name} is {instance.status}."
        raise AwsError("InvalidDBInstanceStateFault", message)


def _restart(context: RdsContext, spec: InstanceSpec, status: str) -> None:
    spec.restarts += 1
    set_fields(spec, transition=Transition(status, context.clock()))


def restart_for_version(context: RdsContext, spec: ClusterSpec, former: str) -> None:
    """Mark a cluster's instances for a restart unless its Aurora MySQL version is `former`."""
    before, now = (each or aurora_versions.NEWEST for each in (former, aurora_version_of(spec)))
    if before != now:
        restart_all(context, spec, UPGRADING)


def restart_all(context: RdsContext, spec: ClusterSpec, status: str) -> None:
    """Mark a running cluster's instances for a restart, during which they have `status`."""
    for instance in spec.instances if spec.power == ClusterSpec.RUNNING else ():
        if not (instance.external or instance.deleting):
            _restart(context, instance, status)


async def modify(context: RdsContext, parameters: Parameters) -> Result:
    """Change an instance whose status the caller has checked. Another class or identifier restarts
    it, as on Aurora.
    """
    async with context.naming_lock if NEW_NAME in parameters else nullcontext():
        return await _modify(context, parameters)


async def _modify(context: RdsContext, parameters: Parameters) -> Result:
    instance = await context.instance(parameters[_NAME])
    cluster_options.check_change(context, instance.cluster, parameters)
    given = accept(context, instance.cluster, parameters)
    name = parameters.get(NEW_NAME, instance.name).lower()
    if name != instance.name:
        free_name(await context.inventory(), name)
    if given.get("PromotionTier", instance.spec.tier) != instance.spec.tier:
        require_managed(instance, "InvalidParameterCombination")
    new_class = {**instance.options, **given}["DBInstanceClass"]
    resizes = new_class != instance.options["DBInstanceClass"]
    if resizes:
        require_managed(instance, "InvalidParameterCombination")
        context.check_status(instance.cluster, AVAILABLE)
    if group := given.get(options.INSTANCE_GROUP):
        # To refuse before a change.
        _monitoring(context, instance.cluster, instance.name, instance.spec, parameters)
        await prepare_instance_group(context, instance.cluster, instance.spec.name, group)

    def change(spec: InstanceSpec) -> None:
        set_options(
            spec, given | _monitoring(context, instance.cluster, instance.name, spec, parameters)
        )
        if group:
            take_instance_group(context, spec)
        if resizes or given.get("DBInstanceClass") == SERVERLESS:
            sizes.set_class(spec, new_class, instance.cluster.options)
        spec.tier = given.get("PromotionTier", spec.tier)
        if name != instance.name:
            set_fields(spec, name=name, resource_id=instance.resource_id)
        # SQL shows the identifier that the server started with.
        renames = name != instance.name and instance.status == AVAILABLE and not spec.external
        if resizes or renames:
            _restart(context, spec, "renaming" if renames else "modifying")

    changed = replace(await context.update_instance(instance, change), name=name)
    pending = await describe.pending_restart(context, instance.cluster)
    return {"DBInstance": describe.instance(context, changed, pending)}


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteDBInstance for an Aurora instance: remove it from its DB cluster."""
    options.accept(parameters, (), (_NAME, "SkipFinalSnapshot", "FinalDBSnapshotIdentifier"))
    instance = await context.instance(parameters[_NAME])
    require_managed(instance)
    if "FinalDBSnapshotIdentifier" in parameters:
        raise AwsError(
            "InvalidParameterCombination",
            "FinalDBSnapshotIdentifier can not be specified when deleting a cluster instance.",
        )
    if instance.status == DELETING:
        raise AwsError("InvalidDBInstanceStateFault", f"Instance {instance.name} is being deleted.")
    remaining = [each for each in instance.cluster.instances if each.status != DELETING]
    if instance.cluster.spec.name == FIRST and len(remaining) == 1:
        message = f"{FIRST}, the first cluster, always has an instance."
        raise AwsError("InvalidDBClusterStateFault", message)
    deleting = InstanceSpec(deleting=True)
    changed = await context.update_instance(instance, lambda spec: spec.MergeFrom(deleting))
    return {"DBInstance": describe.instance(context, changed)}


async def reboot(context: RdsContext, parameters: Parameters) -> Result:
    """Handle RebootDBInstance: restart an instance. ForceFailover is refused, as on Aurora."""
    instance = await context.instance(parameters[_NAME])
    require_managed(instance)
    check_status(instance, AVAILABLE)
    if parameters.get("ForceFailover"):
        raise AwsError(
            "InvalidParameterCombination",
            "ForceFailover cannot be specified for an instance of a cluster; use "
            "FailoverDBCluster.",
        )
    changed = await context.update_instance(
        instance, lambda spec: _restart(context, spec, "rebooting")
    )
    return {"DBInstance": describe.instance(context, changed)}
