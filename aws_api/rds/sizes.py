"""Instance classes and ServerlessV2ScalingConfiguration as fields of the catalog's specs. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from aws_api.rds import validation
from aws_api.rds.attributes import set_options
from aws_api.rds.options import SCALING
from aws_api.rds.resources import SERVERLESS, class_of, scaling_of
from aws_api.rds.validation import MAXIMUM, MINIMUM, PAUSE
from boreal.client.capacity import PAUSE_AFTER_S
from boreal.model.instance_class import size_of_rds_class
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSize, InstanceSpec


def of_class(name: str) -> InstanceSize | None:
    """The size of a provisioned class; None if RDS has no such class."""
    size = size_of_rds_class(name)
    return InstanceSize(**asdict(size)) if size else None


def set_class(spec: InstanceSpec, name: str, cluster_options: Mapping[str, Any]) -> None:
    """Set an instance's class in its spec. Without a capacity range, db.serverless has no limit."""
    spec.serverless = name == SERVERLESS and SCALING in cluster_options
    if size := of_class(name):
        spec.size.CopyFrom(size)


def complete_range(spec: ClusterSpec) -> None:
    """Store a capacity range in a spec that has serverless instances but only an auto-pause.

    It is the range that the RDS API already describes for such a cluster.
    """
    if any(each.serverless for each in spec.instances) and not spec.HasField("capacity"):
        store_range(spec, scaling_of(spec))


def store_range(spec: ClusterSpec, scaling: Mapping[str, Any]) -> None:
    """Store a ServerlessV2ScalingConfiguration: its capacity range in `spec.capacity`, and its
    auto-pause delay in the spec's AWS options.
    """
    capacity = validation.capacity_range(scaling)
    spec.capacity.min_acu, spec.capacity.max_acu = capacity.min_acu, capacity.max_acu
    set_options(spec, {SCALING: {PAUSE: scaling[PAUSE]} if PAUSE in scaling else None})


def set_scaling(spec: ClusterSpec, given: Mapping[str, Any]) -> None:
    """Change a cluster's serverless capacity range; what is not `given` stays. Raises AwsError.

    All instances that are described as db.serverless then scale within it.
    """
    merged = {**scaling_of(spec), **given}
    # Only the capacities: `boreal clone --pause-after` may have set a time outside of AWS's range.
    validation.normalize(SCALING, {key: merged[key] for key in merged.keys() & {MINIMUM, MAXIMUM}})
    if given.keys() & {MINIMUM, PAUSE}:
        spec.pause_after_s = merged.get(PAUSE, PAUSE_AFTER_S) if merged.get(MINIMUM) == 0 else 0
    if spec.pause_after_s or PAUSE not in given:  # only a time without effect needs storing
        merged.pop(PAUSE, None)
    store_range(spec, merged)
    for each in spec.instances:
        each.serverless |= class_of(each) == SERVERLESS
