"""Lists, adds, drains and removes a cluster's readers for auto scaling. Changes are idempotent."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from aws_api.rds import instances
from aws_api.rds.attributes import Transition, fields_of, set_fields
from aws_api.rds.context import RdsContext
from aws_api.rds.parameter_groups import take_instance_group
from aws_api.rds.resources import AVAILABLE, DELETING, Cluster, Instance
from boreal.client.catalog import is_serving
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BorealError
from boreal.names import LAST_TIER
from boreal.rpc.edge import calling
from boreal.rpc.generated import metrics_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState
from boreal.rpc.generated.metrics_pb2 import ReadMetricsRequest

_TAG: Final = "application-autoscaling:resourceId"
_CLIENTS: Final = "boreal_server_clients"
_ANSWER_S: Final = 2.0


def writer_of(cluster: Cluster) -> Instance | None:
    """The instance that takes writes, unless it is being deleted."""
    found = (each for each in cluster.instances if each.spec.name == cluster.writer)
    return next((each for each in found if each.status != DELETING), None)


def why_unscalable(context: RdsContext, cluster: Cluster) -> str:
    """Why readers cannot be added or removed now, such as "is paused"; empty if they can."""
    if cluster.is_secondary:
        return "is a secondary of a global cluster"
    if (status := context.status(cluster)) != AVAILABLE:
        return f"is {status}"
    if cluster.spec.power == ClusterSpec.PAUSED:
        return "is paused"
    if cluster.state.phase != ClusterState.AVAILABLE or writer_of(cluster) is None:
        return "has no writer"
    return ""


def readers_of(cluster: Cluster) -> list[Instance]:
    """The cluster's readers that are not being deleted, in the order of their removal."""
    entry, writer = CatalogEntry(state=cluster.state), cluster.state.writer
    found = [x for x in cluster.instances if x.spec.name != writer and x.status != DELETING]
    return sorted(found, key=lambda each: (is_serving(entry, each.spec.name), -each.created_at))


async def add(context: RdsContext, writer: Instance, names: Sequence[str]) -> None:
    """Add the named readers that do not exist yet, with the writer's class and options.

    Raises BorealError.
    """
    cluster, given = writer.cluster, {**writer.options, "PromotionTier": LAST_TIER}
    given.pop("AvailabilityZone", None)

    def change(spec: ClusterSpec) -> None:
        existing = {fields_of(each).name for each in spec.instances}
        for name in (each for each in names if each not in existing):
            new = instances.new_spec(name, cluster.options, given)
            take_instance_group(context, new)
            new.tags[_TAG] = f"cluster:{cluster.name}"
            set_fields(new, auto_scaled=True, transition=Transition("creating", context.clock()))
            spec.instances.append(new)

    await context.update(cluster, change)


async def drain_only(context: RdsContext, cluster: Cluster, names: Collection[str]) -> None:
    """Drain the named readers, and stop draining all others that auto scaling added.

    Readers that users added are left alone. Raises BorealError.
    """

    def change(spec: ClusterSpec) -> None:
        for each in spec.instances:
            if (fields := fields_of(each)).auto_scaled and not each.deleting:
                each.draining = fields.name in names

    own = (each for each in cluster.instances if each.is_auto_scaled and each.status != DELETING)
    if any(each.spec.draining != (each.name in names) for each in own):
        await context.update(cluster, change)


async def remove(context: RdsContext, instance: Instance) -> None:
    """Delete a reader, unless it has just been made the writer. Raises BorealError or AwsError."""
    entry = await context.control.catalog.get(instance.cluster.spec.name)
    if entry.state.phase == ClusterState.AVAILABLE and entry.state.writer != instance.spec.name:
        await context.update_instance(instance, lambda spec: setattr(spec, "deleting", True))


async def sessions(context: RdsContext, instance: Instance) -> int | None:
    """The number of client sessions on an instance; None if its agent does not answer."""
    states = instance.cluster.state.instances
    address = next((x.agent_address for x in states if x.name == instance.spec.name), "")
    if not address:
        return None
    try:
        async with context.control.open_channel(address) as channel:
            stub: metrics_pb2_grpc.MetricsAsyncStub = metrics_pb2_grpc.MetricsStub(channel)
            with calling(instance.name, "ReadMetrics"):
                request = ReadMetricsRequest(names=[_CLIENTS])
                reading = await stub.ReadMetrics(request, timeout=stretched_s(_ANSWER_S))
    except BorealError:
        return None
    return int(reading.values[_CLIENTS]) if _CLIENTS in reading.values else None
