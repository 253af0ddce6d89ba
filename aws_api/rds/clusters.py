"""Handlers that create, describe, modify and delete DB clusters."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext, suppress
from copy import deepcopy
from dataclasses import replace
from typing import Any, Final

from aws_api import names
from aws_api.rds import (
    backups,
    branches,
    describe,
    express,
    instances,
    maintenance,
    major_upgrade,
    master_login,
    master_user,
    monitoring,
    networking,
    options,
    provisioning,
    sizes,
    storage_types,
)
from aws_api.rds.attributes import (
    options_of,
    set_fields,
    set_options,
)
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import listed, with_identifier
from aws_api.rds.global_database import members
from aws_api.rds.inventory import Inventory
from aws_api.rds.options import SCALING
from aws_api.rds.parameter_groups import CLUSTER, INSTANCE, check_group, replace_group
from aws_api.rds.refusals import (
    require_monitoring_role,
    require_runtime,
)
from aws_api.rds.resources import AVAILABLE, DELETING, RESTORE_FAILED, STOPPED, Cluster
from aws_api.rds.validation import MINIMUM
from aws_api.wire.errors import AwsError
from boreal.client.blue_green import is_deployed
from boreal.engines import MYSQL
from boreal.errors import BorealError
from boreal.model.identifiers import aurora_version_of
from boreal.model.import_record import record_of
from boreal.names import FIRST
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

_NAME: Final = "DBClusterIdentifier"
NEW_NAME: Final = "NewDBClusterIdentifier"
_INSTANCES_GROUP: Final = "DBInstanceParameterGroupName"
_MODIFIED_WITHIN_S: Final = 20.0


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateDBCluster: create an empty cluster, a global cluster's member or a replica."""
    parameters = dict(parameters)
    if parameters.pop(express.PARAMETER, False):
        return await express.create(context, parameters)
    if parameters.get("GlobalClusterIdentifier") or parameters.get(members.REPLICATION_SOURCE):
        return await members.create(context, parameters)
    return await provisioning.create_empty(context, parameters)


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBClusters, for one cluster or all that match the filters."""
    asked = with_identifier(parameters, _NAME, "db-cluster-id")
    clusters = (await context.inventory()).clusters.values()
    found = listed(clusters, asked, _filter_values)
    if _NAME in parameters and not found:
        name = names.plain(parameters[_NAME])
        raise AwsError("DBClusterNotFoundFault", f"DBCluster {name} not found.")
    shown = await asyncio.gather(*(describe.cluster(context, each) for each in found))
    return {"DBClusters": shown}


def _filter_values(cluster: Cluster) -> dict[str, str]:
    return {
        "db-cluster-id": cluster.name,
        "db-cluster-resource-id": cluster.resource_id.lower(),
        "clone-group-id": "",
        "domain": "",
        "engine": cluster.engine.name,
    }


async def modify(context: RdsContext, parameters: Parameters) -> Result:
    """Handle ModifyDBCluster: change a cluster's options, name, password or version."""
    inventory = await context.inventory()
    cluster = inventory.cluster(parameters[_NAME])
    context.check_status(cluster, AVAILABLE, STOPPED)
    name = _new_name(inventory, cluster, parameters)
    handled = {_NAME, NEW_NAME, "Port", "RotateMasterUserPassword", _INSTANCES_GROUP}
    handled |= {*master_user.PARAMETERS, *monitoring.PARAMETERS}
    given = options.accept(parameters, options.CLUSTER, handled)
    upgrade = maintenance.requested_upgrade(inventory, cluster, parameters)
    version = {"EngineVersion": cluster.options["EngineVersion"]}
    provisioning.check_options(context, cluster.engine, version | given)
    _check_upgrade(context, cluster, parameters)
    is_major = upgrade is not None and upgrade.allow_major
    later = major_upgrade.postponed(given, parameters.get(_INSTANCES_GROUP)) if is_major else {}
    given = {name: value for name, value in given.items() if name not in later}
    members.check_change(cluster, given)
    _check_scaling(inventory, cluster, given)
    changed = replace(cluster, options={**cluster.options, **given})
    networking.check_change(context, cluster, changed.options, parameters)
    credentials = master_login.changed(context, cluster, changed.options, parameters)

    def dependent(spec: ClusterSpec) -> dict[str, Any]:
        """Compute the monitoring and storage type changes from the options now in `spec`, which a
        concurrent call may have changed.
        """
        present = options_of(spec)
        changes = monitoring.cluster_changes(present, parameters, cluster.engine)
        return changes | storage_types.changes(present, given, context.clock())

    # Before the group is applied.
    require_monitoring_role(context, dependent(cluster.spec), *(x.name for x in cluster.instances))
    await _change_port(context, cluster, parameters.get("Port"))
    if options.CLUSTER_GROUP in given or changed.family is not cluster.family:
        await replace_group(context, cluster, changed)
    if upgrade:
        await context.control.catalog.upgrade(upgrade)
    await members.follow_version(context, cluster, given)

    def change(spec: ClusterSpec) -> None:
        # A clone's inherited values must not change when its source is deleted.
        set_fields(spec, master_username=cluster.master_username, database=cluster.database)
        changes = dependent(spec)
        _store(context, spec, cluster, given | changes)
        _rename(spec, cluster, name)
        if later:
            set_fields(spec, upgraded_options=later)
        for each in spec.instances if monitoring.overridden(changes) else ():
            set_options(each, monitoring.overridden(changes))

    cluster = await context.update(cluster, change)
    master_user.follow_rename(context, cluster)
    return await _finish_change(context, cluster, credentials)


