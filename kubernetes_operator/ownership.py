"""Whether a cluster of the control plane belongs to the resource of the same name. Pure.

`boreal clone`, the AWS API and the operator share one set of names. The operator therefore has the
control plane record the resource's UID as the owner of every cluster and snapshot that it creates.
Earlier releases recorded no owner: their clusters are recognized by what the operator left on the
resource, and from then on by `status.clusterId`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from boreal.rpc.generated import control_pb2
from kubernetes_operator.workloads import LABEL, Object

CLUSTER_ID: Final = "clusterId"
"""The field of the resource's status."""
_CLOCK_SKEW_S: Final = 60.0
"""Between the API server and the control plane."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Resource:
    """A BorealCluster, apart from its spec."""

    name: str
    reference: Object
    """The owner reference that its workloads carry."""
    created_at: datetime
    status: Mapping[str, Any]

    @property
    def owner(self) -> str:
        """What the control plane records as the owner."""
        return f"BorealCluster/{self.reference['uid']}"

    @property
    def has_had_cluster(self) -> bool:
        """Every release reports `selector` only once the cluster exists."""
        return "selector" in self.status


def cluster_id(cluster: control_pb2.ClusterSummary) -> str:
    """What tells the cluster from a later one of its name; empty if nothing does yet."""
    return cluster.owner or str(cluster.made_unix_ms or "")


def manages(resource: Resource, cluster: control_pb2.ClusterSummary, *, has_workload: bool) -> bool:
    """Whether the resource may run instances for the cluster.

    `has_workload`: it has, or had, the StatefulSet for them.
    """
    if cluster.snapshot:
        return False
    if cluster.owner:
        return cluster.owner == resource.owner
    if known := resource.status.get(CLUSTER_ID):
        return bool(known == cluster_id(cluster))
    return resource.has_had_cluster or has_workload


def owns(resource: Resource, workload: Object) -> bool:
    """Whether an object of Kubernetes was made for the resource."""
    metadata = workload["metadata"]
    if owners := metadata.get("ownerReferences"):
        return any(each["uid"] == resource.reference["uid"] for each in owners)
    # `kubectl delete --cascade=orphan` has removed the references.
    return resource.has_had_cluster and (metadata.get("labels") or {}).get(LABEL) == resource.name


def was_adopted(resource: Resource, cluster: control_pb2.ClusterSummary) -> bool:
    """Whether a managed cluster is older than its resource, and so must not be dropped with it."""
    if cluster.owner or not cluster.made_unix_ms:
        return False
    return cluster.made_unix_ms / 1000 < resource.created_at.timestamp() - _CLOCK_SKEW_S
