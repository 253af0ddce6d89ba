"""DB instances."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from aws_api import names
from aws_api.rds import describe, endpoints, flags, master, sizes
from aws_api.rds.clusters import check_state, look
from aws_api.rds.context import AVAILABLE, FAILED, RdsContext
from aws_api.rds.filters import wanted, with_identifier
from aws_api.rds.parameter_groups import INSTANCE, check_group
from aws_api.rds.tagging import given_tags
from aws_api.records import Cluster, Instance
from aws_api.wire.errors import AwsError
from boreal.names import DEFAULT_TIER, FIRST, LAST_TIER, MAX_INSTANCES

Parameters = Mapping[str, Any]

_OF_THE_CLUSTER: Final = frozenset(
    {
        *("BackupRetentionPeriod", "PreferredBackupWindow", "DBSubnetGroupName"),
        *("VpcSecurityGroupIds", "StorageEncrypted", "KmsKeyId", "EngineVersion"),
        *("EnableIAMDatabaseAuthentication",),
    }
)
"""What an instance of a cluster may repeat, and cannot change."""


def _settled(
    context: RdsContext, record: Instance, owner: Cluster, parameters: Parameters
) -> dict[str, Any]:
    handled = {"DBInstanceIdentifier", "DBClusterIdentifier", "Engine", "Tags", "TagSpecifications"}
    kept = flags.taken(parameters, flags.INSTANCE_KEPT, handled | _OF_THE_CLUSTER)
    for name in _OF_THE_CLUSTER & parameters.keys():
        shown = flags.CLUSTER_KEPT[name]
        if owner.flags.get(shown, parameters[name]) != parameters[name]:
            raise AwsError(
                "InvalidParameterCombination",
                f"The requested DB Instance will be a member of a DB Cluster. Set {name} for the "
                "DB Cluster.",
            )
    if "DBParameterGroupName" in kept:
        check_group(
            context, INSTANCE, kept["DBParameterGroupName"], "DBParameterGroupNotFoundFault"
        )
    settled = {"PromotionTier": DEFAULT_TIER, **record.flags, **kept}
    chosen = kept.get("DBInstanceClass")
    if chosen is not None and chosen != sizes.SERVERLESS and not sizes.of_class(chosen):
        raise AwsError(
            "InvalidParameterValue",
            f"Invalid DB Instance class: {chosen}. There are db.serverless and the r, t and x "
            "classes, such as db.r6g.large.",
        )
    if chosen == sizes.SERVERLESS and not owner.flags.get(sizes.SCALING):
        raise AwsError(
            "InvalidParameterCombination",
            "Set the Serverless v2 scaling configuration on the parent DB cluster before creating a"
            " Serverless v2 DB instance.",
        )
    if not 0 <= settled["PromotionTier"] <= LAST_TIER:
        raise AwsError("InvalidParameterValue", f"PromotionTier is 0 to {LAST_TIER}.")
    return settled


async def create(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """CreateDBInstance."""
    name = names.settle("DBInstanceIdentifier", parameters["DBInstanceIdentifier"])
    if context.records.get(Instance, name):
        raise AwsError("DBInstanceAlreadyExistsFault", "DB Instance already exists")
    if "DBClusterIdentifier" not in parameters:
        raise AwsError(
            "InvalidParameterCombination",
            "An Aurora instance belongs to a DB cluster: say DBClusterIdentifier.",
        )
    owner = context.cluster(parameters["DBClusterIdentifier"])
    if parameters["Engine"] != describe.ENGINE:
        raise AwsError(
            "InvalidParameterCombination",
            f"The engine name requested for your DB instance ({parameters['Engine']}) doesn't match"
            f" the engine name of your DB cluster ({describe.ENGINE}).",
        )
    if owner.status not in {AVAILABLE, "creating", "modifying"}:
        raise AwsError("InvalidDBClusterStateFault", f"DB cluster {owner.name} is {owner.status}.")
    if len(context.instances_of(owner.name)) >= MAX_INSTANCES:
        raise AwsError("InstanceQuotaExceededFault", f"A cluster has {MAX_INSTANCES} at the most.")
    record = Instance(
        name=name,
        cluster=owner.name,
        member="",
        resource_id=names.resource_id("db"),
        created_at=context.clock(),
        status="creating",
        tags=given_tags(parameters),
    )
    record = replace(record, flags=_settled(context, record, owner, parameters))
    context.records.put(record)
    begin(context, record)
    return {"DBInstance": await _shown(context, record)}


def begin(context: RdsContext, record: Instance) -> None:
    """Have it run."""

    async def work() -> None:
        if not record.member:  # an earlier life of this service may have come so far
            owner = context.cluster(record.cluster)
            tier, size = record.flags["PromotionTier"], sizes.of_instance(record, owner)
            member = await asyncio.to_thread(context.fleet.add_instance, owner.home, tier, size)
            now = context.records.get(Instance, record.name)
            if now is None:
                return
            context.records.put(replace(now, member=member))
        owner = context.cluster(record.cluster)  # he may have another password since
        if owner.password or owner.needs_setup:
            await master.prepare(context, owner)
        endpoints.follow_instances(context, owner)
        context.note(record, AVAILABLE)

    context.begin(record.cluster, work, lambda: context.note(record, FAILED))


async def _shown(context: RdsContext, record: Instance) -> dict[str, Any]:
    owner = context.cluster(record.cluster)
    return describe.instance(context, record, owner, await look(context, owner))


async def every(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBInstances."""
    asked = with_identifier(parameters, "DBInstanceIdentifier", "db-instance-id")
    found = [each for each in context.records.every(Instance) if wanted(asked, _about(each))]
    if "DBInstanceIdentifier" in parameters and not found:
        raise context.no_instance(parameters["DBInstanceIdentifier"])
    return {"DBInstances": [await _shown(context, each) for each in found]}


