"""Aurora PostgreSQL: its versions, and its settings as RDS parameters."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from aws_api.engines.interface import Engine, Family, Parameter
from aws_api.engines.postgres_master_user import apply_master_user
from boreal.engines import POSTGRES, majors
from boreal.engines.postgres import settings
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.engines.postgres.build_choices import default_source
from boreal.engines.postgres.defaults import PREWARM, defaults_of
from boreal.engines.postgres.installation import BUNDLED
from boreal.engines.postgres.trial_start import Setting
from boreal.engines.versions import release_of
from boreal.errors import BadUsage
from boreal.model import like_aurora
from boreal.model.capacity import DEFAULT_SCALE_DOWN_S, MAX_SCALE_DOWN_S, SCALE_DOWN_SETTING
from boreal.model.eviction import EVICTION_SETTING, MAX_EVICTION_MIB
from boreal.model.regions import MAX_RPO_S, RPO_SETTING

_DATA_TYPES: Final = {"bool": "boolean", "real": "float", "enum": "string"}
"""RDS's names for the data types of settings, where they differ from PostgreSQL's."""
_OF_THE_EXTENSION: Final = {
    name: Setting(
        name=name,
        value=default,
        context=context,
        kind="bool" if default.isdecimal() else "string",
        default=default,
        allowed="0,1" if default.isdecimal() else "",
        description=description,
    )
    for name, context, default, description in (
        (settings.FORCE_SSL, "sighup", "0", "Refuses connections without TLS."),
        (settings.LOGICAL_REPLICATION, "postmaster", "0", "Enables logical decoding."),
        (like_aurora.SETTING, "sighup", "1", "With 0, what Aurora refuses is only logged."),
        (settings.RESTRICT_PASSWORDS, "postmaster", "0", "Only rds_password may set passwords."),
        ("rds.allowed_extensions", "sighup", "*", "Lists the extensions that users may create."),
        ("rds.allowed_delegated_extensions", "superuser", "", "Those for rds_extension's members."),
        ("rds.delegated_extension_allow_drop_cascade", "superuser", "0", "Lets them drop CASCADE."),
    )
}
"""The settings that Boreal's PostgreSQL extension defines on every instance."""
_PER_INSTANCE: Final = (
    *("cluster_name", "listen_addresses", "port", "unix_socket_directories", "ssl"),
    *("primary_conninfo", "recovery_end_command", "synchronous_standby_names"),
    *("wal_keep_size", "superuser_reserved_connections"),
    *("shared_buffers", "wal_buffers", "max_stack_depth", "client_encoding"),
    *("commit_timestamp_buffers", "subtransaction_buffers", "transaction_buffers"),
    *("io_max_concurrency", "transaction_read_only"),
)
"""The settings for which a group shows no default: each instance or session computes its value."""
_RPO: Final = Setting(
    name=RPO_SETTING,
    value="-1",
    context="sighup",
    kind="integer",
    default="-1",
    allowed=f"-1,1-{MAX_RPO_S}",
    description="(s) Commits wait while every secondary region lags by more than this.",
)
_SCALE_DOWN: Final = Setting(
    name=SCALE_DOWN_SETTING,
    value=str(DEFAULT_SCALE_DOWN_S),
    context="sighup",
    kind="integer",
    default=str(DEFAULT_SCALE_DOWN_S),
    allowed=f"1-{MAX_SCALE_DOWN_S}",
    description="(s) A serverless instance shrinks after its load has been low for this long.",
)
_EVICTION: Final = Setting(
    name=EVICTION_SETTING,
    value="0",
    context="sighup",
    kind="integer",
    default="0",
    allowed=f"0-{MAX_EVICTION_MIB}",
    description="(MB) WAL that is kept for a storage node that lags; 0: 1 GiB or more.",
)
_OF_BOREAL: Final = {
    **_OF_THE_EXTENSION,
    **{each.name: each for each in (_RPO, _SCALE_DOWN, _EVICTION)},
}


