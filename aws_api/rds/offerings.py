"""Handlers that list the offered engine versions and instance classes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from aws_api import engines
from aws_api.engines.interface import Engine, Family
from aws_api.rds import describe, storage_types
from aws_api.rds.aurora_releases import CLASSES, may_have_class, may_have_version
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.inventory import Inventory
from aws_api.rds.maintenance import newer_builds, stands_for_postgis
from aws_api.rds.roles import FEATURES
from aws_api.rds.validation import MAXIMUM, MINIMUM
from boreal.engines import POSTGRES
from boreal.model.capacity import COMMON_MAX_ACU, MAX_ACU
from boreal.model.instance_class import size_of_class

_RDS_CLASSES: Final = ("db.t4g.micro", "db.t4g.medium", "db.m6g.large", "db.r6g.large")


async def versions(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBEngineVersions: list the engine versions with their upgrade targets."""
    inventory, shown = await context.inventory(), []
    for engine in _offered(parameters):
        builds, exists = newer_builds(inventory, engine), _existence(context, inventory, engine)
        found = [
            _version(engine, family, version, _upgrade_targets(inventory, engine, family, version))
            for family in engine.families
            for version in _matching(family, parameters.get("EngineVersion", family.major), builds)
            if exists(version)
            and parameters.get("Engine", engine.name) == engine.name
            and parameters.get("DBParameterGroupFamily", family.name) == family.name
        ]
        default = [each for each in found if each["EngineVersion"] == engine.default_version]
        shown += (default or found[-1:]) if parameters.get("DefaultOnly") else found
    return {"DBEngineVersions": shown}


def _offered(parameters: Parameters) -> Sequence[Engine]:
    """The engines to list: Aurora's, unless the call asks for an engine of RDS instances."""
    of_instances = engines.RDS_ENGINES.get(parameters.get("Engine", ""))
    return (of_instances,) if of_instances else engines.ENGINES


def _existence(context: RdsContext, inventory: Inventory, engine: Engine) -> Callable[[str], bool]:
    """A function that says whether a new database may have a version that Boreal can run."""
    if engine.is_aurora and context.like_aurora():
        return partial(may_have_version, inventory)
    return lambda _: True


def _matching(family: Family, asked: str, builds: Sequence[str] = ()) -> list[str]:
    """A family's listed versions that begin with `asked`, or else `asked` itself if it is valid."""
    known = dict.fromkeys((*family.versions, *filter(family.accepted.fullmatch, builds)))
    listed = [each for each in known if f"{each}.".startswith(f"{asked}.")]
    return listed or ([asked] if family.accepted.fullmatch(asked) else [])


def _upgrade_targets(
    inventory: Inventory, engine: Engine, family: Family, version: str
) -> list[Result]:
    """A version's ValidUpgradeTarget list. The targets have PostGIS exactly if the version has."""
    postgis = stands_for_postgis(inventory, version)
    minor = newer_builds(inventory, engine, version, postgis=postgis)
    with_postgis = newer_builds(inventory, engine, postgis=True)
    major: list[str] = []
    for later in engine.families:
        if later.catalog_major > family.catalog_major:
            offered = (
                [*filter(later.accepted.fullmatch, with_postgis)] if postgis else later.versions
            )
            major += offered[-1:]
    return [
        {
            "Engine": engine.name,
            "EngineVersion": each,
            "Description": f"{engine.product} {each}",
            "AutoUpgrade": each in minor[-1:],
            "IsMajorVersionUpgrade": each in major,
        }
        for each in (*minor, *major)
    ]


def _version(engine: Engine, family: Family, version: str, targets: list[Result]) -> Result:
    capacity = {MINIMUM: 0, MAXIMUM: MAX_ACU if engine.catalog_name == POSTGRES else COMMON_MAX_ACU}
    return {
        "Engine": engine.name,
        "EngineVersion": version,
        "MajorEngineVersion": family.major,
        "DBParameterGroupFamily": family.name,
        "DBEngineDescription": f"Boreal: {engine.product} on a log-structured volume",
        "DBEngineVersionDescription": f"{family.runs}, whichever {family.major} is asked for",
        "ValidUpgradeTarget": targets,
        "ServerlessV2FeaturesSupport": capacity if engine.is_aurora else None,
        "SupportedEngineModes": ["provisioned"],
        "SupportsReadReplica": True,
        "SupportsGlobalDatabases": engine.is_aurora,
        "SupportsParallelQuery": False,
        "SupportedFeatureNames": list(FEATURES) if engine is engines.in_catalog(POSTGRES) else [],
        "SupportsLogExportsToCloudwatchLogs": True,
        "ExportableLogTypes": engine.log_types,
        "Status": "available",
    }


def _classes(engine: Engine, asked: str | None) -> Sequence[str]:
    """An engine's listed instance classes, or else the one that is `asked` for if it may exist."""
    listed = CLASSES.get(engine.name, _RDS_CLASSES)
    if asked is None:
        return listed
    is_newer = engine.is_aurora and size_of_class(asked) and may_have_class(engine.name, asked)
    return [asked] if asked in listed or is_newer else []


async def orderable(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeOrderableDBInstanceOptions: list the instance classes and storage types."""
    inventory = await context.inventory()
    return {
        "OrderableDBInstanceOptions": [
            {
                "Engine": engine.name,
                "EngineVersion": parameters.get("EngineVersion", engine.default_version),
                "DBInstanceClass": each,
                "LicenseModel": engine.license_model,
                "AvailabilityZones": [{"Name": zone} for zone in describe.zones(context)],
                "MultiAZCapable": False,
                "ReadReplicaCapable": True,
                "Vpc": True,
                "SupportsStorageEncryption": inventory.has_runtime,
                "StorageType": storage_type,
                "SupportsIAMDatabaseAuthentication": True,
                "SupportsPerformanceInsights": True,
                "SupportsEnhancedMonitoring": True,
                "SupportsClusters": engine.is_aurora,
                "SupportsGlobalDatabases": engine.is_aurora,
                "SupportedNetworkTypes": ["IPV4"],
                "SupportedEngineModes": ["provisioned"],
            }
            for engine in _offered(parameters)
            if parameters["Engine"] == engine.name
            and _existence(context, inventory, engine)(
                parameters.get("EngineVersion", engine.default_version)
            )
            and any(_matching(f, parameters.get("EngineVersion", f.major)) for f in engine.families)
            for each in _classes(engine, parameters.get("DBInstanceClass"))
            for storage_type in (
                storage_types.OF_AURORA if engine.is_aurora else storage_types.OF_RDS
            )
        ]
    }
