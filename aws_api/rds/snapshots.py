"""DB cluster snapshots, and clusters that are made of them or of a time."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from aws_api import names
from aws_api.rds import describe, flags
from aws_api.rds.clusters import begin as begin_cluster
from aws_api.rds.clusters import (
    check_data,
    check_encryption,
    check_new,
    check_state,
    free_port,
    look,
    new_record,
    new_snapshot,
    settled_flags,
    shown,
    snapshot_home,
)
from aws_api.rds.desk import AVAILABLE, FAILED, Desk
from aws_api.rds.filters import wanted
from aws_api.rds.tagging import given_tags
from aws_api.records import Cluster, Snapshot
from aws_api.wire.errors import AwsError

Parameters = Mapping[str, Any]

_FOR_ALL: Final = frozenset({"DBClusterIdentifier", "Port", "Tags", "TagSpecifications"})
_INHERITED: Final = ("EngineVersion", "StorageEncrypted", "KmsKeyId", "BackupRetentionPeriod")


async def create(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """CreateDBClusterSnapshot."""
    record = desk.cluster(parameters["DBClusterIdentifier"])
    check_state(record, AVAILABLE, "stopped")
    await check_data(desk, record)
    made = new_snapshot(
        desk, record, parameters["DBClusterSnapshotIdentifier"], tags=given_tags(parameters)
    )
    begin(desk, made, record)
    return {"DBClusterSnapshot": describe.snapshot(desk, made)}


async def copy(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """CopyDBClusterSnapshot. The copy stays when the other one goes."""
    identifiers = ("SourceDBClusterSnapshotIdentifier", "TargetDBClusterSnapshotIdentifier")
    flags.taken(parameters, {}, (*identifiers, "KmsKeyId", "CopyTags", "Tags"))
    source = desk.snapshot(parameters[identifiers[0]])
    if source.status != AVAILABLE:
        raise AwsError("InvalidDBClusterSnapshotStateFault", f"{source.name} is {source.status}.")
    encrypted = {}
    if parameters.get("KmsKeyId"):
        given = {"StorageEncrypted": True, "KmsKeyId": parameters["KmsKeyId"]}
        check_encryption(desk, source, given)
        encrypted = settled_flags(desk, given)
    name = names.settle(identifiers[1], parameters[identifiers[1]])
    check_new(desk, name)
    made = replace(
        source,
        name=name,
        home=snapshot_home(name),
        created_at=desk.clock(),
        status="creating",
        automated=False,
        flags={**source.flags, **encrypted},
        tags=given_tags(parameters) or (source.tags if parameters.get("CopyTags") else {}),
    )
    desk.records.put(made)
    begin(desk, made, source)
    return {"DBClusterSnapshot": describe.snapshot(desk, made)}


async def attributes(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusterSnapshotAttributes: there is nobody to share it with."""
    record = desk.snapshot(parameters["DBClusterSnapshotIdentifier"])
    return {
        "DBClusterSnapshotAttributesResult": {
            "DBClusterSnapshotIdentifier": record.name,
            "DBClusterSnapshotAttributes": [{"AttributeName": "restore", "AttributeValues": []}],
        }
    }


def begin(desk: Desk, made: Snapshot, source: Cluster | Snapshot) -> None:
    """Take it."""

    async def work() -> None:
        await asyncio.to_thread(desk.fleet.snapshot, made.home, source.home)
        desk.note(made, AVAILABLE)

    desk.begin(made.cluster, work, lambda: desk.note(made, FAILED))


def resume(desk: Desk, made: Snapshot) -> None:
    """See whether it was taken before this service ended. Now would be too late."""

    async def work() -> None:
        taken = await asyncio.to_thread(desk.fleet.knows, made.home)
        desk.note(made, AVAILABLE if taken else FAILED)

    desk.begin(made.cluster, work, lambda: desk.note(made, FAILED))


