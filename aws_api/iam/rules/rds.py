"""The permissions that each call of RDS and its Data API needs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from aws_api import names
from aws_api.iam.rules import proxy, secrets
from aws_api.iam.rules.call import Call, Permission, Rule, anywhere
from aws_api.proxy.model import KINDS as PROXY_KINDS
from aws_api.rds import express
from aws_api.rds.inventory import Inventory
from aws_api.rds.maintenance import names_instance
from aws_api.rds.refusals import OF_ANY_REGION
from aws_api.rds.resources import Cluster, Snapshot
from aws_api.wire.errors import AwsError
from boreal.archive.iceberg_url import PREFIX, check_iceberg_url
from boreal.errors import BadUsage

_GLOBAL: Final = "global-cluster"
_FINAL: Final = "FinalDBSnapshotIdentifier"
KINDS: Final[Mapping[str, str]] = {
    "DBClusterIdentifier": "cluster",
    "NewDBClusterIdentifier": "cluster",
    "SourceDBClusterIdentifier": "cluster",
    "ResourceArn": "cluster",
    "DBInstanceIdentifier": "db",
    "NewDBInstanceIdentifier": "db",
    "TargetDBInstanceIdentifier": "db",
    "DBClusterSnapshotIdentifier": "cluster-snapshot",
    "SourceDBClusterSnapshotIdentifier": "cluster-snapshot",
    "TargetDBClusterSnapshotIdentifier": "cluster-snapshot",
    _FINAL: "cluster-snapshot",
    "SnapshotIdentifier": "cluster-snapshot",
    "DBSnapshotIdentifier": "snapshot",
    "DBClusterEndpointIdentifier": "cluster-endpoint",
    "DBClusterParameterGroupName": "cluster-pg",
    "SourceDBClusterParameterGroupIdentifier": "cluster-pg",
    "TargetDBClusterParameterGroupIdentifier": "cluster-pg",
    "DBParameterGroupName": "pg",
    "DBInstanceParameterGroupName": "pg",
    "SourceDBParameterGroupIdentifier": "pg",
    "TargetDBParameterGroupIdentifier": "pg",
    "DBSubnetGroupName": "subgrp",
    "SubscriptionName": "es",
    "BlueGreenDeploymentIdentifier": "deployment",
    "TargetDBClusterParameterGroupName": "cluster-pg",
    "TargetDBParameterGroupName": "pg",
    "IntegrationIdentifier": "integration",
    "ReplicationSourceIdentifier": "cluster",
    "GlobalClusterIdentifier": _GLOBAL,
    "NewGlobalClusterIdentifier": _GLOBAL,
}
"""The kind of RDS resource that each request parameter names, even if its value is the ARN of
another kind.
"""
_OTHER_KINDS: Final = {"SnapshotIdentifier": "snapshot", "ReplicationSourceIdentifier": "db"}
"""The exceptions to `KINDS`: parameters in which an ARN of the kind given here names an RDS
instance or its snapshot.
"""


def _arn(call: Call, kind: str, given: str, region: str = "") -> str:
    """The ARN to authorize for an identifier or ARN, normalized as the handlers do it.

    Handlers lower an identifier's case and take it from an ARN, some of them twice.
    """
    region = "" if kind == _GLOBAL else region or call.context.region
    return names.arn(region, kind, names.plain(names.plain(given)))


def _other_region(call: Call, parameter: str) -> str:
    """The linked region in which the handler looks up a parameter's ARN; empty for this region.

    Most handlers look only in this region, whichever region an ARN claims.
    """
    if parameter != OF_ANY_REGION.get(call.operation):
        return ""
    _watched(call)  # until then the links are not known
    return call.context.linked_region_of(call.parameters[parameter])


def _kind(call: Call, parameter: str) -> str:
    if names.kind_of(call.parameters[parameter]) == _OTHER_KINDS.get(parameter):
        return _OTHER_KINDS[parameter]
    is_final = (call.operation, parameter) == ("DeleteDBInstance", _FINAL)
    return "snapshot" if is_final else KINDS[parameter]


def _named(call: Call) -> Iterator[Permission]:
    """The permission for the call's action on every resource that a parameter names."""
    for name in KINDS:
        if name in call.parameters:
            given = call.parameters[name]
            yield call.on(_arn(call, _kind(call, name), given, _other_region(call, name)))
    if role := call.parameters.get("MonitoringRoleArn"):
        yield Permission("iam:PassRole", role)


