"""Constraints on parameter values that the service model does not state, and that Boreal needs.

Those that only AWS needs are in `aws_api.refusals`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from aws_api import names
from aws_api.rds import storage_types
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage
from boreal.model.capacity import COMMON_MAX_ACU, MAX_ACU, STEP_ACU, CapacityRange
from boreal.model.maintenance import Window
from boreal.names import MAX_BACKTRACK_WINDOW_S

_RANGES: Final[Mapping[str, tuple[int, int]]] = {
    "BackupRetentionPeriod": (1, 35),
    "StandaloneBackupRetentionPeriod": (0, 35),
    "BacktrackWindow": (0, MAX_BACKTRACK_WINDOW_S),
    "Port": (1150, 65_535),
}
_INT: Final = 2**31 - 1
_MAX_CHARACTERS: Final = 255
_LONGER_TEXTS: Final = (
    (re.compile(r"DataFilter|PreSignedUrl"), 25_600),
    (re.compile(r"ParameterValue|AllowedValues|InitQuery"), 4096),
    (re.compile(r".*(Arn|KeyId|Description)|(Source|Resource|Replication|Snapshot).*"), 2048),
)
"""The length limits for text parameters that may be longer than usual, by a pattern for the
parameter's name. The last pattern is for parameters that may be ARNs.
"""
_MAX_MEMBERS: Final = 50
_LONGER_LISTS: Final = {"Parameters": 1000, "SourceIds": 1000, "Auth": 200}
_STORE_NO_TEXT: Final = ("Describe", "List", "Download", "Delete", "Remove")
"""The prefixes of the operations that store no text. Their parameters' lengths are not checked, so
that they still reach what an earlier release stored under a longer name.
"""
CERTIFICATES: Final = ("rds-ca-rsa2048-g1", "rds-ca-rsa4096-g1", "rds-ca-ecc384-g1")
"""The identifiers of RDS's certificate authorities, the default first."""
_ZONE_LETTERS: Final = "abcdef"
"""The letters that end the names of availability zones. AWS's regions have up to six zones."""
MINIMUM: Final = "MinCapacity"
MAXIMUM: Final = "MaxCapacity"
PAUSE: Final = "SecondsUntilAutoPause"
PAUSE_S: Final = range(300, 86_401)
_HALF_HOUR: Final = 30
_DAY: Final = 24 * 60
_TIME: Final = r"([01]\d|2[0-3]):([0-5]\d)"
_DAILY: Final = re.compile(rf"{_TIME}-{_TIME}", re.ASCII)


def normalize(name: str, value: Any) -> Any:
    """Validate a parameter's value, and return it as responses show it. Raises AwsError."""
    if name in _RANGES:
        _check_range(name, value, *_RANGES[name])
    check = _CHECKS.get(name)
    return check(value) if check else value


def check_counts(parameters: Mapping[str, Any]) -> None:
    """Raise AwsError for impossible page sizes and counts."""
    _check_range("MaxRecords", parameters.get("MaxRecords", 1), 1, _INT)
    for name in ("NumberOfLines", "Duration"):
        _check_range(name, parameters.get(name, 0), 0, _INT)


def check_identifiers(operation: str, parameters: Mapping[str, Any]) -> None:
    """Raise AwsError for an internal identifier in any call but a Describe call.

    IAM policies know those resources under other ARNs.
    """
    for name, value in () if operation.startswith("Describe") else parameters.items():
        is_identifier = name.endswith(("Identifier", "Arn")) or name == "ResourceName"
        # Some handlers take the identifier from an ARN twice.
        if is_identifier and names.is_internal(names.plain(names.plain(value))):
            raise _invalid(
                f"{value[:300]} stands for an RDS instance or a branch. Use the calls for those."
            )


def check_sizes(operation: str, parameters: Mapping[str, Any]) -> None:
    """Raise AwsError for a text or list that is too long to store. RDS's model has few bounds."""
    if not operation.startswith(_STORE_NO_TEXT):
        _check_size(operation, parameters)


