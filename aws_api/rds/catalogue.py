"""What can be had, what happened, and what the instances log."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final

from aws_api import names
from aws_api.rds import describe
from aws_api.rds.context import RdsContext
from aws_api.rds.tagging import given_tags
from aws_api.records import Cluster, Group
from aws_api.wire.errors import AwsError
from boreal.observability import log_files
from boreal.rpc.generated import control_pb2

Parameters = Mapping[str, Any]

_NEWEST: Final = 14
_CLASSES: Final = ("db.serverless", "db.t4g.medium", "db.r6g.large", "db.r7g.large")
_LOG: Final = "error/postgresql.log"
_PORTION_BYTES: Final = 1 << 20
_CATEGORIES: Final = {
    "FAILOVER": "failover",
    "INSTANCE": "notification",
    "BACKTRACK": "backtrack",
    "VOLUME": "creation",
}


async def versions(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBEngineVersions."""
    asked = parameters.get("EngineVersion", "16")
    found = [f"16.{minor}" for minor in range(1, _NEWEST + 1)]
    if parameters.get("DefaultOnly"):
        found = found[-1:]
    shown = [
        {
            "Engine": describe.ENGINE,
            "EngineVersion": version,
            "MajorEngineVersion": "16",
            "DBParameterGroupFamily": describe.FAMILY,
            "DBEngineDescription": "Boreal: PostgreSQL on a log-structured volume",
            "DBEngineVersionDescription": f"PostgreSQL 16.{_NEWEST}, whichever 16 is asked for",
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


async def orderable(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeOrderableDBInstanceOptions."""
    return {
        "OrderableDBInstanceOptions": [
            {
                "Engine": describe.ENGINE,
                "EngineVersion": parameters.get("EngineVersion", f"16.{_NEWEST}"),
                "DBInstanceClass": each,
                "LicenseModel": "postgresql-license",
                "AvailabilityZones": [
                    {"Name": f"{context.region}{zone}"} for zone in describe.ZONES
                ],
                "MultiAZCapable": False,
                "ReadReplicaCapable": True,
                "Vpc": True,
                "SupportsStorageEncryption": context.fleet.makes_instances or context.encrypted(),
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


async def maintenance(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribePendingMaintenanceActions: there never are any."""
    return {"PendingMaintenanceActions": []}


async def global_clusters(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeGlobalClusters: there are none."""
    if "GlobalClusterIdentifier" in parameters:
        name = parameters["GlobalClusterIdentifier"]
        raise AwsError("GlobalClusterNotFoundFault", f"Global cluster {name} not found")
    return {"GlobalClusters": []}


# --- subnet groups: there is one network ---------------------------------------------------------


def _subnet_group(context: RdsContext, given: str) -> Group:
    name = names.plain(given)
    found = context.records.get(Group, f"subnet:{name}")
    if found is None:
        raise AwsError("DBSubnetGroupNotFoundFault", f"DB subnet group '{name}' does not exist.")
    return found


def _shown(context: RdsContext, group: Group) -> dict[str, Any]:
    name = group.name.partition(":")[2]
    return describe.subnet_group(context, name, group.description, tuple(group.subnets))


async def create_subnets(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """CreateDBSubnetGroup."""
    name = parameters["DBSubnetGroupName"].lower()
    if context.records.get(Group, f"subnet:{name}"):
        raise AwsError(
            "DBSubnetGroupAlreadyExistsFault", f"The DB subnet group '{name}' already exists."
        )
    made = Group(
        name=f"subnet:{name}",
        description=parameters["DBSubnetGroupDescription"],
        subnets=tuple(parameters["SubnetIds"]),
        tags=given_tags(parameters),
    )
    context.records.put(made)
    return {"DBSubnetGroup": _shown(context, made)}


async def modify_subnets(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """ModifyDBSubnetGroup."""
    found = _subnet_group(context, parameters["DBSubnetGroupName"])
    made = replace(
        found,
        subnets=tuple(parameters["SubnetIds"]),
        description=parameters.get("DBSubnetGroupDescription", found.description),
    )
    context.records.put(made)
    return {"DBSubnetGroup": _shown(context, made)}


async def every_subnets(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBSubnetGroups."""
    if "DBSubnetGroupName" in parameters:
        found = [_subnet_group(context, parameters["DBSubnetGroupName"])]
    else:
        found = [each for each in context.records.every(Group) if each.name.startswith("subnet:")]
    return {"DBSubnetGroups": [_shown(context, each) for each in found]}


async def delete_subnets(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DeleteDBSubnetGroup."""
    found = _subnet_group(context, parameters["DBSubnetGroupName"])
    name = found.name.partition(":")[2]
    if any(each.flags.get("DBSubnetGroupName") == name for each in context.records.every(Cluster)):
        raise AwsError("InvalidDBSubnetGroupStateFault", f"A DB cluster is in {name}.")
    context.records.drop(found)
    return {}


# --- events and logs -----------------------------------------------------------------------------


async def events(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeEvents: what the control plane tells of the clusters."""
    now = datetime.fromtimestamp(context.clock(), UTC)
    until = parameters.get("EndTime", now)
    since = parameters.get("StartTime", until - timedelta(minutes=parameters.get("Duration", 60)))
    named = parameters.get("SourceIdentifier")
    if parameters.get("SourceType", "db-cluster") != "db-cluster":
        return {"Events": []}
    clusters = [context.cluster(named)] if named else context.records.every(Cluster)
    found = []
    for each in clusters:
        told = await context.do(partial(context.fleet.events, each.home))
        found += [_event(context, each, event) for event in told]
    asked = set(parameters.get("EventCategories", ()))
    return {
        "Events": [
            event
            for event in sorted(found, key=lambda event: event["Date"])
            if since <= event["Date"] <= until
            and (not asked or asked.intersection(event["EventCategories"]))
        ]
    }


def _event(context: RdsContext, cluster: Cluster, event: control_pb2.Event) -> dict[str, Any]:
    kind = control_pb2.Event.Kind.Name(event.kind).partition("_")[0]
    return {
        "SourceIdentifier": cluster.name,
        "SourceType": "db-cluster",
        "SourceArn": context.arn("cluster", cluster.name),
        "Message": event.message,
        "Date": describe.at(event.unix_ms / 1000),
        "EventCategories": [_CATEGORIES.get(kind, "notification")],
    }


async def _log_of(context: RdsContext, given: str) -> Path:
    record = context.instance(given)
    home = context.cluster(record.cluster).home
    path: Path = await context.do(lambda: context.fleet.log_of(home, record.member))
    return path


async def logs(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBLogFiles: an instance has one."""
    path = await _log_of(context, parameters["DBInstanceIdentifier"])
    found = path.stat()
    return {
        "DescribeDBLogFiles": [
            {
                "LogFileName": _LOG,
                "LastWritten": round(found.st_mtime * 1000),
                "Size": len(await asyncio.to_thread(log_files.extent, path)),
            }
        ]
    }


async def log_portion(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DownloadDBLogFilePortion. A marker is an offset."""
    if parameters["LogFileName"] != _LOG:
        name = parameters["LogFileName"]
        raise AwsError("DBLogFileNotFoundFault", f"There is no log file {name}; there is {_LOG}.")
    path = await _log_of(context, parameters["DBInstanceIdentifier"])
    marker = parameters.get("Marker", "")
    lines = parameters.get("NumberOfLines")
    held = await asyncio.to_thread(log_files.extent, path)
    if marker and not marker.isdecimal():
        raise AwsError("InvalidParameterValue", f"{marker} is no marker of this file.")
    start = int(marker) if marker else (held.stop - _PORTION_BYTES if lines else 0)
    content, end = await asyncio.to_thread(log_files.read, path, start, _PORTION_BYTES)
    start = end - len(content)  # an offset that was rotated away reads from the oldest byte
    if lines:
        parts = content.splitlines(keepends=True)
        parts = parts[:lines] if marker else parts[-lines:]
        end = start + sum(map(len, parts)) if marker else end
        content = b"".join(parts)
    return {
        "LogFileData": content.decode(errors="replace"),
        "Marker": str(end),
        "AdditionalDataPending": end < held.stop,
    }
