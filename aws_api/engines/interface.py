"""What the RDS API needs to know of an engine: its names, versions, parameters and accounts."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol

from aws_api.wire.errors import AwsError
from boreal.engines.versions import chosen_major
from boreal.errors import Refused

IMMEDIATE: Final = "immediate"
PENDING_REBOOT: Final = "pending-reboot"
CONNECT_S: Final = 10


class WrongPassword(Refused):
    """The database refused a login's password."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Login:
    """The address and credentials with which the service connects to a cluster's writer."""

    host: str
    port: int
    user: str
    password: str = field(repr=False)
    authority: Path | None
    """The CA that must have signed the server's certificate; None: TLS if the server has it.
    The host is not verified, because the certificate names the hosts that clients use."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MasterUser:
    """The wanted state of a master user."""

    name: str
    password: str = field(repr=False)
    """The password to set; empty to leave it unchanged."""
    database: str
    """The cluster's `DatabaseName`, or empty. The database is created together with the user, and
    is not recreated if it is dropped later.
    """
    needs_database: bool
    """Whether to create the database although the user exists."""
    uses_iam: bool | None = None
    """Whether the user logs in with IAM tokens; None to leave that unchanged. PostgreSQL only."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Family:
    """A parameter group family, which covers the engine versions of one major version."""

    name: str
    major: str
    accepted: re.Pattern[str]
    versions: tuple[str, ...]
    """The engine versions that the API lists, oldest first. The last one is the default."""
    settings: Mapping[str, str] = field(default_factory=dict, hash=False)
    """The family's default settings, where they differ from those of the server release that
    runs.
    """
    defaults: Mapping[str, str] = field(default_factory=dict, hash=False)
    """The default settings that the family's instances choose by their version."""
    static: tuple[str, ...] = ()
    """The parameters that are static in this family, and dynamic in the engine's newer ones."""
    runs: str
    """The server release that really runs, whichever of the family's versions is asked for."""
    catalog_major: int = 0
    """The value of `ClusterSpec.major` for the family's clusters."""

    @property
    def default_group(self) -> str:
        """The name of the family's default parameter groups."""
        return f"default.{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Engine:
    """A database engine as the API names it: one of Aurora's, or the RDS engine that migrates to
    it.
    """

    name: str
    catalog_name: str
    product: str
    families: tuple[Family, ...]
    """The engine's parameter group families, oldest first."""
    port: int
    license_model: str
    log_types: tuple[str, ...]
    """The types of logs that AWS can export to CloudWatch Logs. Boreal does not write all."""
    usernames: re.Pattern[str]
    reserved_usernames: re.Pattern[str]
    check_database: Callable[[str], None]
    """A function that validates a `DatabaseName`, and raises AwsError for an invalid one."""
    apply_master_user: Callable[[Login, MasterUser], Awaitable[None]]
    """A function that creates the master user and its database if they are missing, and sets the
    password. It can be repeated after a failure, and open sessions continue. Raises WrongPassword
    or another BorealError.
    """

    @property
    def default_version(self) -> str:
        """The engine version of a cluster whose request names none."""
        return self.family_in_catalog(chosen_major(self.catalog_name, None)).versions[-1]

    def family_in_catalog(self, major: int) -> Family:
        """The newest family whose clusters have this `ClusterSpec.major`."""
        return next(each for each in reversed(self.families) if each.catalog_major == major)

    @property
    def is_aurora(self) -> bool:
        """Whether this is an engine of DB clusters (Aurora), rather than of RDS instances."""
        return self.name.startswith("aurora")

    def family_like(self, other: Family) -> Family:
        """The engine's own family that has the same major version as another engine's `other`."""
        return next(each for each in self.families if each.major == other.major)

    def family_of(self, version: str) -> Family:
        """The family of an `EngineVersion`. Raises AwsError."""
        for each in self.families:
            if each.accepted.fullmatch(version):
                return each
        examples = " or ".join(each.versions[-1] for each in self.families)
        runs = ", ".join(dict.fromkeys(each.runs for each in self.families))
        raise AwsError(
            "InvalidParameterCombination",
            f"Cannot find version {version} for {self.name}. Boreal runs {runs}: ask for a "
            f"version such as {examples}.",
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Parameter:
    """A setting as a parameter group lists it."""

    name: str
    description: str
    data_type: str
    allowed: str
    default: str
    is_static: bool
    is_modifiable: bool

    def describe(self, values: Mapping[str, str], methods: Mapping[str, str]) -> dict[str, Any]:
        """Describe the parameter for the API, given a group's values and apply methods.

        The value and ApplyMethod are shown as they were given: Terraform compares them with its
        own.
        """
        shown = {
            "ParameterName": self.name,
            "Description": self.description,
            "Source": "user" if self.name in values else "engine-default",
            "ApplyType": "static" if self.is_static else "dynamic",
            "ApplyMethod": methods.get(self.name, PENDING_REBOOT if self.is_static else IMMEDIATE),
            "DataType": self.data_type,
            "AllowedValues": self.allowed,
            "IsModifiable": self.is_modifiable,
            "ParameterValue": values.get(self.name, self.default),
        }
        return {key: value for key, value in shown.items() if value != ""}


class EngineParameters(Protocol):
    """Validates and lists the parameters of an engine's parameter groups. The methods block."""

    def check(self, stored: Mapping[str, str], chosen: Mapping[str, str]) -> None:
        """Raise BadUsage if a group with the `stored` values cannot take the `chosen` ones."""

    def listing(self, values: Mapping[str, str]) -> list[Parameter]:
        """All parameters of a parameter group that sets `values`, sorted by name."""
