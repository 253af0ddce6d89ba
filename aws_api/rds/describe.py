"""Resources as the responses of the RDS API show them."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from aws_api import names, tags
from aws_api.engines.interface import Family
from aws_api.rds import auto_upgrade, master_user, monitoring, restore_windows, storage_types
from aws_api.rds.attributes import fields_of
from aws_api.rds.context import RdsContext
from aws_api.rds.global_database.lookup import member_fields
from aws_api.rds.options import AUTO_UPGRADE, CLUSTER_GROUP, IN_VPC, STANDALONE, WINDOW
from aws_api.rds.resources import AVAILABLE, DELETING, Cluster, Database, Instance, Snapshot
from aws_api.rds.validation import CERTIFICATES
from boreal.engines import locales
from boreal.errors import BorealError
from boreal.model.identifiers import requested_zones, zone_of
from boreal.names import ZONE_NAMES
from boreal.rpc.generated.catalog_pb2 import Upgrade

VPC: Final = "vpc-loopback"
_RESHAPED: Final = {
    *("VpcSecurityGroupIds", "DBSubnetGroupName", "DBParameterGroupName"),
    *(CLUSTER_GROUP, STANDALONE),
}
"""The stored options that responses do not copy, but show in another form."""
_OF_STANDALONE: Final = (
    *("DeletionProtection", "CopyTagsToSnapshot", "KmsKeyId", "EngineLifecycleSupport"),
)
"""The further options that an RDS instance shows from the internal cluster behind it."""
_OF_LIVE: Final = ("DBInstanceClass", "MaxAllocatedStorage")
"""Options of an RDS instance that its snapshots do not show."""


def at(unix_s: float) -> datetime:
    """Convert Unix time to botocore's timestamp."""
    return datetime.fromtimestamp(round(unix_s, 3), UTC)


def zones(context: RdsContext) -> list[str]:
    """The region's availability zones."""
    return [f"{context.region}{zone}" for zone in ZONE_NAMES]


async def pending_restart(context: RdsContext, record: Cluster) -> Collection[str]:
    """The instances that need a restart for changed settings."""
    try:
        call = context.control.of(record.spec.name).pending_restart()
        return await context.last_answers.ask(("pending restart", record.key), call)
    except BorealError:  # it is described without its control plane, too
        return ()


async def cluster(context: RdsContext, record: Cluster) -> dict[str, Any]:
    """Describe a cluster as the API's DBCluster structure."""
    options, placement = record.options, record.state.placement
    pending = await pending_restart(context, record)
    status = _with_outage(context.status(record), record)
    established = any(not each.transition and each.status != DELETING for each in record.instances)
    keeps_roles = record.writer or record.is_secondary or record.state.restarts_in_place
    if status == AVAILABLE and established and not keeps_roles:
        importing = record.spec.origin.physical_import and not record.state.writer
        status = "migrating" if importing else "failing-over"
    shown = {
        "DBClusterIdentifier": record.name,
        "DBClusterArn": context.arn("cluster", record.name),
        "DbClusterResourceId": record.resource_id,
        "ClusterCreateTime": at(record.created_at),
        "Status": status,
        "Engine": record.engine.name,
        "EngineMode": "provisioned",
        "Endpoint": placement.writer_host or None,
        "ReaderEndpoint": placement.reader_host or None,
        "CustomEndpoints": [each.spec.host for each in record.endpoints],
        "Port": placement.port or None,
        "MasterUsername": record.master_username,
        "MultiAZ": len({zone_of(each.spec, placement) for each in record.instances} - {""}) > 1,
        "AllocatedStorage": 1,
        "AvailabilityZones": zones(context),
        "DBClusterParameterGroup": _group(record.family, options.get(CLUSTER_GROUP)),
        "DBSubnetGroup": options.get("DBSubnetGroupName", "default"),
        "VpcSecurityGroups": security_groups(record),
        "DBClusterMembers": [_member(each, pending) for each in record.instances],
        "AssociatedRoles": [
            {"RoleArn": arn, "FeatureName": feature, "Status": "ACTIVE"}
            for arn, feature in context.roles_of(record)
        ],
        "HostedZoneId": "Z0LOCALHOST",
        **await _restorable_times(context, record),
        "ActivityStreamStatus": "stopped",
        "StatusInfos": _running_version(record, record.state.engine_version)
        + _locale_warning(record)
        + _outage_warnings(record),
        "HttpEndpointEnabled": context.has_data_api(record),
        "CrossAccountClone": False,
        "LocalWriteForwardingStatus": "disabled",
        "DomainMemberships": [],
        "NetworkType": "IPV4",
        "EngineLifecycleSupport": "open-source-rds-extended-support",
        "PerformanceInsightsEnabled": False,
        "TagList": tags.listed(record.spec.tags),
        **_plain_options(options),
        AUTO_UPGRADE: auto_upgrade.is_chosen(record.spec),
        **storage_types.shown(options),
        "ReadReplicaIdentifiers": [],
        **await member_fields(context, record),
    }
    if not options.get(IN_VPC, True):
        shown |= {"DBSubnetGroup": None, "VpcSecurityGroups": []}
    if record.database:
        shown["DatabaseName"] = record.database
    awaited = fields_of(record.spec).upgraded_options.get("EngineVersion", options["EngineVersion"])
    if awaited != options["EngineVersion"] and record.spec.upgrade.stage == Upgrade.SCHEDULED:
        shown["PendingModifiedValues"] = {"EngineVersion": awaited}
    if record.is_restoring:
        shown["PercentProgress"] = str(_percent_copied(record))
    if secret := master_user.describe_secret(context, record):
        shown["MasterUserSecret"] = secret
    return shown


