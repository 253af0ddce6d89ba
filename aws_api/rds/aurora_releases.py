"""The engine versions and instance classes that Aurora has had, for the majors that Boreal runs.

They are those of AWS's own tools in January 2027: cfn-lint 1.65, and for versions also the CDK
2.275. Pure.
"""

from __future__ import annotations

from typing import Final

from aws_api.rds.inventory import Inventory
from aws_api.rds.resources import SERVERLESS

_LAST_NUMBERS: Final = {
    "16": (0, 1, 2, 3, 4, 5, 6, 8, 9, 10, 11, 13, 14, 15, 16),
    "17": (1, 2, 4, 5, 6, 7, 9, 10, 11, 12),
    "18": (3, 4, 6, 7),
    **{
        f"8.0.mysql_aurora.3.{minor:02}": range(last + 1)
        for minor, last in {
            1: 1, 2: 3, 3: 3, 5: 2, 6: 1, 7: 1, 8: 2, 9: 0, 10: 7, 11: 1, 12: 0, 13: 0, 14: 1,
        }.items()
    },
    "8.0.mysql_aurora.3.04": (0, 1, 2, 3, 4, 6),
    "8.4.mysql_aurora.8.4": (7, 8, 10, 12),
}  # fmt: skip
VERSIONS: Final = frozenset(
    {
        *("8.0", "8.4", *_LAST_NUMBERS),
        *(f"{series}.{last}" for series, numbers in _LAST_NUMBERS.items() for last in numbers),
    }
)
"""The values of EngineVersion, with the incomplete ones that stand for a series' default."""

_TO_16X: Final = ("large", "xlarge", "2xlarge", "4xlarge", "8xlarge", "12xlarge", "16xlarge")
_TO_48X: Final = (*_TO_16X, "24xlarge", "48xlarge")
_SIZES: Final = {
    **dict.fromkeys(("t4g", "t3"), ("medium", "large")),
    **dict.fromkeys(("r6g", "r7g", "x2g"), _TO_16X),
    **dict.fromkeys(("r7i", "r8a", "r8g", "r9g"), _TO_48X),
    "r5": (*_TO_16X, "24xlarge"),
    "r6i": (*_TO_16X, "24xlarge", "32xlarge"),
}
_WITH_LOCAL_DISK: Final = {
    "r6gd": _TO_16X[1:],
    "r6id": ("24xlarge", "32xlarge"),
    "r8gd": _TO_48X[1:],
}
CLASSES: Final = {
    engine: (SERVERLESS, *(f"db.{family}.{x}" for family, sizes in table.items() for x in sizes))
    for engine, table in (
        ("aurora-mysql", _SIZES),
        ("aurora-postgresql", _SIZES | _WITH_LOCAL_DISK),
    )
}
"""The instance classes by engine. The families r3, r4 and t2 are only for older major versions."""


def known_versions(inventory: Inventory) -> frozenset[str]:
    """Aurora's versions, and those that this fleet has a build of, runs or reports."""
    databases = [*inventory.clusters.values(), *inventory.snapshots.values()]
    return VERSIONS.union(
        (each.version for each in inventory.listing.builds),
        (each.state.engine_version for each in databases),
        (each.options["EngineVersion"] for each in databases),
    )
