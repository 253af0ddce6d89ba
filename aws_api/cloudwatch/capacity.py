"""The capacity units that a db.serverless instance counts as using. Pure."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Final

from aws_api.rds.options import SCALING
from aws_api.rds.sizes import UNIT_CPUS, UNIT_MIB
from aws_api.rds.validation import MAX_CAPACITY

_STEP: Final = 0.5


def capacity_range(cluster_options: Mapping[str, Any]) -> tuple[float, float]:
    """MinCapacity and MaxCapacity."""
    scaling = cluster_options.get(SCALING, {})
    return scaling.get("MinCapacity", _STEP), scaling.get("MaxCapacity", MAX_CAPACITY)


def used_capacity(cpus: float, memory_bytes: int, minimum: float, maximum: float) -> float:
    """The fewest units that hold this much CPU and memory, for an instance that runs."""
    needed = max(cpus / UNIT_CPUS, memory_bytes / (UNIT_MIB << 20), minimum, _STEP)
    return min(math.ceil(needed / _STEP) * _STEP, maximum)
