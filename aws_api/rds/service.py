"""The calls of the RDS API by name, and what goes on by itself."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final, NoReturn

from aws_api.rds import (
    actions,
    adoption,
    backups,
    bounds,
    catalogue,
    clusters,
    endpoints,
    instances,
    snapshots,
    tagging,
)
from aws_api.rds.context import AVAILABLE, FAILED, RdsContext
from aws_api.rds.parameter_groups import CLUSTER, INSTANCE, Call, ParameterGroups
from aws_api.records import Backtrack, Cluster, Instance, Snapshot
from aws_api.wire.errors import AwsError
from boreal.names import FIRST

CALLS: Final[Mapping[str, Call]] = {
    "CreateDBCluster": clusters.create,
    "DescribeDBClusters": clusters.every,
    "ModifyDBCluster": clusters.modify,
    "DeleteDBCluster": clusters.delete,
    "FailoverDBCluster": actions.fail_over,
    "StopDBCluster": actions.stop,
    "StartDBCluster": actions.start,
    "BacktrackDBCluster": actions.backtrack,
    "DescribeDBClusterBacktracks": actions.backtracks,
    "EnableHttpEndpoint": actions.enable_http,
    "DisableHttpEndpoint": actions.disable_http,
    "CreateDBInstance": instances.create,
    "DescribeDBInstances": instances.every,
    "ModifyDBInstance": instances.modify,
    "DeleteDBInstance": instances.delete,
    "RebootDBInstance": instances.reboot,
    "CreateDBClusterSnapshot": snapshots.create,
    "DescribeDBClusterSnapshots": snapshots.every,
    "DeleteDBClusterSnapshot": snapshots.delete,
    "CopyDBClusterSnapshot": snapshots.copy,
    "DescribeDBClusterSnapshotAttributes": snapshots.attributes,
    "DescribeDBClusterAutomatedBackups": backups.every,
    "DeleteDBClusterAutomatedBackup": backups.delete,
    "RestoreDBClusterFromSnapshot": snapshots.restore,
    "RestoreDBClusterToPointInTime": snapshots.restore_to_time,
    **ParameterGroups(CLUSTER).calls,
    **ParameterGroups(INSTANCE).calls,
    "CreateDBSubnetGroup": catalogue.create_subnets,
    "ModifyDBSubnetGroup": catalogue.modify_subnets,
    "DescribeDBSubnetGroups": catalogue.every_subnets,
    "DeleteDBSubnetGroup": catalogue.delete_subnets,
    "AddTagsToResource": tagging.add,
    "RemoveTagsFromResource": tagging.remove,
    "ListTagsForResource": tagging.listed,
    "DescribeDBEngineVersions": catalogue.versions,
    "DescribeOrderableDBInstanceOptions": catalogue.orderable,
    "DescribePendingMaintenanceActions": catalogue.maintenance,
    "DescribeGlobalClusters": catalogue.global_clusters,
    "DescribeDBClusterEndpoints": endpoints.every,
    "CreateDBClusterEndpoint": endpoints.create,
    "ModifyDBClusterEndpoint": endpoints.modify,
    "DeleteDBClusterEndpoint": endpoints.delete,
    "DescribeEvents": catalogue.events,
    "DescribeDBLogFiles": catalogue.logs,
    "DownloadDBLogFilePortion": catalogue.log_portion,
}
"""Each is refused that is not here."""

_MARKER_DIGITS: Final = 9
_LOOK_S: Final = 600.0


class Rds:
    """The service `rds`."""

    def __init__(self, context: RdsContext) -> None:
        self._context = context

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Answer a call, or raise AwsError."""
        call = CALLS.get(operation)
        if call is None:
            raise AwsError("InvalidAction", f"Boreal has no {operation}.")
        if refusal := self._context.fleet.refusals.get(operation):
            raise AwsError(refusal.code, refusal.message)
        bounds.check_counts(operation, parameters, strict=self._context.strict())
        return _page(await call(self._context, parameters), parameters)

    def resume(self) -> None:
        """Go on with what was under way when this service ended; know the first cluster."""
        context = self._context
        if context.records.get(Cluster, FIRST) is None:
            adoption.adopt(context)
        for each in context.records.every(Cluster):
            if each.status == "creating":
                clusters.begin(context, each)
            elif each.status in {"stopping", "starting"}:
                actions.resume(context, each)
            elif each.status not in {AVAILABLE, FAILED, "stopped", "deleting"}:
                context.note(each, AVAILABLE)
        for backtrack in context.records.every(Backtrack):
            if backtrack.status == "applying":
                actions.resume_backtrack(context, backtrack)
        self._resume_instances()
        self._resume_snapshots()

    def _resume_instances(self) -> None:
        context = self._context
        for instance in context.records.every(Instance):
            if instance.status == "creating":
                instances.begin(context, instance)
            elif instance.status == "deleting":
                instances.begin_end(context, instance)
            elif instance.status == "modifying":
                instances.begin_resize(context, instance)
            elif instance.status != FAILED:
                context.note(instance, AVAILABLE)

    def _resume_snapshots(self) -> None:
        """And go on deleting clusters, some of which are to leave one."""
        context = self._context
        ending = {
            each.resource_id: each
            for each in context.records.every(Cluster)
            if each.status == "deleting"
        }
        last: dict[str, list[Snapshot]] = {key: [] for key in ending}
        for made in context.records.every(Snapshot):
            if made.status == "deleting":
                snapshots.begin_end(context, made)
            elif made.status == "creating" and made.cluster_resource_id in ending:
                last[made.cluster_resource_id].append(made)
            elif made.status == "creating":
                snapshots.resume(context, made)
        for key, each in ending.items():
            clusters.begin_end(context, each, last[key], resumed=True)

    async def keep_backups(self) -> NoReturn:
        """Take a snapshot of each cluster a day, and delete those past its retention period."""
        while True:
            await backups.maintain(self._context)
            await asyncio.sleep(_LOOK_S)


def _page(answer: dict[str, Any], parameters: Mapping[str, Any]) -> dict[str, Any]:
    """MaxRecords and Marker, of whatever list the answer has. A marker is a number of entries."""
    lists = [key for key, value in answer.items() if isinstance(value, list)]
    if not {"MaxRecords", "Marker"} & parameters.keys() or len(lists) != 1:
        return answer
    marker = parameters.get("Marker", "0")
    if not marker.isdecimal() or len(marker) > _MARKER_DIGITS:
        raise AwsError("InvalidParameterValue", f"Invalid marker: {marker}")
    start, most = int(marker), parameters.get("MaxRecords", 100)
    (key,) = lists
    page = {**answer, key: answer[key][start : start + most]}
    return page if start + most >= len(answer[key]) else {**page, "Marker": str(start + most)}
