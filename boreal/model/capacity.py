"""Aurora capacity units (ACUs), and the range within which a serverless instance scales. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from boreal.errors import BadUsage
from boreal.model.instance_size import Size

STEP_ACU: Final = 0.5
"""The step in which capacity changes, which is also the least capacity of a running instance."""
MAX_ACU: Final = 384
"""The largest capacity, which is Aurora PostgreSQL's."""
COMMON_MAX_ACU: Final = 256
"""The largest capacity that both of Aurora's engines have. It stands for "no limit" in reports."""
ACU_CPUS, ACU_MIB = 0.25, 2048
"""The CPUs and the memory of one ACU. AWS states only the memory; the CPUs are in the proportion of
the r classes.
"""
_NUMBER: Final = r"\s*([0-9]{1,9}(?:\.[0-9]{1,9})?|\.[0-9]{1,9})\s*"
SCALE_DOWN_SETTING: Final = "boreal.scale_down_delay"
"""The setting for how many seconds a smaller capacity must have sufficed before an instance scales
down.
"""
DEFAULT_SCALE_DOWN_S, MAX_SCALE_DOWN_S = 60, 86_400


def parse_scale_down(text: str) -> int:
    """Parse a value of `boreal.scale_down_delay` into seconds. Raises BadUsage."""
    if not (re.fullmatch(r"[1-9][0-9]{0,9}", text) and int(text) <= MAX_SCALE_DOWN_S):
        raise BadUsage(
            f"{SCALE_DOWN_SETTING} cannot be {text[:40]!r}: give whole seconds from 1 to "
            f"{MAX_SCALE_DOWN_S}"
        )
    return int(text)


def size_of(acu: float) -> Size:
    """The processors and the memory of a capacity."""
    return Size(cpus=acu * ACU_CPUS, memory_mib=int(acu * ACU_MIB))


@dataclass(frozen=True, slots=True, kw_only=True)
class CapacityRange:
    """The minimum and the maximum capacity of a cluster's serverless instances."""

    min_acu: float
    max_acu: float

    @classmethod
    def parse(cls, text: str) -> CapacityRange:
        """Parse and validate a range that is written as MIN:MAX. Raises BadUsage."""
        found = re.fullmatch(f"{_NUMBER}:{_NUMBER}", text)
        if found is None:
            raise BadUsage(f"{text[:80]!r} is no capacity range; write MIN:MAX, such as 0.5:16")
        parsed = cls(min_acu=float(found[1]), max_acu=float(found[2]))
        parsed.check()
        return parsed

    @property
    def lowest_acu(self) -> float:
        """The least capacity while an instance runs. A minimum of 0 stands for a pause."""
        return max(self.min_acu, STEP_ACU)

    def check(self) -> None:
        """Raise BadUsage if no instance can scale within this range."""
        in_order = self.min_acu >= 0 and self.lowest_acu <= self.max_acu <= MAX_ACU
        if not in_order or self.min_acu % STEP_ACU or self.max_acu % STEP_ACU:
            raise BadUsage(
                f"a capacity range is MIN:MAX in steps of {STEP_ACU} ACUs, such as 0.5:16; MIN is "
                f"from 0 to MAX, and MAX from {STEP_ACU} to {MAX_ACU}"
            )

    def __str__(self) -> str:
        return f"{self.min_acu:g}:{self.max_acu:g}"


class Kind(StrEnum):
    """The kind of an instance's capacity: serverless, which follows its load, or provisioned."""

    SERVERLESS = "serverless"
    PROVISIONED = "provisioned"


InstanceCapacity = Kind | float
"""The capacity to give an instance: serverless, provisioned, or provisioned with a number of
ACUs.
"""
