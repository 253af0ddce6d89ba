"""The master user: its creation with the first instance, its password, and the secret for that.

A new password is stored as pending first, and set in the database as soon as a writer runs.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import uuid
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from aws_api.engines.interface import MasterUser, WrongPassword
from aws_api.rds.attributes import set_fields
from aws_api.rds.context import RdsContext
from aws_api.rds.inventory import Inventory
from aws_api.rds.resources import Cluster, Database
from aws_api.records import Private, Records, Secret
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.client.capacity import is_resumed_slowly
from boreal.errors import BorealError
from boreal.model.login import Login
from boreal.model.password_salt import salt_of
from boreal.names import DATABASES, FIRST, MASTER_USER
from boreal.observability import logs
from boreal.security.salted_password import salted

AUTHENTICATION: Final = "MasterUserAuthenticationType"
BY_IAM: Final = "iam-db-auth"
"""The `AUTHENTICATION` of a master user that logs in with IAM tokens."""
PARAMETERS: Final = (
    *("MasterUserPassword", "ManageMasterUserPassword", "MasterUserSecretKmsKeyId"),
    AUTHENTICATION,
)
_FOLLOWED: Final = "fleet-"
"""The prefix of the version ids with which `follow_first_password` marks its own updates of the
first cluster's secret.
"""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Credentials:
    """How a call wants the master user to log in. The default changes nothing."""

    password: str = field(default="", repr=False)
    managed: bool = False
    """Whether a secret is to hold the password."""
    kms_key: str = ""
    """The key to report for a new secret."""
    authentication: str = ""
    """The new `AUTHENTICATION`; empty to leave it unchanged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pending:
    """What a database has yet to get, and so do its copies. The fields are those of `Private`."""

    password: str = field(default="", repr=False)
    authentication: str = ""
    needs_setup: bool = False

    def __bool__(self) -> bool:
        return bool(self.password or self.authentication or self.needs_setup)

    @property
    def credentials(self) -> Credentials:
        """The credentials for a cluster that is made from the database. It gets no secret."""
        return Credentials(password=self.password, authentication=self.authentication)


def new_password() -> str:
    """Generate a password."""
    return secrets.token_hex(16)


# --- the stored password -------------------------------------------------------------------------


def store_credentials(
    context: RdsContext, key: str, cluster: str, username: str, new: Credentials
) -> None:
    """Store new credentials that the cluster's database has yet to get.

    A managed password goes into the cluster's secret too. Any other password, and IAM
    authentication, delete that secret.
    """
    private, now = context.private(key), context.clock()
    password, arn = private.password, private.secret
    if new.managed:
        secret = store.new_managed(context.region, cluster, now, new.kms_key)
        secret = store.find(context.records, arn) if arn else secret
        value = json.dumps({"username": username, "password": new.password})
        context.records.put(replace(store.with_value(secret, value, now), rotated_at=now))
        password, arn = new.password, secret.arn
    elif new.password or new.authentication == BY_IAM:
        password, arn = new.password, ""
    authentication = new.authentication or private.authentication
    context.change_private(key, password=password, secret=arn, authentication=authentication)
    delete_unused_secrets(context.records)


def describe_secret(
    context: RdsContext, cluster: Cluster, *, just_stored: bool = False
) -> dict[str, str] | None:
    """Describe a cluster's managed secret as MasterUserSecret; None if it has none.

    The secret is not `active` while a database lacks its password, nor in the response to the call
    that has `just_stored` that password.
    """
    private = context.private(cluster.key)
    if not private.secret:
        return None
    status, kms_key = "active", ""
    with suppress(AwsError):  # without its record, the cluster is described all the same
        secret = store.find(context.records, private.secret)
        kms_key = secret.kms_key
        if store.current(secret, store.PENDING):
            status = "rotating"
        elif just_stored or (private.password and cluster.instances and not private.needs_setup):
            status = "creating" if len(secret.versions) == 1 else "rotating"
    key = store.key_arn(context.region, kms_key)
    return {"SecretArn": private.secret, "SecretStatus": status, "KmsKeyId": key}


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
        first = Credentials(password=context.deployment.password, managed=True)
        store_credentials(context, FIRST, FIRST, MASTER_USER, first)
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


