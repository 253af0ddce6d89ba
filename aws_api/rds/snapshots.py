"""DB cluster snapshots, and clusters that are made of them or of a time."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

from aws_api import names
from aws_api.rds import describe, flags, master, ownership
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
from aws_api.rds.context import AVAILABLE, FAILED, RdsContext
from aws_api.rds.filters import wanted
from aws_api.rds.tagging import given_tags
from aws_api.records import Cluster, Snapshot
from aws_api.secrets import store
from aws_api.wire.errors import AwsError

Parameters = Mapping[str, Any]

_FOR_ALL: Final = frozenset({"DBClusterIdentifier", "Port", "Tags", "TagSpecifications"})
_INHERITED: Final = ("EngineVersion", "StorageEncrypted", "KmsKeyId", "BackupRetentionPeriod")


async def create(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """CreateDBClusterSnapshot."""
    record = context.cluster(parameters["DBClusterIdentifier"])
    check_state(record, AVAILABLE, "stopped")
    await check_data(context, record)
    made = await new_snapshot(
        context, record, parameters["DBClusterSnapshotIdentifier"], tags=given_tags(parameters)
    )
    begin(context, made, record)
    return {"DBClusterSnapshot": describe.snapshot(context, made)}


async def copy(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """CopyDBClusterSnapshot. The copy stays when the other one goes."""
    identifiers = ("SourceDBClusterSnapshotIdentifier", "TargetDBClusterSnapshotIdentifier")
    flags.taken(parameters, {}, (*identifiers, "KmsKeyId", "CopyTags", "Tags"))
    source = context.snapshot(parameters[identifiers[0]])
    await ownership.check_snapshot(context, source)
    encrypted = {}
    if parameters.get("KmsKeyId"):
        given = {"StorageEncrypted": True, "KmsKeyId": parameters["KmsKeyId"]}
        check_encryption(context, source, given)
        encrypted = settled_flags(context, given)
    name = names.settle(identifiers[1], parameters[identifiers[1]])
    await check_new(context, name)
    made = replace(
        source,
        name=name,
        home=snapshot_home(name),
        created_at=context.clock(),
        status="creating",
        automated=False,
        volume="",
        flags={**source.flags, **encrypted},
        tags=given_tags(parameters) or (source.tags if parameters.get("CopyTags") else {}),
    )
    context.records.put(made)
    begin(context, made, source)
    return {"DBClusterSnapshot": describe.snapshot(context, made)}


async def attributes(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusterSnapshotAttributes: there is nobody to share it with."""
    record = context.snapshot(parameters["DBClusterSnapshotIdentifier"])
    return {
        "DBClusterSnapshotAttributesResult": {
            "DBClusterSnapshotIdentifier": record.name,
            "DBClusterSnapshotAttributes": [{"AttributeName": "restore", "AttributeValues": []}],
        }
    }


def begin(context: RdsContext, made: Snapshot, source: Cluster | Snapshot) -> None:
    """Take it."""
    take = partial(ownership.take_snapshot, context, made, source.home)
    context.begin(made.cluster, take, partial(ownership.note_not_taken, context, made))


def resume(context: RdsContext, made: Snapshot) -> None:
    """See whether it was taken before this service ended. Now would be too late."""

    async def work() -> None:
        if not await ownership.confirm_snapshot(context, made):
            ownership.note_not_taken(context, made)

    context.begin(made.cluster, work, lambda: context.note(made, FAILED))


