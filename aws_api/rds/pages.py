"""Applies `MaxRecords` and `Marker` to the responses of RDS's describe calls. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from aws_api.paging import Key, as_given, by, page

SORT_KEYS: Final[Mapping[str, Callable[[Any], Key]]] = {
    "BlueGreenDeployments": by("BlueGreenDeploymentIdentifier"),
    "Branches": by("BranchArn"),
    "Certificates": as_given,
    "DBClusterAutomatedBackups": by("DbClusterResourceId"),
    "DBClusterBacktracks": by("BacktrackRequestCreationTime", "BacktrackIdentifier"),
    "DBClusterEndpoints": by("DBClusterIdentifier", "DBClusterEndpointIdentifier"),
    "DBClusterParameterGroups": by("DBClusterParameterGroupName"),
    "DBClusterSnapshots": by("DBClusterSnapshotIdentifier"),
    "DBClusters": by("DBClusterIdentifier"),
    "DBEngineVersions": as_given,
    "DBInstances": by("DBInstanceIdentifier"),
    "DBParameterGroups": by("DBParameterGroupName"),
    "DBProxies": by("DBProxyName"),
    "DBProxyEndpoints": by("DBProxyName", "DBProxyEndpointName"),
    "DBSnapshots": by("DBSnapshotIdentifier"),
    "DBSubnetGroups": by("DBSubnetGroupName"),
    "DescribeDBLogFiles": by("LogFileName"),
    "EventSubscriptionsList": by("CustSubscriptionId"),
    "Events": by("Date"),
    "GlobalClusters": by("GlobalClusterIdentifier"),
    "Integrations": by("IntegrationName", "IntegrationArn"),
    "OrderableDBInstanceOptions": as_given,
    "Parameters": by("ParameterName"),
    "PendingMaintenanceActions": by("ResourceIdentifier"),
    "TargetGroups": by("TargetGroupName"),
    "Targets": by("TrackedClusterId", "RdsResourceId"),
}
"""The sort key of each paginated list, by its name in the response."""
_NEWEST_FIRST: Final = frozenset({"DBClusterBacktracks"})
_PAGE_SIZE: Final = 100
_LONGER_PAGES: Final = {"DescribeDBLogFiles": 1000}
"""The page size of the lists for which AWS documents none."""


def one_page(answer: dict[str, Any], parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Cut the response's list to the page that the call asks for, or the first. Raises AwsError."""
    if "EngineDefaults" in answer:  # it has the list and the marker
        return {"EngineDefaults": one_page(answer["EngineDefaults"], parameters)}
    if not (lists := answer.keys() & SORT_KEYS.keys()):
        return answer
    (name,) = lists
    shown, marker = page(
        answer[name],
        SORT_KEYS[name],
        parameters.get("Marker"),
        parameters.get("MaxRecords", _LONGER_PAGES.get(name, _PAGE_SIZE)),
        "InvalidParameterValue",
        descending=name in _NEWEST_FIRST,
    )
    return {**answer, name: shown, **({"Marker": marker} if marker else {})}
