"""The master user: made with the first instance, given another password at any time."""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import replace
from typing import Final

import psycopg
from psycopg import sql
from psycopg.conninfo import make_conninfo

from aws_api import vault
from aws_api.rds.desk import Desk
from aws_api.records import Cluster
from aws_api.wire.errors import AwsError
from boreal.local.cluster import DATABASE, MASTER_USER

_CONNECT_S: Final = 10
_TAKEN: Final = ("postgres", "rdsadmin", "admin", "public", "user")
_PASSWORD_LENGTH: Final = range(8, 42)
_NOT_IN_PASSWORDS: Final = frozenset('/"@ ')
_MANAGERS: Final = sql.Identifier("rds_superuser")


def check_username(name: str) -> str:
    """Return it; AwsError if it can be no master user's."""
    if not name.replace("_", "a").isalnum() or not name[0].isalpha() or len(name) > 63:
        raise AwsError("InvalidParameterValue", f"MasterUsername {name} is not valid.")
    if name.lower() in _TAKEN or name.startswith(("pg_", "rds")):
        raise AwsError("InvalidParameterValue", f"MasterUsername {name} is a reserved word.")
    return name


def check_password(password: str) -> str:
    """Return it; AwsError if AWS would not take it."""
    if len(password) not in _PASSWORD_LENGTH:
        short = len(password) < _PASSWORD_LENGTH.start
        bound = "shorter than 8" if short else "longer than 41"
        raise AwsError(
            "InvalidParameterValue",
            "The parameter MasterUserPassword is not a valid password because it is "
            f"{bound} characters.",
        )
    if _NOT_IN_PASSWORDS.intersection(password) or not password.isprintable():
        raise AwsError(
            "InvalidParameterValue",
            "The parameter MasterUserPassword is not a valid password. Only printable ASCII "
            "characters besides '/', '@', '\"', ' ' may be used.",
        )
    return password


def new_password() -> str:
    """One that nobody chose."""
    return secrets.token_hex(16)


async def prepare(desk: Desk, record: Cluster) -> None:
    """What a cluster was promised and its first instance can have: the master user, a database, a
    password. Each step may be repeated."""
    async with await _connect(desk, record) as session:
        if record.master_username != MASTER_USER:
            await _make_master(session, record.master_username)
        if record.password:
            await _change(session, record.master_username, record.password)
        if record.database and record.database != DATABASE:
            await _make_database(session, record.database, record.master_username)
    now = desk.records.get(Cluster, record.name)
    if now is not None and now.password == record.password:
        desk.records.put(replace(now, password=""))


async def change_password(desk: Desk, record: Cluster, password: str) -> None:
    """Give the master user another one. Open sessions go on."""
    async with await _connect(desk, record) as session:
        await _change(session, record.master_username, password)


async def _connect(desk: Desk, record: Cluster) -> psycopg.AsyncConnection[tuple[object, ...]]:
    dsn = await asyncio.to_thread(desk.fleet.dsn, record.home)
    if not desk.fleet.master_password:
        return await _open(dsn)
    now, *pending = vault.passwords(desk.records, record.secret)
    try:
        return await _open(make_conninfo(dsn, password=now))
    except psycopg.OperationalError:
        if not pending:
            raise
    # A rotation that was interrupted came so far.
    return await _open(make_conninfo(dsn, password=pending[0]))


async def _open(dsn: str) -> psycopg.AsyncConnection[tuple[object, ...]]:
    return await psycopg.AsyncConnection.connect(dsn, autocommit=True, connect_timeout=_CONNECT_S)


async def _make_master(session: psycopg.AsyncConnection[tuple[object, ...]], name: str) -> None:
    found = await session.execute("select from pg_roles where rolname = %s", [name])
    if found.rowcount:
        return
    role = sql.Identifier(name)
    # So that who makes it may hand it databases.
    await session.execute("set createrole_self_grant = 'set, inherit'")
    await session.execute(sql.SQL("create role {} login createdb createrole").format(role))
    await session.execute(sql.SQL("grant {} to {} with admin option").format(_MANAGERS, role))
    await session.execute(
        sql.SQL("alter database {} owner to {}").format(sql.Identifier(DATABASE), role)
    )


async def _change(
    session: psycopg.AsyncConnection[tuple[object, ...]], name: str, password: str
) -> None:
    # Hashed here: the server's log never has it.
    hashed = session.pgconn.encrypt_password(password.encode(), name.encode(), b"scram-sha-256")
    await session.execute(
        sql.SQL("alter role {} password {}").format(
            sql.Identifier(name), sql.Literal(hashed.decode())
        )
    )


async def _make_database(
    session: psycopg.AsyncConnection[tuple[object, ...]], name: str, owner: str
) -> None:
    found = await session.execute("select from pg_database where datname = %s", [name])
    if not found.rowcount:
        made = sql.SQL("create database {} owner {}")
        await session.execute(made.format(sql.Identifier(name), sql.Identifier(owner)))