async def _change_port(context: RdsContext, cluster: Cluster, port: int | None) -> None:
    """Move a cluster's endpoints to another port, and restart its instances, at once as on AWS.

    Raises BadUsage or AwsError if the port cannot be had.
    """
    if not port or (port == cluster.state.placement.port and cluster.spec.port in {0, port}):
        return

    def change(spec: ClusterSpec) -> None:
        spec.port = port
        instances.restart_all(context, spec, "modifying")

    changed = await context.update(cluster, change)
    with suppress(TimeoutError):  # the control plane goes on
        async with asyncio.timeout(_MODIFIED_WITHIN_S):
            applied = await context.control.catalog.wait(changed.spec, bool, "the new port")
        if applied.spec.port != port:  # Docker tells that only when the port is published
            raise AwsError("InvalidParameterValue", f"Port {port} is taken. Choose another one.")


async def _finish_change(
    context: RdsContext, cluster: Cluster, credentials: master_user.Credentials | None
) -> Result:
    """Store any new credentials, wait for the changes, and build ModifyDBCluster's response."""
    if credentials:
        user = (cluster.name, cluster.master_username)
        master_user.store_credentials(context, cluster.key, *user, credentials)
        context.changed.set()
    # The status stays `available`, so clients have nothing else to wait for. After a failure the
    # reconcilers go on.
    with suppress(TimeoutError, BorealError):
        async with asyncio.timeout(_MODIFIED_WITHIN_S):
            await context.control.catalog.wait(cluster.spec, bool, "the change")
            if credentials:
                await master_user.reconcile(context, cluster)
    shown = await describe.cluster(context, cluster)
    if credentials and credentials.managed:
        shown["MasterUserSecret"] = master_user.describe_secret(context, cluster, just_stored=True)
    return {"DBCluster": shown}


def _store(context: RdsContext, spec: ClusterSpec, cluster: Cluster, given: Parameters) -> None:
    former = aurora_version_of(spec)
    encrypted = {"StorageEncrypted": cluster.options["StorageEncrypted"]}
    provisioning.store_options(spec, {**encrypted, **given})
    instances.restart_for_version(context, spec, former)


def _check_scaling(inventory: Inventory, cluster: Cluster, given: Parameters) -> None:
    """Raise AwsError, before any change, if the serverless capacity range would be refused."""
    if SCALING in given:
        if given[SCALING].get(MINIMUM) == 0 and cluster.key != FIRST:  # whose agents can pause
            require_runtime(inventory, "InvalidParameterCombination")
        sizes.set_scaling(deepcopy(cluster.spec), given[SCALING])


def _new_name(inventory: Inventory, cluster: Cluster, parameters: Parameters) -> str:
    """The identifier that the cluster is to have. Raises AwsError."""
    if parameters.get(NEW_NAME, cluster.name).lower() == cluster.name:
        return cluster.name
    name = names.new_identifier(NEW_NAME, parameters[NEW_NAME])
    if name in inventory.clusters:
        raise AwsError("DBClusterAlreadyExistsFault", f"DB Cluster {name} already exists")
    if cluster.key == FIRST:
        message = f"{FIRST}, the first cluster, cannot be renamed. Its clones can."
        raise AwsError("InvalidDBClusterStateFault", message)
    if cluster.state.HasField("membership"):
        message = f"{cluster.name} is replicated, and cannot be renamed until that ends."
        raise AwsError("InvalidDBClusterStateFault", message)
    return name


def _rename(spec: ClusterSpec, cluster: Cluster, name: str) -> None:
    """Rename a cluster in its spec.

    The instances keep their identifiers, even those that derive from the cluster's.
    """
    if name == cluster.name:
        return
    set_fields(spec, name=name)
    identifiers = {each.spec.name: each.name for each in cluster.instances}
    for each in spec.instances:
        if each.name in identifiers:
            set_fields(each, name=identifiers[each.name])