async def every(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusterSnapshots."""
    if "DBClusterSnapshotIdentifier" in parameters:
        found = [context.snapshot(parameters["DBClusterSnapshotIdentifier"])]
    else:
        found = context.records.every(Snapshot)
    kind = parameters.get("SnapshotType")
    of = names.plain(parameters.get("DBClusterIdentifier", ""))
    if kind in {"shared", "public", "awsbackup"}:
        found = []
    found = await _as_stored(context, found)
    return {
        "DBClusterSnapshots": [
            describe.snapshot(context, each)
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


async def _as_stored(context: RdsContext, records: list[Snapshot]) -> list[Snapshot]:
    """With the status `failed` for those whose data was dropped by other means."""
    try:
        listing = await context.do(context.fleet.listing) if records else {}
    except AwsError:  # the control plane is away
        return records
    return [
        replace(each, status=FAILED)
        if each.status == AVAILABLE
        and not ownership.has_snapshot(listing, each)
        # One that was deleted through this API meanwhile has not failed.
        and context.records.get(Snapshot, each.name) == each
        else each
        for each in records
    ]


async def delete(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DeleteDBClusterSnapshot."""
    record = context.snapshot(parameters["DBClusterSnapshotIdentifier"])
    if record.status not in {AVAILABLE, FAILED}:
        raise AwsError("InvalidDBClusterSnapshotStateFault", f"{record.name} is {record.status}.")
    if record.automated:
        raise AwsError(
            "InvalidDBClusterSnapshotStateFault",
            "An automated snapshot goes when its retention period is over.",
        )
    begin_end(context, record)
    return {"DBClusterSnapshot": {**describe.snapshot(context, record), "Status": "deleted"}}


def begin_end(context: RdsContext, record: Snapshot) -> None:
    """Delete it."""
    context.note(record, "deleting")
    drop = partial(ownership.drop_snapshot, context, record)
    context.begin(record.cluster, drop, lambda: context.note(record, FAILED))


# --- clusters of an earlier state ----------------------------------------------------------------


async def restore(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """RestoreDBClusterFromSnapshot."""
    handled = _FOR_ALL | {"SnapshotIdentifier", "Engine", "DatabaseName"}
    kept = flags.taken(parameters, flags.CLUSTER_KEPT, handled)
    source = context.snapshot(parameters["SnapshotIdentifier"])
    await ownership.check_snapshot(context, source)
    port = free_port(context, parameters)
    record = await _of(context, parameters, kept, source, source.password)
    begin_cluster(context, record, port)
    return {"DBCluster": await shown(context, record)}


async def restore_to_time(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """RestoreDBClusterToPointInTime."""
    handled = _FOR_ALL | {"RestoreType", "SourceDBClusterIdentifier", "RestoreToTime"}
    handled |= {"UseLatestRestorableTime", "SourceDbClusterResourceId"}
    kept = flags.taken(parameters, flags.CLUSTER_KEPT, handled)
    source = _source(context, parameters)
    check_state(source, AVAILABLE, "stopped")
    await check_data(context, source)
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
        await _check_restorable(context, source, to)
    port = free_port(context, parameters)
    as_of = to.timestamp() if to else 0.0
    password = master.password_at(context, source, as_of or context.clock())
    record = replace(await _of(context, parameters, kept, source, password), as_of=as_of)
    begin_cluster(context, record, port)
    return {"DBCluster": await shown(context, record)}


def _source(context: RdsContext, parameters: Parameters) -> Cluster:
    if "SourceDBClusterIdentifier" in parameters:
        return context.cluster(parameters["SourceDBClusterIdentifier"])
    wanted_id = parameters.get("SourceDbClusterResourceId")
    for each in context.records.every(Cluster):
        if each.resource_id == wanted_id:
            return each
    raise AwsError("DBClusterNotFoundFault", "Say which DB cluster by SourceDBClusterIdentifier.")


async def _check_restorable(context: RdsContext, source: Cluster, to: datetime) -> None:
    seen = await look(context, source)
    oldest = seen.oldest_at or describe.at(source.created_at)
    if not oldest <= to <= datetime.fromtimestamp(context.clock(), UTC):
        raise AwsError(
            "InvalidRestoreFault",
            f"{source.name} can be restored to times from {oldest.isoformat()} to now. An older "
            "state may be in a snapshot: RestoreDBClusterFromSnapshot.",
        )


async def _of(
    context: RdsContext,
    parameters: Parameters,
    kept: Mapping[str, Any],
    source: Cluster | Snapshot,
    password: str,
) -> Cluster:
    """It has the databases, users and passwords of its source. `password` is what the source's
    secret held at that time, if anything: the new cluster gets a secret of its own with it.
    """
    inherited = {name: source.flags[name] for name in _INHERITED if name in source.flags}
    check_encryption(context, source, kept)
    if kept.get("KmsKeyId"):
        kept = {**kept, "StorageEncrypted": True}
    record = await new_record(context, parameters, kept, source.master_username)
    database = parameters.get("DatabaseName") or source.database
    record = replace(
        record,
        source=source.home,
        database=database,
        needs_setup=database != source.database,
        flags={**record.flags, **inherited, **kept},
    )
    if not password:
        return record
    secret = store.put_managed(context.records, context.region, record, password, context.clock())
    return replace(record, password=password, secret=secret)
