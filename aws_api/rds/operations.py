"""Handlers for operations on a DB cluster: failover, stop, start, backtrack, HTTP endpoint."""

from __future__ import annotations

import uuid
from dataclasses import replace
from datetime import datetime, timedelta

from aws_api.rds import describe, master_user, options, restore_windows
from aws_api.rds.attributes import Transition, set_fields, set_options
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import matches
from aws_api.rds.refusals import require_primary, require_runtime
from aws_api.rds.resources import AVAILABLE, STOPPED, Cluster
from aws_api.records import Backtrack
from aws_api.wire.errors import AwsError
from boreal.client.recovery_target import RecoveryTarget
from boreal.errors import BorealError, Refused
from boreal.names import FIRST
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

APPLYING = "applying"
"""The status of a backtrack whose outcome is not known yet."""

_log = logs.Log()


async def fail_over(context: RdsContext, parameters: Parameters) -> Result:
    """Handle FailoverDBCluster: start a failover to a reader in the background."""
    inventory = await context.inventory()
    cluster = inventory.cluster(parameters["DBClusterIdentifier"])
    context.check_status(cluster, AVAILABLE)
    remedy = "SwitchoverGlobalCluster and FailoverGlobalCluster move the writer here from"
    require_primary(cluster, "InvalidDBClusterStateFault", remedy)
    if sum(each.status == AVAILABLE for each in cluster.instances) < 2:
        raise AwsError(
            "InvalidDBClusterStateFault",
            "DB cluster must have at least two instances to be able to failover.",
        )
    target = ""
    if "TargetDBInstanceIdentifier" in parameters:
        named = inventory.instance(parameters["TargetDBInstanceIdentifier"])
        if named.cluster is not cluster:
            message = f"{named.name} is no instance of {cluster.name}."
            raise AwsError("InvalidParameterValue", message)
        if (target := named.spec.name) == cluster.writer:
            raise AwsError("InvalidDBClusterStateFault", f"{named.name} is the writer already.")

    async def run() -> None:
        try:
            await context.control.of(cluster.spec.name).failover(target)
        except BorealError as error:
            _log.error("a failover failed", cluster=cluster.name, why=error.message)

    context.start_operation(cluster.key, "failing-over", run())
    return {"DBCluster": await describe.cluster(context, cluster)}


async def stop(context: RdsContext, parameters: Parameters) -> Result:
    """Handle StopDBCluster: stop the instances of an available cluster."""
    return await _set_power(context, parameters, AVAILABLE, ClusterSpec.STOPPED)


async def start(context: RdsContext, parameters: Parameters) -> Result:
    """Handle StartDBCluster: start the instances of a stopped cluster."""
    return await _set_power(context, parameters, STOPPED, ClusterSpec.RUNNING)


async def _set_power(
    context: RdsContext, parameters: Parameters, required: str, power: ClusterSpec.Power.ValueType
) -> Result:
    inventory = await context.inventory()
    cluster = inventory.cluster(parameters["DBClusterIdentifier"])
    if cluster.key != FIRST:  # whose agents stop by themselves
        require_runtime(inventory)
    context.check_status(cluster, required)
    if power == ClusterSpec.STOPPED:
        _check_no_member(cluster, "stopped")

    def change(spec: ClusterSpec) -> None:
        spec.power = power
        for each in spec.instances if power == ClusterSpec.RUNNING else ():
            set_fields(each, transition=Transition("starting", context.clock()))

    return {"DBCluster": await describe.cluster(context, await context.update(cluster, change))}


def _check_no_member(cluster: Cluster, done: str) -> None:
    if cluster.state.HasField("membership"):
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{cluster.name} is replicated, and cannot be {done}. Remove it from "
            "its global cluster, or promote the read replicas, first.",
        )


async def set_http_endpoint(context: RdsContext, parameters: Parameters, *, on: bool) -> Result:
    """Handle EnableHttpEndpoint or DisableHttpEndpoint: turn a cluster's Data API on or off."""
    cluster = await context.cluster(parameters["ResourceArn"])
    await context.update(cluster, lambda spec: set_options(spec, {"HttpEndpointEnabled": on}))
    return {"ResourceArn": parameters["ResourceArn"], "HttpEndpointEnabled": on}


