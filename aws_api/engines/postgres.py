"""PostgreSQL's settings as RDS parameters. Values are checked by starting a real PostgreSQL."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from boreal.engines.postgres import settings
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.engines.postgres.installation import BUNDLED
from boreal.engines.postgres.trial_start import Setting
from boreal.errors import BadUsage

IMMEDIATE: Final = "immediate"
PENDING_REBOOT: Final = "pending-reboot"
_DATA_TYPES: Final = {"bool": "boolean", "real": "float", "enum": "string"}
"""RDS's names, where they differ from PostgreSQL's."""
_OF_THE_EXTENSION: Final = {
    name: Setting(
        name=name,
        value=default,
        context=context,
        kind="bool",
        default=default,
        allowed="0,1",
        description=description,
    )
    for name, context, default, description in (
        (settings.FORCE_SSL, "sighup", "0", "Refuses connections without TLS."),
        (settings.LOGICAL_REPLICATION, "postmaster", "1", "Logical replication is always on."),
    )
}
"""Boreal's extension defines these on every instance."""


@dataclass(frozen=True, slots=True)
class PostgresParameters:
    """The parameters of the PostgreSQL that the instances run. Its methods block."""

    engine_dir: Path
    installation: str = BUNDLED

    def check(self, stored: Mapping[str, str], chosen: Mapping[str, str]) -> None:
        """Raise BadUsage if a group with the `stored` values cannot take the `chosen` ones.

        Only its preloaded libraries count: a bad stored value must not block a change.
        """
        values = {**_libraries(stored), **chosen}
        settings.check(self._binaries(), values)
        if unknown := sorted(chosen.keys() - self._known(values).keys()):
            raise BadUsage(f"{unknown[0]} cannot be changed: PostgreSQL has no such setting.")

    def describe(
        self, values: Mapping[str, str], methods: Mapping[str, str]
    ) -> list[dict[str, Any]]:
        """All parameters of a group that sets these values with these apply methods."""
        known = self._known(values)
        return [_parameter(known[name], values, methods) for name in sorted(known)]

    def _binaries(self) -> PostgresBinaries:
        return find_binaries(self.engine_dir, self.installation)

    def _known(self, values: Mapping[str, str]) -> Mapping[str, Setting]:
        """The libraries that a group preloads add their settings."""
        try:
            return {**settings.check(self._binaries(), _libraries(values)), **_OF_THE_EXTENSION}
        except BadUsage:  # `check` reports a bad library
            return {**settings.catalog(self._binaries()), **_OF_THE_EXTENSION}


def _libraries(values: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in values.items() if name == settings.PRELOADED}


def _parameter(
    setting: Setting, values: Mapping[str, str], methods: Mapping[str, str]
) -> dict[str, Any]:
    """Value and ApplyMethod are as they were given: Terraform compares them with its own."""
    usual_method = PENDING_REBOOT if setting.is_static else IMMEDIATE
    shown = {
        "ParameterName": setting.name,
        "Description": setting.description,
        "Source": "user" if setting.name in values else "engine-default",
        "ApplyType": "static" if setting.is_static else "dynamic",
        "ApplyMethod": methods.get(setting.name, usual_method),
        "DataType": _DATA_TYPES.get(setting.kind, setting.kind),
        "AllowedValues": setting.allowed,
        "IsModifiable": setting.context != "internal" and settings.refusal(setting.name) is None,
        "ParameterValue": values.get(setting.name, setting.default),
    }
    return {key: value for key, value in shown.items() if value != ""}
