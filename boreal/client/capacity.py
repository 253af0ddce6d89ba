"""Reads and changes the capacity in a cluster's spec, for all front ends. Pure."""

from __future__ import annotations

from typing import Final

from boreal.model.capacity import CapacityRange, size_of
from boreal.model.identifiers import has_proxy
from boreal.names import DEFAULT_TIER
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState, InstanceSize, InstanceSpec

PAUSE_AFTER_S: Final = 300
"""The idle time after which a cluster with a minimum of 0 ACU pauses, by default as on Aurora."""
RESUME_S: Final = 15.0
"""How long a client waits for a cluster with a minimum of 0 ACU to resume: Aurora's usual time."""


def range_of(spec: ClusterSpec) -> CapacityRange | None:
    """The cluster's capacity range, if it has one."""
    if not spec.HasField("capacity"):
        return None
    return CapacityRange(min_acu=spec.capacity.min_acu, max_acu=spec.capacity.max_acu)


def scales_to_zero(spec: ClusterSpec) -> bool:
    """Whether the cluster has a capacity range with a minimum of 0 ACU."""
    return spec.HasField("capacity") and not spec.capacity.min_acu


def is_resumed_slowly(spec: ClusterSpec, state: ClusterState) -> bool:
    """Whether a new connection would now wait for a resume that takes `RESUME_S`."""
    return state.resuming or (spec.power == ClusterSpec.PAUSED and scales_to_zero(spec))


def why_never_paused(spec: ClusterSpec) -> str:
    """Why the cluster's spec keeps it from pausing when it is idle; empty if it does not."""
    if spec.integrations:  # as on Aurora
        return "the source of an integration never pauses"
    if has_proxy(spec):  # likewise
        return "the target of an RDS Proxy never pauses"
    return "" if spec.pause_after_s else "the cluster's auto-pause is off"


def instance_size(acu: float) -> InstanceSize:
    """The CPUs and memory of an instance with a capacity of `acu`."""
    size = size_of(acu)
    return InstanceSize(cpus=size.cpus, memory_mib=size.memory_mib)


def set_range(spec: ClusterSpec, wanted: CapacityRange | None) -> None:
    """Set or remove a cluster's capacity range. Its first range makes all its instances serverless.

    Without a range they are provisioned, and keep the size of the last maximum.
    """
    if wanted is None or not spec.HasField("capacity"):
        for each in spec.instances:
            each.serverless = wanted is not None
    if wanted is None:
        spec.ClearField("capacity")
    else:
        spec.capacity.min_acu, spec.capacity.max_acu = wanted.min_acu, wanted.max_acu


def change_range(spec: ClusterSpec, wanted: CapacityRange | None) -> None:
    """Set or remove a cluster's capacity range, and adjust its automatic pause.

    As on Aurora, the cluster pauses when idle only with a minimum of 0.
    """
    if wanted and not wanted.min_acu:
        spec.pause_after_s = spec.pause_after_s or PAUSE_AFTER_S
    elif wanted or scales_to_zero(spec):
        spec.pause_after_s = 0
        if spec.power == ClusterSpec.PAUSED:
            spec.power = ClusterSpec.RUNNING
    set_range(spec, wanted)


def add_instance(spec: ClusterSpec, tier: int = DEFAULT_TIER, name: str = "") -> InstanceSpec:
    """Add an instance to a cluster's spec. It is serverless if the cluster has a capacity range."""
    return spec.instances.add(name=name, tier=tier, serverless=spec.HasField("capacity"))