def _check_upgrade(context: RdsContext, cluster: Cluster, parameters: Parameters) -> None:
    """Raise AwsError if AWS would refuse the major version, or its parameter groups."""
    family = provisioning.upgraded_family(cluster, parameters)
    if group := parameters.get(_INSTANCES_GROUP):
        if family.catalog_major == cluster.spec.major:
            message = f"{_INSTANCES_GROUP} is only for a major version upgrade of PostgreSQL."
            raise AwsError("InvalidParameterCombination", message)
        check_group(context, INSTANCE, group, family)
    if family is cluster.family:
        return
    if not parameters.get("AllowMajorVersionUpgrade"):
        raise AwsError(
            "InvalidParameterCombination",
            "The AllowMajorVersionUpgrade flag must be present when upgrading to a new major "
            "version.",
        )
    group = {**cluster.options, **parameters}.get(options.CLUSTER_GROUP)
    if group and names.plain(group) != cluster.family.default_group:
        check_group(context, CLUSTER, group, family)


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteDBCluster: delete a cluster, with a final snapshot if one is asked for."""
    options.accept(parameters, (), (_NAME, "SkipFinalSnapshot", "FinalDBSnapshotIdentifier"))
    inventory = await context.inventory_with_archive()
    cluster = inventory.cluster(parameters[_NAME])
    _check_deletable(context, cluster, parameters)
    branches.check_no_branches(inventory, cluster, "InvalidDBClusterStateFault")
    shown = await describe.cluster(context, cluster)
    last = _last_snapshots(context, inventory, cluster, parameters)
    # The catalog takes only one, after the last commit, and none without a volume.
    final = last.pop(0) if last and not cluster.is_empty else None
    for each in last:
        await provisioning.create_snapshot(context, each, cluster)
    spec, delete_backups = cluster.spec, parameters.get("DeleteAutomatedBackups", True)
    has_backup = spec.backup_retention_days or inventory.archived_as(cluster)
    uid = spec.uid if delete_backups and has_backup else ""
    with (
        provisioning.private_record(context, spec, delete_backups=delete_backups, backup_uid=uid),
        provisioning.snapshot_record(context, final, cluster) if final else nullcontext(),
    ):
        await context.control.catalog.delete(spec.name, uid=spec.uid, final_snapshot=final)
    return {"DBCluster": {**shown, "Status": DELETING}}


def _last_snapshots(
    context: RdsContext, inventory: Inventory, cluster: Cluster, parameters: Parameters
) -> list[ClusterSpec]:
    """The snapshots that a deletion takes."""
    last = []
    if given := parameters.get("FinalDBSnapshotIdentifier"):
        if not (cluster.state.volume_id or cluster.is_empty):
            raise AwsError(
                "InvalidDBClusterStateFault",
                f"DB cluster {cluster.name} has no data yet. Wait for it, or SkipFinalSnapshot.",
            )
        name = names.new_identifier("DBClusterSnapshotIdentifier", given)
        last.append(provisioning.snapshot_spec(context, inventory, cluster, name))
    if not parameters.get("DeleteAutomatedBackups", True) and cluster.state.volume_id:
        # It has the last commits even if the store fails now.
        last.append(backups.snapshot_spec(context, inventory, cluster, "%Y-%m-%d-%H-%M-%S"))
    return last


def _check_no_member(cluster: Cluster) -> None:
    membership = cluster.state.membership
    if membership.global_cluster and not membership.read_replicas:
        raise AwsError(  # Terraform retries after these words
            "InvalidDBClusterStateFault",
            "This cluster is a part of a global cluster, please remove it from "
            f"{membership.global_cluster} first, with RemoveFromGlobalCluster.",
        )
    if membership.primary:
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{cluster.name} has read replicas. Promote or delete them first.",
        )


def _check_deletable(context: RdsContext, cluster: Cluster, parameters: Parameters) -> None:
    if cluster.spec.name == FIRST:
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{FIRST} is the first cluster, and is deleted only with all others: by `boreal "
            "delete`, or with its containers.",
        )
    context.check_status(cluster, AVAILABLE, STOPPED, "creating", RESTORE_FAILED)
    _check_no_member(cluster)
    if is_deployed(cluster.spec):
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{cluster.name} is a part of a blue/green deployment. Delete that first.",
        )
    for key, each in sorted(cluster.spec.integrations.items()):
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{cluster.name} is the source of the zero-ETL integration {each.name}. Delete that "
            f"first: aws rds delete-integration --integration-identifier {key}",
        )
    # Only `boreal` has the source's password. An import of MySQL leaves nothing there.
    if cluster.spec.engine != MYSQL and (record := record_of(cluster.spec)) and record.live:
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{cluster.name} has an unfinished import, whose replication slot would stay on "
            f"{record.source}. Delete both with: boreal import {cluster.spec.name} --abort",
        )
    if cluster.spec.deletion_protection:
        raise AwsError(
            "InvalidParameterCombination",
            "Cannot delete protected Cluster, please disable deletion protection and try again.",
        )
    # Terraform does not know the readers that auto scaling added, and could never destroy it.
    staying = (each for each in cluster.instances if each.status != DELETING)
    if not (cluster.is_internal or all(each.is_auto_scaled for each in staying)):
        raise AwsError(
            "InvalidDBClusterStateFault",
            "Cluster cannot be deleted, it still contains DB instances in non-deleting state.",
        )
    final = parameters.get("FinalDBSnapshotIdentifier")
    if bool(final) == bool(parameters.get("SkipFinalSnapshot", False)):
        raise AwsError(
            "InvalidParameterCombination",
            "FinalDBSnapshotIdentifier is required unless SkipFinalSnapshot is specified, and only "
            "then.",
        )
