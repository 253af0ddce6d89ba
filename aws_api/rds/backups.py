"""Automated backups: daily snapshots, and the backups that deleted clusters have left.

The replicator writes and expires the continuous backups.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from aws_api import names
from aws_api.rds import backup_deletions, describe, provisioning, restore_windows
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.conversion import taken_of
from aws_api.rds.filters import matches
from aws_api.rds.inventory import Inventory
from aws_api.rds.options import RETENTION
from aws_api.rds.resources import AVAILABLE, DELETING, Cluster, Snapshot
from aws_api.wire.errors import AwsError
from boreal.errors import Refused
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

_DAY_S: Final = 86_400.0
_NOT_FOUND: Final = "DBClusterAutomatedBackupNotFoundFault"
_INVALID_STATE: Final = "InvalidDBClusterAutomatedBackupStateFault"
_SHOWN_OPTIONS: Final = (
    *("EngineVersion", "StorageEncrypted", "KmsKeyId", "StorageType", RETENTION),
    *("PreferredBackupWindow", "IAMDatabaseAuthenticationEnabled"),
)

_log = logs.Log()


async def maintain(context: RdsContext, settled_s: float = math.inf) -> None:
    """Take the daily snapshots that are due, and delete expired automated snapshots.

    A snapshot must have expired both by the clock and by `settled_s`.
    """
    inventory = await context.inventory()
    for left in _left_snapshots(inventory):
        await _expire(context, left, left[-1].options[RETENTION], settled_s)
    for cluster in inventory.clusters.values():
        if context.status(cluster) == AVAILABLE and cluster.takes_clients:
            try:
                await _back_up(context, inventory, cluster, settled_s)
            except (AwsError, Refused) as error:
                _log.error("the daily snapshot failed", cluster=cluster.name, why=error.message)


async def _back_up(
    context: RdsContext, inventory: Inventory, cluster: Cluster, settled_s: float
) -> None:
    taken, days = inventory.backups(cluster.resource_id), cluster.options[RETENTION]
    await _expire(context, taken, days, settled_s)
    # A time in the future, from a clock that was ahead, must not hold up the next one.
    times = [each.created_at for each in (cluster, *taken)]
    if days and all(abs(context.clock() - each) >= _DAY_S for each in times):
        spec = snapshot_spec(context, inventory, cluster, "%Y-%m-%d-%H-%M")
        await provisioning.create_snapshot(context, spec, cluster)


def snapshot_spec(
    context: RdsContext, inventory: Inventory, cluster: Cluster, time_format: str
) -> ClusterSpec:
    """The spec of an automated snapshot of the cluster."""
    prefix, colon, owner = cluster.name.rpartition(":")
    name = f"{prefix}{colon}rds:{owner}-{describe.at(context.clock()):{time_format}}"
    return provisioning.snapshot_spec(context, inventory, cluster, name, automated=True)


async def _expire(context: RdsContext, taken: list[Snapshot], days: int, settled_s: float) -> None:
    """Delete the snapshots of `taken` that are older than `days`.

    Another fleet's snapshots never expire: they may be all that is left of that fleet.
    """
    oldest = min(context.clock(), settled_s) - max(days, 1) * _DAY_S
    await delete_snapshots(context, [x for x in taken if x.created_at < oldest and not x.archived])


async def delete_snapshots(context: RdsContext, snapshots: list[Snapshot]) -> None:
    """Begin to delete snapshots, by uid, so that later ones of the same names are safe."""
    await _check_unused(context, snapshots, "InvalidDBClusterSnapshotStateFault")
    for each in snapshots:
        if not each.archived:
            await context.control.catalog.delete(each.spec.name, uid=each.spec.uid)
        if each.archived or each.spec.backup_retention_days:  # the replicator may be down now
            backup_deletions.request(context, each.spec.uid)


async def _check_unused(
    context: RdsContext, doomed: Sequence[Cluster | Snapshot], code: str
) -> None:
    """Raise AwsError with `code` if a backup to be deleted belongs to another running fleet.

    A stored request would otherwise delete it once that fleet stops.
    """
    uids = {each.spec.uid for each in doomed if each.archived}
    if not uids:
        return
    own = {entry.spec.uid for entry in (await context.inventory()).listing.entries}
    foreign = uids & {each.spec.uid for each in context.archive.backups if each.fleet not in own}
    for backup in (await context.control.backups.listing()).backups if foreign else ():
        if backup.spec.uid in foreign and backup.fleet_runs:
            raise AwsError(
                code,
                f"{backup.spec.name} belongs to another fleet, which still writes to the archive. "
                "Delete it through that fleet.",
            )


def _left_snapshots(inventory: Inventory) -> list[list[Snapshot]]:
    """The automated snapshots of each deleted cluster, oldest first."""
    automated = (each for each in inventory.snapshots.values() if each.automated)
    owners = {each.cluster_resource_id for each in automated if each.status != DELETING}
    owners -= {each.resource_id for each in inventory.clusters.values()}
    return [inventory.backups(each) for each in sorted(owners)]


def _retained(inventory: Inventory) -> dict[str, Cluster | Snapshot]:
    """What each deleted cluster has left, by resource id: its continuous backup, or else its last
    automated snapshot.
    """
    snapshots = {each.cluster_resource_id: each for *_, each in _left_snapshots(inventory)}
    return {**snapshots, **inventory.retained}


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBClusterAutomatedBackups: list those of deleted clusters and lost fleets."""
    retained = _retained(await context.inventory_with_archive())
    shown = [_describe(context, retained[key]) for key in sorted(retained)]
    found = [each for each in shown if _is_asked_for(each, parameters)]
    if not found and {"DbClusterResourceId", "DBClusterIdentifier"} & parameters.keys():
        raise AwsError(_NOT_FOUND, "No automated backup of that DB cluster is retained.")
    return {"DBClusterAutomatedBackups": found}


