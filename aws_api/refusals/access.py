"""What AWS refuses of logins, master passwords and clusters without a VPC."""

from __future__ import annotations

from typing import Final

from aws_api.refusals import Refusal

_GUIDE: Final = "https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide"
_API: Final = "https://docs.aws.amazon.com/AmazonRDS/latest/APIReference"
_EXPRESS: Final = f"{_GUIDE}/CHAP_GettingStartedAurora.AuroraPostgreSQL.ExpressConfig.html"
_COMBINATION: Final = "InvalidParameterCombination"

# These two are logins. The instances and the proxies refuse them, by the cluster's own setting.
TOKEN_WHILE_DISABLED: Final = Refusal(
    what="a login with an IAM token while the cluster's IAM authentication is off",
    code="28000",
    source=f"{_GUIDE}/UsingWithRDS.IAMDBAuth.html",
)
PROXY_STARTUP: Final = Refusal(
    what="`options`, or a setting such as `statement_timeout`, in a PostgreSQL login at RDS Proxy",
    code="0A000",
    source=f"{_GUIDE}/rds-proxy-connecting.html",
)

SECRET_KEY: Final = Refusal(
    what="`MasterUserSecretKmsKeyId` in a call that does not turn `ManageMasterUserPassword` on",
    code=_COMBINATION,
    source=f"{_API}/API_ModifyDBCluster.html",
)
NOT_MANAGED: Final = Refusal(
    what="turning `ManageMasterUserPassword` off for a password that is not managed",
    code=_COMBINATION,
    source=f"{_API}/API_ModifyDBCluster.html",
)
EXPRESS_OPTION: Final = Refusal(
    what="a version, port, key, parameter group, storage type or the Data API together with "
    "`WithExpressConfiguration`",
    code=_COMBINATION,
    source=_EXPRESS,
)
NETWORK: Final = Refusal(
    what="a cluster with both or neither of a VPC and an internet access gateway, or one without "
    "a VPC that lacks IAM authentication or is given a master password",
    code=_COMBINATION,
    source=f"{_API}/API_CreateDBCluster.html",
)
NEEDS_VPC: Final = Refusal(
    what="a proxy, global cluster, zero-ETL integration or blue/green deployment for a cluster "
    "without a VPC",
    code=_COMBINATION,
    source=_EXPRESS,
)

REFUSALS: Final = (
    TOKEN_WHILE_DISABLED,
    PROXY_STARTUP,
    SECRET_KEY,
    NOT_MANAGED,
    EXPRESS_OPTION,
    NETWORK,
    NEEDS_VPC,
)