# --- backtrack -----------------------------------------------------------------------------------


async def backtrack(context: RdsContext, parameters: Parameters) -> Result:
    """Handle BacktrackDBCluster: start rewinding a cluster to an earlier time."""
    use_earliest = "UseEarliestTimeOnPointInTimeUnavailable"
    options.accept(parameters, (), ("DBClusterIdentifier", "BacktrackTo", "Force", use_earliest))
    cluster = await context.cluster(parameters["DBClusterIdentifier"])
    history = await restore_windows.on_nodes(context, cluster)
    context.check_status(cluster, AVAILABLE)
    _check_no_member(cluster, "backtracked")
    window_s = cluster.options.get("BacktrackWindow", 0)
    if not window_s:
        raise AwsError(
            "InvalidDBClusterStateFault",
            "Backtrack is not enabled: the DB cluster has no BacktrackWindow, which Aurora has "
            f"only for MySQL. `boreal backtrack --cluster {cluster.spec.name}` works without it.",
        )
    if history is None:
        message = f"The storage nodes report no history of {cluster.name}."
        raise AwsError("InvalidDBClusterStateFault", message)
    to: datetime = parameters["BacktrackTo"]
    oldest = max(history.start, history.end - timedelta(seconds=window_s))
    if parameters.get(use_earliest):
        to = max(to, oldest)
    now = context.clock()
    if to < oldest or to.timestamp() > now:
        raise AwsError(
            "InvalidParameterValue",
            f"The cluster can be backtracked to times from {oldest.isoformat()} on, within the "
            f"last {window_s} seconds.",
        )
    request = Backtrack(
        name=str(uuid.uuid4()),
        cluster=cluster.key,
        to=to.timestamp(),
        left_at=now,
        asked_at=now,
        status=APPLYING,
        volume=cluster.state.volume_id,
    )
    context.records.put(request)
    context.start_operation(cluster.key, "backtracking", _backtrack(context, cluster, request, to))
    return _describe(cluster, request)


async def _backtrack(
    context: RdsContext, cluster: Cluster, request: Backtrack, to: datetime
) -> None:
    """Have the control plane backtrack the cluster, and record the outcome in the request.

    If the outcome is unknown the request stays `applying`, and the reconciler decides.
    """
    try:
        answer = await context.control.of(cluster.spec.name).backtrack(RecoveryTarget(at=to))
    except BorealError as error:
        _log.error("a backtrack failed", cluster=cluster.name, why=error.message)
        if isinstance(error, Refused):
            unchanged = "nothing to undo" in error.message  # it is in that state already
            context.records.put(replace(request, status="completed" if unchanged else "failed"))
        return
    cluster.state.volume_id = answer.volume_id
    await master_user.reconcile(context, cluster)
    context.records.put(replace(request, left_at=answer.left_unix_us / 1e6, status="completed"))


def _describe(cluster: Cluster, request: Backtrack) -> Result:
    return {
        "DBClusterIdentifier": cluster.name,
        "BacktrackIdentifier": request.name,
        "BacktrackTo": describe.at(request.to),
        "BacktrackedFrom": describe.at(request.left_at),
        "BacktrackRequestCreationTime": describe.at(request.asked_at),
        "Status": request.status,
    }


async def backtracks(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBClusterBacktracks: list a cluster's backtracks, newest first."""
    cluster = await context.cluster(parameters["DBClusterIdentifier"])
    found = [
        each
        for each in context.records.every(Backtrack)
        if each.cluster == cluster.key
        and parameters.get("BacktrackIdentifier", each.name) == each.name
        and matches(
            parameters,
            {"db-cluster-backtrack-id": each.name, "db-cluster-backtrack-status": each.status},
        )
    ]
    if "BacktrackIdentifier" in parameters and not found:
        raise AwsError("DBClusterBacktrackNotFoundFault", "There is no such backtrack.")
    latest = sorted(found, key=lambda each: each.asked_at, reverse=True)
    return {"DBClusterBacktracks": [_describe(cluster, each) for each in latest]}