def _about(record: Instance) -> dict[str, str]:
    """What filters ask for."""
    return {
        "db-cluster-id": record.cluster,
        "db-instance-id": record.name,
        "dbi-resource-id": record.resource_id.lower(),
        "domain": "",
        "engine": describe.ENGINE,
    }


def check_available(record: Instance) -> None:
    """AwsError if it is not."""
    if record.status != AVAILABLE:
        raise AwsError("InvalidDBInstanceStateFault", f"Instance {record.name} is {record.status}.")


async def modify(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """ModifyDBInstance."""
    record = context.instance(parameters["DBInstanceIdentifier"])
    check_available(record)
    settled = _settled(context, record, context.cluster(record.cluster), parameters)
    if settled["PromotionTier"] != record.flags["PromotionTier"]:
        raise AwsError(
            "InvalidParameterCombination",
            "Boreal settles PromotionTier when an instance is made. Make another one with the tier "
            "you want, and delete this one.",
        )
    changed = replace(record, flags=settled)
    if settled["DBInstanceClass"] != record.flags["DBInstanceClass"]:
        sizes.check_possible(context)
        check_state(context.cluster(record.cluster), AVAILABLE)
        changed = replace(changed, status="modifying")
        begin_resize(context, changed)
    context.records.put(changed)
    return {"DBInstance": await _shown(context, changed)}


def begin_resize(context: RdsContext, record: Instance) -> None:
    """Give it another class. That takes a restart, as at Aurora."""

    async def work() -> None:
        await sizes.apply(context, record.cluster)
        home = context.cluster(record.cluster).home
        await asyncio.to_thread(context.fleet.restart_instance, home, record.member)
        context.note(record, AVAILABLE)

    context.begin(record.cluster, work, lambda: context.note(record, FAILED))


async def delete(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DeleteDBInstance."""
    flags.taken(
        parameters, {}, ("DBInstanceIdentifier", "SkipFinalSnapshot", "FinalDBSnapshotIdentifier")
    )
    record = context.instance(parameters["DBInstanceIdentifier"])
    if "FinalDBSnapshotIdentifier" in parameters:
        raise AwsError(
            "InvalidParameterCombination",
            "FinalDBSnapshotIdentifier can not be specified when deleting a cluster instance.",
        )
    if record.status == "deleting":
        raise AwsError("InvalidDBInstanceStateFault", f"Instance {record.name} is being deleted.")
    owner = context.cluster(record.cluster)
    others = [each for each in context.instances_of(owner.name) if each.name != record.name]
    if owner.home == FIRST and not any(each.member for each in others):
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{FIRST}, which `boreal up` made, always has an instance.",
        )
    context.note(record, "deleting")
    begin_end(context, record)
    return {"DBInstance": await _shown(context, replace(record, status="deleting"))}


def begin_end(context: RdsContext, record: Instance) -> None:
    """Stop it for good."""

    async def work() -> None:
        now = context.records.get(Instance, record.name)
        if now is None:
            return
        if now.member:
            home = context.cluster(now.cluster).home
            await asyncio.to_thread(context.fleet.remove_instance, home, now.member)
        context.records.drop(now)
        endpoints.follow_instances(context, context.cluster(now.cluster))

    context.begin(record.cluster, work, lambda: context.note(record, FAILED))


async def reboot(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """RebootDBInstance."""
    record = context.instance(parameters["DBInstanceIdentifier"])
    check_available(record)
    if parameters.get("ForceFailover"):
        raise AwsError(
            "InvalidParameterCombination",
            "ForceFailover cannot be specified for an instance of a cluster; use "
            "FailoverDBCluster.",
        )
    owner = context.cluster(record.cluster)
    if owner.status in {"stopping", "stopped"}:
        raise AwsError("InvalidDBInstanceStateFault", f"DB cluster {owner.name} is {owner.status}.")
    home = owner.home

    async def work() -> None:
        await asyncio.to_thread(context.fleet.restart_instance, home, record.member)
        context.note(record, AVAILABLE)

    context.note(record, "rebooting")
    context.begin(record.cluster, work, lambda: context.note(record, FAILED))
    return {"DBInstance": await _shown(context, replace(record, status="rebooting"))}
