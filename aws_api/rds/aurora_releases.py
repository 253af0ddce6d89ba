"""The engine versions and instance classes that Aurora has had, for the majors that Boreal runs.

They are those of AWS's own tools in January 2027: cfn-lint 1.65, and for versions also the CDK
2.275. AWS keeps adding to both, so only the gaps below the newest are known not to exist. Pure.
"""

from __future__ import annotations

import re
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
_CLASS: Final = re.compile(r"db\.([a-z])([0-9]+)([a-z]*)\..*")
"""The letter, the generation and the variant of an instance class: r, 6 and gd in db.r6gd.large."""


def may_have_class(engine: str, name: str) -> bool:
    """Whether an Aurora engine has an instance class, or may have got its family since.

    That is a later generation of a variant, such as r8i after r7i, or of the whole letter.
    """
    if name in CLASSES[engine] or not (asked := _CLASS.fullmatch(name)):
        return name in CLASSES[engine]
    of_letter = [x for x in map(_CLASS.fullmatch, CLASSES[engine]) if x and x[1] == asked[1]]
    # r5 and t3 have no successors without a variant: db.r6.large is a misspelling.
    of_variant = [each for each in of_letter if each[3] and each[3] == asked[3]]
    generations = [int(each[2]) for each in of_variant or of_letter]
    return bool(generations) and int(asked[2]) > max(generations)


def may_have_version(inventory: Inventory, version: str) -> bool:
    """Whether Aurora or this fleet has a version that Boreal can run, or Aurora may have got it
    since: it is newer than all of its series, such as 17 or 3.10, or of a newer series.
    """
    if version in _known_versions(inventory):
        return True
    series, _, last = version.rpartition(".")
    if series in _LAST_NUMBERS:
        return last.isdecimal() and int(last) > max(_LAST_NUMBERS[series])
    asked = numbers_of(version)
    siblings = [each for each in map(numbers_of, _LAST_NUMBERS) if each[:2] == asked[:2]]
    return bool(siblings) and asked > max(siblings)


def numbers_of(version: str) -> tuple[int, ...]:
    """The numbers in an EngineVersion, by which versions are ordered."""
    return tuple(map(int, re.findall(r"[0-9]{1,4}", version)))


def _known_versions(inventory: Inventory) -> frozenset[str]:
    """Aurora's versions, and those that this fleet has a build of, runs or reports."""
    databases = [*inventory.clusters.values(), *inventory.snapshots.values()]
    return VERSIONS.union(
        (each.version for each in inventory.listing.builds),
        (each.state.engine_version for each in databases),
        (each.options["EngineVersion"] for each in databases),
    )
