"""The fleet's quotas of clusters and snapshots. They are kept in the FleetSpec. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from boreal.errors import BadUsage
from boreal.names import CLUSTER_QUOTA, FIRST, MAX_QUOTA, SNAPSHOT_QUOTA
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

CLUSTERS: Final = "clusters"
SNAPSHOTS: Final = "snapshots"


class Usage(NamedTuple):
    """How much of one quota is used."""

    used: int
    quota: int


def usage(specs: Iterable[ClusterSpec]) -> dict[str, Usage]:
    """The use of the cluster and the snapshot quota, given the whole catalog. A final snapshot
    counts before it is taken.
    """
    entries = {spec.name: spec for spec in specs}
    chosen = entries.get(FIRST, ClusterSpec()).fleet.quotas
    clusters = sum(not spec.snapshot for spec in entries.values())
    coming = {spec.final_snapshot.name for spec in entries.values()} - {"", *entries}
    return {
        CLUSTERS: Usage(clusters, chosen.clusters or CLUSTER_QUOTA),
        SNAPSHOTS: Usage(len(entries) - clusters + len(coming), chosen.snapshots or SNAPSHOT_QUOTA),
    }


def check_room(spec: ClusterSpec, existing: Iterable[ClusterSpec]) -> None:
    """Raise BadUsage, with the quota in its details, if the fleet's quota does not allow the new
    cluster or snapshot `spec`.
    """
    kind = SNAPSHOTS if spec.snapshot else CLUSTERS
    used, quota = usage(existing)[kind]
    if used >= quota:
        remedy = f", or raise it: boreal quota --{kind} N" if used < MAX_QUOTA else ""
        raise BadUsage(
            f"there are {used} {kind}, and the quota is {quota}. Drop some{remedy}", **{kind: quota}
        )
