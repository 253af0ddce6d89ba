"""The names of Aurora's provisioned instance classes, such as db.r6g.large. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from boreal.model.instance_size import Size

_NAME: Final = re.compile(r"db\.([a-z0-9]+)\.(medium|large|([1-9]\d?)?xlarge)", re.ASCII)
_AURORAS_FAMILY: Final = re.compile(r"([rtx])\d{1,2}[a-z]*", re.ASCII)
_SMALL: Final = re.compile(r"db\.t\d[a-z]*\.(micro|small)", re.ASCII)
_GENERAL_PURPOSE: Final = re.compile(r"m\d{1,2}[a-z]*", re.ASCII)
_MIB_PER_SHARE: Final = {"t": 4096, "r": 8192, "x": 16_384}
_R6G: Final = ("db.r6g.large", *(f"db.r6g.{n}xlarge" for n in ("", 2, 4, 8, 12, 16)))


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceClass:
    """A provisioned instance class. Within a family, memory and price are proportional to
    `shares`.
    """

    family: str
    shares: int
    """The class's relative size: 1 for `medium`, 2 for `large`, 4 for `xlarge`, and so on."""

    @property
    def size(self) -> Size | None:
        """The class's CPUs and memory; None if Aurora has no such family."""
        found = _AURORAS_FAMILY.fullmatch(self.family)
        if found is None:
            return None
        return Size(cpus=max(self.shares, 2), memory_mib=self.shares * _MIB_PER_SHARE[found[1]])


def parse_class(name: str) -> InstanceClass | None:
    """Parse the name of a provisioned instance class, such as db.r6g.large; None for any other
    name.
    """
    found = _NAME.fullmatch(name)
    if found is None:
        return None
    family, step, times = found.groups()
    shares = {"medium": 1, "large": 2}.get(step) or 4 * int(times or 1)
    return InstanceClass(family=family, shares=shares)


def size_of_class(name: str) -> Size | None:
    """The CPUs and memory of a provisioned instance class; None if Aurora has no such class."""
    parsed = parse_class(name)
    return parsed.size if parsed else None


def size_of_rds_class(name: str) -> Size | None:
    """The CPUs and memory of an instance class, including those that only RDS has: m, micro and
    small.
    """
    if found := _SMALL.fullmatch(name):
        return Size(cpus=2, memory_mib=1024 if found[1] == "micro" else 2048)
    parsed = parse_class(name)
    if parsed and _GENERAL_PURPOSE.fullmatch(parsed.family):
        return Size(cpus=parsed.shares, memory_mib=parsed.shares * 4096)
    return size_of_class(name)


def covering_class(size: Size) -> str:
    """The smallest db.r6g class with at least that size, or else the largest."""
    for name in _R6G:
        own = size_of_class(name)
        if own and own.cpus >= size.cpus and own.memory_mib >= size.memory_mib:
            return name
    return _R6G[-1]
