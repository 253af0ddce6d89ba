"""The master user: its creation with the first instance, its password, and the secret for that.

A new password is stored as pending first, and set in PostgreSQL as soon as a writer runs.
"""

from __future__ import annotations

import json
import secrets
from contextlib import suppress
from dataclasses import replace
from typing import Final

import psycopg
from psycopg import sql
from psycopg.conninfo import make_conninfo

from aws_api.rds.context import Parameters, RdsContext
from aws_api.rds.resources import Cluster, Database, Inventory, Snapshot
from aws_api.records import Private, Records, Secret
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.names import DATABASE, FIRST, MASTER_USER
from boreal.observability import logs

_CONNECT_S: Final = 10
_RESERVED: Final = ("rdsadmin", "boreal_admin", "admin", "public", "user", "none")
_PASSWORD_LENGTH: Final = range(8, 42)
_NOT_IN_PASSWORDS: Final = frozenset('/"@ ')
_MANAGERS: Final = sql.Identifier("rds_superuser")

_Session = psycopg.AsyncConnection[tuple[object, ...]]
_log = logs.Log()


def check_username(name: str) -> str:
    """Return a valid `MasterUsername`. Raises AwsError."""
    if not name:
        raise _missing("MasterUsername")
    if not name.replace("_", "a").isalnum() or not name[0].isalpha() or len(name) > 63:
        raise AwsError("InvalidParameterValue", f"MasterUsername {name} is not valid.")
    if name.lower() in _RESERVED or name.startswith(("pg_", "rds")):
        raise AwsError("InvalidParameterValue", f"MasterUsername {name} is a reserved word.")
    return name


def chosen_password(parameters: Parameters) -> tuple[str, bool]:
    """The given or a generated password, and whether a secret is to hold it. Raises AwsError."""
    managed = parameters.get("ManageMasterUserPassword", False)
    if "MasterUserSecretKmsKeyId" in parameters:
        raise AwsError(
            "InvalidParameterCombination",
            "Leave MasterUserSecretKmsKeyId out: Boreal has no KMS keys. The secret is in a file "
            "that only its owner may read.",
        )
    if managed and "MasterUserPassword" in parameters:
        raise AwsError(
            "InvalidParameterCombination",
            "You can't specify MasterUserPassword when you specify ManageMasterUserPassword.",
        )
    if managed:
        return new_password(), True
    if "MasterUserPassword" not in parameters:
        raise _missing("MasterUserPassword")
    return _check_password(parameters["MasterUserPassword"]), False


def _missing(name: str) -> AwsError:
    message = f"The parameter {name} must be provided and must not be blank."
    return AwsError("InvalidParameterValue", message)


def _check_password(password: str) -> str:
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
    """Generate a password."""
    return secrets.token_hex(16)


# --- the stored password -------------------------------------------------------------------------


def store_password(
    context: RdsContext, key: str, cluster: str, username: str, password: str, *, managed: bool
) -> None:
    """Make `password` pending, and put it in the cluster's secret or delete that secret."""
    arn, now = context.private(key).secret if managed else "", context.clock()
    if managed:
        new = store.new_managed(context.region, cluster, now)
        secret = store.find(context.records, arn) if arn else new
        value = json.dumps({"username": username, "password": password})
        context.records.put(replace(store.with_value(secret, value, now), rotated_at=now))
        arn = secret.arn
    context.change_private(key, password=password, secret=arn)
    delete_unused_secrets(context.records)


def manage_first_password(context: RdsContext) -> None:
    """In containers, put the first cluster's password in a secret at the first start."""
    if context.deployment.manages_password and not context.private(FIRST).secret:
        password = context.deployment.password
        store_password(context, FIRST, FIRST, MASTER_USER, password, managed=True)
        context.change_private(FIRST, password="")


def delete_unused_secrets(records: Records) -> None:
    """Delete the managed secrets that no cluster refers to."""
    used = {each.secret for each in records.every(Private)}
    for each in records.every(Secret):
        if each.cluster and each.arn not in used:
            records.drop(each)


def owner_of(context: RdsContext, inventory: Inventory | None, secret: Secret) -> Cluster | None:
    """The cluster whose master password the secret holds."""
    cluster = inventory.clusters.get(secret.cluster) if inventory else None
    return cluster if cluster and context.private(cluster.key).secret == secret.arn else None


