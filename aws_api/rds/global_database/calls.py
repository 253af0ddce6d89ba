"""Handlers that create, describe, modify and delete global clusters, and remove their members."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from aws_api import engines, names
from aws_api.rds import describe, options
from aws_api.rds.attributes import set_options
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.global_database import lookup, model
from aws_api.rds.networking import require_vpc
from aws_api.rds.resources import AVAILABLE, Cluster
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BorealError
from boreal.model.regions import SAME_REGION, member_region
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterState
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Member

NAME: Final = "GlobalClusterIdentifier"
_CATCH_UP_S: Final = 20.0
_POLL_S: Final = 0.1
_SOURCE: Final = "SourceDBClusterIdentifier"
_OF_THE_SOURCE: Final = ("Engine", "EngineVersion", "DatabaseName", "StorageEncrypted")
_FILTERS: Final[Mapping[str, Callable[[GlobalCluster, str], object]]] = {
    "region": model.arn_of,
    # AWS documents only the first. Terraform sends this one whenever it reads a DB cluster.
    "db-cluster-id": model.members_named,
}


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateGlobalCluster: create an empty one, or one with an existing primary."""
    record = GlobalCluster(
        name=await _free_name(context, NAME, parameters[NAME]),
        deletion_protection=parameters.get("DeletionProtection", False),
        tags=given_tags(parameters),
    )
    set_options(record, {model.LIFECYCLE: parameters.get(model.LIFECYCLE)})
    if given := parameters.get(_SOURCE):
        region = names.region_of(given) or context.region
        source = (await lookup.inventory_of(context, region)).cluster(given)
        _check_source(source, parameters)
        require_vpc(context, source, "A global cluster")
        with_primary(record, region, source)
    else:
        await lookup.inventory_of(context, context.region)
        _without_members(record, parameters)
    with lookup.refusals("InvalidDBClusterStateFault"):
        state = await context.control.regions.create(record)
    return {"GlobalCluster": await lookup.described(context, state)}


def with_primary(record: GlobalCluster, region: str, primary: Cluster) -> None:
    """Make a cluster the first member of a new global cluster's record, in place.

    Raises AwsError if the cluster is not available.
    """
    if primary.status != AVAILABLE:
        message = f"DB cluster {primary.name} is {primary.status}, and has to be available."
        raise AwsError("InvalidDBClusterStateFault", message)
    record.members.append(Member(region=region, cluster=primary.spec.name))
    record.engine, record.encrypted = primary.engine.catalog_name, primary.spec.encrypted
    set_options(record, model.options_from(primary))
    model.note_identifier(record, primary.name, primary.spec.name)


def _check_source(source: Cluster, parameters: Parameters) -> None:
    """Raise AwsError if CreateGlobalCluster gives a value that differs from the source cluster's.

    Equal values are accepted, because Terraform repeats some.
    """
    own = {"Engine": source.engine.name, **model.options_from(source)}
    for name in _OF_THE_SOURCE:
        if parameters.get(name, own[name]) != own[name]:
            raise AwsError(
                "InvalidParameterCombination",
                f"When creating global cluster from existing db cluster, value for {name} should "
                "not be specified since it will be inherited from source cluster.",
            )


def _without_members(record: GlobalCluster, parameters: Parameters) -> None:
    if "Engine" not in parameters:
        raise AwsError(
            "InvalidParameterValue",
            "When creating standalone global cluster, value for engineName should be specified.",
        )
    engine = engines.named(parameters["Engine"])
    version = parameters.get("EngineVersion", engine.default_version)
    engine.family_of(version)
    if database := parameters.get("DatabaseName"):
        engine.check_database(database)
    record.engine = engine.catalog_name
    record.encrypted = parameters.get("StorageEncrypted", False)
    set_options(record, {"EngineVersion": version, "DatabaseName": database})


async def _free_name(context: RdsContext, parameter: str, given: str) -> str:
    name = names.new_identifier(parameter, given)
    if await lookup.find(context, name):
        raise AwsError("GlobalClusterAlreadyExistsFault", f"Global cluster {name} already exists")
    return name


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeGlobalClusters, for one global cluster or all that match the filters."""
    if NAME in parameters:
        found = [await lookup.get(context, parameters[NAME])]
    else:
        found = [each for each in await lookup.every(context) if not each.record.read_replicas]
    for asked in parameters.get("Filters", ()):
        if (test := _FILTERS.get(asked["Name"])) is None:
            raise AwsError("InvalidParameterValue", f"Unrecognized filter name: {asked['Name']}")
        found = [x for x in found if any(test(x.record, value) for value in asked["Values"])]
    return {"GlobalClusters": [await lookup.described(context, each) for each in found]}


async def modify(context: RdsContext, parameters: Parameters) -> Result:
    """Handle ModifyGlobalCluster. It cannot change the version of one that has members."""
    state = await lookup.get(context, parameters[NAME])
    version = model.describe(state, None)["EngineVersion"]
    if state.record.members and parameters.get("EngineVersion", version) != version:
        raise AwsError(  # after AWS's first words, Terraform modifies the members
            "InvalidParameterValue",
            "ModifyGlobalCluster doesn't support minor version upgrades, and with Boreal no major "
            "ones. Give each member the version with ModifyDBCluster.",
        )
    if "EngineVersion" in parameters:
        engines.in_catalog(state.record.engine).family_of(parameters["EngineVersion"])
    name = parameters.get(f"New{NAME}", state.record.name)
    if name.lower() != state.record.name:
        await _free_name(context, f"New{NAME}", name)

    def change(record: GlobalCluster) -> None:
        record.name = name.lower()
        record.deletion_protection = parameters.get(
            "DeletionProtection", record.deletion_protection
        )
        if "EngineVersion" in parameters:
            set_options(record, {"EngineVersion": parameters["EngineVersion"]})

    with lookup.refusals():
        state.record.CopyFrom(await lookup.update(context, state.record, change))
    return {"GlobalCluster": await lookup.described(context, state)}


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteGlobalCluster, which refuses one that has members or deletion protection."""
    state = await lookup.get(context, parameters[NAME])
    record = state.record
    if record.deletion_protection:
        raise AwsError(
            "InvalidParameterCombination",
            "Cannot delete protected Global Cluster, please disable deletion protection and try "
            "again.",
        )
    if record.members:
        raise AwsError(
            model.INVALID_STATE,
            f"Global Cluster {names.global_arn(record.name)} is not empty. Remove its members "
            "with RemoveFromGlobalCluster.",
        )
    with lookup.refusals():
        await context.control.regions.delete(record.name)
    return {"GlobalCluster": {**model.describe(state, None), "Status": "deleting"}}


