"""What instance classes and Aurora capacity units mean in processors and memory."""

from __future__ import annotations

import asyncio
import re
from typing import Final

from aws_api.rds.bounds import MOST_CAPACITY
from aws_api.rds.context import RdsContext
from aws_api.records import Cluster, Instance
from aws_api.wire.errors import AwsError
from boreal.instance_size import Size

SERVERLESS: Final = "db.serverless"
SCALING: Final = "ServerlessV2ScalingConfiguration"
_UNIT: Final = Size(cpus=0.25, memory_mib=2048)
"""AWS names the memory of a unit only. The processors are in the proportion of the r classes."""
_CLASS: Final = re.compile(r"db\.([rtx])\d[a-z]*\.(medium|large|([1-9]\d?)?xlarge)", re.ASCII)
_MIB_A_CPU: Final = {"t": 4096, "r": 8192, "x": 16_384}


def of_class(name: str) -> Size | None:
    """None: Aurora has no provisioned class of that kind."""
    found = _CLASS.fullmatch(name)
    if found is None:
        return None
    family, step, times = found.groups()
    shares = {"medium": 1, "large": 2}.get(step) or 4 * int(times or 1)
    return Size(cpus=max(shares, 2), memory_mib=shares * _MIB_A_CPU[family])


def of_instance(record: Instance, owner: Cluster) -> Size:
    """The most that it may use."""
    units = owner.flags.get(SCALING, {}).get("MaxCapacity", MOST_CAPACITY)
    serverless = Size(cpus=units * _UNIT.cpus, memory_mib=int(units * _UNIT.memory_mib))
    return of_class(record.flags["DBInstanceClass"]) or serverless


def check_possible(context: RdsContext) -> None:
    """AwsError where sizes are not this service's to give."""
    if not context.fleet.makes_instances:
        raise AwsError(
            "InvalidParameterCombination",
            "These instances run in containers. Set the limits of the containers instead.",
        )


async def apply(context: RdsContext, cluster: str) -> None:
    """Give all instances of a DB cluster the sizes that the records have."""
    owner = context.cluster(cluster)
    for each in context.instances_of(cluster):
        if each.member:
            size = of_instance(each, owner)
            await asyncio.to_thread(context.fleet.resize, owner.home, each.member, size)