def _add_role(call: Call) -> Iterator[Permission]:
    yield from _named(call)
    yield Permission("iam:PassRole", call.parameters["RoleArn"])


def _creating(parameter: str, call: Call) -> Iterator[Permission]:
    new = _arn(call, KINDS[parameter], call.parameters[parameter])
    yield from call.on_new(new, tagging="AddTagsToResource")
    yield from _named(call)


def _create_cluster(call: Call) -> Iterator[Permission]:
    """The permissions for CreateDBCluster, which with express configuration creates an instance."""
    yield from _creating("DBClusterIdentifier", call)
    if call.parameters.get(express.PARAMETER):
        writer = express.writer_of(names.plain(call.parameters["DBClusterIdentifier"]))
        yield call.on(_arn(call, "db", writer), operation="CreateDBInstance")


def _listing(parameter: str, call: Call) -> Iterator[Permission]:
    """The permissions for a Describe call whose identifier is `parameter`.

    A call without the identifier, or with filters, which can select further resources, needs the
    permission on all resources of that kind.
    """
    if not call.parameters.get(parameter) or call.parameters.get("Filters"):
        yield call.on(_arn(call, KINDS[parameter], "*"))
    yield from _named(call)


def _tagging(call: Call) -> Iterator[Permission]:
    match call.parameters["ResourceName"].split(":", 6):
        case [_, _, "rds", _, _, kind, name] if kind in {*KINDS.values(), *PROXY_KINDS, "branch"}:
            yield call.on(_arn(call, kind, name))
        case _:
            raise AwsError("InvalidParameterValue", "ResourceName is not an ARN of RDS.")


def _maintaining(call: Call) -> Iterator[Permission]:
    if given := call.parameters.get("ResourceIdentifier"):
        yield call.on(_arn(call, "db" if names_instance(given) else "cluster", given))
    else:
        yield from anywhere(call)


def _on_member(parameter: str, call: Call) -> Iterator[Permission]:
    """The permissions for a call that names a global cluster's member in `parameter`.

    A plain identifier may name the member in any region, so it needs the permission in all.
    """
    yield from _named(call)
    given = call.parameters[parameter]
    for region in [names.region_of(given)] if names.region_of(given) else _regions(call):
        yield call.on(names.arn(region, "cluster", names.plain(given)))


def _regions(call: Call) -> list[str]:
    return [call.context.region, *_watched(call).listing.linked_regions]


def _with_snapshot(parameter: str, operation: str, call: Call) -> Iterator[Permission]:
    """The permissions for a call that also takes a snapshot (`operation`) if it has `parameter`."""
    yield from _named(call)
    if call.parameters.get(parameter):
        for each in _named(call):
            yield call.on(each.resource, operation=operation)


def _on_branches(call: Call) -> Iterator[Permission]:
    """The permissions for a call on branches.

    A branch's ARN is not known before it exists, so policies name its DB cluster.
    """
    if not call.parameters.keys() & KINDS:
        yield call.on(_arn(call, "cluster", "*"))
    if call.parameters.get("Tags"):
        yield call.on(call.arn("branch", "*"), operation="AddTagsToResource")
    yield from _named(call)


def _create_deployment(call: Call) -> Iterator[Permission]:
    """The permissions for CreateBlueGreenDeployment, with `*` for the id that is not known yet."""
    yield from call.on_new(call.arn("deployment", "*"), tagging="AddTagsToResource")
    yield call.on(_arn(call, "cluster", call.parameters["Source"]))
    yield from _named(call)


def _on_deployment(operation: str, call: Call) -> Iterator[Permission]:
    """The permissions for a call on a blue/green deployment, including `operation` on the DB
    cluster that the call changes or deletes.
    """
    yield from _named(call)
    watched = _watched(call)
    blue = watched.deployment(names.plain(call.parameters["BlueGreenDeploymentIdentifier"]))
    changed = blue if operation == "ModifyDBCluster" else None
    if call.parameters.get("DeleteTarget"):
        green = watched.entries.get(blue.spec.blue_green.green.name)
        changed = green if isinstance(green, Cluster) else None
    if changed:
        yield call.on(_arn(call, "cluster", changed.name), operation=operation)


def _restore_to_time(call: Call) -> Iterator[Permission]:
    yield from _creating("DBClusterIdentifier", call)
    if "SourceDBClusterIdentifier" not in call.parameters:
        source = _watched(call).restorable(call.parameters.get("SourceDbClusterResourceId", ""))
        if source.archived:
            yield call.on(call.arn("cluster-auto-backup", source.resource_id))
        else:
            yield call.on(names.database_arn(call.context.region, source.name))


