"""The rules for the FleetSpec, which is stored in the first cluster's spec. Pure."""

from __future__ import annotations

from boreal.errors import BadUsage
from boreal.names import FIRST, MAX_QUOTA, MAX_RETENTION_DAYS
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


def complete_fleet(spec: ClusterSpec, before: ClusterSpec) -> None:
    """Validate `spec.fleet`, and keep the former one if it is left out. Raises BadUsage.

    A new cluster may be made from a copy of the first one's spec, so its `fleet` is dropped.
    """
    if spec.name != FIRST:
        if before.uid and spec.HasField("fleet"):
            raise BadUsage(
                f"quotas and defaults hold for the whole fleet, and are set on the cluster {FIRST}"
            )
        spec.ClearField("fleet")
        return
    if before.HasField("fleet") and not spec.HasField("fleet"):
        spec.fleet.CopyFrom(before.fleet)
    if max(spec.fleet.quotas.clusters, spec.fleet.quotas.snapshots) > MAX_QUOTA:
        raise BadUsage(f"a quota is at most {MAX_QUOTA}")
    if spec.fleet.default_retention_days > MAX_RETENTION_DAYS:
        raise BadUsage(f"a retention period is at most {MAX_RETENTION_DAYS} days")
