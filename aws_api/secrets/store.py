"""Stored secrets: lookup, versions and staging labels."""

from __future__ import annotations

import json
import secrets
import uuid
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from aws_api import names
from aws_api.records import Records, Secret
from aws_api.wire.errors import AwsError

CURRENT: Final = "AWSCURRENT"
PREVIOUS: Final = "AWSPREVIOUS"
PENDING: Final = "AWSPENDING"
"""The staging label of a new password that the database may or may not have yet."""
_MAX_LABELS: Final = 20
_KEPT_VERSIONS: Final = 20
"""How many versions without a staging label are kept. AWS keeps 100."""


def new(region: str, name: str, now: float, **about: Any) -> Secret:
    """Create a secret without a value."""
    arn = names.arn(region, "secret", f"{name}-{secrets.token_hex(3)}", service="secretsmanager")
    return Secret(name=name, arn=arn, created_at=now, changed_at=now, **about)


def find(records: Records, given: str) -> Secret:
    """Find a secret by name, or by ARN with or without its six-character suffix."""
    found = records.get(Secret, given)
    if found is None and given.startswith("arn:"):
        found = next(
            (
                each
                for each in records.every(Secret)
                if given in {each.arn, each.arn.rpartition("-")[0]}
            ),
            None,
        )
    if found is None:
        raise AwsError(
            "ResourceNotFoundException", "Secrets Manager can't find the specified secret."
        )
    return found


def with_value(
    secret: Secret,
    value: str,
    now: float,
    *,
    binary: bool = False,
    token: str = "",
    stages: tuple[str, ...] = (CURRENT,),
) -> Secret:
    """Add a version, and move `stages` to it.

    `token` is the version's id, which makes a retried call idempotent.
    """
    version = token or str(uuid.uuid4())
    versions = dict(secret.versions)
    if version in versions:
        if (versions[version]["value"], versions[version]["binary"]) == (value, binary):
            return secret
        raise AwsError(
            "ResourceExistsException",
            f"You can't use ClientRequestToken {version} because that value is already in use for "
            f"a version of secret {secret.arn}.",
        )
    if not versions and CURRENT not in stages:
        stages = (*stages, CURRENT)  # the first one is always the current one
    former = current(secret, CURRENT)
    moved = {PREVIOUS, *stages} if CURRENT in stages else set(stages)
    for name, each in versions.items():
        left = [stage for stage in each["stages"] if stage not in moved]
        if CURRENT in stages and name == former:
            left.append(PREVIOUS)
        versions[name] = {**each, "stages": left}
    versions[version] = {
        "value": value,
        "binary": binary,
        "stages": list(stages),
        "created_at": now,
    }
    loose = [name for name, each in versions.items() if not each["stages"]]
    for name in loose[:-_KEPT_VERSIONS]:
        del versions[name]
    _check_labels(secret, versions)
    return replace(secret, versions=versions, changed_at=now)


def with_stage(secret: Secret, stage: str, source: str | None, target: str | None) -> Secret:
    """Move a staging label from version `source` to `target`. Either may be None.

    Raises AwsError if another version than `source` has the label.
    """
    has = current(secret, stage)
    for version in (source, target):
        if version is not None and version not in secret.versions:
            raise AwsError("ResourceNotFoundException", f"There is no version {version}.")
    if target == has and source in {None, has}:
        return secret
    if source is None and has is not None:
        raise AwsError(
            "InvalidParameterException",
            f"The parameter RemoveFromVersionId can't be empty. Staging label {stage} is currently "
            f"attached to version {has}, so you must explicitly reference that version in "
            "RemoveFromVersionId.",
        )
    if source != has:
        raise AwsError(
            "InvalidParameterException", f"Staging label {stage} is not attached to {source}."
        )
    if stage == CURRENT and target is None:
        raise AwsError(
            "InvalidParameterException",
            f"You can only move staging label {CURRENT} to a different secret version. It can't be "
            "completely removed.",
        )
    gone = {stage, PREVIOUS} if stage == CURRENT else {stage}
    versions = {}
    for name, each in secret.versions.items():
        stages = [one for one in each["stages"] if one not in gone]
        if name == target:
            stages.append(stage)
        elif name == source and stage == CURRENT:
            stages.append(PREVIOUS)
        versions[name] = {**each, "stages": stages}
    _check_labels(secret, versions)
    return replace(secret, versions=versions)


def _check_labels(secret: Secret, versions: Mapping[str, Mapping[str, Any]]) -> None:
    """Raise AwsError if the new `versions` would have too many staging labels.

    A version with a label is never deleted, so this bounds the size of a secret.
    """
    before, after = (
        sum(len(version["stages"]) for version in each.values())
        for each in (secret.versions, versions)
    )
    if after > max(before, _MAX_LABELS):
        message = f"A secret can have {_MAX_LABELS} staging labels at the most."
        raise AwsError("LimitExceededException", message)


def current(secret: Secret, stage: str) -> str | None:
    """Return the id of the version that has the staging label."""
    return next((name for name, each in secret.versions.items() if stage in each["stages"]), None)


def new_managed(region: str, cluster: str, now: float, kms_key: str = "") -> Secret:
    """Create the secret, still without a value, for a DB cluster's master password."""
    owner = names.database_arn(region, cluster)
    kind = names.kind_of(owner)
    noun = "cluster" if kind == "cluster" else "instance"
    return new(
        region,
        f"rds!{kind}-{uuid.uuid4()}",
        now,
        cluster=cluster,
        kms_key=kms_key,
        rotate_after_days=7,
        description=f"The password of the master user of a DB {noun}: {names.plain(owner)}",
        tags={f"aws:rds:primaryDB{noun.title()}Arn": owner},
    )


def key_arn(region: str, given: str) -> str:
    """The ARN of a KMS key that is `given` by its ARN, alias or id; if empty, the default key's."""
    if given.startswith("arn:"):
        return given
    if given.startswith("alias/"):
        return f"arn:aws:kms:{region}:{names.ACCOUNT}:{given}"
    key = given or uuid.uuid5(uuid.NAMESPACE_URL, f"{region}/aws/secretsmanager")
    return f"arn:aws:kms:{region}:{names.ACCOUNT}:key/{key}"


def credentials(records: Records, given: str) -> Mapping[str, str]:
    """Return the current username and password. Raises AwsError if the secret has none."""
    username, password = login_in(find(records, given))
    return {"username": username, "password": password}


def login_in(secret: Secret, stage: str = CURRENT) -> tuple[str, str]:
    """The username and password of a version. Raises AwsError if it has none."""
    version = current(secret, stage)
    try:
        content = json.loads(secret.versions[version]["value"]) if version else {}
        return str(content["username"]), str(content["password"])
    except (ValueError, KeyError, TypeError) as error:
        raise AwsError(
            "ResourceNotFoundException",
            f"The secret {secret.name} has no JSON with `username` and `password`.",
        ) from error