def _restore_snapshot(call: Call) -> Iterator[Permission]:
    yield from _creating("DBClusterIdentifier", call)
    yield from _restoring(
        call, _watched(call).restorable_snapshot(call.parameters["SnapshotIdentifier"])
    )


def _restore_db_snapshot(call: Call) -> Iterator[Permission]:
    yield from _creating("DBInstanceIdentifier", call)
    given = call.parameters.get("DBSnapshotIdentifier", "")
    yield from _restoring(call, _watched(call).db_snapshot(given, or_alias=True))


def _restoring(call: Call, snapshot: Snapshot) -> Iterator[Permission]:
    if snapshot.archived:  # a Deny of its identifier also covers its alias
        kind = "snapshot" if snapshot.is_standalone else "cluster-snapshot"
        arn = call.arn(kind, snapshot.name.removeprefix(names.STANDALONE))
        yield replace(call.on(arn), needs_allow=False)


def _watched(call: Call) -> Inventory:
    if call.context.watched is None:
        raise AwsError("ServiceUnavailable", "The control plane has not answered yet.", status=503)
    return call.context.view(call.context.watched.listing)  # with the archive as it is known now


def _delete_backup(call: Call) -> Iterator[Permission]:
    yield call.on(call.arn("cluster-auto-backup", call.parameters["DbClusterResourceId"]))


def _create_integration(call: Call) -> Iterator[Permission]:
    """The permissions for CreateIntegration: on the integration, its source and its target.

    An Iceberg target needs one of its own, because the warehouse writes it with its own rights, to
    any directory or bucket.
    """
    yield from call.on_new(call.arn("integration", "*"), tagging="AddTagsToResource")
    yield call.on(_arn(call, "cluster", call.parameters["SourceArn"]))
    target = call.parameters["TargetArn"]
    if target.startswith("arn:"):
        yield Permission("redshift:CreateInboundIntegration", target)
        return
    try:
        location = check_iceberg_url(target).removeprefix(PREFIX).partition("?")[0]
    except BadUsage as error:
        message = f"TargetArn is a namespace's ARN or an Iceberg URL, and {error.message}."
        raise AwsError("InvalidParameterValue", message) from error
    yield Permission("boreal:WriteIcebergTarget", f"arn:aws:boreal:::iceberg/{location}")


def _of_group(noun: str, parameters_call: str) -> dict[str, Rule]:
    return {
        f"Create{noun}": partial(_creating, f"{noun}Name"),
        f"Copy{noun}": partial(_creating, f"Target{noun}Identifier"),
        f"Describe{noun}s": partial(_listing, f"{noun}Name"),
        **dict.fromkeys((f"Modify{noun}", f"Reset{noun}", f"Delete{noun}"), _named),
        parameters_call: _named,
    }


