"""Aurora PostgreSQL: its versions, its settings as RDS parameters, and its master user."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import psycopg
from psycopg import sql
from psycopg.conninfo import make_conninfo

from aws_api.engines.interface import (
    CONNECT_S,
    Engine,
    Family,
    Login,
    MasterUser,
    Parameter,
    WrongPassword,
)
from boreal.engines import POSTGRES, majors
from boreal.engines.postgres import settings
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.engines.postgres.build_choices import default_source
from boreal.engines.postgres.installation import BUNDLED
from boreal.engines.postgres.trial_start import Setting
from boreal.engines.versions import release_of
from boreal.errors import BadUsage, Failed
from boreal.model.capacity import DEFAULT_SCALE_DOWN_S, MAX_SCALE_DOWN_S, SCALE_DOWN_SETTING
from boreal.model.eviction import EVICTION_SETTING, MAX_EVICTION_MIB
from boreal.model.regions import MAX_RPO_S, RPO_SETTING
from boreal.names import DATABASE, MASTER_USER

_Session = psycopg.AsyncConnection[tuple[object, ...]]

_MANAGERS: Final = sql.Identifier("rds_superuser")
_UNLOGGED: Final = (
    "set log_statement = none; set log_min_error_statement = panic;"
    " set log_min_duration_statement = -1; set log_min_duration_sample = -1;"
    " set log_transaction_sample_rate = 0; set log_error_verbosity = terse"
)
"""Keeps a session's later statements out of the server's log: a hash allows guessing a password."""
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
    """The parameters of the PostgreSQL that the instances run. A trial start checks values."""

    engine_dir: Path
    installation: str = BUNDLED
    """It counts unless the operator has chosen another default build for `major`."""
    major: majors.Major = majors.DEFAULT

    def check(self, stored: Mapping[str, str], chosen: Mapping[str, str]) -> None:
        """Raise BadUsage if a group with the `stored` values cannot take the `chosen` ones.

        Only its preloaded libraries count: a bad stored value must not block a change.
        """
        values = {**_libraries(stored), **chosen}
        settings.check(self._binaries(), values)
        if unknown := sorted(chosen.keys() - self._known(values).keys()):
            raise BadUsage(f"{unknown[0]} cannot be changed: PostgreSQL has no such setting.")

    def listing(self, values: Mapping[str, str]) -> list[Parameter]:
        """All parameters of a group that sets these values, sorted by name."""
        known = self._known(values)
        return [_parameter(known[name]) for name in sorted(known)]

    def _binaries(self) -> PostgresBinaries:
        chosen = default_source(self.engine_dir, self.major)
        return find_binaries(self.engine_dir, chosen or self.installation)

    def _known(self, values: Mapping[str, str]) -> Mapping[str, Setting]:
        """The libraries that a group preloads add their settings."""
        try:
            return {**settings.check(self._binaries(), _libraries(values)), **_OF_BOREAL}
        except BadUsage:  # `check` reports a bad library
            return {**settings.catalog(self._binaries()), **_OF_BOREAL}


def _libraries(values: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in values.items() if name == settings.PRELOADED}


def _parameter(setting: Setting) -> Parameter:
    return Parameter(
        name=setting.name,
        description=setting.description,
        data_type=_DATA_TYPES.get(setting.kind, setting.kind),
        allowed=setting.allowed,
        default=setting.default,
        is_static=setting.is_static,
        is_modifiable=setting.context != "internal" and settings.refusal(setting.name) is None,
    )


def dsn(login: Login, database: str = DATABASE) -> str:
    """A connection string for libpq."""
    tls = {"sslmode": "verify-ca", "sslrootcert": str(login.authority)} if login.authority else {}
    account = {"user": login.user, "password": login.password, "dbname": database}
    return make_conninfo(host=login.host, port=login.port, **account, **tls)


async def _apply_master_user(login: Login, user: MasterUser) -> None:
    try:
        async with await psycopg.AsyncConnection.connect(
            dsn(login), autocommit=True, connect_timeout=CONNECT_S
        ) as session:
            created = user.name != MASTER_USER and await _create_role(session, user.name)
            if (created or user.needs_database) and user.database not in {"", DATABASE}:
                await _create_database(session, user.database, user.name)
            if user.password:
                await _alter_password(session, user.name, user.password)
    except psycopg.Error as error:
        kind = WrongPassword if "password authentication failed" in str(error) else Failed
        raise kind(str(error)) from error


async def _create_role(session: _Session, name: str) -> bool:
    """Create the role if it is missing, and return whether it was."""
    found = await session.execute("select from pg_roles where rolname = %s", [name])
    if found.rowcount:
        return False
    role = sql.Identifier(name)
    # So that the creating role may make it the owner of databases.
    await session.execute("set createrole_self_grant = 'set, inherit'")
    await session.execute(sql.SQL("create role {} login createdb createrole").format(role))
    await session.execute(sql.SQL("grant {} to {} with admin option").format(_MANAGERS, role))
    await session.execute(
        sql.SQL("alter database {} owner to {}").format(sql.Identifier(DATABASE), role)
    )
    return True


async def _alter_password(session: _Session, name: str, password: str) -> None:
    # Hashed here, so that the server never has it.
    hashed = session.pgconn.encrypt_password(password.encode(), name.encode(), b"scram-sha-256")
    await session.execute(_UNLOGGED)
    await session.execute(
        sql.SQL("alter role {} password {}").format(
            sql.Identifier(name), sql.Literal(hashed.decode())
        )
    )


async def _create_database(session: _Session, name: str, owner: str) -> None:
    found = await session.execute("select from pg_database where datname = %s", [name])
    if not found.rowcount:
        made = sql.SQL("create database {} owner {}")
        await session.execute(made.format(sql.Identifier(name), sql.Identifier(owner)))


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
    apply_master_user=_apply_master_user,
)
RDS_ENGINE: Final = replace(
    ENGINE,
    name="postgres",
    families=tuple(replace(each, name=f"postgres{each.major}") for each in ENGINE.families),
)
