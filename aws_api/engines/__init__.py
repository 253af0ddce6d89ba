"""The engine-specific parts of the RDS API, looked up by AWS's names or by the catalog's."""

from __future__ import annotations

from typing import Final

from aws_api.engines import mysql, postgres
from aws_api.engines.interface import Engine, Family
from aws_api.wire.errors import AwsError
from boreal.engines import POSTGRES

ENGINES: Final = (postgres.ENGINE, mysql.ENGINE)
RDS_ENGINES: Final = {each.name: each for each in (postgres.RDS_ENGINE, mysql.RDS_ENGINE)}
"""Those of RDS instances, by name."""
FAMILIES: Final = {
    family.name: (each, family)
    for each in (*ENGINES, *RDS_ENGINES.values())
    for family in each.families
}
"""By the name of a parameter group family."""
_IN_CATALOG: Final = {each.catalog_name: each for each in ENGINES}


def named(name: str) -> Engine:
    """The engine of an `Engine` parameter. Raises AwsError."""
    for each in ENGINES:
        if each.name == name:
            return each
    known = " and ".join(each.name for each in ENGINES)
    raise AwsError(
        "InvalidParameterValue",
        f"Invalid DB engine: {name}. Boreal has {known} for DB clusters, and "
        f"{' and '.join(RDS_ENGINES)} for DB instances without a cluster.",
    )


def rds_of(engine: Engine) -> Engine:
    """The engine of the RDS instances that migrate to an Aurora engine."""
    return next(each for each in RDS_ENGINES.values() if each.catalog_name == engine.catalog_name)


def in_catalog(name: str) -> Engine:
    """The engine of a catalog entry. Those of earlier releases name none."""
    return _IN_CATALOG[name or POSTGRES]


def family_named(name: str) -> tuple[Engine, Family]:
    """A `DBParameterGroupFamily` and its engine. Raises AwsError."""
    if name not in FAMILIES:
        raise AwsError(
            "InvalidParameterValue",
            f"ParameterGroupFamily {name} is not a valid parameter group family. Boreal has "
            f"{', '.join(FAMILIES)}.",
        )
    return FAMILIES[name]
