"""Handlers for DB cluster snapshots, in the catalog or only in the archive."""

from __future__ import annotations

from typing import Any, Final

from aws_api import names
from aws_api.rds import backups, describe, master_user, options, provisioning
from aws_api.rds.attributes import set_fields, set_options
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import matches
from aws_api.rds.global_database import lookup
from aws_api.rds.refusals import require_in_catalog
from aws_api.rds.resources import AVAILABLE, STOPPED, Database, Snapshot
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError

_NAME: Final = "DBClusterSnapshotIdentifier"
_INVALID_STATE: Final = "InvalidDBClusterSnapshotStateFault"


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateDBClusterSnapshot: take a manual snapshot of a cluster."""
    inventory = await context.inventory_with_archive()
    cluster = inventory.cluster(parameters["DBClusterIdentifier"])
    context.check_status(cluster, AVAILABLE, STOPPED)
    name, tags = names.new_identifier(_NAME, parameters[_NAME]), given_tags(parameters) or None
    spec = provisioning.snapshot_spec(context, inventory, cluster, name, tags=tags)
    return await provisioning.create_snapshot(context, spec, cluster)


async def copy(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CopyDBClusterSnapshot, also from a linked region. The copy outlives its source."""
    source_name, target_name = f"Source{_NAME}", f"Target{_NAME}"
    handled = (source_name, target_name, "KmsKeyId", "CopyTags", "Tags", *options.CROSS_REGION)
    options.accept(parameters, (), handled)
    inventory = await context.inventory_with_archive()
    region = _source_region(context, parameters, parameters[source_name])
    of_source = await lookup.inventory_of(context, region) if region else inventory
    source = usable(of_source.snapshot(parameters[source_name]))
    require_in_catalog(source, "copied")
    check_key(source, parameters)
    name = names.new_identifier(target_name, parameters[target_name])
    tags = given_tags(parameters) or (dict(source.spec.tags) if parameters.get("CopyTags") else {})
    spec = provisioning.snapshot_spec(context, inventory, source, name, tags=tags)
    set_options(spec, encryption(parameters))
    if region:
        set_fields(spec, copied_from=names.arn(region, "cluster-snapshot", source.name))
        if not source.is_empty:
            spec.origin.source_region, spec.encrypted = region, source.options["StorageEncrypted"]
        elif not master_user.pending_in(context, source):
            raise AwsError(
                _INVALID_STATE,
                f"{source.name} was taken before its DB cluster had an instance, so only {region} "
                "has its master password. Create an instance there, and copy a new snapshot.",
            )
    return await provisioning.create_snapshot(context, spec, source)


def _source_region(context: RdsContext, parameters: Parameters, given: str) -> str:
    """The linked region that has a copy's source; empty for this one. Raises AwsError."""
    region = context.linked_region_of(given)
    is_signed_for = any(parameters.get(each) for each in options.CROSS_REGION)
    if is_signed_for and not region and names.region_of(given) != context.region:
        raise AwsError(
            "InvalidParameterValue",
            "Name the source by the ARN of a snapshot in a region that `boreal global link` has "
            f"linked to {context.region}.",
        )
    return region


def usable(snapshot: Snapshot) -> Snapshot:
    """Return a snapshot that can be restored or deleted. Raises AwsError for any other."""
    if not snapshot.is_usable:
        raise AwsError(_INVALID_STATE, f"{snapshot.name} is {snapshot.status}.")
    return snapshot


def check_key(source: Database, parameters: Parameters) -> None:
    """Raise AwsError if a clone, a point-in-time restore or a snapshot's copy has a `KmsKeyId`
    although its source is not encrypted. As on AWS, only the restore of a snapshot encrypts.
    """
    if parameters.get("KmsKeyId") and not source.options["StorageEncrypted"]:
        raise AwsError(
            "InvalidParameterCombination",
            f"{source.name} is not encrypted. Leave KmsKeyId out. To encrypt its data, restore a "
            "snapshot with RestoreDBClusterFromSnapshot and KmsKeyId.",
        )


def encryption(parameters: Parameters) -> dict[str, Any]:
    """The encryption options that a copy or a restore asks for; empty without a `KmsKeyId`."""
    key = parameters.get("KmsKeyId")
    return {"StorageEncrypted": True, "KmsKeyId": key} if key else {}


async def attributes(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBClusterSnapshotAttributes. Nothing is shared: there is only one account."""
    return {
        "DBClusterSnapshotAttributesResult": {
            _NAME: (await context.inventory_with_archive()).snapshot(parameters[_NAME]).name,
            "DBClusterSnapshotAttributes": [{"AttributeName": "restore", "AttributeValues": []}],
        }
    }


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBClusterSnapshots, including the snapshots that are only in the archive."""
    inventory, given = await context.inventory_with_archive(), parameters.get(_NAME)
    asked = [inventory.snapshot(given, or_alias=True)] if given else inventory.snapshots.values()
    cluster = names.plain(parameters.get("DBClusterIdentifier", ""))
    return {
        "DBClusterSnapshots": [
            describe.snapshot(context, each)
            for each in asked
            if cluster in {"", each.cluster}
            and not each.is_internal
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
    """Handle DeleteDBClusterSnapshot, which refuses an automated snapshot."""
    inventory = await context.inventory_with_archive()
    snapshot = inventory.snapshot(parameters[_NAME])
    if not snapshot.spec.origin.source_region or snapshot.spec.deleting:  # a copy can be cancelled
        usable(snapshot)
    if snapshot.automated:
        message = "An automated snapshot is deleted when its retention period is over."
        raise AwsError(_INVALID_STATE, message)
    if snapshot.name in inventory.aliases:  # a waiter must not find the archived one instead
        context.retired_snapshots.add(snapshot.name)
    await backups.delete_snapshots(context, [snapshot])
    return {"DBClusterSnapshot": {**describe.snapshot(context, snapshot), "Status": "deleted"}}