def _password_history(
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
    """Whether the cluster still lacks the master user, its database or its way to log in."""
    return bool(pending_in(context, cluster))


def pending_in(context: RdsContext, database: Database) -> Pending:
    """What a cluster or a snapshot lacks of its master user. A snapshot may be a linked fleet's."""
    records = context.account.records() if database.spec.snapshot else context.records
    found = records.get(Private, database.key) or Private(name=database.key)
    return Pending(
        password=found.password, authentication=found.authentication, needs_setup=found.needs_setup
    )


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
        await apply(context, cluster, private.password, private.authentication)
        if private.needs_setup:
            # In the catalog, so that the archive has it too.
            now = context.clock()
            await context.update(cluster, lambda spec: set_fields(spec, set_up_at=now))
            context.change_private(key, needs_setup=False)
        if context.private(key).password == private.password:
            context.change_private(key, password="")
        if context.private(key).authentication == private.authentication:
            context.change_private(key, authentication="")
    elif private.secret and private.password_volume != volume:
        if private.password_volume or len(_password_history(context, key)) > 1:
            current = store.credentials(context.records, private.secret)
            await apply(context, cluster, current["password"])
        else:  # it never had another password
            context.change_private(key, password_volume=volume)


async def apply(
    context: RdsContext, cluster: Cluster, password: str, authentication: str = ""
) -> None:
    """Create the master user and its database if they are missing, and set the password and the
    `AUTHENTICATION`, unless they are empty. Open sessions continue.

    The caller holds the cluster's password lock. Raises BorealError.
    """
    user = MasterUser(
        name=cluster.master_username,
        password=password,
        database=cluster.database,
        needs_database=context.private(cluster.key).needs_setup,
        uses_iam=authentication == BY_IAM if authentication else None,
    )
    login = context.login(cluster)
    login = replace(login, password=await _foreign_password(context, cluster) or login.password)
    # Its login would time out in the slow resume that a connection begins.
    resumes_slowly = is_resumed_slowly(cluster.spec, cluster.state)
    async with context.control.catalog.hold(cluster.spec.name) if resumes_slowly else nullcontext():
        for known in _own_passwords(context, cluster):
            with suppress(WrongPassword):
                await cluster.engine.apply_master_user(replace(login, password=known), user)
                break
        else:
            await cluster.engine.apply_master_user(login, user)
    context.change_private(cluster.key, password_volume=cluster.state.volume_id)
    if password or user.uses_iam:
        await _store_login(context, cluster, password)


async def _store_login(context: RdsContext, cluster: Cluster, password: str) -> None:
    """Keep the login for `boreal exec`. A failure is only logged: the database has it."""
    if cluster.key == FIRST:
        return
    database = cluster.database or DATABASES[cluster.engine.catalog_name]
    login = Login(user=cluster.master_username, password=password, database=database)
    try:
        await asyncio.to_thread(context.deployment.store_master_login, cluster.spec.name, login)
    except OSError as error:
        _log.warning("cannot store the master login", cluster=cluster.name, why=str(error))


def _own_passwords(context: RdsContext, cluster: Cluster) -> list[str]:
    """The passwords to try for the service's own login as `boreal`, if that is the master user.

    It may have any password that its secret has held: after an interrupted rotation the pending
    one, after a backtrack or in a clone an earlier one.
    """
    keys = (cluster.key, FIRST) if cluster.master_username == MASTER_USER else ()
    known = (text for key in keys for _, text in _password_history(context, key, pending=True))
    return list(dict.fromkeys(known))