def _running_version(record: Cluster, version: str) -> list[dict[str, Any]]:
    """The `StatusInfos` entry that shows the server version that a cluster really runs.

    EngineVersion shows what was asked for. SDKs drop unknown fields, so one of AWS's is used.
    """
    shown = {"StatusType": "engine version", "Normal": True, "Status": version}
    return [{**shown, "Message": f"{record.engine.product} {version} runs"}] if version else []


def _locale_warning(record: Cluster) -> list[dict[str, Any]]:
    """The `StatusInfos` warning for a cluster that this API created without Aurora's locale."""
    shown = {"StatusType": "locale", "Normal": False, "Status": locales.DEFAULT}
    fell_back = record.spec.locale == locales.DEFAULT and fields_of(record.spec).master_username
    return [{**shown, "Message": locales.FALLBACK}] if fell_back else []


def _with_outage(status: str, record: Cluster) -> str:
    """The status to show of a cluster or its instance, which is not available without a quorum
    or while its writer does not answer.

    AWS has no status for that. "modifying" is the one at which its waiters and all of Terraform's
    go on waiting.
    """
    outage = record.state.quorum_problem or record.state.writer_problem
    return "modifying" if status == AVAILABLE and outage else status


def _outage_warnings(record: Cluster) -> list[dict[str, Any]]:
    """The `StatusInfos` warnings for a cluster that has lost its write quorum or its writer."""
    problems = {"write quorum": record.state.quorum_problem, "writer": record.state.writer_problem}
    return [
        {"StatusType": kind, "Normal": False, "Status": "lost", "Message": problem}
        for kind, problem in problems.items()
        if problem
    ]


def _start_warning(record: Instance) -> list[dict[str, Any]]:
    """The `StatusInfos` warning for an instance whose last start has failed."""
    shown = {"StatusType": "start", "Normal": False, "Status": "error"}
    return [{**shown, "Message": record.start_error}] if record.start_error else []


