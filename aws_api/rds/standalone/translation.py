"""Translates an RDS instance's parameters to a DB cluster's, and the errors back. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from aws_api import engines, names
from aws_api.engines.interface import Engine
from aws_api.rds import master_user, options, storage_types
from aws_api.wire.errors import AwsError

Options = Mapping[str, Any]

_OF_THE_CLUSTER: Final = {
    *(*master_user.PARAMETERS, "MasterUsername", "RotateMasterUserPassword", "Port"),
    *("VpcSecurityGroupIds", "DBSubnetGroupName", options.WINDOW, "PreferredBackupWindow"),
    *("StorageEncrypted", "KmsKeyId", "CopyTagsToSnapshot", "DeletionProtection"),
    *("EnableIAMDatabaseAuthentication", "EngineLifecycleSupport", "DatabaseInsightsMode"),
    *("EnableCloudwatchLogsExports", "CloudwatchLogsExportConfiguration"),
    *("ApplyImmediately", "AllowMajorVersionUpgrade", options.AUTO_UPGRADE),
}
_RENAMED: Final = {
    "DBName": "DatabaseName",
    "DBPortNumber": "Port",
    options.RETENTION: options.STANDALONE_RETENTION,
}
_OWN: Final = (
    *("EngineVersion", "AllocatedStorage", "MaxAllocatedStorage"),
    *("StorageType", "Iops", "StorageThroughput"),
)
"""The parameters of an RDS instance that are stored in `options.STANDALONE` and reported. The
volume is Aurora's, whatever storage they ask for.
"""
_KEPT: Final = (*_OWN, "DBInstanceClass")
"""All parameters that `options.STANDALONE` stores. The class is among them as the default for an
instance that is restored from a snapshot.
"""
_STORAGE_GIB: Final = range(5, 65_537)
_CODES: Final = {
    "InvalidDBClusterStateFault": "InvalidDBInstanceStateFault",
    "DBClusterNotFoundFault": "DBInstanceNotFoundFault",
    "DBClusterAlreadyExistsFault": "DBInstanceAlreadyExistsFault",
    "DBClusterQuotaExceededFault": "InstanceQuotaExceededFault",
    "DBClusterSnapshotAlreadyExistsFault": "DBSnapshotAlreadyExistsFault",
    "DBClusterSnapshotNotFoundFault": "DBSnapshotNotFoundFault",
    "InvalidDBClusterSnapshotStateFault": "InvalidDBSnapshotStateFault",
}
_WORDS: Final = {
    f" {names.STANDALONE}": " ",
    options.STANDALONE_RETENTION: options.RETENTION,
    "DB cluster": "DB instance",
    "DB Cluster": "DB instance",
    "DbCluster": "DB instance",
    "protected Cluster": "protected DB Instance",
    "cluster snapshot": "snapshot",
}


def split(
    engine: Engine, present: Options, parameters: Options
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Split an RDS instance's parameters into those for the internal DB cluster behind it, and
    those for that cluster's only instance. Raises AwsError.

    `engine` is the RDS instance's, and `present` is its `options.STANDALONE` so far.
    """
    own = {**present, **{name: parameters[name] for name in _KEPT if name in parameters}}
    own = {"EngineVersion": engine.default_version, "StorageType": storage_types.OF_RDS[0], **own}
    _check(own, parameters)
    cluster = {name: value for name, value in parameters.items() if name in _OF_THE_CLUSTER}
    cluster |= {new: parameters[old] for old, new in _RENAMED.items() if old in parameters}
    cluster |= {options.STANDALONE: own, "EngineVersion": _aurora_version(engine, own)}
    taken = {*_OF_THE_CLUSTER, *_RENAMED, *_OWN, "OptionGroupName"}
    return cluster, {name: value for name, value in parameters.items() if name not in taken}


def _aurora_version(engine: Engine, own: Options) -> str:
    """The Aurora version of the cluster behind an RDS instance, which its Aurora read replica and
    restored clusters inherit.
    """
    version = str(own["EngineVersion"])
    family = engines.in_catalog(engine.catalog_name).family_like(engine.family_of(version))
    return version if family.accepted.fullmatch(version) else family.versions[-1]


def _check(own: Options, parameters: Options) -> None:
    if own.get("AllocatedStorage", 0) not in _STORAGE_GIB:
        least, most = _STORAGE_GIB[0], _STORAGE_GIB[-1]
        message = f"Invalid storage size. Give AllocatedStorage from {least} to {most} GiB."
        raise AwsError("InvalidParameterCombination", message)
    if own["StorageType"] not in storage_types.OF_RDS:
        known = ", ".join(storage_types.OF_RDS)
        message = f"Invalid StorageType: {own['StorageType']}. There are {known}."
        raise AwsError("StorageTypeNotSupportedFault", message)
    if not (group := parameters.get("OptionGroupName", "default:")).startswith("default:"):
        message = f"Option group {group} not found. Boreal has only the default ones."
        raise AwsError("OptionGroupNotFoundFault", message)


@contextmanager
def errors() -> Iterator[None]:
    """Turn the errors of a DB cluster's handlers into those of an RDS instance."""
    try:
        yield
    except AwsError as error:
        message = f" {error.message}"
        for old, new in _WORDS.items():
            message = message.replace(old, new)
        raise AwsError(_CODES.get(error.code, error.code), message[1:]) from error