async def every(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusterSnapshots."""
    if "DBClusterSnapshotIdentifier" in parameters:
        found = [desk.snapshot(parameters["DBClusterSnapshotIdentifier"])]
    else:
        found = desk.records.every(Snapshot)
    kind = parameters.get("SnapshotType")
    of = names.plain(parameters.get("DBClusterIdentifier", ""))
    if kind in {"shared", "public", "awsbackup"}:
        found = []
    return {
        "DBClusterSnapshots": [
            describe.snapshot(desk, each)
            for each in found
            if of in {"", each.cluster}
            and (kind is None or each.automated is (kind == "automated"))
            and wanted(
                parameters,
                {
                    "db-cluster-id": each.cluster,
                    "db-cluster-snapshot-id": each.name,
                    "snapshot-type": "automated" if each.automated else "manual",
                    "engine": describe.ENGINE,
                },
            )
        ]
    }


async def delete(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """DeleteDBClusterSnapshot."""
    record = desk.snapshot(parameters["DBClusterSnapshotIdentifier"])
    if record.status not in {AVAILABLE, FAILED}:
        raise AwsError("InvalidDBClusterSnapshotStateFault", f"{record.name} is {record.status}.")
    if record.automated:
        raise AwsError(
            "InvalidDBClusterSnapshotStateFault",
            "An automated snapshot goes when its retention period is over.",
        )
    begin_end(desk, record)
    return {"DBClusterSnapshot": {**describe.snapshot(desk, record), "Status": "deleted"}}


def begin_end(desk: Desk, record: Snapshot) -> None:
    """Delete it."""
    desk.note(record, "deleting")

    async def work() -> None:
        await asyncio.to_thread(desk.fleet.drop, record.home)
        desk.records.drop(record)

    desk.begin(record.cluster, work, lambda: desk.note(record, FAILED))


# --- clusters of an earlier state ----------------------------------------------------------------


async def restore(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """RestoreDBClusterFromSnapshot."""
    handled = _FOR_ALL | {"SnapshotIdentifier", "Engine", "DatabaseName"}
    kept = flags.taken(parameters, flags.CLUSTER_KEPT, handled)
    source = desk.snapshot(parameters["SnapshotIdentifier"])
    if source.status != AVAILABLE:
        raise AwsError("InvalidDBClusterSnapshotStateFault", f"{source.name} is {source.status}.")
    port = free_port(desk, parameters)
    record = _of(desk, parameters, kept, source)
    begin_cluster(desk, record, port)
    return {"DBCluster": await shown(desk, record)}


async def restore_to_time(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """RestoreDBClusterToPointInTime."""
    handled = _FOR_ALL | {"RestoreType", "SourceDBClusterIdentifier", "RestoreToTime"}
    handled |= {"UseLatestRestorableTime", "SourceDbClusterResourceId"}
    kept = flags.taken(parameters, flags.CLUSTER_KEPT, handled)
    source = _source(desk, parameters)
    check_state(source, AVAILABLE, "stopped")
    await check_data(desk, source)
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
    if to:
        await _check_restorable(desk, source, to)
    port = free_port(desk, parameters)
    record = _of(desk, parameters, kept, source)
    record = replace(record, as_of=to.timestamp() if to else 0.0)
    begin_cluster(desk, record, port)
    return {"DBCluster": await shown(desk, record)}


def _source(desk: Desk, parameters: Parameters) -> Cluster:
    if "SourceDBClusterIdentifier" in parameters:
        return desk.cluster(parameters["SourceDBClusterIdentifier"])
    wanted_id = parameters.get("SourceDbClusterResourceId")
    for each in desk.records.every(Cluster):
        if each.resource_id == wanted_id:
            return each
    raise AwsError("DBClusterNotFoundFault", "Say which DB cluster by SourceDBClusterIdentifier.")


async def _check_restorable(desk: Desk, source: Cluster, to: datetime) -> None:
    seen = await look(desk, source)
    oldest = seen.oldest_at or describe.at(source.created_at)
    if not oldest <= to <= datetime.fromtimestamp(desk.clock(), UTC):
        raise AwsError(
            "InvalidRestoreFault",
            f"{source.name} can be restored to times from {oldest.isoformat()} to now. An older "
            "state may be in a snapshot: RestoreDBClusterFromSnapshot.",
        )


def _of(
    desk: Desk, parameters: Parameters, kept: Mapping[str, Any], source: Cluster | Snapshot
) -> Cluster:
    """It has the users and passwords of its source."""
    inherited = {name: source.flags[name] for name in _INHERITED if name in source.flags}
    check_encryption(desk, source, kept)
    if kept.get("KmsKeyId"):
        kept = {**kept, "StorageEncrypted": True}
    record = new_record(desk, parameters, kept, source.master_username)
    return replace(record, source=source.home, flags={**record.flags, **inherited, **kept})
