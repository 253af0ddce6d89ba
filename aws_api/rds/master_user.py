"""The master user: its creation with the first instance, its password, and the secret for that.

A new password is stored as pending first, and set in the database as soon as a writer runs.
"""

from __future__ import annotations

import json
import secrets
import uuid
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from aws_api.engines.interface import Engine, MasterUser, WrongPassword
from aws_api.rds.attributes import set_fields
from aws_api.rds.context import Parameters, RdsContext
from aws_api.rds.inventory import Inventory
from aws_api.rds.resources import Cluster, Database, Snapshot
from aws_api.records import Private, Records, Secret
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.model.password_salt import salt_of
from boreal.names import FIRST, MASTER_USER
from boreal.observability import logs
from boreal.security.salted_password import salted

PARAMETERS: Final = ("MasterUserPassword", "ManageMasterUserPassword", "MasterUserSecretKmsKeyId")
_FOLLOWED: Final = "fleet-"
"""The prefix of the version ids with which `follow_first_password` marks its own updates of the
first cluster's secret.
"""
_PASSWORD_LENGTH: Final = range(8, 42)
_NOT_IN_PASSWORDS: Final = frozenset('/"@ ')

_log = logs.Log()


def check_username(engine: Engine, name: str) -> str:
    """Validate a `MasterUsername`, and return it. Raises AwsError."""
    if not name:
        raise _missing("MasterUsername")
    if not engine.usernames.fullmatch(name):
        raise AwsError("InvalidParameterValue", f"MasterUsername {name} is not valid.")
    if engine.reserved_usernames.fullmatch(name):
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
    """Store a new master password that the cluster's database has yet to get.

    If `managed`, put it in the cluster's secret too, and otherwise delete that secret.
    """
    arn, now = context.private(key).secret if managed else "", context.clock()
    if managed:
        new = store.new_managed(context.region, cluster, now)
        secret = store.find(context.records, arn) if arn else new
        value = json.dumps({"username": username, "password": password})
        context.records.put(replace(store.with_value(secret, value, now), rotated_at=now))
        arn = secret.arn
    context.change_private(key, password=password, secret=arn)
    delete_unused_secrets(context.records)


def follow_rename(context: RdsContext, cluster: Cluster) -> None:
    """Update a cluster's managed secret with the cluster's present identifier, after a rename."""
    arn = context.private(cluster.key).secret
    if arn and (secret := store.find(context.records, arn)).cluster != cluster.name:
        model = store.new_managed(context.region, cluster.name, context.clock())
        tags = {**secret.tags, **model.tags}
        context.records.put(
            replace(secret, cluster=cluster.name, description=model.description, tags=tags)
        )


def manage_first_password(context: RdsContext) -> None:
    """Put the first cluster's password in a secret, at the first start in containers."""
    if context.deployment.manages_password and not context.private(FIRST).secret:
        password = context.deployment.password
        store_password(context, FIRST, FIRST, MASTER_USER, password, managed=True)
        context.change_private(FIRST, password="")


async def follow_first_password(context: RdsContext, cluster: Cluster) -> None:
    """Update the first cluster's managed secret to the fleet's password for the user `boreal`,
    unless the secret has been rotated.

    In a global cluster, that is the password of the fleet in which the database was created.
    """
    arn = context.private(FIRST).secret
    if cluster.key != FIRST or not (arn and context.deployment.manages_password):
        return
    own = salted(context.deployment.password, salt_of(cluster.spec))
    wanted = await _foreign_password(context, cluster) or own
    secret = store.find(context.records, arn)
    present = store.credentials(context.records, arn)["password"]
    followed = (store.current(secret, store.CURRENT) or "").startswith(_FOLLOWED)
    if present != wanted and (followed or present == context.deployment.password):
        value = json.dumps({"username": MASTER_USER, "password": wanted})
        token = f"{_FOLLOWED}{uuid.uuid4()}"
        context.records.put(store.with_value(secret, value, context.clock(), token=token))


async def _foreign_password(context: RdsContext, cluster: Cluster) -> str:
    """The password of the database user `boreal` if the database was created in another fleet; else
    empty.
    """
    if not cluster.state.membership.foreign_password:
        return ""
    password = await context.control.regions.master_password(cluster.spec.name)
    return password and salted(password, salt_of(cluster.spec))


def delete_unused_secrets(records: Records) -> None:
    """Delete the managed secrets that no cluster refers to."""
    used = {each.secret for each in records.every(Private)}
    for each in records.every(Secret):
        if each.cluster and each.arn not in used:
            records.drop(each)


async def release_orphan(context: RdsContext, given: str) -> None:
    """Make a managed secret an ordinary one if its cluster is missing.

    Raises AwsError or BorealError.
    """
    if not store.find(context.records, given).cluster:
        return
    creating = set(context.creating)
    inventory = context.view(await context.control.catalog.listing())
    secret = store.find(context.records, given)
    owners = {each.name for each in context.records.every(Private) if each.secret == secret.arn}
    if owners.isdisjoint({*inventory.record_keys(), *creating}):
        with context.records.transaction():
            context.records.put(replace(secret, cluster=""))
            for key in owners:
                context.change_private(key, secret="")


