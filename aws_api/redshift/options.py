"""Validates the options of namespaces and workgroups. Pure.

An option that promises something that Boreal does not do is refused.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from aws_api.wire.errors import AwsError

NAMESPACE: Final = ("adminUsername", "defaultIamRoleArn", "iamRoles")
WORKGROUP: Final = (
    *("baseCapacity", "maxCapacity", "pricePerformanceTarget", "trackName", "ipAddressType"),
    *("subnetIds", "securityGroupIds", "enhancedVpcRouting"),
)
"""The options of a workgroup. Like a namespace's, they are stored and returned without effect."""

_NO_LOGIN: Final = "A workgroup has no endpoint and no users. Use the Data API, redshift-data."
_NO_KEY: Final = "The warehouse's files are not encrypted. Put them on an encrypted disk."
_REASONS: Final = {
    **dict.fromkeys(("port", "publiclyAccessible", "manageAdminPassword"), _NO_LOGIN),
    "kmsKeyId": _NO_KEY,
    "finalSnapshotName": "A namespace has no snapshots.",
}
_MAX_CHARACTERS: Final = 4096
_EITHER: Final = ("true", "false")
_CONFIG: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("enable_case_sensitive_identifier", "auto_mv", "require_ssl"), _EITHER),
    "enable_user_activity_logging": _EITHER,
    "use_fips_ssl": ("false",),
    "datestyle": ("ISO, MDY",),
    "query_group": ("default",),
    "search_path": ("$user, public", "public"),
}
"""The accepted values of each of `configParameters`: those that hold in Boreal, or have no effect
there.
"""


def invalid(message: str) -> AwsError:
    """The error for a parameter that is refused."""
    return AwsError("ValidationException", message)


def accept(
    parameters: Mapping[str, Any], stored: Collection[str], handled: Collection[str]
) -> dict[str, Any]:
    """Return the parameters named in `stored`, as options to store.

    Raises AwsError for any other that is not `handled`, unless it is false or empty.
    """
    for name, value in parameters.items():
        if name in stored and len(str(value)) > _MAX_CHARACTERS:
            raise invalid(f"{name} has more than {_MAX_CHARACTERS} characters.")
        if value and name not in stored and name not in handled:
            why = _REASONS.get(name, "Leave this parameter out.")
            raise invalid(f"Boreal has no {name}. {why}")
    return {name: value for name, value in parameters.items() if name in stored}


def config_parameters(given: Iterable[Mapping[str, str]]) -> dict[str, str]:
    """Validate a workgroup's `configParameters`, and convert them to a dict. Raises AwsError."""
    values = {each.get("parameterKey", ""): each.get("parameterValue", "") for each in given}
    for key, value in values.items():
        if key not in _CONFIG:
            raise invalid(
                f"Boreal has no config parameter {key[:80]!r}. It has {', '.join(_CONFIG)}. "
                "Limits on time and memory are options of the warehouse: see "
                "`boreal docs warehouse`."
            )
        if value.lower() not in map(str.lower, _CONFIG[key]):
            raise invalid(f"With Boreal {key} can only be {' or '.join(map(repr, _CONFIG[key]))}.")
    return values