def _check_size(name: str, value: object) -> None:
    if isinstance(value, str):
        limits = (limit for pattern, limit in _LONGER_TEXTS if pattern.fullmatch(name))
        if len(value) > (most := next(limits, _MAX_CHARACTERS)):
            raise _invalid(f"{name} has {len(value)} characters. It can have {most} at the most.")
    elif isinstance(value, Mapping):
        for key in value.keys() - {"Tags"}:  # `tags.added` checks those
            _check_size(key, value[key])
    elif isinstance(value, list):
        if len(value) > (most := _LONGER_LISTS.get(name, _MAX_MEMBERS)):
            raise _invalid(f"{name} has {len(value)} members. It can have {most} at the most.")
        for member in value:
            _check_size(name, member)


def check_zones(regions: Sequence[str], parameters: Mapping[str, Any]) -> None:
    """Raise AwsError for an availability zone that is in none of the regions."""
    single = parameters.get("AvailabilityZone")
    known = {region + letter for region in regions if region for letter in _ZONE_LETTERS}
    for zone in (*parameters.get("AvailabilityZones", ()), *([single] if single else ())):
        if zone not in known:
            raise _invalid(f"{zone} is not a zone of {regions[0]}, such as {regions[0]}a.")


def check_certificate(given: str) -> str:
    """Validate a CACertificateIdentifier, and return it. Raises AwsError for an unknown one."""
    if given not in CERTIFICATES:
        message = f"Certificate not found: {given[:100]}. There are {', '.join(CERTIFICATES)}."
        raise AwsError("CertificateNotFoundFault", message)
    return given


def _check_range(name: str, value: int, least: int, most: int) -> None:
    if not least <= value <= most:
        raise _invalid(f"Invalid {name}: {value}. It must be between {least} and {most}.")


def _invalid(message: str) -> AwsError:
    return AwsError("InvalidParameterValue", message)


def capacity_range(scaling: Mapping[str, Any]) -> CapacityRange:
    """The range of a ServerlessV2ScalingConfiguration. A bound that is left out is a wide one."""
    least = scaling.get(MINIMUM, STEP_ACU)
    most = COMMON_MAX_ACU if least <= COMMON_MAX_ACU else MAX_ACU
    return CapacityRange(min_acu=least, max_acu=scaling.get(MAXIMUM, most))


def _capacity(given: Mapping[str, Any]) -> Mapping[str, Any]:
    refusal = _invalid(
        f"Serverless v2 capacity goes from 0 to {MAX_ACU} ACUs in steps of {STEP_ACU}, and "
        "MaxCapacity is at least 1 and at least MinCapacity."
    )
    capacity = capacity_range(given)
    try:
        capacity.check()
    except BadUsage:
        raise refusal from None
    if capacity.max_acu < 1:
        raise refusal
    if given.get(PAUSE, PAUSE_S.start) not in PAUSE_S:
        raise _invalid(f"{PAUSE} is {PAUSE_S.start} to {PAUSE_S.stop - 1}.")
    return given


def _backup_window(given: str) -> str:
    found = _DAILY.fullmatch(given)
    if found is None:
        raise _invalid(f"Invalid backup window format: {given}. Should be hh24:mi-hh24:mi.")
    start, end = _minute(*found.group(1, 2)), _minute(*found.group(3, 4))
    if (end - start) % _DAY < _HALF_HOUR:
        raise _invalid("The backup window must be at least 30 minutes.")
    return given


def _maintenance_window(given: str) -> str:
    if not given:
        raise _invalid("The maintenance window must not be empty.")
    try:
        Window.parse(given)
    except BadUsage as error:
        raise _invalid(f"Invalid maintenance window: {error.message}.") from None
    return given.lower()


def _minute(hours: str, minutes: str) -> int:
    return int(hours) * 60 + int(minutes)


_CHECKS: Final[Mapping[str, Callable[[Any], Any]]] = {
    "ServerlessV2ScalingConfiguration": _capacity,
    "PreferredBackupWindow": _backup_window,
    "PreferredMaintenanceWindow": _maintenance_window,
    "CACertificateIdentifier": check_certificate,
    storage_types.OPTION: storage_types.normalize,
}