RULES: Final[Mapping[str, Rule]] = {
    **dict.fromkeys(
        (
            *("ModifyDBCluster", "FailoverDBCluster", "StopDBCluster", "StartDBCluster"),
            *("BacktrackDBCluster", "DescribeDBClusterBacktracks"),
            *("EnableHttpEndpoint", "DisableHttpEndpoint"),
            *("ModifyDBInstance", "StartDBInstance", "RebootDBInstance"),
            *("DeleteDBSnapshot", "DescribeDBSnapshotAttributes"),
            *("DescribeDBLogFiles", "DownloadDBLogFilePortion"),
            *("DeleteDBClusterSnapshot", "DescribeDBClusterSnapshotAttributes"),
            *("ModifyDBSubnetGroup", "DeleteDBSubnetGroup"),
            *("ModifyDBClusterEndpoint", "DeleteDBClusterEndpoint"),
            *("ModifyEventSubscription", "DeleteEventSubscription"),
            *("AddSourceIdentifierToSubscription", "RemoveSourceIdentifierFromSubscription"),
            *("ModifyIntegration", "DeleteIntegration"),
            *("ModifyGlobalCluster", "DeleteGlobalCluster", "PromoteReadReplicaDBCluster"),
        ),
        _named,
    ),
    **proxy.RULES,
    "AddRoleToDBCluster": _add_role,
    "RemoveRoleFromDBCluster": _named,
    "CreateDBCluster": _create_cluster,
    "RestoreDBClusterFromSnapshot": _restore_snapshot,
    "RestoreDBClusterToPointInTime": _restore_to_time,
    "CreateDBInstance": partial(_creating, "DBInstanceIdentifier"),
    "CreateDBClusterSnapshot": partial(_creating, "DBClusterSnapshotIdentifier"),
    "CopyDBClusterSnapshot": partial(_creating, "TargetDBClusterSnapshotIdentifier"),
    "CreateDBSubnetGroup": partial(_creating, "DBSubnetGroupName"),
    "CreateDBClusterEndpoint": partial(_creating, "DBClusterEndpointIdentifier"),
    "CreateEventSubscription": partial(_creating, "SubscriptionName"),
    "CreateGlobalCluster": partial(_creating, "GlobalClusterIdentifier"),
    "CreateIntegration": _create_integration,
    "DescribeIntegrations": partial(_listing, "IntegrationIdentifier"),
    "DescribeGlobalClusters": partial(_listing, "GlobalClusterIdentifier"),
    "RemoveFromGlobalCluster": partial(_on_member, "DbClusterIdentifier"),
    "SwitchoverGlobalCluster": partial(_on_member, "TargetDbClusterIdentifier"),
    "FailoverGlobalCluster": partial(_on_member, "TargetDbClusterIdentifier"),
    "DescribeDBClusters": partial(_listing, "DBClusterIdentifier"),
    "DescribeDBClusterAutomatedBackups": partial(_listing, "DBClusterIdentifier"),
    "DescribeDBClusterEndpoints": partial(_listing, "DBClusterEndpointIdentifier"),
    "DescribeDBInstances": partial(_listing, "DBInstanceIdentifier"),
    "DescribeDBClusterSnapshots": partial(_listing, "DBClusterSnapshotIdentifier"),
    "DescribeDBSubnetGroups": partial(_listing, "DBSubnetGroupName"),
    "DescribeEventSubscriptions": partial(_listing, "SubscriptionName"),
    "DescribePendingMaintenanceActions": _maintaining,
    "ApplyPendingMaintenanceAction": _maintaining,
    "DeleteDBCluster": partial(_with_snapshot, _FINAL, "CreateDBClusterSnapshot"),
    "DeleteDBInstance": partial(_with_snapshot, _FINAL, "CreateDBSnapshot"),
    "StopDBInstance": partial(_with_snapshot, "DBSnapshotIdentifier", "CreateDBSnapshot"),
    "CreateDBSnapshot": partial(_creating, "DBSnapshotIdentifier"),
    "DescribeDBSnapshots": partial(_listing, "DBSnapshotIdentifier"),
    "RestoreDBInstanceFromDBSnapshot": _restore_db_snapshot,
    **dict.fromkeys(("CreateBranch", "DescribeBranches", "DeleteBranch"), _on_branches),
    "CreateBlueGreenDeployment": _create_deployment,
    "DescribeBlueGreenDeployments": partial(_listing, "BlueGreenDeploymentIdentifier"),
    "SwitchoverBlueGreenDeployment": partial(_on_deployment, "ModifyDBCluster"),
    "DeleteBlueGreenDeployment": partial(_on_deployment, "DeleteDBCluster"),
    "DeleteDBClusterAutomatedBackup": _delete_backup,
    **_of_group("DBClusterParameterGroup", "DescribeDBClusterParameters"),
    **_of_group("DBParameterGroup", "DescribeDBParameters"),
    **dict.fromkeys(
        ("AddTagsToResource", "RemoveTagsFromResource", "ListTagsForResource"), _tagging
    ),
    **dict.fromkeys(
        (
            *("DescribeDBEngineVersions", "DescribeOrderableDBInstanceOptions", "DescribeEvents"),
            *("DescribeEngineDefaultClusterParameters", "DescribeEngineDefaultParameters"),
            *("DescribeEventCategories", "DescribeCertificates"),
        ),
        anywhere,
    ),
}


def _statement(call: Call) -> Iterator[Permission]:
    yield call.on(_arn(call, "cluster", call.parameters["resourceArn"]))
    yield secrets.to_read(call.context, call.parameters["secretArn"])


DATA_API_RULES: Final[Mapping[str, Rule]] = dict.fromkeys(
    (
        *("ExecuteStatement", "BatchExecuteStatement"),
        *("BeginTransaction", "CommitTransaction", "RollbackTransaction"),
    ),
    _statement,
)
