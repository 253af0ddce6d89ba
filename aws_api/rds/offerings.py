"""Handlers with fixed answers: engine versions, instance classes, and features Boreal lacks."""

from __future__ import annotations

from typing import Final

from aws_api.rds import describe
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.wire.errors import AwsError

_LAST_MINOR: Final = 14
_CLASSES: Final = ("db.serverless", "db.t4g.medium", "db.r6g.large", "db.r7g.large")


async def versions(context: RdsContext, parameters: Parameters) -> Result:
    """DescribeDBEngineVersions."""
    asked = parameters.get("EngineVersion", "16")
    found = [f"16.{minor}" for minor in range(1, _LAST_MINOR + 1)]
    if parameters.get("DefaultOnly"):
        found = found[-1:]
    shown = [
        {
            "Engine": describe.ENGINE,
            "EngineVersion": version,
            "MajorEngineVersion": "16",
            "DBParameterGroupFamily": describe.FAMILY,
            "DBEngineDescription": "Boreal: PostgreSQL on a log-structured volume",
            "DBEngineVersionDescription": f"PostgreSQL 16.{_LAST_MINOR}, whichever 16 is asked for",
            "ValidUpgradeTarget": [],
            "SupportedEngineModes": ["provisioned"],
            "SupportsReadReplica": True,
            "SupportsGlobalDatabases": False,
            "SupportsParallelQuery": False,
            "SupportsLogExportsToCloudwatchLogs": False,
            "Status": "available",
        }
        for version in found
        if version == asked or version.startswith(f"{asked}.")
    ]
    right = parameters.get("Engine", describe.ENGINE) == describe.ENGINE
    family = parameters.get("DBParameterGroupFamily", describe.FAMILY) == describe.FAMILY
    return {"DBEngineVersions": shown if right and family else []}


async def orderable(context: RdsContext, parameters: Parameters) -> Result:
    """DescribeOrderableDBInstanceOptions."""
    encrypts = (await context.inventory()).has_runtime
    return {
        "OrderableDBInstanceOptions": [
            {
                "Engine": describe.ENGINE,
                "EngineVersion": parameters.get("EngineVersion", f"16.{_LAST_MINOR}"),
                "DBInstanceClass": each,
                "LicenseModel": "postgresql-license",
                "AvailabilityZones": [{"Name": zone} for zone in describe.zones(context)],
                "MultiAZCapable": False,
                "ReadReplicaCapable": True,
                "Vpc": True,
                "SupportsStorageEncryption": encrypts,
                "StorageType": "aurora",
                "SupportsIAMDatabaseAuthentication": True,
                "SupportsPerformanceInsights": False,
                "SupportsClusters": True,
                "SupportedNetworkTypes": ["IPV4"],
                "SupportedEngineModes": ["provisioned"],
            }
            for each in _CLASSES
            if parameters["Engine"] == describe.ENGINE
            and parameters.get("DBInstanceClass", each) == each
        ]
    }


async def maintenance(context: RdsContext, parameters: Parameters) -> Result:
    """DescribePendingMaintenanceActions: there never are any."""
    return {"PendingMaintenanceActions": []}


async def global_clusters(context: RdsContext, parameters: Parameters) -> Result:
    """DescribeGlobalClusters: there are none."""
    if "GlobalClusterIdentifier" in parameters:
        name = parameters["GlobalClusterIdentifier"]
        raise AwsError("GlobalClusterNotFoundFault", f"Global cluster {name} not found")
    return {"GlobalClusters": []}
