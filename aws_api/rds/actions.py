"""What is done to a DB cluster that serves: failover, stop, start, backtrack, its HTTP endpoint."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from aws_api.rds import describe, flags, master
from aws_api.rds.clusters import check_state, look, shown
from aws_api.rds.context import AVAILABLE, RdsContext
from aws_api.rds.filters import wanted
from aws_api.records import Backtrack, Cluster
from aws_api.wire.errors import AwsError
from boreal.client.recovery_target import RecoveryTarget
from boreal.errors import BadUsage

Parameters = Mapping[str, Any]


async def _begin(
    context: RdsContext, record: Cluster, meanwhile: str, then: str, work: Callable[[], None]
) -> dict[str, Any]:
    async def run() -> None:
        await asyncio.to_thread(work)
        context.note(record, then)

    context.note(record, meanwhile)
    context.begin(record.name, run, lambda: context.note(record, record.status))
    return {"DBCluster": await shown(context, replace(record, status=meanwhile))}


async def fail_over(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """FailoverDBCluster."""
    record = context.cluster(parameters["DBClusterIdentifier"])
    check_state(record, AVAILABLE)
    there = [each for each in context.instances_of(record.name) if each.status == AVAILABLE]
    if len(there) < 2:
        raise AwsError(
            "InvalidDBClusterStateFault",
            "DB cluster must have at least two instances to be able to failover.",
        )
    target = ""
    if "TargetDBInstanceIdentifier" in parameters:
        named = context.instance(parameters["TargetDBInstanceIdentifier"])
        if named.cluster != record.name:
            raise AwsError(
                "InvalidParameterValue", f"{named.name} is no instance of {record.name}."
            )
        if named.member == (await asyncio.to_thread(context.fleet.look, record.home)).writer:
            raise AwsError("InvalidDBClusterStateFault", f"{named.name} is the writer already.")
        target = named.member
    return await _begin(
        context,
        record,
        "failing-over",
        AVAILABLE,
        lambda: context.fleet.fail_over(record.home, target),
    )


async def stop(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """StopDBCluster."""
    record = context.cluster(parameters["DBClusterIdentifier"])
    check_state(record, AVAILABLE)
    return await _begin(
        context, record, "stopping", "stopped", lambda: context.fleet.stop(record.home)
    )


async def start(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """StartDBCluster."""
    record = context.cluster(parameters["DBClusterIdentifier"])
    check_state(record, "stopped")
    return await _begin(
        context, record, "starting", AVAILABLE, lambda: context.fleet.start(record.home)
    )


def resume(context: RdsContext, record: Cluster) -> None:
    """Finish a stop or a start that was under way when this service ended."""
    stops = record.status == "stopping"

    async def work() -> None:
        await asyncio.to_thread(context.fleet.stop if stops else context.fleet.start, record.home)
        context.note(record, "stopped" if stops else AVAILABLE)

    context.begin(record.name, work, lambda: context.note(record, AVAILABLE))


async def enable_http(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """EnableHttpEndpoint."""
    return _switch(context, parameters, on=True)


async def disable_http(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DisableHttpEndpoint."""
    return _switch(context, parameters, on=False)


def _switch(context: RdsContext, parameters: Parameters, *, on: bool) -> dict[str, Any]:
    record = context.cluster(parameters["ResourceArn"])
    context.records.put(replace(record, flags={**record.flags, "HttpEndpointEnabled": on}))
    return {"ResourceArn": parameters["ResourceArn"], "HttpEndpointEnabled": on}


# --- backtrack -----------------------------------------------------------------------------------


async def backtrack(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """BacktrackDBCluster."""
    flags.taken(
        parameters,
        {},
        (
            *("DBClusterIdentifier", "BacktrackTo", "Force"),
            "UseEarliestTimeOnPointInTimeUnavailable",
        ),
    )
    record = context.cluster(parameters["DBClusterIdentifier"])
    check_state(record, AVAILABLE)
    window_s = record.flags.get("BacktrackWindow", 0)
    if not window_s:
        raise AwsError(
            "InvalidDBClusterStateFault",
            "Backtrack is not enabled: give the DB cluster a BacktrackWindow.",
        )
    to: datetime = parameters["BacktrackTo"]
    seen = await look(context, record)
    oldest = seen.oldest_at or describe.at(record.created_at)
    if to < oldest and parameters.get("UseEarliestTimeOnPointInTimeUnavailable"):
        to = oldest
    now = datetime.fromtimestamp(context.clock(), UTC)
    if not oldest <= to <= now or (now - to).total_seconds() > window_s:
        raise AwsError(
            "InvalidParameterValue",
            f"The cluster can be backtracked to times from {oldest.isoformat()} on, within the "
            f"last {window_s} seconds.",
        )
    made = Backtrack(
        name=str(uuid.uuid4()),
        cluster=record.name,
        to=to.timestamp(),
        left_at=context.clock(),
        asked_at=context.clock(),
        status="applying",
        volume=seen.volume,
    )
    context.records.put(made)

    async def work() -> None:
        left_at = made.left_at
        try:
            left_at = await asyncio.to_thread(
                context.fleet.backtrack, record.home, RecoveryTarget(at=to)
            )
        except BadUsage as error:
            if "nothing to undo" not in error.message:  # it is in that state already
                raise
        await master.sync_password(context, record.name, force=True)
        context.records.put(replace(made, left_at=left_at, status="completed"))
        context.note(record, AVAILABLE)

    def failed() -> None:
        context.records.put(replace(made, status="failed"))
        context.note(record, AVAILABLE)

    context.note(record, "backtracking")
    context.begin(record.name, work, failed)
    return _shown_backtrack(made)


def resume_backtrack(context: RdsContext, made: Backtrack) -> None:
    """Find out whether it happened. To repeat it would undo what was written since."""

    async def work() -> None:
        home = context.cluster(made.cluster).home
        found = (await asyncio.to_thread(context.fleet.listing)).get(home)
        moved = found is not None and made.volume not in {"", found.volume_id}
        context.records.put(replace(made, status="completed" if moved else "failed"))

    context.begin(made.cluster, work, lambda: context.records.put(replace(made, status="failed")))


def _shown_backtrack(made: Backtrack) -> dict[str, Any]:
    return {
        "DBClusterIdentifier": made.cluster,
        "BacktrackIdentifier": made.name,
        "BacktrackTo": describe.at(made.to),
        "BacktrackedFrom": describe.at(made.left_at),
        "BacktrackRequestCreationTime": describe.at(made.asked_at),
        "Status": made.status,
    }


async def backtracks(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusterBacktracks."""
    record = context.cluster(parameters["DBClusterIdentifier"])
    found = [
        each
        for each in context.records.every(Backtrack)
        if each.cluster == record.name
        and parameters.get("BacktrackIdentifier", each.name) == each.name
        and wanted(
            parameters,
            {"db-cluster-backtrack-id": each.name, "db-cluster-backtrack-status": each.status},
        )
    ]
    if "BacktrackIdentifier" in parameters and not found:
        raise AwsError("DBClusterBacktrackNotFoundFault", "There is no such backtrack.")
    latest = sorted(found, key=lambda each: each.asked_at, reverse=True)
    return {"DBClusterBacktracks": [_shown_backtrack(each) for each in latest]}
