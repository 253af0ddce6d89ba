"""Options of the Create, Modify and Restore calls: each is honoured, or the call is refused.

A parameter is stored with the resource, handled by the call itself, or `FIXED` to the values that
Boreal supports. Any other one is refused, so that none is silently ignored.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from aws_api.rds import monitoring, storage_types, validation
from aws_api.wire.errors import AwsError
from boreal.model.maintenance import DEFAULT_WINDOW

SCALING: Final = "ServerlessV2ScalingConfiguration"
WINDOW: Final = "PreferredMaintenanceWindow"
AUTO_UPGRADE: Final = "AutoMinorVersionUpgrade"
CLUSTER_GROUP: Final = "DBClusterParameterGroupName"
INSTANCE_GROUP: Final = "DBParameterGroupName"
IAM_AUTHENTICATION: Final = "IAMDatabaseAuthenticationEnabled"
IN_VPC: Final = "VPCNetworkingEnabled"
GATEWAY: Final = "InternetAccessGatewayEnabled"
RETENTION: Final = "BackupRetentionPeriod"
"""The option for the backup retention in days. A cluster keeps it in
`ClusterSpec.backup_retention_days`, and a snapshot stores that of its cluster.
"""
DEFAULT_RETENTION_DAYS: Final = 1
STANDALONE: Final = "Standalone"
"""The cluster option that holds the options which only an RDS instance has, so that its snapshots
have them too.
"""
STANDALONE_RETENTION: Final = "StandaloneBackupRetentionPeriod"
"""The internal parameter for an RDS instance's backup retention, which can be 0. Like STANDALONE,
it is not one of AWS's parameters.
"""
CLUSTER: Final = (
    *(RETENTION, "PreferredBackupWindow", WINDOW),
    *("VpcSecurityGroupIds", "DBSubnetGroupName", "AvailabilityZones", CLUSTER_GROUP, SCALING),
    *("EngineVersion", AUTO_UPGRADE, "EngineLifecycleSupport", "BacktrackWindow"),
    *("EnableIAMDatabaseAuthentication", "EnableHttpEndpoint", "DeletionProtection"),
    *("CopyTagsToSnapshot", "KmsKeyId", "StorageEncrypted", storage_types.OPTION),
    *("EnableVPCNetworking", "EnableInternetAccessGateway"),
    *(STANDALONE, STANDALONE_RETENTION),
)
INSTANCE: Final = (
    *("DBInstanceClass", INSTANCE_GROUP, WINDOW, "PromotionTier"),
    *("AvailabilityZone", "CACertificateIdentifier", "CopyTagsToSnapshot", AUTO_UPGRADE),
    "PubliclyAccessible",
)
CROSS_REGION: Final = ("PreSignedUrl", "SourceRegion")
"""The parameters that on AWS prove the caller's rights in a source's region. Boreal needs no such
proof, because linked regions are one account.
"""
RESPONSE_NAMES: Final = {
    "EnableIAMDatabaseAuthentication": IAM_AUTHENTICATION,
    "EnableHttpEndpoint": "HttpEndpointEnabled",
    "EnableVPCNetworking": IN_VPC,
    "EnableInternetAccessGateway": GATEWAY,
    STANDALONE_RETENTION: RETENTION,
}
"""Options that responses name differently. They are stored under those names."""
DEFAULTS: Final[Mapping[str, Any]] = {
    "PreferredBackupWindow": "03:00-03:30",
    WINDOW: DEFAULT_WINDOW,
    "CopyTagsToSnapshot": False,
    "StorageEncrypted": False,
    IAM_AUTHENTICATION: False,
    storage_types.OPTION: storage_types.STANDARD,
    monitoring.MODE: "standard",
}
_FORWARDING: Final = ("EnableGlobalWriteForwarding", "EnableLocalWriteForwarding")
_NO_FORWARDING: Final = (
    " Write forwarding needs changes to the database engine, and Boreal runs stock ones. Send "
    "writes to the cluster's endpoint, or to the global cluster's, which follows the primary."
)
FIXED: Final[Mapping[str, Collection[Any]]] = {
    "EngineMode": ("provisioned",),
    "NetworkType": ("IPV4",),
    "PubliclyAccessible": (False,),
    "MultiAZ": (False,),
    **dict.fromkeys(("DedicatedLogVolume", "EnableCustomerOwnedIp", "MultiTenant"), (False,)),
    "BackupTarget": ("region",),
    **dict.fromkeys(_FORWARDING, (False,)),
    "EnableLimitlessDatabase": (False,),
    "ApplyImmediately": (True, False),
    "AllowMajorVersionUpgrade": (True, False),
    "DeleteAutomatedBackups": (True, False),
    "MasterUserAuthenticationType": ("password",),
}


def accept(
    parameters: Mapping[str, Any], stored: Collection[str], handled: Collection[str]
) -> dict[str, Any]:
    """Validate a call's parameters, and return those named in `stored` as options to store.

    Raises AwsError for a parameter that cannot be honoured.
    """
    values = {name: validation.normalize(name, value) for name, value in parameters.items()}
    for name, value in values.items():
        if name in stored or name in handled:
            continue
        if name not in FIXED:
            raise AwsError(
                "InvalidParameterCombination", f"Boreal has no {name}. Leave this parameter out."
            )
        if value not in FIXED[name]:
            allowed = " or ".join(map(str, FIXED[name]))
            raise AwsError(
                "InvalidParameterCombination",
                f"With Boreal {name} can only be {allowed}, not {value}."
                + (_NO_FORWARDING if name in _FORWARDING else ""),
            )
    return {
        RESPONSE_NAMES.get(name, name): value for name, value in values.items() if name in stored
    }
