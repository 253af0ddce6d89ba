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
from boreal.engines.postgres import settings, tls_settings
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.engines.postgres.build_choices import default_source
from boreal.engines.postgres.defaults import PREWARM, defaults_of
from boreal.engines.postgres.installation import BUNDLED
from boreal.engines.postgres.relations import REPLICATE_UNLOGGED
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
        (REPLICATE_UNLOGGED, "postmaster", "0", "Includes unlogged tables in logical decoding."),
        (like_aurora.SETTING, "sighup", "1", "With 0, what Aurora refuses is only logged."),
        (settings.RESTRICT_PASSWORDS, "postmaster", "0", "Only rds_password may set passwords."),
        (settings.IAM_FOR_REPLICATION, "sighup", "0", "Lets replication log in with a token."),
        (settings.LOGIN_METHODS, "sighup", "md5+scram", "With scram, MD5 passwords fail."),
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
_USUAL_LIBRARIES: Final = ("pg_cron", "pg_hint_plan", "pg_partman_bgw", "pgaudit")
"""The libraries whose parameters a group has even if it does not preload them. Another group of the
cluster may do that, or a later call.
"""
_TRUSTED_PLUGINS: Final = "output_plugin_libraries"
"""A setting of recent builds. Boreal's extension adds wal2json to its default."""
_STATIC_ON_AURORA: Final = ("cron.log_run", "cron.log_statement")
_ONLY_RAISED: Final = {*settings.LEAST, "max_prepared_transactions"} - {"max_connections"}
_KEPT_HIGHER: Final = " A value below what the cluster has had changes nothing."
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

        Of the stored values only the preloaded libraries and those for TLS count: a bad one must
        not block a change.
        """
        binaries = self._binaries()
        tls = {name: value for name, value in stored.items() if name in tls_settings.NAMES}
        values = {**tls, **chosen, **_libraries(binaries, {**stored, **chosen})}
        if re.fullmatch(r"[0-9]{6,9}", values.get(settings.BUFFERS, "")):
            del values[settings.BUFFERS]  # only an instance knows whether its class has room
        settings.check(binaries, values)
        if unknown := sorted(chosen.keys() - _known(binaries, values).keys()):
            raise BadUsage(f"{unknown[0]} cannot be changed: PostgreSQL has no such setting.")

    def listing(self, values: Mapping[str, str]) -> list[Parameter]:
        """All parameters of a group that sets these values, sorted by name."""
        binaries = self._binaries()
        known = _known(binaries, values)
        defaults = {
            **dict.fromkeys(_PER_INSTANCE, ""),
            **{name: "" for name, each in known.items() if each.context == "internal"},
            **PREWARM,
            **settings.CRON_SETTINGS,
            **defaults_of(self.major, values),
            settings.PRELOADED: ",".join(settings.preloaded(binaries, "")),
        }
        if plugins := known.get(_TRUSTED_PLUGINS):
            defaults[_TRUSTED_PLUGINS] = f"{plugins.default}, wal2json"
        listed = {name: _parameter(known[name], defaults) for name in sorted(known)}
        if lacking := settings.left_out(binaries, values.get(settings.PRELOADED, "")):
            note = f"Libraries to preload. These change nothing here: {', '.join(lacking)}."
            listed[settings.PRELOADED] = replace(listed[settings.PRELOADED], description=note)
        return list(listed.values())

    def _binaries(self) -> PostgresBinaries:
        """Find the build. That runs programs and walks its files, so do it once for a call."""
        chosen = default_source(self.engine_dir, self.major)
        return find_binaries(self.engine_dir, chosen or self.installation)


def _known(binaries: PostgresBinaries, values: Mapping[str, str]) -> Mapping[str, Setting]:
    """All settings that exist for a group, including those of the libraries that it
    preloads.
    """
    try:
        return {**settings.check(binaries, _libraries(binaries, values)), **_OF_BOREAL}
    except BadUsage:  # `check` reports a bad library
        return {**settings.catalog(binaries), **_OF_BOREAL}


def _libraries(binaries: PostgresBinaries, values: Mapping[str, str]) -> dict[str, str]:
    """The setting that preloads a group's libraries, and the usual ones that the build has."""
    usual = filter(binaries.has_library, _USUAL_LIBRARIES)
    return {settings.PRELOADED: ",".join((values.get(settings.PRELOADED, ""), *usual))}


def _parameter(setting: Setting, defaults: Mapping[str, str]) -> Parameter:
    return Parameter(
        name=setting.name,
        description=setting.description + _KEPT_HIGHER * (setting.name in _ONLY_RAISED),
        data_type=_DATA_TYPES.get(setting.kind, setting.kind),
        allowed=setting.allowed,
        default=defaults.get(setting.name, setting.default),
        is_static=setting.is_static or setting.name in _STATIC_ON_AURORA,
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
    log_types=("iam-db-auth-error", "instance", "postgresql"),
    usernames=re.compile(r"[^\W\d_]\w{0,62}"),
    reserved_usernames=re.compile(r"(?i:rdsadmin|boreal_admin|admin|public|user|none)|(pg_|rds).*"),
    check_database=lambda _: None,  # a quoted identifier can be any text
    apply_master_user=apply_master_user,
)
RDS_ENGINE: Final = replace(
    ENGINE,
    name="postgres",
    log_types=("iam-db-auth-error", "postgresql", "upgrade"),
    families=tuple(replace(each, name=f"postgres{each.major}") for each in ENGINE.families),
)
