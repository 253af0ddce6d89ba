"""Finds the logical replication slots that an operation would drop, so that a verb can ask first.

The slots of zero-ETL integrations are not among them: an integration copies its data again.
"""

from __future__ import annotations

from collections.abc import Sequence

from boreal.client.control import Place, connect, of_control_plane
from boreal.engines.postgres.settings import LOGICAL_REPLICATION, is_on
from boreal.errors import NotWriter
from boreal.local import cluster
from boreal.names import FIRST
from boreal.operations.pausing import resumed
from boreal.operations.regions import links
from boreal.rpc.generated.control_pb2 import ClusterStatus
from boreal.rpc.generated.regions_pb2 import GlobalClusterState


def loss(operation: str, slots: Sequence[str]) -> str:
    """The sentence that tells a user which slots `operation`, such as "A backtrack", drops."""
    return (
        f"{operation} drops these logical replication slots, and their subscribers must then copy "
        f"the data again: {', '.join(slots)}."
    )


def last_reported(status: ClusterStatus) -> list[str]:
    """The slots in the last heartbeats of a cluster's instances, also of a writer that is lost."""
    return sorted({slot for each in status.instances for slot in each.status.logical_slots})


async def of_cluster(place: Place) -> list[str]:
    """The slots of a cluster, which is resumed if it is paused."""
    async with resumed(place), connect(place) as control:
        try:
            return list((await of_control_plane(control.writer(), place)).logical_slots)
        except NotWriter:
            return last_reported(await of_control_plane(control.cluster_status(), place))


def reported_by_primary(state: GlobalClusterState) -> list[str]:
    """The slots of a global cluster's primary, as it last reported them."""
    primary = state.record.primary
    return [slot for each in state.members if each.region == primary for slot in each.logical_slots]


async def of_primary(place: Place, state: GlobalClusterState) -> list[str]:
    """The slots of a global cluster's primary, which is asked itself if it is on this machine."""
    record = state.record
    asked = links.running(place, record.primary)
    if not isinstance(asked, cluster.ClusterConfig) or asked.fleet.region != record.primary:
        return reported_by_primary(state)
    name = next(each.cluster for each in record.members if each.region == record.primary)
    directory = cluster.directory_of(asked.fleet.directory, "" if name == FIRST else name)
    return await of_cluster(cluster.load(directory))


async def dropped_by_settings(
    place: Place, items: Sequence[str], reset: Sequence[str]
) -> list[str]:
    """The slots that the next writer would drop after a change of settings: NAME=VALUE `items`,
    and names to `reset`.
    """
    changes = [each.partition("=") for each in (*(f"{name}=off" for name in reset), *items)]
    values = [value for name, _, value in changes if name.strip().lower() == LOGICAL_REPLICATION]
    if not values or is_on(values[-1].strip()):
        return []
    return await of_cluster(place)
