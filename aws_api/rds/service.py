"""The service `rds`: dispatch, and the mapping of Boreal's errors to AWS's."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from aws_api.rds import (
    backups,
    blue_green,
    branches,
    certificates,
    clusters,
    db_log_files,
    endpoints,
    instances,
    integrations,
    maintenance,
    offerings,
    operations,
    restores,
    roles,
    snapshots,
    subnet_groups,
    tagging,
    validation,
)
from aws_api.rds.context import Handler, RdsContext
from aws_api.rds.global_database import calls as global_calls
from aws_api.rds.global_database import role_changes
from aws_api.rds.pages import one_page
from aws_api.rds.parameter_group_calls import ParameterGroups
from aws_api.rds.parameter_groups import CLUSTER, INSTANCE
from aws_api.rds.refusals import OF_ANY_REGION, OUTSIDE, require_own_region
from aws_api.rds.standalone import calls as standalone
from aws_api.rds.standalone import snapshots as db_snapshots
from aws_api.refusals import table
from aws_api.refusals.rule import Request
from aws_api.wire.errors import AwsError
from aws_api.wire.signature import Caller
from boreal.errors import BorealError, NotNow, RecoveryNeeded, UnknownOutcome, Unreachable
from boreal.model.quotas import CLUSTERS, SNAPSHOTS

HANDLERS: Final[Mapping[str, Handler]] = {
    "CreateDBCluster": clusters.create,
    "DescribeDBClusters": clusters.describe_all,
    "ModifyDBCluster": clusters.modify,
    "DeleteDBCluster": clusters.delete,
    "FailoverDBCluster": operations.fail_over,
    "StopDBCluster": operations.stop,
    "StartDBCluster": operations.start,
    "BacktrackDBCluster": operations.backtrack,
    "DescribeDBClusterBacktracks": operations.backtracks,
    "AddRoleToDBCluster": roles.add,
    "RemoveRoleFromDBCluster": roles.remove,
    "EnableHttpEndpoint": partial(operations.set_http_endpoint, on=True),
    "DisableHttpEndpoint": partial(operations.set_http_endpoint, on=False),
    "CreateDBInstance": standalone.create,
    "DescribeDBInstances": instances.describe_all,
    "ModifyDBInstance": standalone.modify,
    "DeleteDBInstance": standalone.delete,
    "RebootDBInstance": instances.reboot,
    "StopDBInstance": standalone.stop,
    "StartDBInstance": standalone.start,
    "RestoreDBInstanceFromDBSnapshot": standalone.restore,
    "CreateDBSnapshot": db_snapshots.create,
    "DescribeDBSnapshots": db_snapshots.describe_all,
    "DescribeDBSnapshotAttributes": db_snapshots.attributes,
    "DeleteDBSnapshot": db_snapshots.delete,
    "CreateBranch": branches.create,
    "DescribeBranches": branches.describe_all,
    "DeleteBranch": branches.delete,
    "CreateBlueGreenDeployment": blue_green.create,
    "DescribeBlueGreenDeployments": blue_green.describe_all,
    "SwitchoverBlueGreenDeployment": blue_green.switch_over,
    "DeleteBlueGreenDeployment": blue_green.delete,
    "CreateDBClusterSnapshot": snapshots.create,
    "DescribeDBClusterSnapshots": snapshots.describe_all,
    "DeleteDBClusterSnapshot": snapshots.delete,
    "CopyDBClusterSnapshot": snapshots.copy,
    "DescribeDBClusterSnapshotAttributes": snapshots.attributes,
    "DescribeDBClusterAutomatedBackups": backups.describe_all,
    "DeleteDBClusterAutomatedBackup": backups.delete,
    "RestoreDBClusterFromSnapshot": restores.from_snapshot,
    "RestoreDBClusterToPointInTime": restores.to_time,
    **ParameterGroups(CLUSTER).calls,
    **ParameterGroups(INSTANCE).calls,
    "CreateDBSubnetGroup": subnet_groups.create,
    "ModifyDBSubnetGroup": subnet_groups.modify,
    "DescribeDBSubnetGroups": subnet_groups.describe_all,
    "DeleteDBSubnetGroup": subnet_groups.delete,
    "AddTagsToResource": tagging.add,
    "RemoveTagsFromResource": tagging.remove,
    "ListTagsForResource": tagging.list_tags,
    "DescribeDBEngineVersions": offerings.versions,
    "DescribeOrderableDBInstanceOptions": offerings.orderable,
    "DescribeCertificates": certificates.describe_all,
    "DescribePendingMaintenanceActions": maintenance.describe_all,
    "ApplyPendingMaintenanceAction": maintenance.apply,
    "CreateGlobalCluster": global_calls.create,
    "DescribeGlobalClusters": global_calls.describe_all,
    "ModifyGlobalCluster": global_calls.modify,
    "DeleteGlobalCluster": global_calls.delete,
    "RemoveFromGlobalCluster": global_calls.remove_member,
    "SwitchoverGlobalCluster": role_changes.switch_over,
    "FailoverGlobalCluster": role_changes.fail_over,
    "PromoteReadReplicaDBCluster": global_calls.promote_replica,
    "DescribeDBClusterEndpoints": endpoints.describe_all,
    "CreateDBClusterEndpoint": endpoints.create,
    "ModifyDBClusterEndpoint": endpoints.modify,
    "DeleteDBClusterEndpoint": endpoints.delete,
    "CreateIntegration": integrations.create,
    "DescribeIntegrations": integrations.describe_all,
    "ModifyIntegration": integrations.modify,
    "DeleteIntegration": integrations.delete,
    "DescribeDBLogFiles": db_log_files.describe_all,
    "DownloadDBLogFilePortion": db_log_files.download,
}
"""The handlers of RDS's operations, by name. `events.calls` and `proxy.calls` add theirs, and any
other operation is refused.
"""

_REMEDIES: Final = {
    "CreateDBInstanceReadReplica": "CreateDBCluster with ReplicationSourceIdentifier makes an "
    "Aurora read replica.",
    "RestoreDBClusterFromS3": OUTSIDE,
    "RestoreDBInstanceFromS3": OUTSIDE,
}
_OVER_QUOTA: Final = {CLUSTERS: "DBClusterQuotaExceededFault", SNAPSHOTS: "SnapshotQuotaExceeded"}
_OF_DATABASES: Final = {"DBClusterIdentifier", "DBInstanceIdentifier", "EngineVersion", "Source"}
"""The parameters by which a call shows that its rules need the inventory."""


async def _check_rules(context: RdsContext, operation: str, parameters: Mapping[str, Any]) -> None:
    is_change = not operation.startswith("Describe") and table.rules_of("rds", operation)
    inventory = await context.inventory() if is_change and _OF_DATABASES & {*parameters} else None
    request = Request(
        service="rds", operation=operation, parameters=parameters, inventory=inventory
    )
    table.check(request, like_aurora=context.like_aurora(inventory))


async def handle(
    context: RdsContext,
    operation: str,
    parameters: dict[str, Any],
    caller: Caller | None,
    *,
    handlers: Mapping[str, Handler] = HANDLERS,
) -> Mapping[str, Any]:
    """Handle a call. Raises AwsError."""
    handler = handlers.get(operation)
    if handler is None:
        raise AwsError(
            "InvalidAction", f"Boreal has no {operation}. {_REMEDIES.get(operation, '')}".strip()
        )
    validation.check_identifiers(operation, parameters)
    validation.check_sizes(operation, parameters)
    validation.check_counts(parameters)
    # A fleet without links serves every region's name.
    validation.check_zones((context.region, caller.region if caller else ""), parameters)
    for name, value in parameters.items():
        is_arn = isinstance(value, str) and value.startswith("arn:aws:rds:")
        if is_arn and name != OF_ANY_REGION.get(operation):
            require_own_region(context, value, "InvalidParameterValue")
    try:
        await _check_rules(context, operation, parameters)
        return one_page(await handler(context, parameters), parameters)
    except (Unreachable, UnknownOutcome, RecoveryNeeded) as error:
        message = f"The control plane does not answer: {error.message}"
        raise AwsError("ServiceUnavailable", message, status=503) from error
    except NotNow as error:
        raise AwsError("InvalidDBClusterStateFault", error.message) from error
    except BorealError as error:
        codes = (code for kind, code in _OVER_QUOTA.items() if kind in error.details)
        raise AwsError(next(codes, "InvalidParameterValue"), error.message) from error
