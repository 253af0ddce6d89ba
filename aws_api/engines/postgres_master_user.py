"""The master user of an Aurora PostgreSQL cluster: its role, its database and its password."""

from __future__ import annotations

from typing import Final

import psycopg
from psycopg import sql

from aws_api.engines.interface import CONNECT_S, Login, MasterUser, WrongPassword
from boreal.errors import Failed
from boreal.names import DATABASE, MASTER_USER
from boreal.system.environment import own_conninfo

_Session = psycopg.AsyncConnection[tuple[object, ...]]

_MANAGERS: Final = sql.Identifier("rds_superuser")
_IAM_USERS: Final = sql.Identifier("rds_iam")
_OWNS_TEMPLATE: Final = (
    "select from pg_database where datname = 'template1' and pg_has_role(datdba, 'usage')"
)
_UNLOGGED: Final = (
    "set log_statement = none; set log_min_error_statement = panic;"
    " set log_min_duration_statement = -1; set log_min_duration_sample = -1;"
    " set log_transaction_sample_rate = 0; set log_error_verbosity = terse"
)
"""The SQL that keeps a session's later statements out of the server's log, where a password hash
would allow guessing the password.
"""


def dsn(login: Login, database: str = DATABASE) -> str:
    """A connection string for libpq."""
    tls = {"sslmode": "verify-ca", "sslrootcert": str(login.authority)} if login.authority else {}
    account = {"user": login.user, "password": login.password, "dbname": database}
    return own_conninfo(host=login.host, port=login.port, **account, **tls)


async def apply_master_user(login: Login, user: MasterUser) -> None:
    """Create the master user and its database if they are missing, and set how it logs in."""
    try:
        async with await psycopg.AsyncConnection.connect(
            dsn(login), autocommit=True, connect_timeout=CONNECT_S
        ) as session:
            created = user.name != MASTER_USER and await _create_role(session, user.name)
            if (created or user.needs_database) and user.database not in {"", DATABASE}:
                await _create_database(session, user.database, user.name)
            if user.password:
                await _alter_password(session, user.name, user.password)
            if user.uses_iam is not None:
                change = sql.SQL("grant {} to {}" if user.uses_iam else "revoke {} from {}")
                await session.execute(change.format(_IAM_USERS, sql.Identifier(user.name)))
    except psycopg.Error as error:
        kind = WrongPassword if "password authentication failed" in str(error) else Failed
        raise kind(str(error)) from error


async def _create_role(session: _Session, name: str) -> bool:
    """Create the master user's role if it is missing, and return whether it was created."""
    found = await session.execute("select from pg_roles where rolname = %s", [name])
    if found.rowcount:
        return False
    role = sql.Identifier(name)
    # So that the creating role may make it the owner of databases.
    await session.execute("set createrole_self_grant = 'set, inherit'")
    await session.execute(sql.SQL("create role {} login createdb createrole").format(role))
    await session.execute(sql.SQL("alter role {} valid until 'infinity'").format(role))
    await session.execute(sql.SQL("grant {} to {}").format(_MANAGERS, role))
    if (await session.execute(_OWNS_TEMPLATE)).rowcount:
        await session.execute(sql.SQL("alter database template1 owner to {}").format(role))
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
