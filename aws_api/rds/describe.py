"""Records as AWS's answers show them. Pure, but for what the cluster itself is asked."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from aws_api.fleet import Seen
from aws_api.names import ACCOUNT, plain
from aws_api.rds.context import AVAILABLE, FAILED, RdsContext
from aws_api.records import Cluster, Instance, Snapshot

ENGINE: Final = "aurora-postgresql"
FAMILY: Final = "aurora-postgresql16"
ZONES: Final = ("a", "b", "c")
_PASSING = {"VpcSecurityGroupIds", "DBSubnetGroupName", "DBClusterParameterGroupName"}
"""Flags that answers show in another form."""


def at(unix_s: float) -> datetime:
    """As botocore has times."""
    return datetime.fromtimestamp(round(unix_s, 3), UTC)


def tags(given: Mapping[str, str]) -> list[dict[str, str]]:
    """AWS's way to say a mapping."""
    return [{"Key": key, "Value": value} for key, value in given.items()]


def cluster(context: RdsContext, record: Cluster, seen: Seen) -> dict[str, Any]:
    """A DBCluster."""
    flags = record.flags
    writer, reader = context.fleet.addresses(record.home)
    oldest = seen.oldest_at or at(record.created_at)
    instances = [each for each in context.instances_of(record.name) if each.member]
    groups = flags.get("VpcSecurityGroupIds", ())
    status = record.status
    if not seen.port and status in {AVAILABLE, "stopped"}:
        status = FAILED  # somebody dropped it by other means
    elif status == AVAILABLE and instances and not seen.writer:
        status = "failing-over"
    elif status == "stopped" and seen.writer:
        status = AVAILABLE
    shown = {
        "DBClusterIdentifier": record.name,
        "DBClusterArn": context.arn("cluster", record.name),
        "DbClusterResourceId": record.resource_id,
        "ClusterCreateTime": at(record.created_at),
        "Status": status,
        "Engine": ENGINE,
        "EngineMode": "provisioned",
        "Endpoint": writer,
        "ReaderEndpoint": reader,
        "CustomEndpoints": [each.address for each in context.endpoints_of(record.name)],
        "Port": seen.port or None,
        "MasterUsername": record.master_username,
        "MultiAZ": len(instances) > 1,
        "AllocatedStorage": 1,
        "AvailabilityZones": [f"{context.region}{zone}" for zone in ZONES],
        "DBClusterParameterGroup": plain(
            flags.get("DBClusterParameterGroupName", f"default.{FAMILY}")
        ),
        "DBSubnetGroup": flags.get("DBSubnetGroupName", "default"),
        "VpcSecurityGroups": [{"VpcSecurityGroupId": each, "Status": "active"} for each in groups],
        "DBClusterMembers": [_member(each, seen) for each in instances],
        "AssociatedRoles": [],
        "HostedZoneId": "Z0LOCALHOST",
        "EarliestRestorableTime": oldest,
        "LatestRestorableTime": at(context.clock()),
        "ActivityStreamStatus": "stopped",
        "AutoMinorVersionUpgrade": True,
        "HttpEndpointEnabled": context.has_data_api(record),
        "CrossAccountClone": False,
        "DomainMemberships": [],
        "NetworkType": "IPV4",
        "DatabaseInsightsMode": "standard",
        "EngineLifecycleSupport": "open-source-rds-extended-support",
        "PerformanceInsightsEnabled": False,
        "TagList": tags(record.tags),
        **{key: value for key, value in flags.items() if key not in _PASSING},
    }
    if record.database:
        shown["DatabaseName"] = record.database
    if flags.get("BacktrackWindow"):
        window = timedelta(seconds=flags["BacktrackWindow"])
        shown["EarliestBacktrackTime"] = max(oldest, at(context.clock()) - window)
    if record.secret:
        shown["MasterUserSecret"] = {"SecretArn": record.secret, "SecretStatus": "active"}
    return shown


def _member(instance: Instance, seen: Seen) -> dict[str, Any]:
    return {
        "DBInstanceIdentifier": instance.name,
        "IsClusterWriter": instance.member == seen.writer,
        "DBClusterParameterGroupStatus": _apply_status(instance, seen),
        "PromotionTier": instance.flags.get("PromotionTier", 1),
    }


def _apply_status(instance: Instance, seen: Seen) -> str:
    return "pending-reboot" if instance.member in seen.pending_restart else "in-sync"