def _is_asked_for(shown: Result, parameters: Parameters) -> bool:
    name, resource_id = shown["DBClusterIdentifier"], shown["DbClusterResourceId"]
    values = {
        "status": shown["Status"],
        "db-cluster-id": name,
        "db-cluster-resource-id": resource_id.lower(),
    }
    return (
        parameters.get("DbClusterResourceId", resource_id) == resource_id
        and names.plain(parameters.get("DBClusterIdentifier", name)) == name
        and matches(parameters, values)
    )


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteDBClusterAutomatedBackup: delete the backups that a deleted cluster has left."""
    inventory = await context.inventory_with_archive()
    resource_id = parameters["DbClusterResourceId"]
    if any(each.resource_id == resource_id for each in inventory.clusters.values()):
        raise AwsError(
            _INVALID_STATE,
            f"The DB cluster {resource_id} exists. Its automated backup is deleted with it.",
        )
    found = _retained(inventory).get(resource_id)
    if found is None:
        raise AwsError(_NOT_FOUND, f"No automated backup of {resource_id} is retained.")
    await _check_unused(context, [found], _INVALID_STATE)
    await delete_snapshots(context, inventory.backups(resource_id))
    if isinstance(found, Cluster):
        backup_deletions.request(context, found.spec.uid)
    return {"DBClusterAutomatedBackup": {**_describe(context, found), "Status": DELETING}}


def _describe(context: RdsContext, backup: Cluster | Snapshot) -> Result:
    name, resource_id, created_at = taken_of(backup, backup.spec).values()
    shown = {
        "DBClusterIdentifier": name,
        "DBClusterArn": context.arn("cluster", name),
        "DBClusterAutomatedBackupsArn": context.arn("cluster-auto-backup", resource_id),
        "DbClusterResourceId": resource_id,
        "ClusterCreateTime": describe.at(created_at),
        "Status": DELETING if backup.archived and backup.spec.deleting else "retained",
        "Region": context.region,
        "Engine": backup.engine.name,
        "EngineMode": "provisioned",
        "LicenseModel": backup.engine.license_model,
        "MasterUsername": backup.master_username,
        **{key: backup.options[key] for key in _SHOWN_OPTIONS if key in backup.options},
    }
    if isinstance(backup, Cluster) and (windows := restore_windows.in_archive(backup)):
        shown["RestoreWindow"] = {"EarliestTime": windows[0].start, "LatestTime": windows[-1].end}
    return shown
