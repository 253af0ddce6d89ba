"""Checks that keep the API from adopting or deleting what the `boreal` command made.

Clusters and snapshots of both share one namespace in the control plane. A name must be free there
before a record is made. Afterwards a cluster is recognised by a marker in its directory
(`local.Local.place`) and a snapshot by its volume.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from aws_api.rds.context import AVAILABLE, FAILED, RdsContext
from aws_api.records import Cluster, Snapshot
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage
from boreal.rpc.generated.control_pb2 import ClusterSummary

NO_VOLUME: Final = "none"
"""As the volume of a snapshot that has no data."""
_CLOCK_SKEW_S: Final = 5.0
"""In containers the control plane may run on another host."""


async def check_free(context: RdsContext, home: str, code: str) -> None:
    """AwsError of that code if a cluster or snapshot has the name, or is about to get it.

    Store the new record without awaiting anything after this, or two calls could both pass.
    """
    exists = await context.do(lambda: context.fleet.knows(home))
    records: list[Cluster | Snapshot] = [
        *context.records.every(Cluster),
        *context.records.every(Snapshot),
    ]
    if exists or any(each.home == home for each in records):
        raise AwsError(
            code,
            f"A cluster or snapshot that `boreal clusters` lists as {home} already exists. Choose "
            "another identifier, or delete that one first.",
        )


def is_older(found: ClusterSummary, record: Cluster | Snapshot, skew_s: float = 0.0) -> bool:
    """Whether it was there before the record, so that it cannot have been made for it."""
    return 0 < found.made_unix_ms / 1000 < record.created_at - skew_s


def has_snapshot(listing: Mapping[str, ClusterSummary], record: Snapshot) -> bool:
    """Whether what has the record's name is the snapshot that was taken for it."""
    found = listing.get(record.home)
    if found is None or not found.snapshot or not found.volume_id:
        return False
    return (
        found.volume_id == record.volume
        if record.volume
        else not is_older(found, record, _CLOCK_SKEW_S)
    )


async def check_snapshot(context: RdsContext, record: Snapshot) -> None:
    """AwsError unless it can be copied and restored."""
    code = "InvalidDBClusterSnapshotStateFault"
    if record.status != AVAILABLE:
        raise AwsError(code, f"{record.name} is {record.status}.")
    if not has_snapshot(await context.do(context.fleet.listing), record):
        raise AwsError(code, f"The data of {record.name} was dropped outside this API. Delete it.")


async def take_snapshot(context: RdsContext, record: Snapshot, source: str) -> None:
    """Take it and mark it available. BadUsage if its name has been taken meanwhile."""
    await asyncio.to_thread(context.fleet.snapshot, record.home, source)
    if not await confirm_snapshot(context, record):
        raise BadUsage(f"the snapshot {record.home} was dropped as soon as it was taken")


async def confirm_snapshot(context: RdsContext, record: Snapshot, source: str = "") -> bool:
    """Mark it available if it has been taken, of `source` if that is given; return whether."""
    listing = await asyncio.to_thread(context.fleet.listing)
    if not has_snapshot(listing, record) or source not in {"", listing[record.home].source}:
        return False
    if now := context.records.get(Snapshot, record.name):
        context.records.put(replace(now, status=AVAILABLE, volume=listing[record.home].volume_id))
    return True


async def drop_snapshot(context: RdsContext, record: Snapshot) -> None:
    """Delete its record, and its data unless something else has its name by now."""
    if has_snapshot(await asyncio.to_thread(context.fleet.listing), record):
        await asyncio.to_thread(context.fleet.drop_snapshot, record.home)
    context.records.drop(record)


def note_not_taken(context: RdsContext, record: Snapshot) -> None:
    """Mark it failed, unless it was taken. Nothing that has its name counts as its data then."""
    now = context.records.get(Snapshot, record.name)
    if now is not None and now.status != AVAILABLE:
        context.records.put(replace(now, status=FAILED, volume=NO_VOLUME))
