"""Aurora MySQL: its versions, its settings as RDS parameters, and its master user."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

import pymysql
from pymysql.constants import ER
from pymysql.cursors import Cursor

from aws_api.engines.interface import (
    CONNECT_S,
    Engine,
    Family,
    Login,
    MasterUser,
    Parameter,
    WrongPassword,
)
from aws_api.engines.no_effect import RDS_NAMES, setting_name
from aws_api.wire.errors import AwsError
from boreal.client.mysql_connection import MysqlConnection
from boreal.engines import MYSQL
from boreal.engines.mysql import password_hash, settings
from boreal.engines.mysql.defaults import defaults_of
from boreal.engines.mysql.parameters import PARAMETERS
from boreal.engines.mysql.tokens import quote_name
from boreal.errors import Failed
from boreal.model import aurora_versions
from boreal.names import MASTER_USER

_DATABASE: Final = re.compile(r"[A-Za-z]\w{0,63}", re.ASCII)
_SYSTEM_SCHEMAS: Final = ("mysql", "sys", "information_schema", "performance_schema")
_ANY_HOST: Final = "%"
_IS_STATIC_ON_AURORA: Final = {
    **dict.fromkeys(("explicit_defaults_for_timestamp", "innodb_file_per_table"), True),
    **dict.fromkeys(("innodb_ft_server_stopword_table", "innodb_ft_user_stopword_table"), False),
    "innodb_monitor_enable": False,
}
"""The parameters whose ApplyType on Aurora is not when Boreal applies them."""


class MysqlParameters:
    """Validates and lists MySQL's parameters. They come from a table, so no binaries are needed."""

    def check(self, stored: Mapping[str, str], chosen: Mapping[str, str]) -> None:
        """Raise BadUsage for a parameter that cannot be changed, or an invalid value."""
        settings.admit({setting_name(name): value for name, value in chosen.items()})

    def listing(self, values: Mapping[str, str]) -> list[Parameter]:
        """The modifiable parameters, sorted by name."""
        return [
            Parameter(
                name=RDS_NAMES.get(name, name),
                description=each.description,
                data_type=each.kind,
                allowed=each.allowed,
                default=each.default,
                is_static=_IS_STATIC_ON_AURORA.get(name, each.is_static),
                is_modifiable=True,
            )
            for name, each in sorted(PARAMETERS.items())
        ]


def _check_database(name: str) -> None:
    if not _DATABASE.fullmatch(name):
        raise AwsError(
            "InvalidParameterValue",
            "DatabaseName must begin with a letter and contain only letters, digits and "
            "underscores, 64 at the most.",
        )
    if name.lower() in _SYSTEM_SCHEMAS:
        message = f"DatabaseName {name} cannot be used. It is a reserved word for this engine."
        raise AwsError("InvalidParameterValue", message)


async def _apply_master_user(login: Login, user: MasterUser) -> None:
    try:
        await asyncio.to_thread(_apply, login, user)
    except pymysql.MySQLError as error:
        kind = WrongPassword if error.args[:1] == (ER.ACCESS_DENIED_ERROR,) else Failed
        raise kind(f"MySQL at {login.host}:{login.port}: {error}") from error


def _apply(login: Login, user: MasterUser) -> None:
    """Create the master user and its database if they are missing, and set its password.

    It uses PyMySQL, because aiomysql goes on without TLS if a server offers none.
    """
    connection = MysqlConnection(
        host=login.host,
        port=login.port,
        user=login.user,
        password=login.password.encode(),
        ssl_ca=str(login.authority) if login.authority else None,
        ssl_verify_cert=bool(login.authority),
        sql_mode="STRICT_ALL_TABLES",  # the cluster's own mode may change how strings are quoted
        autocommit=True,
        connect_timeout=CONNECT_S,
        read_timeout=CONNECT_S,
        write_timeout=CONNECT_S,
    )
    with connection, connection.cursor() as cursor:
        account = (user.name, _ANY_HOST)
        exists = cursor.execute("select 1 from mysql.user where user = %s and host = %s", account)
        if user.database and (user.needs_database or not exists):
            cursor.execute(f"create database if not exists {quote_name(user.database)}")
        if user.name != MASTER_USER:
            _create_account(cursor, account)
        if user.password:
            _set_password(cursor, user)


def _set_password(cursor: Cursor, user: MasterUser) -> None:
    """Set the master user's password, also if it breaks the cluster's rules for passwords."""
    # A retry, a clone and a backtrack set a password that the account has had before.
    change = "ALTER USER %s IDENTIFIED BY %s PASSWORD HISTORY 0 PASSWORD REUSE INTERVAL 0 DAY"
    try:
        cursor.execute(change, (user.name, user.password))
    except pymysql.DatabaseError as error:
        if error.args[0] != password_hash.REJECTED_BY_RULES:
            raise
        cursor.execute(password_hash.PLUGIN_OF_ACCOUNT, (user.name,))
        ((plugin,),) = cursor.fetchall()
        change, hashed = password_hash.as_hash(change, plugin, user.password)
        cursor.execute(change, (user.name, hashed))


def _create_account(cursor: Cursor, account: tuple[str, str]) -> None:
    """Create the master user's account if it is missing, and grant it rds_superuser_role.

    As on Aurora, a change of the master password thus also restores the role.
    """
    # An account without a password would admit everybody.
    cursor.execute("create user if not exists %s@%s identified by random password", account)
    cursor.execute("grant rds_superuser_role to %s@%s with admin option", account)
    cursor.execute("set default role all to %s@%s", account)
    # Nobody would renew the service's own password.
    cursor.execute("alter user current_user() password expire never")


ENGINE: Final = Engine(
    name="aurora-mysql",
    catalog_name=MYSQL,
    product="MySQL",
    families=(
        Family(
            runs="MySQL 8.4",
            name="aurora-mysql8.0",
            major="8.0",
            accepted=re.compile(r"8\.0(\.mysql_aurora\.3\.\d\d(\.\d{1,2})?)?", re.ASCII),
            versions=tuple(map(aurora_versions.engine_version, aurora_versions.VERSION_3)),
            # As on Aurora. After a start, caching_sha2_password needs TLS or a driver's option.
            settings={"authentication_policy": "*:mysql_native_password"},
            defaults=defaults_of(aurora_versions.VERSION_3[-1]),
            static=("ssl_cipher", "tls_version"),
        ),
        Family(
            runs="MySQL 8.4",
            name="aurora-mysql8.4",
            major="8.4",
            accepted=re.compile(r"8\.4(\.mysql_aurora\.8\.4\.\d{1,2})?", re.ASCII),
            versions=(aurora_versions.engine_version(aurora_versions.NEWEST),),
            defaults=defaults_of(aurora_versions.NEWEST),
        ),
    ),
    port=3306,
    license_model="general-public-license",
    log_types=("audit", "error", "general", "iam-db-auth-error", "instance", "slowquery"),
    usernames=re.compile(r"[A-Za-z]\w{0,31}", re.ASCII),
    reserved_usernames=re.compile(r"(?i)(rds|boreal_).*"),
    check_database=_check_database,
    apply_master_user=_apply_master_user,
)
RDS_ENGINE: Final = replace(
    ENGINE,
    name="mysql",
    log_types=tuple(each for each in ENGINE.log_types if each != "instance"),
    families=tuple(
        replace(
            each,
            name=f"mysql{each.major}",
            accepted=re.compile(rf"{re.escape(each.major)}(\.\d{{1,2}})?", re.ASCII),
            versions=(version,),
        )
        for each, version in zip(ENGINE.families, ("8.0.42", "8.4.7"), strict=True)
    ),
)
