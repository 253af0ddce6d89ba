"""Automated backups: a snapshot of each cluster a day, kept for its retention period."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from aws_api import names
from aws_api.rds import clusters, describe, snapshots
from aws_api.rds.context import AVAILABLE, FAILED, RdsContext
from aws_api.rds.filters import wanted
from aws_api.records import Cluster, Snapshot
from aws_api.wire.errors import AwsError
from boreal.observability import logs

_DAY_S: Final = 86_400.0
_NOT_FOUND: Final = "DBClusterAutomatedBackupNotFoundFault"

_log = logs.Log()


async def maintain(context: RdsContext) -> None:
    """Delete the snapshots that have expired, and take those that are due."""
    for retained in _retained(context).values():
        _expire(context, retained, retained[-1].flags["BackupRetentionPeriod"])
    for name in [each.name for each in context.records.every(Cluster)]:
        record = context.records.get(Cluster, name)
        if record and record.status == AVAILABLE and context.instances_of(name):
            try:
                await _back_up(context, record)
            except AwsError as error:
                _log.error("no snapshot today", cluster=name, why=error.message)


async def _back_up(context: RdsContext, record: Cluster) -> None:
    taken = context.backups_of(record.resource_id)
    _expire(context, taken, record.flags["BackupRetentionPeriod"])
    newest = max((each.created_at for each in taken), default=record.created_at)
    if context.clock() - newest >= _DAY_S and (await clusters.look(context, record)).port:
        name = f"rds:{record.name}-{describe.at(context.clock()):%Y-%m-%d-%H-%M}"
        made = await clusters.new_snapshot(context, record, name, automated=True)
        snapshots.begin(context, made, record)


def _expire(context: RdsContext, taken: list[Snapshot], days: int) -> None:
    for each in taken:
        if context.clock() - each.created_at > days * _DAY_S and each.status in {AVAILABLE, FAILED}:
            snapshots.begin_end(context, each)


def _retained(context: RdsContext) -> dict[str, list[Snapshot]]:
    """The automated snapshots of deleted clusters by resource id, oldest first."""
    living = {each.resource_id for each in context.records.every(Cluster)}
    found: dict[str, list[Snapshot]] = {}
    for each in sorted(context.records.every(Snapshot), key=lambda each: each.created_at):
        if each.automated and each.status != "deleting" and each.cluster_resource_id not in living:
            found.setdefault(each.cluster_resource_id, []).append(each)
    return found


async def every(context: RdsContext, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """DescribeDBClusterAutomatedBackups: those that deleted clusters have left."""
    found = [
        newest
        for key, (*_, newest) in _retained(context).items()
        if parameters.get("DbClusterResourceId", key) == key
        and names.plain(parameters.get("DBClusterIdentifier", newest.cluster)) == newest.cluster
        and wanted(
            parameters,
            {
                "status": "retained",
                "db-cluster-id": newest.cluster,
                "db-cluster-resource-id": key.lower(),
            },
        )
    ]
    if not found and {"DbClusterResourceId", "DBClusterIdentifier"} & parameters.keys():
        raise AwsError(_NOT_FOUND, "No automated backup of that DB cluster is retained.")
    return {"DBClusterAutomatedBackups": [_shown(context, each, "retained") for each in found]}


async def delete(context: RdsContext, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """DeleteDBClusterAutomatedBackup."""
    key = parameters["DbClusterResourceId"]
    retained = _retained(context).get(key)
    if not retained:
        raise AwsError(_NOT_FOUND, f"No automated backup of {key} is retained.")
    for each in retained:
        snapshots.begin_end(context, each)
    return {"DBClusterAutomatedBackup": _shown(context, retained[-1], "deleting")}


def _shown(context: RdsContext, newest: Snapshot, status: str) -> dict[str, Any]:
    return {
        "DBClusterIdentifier": newest.cluster,
        "DBClusterArn": context.arn("cluster", newest.cluster),
        "DbClusterResourceId": newest.cluster_resource_id,
        "ClusterCreateTime": describe.at(newest.cluster_created_at),
        "Status": status,
        "Region": context.region,
        "Engine": describe.ENGINE,
        "EngineVersion": newest.flags["EngineVersion"],
        "MasterUsername": newest.master_username,
        "StorageEncrypted": newest.flags["StorageEncrypted"],
        "BackupRetentionPeriod": newest.flags["BackupRetentionPeriod"],
    }
