"""Handlers for DB cluster snapshots, point-in-time restores and clones."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from aws_api import names
from aws_api.rds import backups, describe, master_user, monitoring, options, provisioning
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import matches
from aws_api.rds.refusals import require_runtime
from aws_api.rds.resources import (
    AVAILABLE,
    STOPPED,
    Cluster,
    Database,
    Inventory,
    Snapshot,
    set_options,
)
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError
from boreal.client.recovery_target import RecoveryTarget

_NAME: Final = "DBClusterSnapshotIdentifier"
_INVALID_STATE: Final = "InvalidDBClusterSnapshotStateFault"
_OF_RESTORES: Final = (
    "DBClusterIdentifier",
    "Port",
    "Tags",
    "TagSpecifications",
    *monitoring.PARAMETERS,
)
_INHERITED: Final = ("EngineVersion", "StorageEncrypted", "KmsKeyId", "BackupRetentionPeriod")


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """CreateDBClusterSnapshot."""
    inventory = await context.inventory()
    cluster = inventory.cluster(parameters["DBClusterIdentifier"])
    context.check_status(cluster, AVAILABLE, STOPPED)
    provisioning.check_data(cluster)
    name, tags = names.new_identifier(_NAME, parameters[_NAME]), given_tags(parameters) or None
    spec = provisioning.snapshot_spec(context, inventory, cluster, name, tags=tags)
    password = master_user.password_at(context, inventory, cluster, context.clock())
    return await provisioning.create_snapshot(context, spec, password)


async def copy(context: RdsContext, parameters: Parameters) -> Result:
    """CopyDBClusterSnapshot. The copy outlives its source."""
    source_name, target_name = f"Source{_NAME}", f"Target{_NAME}"
    options.accept(parameters, (), (source_name, target_name, "KmsKeyId", "CopyTags", "Tags"))
    inventory = await context.inventory()
    source = _available(inventory, parameters[source_name])
    encryption = _encryption(context, source, parameters)
    name = names.new_identifier(target_name, parameters[target_name])
    tags = given_tags(parameters) or (dict(source.spec.tags) if parameters.get("CopyTags") else {})
    spec = provisioning.snapshot_spec(context, inventory, source, name, tags=tags)
    set_options(spec, encryption)
    password = master_user.password_at(context, inventory, source, context.clock())
    return await provisioning.create_snapshot(context, spec, password)


def _available(inventory: Inventory, given: str) -> Snapshot:
    snapshot = inventory.snapshot(given)
    if snapshot.status != AVAILABLE:
        raise AwsError(_INVALID_STATE, f"{snapshot.name} is {snapshot.status}.")
    return snapshot


def _encryption(context: RdsContext, source: Database, parameters: Parameters) -> dict[str, Any]:
    """The options of a copy with a `KmsKeyId`. Raises AwsError if it would share plain pages."""
    if not parameters.get("KmsKeyId"):
        return {}
    if not (source.options["StorageEncrypted"] or context.deployment.encrypted()):
        raise AwsError(
            "InvalidParameterCombination",
            f"{source.name} is not encrypted, and a copy shares its pages. Leave KmsKeyId out, or "
            "create a cluster with StorageEncrypted and move the data there with "
            f"{source.engine.dump_tool}.",
        )
    return {"StorageEncrypted": True, "KmsKeyId": parameters["KmsKeyId"]}


async def attributes(context: RdsContext, parameters: Parameters) -> Result:
    """DescribeDBClusterSnapshotAttributes: there is no other account to share with."""
    return {
        "DBClusterSnapshotAttributesResult": {
            _NAME: (await context.inventory()).snapshot(parameters[_NAME]).name,
            "DBClusterSnapshotAttributes": [{"AttributeName": "restore", "AttributeValues": []}],
        }
    }


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """DescribeDBClusterSnapshots."""
    inventory, given = await context.inventory(), parameters.get(_NAME)
    cluster = names.plain(parameters.get("DBClusterIdentifier", ""))
    return {
        "DBClusterSnapshots": [
            describe.snapshot(context, each)
            for each in ([inventory.snapshot(given)] if given else inventory.snapshots.values())
            if cluster in {"", each.cluster}
            and parameters.get("SnapshotType") in {None, _filter_values(each)["snapshot-type"]}
            and matches(parameters, _filter_values(each))
        ]
    }


def _filter_values(snapshot: Snapshot) -> dict[str, str]:
    return {
        "db-cluster-id": snapshot.cluster,
        "db-cluster-snapshot-id": snapshot.name,
        "snapshot-type": "automated" if snapshot.automated else "manual",
        "engine": snapshot.engine.name,
    }


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """DeleteDBClusterSnapshot."""
    snapshot = _available(await context.inventory(), parameters[_NAME])
    if snapshot.automated:
        message = "An automated snapshot is deleted when its retention period is over."
        raise AwsError(_INVALID_STATE, message)
    await backups.delete_snapshots(context, [snapshot])
    return {"DBClusterSnapshot": {**describe.snapshot(context, snapshot), "Status": "deleted"}}


# --- restores ------------------------------------------------------------------------------------


async def restore(context: RdsContext, parameters: Parameters) -> Result:
    """RestoreDBClusterFromSnapshot."""
    inventory = await context.inventory()
    require_runtime(inventory, "InvalidRestoreFault")
    handled = (*_OF_RESTORES, "SnapshotIdentifier", "Engine", "DatabaseName")
    given = options.accept(parameters, options.CLUSTER, handled)
    source = _available(inventory, parameters["SnapshotIdentifier"])
    if parameters["Engine"] != source.engine.name:
        raise AwsError(
            "InvalidParameterCombination",
            f"The snapshot {source.name} is of the engine {source.engine.name}, and cannot be "
            f"restored to {parameters['Engine']}.",
        )
    return await _restore(context, inventory, parameters, given, source)


async def restore_to_time(context: RdsContext, parameters: Parameters) -> Result:
    """RestoreDBClusterToPointInTime."""
    inventory = await context.inventory()
    require_runtime(inventory, "InvalidRestoreFault")
    handled = {*_OF_RESTORES, "RestoreType", "SourceDBClusterIdentifier", "RestoreToTime"}
    handled |= {"UseLatestRestorableTime", "SourceDbClusterResourceId"}
    given = options.accept(parameters, options.CLUSTER, handled)
    source = _source(inventory, parameters)
    context.check_status(source, AVAILABLE, STOPPED)
    provisioning.check_data(source)
    to = parameters.get("RestoreToTime")
    if bool(to) == bool(parameters.get("UseLatestRestorableTime", False)):
        raise AwsError(
            "InvalidParameterCombination",
            "Specify either RestoreToTime or UseLatestRestorableTime, and not both.",
        )
    if to and parameters.get("RestoreType") == "copy-on-write":
        raise AwsError(
            "InvalidParameterCombination",
            "RestoreToTime cannot be specified with RestoreType copy-on-write.",
        )
    oldest = await describe.earliest_restorable(context, source)
    if to and not oldest <= to <= describe.at(context.clock()):
        raise AwsError(
            "InvalidRestoreFault",
            f"{source.name} can be restored to times from {oldest.isoformat()} to now. An older "
            "state may be in a snapshot: RestoreDBClusterFromSnapshot.",
        )
    return await _restore(context, inventory, parameters, given, source)


def _source(inventory: Inventory, parameters: Parameters) -> Cluster:
    if "SourceDBClusterIdentifier" in parameters:
        return inventory.cluster(parameters["SourceDBClusterIdentifier"])
    for each in inventory.clusters.values():
        if each.resource_id == parameters.get("SourceDbClusterResourceId"):
            return each
    raise AwsError("DBClusterNotFoundFault", "Name a DB cluster by SourceDBClusterIdentifier.")


async def _restore(
    context: RdsContext,
    inventory: Inventory,
    parameters: Parameters,
    given: Mapping[str, Any],
    source: Database,
) -> Result:
    """The new cluster has its source's databases, users and passwords. If a secret held the master
    password at that time, the new cluster gets its own secret with it.
    """
    provisioning.upgraded_family(source, given)
    inherited = {name: source.options[name] for name in _INHERITED if source.options.get(name)}
    database = parameters.get("DatabaseName") or source.database
    spec = provisioning.cluster_spec(
        context,
        inventory,
        parameters,
        {**inherited, **given, **_encryption(context, source, parameters)},
        source.engine,
        master_username=source.master_username,
        database=database,
    )
    spec.origin.CopyFrom(provisioning.origin_of(source))
    spec.origin.unix_us = RecoveryTarget(at=parameters.get("RestoreToTime")).unix_us
    as_of = spec.origin.unix_us / 1e6 or context.clock()
    password = master_user.password_at(context, inventory, source, as_of)
    return await provisioning.create_cluster(
        context, spec, password, managed=bool(password), needs_setup=database != source.database
    )