async def remove_member(context: RdsContext, parameters: Parameters) -> Result:
    """Handle RemoveFromGlobalCluster: detach a member. The primary can only be removed last."""
    record = (await lookup.get(context, parameters[NAME])).record
    given = parameters["DbClusterIdentifier"]
    member = only_member(record, given, model.members_named(record, given))
    if member.region == record.primary and len(record.members) > 1:
        raise AwsError(
            "InvalidParameterValue",
            "Can't remove writer cluster when there are other clusters. Remove the secondaries "
            "first, or switch over.",
        )
    with lookup.refusals():
        state = await context.control.regions.detach(record.name, member.region)
    if member.region == context.region:
        _show_promotion(context, await context.cluster(model.identifier_of(record, member)))
    return {"GlobalCluster": await lookup.described(context, state)}


def only_member(record: GlobalCluster, given: str, found: list[Member]) -> Member:
    """The single member in `found`, which `given` names. Raises AwsError for none or several."""
    if len(found) == 1:
        return found[0]
    arns = ", ".join(str(model.arn_of(record, each.region)) for each in record.members) or "none"
    why = "names several clusters" if found else "is not found"  # Terraform matches the latter
    raise AwsError(
        "InvalidParameterValue",
        f"{given[:300]} {why} in global cluster {record.name}. Its members: {arns}.",
    )


async def promote_replica(context: RdsContext, parameters: Parameters) -> Result:
    """Handle PromoteReadReplicaDBCluster: detach a read replica, so that it takes writes."""
    options.accept(parameters, (), ("DBClusterIdentifier",))
    cluster = await context.cluster(parameters["DBClusterIdentifier"])
    membership = cluster.state.membership
    if not (cluster.is_secondary and membership.read_replicas):
        remedy = " Use RemoveFromGlobalCluster." if cluster.is_secondary else ""
        message = f"DB cluster {cluster.name} is not a read replica.{remedy}"
        raise AwsError("InvalidDBClusterStateFault", message)
    context.check_status(cluster, AVAILABLE)
    with lookup.refusals("InvalidDBClusterStateFault"):
        record = (await context.control.regions.get(membership.global_cluster)).record
        region = member_region(record, cluster.spec.uid, context.region)
        if region == SAME_REGION:
            await _await_commits(context, cluster)
        await context.control.regions.detach(record.name, region)
    _show_promotion(context, cluster)
    return {"DBCluster": await describe.cluster(context, await context.cluster(cluster.name))}


async def _await_commits(context: RdsContext, replica: Cluster) -> None:
    """Wait until a read replica has all that its source in this fleet has committed by now.

    On AWS its user has to watch the lag. Raises AwsError if it does not catch up.
    """
    regions, membership = context.control.regions, replica.state.membership
    name = membership.global_cluster
    try:
        committed = (await context.control.of(membership.primary_cluster).writer()).vdl
    except BorealError:  # it commits nothing, and the replicator reads its end from storage
        committed = max(each.durable_lsn for each in (await regions.get(name)).members)
    timeout = LoadAwareTimeout(_CATCH_UP_S)
    while True:
        own = [each for each in (await regions.get(name)).members if each.region == SAME_REGION]
        if all(each.durable_lsn >= committed for each in own):
            return
        if timeout.is_over():
            raise AwsError(
                "InvalidDBClusterStateFault",
                f"{replica.name} lacks commits of its source: {own[0].error or 'it lags'}. Try "
                f"again, or promote it without them: boreal global detach {name} --region "
                + SAME_REGION,
            )
        await asyncio.sleep(_POLL_S)


def _show_promotion(context: RdsContext, cluster: Cluster) -> None:
    """Give a detached cluster the status `promoting` until its writer serves."""

    def is_promoted(entry: CatalogEntry) -> bool:
        state = entry.state
        has_writer = any(each.serving and each.name == state.writer for each in state.instances)
        is_idle = not state.instances or state.phase == ClusterState.DELETING
        return not state.HasField("membership") and (has_writer or is_idle)

    async def wait() -> None:
        with suppress(BorealError):  # the control plane keeps trying
            await context.control.catalog.wait(cluster.spec, is_promoted, "the promotion")

    if cluster.instances and cluster.key not in context.operations:
        context.start_operation(cluster.key, "promoting", wait())
