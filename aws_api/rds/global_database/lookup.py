"""Reads and changes what the control planes keep: global clusters, and other regions' catalogs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from copy import deepcopy
from typing import Any, Final

from aws_api import names
from aws_api.rds.context import RdsContext
from aws_api.rds.global_database import model
from aws_api.rds.inventory import Inventory
from aws_api.rds.resources import Cluster
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage, NotNow, UnknownOutcome, Unreachable
from boreal.model.regions import member_region
from boreal.rpc.generated.regions_pb2 import GlobalCluster, GlobalClusterState

_UPDATE_ATTEMPTS: Final = 5


@contextmanager
def refusals(code: str = model.INVALID_STATE) -> Iterator[None]:
    """Convert the control plane's BadUsage and NotNow within the block to AwsError with `code`."""
    try:
        yield
    except (BadUsage, NotNow) as error:
        raise AwsError(code, error.message) from error


async def find(context: RdsContext, name: str) -> GlobalClusterState | None:
    """Find a global cluster by name; None if no region has it.

    This region's copy is tried first: a region that is lost must not delay a failover.
    """
    regions = context.control.regions
    return await regions.find(name, local=True) or await regions.find(name)


async def every(context: RdsContext) -> Sequence[GlobalClusterState]:
    """All global clusters. Terraform asks for them whenever it reads a DB cluster, so a fleet that
    has no links and no members answers while its control plane is down.
    """
    try:
        return (await context.control.regions.listing()).clusters
    except Unreachable, UnknownOutcome:
        listing = (await context.inventory()).listing
        if listing.linked_regions or any(x.state.HasField("membership") for x in listing.entries):
            raise
        return ()


async def get(context: RdsContext, given: str) -> GlobalClusterState:
    """Find a global cluster by identifier or ARN. Raises AwsError."""
    state = await find(context, name) if (name := names.plain(given)) else None
    if state is None or state.record.read_replicas:
        raise model.not_found(name)
    return state


async def update(
    context: RdsContext, record: GlobalCluster, change: Callable[[GlobalCluster], object]
) -> GlobalCluster:
    """Apply `change` to a copy of a global cluster's record and store it, retrying on conflict."""
    for _ in range(_UPDATE_ATTEMPTS):
        changed = deepcopy(record)
        change(changed)
        if changed == record:
            return record
        try:
            return (await context.control.regions.modify(changed)).record
        except NotNow as error:
            now = await context.control.regions.find(record.name)
            if now is None or now.record.uid != record.uid or now.record == record:
                raise AwsError(model.INVALID_STATE, error.message) from error
            record = now.record
    raise AwsError(model.INVALID_STATE, f"Other clients keep changing {record.name}. Try again.")


async def described(context: RdsContext, state: GlobalClusterState) -> dict[str, Any]:
    """Describe a global cluster as a GlobalCluster structure, with this region's endpoint."""
    members = (await context.inventory()).clusters.values()
    local = (each for each in members if each.state.membership.global_uid == state.record.uid)
    return model.describe(state, next(local, None))


async def member_fields(context: RdsContext, cluster: Cluster) -> dict[str, Any]:
    """The fields that DescribeDBClusters shows for a global cluster's member or a read replica."""
    membership = cluster.state.membership
    if not membership.global_cluster:
        return {}
    shown: dict[str, Any] = {}
    if not membership.read_replicas:
        shown["GlobalClusterIdentifier"] = membership.global_cluster
        shown["GlobalWriteForwardingRequested"] = False
    # No answer is an error: without its source, a replica would look promoted.
    key = ("membership", cluster.key, membership.global_uid, membership.primary)
    call = context.control.regions.find(membership.global_cluster, local=True)
    if state := await context.last_answers.ask(key, call):
        region = member_region(state.record, cluster.spec.uid, context.region)
        shown |= model.replication_fields(state.record, region)
    return shown


async def inventory_of(context: RdsContext, region: str) -> Inventory:
    """The resources of this region or of a linked one. Raises AwsError."""
    own = await context.inventory()
    if own.listing.region not in {"", context.region}:
        raise AwsError(
            "InvalidParameterCombination",
            f"The control plane's region is {own.listing.region}, and this service's is "
            f"{context.region}. Give both the same --region.",
        )
    if region == context.region:
        return own
    if region not in own.listing.linked_regions:
        raise AwsError(
            "InvalidParameterValue",
            f"{context.region} has no link to {region[:40]}. `boreal global link` makes one.",
        )
    return Inventory(await context.control.regions.entries(region), context.clock())