def owner_of(context: RdsContext, inventory: Inventory | None, secret: Secret) -> Cluster | None:
    """The cluster whose master password the secret holds."""
    cluster = inventory.clusters.get(secret.cluster) if inventory else None
    return cluster if cluster and context.private(cluster.key).secret == secret.arn else None


def password_at(context: RdsContext, inventory: Inventory, source: Database, unix_s: float) -> str:
    """The master password that `source` had at `unix_s`, if a secret held it; else empty."""
    if isinstance(source, Snapshot):
        # Another front end's snapshot has no record, but its cluster may still have the secret.
        owners = {each.resource_id: each for each in inventory.clusters.values()}
        if (cluster := owners.get(source.cluster_resource_id)) is None:
            return context.private(source.key).password
        own = context.records.get(Private, source.key)
        return own.password if own else password_at(context, inventory, cluster, source.created_at)
    history: Sequence[tuple[float, str]] = password_history(context, source.key)
    if source.archived and (left := inventory.backups(source.resource_id)):
        history = context.private(left[-1].key).password_history
    return next((text for since, text in history if since <= unix_s), "")


def password_history(
    context: RdsContext, key: str, *, pending: bool = False
) -> list[tuple[float, str]]:
    """The passwords in a cluster's secret and when each was stored, the newest first."""
    arn, found = context.private(key).secret, []
    for each in store.find(context.records, arn).versions.values() if arn else ():
        # Users can store other values in the secret.
        with suppress(ValueError, KeyError, TypeError):
            if pending or each["stages"] != [store.PENDING]:
                found.append((each["created_at"], str(json.loads(each["value"])["password"])))
    return sorted(found, reverse=True)


# --- the account in the database -----------------------------------------------------------------


def is_pending(context: RdsContext, cluster: Cluster) -> bool:
    """Whether the cluster still lacks the master user, its database or its password."""
    private = context.private(cluster.key)
    return private.needs_setup or bool(private.password)


async def reconcile(context: RdsContext, cluster: Cluster) -> bool:
    """Update the master user in the database to match the stored state. Return False, and log why,
    if that failed.

    Besides what is pending, that is the secret's password after a backtrack by any front end:
    accounts go back with the data.
    """
    private = context.private(cluster.key)
    backtracked = private.secret and private.password_volume != cluster.state.volume_id
    has_writer = cluster.takes_clients and not cluster.is_secondary
    if not (has_writer and (backtracked or is_pending(context, cluster))):
        return True
    try:
        async with context.password_locks[cluster.key]:
            await _reconcile(context, cluster)
    except (BorealError, AwsError, OSError) as error:
        _log.warning("cannot set the master password", cluster=cluster.name, why=str(error))
        return False
    return True


async def _reconcile(context: RdsContext, cluster: Cluster) -> None:
    key, volume = cluster.key, cluster.state.volume_id
    private = context.private(key)
    if is_pending(context, cluster):
        await apply(context, cluster, private.password)
        if private.needs_setup:
            # In the catalog, so that the archive has it too.
            now = context.clock()
            await context.update(cluster, lambda spec: set_fields(spec, set_up_at=now))
            context.change_private(key, needs_setup=False)
        if context.private(key).password == private.password:
            context.change_private(key, password="")
    elif private.secret and private.password_volume != volume:
        if private.password_volume or len(password_history(context, key)) > 1:
            current = store.credentials(context.records, private.secret)
            await apply(context, cluster, current["password"])
        else:  # it never had another password
            context.change_private(key, password_volume=volume)


async def apply(context: RdsContext, cluster: Cluster, password: str) -> None:
    """Create the master user and its database if they are missing, and set the password unless it
    is empty. Open sessions continue.

    The caller holds the cluster's password lock. Raises BorealError.
    """
    user = MasterUser(
        name=cluster.master_username,
        password=password,
        database=cluster.database,
        needs_database=context.private(cluster.key).needs_setup,
    )
    login = context.login(cluster)
    login = replace(login, password=await _foreign_password(context, cluster) or login.password)
    for known in _own_passwords(context, cluster):
        with suppress(WrongPassword):
            await cluster.engine.apply_master_user(replace(login, password=known), user)
            break
    else:
        await cluster.engine.apply_master_user(login, user)
    context.change_private(cluster.key, password_volume=cluster.state.volume_id)


def _own_passwords(context: RdsContext, cluster: Cluster) -> list[str]:
    """The passwords to try for the service's own login as `boreal`, if that is the master user.

    It may have any password that its secret has held: after an interrupted rotation the pending
    one, after a backtrack or in a clone an earlier one.
    """
    keys = (cluster.key, FIRST) if cluster.master_username == MASTER_USER else ()
    known = (text for key in keys for _, text in password_history(context, key, pending=True))
    return list(dict.fromkeys(known))