def instance(context: RdsContext, record: Instance, owner: Cluster, seen: Seen) -> dict[str, Any]:
    """A DBInstance."""
    shown = {
        "DBInstanceIdentifier": record.name,
        "DBInstanceArn": context.arn("db", record.name),
        "DbiResourceId": record.resource_id,
        "DBClusterIdentifier": owner.name,
        "DBInstanceStatus": record.status,
        "InstanceCreateTime": at(record.created_at),
        "Engine": ENGINE,
        "EngineVersion": owner.flags["EngineVersion"],
        "MasterUsername": owner.master_username,
        "AllocatedStorage": 1,
        "StorageType": "aurora",
        "StorageEncrypted": owner.flags["StorageEncrypted"],
        "MultiAZ": False,
        "PubliclyAccessible": False,
        "AutoMinorVersionUpgrade": True,
        "LicenseModel": "postgresql-license",
        "BackupRetentionPeriod": owner.flags["BackupRetentionPeriod"],
        "PreferredBackupWindow": owner.flags["PreferredBackupWindow"],
        "DeletionProtection": False,
        "IAMDatabaseAuthenticationEnabled": owner.flags["IAMDatabaseAuthenticationEnabled"],
        "PerformanceInsightsEnabled": False,
        "MonitoringInterval": 0,
        "NetworkType": "IPV4",
        "DbInstancePort": 0,
        "DBSecurityGroups": [],
        "VpcSecurityGroups": [
            {"VpcSecurityGroupId": each, "Status": "active"}
            for each in owner.flags.get("VpcSecurityGroupIds", ())
        ],
        "DBParameterGroups": [
            {
                "DBParameterGroupName": plain(
                    record.flags.get("DBParameterGroupName", f"default.{FAMILY}")
                ),
                "ParameterApplyStatus": _apply_status(record, seen),
            }
        ],
        "DBSubnetGroup": subnet_group(context, owner.flags.get("DBSubnetGroupName", "default")),
        "CopyTagsToSnapshot": False,
        "TagList": tags(record.tags),
        **{key: value for key, value in record.flags.items() if key != "DBParameterGroupName"},
    }
    if address := record.member and context.fleet.address_of(owner.home, record.member):
        shown["Endpoint"] = {"Address": address, "Port": seen.port, "HostedZoneId": "Z0LOCALHOST"}
    return shown


def subnet_group(
    context: RdsContext,
    name: str,
    description: str = "the one network there is",
    subnets: tuple[str, ...] = (),
) -> dict[str, Any]:
    """A DBSubnetGroup. There is one network, so there is one of any name."""
    return {
        "DBSubnetGroupName": name,
        "DBSubnetGroupDescription": description,
        "VpcId": "vpc-loopback",
        "SubnetGroupStatus": "Complete",
        "DBSubnetGroupArn": context.arn("subgrp", name),
        "SupportedNetworkTypes": ["IPV4"],
        "Subnets": [
            {
                "SubnetIdentifier": subnet,
                "SubnetAvailabilityZone": {"Name": f"{context.region}{ZONES[n % len(ZONES)]}"},
                "SubnetStatus": "Active",
            }
            for n, subnet in enumerate(subnets)
        ],
    }


def snapshot(context: RdsContext, record: Snapshot) -> dict[str, Any]:
    """A DBClusterSnapshot."""
    flags = record.flags
    return {
        "DBClusterSnapshotIdentifier": record.name,
        "DBClusterSnapshotArn": context.arn("cluster-snapshot", record.name),
        "DBClusterIdentifier": record.cluster,
        "DbClusterResourceId": record.cluster_resource_id,
        "ClusterCreateTime": at(record.cluster_created_at),
        "SnapshotCreateTime": at(record.created_at),
        "SnapshotType": "automated" if record.automated else "manual",
        "Status": record.status,
        "PercentProgress": 100 if record.status == AVAILABLE else 0,
        "Engine": ENGINE,
        "EngineMode": "provisioned",
        "EngineVersion": flags["EngineVersion"],
        "LicenseModel": "postgresql-license",
        "MasterUsername": record.master_username,
        "AllocatedStorage": 1,
        "Port": 0,
        "VpcId": "vpc-loopback",
        "StorageEncrypted": flags["StorageEncrypted"],
        "StorageType": "aurora",
        "IAMDatabaseAuthenticationEnabled": flags["IAMDatabaseAuthenticationEnabled"],
        "AvailabilityZones": [f"{context.region}{zone}" for zone in ZONES],
        "TagList": tags(record.tags),
    }


__all__ = ["ACCOUNT", "ENGINE", "FAMILY", "at", "cluster", "instance", "snapshot", "subnet_group"]