@dataclass(frozen=True, slots=True)
class PostgresParameters:
    """Validates and lists PostgreSQL's parameters. A trial start of the server checks values."""

    engine_dir: Path
    installation: str = BUNDLED
    """The PostgreSQL installation to use, unless the operator has chosen another default build for
    `major`.
    """
    major: majors.Major = majors.ORIGINAL

    def check(self, stored: Mapping[str, str], chosen: Mapping[str, str]) -> None:
        """Raise BadUsage if a group with the `stored` values cannot take the `chosen` ones.

        Of the stored values only the preloaded libraries count: a bad one must not block a change.
        """
        values = {**_libraries(stored), **chosen}
        settings.check(self._binaries(), values)
        if unknown := sorted(chosen.keys() - self._known(values).keys()):
            raise BadUsage(f"{unknown[0]} cannot be changed: PostgreSQL has no such setting.")

    def listing(self, values: Mapping[str, str]) -> list[Parameter]:
        """All parameters of a group that sets these values, sorted by name."""
        known = self._known(values)
        defaults = {
            **dict.fromkeys(_PER_INSTANCE, ""),
            **{name: "" for name, each in known.items() if each.context == "internal"},
            **PREWARM,
            **settings.CRON_SETTINGS,
            **defaults_of(self.major, values),
            settings.PRELOADED: ",".join(settings.preloaded(self._binaries(), "")),
        }
        return [_parameter(known[name], defaults) for name in sorted(known)]

    def _binaries(self) -> PostgresBinaries:
        chosen = default_source(self.engine_dir, self.major)
        return find_binaries(self.engine_dir, chosen or self.installation)

    def _known(self, values: Mapping[str, str]) -> Mapping[str, Setting]:
        """All settings that exist for a group, including those of the libraries that it
        preloads.
        """
        try:
            return {**settings.check(self._binaries(), _libraries(values)), **_OF_BOREAL}
        except BadUsage:  # `check` reports a bad library
            return {**settings.catalog(self._binaries()), **_OF_BOREAL}


def _libraries(values: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in values.items() if name == settings.PRELOADED}


def _parameter(setting: Setting, defaults: Mapping[str, str]) -> Parameter:
    return Parameter(
        name=setting.name,
        description=setting.description,
        data_type=_DATA_TYPES.get(setting.kind, setting.kind),
        allowed=setting.allowed,
        default=defaults.get(setting.name, setting.default),
        is_static=setting.is_static,
        is_modifiable=setting.context != "internal" and settings.refusal(setting.name) is None,
    )


def _family(major: majors.Major) -> Family:
    number, last = release_of(major.bundled)
    return Family(
        name=f"aurora-postgresql{number}",
        major=str(number),
        accepted=re.compile(rf"{number}(\.\d{{1,2}})?"),
        versions=tuple(f"{number}.{minor}" for minor in range(1, last + 1)),
        runs=f"PostgreSQL {major.bundled}",
        catalog_major=majors.stored(major),
    )


ENGINE: Final = Engine(
    name="aurora-postgresql",
    catalog_name=POSTGRES,
    product="PostgreSQL",
    families=tuple(map(_family, majors.MAJORS.values())),
    port=5432,
    license_model="postgresql-license",
    log_file="error/postgresql.log",
    log_types=("postgresql",),
    dump_tool="pg_dump",
    usernames=re.compile(r"[^\W\d_]\w{0,62}"),
    reserved_usernames=re.compile(r"(?i:rdsadmin|boreal_admin|admin|public|user|none)|(pg_|rds).*"),
    check_database=lambda _: None,  # a quoted identifier can be any text
    apply_master_user=apply_master_user,
)
RDS_ENGINE: Final = replace(
    ENGINE,
    name="postgres",
    families=tuple(replace(each, name=f"postgres{each.major}") for each in ENGINE.families),
)
