"""Rotation of master users' passwords, on request and on schedule.

The time of the next rotation is computed from the secret's record, so a restart loses nothing, and
a rotation that was missed meanwhile happens once.
"""

from __future__ import annotations

import asyncio
import json
import uuid
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from aws_api.rds import master_user
from aws_api.rds.context import RdsContext
from aws_api.rds.describe import at
from aws_api.rds.refusals import require_primary
from aws_api.rds.resources import AVAILABLE, Cluster
from aws_api.records import Secret
from aws_api.secrets import schedule, store
from aws_api.secrets.store import CURRENT, PENDING
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.names import FIRST
from boreal.observability import logs
from boreal.system.credential_faults import CredentialEvent

_FAILURES = (BorealError, OSError)
_DELAY_POLL_S = 0.05

_log = logs.Log()


class Rotation:
    """Rotates the secrets that RDS manages. One rotation of a secret runs at a time."""

    def __init__(self, context: RdsContext) -> None:
        self._context = context
        self._records = context.records
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    def describe(self, secret: Secret) -> dict[str, Any]:
        """The members of DescribeSecret that are about rotation."""
        enabled = _is_enabled(secret)
        shown: dict[str, Any] = {
            "RotationEnabled": enabled,
            "LastRotatedDate": at(secret.rotated_at),
        }
        if enabled or secret.rotation_rules:
            shown["RotationRules"] = _rules(secret)
        if enabled:
            shown["NextRotationDate"] = at(_due_at(secret))
        return shown

    def enable(self, secret: Secret, rules: Mapping[str, Any] | None) -> None:
        """Schedule rotations by these rules, or by the present ones. Raises AwsError."""
        rules = rules or _rules(secret)
        schedule.parse(rules)
        if _is_enabled(secret) and rules == _rules(secret):
            return  # repeating a call must not postpone the rotation
        now = self._context.clock()
        self._records.put(
            replace(
                secret,
                rotation_rules=rules,
                rotation_enabled=True,
                scheduled_at=now,
                changed_at=now,
            )
        )

    async def rotate_due(self) -> None:
        """Rotate the due secrets. One stays due if that fails or its cluster is not available."""
        for name in [each.name for each in self._records.every(Secret) if each.cluster]:
            async with self._locks[name]:
                secret = self._records.get(Secret, name)
                if secret is None or not self._is_due(secret):
                    continue
                try:
                    await self._rotate(secret, None)
                except (AwsError, *_FAILURES) as error:
                    _log.warning("a scheduled rotation failed", secret=name, why=str(error))

    async def rotate(self, name: str, token: str | None) -> str:
        """Rotate a managed secret now, and return the new version's id. Open sessions continue."""
        async with self._locks[name]:
            try:
                return await self._rotate(store.find(self._records, name), token)
            except _FAILURES as error:
                raise _not_rotated(str(error)) from error

    def _is_due(self, secret: Secret) -> bool:
        owner = master_user.owner_of(self._context, self._context.watched, secret)
        return (
            owner is not None
            and not owner.is_secondary
            and self._context.status(owner) == AVAILABLE
            and _is_enabled(secret)
            and _due_at(secret) <= self._context.clock()
        )

    async def _rotate(self, secret: Secret, token: str | None) -> str:
        context = self._context
        owner = master_user.owner_of(context, await context.inventory(), secret)
        if owner is None:
            raise _not_rotated(f"DB cluster {secret.cluster} is deleted")
        require_primary(owner, "InvalidRequestException", "Rotate after a switchover from")
        if owner.instances and context.private(owner.key).password:  # it would win later
            raise _not_rotated(f"the password of {owner.name} is still being set; try again")
        secret, version = self._with_pending(store.find(self._records, secret.name), owner, token)
        if version != store.current(secret, PENDING):
            return version  # an idempotent retry
        password = json.loads(secret.versions[version]["value"])["password"]
        if owner.instances:
            async with context.password_locks[owner.key]:
                await master_user.apply(context, owner, password)
        else:
            context.change_private(owner.key, password=password)
        if faults := context.deployment.credential_faults(owner.spec.name):
            faults.record(CredentialEvent.PASSWORD_SET)
            while faults.delays_rotation():
                await asyncio.sleep(_DELAY_POLL_S)
        secret = store.find(self._records, secret.name)  # it may have been changed meanwhile
        secret = store.with_stage(secret, CURRENT, store.current(secret, CURRENT), version)
        secret = store.with_stage(secret, PENDING, version, None)
        now = self._context.clock()
        self._records.put(replace(secret, changed_at=now, rotated_at=now))
        if faults:
            faults.record(CredentialEvent.SECRET_ROTATED)
        return version

    def _with_pending(
        self, secret: Secret, owner: Cluster, token: str | None
    ) -> tuple[Secret, str]:
        """Store a version with the next password, unless one is pending; return the secret and its
        id.

        It is stored before the database gets it, or a crash in between would lose the password.
        """
        version = store.current(secret, PENDING) or token or str(uuid.uuid4())
        if version not in secret.versions:
            value = {"username": owner.master_username, "password": master_user.new_password()}
            now, stages = self._context.clock(), (PENDING,)
            secret = store.with_value(secret, json.dumps(value), now, token=version, stages=stages)
            self._records.put(secret)
        return secret, version


def _is_enabled(secret: Secret) -> bool:
    # The first cluster was given its password in a file, which its clients still read.
    return secret.cluster != FIRST if secret.rotation_enabled is None else secret.rotation_enabled


def _rules(secret: Secret) -> Mapping[str, Any]:
    return secret.rotation_rules or {"AutomaticallyAfterDays": secret.rotate_after_days}


def _due_at(secret: Secret) -> float:
    return schedule.parse(_rules(secret)).next_after(max(secret.rotated_at, secret.scheduled_at))


def _not_rotated(reason: str) -> AwsError:
    return AwsError("InvalidRequestException", f"It was not rotated: {reason}")
