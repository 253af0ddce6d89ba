"""The options that belong to a DB cluster, and that the calls for its instances refuse."""

from __future__ import annotations

from typing import Final

from aws_api.rds import options, validation
from aws_api.rds.context import Parameters, RdsContext
from aws_api.rds.resources import Cluster
from aws_api.refusals.members import REPEATED_OPTION
from aws_api.wire.errors import AwsError

_PROTECTION: Final = "DeletionProtection"
_NEVER_REPEATED: Final = {
    options.RETENTION: "backup retention",
    "PreferredBackupWindow": "backup window",
    "VpcSecurityGroupIds": "vpc security group",
}
"""The options that ModifyDBInstance is known to refuse even with the cluster's present value."""
_WORDS: Final = {
    **_NEVER_REPEATED,
    **dict.fromkeys(("Port", "DBPortNumber"), "database endpoint port number"),
    **dict.fromkeys(
        ("MasterUserPassword", "ManageMasterUserPassword", "RotateMasterUserPassword"),
        "master user password",
    ),
    "MasterUserSecretKmsKeyId": "master user secret KMS key",
    "MasterUserAuthenticationType": "master user authentication type",
    "MasterUsername": "master user name",
    "DBName": "database name",
    "DBSubnetGroupName": "DB subnet group",
    "EnableIAMDatabaseAuthentication": "IAM database authentication",
    "EngineLifecycleSupport": "engine lifecycle support",
    "EngineVersion": "engine version",
    "KmsKeyId": "KMS key",
    "StorageEncrypted": "storage encryption",
    "StorageType": "storage type",
    _PROTECTION: "deletion protection",
}
"""What a refusal calls each option. The words for backups, security groups, the port and the
password are from reports of AWS's answers.
"""
PARAMETERS: Final = frozenset(_WORDS)
_UNSET: Final = {
    **dict.fromkeys(("ManageMasterUserPassword", "RotateMasterUserPassword"), False),
    "MasterUserAuthenticationType": "password",
    "EngineLifecycleSupport": "open-source-rds-extended-support",
    "DBSubnetGroupName": "default",
    "VpcSecurityGroupIds": [],
}


def check_new(cluster: Cluster, parameters: Parameters) -> None:
    """Raise AwsError if CreateDBInstance asks for another value of an option of its cluster."""
    # Modules pass their network to every instance, also where the cluster has named none.
    network = {"DBSubnetGroupName", "VpcSecurityGroupIds"} - cluster.options.keys()
    for name in sorted(PARAMETERS & parameters.keys() - network):
        if not _is_repeated(cluster, name, parameters[name]):
            words = _WORDS[name] + (" period" if name == options.RETENTION else "")
            raise _refusal(
                name,
                f"The requested DB Instance will be a member of a DB Cluster. Set {words} for the "
                "DB Cluster.",
            )


def check_change(context: RdsContext, cluster: Cluster, parameters: Parameters) -> None:
    """Raise AwsError if ModifyDBInstance names an option of the instance's cluster."""
    for name in sorted(PARAMETERS & parameters.keys()):
        message = (
            f"The specified DB Instance is a member of a cluster. Modify {_WORDS[name]} for the DB "
            "Cluster using the ModifyDbCluster API"
        )
        if not _is_repeated(cluster, name, parameters[name]):
            raise _refusal(name, message)
        if name in _NEVER_REPEATED and parameters[name]:
            REPEATED_OPTION.enforce(f"{message}.", like_aurora=context.like_aurora())


def _is_repeated(cluster: Cluster, name: str, value: object) -> bool:
    """Whether a parameter only repeats the value that the instance has through its cluster."""
    present = {**_UNSET, **cluster.options, _PROTECTION: False}  # an instance is never protected
    stored = options.RESPONSE_NAMES.get(name, name)
    if name not in {options.RETENTION, "Port"}:  # AWS's refusal comes before that of their range
        value = validation.normalize(name, value)
    return stored in present and present[stored] == value


def _refusal(name: str, message: str) -> AwsError:
    if name == _PROTECTION:
        message = (
            "Deletion Protection can only be applied on the Cluster level, not for individual "
            "instances"
        )
    return AwsError("InvalidParameterCombination", message)
