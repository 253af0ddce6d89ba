"""Instance classes and Aurora capacity units, as processors and memory. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from aws_api.rds.options import SCALING
from aws_api.rds.validation import MAX_CAPACITY
from boreal.rpc.generated.catalog_pb2 import InstanceSize

UNIT_CPUS, UNIT_MIB = 0.25, 2048
"""AWS states only a unit's memory. Its processors are in the proportion of the r classes."""
_CLASS: Final = re.compile(r"db\.([rtx])\d[a-z]*\.(medium|large|([1-9]\d?)?xlarge)", re.ASCII)
_MIB_PER_CPU: Final = {"t": 4096, "r": 8192, "x": 16_384}


def of_class(name: str) -> InstanceSize | None:
    """The size of a provisioned class; None if Aurora has no such class."""
    found = _CLASS.fullmatch(name)
    if found is None:
        return None
    family, step, times = found.groups()
    shares = {"medium": 1, "large": 2}.get(step) or 4 * int(times or 1)
    return InstanceSize(cpus=max(shares, 2), memory_mib=shares * _MIB_PER_CPU[family])


def of_instance(instance_class: str, cluster_options: Mapping[str, Any]) -> InstanceSize:
    """The size of its class, or for db.serverless that of the cluster's MaxCapacity."""
    units = cluster_options.get(SCALING, {}).get("MaxCapacity", MAX_CAPACITY)
    serverless = InstanceSize(cpus=units * UNIT_CPUS, memory_mib=int(units * UNIT_MIB))
    return of_class(instance_class) or serverless
