"""The upgrade of the records from format 1. It can be interrupted and repeated.

Format 1 did not mark the clusters that the API made, and lost `DatabaseName` in snapshots, restores
and clones. It did not run rotation schedules.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace

from aws_api.rds import ownership
from aws_api.rds.context import FAILED, RdsContext
from aws_api.records import Cluster, Secret, Snapshot
from boreal.names import FIRST
from boreal.rpc.generated.control_pb2 import ClusterSummary


async def upgrade(context: RdsContext) -> None:
    """Bring all records to the present format. BorealError without the control plane."""
    records: list[Cluster | Snapshot] = [
        *context.records.every(Cluster),
        *context.records.every(Snapshot),
    ]
    others = [each for each in records if each.home != FIRST]
    claims = others and context.fleet.makes_instances
    listing = await asyncio.to_thread(context.fleet.listing) if claims else {}
    databases: dict[str, str] = {}  # by home and by resource id; sources come first
    for record in sorted(others, key=lambda each: each.created_at):
        if isinstance(record, Snapshot):
            database = databases.get(record.cluster_resource_id, "")
            volume = _volume(record, listing) if claims else ""
            context.records.put(replace(record, database=database, volume=volume))
        else:
            database = record.database or databases.get(record.source, "")
            databases[record.resource_id] = database
            context.records.put(
                replace(record, database=database, needs_setup=bool(record.password))
            )
            # Format 1 adopted a clone that had the name already.
            if record.home in listing and not ownership.is_older(listing[record.home], record):
                await asyncio.to_thread(context.fleet.claim, record.home)
        databases[record.home] = database
    # Their schedules start now: an upgrade must not change the passwords of running applications.
    for secret in context.records.every(Secret):
        if secret.cluster:
            context.records.put(replace(secret, scheduled_at=context.clock()))
    context.records.mark_migrated()


def _volume(record: Snapshot, listing: Mapping[str, ClusterSummary]) -> str:
    """Tie the record to its data, so that no later snapshot of that name is taken for it."""
    if record.status != FAILED and ownership.has_snapshot(listing, record):
        return listing[record.home].volume_id
    return "" if record.status == "creating" else ownership.NO_VOLUME
