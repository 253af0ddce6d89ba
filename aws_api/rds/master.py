"""The master user: made with the first instance, given another password at any time."""

from __future__ import annotations

import asyncio
import json
import secrets
import time
from contextlib import suppress
from dataclasses import replace
from typing import Final, NoReturn

import psycopg
from psycopg import sql
from psycopg.conninfo import make_conninfo

from aws_api.rds.context import RdsContext
from aws_api.records import Cluster
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError, Unreachable
from boreal.names import DATABASE, MASTER_USER
from boreal.observability import logs

_CONNECT_S: Final = 10
_TAKEN: Final = ("rdsadmin", "boreal_admin", "admin", "public", "user", "none")
_PASSWORD_LENGTH: Final = range(8, 42)
_NOT_IN_PASSWORDS: Final = frozenset('/"@ ')
_MANAGERS: Final = sql.Identifier("rds_superuser")
_RECHECK_S: Final = 0.25
"""Shorter than a writer takes to serve again after a backtrack, so no caller misses one."""
_POLL_S: Final = 3.0

_log = logs.Log()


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


async def prepare(context: RdsContext, record: Cluster) -> None:
    """What a cluster was promised and its first instance can have: the master user, a database, a
    password. Each step may be repeated."""
    async with context.password_locks[record.name]:
        record = context.cluster(record.name)  # a rotation may have come first
        await _apply(context, record, record.password)
    now = context.records.get(Cluster, record.name)
    if now is None:
        return
    if now.needs_setup:
        now = replace(now, needs_setup=False, set_up_at=context.clock())
    context.records.put(replace(now, password="") if now.password == record.password else now)


async def change_password(context: RdsContext, record: Cluster, password: str) -> None:
    """Give the master user another one. Open sessions go on."""
    async with context.password_locks[record.name]:
        await _apply(context, record, password)


async def sync_password(context: RdsContext, name: str, *, force: bool = False) -> None:
    """Set the password of the cluster's secret again if the cluster was backtracked, by whatever
    means, since it was last set: the catalog has the password of that earlier time.

    A failure is logged, and the next call tries again.
    """
    record = context.records.get(Cluster, name)
    if record is None or not record.secret or record.password:
        return
    if not force and time.monotonic() - context.password_checked_at.get(name, 0.0) < _RECHECK_S:
        return
    began = time.monotonic()
    try:
        volume = await _volume(context, record)
        if volume != record.password_volume:
            await _set_again(context, name, volume)
    except (BorealError, AwsError, OSError, psycopg.Error) as error:
        _log.warning("the master password may not be the secret's", cluster=name, why=str(error))
        began = time.monotonic()
    context.password_checked_at[name] = began


async def keep_passwords(context: RdsContext) -> NoReturn:
    """Call `sync_password` for clients that have read the secret before a `boreal backtrack`."""
    while True:
        await asyncio.sleep(_POLL_S)
        if not any(each.secret for each in context.records.every(Cluster)):
            continue
        try:
            listing = await asyncio.to_thread(context.fleet.listing)
        except BorealError:
            continue  # nothing is backtracked without the control plane
        for each in context.records.every(Cluster):
            found = listing.get(each.home)
            if found and found.writer and found.volume_id != each.password_volume:
                await sync_password(context, each.name)


def password_at(context: RdsContext, record: Cluster, unix_s: float) -> str:
    """What the cluster's secret held at that time; empty: it is not known."""
    return next((text for since, text in _history(context, record) if since <= unix_s), "")


def _history(
    context: RdsContext, record: Cluster, *, pending: bool = False
) -> list[tuple[float, str]]:
    """The passwords in the cluster's secret and when each was stored, the newest first."""
    versions = store.find(context.records, record.secret).versions.values() if record.secret else ()
    found = []
    for each in versions:
        # Users can store other values in the secret.
        with suppress(ValueError, KeyError, TypeError):
            if pending or each["stages"] != [store.PENDING]:
                found.append((each["created_at"], str(json.loads(each["value"])["password"])))
    return sorted(found, reverse=True)


async def _set_again(context: RdsContext, name: str, volume: str) -> None:
    async with context.password_locks[name]:
        record = context.cluster(name)
        if volume == record.password_volume or not record.secret:
            return
        if not record.password_volume and len(_history(context, record)) == 1:
            context.records.put(replace(record, password_volume=volume))  # it never had another
        elif record.status != "stopped" and context.instances_of(name):
            await _apply(
                context, record, store.credentials(context.records, record.secret)["password"]
            )


async def _volume(context: RdsContext, record: Cluster) -> str:
    found = (await asyncio.to_thread(context.fleet.listing)).get(record.home)
    return found.volume_id if found else ""


async def _apply(context: RdsContext, record: Cluster, password: str) -> None:
    """Create what is missing, and set the password unless it is empty."""
    name = record.master_username
    volume = record.password_volume
    with suppress(Unreachable):  # a cluster serves without its control plane, too
        volume = await _volume(context, record)
    async with await _connect(context, record) as session:
        created = name != MASTER_USER and await _make_master(session, name)
        # A database that the user has dropped stays dropped.
        if (created or record.needs_setup) and record.database not in {"", DATABASE}:
            await _make_database(session, record.database, name)
        if password:
            await _change(session, name, password)
    if now := context.records.get(Cluster, record.name):
        context.records.put(replace(now, password_volume=volume))


async def _connect(
    context: RdsContext, record: Cluster
) -> psycopg.AsyncConnection[tuple[object, ...]]:
    """As the role `boreal`. Where that is the master user, it may have any password that its secret
    has held: after an interrupted rotation the pending one, after a backtrack an earlier one.
    """
    dsn = await asyncio.to_thread(context.fleet.dsn, record.home)
    known = _history(context, record, pending=True) if record.master_username == MASTER_USER else []
    candidates = [make_conninfo(dsn, password=password) for _, password in known]
    *first, last = candidates if context.fleet.master_password else [*candidates, dsn]
    for each in first:
        try:
            return await _open(each)
        except psycopg.OperationalError as error:
            if "password authentication failed" not in str(error):
                raise
    return await _open(last)


async def _open(dsn: str) -> psycopg.AsyncConnection[tuple[object, ...]]:
    return await psycopg.AsyncConnection.connect(dsn, autocommit=True, connect_timeout=_CONNECT_S)


async def _make_master(session: psycopg.AsyncConnection[tuple[object, ...]], name: str) -> bool:
    """Return whether it was missing."""
    found = await session.execute("select from pg_roles where rolname = %s", [name])
    if found.rowcount:
        return False
    role = sql.Identifier(name)
    # So that who makes it may hand it databases.
    await session.execute("set createrole_self_grant = 'set, inherit'")
    await session.execute(sql.SQL("create role {} login createdb createrole").format(role))
    await session.execute(sql.SQL("grant {} to {} with admin option").format(_MANAGERS, role))
    await session.execute(
        sql.SQL("alter database {} owner to {}").format(sql.Identifier(DATABASE), role)
    )
    return True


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