def password_at(context: RdsContext, inventory: Inventory, source: Database, unix_s: float) -> str:
    """The master password in a state of `source`, if a secret held it; else empty."""
    if isinstance(source, Snapshot):
        # Another front end's snapshot has no record, but its cluster may still have the secret.
        cluster = inventory.clusters.get(source.cluster)
        if cluster is None or cluster.resource_id != source.cluster_resource_id:
            return context.private(source.key).password
        own = context.records.get(Private, source.key)
        return own.password if own else password_at(context, inventory, cluster, source.created_at)
    return next((text for since, text in _history(context, source.key) if since <= unix_s), "")


def _history(context: RdsContext, key: str, *, pending: bool = False) -> list[tuple[float, str]]:
    """The passwords in a cluster's secret and when each was stored, the newest first."""
    arn, found = context.private(key).secret, []
    for each in store.find(context.records, arn).versions.values() if arn else ():
        # Users can store other values in the secret.
        with suppress(ValueError, KeyError, TypeError):
            if pending or each["stages"] != [store.PENDING]:
                found.append((each["created_at"], str(json.loads(each["value"])["password"])))
    return sorted(found, reverse=True)


# --- the role in PostgreSQL ----------------------------------------------------------------------


def is_pending(context: RdsContext, cluster: Cluster) -> bool:
    """Whether PostgreSQL still lacks the master user, its database or its password."""
    private = context.private(cluster.key)
    return private.needs_setup or bool(private.password)


async def reconcile(context: RdsContext, cluster: Cluster) -> bool:
    """Bring the role in line with the stored state. Return False, and log why, if that failed.

    Besides what is pending, that is the secret's password after a backtrack by any front end:
    `pg_authid` goes back with the data.
    """
    private = context.private(cluster.key)
    backtracked = private.secret and private.password_volume != cluster.state.volume_id
    if not (cluster.takes_clients and (backtracked or is_pending(context, cluster))):
        return True
    try:
        async with context.password_locks[cluster.key]:
            await _reconcile(context, cluster)
    except (BorealError, AwsError, OSError, psycopg.Error) as error:
        _log.warning("cannot set the master password", cluster=cluster.name, why=str(error))
        return False
    return True


async def _reconcile(context: RdsContext, cluster: Cluster) -> None:
    key, volume = cluster.key, cluster.state.volume_id
    private = context.private(key)
    if is_pending(context, cluster):
        await apply(context, cluster, private.password)
        if private.needs_setup:
            context.change_private(key, needs_setup=False, set_up_at=context.clock())
        if context.private(key).password == private.password:
            context.change_private(key, password="")
    elif private.secret and private.password_volume != volume:
        if private.password_volume or len(_history(context, key)) > 1:
            current = store.credentials(context.records, private.secret)
            await apply(context, cluster, current["password"])
        else:  # it never had another password
            context.change_private(key, password_volume=volume)


async def apply(context: RdsContext, cluster: Cluster, password: str) -> None:
    """Create what is missing, and set the password unless it is empty. Open sessions go on.

    The caller holds the cluster's password lock. Every step can be repeated.
    """
    name, needs_setup = cluster.master_username, context.private(cluster.key).needs_setup
    async with await _connect(context, cluster) as session:
        created = name != MASTER_USER and await _create_role(session, name)
        # A database that the user has dropped stays dropped.
        if (created or needs_setup) and cluster.database not in {"", DATABASE}:
            await _create_database(session, cluster.database, name)
        if password:
            await _alter_password(session, name, password)
    context.change_private(cluster.key, password_volume=cluster.state.volume_id)


async def _connect(context: RdsContext, cluster: Cluster) -> _Session:
    """Connect as the role `boreal`. Where that is the master user, it may have any password that
    its secret has held: after an interrupted rotation the pending one, after a backtrack or in a
    clone an earlier one.
    """
    keys = (cluster.key, FIRST) if cluster.master_username == MASTER_USER else ()
    known = [text for key in keys for _, text in _history(context, key, pending=True)]
    dsn = context.dsn(cluster)
    for password in dict.fromkeys(known):
        try:
            return await _open(make_conninfo(dsn, password=password))
        except psycopg.OperationalError as error:
            if "password authentication failed" not in str(error):
                raise
    return await _open(dsn)


async def _open(dsn: str) -> _Session:
    return await psycopg.AsyncConnection.connect(dsn, autocommit=True, connect_timeout=_CONNECT_S)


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
    # Hashed here, so that the server's log never has it.
    hashed = session.pgconn.encrypt_password(password.encode(), name.encode(), b"scram-sha-256")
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