def _percent_copied(record: Cluster | Snapshot) -> int:
    restore = record.state.restore
    return min(100 * restore.done_bytes // (restore.total_bytes or 1), 99)


async def _restorable_times(context: RdsContext, record: Cluster) -> dict[str, datetime]:
    """A DBCluster's earliest and latest restorable times, and its earliest backtrack time.

    There may be gaps between the first two. A backtrack needs the storage nodes' history.
    """
    nodes, shown = await restore_windows.on_nodes(context, record), {}
    if windows := restore_windows.merged(nodes, restore_windows.in_archive(record)):
        shown["EarliestRestorableTime"] = windows[0].start
        shown["LatestRestorableTime"] = windows[-1].end
    if nodes and (window_s := record.options.get("BacktrackWindow")):
        shown["EarliestBacktrackTime"] = max(nodes.start, nodes.end - timedelta(seconds=window_s))
    return shown


def _group(family: Family, chosen: str | None) -> str:
    """The name of the parameter group to show. A default group follows a major version upgrade."""
    name = names.plain(chosen or "default.")
    return family.default_group if name.startswith("default.") else name


def _plain_options(options: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in options.items() if key not in _RESHAPED}


def security_groups(record: Cluster) -> list[dict[str, str]]:
    """A cluster's security groups, as the response member VpcSecurityGroups."""
    groups = record.options.get("VpcSecurityGroupIds", ())
    return [{"VpcSecurityGroupId": each, "Status": "active"} for each in groups]


def _member(instance: Instance, pending: Collection[str]) -> dict[str, Any]:
    return {
        "DBInstanceIdentifier": instance.name,
        "IsClusterWriter": instance.spec.name == instance.cluster.writer_member,
        "DBClusterParameterGroupStatus": _apply_status(instance, pending),
        "PromotionTier": instance.spec.tier,
    }


def _apply_status(instance: Instance, pending: Collection[str]) -> str:
    return "pending-reboot" if instance.spec.name in pending else "in-sync"


def instance(
    context: RdsContext, record: Instance, pending: Collection[str] = ()
) -> dict[str, Any]:
    """Describe an instance as a DBInstance structure. `pending` is from `pending_restart`."""
    owner, placement = record.cluster, record.cluster.state.placement
    versions = (x.engine_version for x in owner.state.instances if x.name == record.spec.name)
    shown = {
        "DBInstanceIdentifier": record.name,
        "DBInstanceArn": context.arn("db", record.name),
        "DbiResourceId": record.resource_id,
        "DBClusterIdentifier": owner.name,
        "DBInstanceStatus": _with_outage(record.status, owner),
        "InstanceCreateTime": at(record.created_at),
        "Engine": owner.engine.name,
        "EngineVersion": owner.options["EngineVersion"],
        "MasterUsername": owner.master_username,
        "AllocatedStorage": 1,
        "StorageType": owner.options["StorageType"],
        "StorageEncrypted": owner.options["StorageEncrypted"],
        "MultiAZ": False,
        "PubliclyAccessible": False,
        "CACertificateIdentifier": CERTIFICATES[0],
        "DBName": owner.database or None,
        "OptionGroupMemberships": [{"OptionGroupName": option_group(owner), "Status": "in-sync"}],
        "PendingModifiedValues": {},
        "ReadReplicaDBInstanceIdentifiers": [],
        "AssociatedRoles": [],
        "DomainMemberships": [],
        "CustomerOwnedIpEnabled": False,
        AUTO_UPGRADE: auto_upgrade.is_chosen(owner.spec),
        WINDOW: owner.options[WINDOW],
        "StatusInfos": _running_version(owner, next(versions, ""))
        + _outage_warnings(owner)
        + _start_warning(record),
        "LicenseModel": owner.engine.license_model,
        "BackupRetentionPeriod": owner.options["BackupRetentionPeriod"],
        "PreferredBackupWindow": owner.options["PreferredBackupWindow"],
        "DeletionProtection": False,
        "IAMDatabaseAuthenticationEnabled": owner.options["IAMDatabaseAuthenticationEnabled"],
        "NetworkType": "IPV4",
        "DbInstancePort": 0,
        "DBSecurityGroups": [],
        "VpcSecurityGroups": security_groups(owner),
        "DBParameterGroups": [
            {
                "DBParameterGroupName": _group(
                    owner.instance_family, record.options.get("DBParameterGroupName")
                ),
                "ParameterApplyStatus": _apply_status(record, pending),
            }
        ],
        "DBSubnetGroup": subnet_group(context, owner.options.get("DBSubnetGroupName", "default")),
        "CopyTagsToSnapshot": False,
        "TagList": tags.listed(record.spec.tags),
        **_plain_options(record.options),
        **monitoring.effective_options(owner.options, record.options),
    }
    zone = zone_of(record.spec, placement)
    # The zone that was asked for keeps its name, unless the instance runs in another.
    if zone and zone not in requested_zones(record.spec):
        # A cloud's name for a zone, such as eu-west-1b, has its region already.
        shown["AvailabilityZone"] = context.region + zone if len(zone) == 1 else zone
    if record.monitoring.interval_s:
        stream = f"RDSOSMetrics:log-stream:{record.resource_id}"
        shown["EnhancedMonitoringResourceArn"] = names.arn(
            context.region, "log-group", stream, "logs"
        )
    if (placed := placement.instances.get(record.spec.name)) and (address := placed.host):
        shown["Endpoint"] = {
            "Address": address,
            "Port": placed.port or placement.port,
            "HostedZoneId": "Z0LOCALHOST",
        }
    if owner.is_standalone:
        shown |= _standalone(context, owner) | {"DBInstanceClass": shown["DBInstanceClass"]}
    return shown


def _standalone(context: RdsContext, owner: Cluster) -> dict[str, Any]:
    """The DBInstance fields in which an RDS instance differs from a member of a DB cluster."""
    placement = owner.state.placement
    clusters = context.watched.clusters.values() if context.watched else ()
    uid = owner.state.membership.global_uid
    replicas = (x for x in clusters if x.is_secondary and x.state.membership.global_uid == uid)
    endpoint = {"Address": placement.writer_host, "Port": placement.port}
    return {
        **dict.fromkeys(("DBClusterIdentifier", "PromotionTier")),
        "Engine": owner.instance_engine.name,
        **owner.options[STANDALONE],
        **{name: owner.options.get(name) for name in _OF_STANDALONE},
        "Endpoint": {**endpoint, "HostedZoneId": "Z0LOCALHOST"} if placement.writer_host else None,
        "MasterUserSecret": master_user.describe_secret(context, owner),
        "ReadReplicaDBClusterIdentifiers": [each.name for each in replicas if uid],
        "BackupTarget": "region",
        "DedicatedLogVolume": False,
    }


def option_group(record: Database) -> str:
    """The name of the default option group of a database's instances. There is no other group."""
    return f"default:{record.instance_engine.name}-{record.family.major.replace('.', '-')}"


def subnet_group(
    context: RdsContext,
    name: str,
    description: str = "the only network",
    subnets: Sequence[str] = (),
) -> dict[str, Any]:
    """Describe a subnet group as a DBSubnetGroup. There is one network, so any name is accepted."""
    return {
        "DBSubnetGroupName": name,
        "DBSubnetGroupDescription": description,
        "VpcId": VPC,
        "SubnetGroupStatus": "Complete",
        "DBSubnetGroupArn": context.arn("subgrp", name),
        "SupportedNetworkTypes": ["IPV4"],
        "Subnets": [
            {
                "SubnetIdentifier": subnet,
                "SubnetAvailabilityZone": {"Name": zones(context)[n % len(ZONE_NAMES)]},
                "SubnetStatus": "Active",
            }
            for n, subnet in enumerate(subnets)
        ],
    }


def _any_snapshot(record: Snapshot) -> dict[str, Any]:
    """The response members that a DBClusterSnapshot and a DBSnapshot have in common."""
    options = record.options
    return {
        "SnapshotCreateTime": at(record.created_at),
        "SnapshotType": "automated" if record.automated else "manual",
        "Status": record.status,
        "PercentProgress": 100 if record.status == AVAILABLE else _percent_copied(record),
        "Engine": record.instance_engine.name,
        "EngineVersion": options["EngineVersion"],
        "LicenseModel": record.engine.license_model,
        "MasterUsername": record.master_username,
        "AllocatedStorage": 1,
        "VpcId": VPC,
        "StorageType": options["StorageType"],
        "IAMDatabaseAuthenticationEnabled": options["IAMDatabaseAuthenticationEnabled"],
        "TagList": tags.listed(record.spec.tags),
    }


def snapshot(context: RdsContext, record: Snapshot) -> dict[str, Any]:
    """Describe a cluster's snapshot as the API's DBClusterSnapshot structure."""
    return {
        **_any_snapshot(record),
        "DBClusterSnapshotIdentifier": record.name,
        "DBClusterSnapshotArn": context.arn("cluster-snapshot", record.name),
        "DBClusterIdentifier": record.cluster,
        "DbClusterResourceId": record.cluster_resource_id,
        "ClusterCreateTime": at(record.cluster_created_at),
        "SourceDBClusterSnapshotArn": record.copied_from or None,
        "EngineMode": "provisioned",
        "Port": 0,
        "StorageEncrypted": record.options["StorageEncrypted"],
        "KmsKeyId": record.options.get("KmsKeyId"),
        "AvailabilityZones": zones(context),
    }


def db_snapshot(context: RdsContext, record: Snapshot) -> dict[str, Any]:
    """Describe an RDS instance's snapshot as the API's DBSnapshot structure."""
    name = record.name.removeprefix(names.STANDALONE)
    return {
        **_any_snapshot(record),
        **{key: value for key, value in record.options[STANDALONE].items() if key not in _OF_LIVE},
        "DBSnapshotIdentifier": name,
        "DBSnapshotArn": context.arn("snapshot", name),
        "DBInstanceIdentifier": record.cluster.removeprefix(names.STANDALONE),
        "InstanceCreateTime": at(record.cluster_created_at),
        "DbiResourceId": names.resource_id("db", record.cluster_resource_id),
        "Port": record.engine.port,
        "AvailabilityZone": zones(context)[0],
        "OptionGroupName": option_group(record),
        "Encrypted": record.options["StorageEncrypted"],
        "KmsKeyId": record.options.get("KmsKeyId"),
        "ProcessorFeatures": [],
        "SnapshotTarget": "region",
    }
